//! The result of `sim run` for one file, in any mode. The text, the JSON record, the JUnit report and the
//! exit code all come from it, so that none of them can miss a failure.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Passed,
    Failed,
    Invalid,
    /// Ctrl-C came before its turn.
    NotRun,
}

/// What has become of one file. The default is one that was not run.
#[derive(Default)]
pub(super) struct FileResult {
    pub(super) exit_code: Option<u8>,
    /// The result in one line.
    pub(super) message: String,
    /// The output of the text format.
    pub(super) report: String,
    /// The lines for standard error, in every format.
    pub(super) errors: String,
    /// The line of the first expectation that has failed.
    pub(super) line: Option<usize>,
    pub(super) took: Duration,
    /// How a snapshot differs.
    pub(super) diff: Option<String>,
    /// The command that repeats a failure.
    pub(super) repeat: Option<String>,
    /// The JSON record that ends the file's output, because scripts read it with `tail -1`.
    pub(super) last_record: Option<Value>,
}

impl FileResult {
    pub(super) fn new(exit_code: u8, message: impl Into<String>) -> Self {
        Self {
            exit_code: Some(exit_code),
            message: message.into(),
            ..Self::default()
        }
    }

    /// Adds an error of the user, such as an invalid scenario or an unwritable file.
    pub(super) fn with_error(mut self, error: String) -> Self {
        self.errors += &villein_sim::escaped_lines(error.lines());
        self.exit_code = Some(2);
        self.message = error;
        self
    }

    pub(super) const fn status(&self) -> Status {
        match self.exit_code {
            None => Status::NotRun,
            Some(0) => Status::Passed,
            Some(2) => Status::Invalid,
            Some(_) => Status::Failed,
        }
    }

    pub(super) fn record(&self, file: &Path) -> Value {
        let status = match self.status() {
            Status::Passed => "ok",
            Status::Failed => "failed",
            Status::Invalid => "invalid",
            Status::NotRun => "not-run",
        };
        let report = (self.status() == Status::Failed).then_some(&self.report);
        // The records of a run are sorted by time.
        let end = self.last_record.as_ref().and_then(|it| it["t_ns"].as_u64());
        json!({
            "t_ns": end.unwrap_or(0), "kind": "result", "scenario": file.to_string_lossy(), "status": status,
            "exit_code": self.exit_code, "message": self.message, "diff": self.diff, "repeat": self.repeat,
            "report": report,
        })
    }
}
