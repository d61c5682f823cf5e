//! Checks that every citation of the internal documents can be opened.
//!
//! A citation is the name of a document, with or without sections: `protocol.md`, `protocol.md
//! 2.8`, `protocol.md 2.7, 2.8` or `cli.md 3.5 to 3.7`. An id such as `U-05` or `D-12` is a row of
//! `deviations.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Extensions of files that are searched.
const TEXTS: [&str; 8] = ["rs", "md", "toml", "py", "patch", "sh", "js", "html"];
/// The documents that may be cited without their folder.
const DOCUMENTS: [&str; 2] = ["dev/serf", "docs/threat-model.md"];

/// The sections of each document by its file name, and the ids of the deviations.
struct Library {
    sections: BTreeMap<String, BTreeSet<String>>,
    ids: BTreeSet<String>,
}

#[test]
fn every_citation_can_be_opened() {
    let root = repository();
    let files = files(&root);
    let library = Library::read(&root, &files);
    let mut problems = Vec::new();
    for file in files.iter().filter(|file| has_text(file)) {
        let Ok(text) = fs::read_to_string(root.join(file)) else {
            continue;
        };
        for (number, line) in text.lines().enumerate() {
            let problem = |problem| format!("{}:{}: {problem}", file.display(), number + 1);
            problems.extend(library.problems(file, line).into_iter().map(problem));
        }
    }
    assert!(
        problems.is_empty(),
        "{} citations cannot be opened:\n{}",
        problems.len(),
        problems.join("\n")
    );
}

impl Library {
    fn read(root: &Path, files: &[PathBuf]) -> Self {
        let (mut sections, mut ids) =
            (BTreeMap::<String, BTreeSet<String>>::new(), BTreeSet::new());
        for file in files
            .iter()
            .filter(|file| DOCUMENTS.iter().any(|it| file.starts_with(it)))
        {
            let text = fs::read_to_string(root.join(file)).expect("a document");
            let name = file_name(file);
            if name == "deviations.md" {
                let rows = text
                    .lines()
                    .filter_map(|line| line.strip_prefix("| ")?.split(' ').next());
                ids.extend(rows.filter(|cell| is_id(cell)).map(str::to_owned));
            }
            let headings = text.lines().filter(|line| line.starts_with('#'));
            let numbers =
                headings.filter_map(|line| line.trim_start_matches('#').split_whitespace().next());
            sections
                .entry(name)
                .or_default()
                .extend(numbers.map(|number| number.trim_end_matches('.').to_owned()));
        }
        assert!(!ids.is_empty(), "there is no deviations.md with ids");
        Self { sections, ids }
    }

    /// Returns what a line cites that does not exist.
    fn problems(&self, file: &Path, line: &str) -> Vec<String> {
        let mut problems = Vec::new();
        for (at, _) in line.match_indices(".md") {
            let before = &line[..at];
            let start = before
                .rfind(|char: char| !(char.is_alphanumeric() || "-_./".contains(char)))
                .map_or(0, |at| {
                    at + before[at..].chars().next().map_or(1, char::len_utf8)
                });
            let path = format!("{}.md", &before[start..]);
            let after = &line[at + 3..];
            if path.len() == 3 || after.starts_with(|char: char| char.is_alphanumeric()) {
                continue;
            }
            match self.sections.get(&path) {
                Some(sections) => problems.extend(
                    cited_sections(after)
                        .into_iter()
                        .filter(|section| !sections.contains(section))
                        .map(|section| format!("{path} has no section {section}")),
                ),
                // Any other document is cited by its path, from the root or from the citing file.
                None if exists(file, &path) => {}
                None => problems.push(format!("{path} does not exist")),
            }
        }
        let words = line.split(|char: char| !(char.is_ascii_alphanumeric() || char == '-'));
        let missing = words.filter(|word| is_id(word) && !self.ids.contains(*word));
        problems.extend(missing.map(|id| format!("deviations.md has no {id}")));
        problems
    }
}

/// Returns the section numbers after the name of a document: `" 2.7, 2.8 and 3): …"` has three.
fn cited_sections(after: &str) -> Vec<String> {
    let (mut rest, mut sections) = (after, Vec::new());
    let mut separators: &[&str] = &[" "];
    while let Some(next) = separators
        .iter()
        .find_map(|separator| rest.strip_prefix(separator))
    {
        let end = next
            .find(|char: char| !(char.is_ascii_digit() || char == '.'))
            .unwrap_or(next.len());
        let number = next[..end].trim_end_matches('.');
        if number.is_empty() {
            break;
        }
        sections.push(number.to_owned());
        rest = &next[end..];
        separators = &[", ", " and ", " to "];
    }
    sections
}

/// Returns `true` if a word is the id of a deviation: `U-05`, `D-12`, `U-101`.
fn is_id(word: &str) -> bool {
    let digits = word.strip_prefix("U-").or_else(|| word.strip_prefix("D-"));
    digits.is_some_and(|digits| {
        (2..=3).contains(&digits.len()) && digits.bytes().all(|byte| byte.is_ascii_digit())
    })
}

fn exists(file: &Path, path: &str) -> bool {
    let root = repository();
    let folder = root.join(file.parent().unwrap_or_else(|| Path::new("")));
    root.join(path).is_file() || folder.join(path).is_file()
}

fn has_text(file: &Path) -> bool {
    TEXTS.contains(&extension(file).as_str())
}

fn extension(file: &Path) -> String {
    file.extension()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}

fn file_name(file: &Path) -> String {
    file.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}

pub(crate) fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns the files that git tracks, or all but `target/` if there is no git.
pub(crate) fn files(root: &Path) -> Vec<PathBuf> {
    let listed = Command::new("git")
        .args(["ls-files", "-z"])
        .current_dir(root)
        .output();
    if let Some(output) = listed
        .ok()
        .filter(|output| output.status.success() && !output.stdout.is_empty())
    {
        return String::from_utf8_lossy(&output.stdout)
            .split_terminator('\0')
            .map(PathBuf::from)
            .collect();
    }
    let (mut folders, mut files) = (vec![PathBuf::new()], Vec::new());
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root.join(&folder))
            .expect("a folder")
            .flatten()
        {
            let path = folder.join(entry.file_name());
            if entry.path().is_dir() {
                let skipped = path.ends_with("target")
                    || path.ends_with("node_modules")
                    || file_name(&path).starts_with('.');
                folders.extend((!skipped).then_some(path));
            } else {
                // The checks compare names with slashes, as git prints them on all systems.
                let name = path
                    .to_string_lossy()
                    .replace(std::path::MAIN_SEPARATOR, "/");
                files.push(PathBuf::from(name));
            }
        }
    }
    files
}

#[test]
fn citations_that_lead_nowhere_are_found() {
    let sections = [("protocol.md".to_owned(), ["1.1".to_owned()].into())].into();
    let library = Library {
        sections,
        ids: ["U-01".to_owned()].into(),
    };
    let problems = |parts: &[&str]| {
        library
            .problems(Path::new("core/src/lib.rs"), &parts.concat())
            .len()
    };
    assert_eq!(
        problems(&["as in protocol.md 1.1 and U-01, see README.md"]),
        0
    );
    // Split, so that this file itself contains no broken citation.
    assert_eq!(problems(&["protocol.md 1.1, ", "9.9"]), 1);
    assert_eq!(problems(&["nothing", ".md, U-", "99"]), 2);
}
