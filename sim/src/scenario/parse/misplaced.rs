//! Tells a key that is unknown in its section where it belongs.
//!
//! The parser is asked whether the other sections take the key, which avoids a second list of all keys.

use super::error::{Problem, ScenarioError};

/// The smallest valid scenario, up to the keys of `[cluster]`.
const HEAD: &str = "[run]\nuntil = '1s'\n[cluster]\ncount = 1\n";

/// A place for keys.
struct Section {
    /// The table, as errors call it.
    name: &'static str,
    /// The text after [`HEAD`], in which `KEY` stands for the entry. It has no other mistake.
    text: &'static str,
    advice: &'static str,
}

/// Of several sections that take a key, the first is named.
const SECTIONS: [Section; 8] = [
    Section {
        name: "[run]",
        text: "[run.KEY]",
        advice: "it belongs in [run]",
    },
    Section {
        name: "[cluster]",
        text: "KEY = true",
        advice: "it belongs in [cluster]",
    },
    Section {
        name: "[[node]]",
        text: "[[node]]\nname = '*'\nKEY = true",
        advice: "it belongs in [[node]], with name = \"a\" for one node or name = \"*\" for all",
    },
    Section {
        name: "config",
        text: "config = { KEY = true }",
        advice: "it belongs in config = { … }, in [cluster] or [[node]]",
    },
    Section {
        name: "link",
        text: "[link]\nKEY = true",
        advice: "it belongs in [link], or in a step's link = { … }",
    },
    Section {
        name: "uplink",
        text: "[uplink]\nnodes = '*'\nKEY = true",
        advice: "it belongs in [[uplink]]",
    },
    Section {
        name: "[[step]]",
        text: "[[step]]\nat = '0s'\nKEY = true",
        advice: "it belongs in [[step]]",
    },
    Section {
        name: "[[expect]]",
        text: "[[expect]]\nKEY = true",
        advice: "it belongs in [[expect]]",
    },
];

/// The number of sections at the start of that list that no step can change.
const SETTINGS: usize = 4;

/// Keys that have different meanings in many tables, so that a valid place says nothing.
const COMMON: [&str; 8] = ["name", "node", "nodes", "count", "from", "to", "at", "up"];

/// Replaces the hint of an unknown key if another section takes it. `parse` must not call this function.
pub(super) fn explain(error: &mut ScenarioError, parse: impl Fn(&str) -> Option<ScenarioError>) {
    let (key, table, hint) = match &mut error.problem {
        Problem::UnknownKey { key, table, hint } => (&**key, &**table, hint),
        Problem::UnknownAction { key, hint } => (&**key, "[[step]]", hint),
        Problem::Misplaced(_) | Problem::Form(_) | Problem::Consequence | Problem::Other(_) => {
            return;
        }
    };
    let own = SECTIONS.iter().find(|it| it.name == table);
    let is_section = table == super::ROOT || own.is_some();
    let is_plain = key.bytes().all(|it| it.is_ascii_lowercase() || it == b'_');
    if !is_section || !is_plain || key.is_empty() || COMMON.contains(&key) {
        return;
    }
    let takes = |section: &Section, key: &str| {
        let error = parse(&(HEAD.to_owned() + &section.text.replace("KEY", key)));
        let is_unknown = |it: &ScenarioError| {
            matches!(
                it.problem,
                Problem::UnknownKey { .. } | Problem::UnknownAction { .. } | Problem::Misplaced(_)
            )
        };
        !error.is_some_and(|it| it.all().any(is_unknown))
    };
    // `event` in an expectation is a misspelt `events`, and not a misplaced action.
    let other_number = key
        .strip_suffix('s')
        .map_or_else(|| format!("{key}s"), str::to_owned);
    if own.is_some_and(|section| takes(section, &other_number)) {
        return;
    }
    // What is written in a step or an expectation is rarely meant as a setting. Neither are the times
    // of a link, which a step may change.
    let is_timed = matches!(table, "[[step]]" | "[[expect]]")
        || (matches!(table, "link" | "uplink") && matches!(key, "start" | "until"));
    if !is_timed && matches!(key, "link" | "uplink") {
        *hint = format!("; it is a section of its own, [{key}]").into();
        return;
    }
    let mut candidates = SECTIONS[if is_timed { SETTINGS } else { 0 }..].iter();
    if let Some(section) = candidates.find(|it| it.name != table && takes(it, key)) {
        *hint = format!("; {}", section.advice).into();
    }
}
