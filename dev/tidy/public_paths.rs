//! Checks that an import of the core shows whether its name is public: a public name comes from the
//! core's root, and any other one through `internal`.

use std::collections::BTreeSet;
use std::fs;

use crate::citations::{files, repository};

/// The modules of `internal` that also define public names. In the others, a name such as
/// `rotation::Input` is only a namesake of a public one.
const MIXED: [&str; 13] = [
    "command",
    "config",
    "coordinate",
    "event",
    "io",
    "keyring",
    "lamport",
    "log",
    "node",
    "settings",
    "time",
    "types",
    "wire",
];
/// The programs of releases must not change, and the last two files have old paths on purpose.
const EXEMPT: [&str; 3] = [
    "dev/testing/releases/0",
    "dev/testing/releases/src/hidden_paths.rs",
    "dev/tidy/public_paths.rs",
];

#[test]
fn public_names_come_from_the_root_and_others_through_internal() {
    let root = repository();
    let library = fs::read_to_string(root.join("core/src/lib.rs")).expect("the core's root");
    let public = exported(&library);
    assert!(public.contains("Node") && public.contains("Filter"));
    let mut problems = Vec::new();
    for file in files(&root) {
        let name = file.display().to_string().replace('\\', "/");
        if !name.ends_with(".rs") || EXEMPT.iter().any(|it| name.starts_with(it)) {
            continue;
        }
        let text = fs::read_to_string(root.join(&file)).unwrap_or_default();
        let found = paths(&text).filter_map(|path| problem(&path, &public));
        problems.extend(found.map(|problem| format!("{name}: {problem}")));
    }
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}

#[test]
fn wrong_paths_are_found_in_groups_and_in_expressions() {
    let public = exported("\npub use api::io::{Input,\n Output};\npub use node::Node;\n");
    let text = "use villein_core::{Node, limits, internal::{io::{Output, TimerKind}, rotation::Input}};\n\
                use villein_core::*;\n\
                let _ = (villein_core::internal::node::Node::new, villein_core::Node::new);";
    assert_eq!(
        Vec::from_iter(paths(text).filter_map(|path| problem(&path, &public))),
        [
            "write `villein_core::internal::limits`",
            "write `villein_core::Output`",
            "write `villein_core::Node`",
        ]
    );
}

/// Returns the types that a `lib.rs` exports.
fn exported(library: &str) -> BTreeSet<&str> {
    library
        .split("\npub use ")
        .skip(1)
        .filter_map(|rest| rest.split(';').next())
        .flat_map(|statement| statement.split(|it: char| !it.is_alphanumeric() && it != '_'))
        .filter(|word| is_type(word))
        .collect()
}

fn is_type(name: &str) -> bool {
    name.starts_with(char::is_uppercase)
}

/// Returns the paths into the core that a text has, without the name of the crate.
fn paths(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.split("villein_core::").skip(1).flat_map(|rest| {
        let mut paths = Vec::new();
        read_tree(rest, Vec::new(), &mut paths);
        paths
    })
}

/// Adds the paths of the tree with which `text` begins, such as `a::{b, c}`. Returns the rest of
/// the text.
fn read_tree<'a>(text: &'a str, mut path: Vec<&'a str>, paths: &mut Vec<Vec<&'a str>>) -> &'a str {
    if let Some(mut rest) = text.strip_prefix('{') {
        loop {
            rest = read_tree(rest.trim_start(), path.clone(), paths);
            // This skips `*` and `as`.
            let end = rest.find([',', '}']).expect("a group has an end");
            let is_last = rest[end..].starts_with('}');
            rest = &rest[end + 1..];
            if is_last {
                return rest;
            }
        }
    }
    let rest = text.trim_start_matches(|it: char| it.is_alphanumeric() || it == '_');
    let name = &text[..text.len() - rest.len()];
    path.extend(Some(name).filter(|name| !name.is_empty()));
    match rest.strip_prefix("::") {
        Some(rest) => read_tree(rest, path, paths),
        None => {
            paths.push(path);
            rest
        }
    }
}

fn problem(path: &[&str], public: &BTreeSet<&str>) -> Option<String> {
    match path {
        ["internal", module, rest @ ..] if MIXED.contains(module) => {
            let name = rest.iter().find(|name| is_type(name))?;
            public
                .contains(name)
                .then(|| format!("write `villein_core::{name}`"))
        }
        [] | ["internal", ..] => None,
        [first, ..] if is_type(first) => None,
        _ => Some(format!(
            "write `villein_core::internal::{}`",
            path.join("::")
        )),
    }
}
