//! Checks that a `match` on a `#[non_exhaustive]` enum of the core names every variant.
//!
//! Outside the core such a match needs a wildcard, so the compiler would let a driver ignore a new
//! variant silently. The check relies on rustfmt's indentation.

use std::collections::BTreeSet;
use std::fs;

use crate::citations::{files, repository};

/// Paths of variants, such as `Note::Missed`.
type Variants = BTreeSet<String>;

#[test]
fn matches_on_open_enums_name_every_variant() {
    let root = repository();
    let sources = |folders: &[&str]| {
        let mut files = files(&root);
        files.retain(|file| folders.iter().any(|folder| file.starts_with(folder)));
        files.retain(|file| file.extension().is_some_and(|it| it == "rs"));
        files.retain(|file| !file.to_string_lossy().contains("tests"));
        files.into_iter().map(|file| {
            let text = fs::read_to_string(root.join(&file)).expect("a source file");
            (file, text)
        })
    };
    let mut enums = Vec::from_iter(sources(&["core/src"]).flat_map(|(_, text)| open_enums(&text)));
    for known in ["Note::Missed", "Cause::HostDown"] {
        assert!(enums.iter().any(|it| it.contains(known)), "no {known}");
    }
    // The core classifies its notes in `Note::answers`, and only the core acts on a request.
    enums.retain(|it| !it.contains("Note::Missed") && !it.contains("Request::Run"));
    let mut problems = Vec::new();
    for (file, text) in sources(&[
        "runtime-mio/src",
        "runtime-mio/daemon/src",
        "cli/src",
        "sim/src",
    ]) {
        for (line, variant) in omitted(&text, &enums) {
            let file = file.display();
            problems.push(format!("{file}:{line}: this match must name {variant}"));
        }
    }
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}

#[test]
fn a_variant_behind_a_wildcard_is_reported() {
    let enums = open_enums("#[non_exhaustive]\npub enum E {\n    A(u8),\n    /// C\n    B,\n}\n");
    let text = "\nmatch e {\n    E::A(_) => E::B,\n    _ => e,\n}\n";
    assert_eq!(omitted(text, &enums), [(2, "E::B".to_owned())]);
    assert_eq!(omitted(&text.replace(" _ ", " E::B | _ "), &enums), []);
}

/// Returns the variants of each open enum in a file.
fn open_enums(text: &str) -> Vec<Variants> {
    let lines = Vec::from_iter(text.lines());
    let mut enums = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        let mut attributes = lines[..at]
            .iter()
            .rev()
            .take_while(|it| it.starts_with('#'));
        let name = match Vec::from_iter(words(line))[..] {
            ["pub", "enum", name, ..] if attributes.any(|it| *it == "#[non_exhaustive]") => name,
            // This macro declares the enum.
            _ if *line == "causes! {" => "Cause",
            _ => continue,
        };
        let rows = children(&lines[at..]).filter(|row| row.starts_with(char::is_uppercase));
        let variants = rows.filter_map(|row| words(row).next());
        enums.push(variants.map(|it| format!("{name}::{it}")).collect());
    }
    enums
}

/// Returns the variants that the matches in a file omit, each with the line of its match.
fn omitted(text: &str, enums: &[Variants]) -> Vec<(usize, String)> {
    let lines = Vec::from_iter(text.lines().take_while(|line| *line != "mod tests {"));
    let mut found = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        if !line.ends_with('{') || !words(line).any(|word| word == "match") {
            continue;
        }
        let arms = children(&lines[at..]).filter(|arm| !arm.starts_with("//"));
        let patterns = arms.filter_map(|arm| arm.split("=>").next());
        let alternatives = patterns.flat_map(|pattern| pattern.split('|'));
        let named: Variants = alternatives
            .filter_map(|pattern| words(pattern).find(|word| word.contains("::")))
            .map(|path| {
                path.trim_start_matches(|it: char| !it.is_uppercase())
                    .to_owned()
            })
            .collect();
        // Other packages have enums with the same names, but with other variants.
        let is_matched = |variants: &&Variants| !named.is_empty() && named.is_subset(variants);
        for variants in enums.iter().filter(is_matched) {
            found.extend(variants.difference(&named).map(|it| (at + 1, it.clone())));
        }
    }
    found
}

/// Returns the lines directly inside the block that the first line opens.
fn children<'a>(lines: &[&'a str]) -> impl Iterator<Item = &'a str> {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let inner = indent(lines[0]) + 4;
    lines[1..]
        .iter()
        .take_while(move |line| line.is_empty() || indent(line) >= inner)
        .filter(move |line| indent(line) == inner)
        .map(|line| line.trim_start())
}

/// Returns the identifiers and paths in a line.
fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|char: char| !char.is_alphanumeric() && !"_:".contains(char))
        .filter(|word| !word.is_empty())
}
