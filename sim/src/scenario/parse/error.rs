//! The errors of a scenario.

use std::fmt;

use villein_core::internal::escape::{Breaks, LogText};

/// The most mistakes that one error reports.
const MISTAKES_MAX: usize = 10;

/// A part of a scenario, or the reason why it is invalid.
pub(crate) type Parsed<T> = Result<T, ScenarioError>;

/// Why a scenario cannot be used. `Display` writes a line for each mistake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScenarioError {
    /// Path of the file, as given.
    pub file: String,
    /// Line number, starting with 1. 0 if the file could not be read.
    pub line: usize,
    /// The problem and what would be valid.
    pub problem: Problem,
    /// The settings of the command line, if the file is valid without them. Otherwise empty.
    pub settings: Box<[String]>,
    /// The mistakes in later lines.
    pub(super) others: Box<[Self]>,
}

impl ScenarioError {
    pub(crate) fn new(file: String, line: usize, problem: impl Into<Problem>) -> Self {
        Self {
            file,
            line,
            problem: problem.into(),
            settings: Box::default(),
            others: Box::default(),
        }
    }

    /// Combines the first mistakes of a file. Returns `None` if there is none.
    pub(super) fn of_all(mut mistakes: Vec<Self>) -> Option<Self> {
        mistakes.sort_by_key(|it| it.line);
        let mut mistakes = mistakes.into_iter().take(MISTAKES_MAX);
        let first = mistakes.next()?;
        Some(Self {
            others: mistakes.collect(),
            ..first
        })
    }

    /// Returns all mistakes, beginning with this one.
    pub(super) fn all(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.others)
    }

    /// Returns the text of the first mistake without its file and line.
    pub fn message(&self) -> String {
        if self.settings.is_empty() {
            self.problem.to_string()
        } else {
            format!("{} (with {})", self.problem, self.settings.join(" "))
        }
    }
}

/// The problem of a [`ScenarioError`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// A table has a key that it does not take.
    UnknownKey {
        /// The key.
        key: Box<str>,
        /// The table, as errors call it.
        table: Box<str>,
        /// What may have been meant, beginning with its punctuation.
        hint: Box<str>,
    },
    /// A step has no action, but a key that it does not take.
    UnknownAction {
        /// The key.
        key: Box<str>,
        /// What may have been meant, beginning with its punctuation.
        hint: Box<str>,
    },
    /// A table has a key that is known to be a mistake there. The text says what to write instead.
    Misplaced(String),
    /// A key is missing, or its value has the wrong type.
    Form(String),
    /// It probably follows from a mistake that has been recorded, and is not reported.
    Consequence,
    /// Any other problem. These are only printed.
    Other(String),
}

impl Problem {
    /// Appends an example, if the problem is about the form of something. Returns `false` otherwise.
    pub(super) fn add_example(&mut self, example: &str) -> bool {
        let with_example = |text: &str| {
            let stop = if text.ends_with('?') { "" } else { "." };
            format!("{text}{stop} For example: {example}")
        };
        match self {
            Self::UnknownKey { hint, .. } | Self::UnknownAction { hint, .. } => {
                *hint = with_example(hint).into();
            }
            Self::Form(text) => *text = with_example(text),
            Self::Misplaced(_) | Self::Consequence | Self::Other(_) => return false,
        }
        true
    }
}

impl<T: Into<String>> From<T> for Problem {
    fn from(text: T) -> Self {
        Self::Other(text.into())
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownKey { key, table, hint } => {
                write!(f, "unknown key \"{key}\" in {table}{hint}")
            }
            Self::UnknownAction { key, hint } => {
                write!(f, "unknown action \"{key}\" in [[step]]{hint}")
            }
            Self::Consequence => f.write_str("this depends on an invalid value"),
            Self::Misplaced(text) | Self::Form(text) | Self::Other(text) => f.write_str(text),
        }
    }
}

impl fmt::Display for ScenarioError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, mistake) in self.all().enumerate() {
            let text = match mistake.line {
                0 => format!("{}: {}", mistake.file, mistake.message()),
                line => format!("{}:{line}: {}", mistake.file, mistake.message()),
            };
            let start = if index == 0 { "" } else { "\n" };
            write!(
                f,
                "{start}{}",
                LogText(format_args!("{text}"), Breaks::None)
            )?;
        }
        Ok(())
    }
}
