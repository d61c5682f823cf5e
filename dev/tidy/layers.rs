//! Checks that imports only point down. The layers of a package are the modules in its `lib.rs`,
//! from the top down.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The packages with layers.
const PACKAGES: [&str; 5] = ["cli", "core", "sim", "runtime-mio", "runtime-mio/daemon"];

#[test]
fn imports_only_point_down() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut upward = Vec::new();
    for package in PACKAGES {
        let sources = root.join(package).join("src");
        let layers = modules(&read(&sources.join("lib.rs")));
        assert!(layers.len() > 3, "{package}/src/lib.rs has no modules");
        for file in rust_files(&sources) {
            let path = module_path(file.strip_prefix(&sources).expect("a file below src"));
            let Some(layer) = layers.iter().position(|layer| path.first() == Some(layer)) else {
                continue;
            };
            for used in used_modules(&read(&file), path.len()) {
                let problem = match layers.iter().position(|layer| *layer == used) {
                    Some(other) if other >= layer => continue,
                    Some(_) => format!(
                        "`{}` must not use `{used}`, which is above it in lib.rs",
                        layers[layer]
                    ),
                    None => format!(
                        "`crate::{used}` is no module in lib.rs; import it from where it is defined"
                    ),
                };
                upward.push(format!("{package}/src/{}: {problem}", path.join("/")));
            }
        }
    }
    assert!(upward.is_empty(), "\n{}", upward.join("\n"));
}

#[test]
fn imports_inside_the_failure_detector_only_point_down() {
    check_inside_the_core("swim", &[]);
}

#[test]
fn imports_inside_the_serf_layer_only_point_down() {
    check_inside_the_core("serf", &["Serf"]);
    check_inside_the_core("serf/membership", &[]);
    check_inside_the_core("serf/transport", &[]);
}

/// Checks that each module of a folder uses only those that follow it in the folder's `mod.rs`. Of
/// that file's own names it may use only the `shared` ones, because a re-export could hide a circle.
fn check_inside_the_core(name: &str, shared: &[&str]) {
    let core = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../core/src");
    let folder = core.join(name);
    let layers = modules(&read(&folder.join("mod.rs")));
    assert!(layers.len() > 3, "{name}/mod.rs has no modules");
    let mut upward = Vec::new();
    for file in rust_files(&folder) {
        let path = module_path(file.strip_prefix(&folder).expect("a file in the folder"));
        let Some(place) = layers.iter().position(|layer| path.first() == Some(layer)) else {
            continue;
        };
        // Treat the folder as the root of a package, and all other layers as another package.
        let text = read(&file)
            .replace("crate::", "other::")
            .replace(&format!("other::{}::", name.replace('/', "::")), "crate::");
        for used in used_modules(&text, path.len()) {
            if !layers[place..].contains(&used) && !shared.contains(&used.as_str()) {
                upward.push(format!(
                    "{name}/{} must not use `{used}`, which is not below it in {name}/mod.rs",
                    path.join("/")
                ));
            }
        }
    }
    assert!(upward.is_empty(), "\n{}", upward.join("\n"));
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// Returns the files that are compiled outside tests.
fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder)
        .expect("a folder")
        .map(|entry| entry.expect("an entry").path());
    let (folders, files): (Vec<_>, Vec<_>) = entries.partition(|path| path.is_dir());
    let files = files
        .into_iter()
        .filter(|file| file.extension().is_some_and(|extension| extension == "rs"));
    let folders = folders.iter().flat_map(|folder| rust_files(folder));
    files
        .chain(folders)
        .filter(|path| path.file_stem().is_none_or(|stem| stem != "tests"))
        .filter(|path| !path.iter().any(|part| part == "tests"))
        .collect()
}

/// Returns the module that a file holds: `["swim", "probe"]` for `swim/probe.rs`.
fn module_path(file: &Path) -> Vec<String> {
    let path = file.with_extension("");
    path.iter()
        .map(|part| part.to_string_lossy().into_owned())
        .filter(|part| part != "mod")
        .collect()
}

/// Returns the modules that a `lib.rs` declares, in their order.
fn modules(text: &str) -> Vec<String> {
    let declared = text
        .lines()
        .filter_map(|line| line.strip_suffix(';')?.rsplit_once("mod "));
    declared
        .filter(|(before, _)| before.is_empty() || before.starts_with("pub"))
        .map(|(_, name)| name.to_owned())
        .collect()
}

/// Returns the names below the root of the package that a file uses, which is `depth` modules
/// below it.
fn used_modules(text: &str, depth: usize) -> BTreeSet<String> {
    let code: String = text
        .lines()
        .take_while(|line| !line.ends_with("mod tests {"))
        .map(|line| line.split("//").next().unwrap_or_default().to_owned() + "\n")
        .collect();
    let climbing = "super::".repeat(depth);
    let mut used = BTreeSet::new();
    for root in ["crate::", &climbing] {
        for (at, _) in code.match_indices(root) {
            // Exported macros have to use public paths, after `$crate`.
            if code[..at].ends_with([':', '_', '$']) || code[..at].ends_with(char::is_alphanumeric)
            {
                continue;
            }
            let behind = &code[at + root.len()..];
            match behind.strip_prefix('{') {
                Some(group) => used.extend(group_heads(group)),
                None => used.extend(name(behind)),
            }
        }
    }
    used
}

/// Returns the first names of the paths in a group, which ends with its brace.
fn group_heads(group: &str) -> Vec<String> {
    let (mut heads, mut depth, mut start) = (Vec::new(), 0, 0);
    for (at, character) in group.char_indices() {
        match character {
            '{' => depth += 1,
            '}' if depth > 0 => depth -= 1,
            '}' | ',' if depth == 0 => {
                heads.extend(name(group[start..at].trim()));
                start = at + 1;
                if character == '}' {
                    break;
                }
            }
            _ => (),
        }
    }
    heads
}

/// Returns the name with which a path begins.
fn name(path: &str) -> Option<String> {
    let end = path
        .find(|character: char| !character.is_alphanumeric() && character != '_')
        .unwrap_or(path.len());
    (end > 0).then(|| path[..end].to_owned())
}

#[test]
fn every_way_to_import_is_seen() {
    let text = "use crate::wire::{Ack, Ping};\nuse crate::{node::Node, time};\nuse super::super::swim::Swim;\nuse super::Meta;\n\
                // crate::comment\nfn f() { crate::limits::X; other_crate::other() }\n#[cfg(test)]\nmod tests {\nuse crate::tests; }\n";
    assert_eq!(
        used_modules(text, 2).into_iter().collect::<Vec<_>>(),
        ["limits", "node", "swim", "time", "wire"]
    );
    assert_eq!(
        modules("pub mod a;\nmod b;\n//! mod c;\nuse x;\npub(crate) mod d;\n"),
        ["a", "b", "d"]
    );
}
