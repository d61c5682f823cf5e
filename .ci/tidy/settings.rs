//! Checks that a fact about a setting stands once, in the tables of core/src/api/settings.

use std::fs;

use crate::citations::repository;
use crate::rooms::sources;

const TABLES: &str = "core/src/api/settings/";

/// Returns the names of the rows of a table that contain `sign`.
fn names(table: &str, sign: &str) -> Vec<String> {
    let text = fs::read_to_string(repository().join(TABLES).join(table)).expect("a table");
    let rows = text
        .lines()
        .filter(|line| line.ends_with(';') && line.contains(sign));
    let names = rows.filter_map(|row| Some(row.split_once(": ")?.0.trim().to_owned()));
    let names: Vec<_> = names.filter(|name| name.chars().all(is_of_name)).collect();
    assert!(names.len() > 30, "{table} has {} rows", names.len());
    names
}

fn is_of_name(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

#[test]
fn no_parser_names_or_sets_a_single_setting_of_the_protocol() {
    let (names, mut found) = (names("protocol.rs", " = ["), Vec::new());
    for (path, text) in sources() {
        let parsers = [
            "cli/src/agent/",
            "cli/src/commands/agent",
            "core/src/api/config",
            "sim/src/scenario/",
            "sim/src/measure/tune/",
        ];
        if !parsers.iter().any(|parser| path.starts_with(parser)) {
            continue;
        }
        for name in &names {
            let is_set = ["swim", "lifeguard", "serf"]
                .iter()
                .any(|part| text.contains(&format!(".{part}.{name} = ")));
            if is_set || text.contains(&format!("\"{name}\"")) {
                found.push(format!("{path}: {name}"));
            }
        }
    }
    assert!(
        found.is_empty(),
        "loop over Tunable::all() instead: {found:#?}"
    );
}

#[test]
fn no_file_has_its_own_list_of_settings() {
    let names = [names("protocol.rs", " = ["), names("agent.rs", "")].concat();
    let mut found = Vec::new();
    for (path, text) in sources() {
        let words =
            text.split(|character: char| character.is_whitespace() || ",|[]()".contains(character));
        let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
        let is_key = |word: &&str| {
            word.starts_with('"') && names.iter().any(|name| name == word.trim_matches('"'))
        };
        let list = words.windows(3).find(|three| three.iter().all(is_key));
        found.extend(list.map(|list| format!("{path}: {}", list.join(", "))));
    }
    assert!(
        found.is_empty(),
        "give the rows in {TABLES} a Mark instead: {found:#?}"
    );
}
