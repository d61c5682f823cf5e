//! The steps and expectations of a random scenario, as text.
//!
//! Times are whole milliseconds, because the generators draw them and the text has them in that
//! unit. Names are plain ASCII, so their `Debug` form is valid TOML, and so is that of lists of them.

use std::fmt::{self, Debug, Write as _};

/// Steps and expectations in the order in which they were drawn.
#[derive(Default)]
pub(crate) struct ScenarioWriter {
    steps: String,
    expects: String,
}

impl ScenarioWriter {
    /// Adds a step at this time in milliseconds.
    pub(crate) fn step(&mut self, at: u64, verb: &str) {
        let _ = write!(self.steps, "\n[[step]]\nat = \"{at}ms\"\n{verb}\n");
    }

    /// Adds a step whose value is a word, a list of nodes, or a list of groups.
    pub(crate) fn on(&mut self, at: u64, verb: &str, value: impl Debug) {
        self.step(at, &format!("{verb} = {value:?}"));
    }

    /// Adds a step whose value is a table with these keys.
    pub(crate) fn table(&mut self, at: u64, verb: &str, keys: &str) {
        self.step(at, &format!("{verb} = {{ {keys} }}"));
    }

    /// Adds a step whose value is a table with a list of nodes and more keys.
    pub(crate) fn with(&mut self, at: u64, verb: &str, nodes: impl Debug, keys: &str) {
        self.table(at, verb, &format!("nodes = {nodes:?}, {keys}"));
    }

    /// Starts a process on a host under another name.
    pub(crate) fn restart_as(&mut self, at: u64, host: &str, name: &str) {
        self.with(at, "restart", [host], &format!("as = {name:?}"));
    }

    /// Adds an expectation whose window ends at this time in milliseconds.
    pub(crate) fn expect_by(&mut self, by: u64, text: &str) {
        self.expect(&format!("by = \"{by}ms\"\n{text}"));
    }

    /// Adds an expectation whose window begins at this time in milliseconds.
    pub(crate) fn expect_from(&mut self, from: u64, text: &str) {
        self.expect(&format!("from = \"{from}ms\"\n{text}"));
    }

    /// Expects that each of these hosts handles the user event with this name `count` times.
    pub(crate) fn expect_event(&mut self, hosts: impl Debug, name: &str, count: u64) {
        let events = format!("{{ kind = \"user\", name = {name:?}, count = {count} }}");
        self.expect(&format!("at = {hosts:?}\nevents = {events}"));
    }

    /// Adds an expectation.
    pub(crate) fn expect(&mut self, text: &str) {
        let _ = write!(self.expects, "\n[[expect]]\n{text}\n");
    }
}

impl fmt::Display for ScenarioWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.steps, self.expects)
    }
}
