//! Checks that a part of the program has a door: no type has more than [`METHODS_MAX`] methods if
//! they are spread over several files. Each of them may touch every field, and a reader cannot see
//! which of them do.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::citations::{files, repository};

const METHODS_MAX: usize = 45;

#[test]
fn no_type_has_many_methods_in_many_files() {
    let mut types: BTreeMap<String, (usize, BTreeSet<String>)> = BTreeMap::new();
    for (path, text) in sources() {
        let package = path.split('/').next().unwrap_or_default();
        for (name, methods) in methods(&text) {
            let (total, places) = types.entry(format!("{package} {name}")).or_default();
            *total += methods;
            places.insert(path.clone());
        }
    }
    assert!(types.len() > 100, "{} types were found", types.len());
    let too_large: Vec<String> = types
        .iter()
        .filter(|(_, (methods, places))| *methods > METHODS_MAX && places.len() > 1)
        .map(|(name, (methods, places))| format!("{name}: {methods} methods in {places:?}"))
        .collect();
    assert!(
        too_large.is_empty(),
        "give a part of the type its own fields and functions:\n{}",
        too_large.join("\n")
    );
}

/// Returns the path and the text of each source file of the packages, without tests.
pub(crate) fn sources() -> impl Iterator<Item = (String, String)> {
    let paths = files(&repository())
        .into_iter()
        .map(|path| path.display().to_string());
    paths
        .filter(|path| path.contains("/src/") && path.ends_with(".rs") && !path.contains("/tests"))
        .map(|path| {
            let mut text = fs::read_to_string(repository().join(&path)).expect("a text");
            text.truncate(
                text.find("\n#[cfg(test)]\nmod tests {")
                    .unwrap_or(text.len()),
            );
            (path, text)
        })
}

/// Returns the types that a formatted file implements, with the number of their methods. Traits do
/// not count.
fn methods(text: &str) -> BTreeMap<&str, usize> {
    let mut found = BTreeMap::new();
    let mut owner = None;
    for line in text.lines() {
        if line.starts_with("impl") && !line.contains(" for ") {
            let (generics, head) = line.split_once(' ').unwrap_or_default();
            let head = if generics == "impl" || generics.ends_with('>') {
                head
            } else {
                head.split_once("> ").map_or(head, |(_, head)| head)
            };
            let end = |character: char| !character.is_alphanumeric() && character != '_';
            owner = head.trim().split(end).next();
        } else if line == "}" {
            owner = None;
        } else if let Some(owner) = owner
            && line.starts_with("    ")
            && !line.starts_with("     ")
            && !line.trim_start().starts_with("//")
            && line.split(' ').any(|word| word == "fn")
        {
            *found.entry(owner).or_default() += 1;
        }
    }
    found
}

#[test]
fn only_methods_of_the_type_itself_are_counted() {
    let text = "impl<'a> Node<'a> {\n    pub(crate) const fn a(&self) {\n        fn inner() {}\n    }\n\n    /// A fn.\n    fn b() {}\n}\n\
                impl Default for Node {\n    fn default() {}\n}\nfn c() {}\nimpl Ctx<'_> {\n    fn d() {}\n}\n";
    assert_eq!(methods(text), BTreeMap::from([("Node", 2), ("Ctx", 1)]));
}
