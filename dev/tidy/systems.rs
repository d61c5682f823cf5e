//! Checks that only the modules named `sys` know operating systems.

use std::fs;

use crate::citations::{files, repository};

const SEAMS: [&str; 3] = [
    "runtime-mio/src/os/sys/",
    "runtime-mio/daemon/src/sys/",
    "sim/src/sys.rs",
];
const PRODUCTS: [&str; 5] = [
    "core/src/",
    "runtime-mio/src/",
    "runtime-mio/daemon/src/",
    "cli/src/",
    "sim/src/",
];
const MARKS: [&str; 10] = [
    "(unix",
    "unix)",
    "(windows",
    "windows)",
    "target_os",
    "std::os::",
    "rustix::",
    "nix::",
    "signal_hook",
    "\"/proc",
];

/// Returns the first line of product code that names a system.
fn first_offence(text: &str) -> Option<&str> {
    let is_test = |line: &&str| line.starts_with("#[cfg(all(test") || *line == "#[cfg(test)]";
    let product = text.lines().take_while(|line| !is_test(line));
    let is_cfg_or_path = |line: &&str| {
        let is_named = |mark: &&str| {
            line.contains(mark) && (!mark.contains(['(', ')']) || line.contains("cfg"))
        };
        !line.trim_start().starts_with("//") && MARKS.iter().any(is_named)
    };
    product.into_iter().find(is_cfg_or_path)
}

#[test]
fn only_the_seam_names_a_system() {
    let root = repository();
    let read = |name: &str| fs::read_to_string(root.join(name)).unwrap_or_default();
    let names = Vec::from_iter(files(&root).iter().map(|file| file.display().to_string()));
    let is_product = |name: &&String| {
        let is_source = name.ends_with(".rs") && PRODUCTS.iter().any(|it| name.starts_with(it));
        is_source && !name.contains("/tests") && !SEAMS.iter().any(|seam| name.starts_with(seam))
    };
    let offence = |name: &String| Some(format!("{name}: {}", first_offence(&read(name))?));
    let found = Vec::from_iter(names.iter().filter(is_product).filter_map(offence));
    assert!(
        found.is_empty(),
        "move this to one of {SEAMS:?}:\n{}",
        found.join("\n")
    );
}

#[test]
fn tests_and_comments_may_name_a_system() {
    assert_eq!(
        first_offence("a\n#[cfg(windows)]\n"),
        Some("#[cfg(windows)]")
    );
    assert_eq!(
        first_offence("// std::os::\n#[cfg(test)]\nuse rustix::io;"),
        None
    );
}
