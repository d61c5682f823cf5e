//! TOML tables and values with their positions, so that every error has the file, the line and a
//! hint.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use toml::de::{DeTable, DeValue};
use villein_core::Time;
use villein_core::escape::{Breaks, LogText};

use crate::scenario::{Doubt, Warning};
use crate::units;

/// A part of a scenario, or the reason why it is invalid.
pub(crate) type Parsed<T> = Result<T, ScenarioError>;

/// Why a scenario cannot be used.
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
}

impl ScenarioError {
    /// Returns the text of the error without its file and line.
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
        key: String,
        /// The table, as errors call it.
        table: String,
        /// What may have been meant, beginning with its punctuation.
        hint: String,
    },
    /// Any other problem. These are only printed.
    Other(String),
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
            Self::Other(text) => f.write_str(text),
        }
    }
}

impl fmt::Display for ScenarioError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self.line {
            0 => format!("{}: {}", self.file, self.message()),
            line => format!("{}:{line}: {}", self.file, self.message()),
        };
        LogText(format_args!("{text}"), Breaks::None).fmt(f)
    }
}

/// The text of a scenario.
pub(crate) struct Source<'a> {
    pub(crate) file: &'a str,
    pub(crate) text: &'a str,
    /// The paths that `agent_config` may have. `None` allows all.
    pub(super) readable: Option<&'a [String]>,
    /// The files of `--previous`.
    pub(super) previous: &'a [PathBuf],
    /// The doubtful values so far, each with its line.
    doubts: RefCell<Vec<(usize, Doubt)>>,
    /// The offsets of the line breaks.
    breaks: Vec<usize>,
    /// How much of the budget is used (`budget.rs`).
    pub(super) spent: Cell<u64>,
}

impl<'a> Source<'a> {
    pub(crate) fn new(file: &'a str, text: &'a str) -> Self {
        Self {
            file,
            text,
            readable: None,
            previous: &[],
            doubts: RefCell::new(Vec::new()),
            breaks: text.match_indices('\n').map(|(offset, _)| offset).collect(),
            spent: Cell::new(0),
        }
    }

    /// Returns the warnings about the values of a file.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = Warning> + use<> {
        let doubts = self.doubts.take().into_iter();
        doubts.map(|(line, doubt)| Warning::Doubtful(Some(line), doubt))
    }

    /// Returns the warnings about the values of a command line.
    pub(crate) fn warnings_without_lines(&self) -> impl Iterator<Item = Warning> + use<> {
        let doubts = self.doubts.take().into_iter();
        doubts.map(|(_, doubt)| Warning::Doubtful(None, doubt))
    }

    pub(crate) fn line(&self, span: &Range<usize>) -> usize {
        self.breaks.partition_point(|&offset| offset < span.start) + 1
    }

    pub(crate) fn error(&self, span: &Range<usize>, problem: impl Into<Problem>) -> ScenarioError {
        self.error_in_line(self.line(span), problem)
    }

    pub(crate) fn error_in_line(&self, line: usize, problem: impl Into<Problem>) -> ScenarioError {
        ScenarioError {
            file: self.file.to_owned(),
            line,
            problem: problem.into(),
            settings: Box::default(),
        }
    }
}

/// A value with its position and the key that it belongs to.
#[derive(Clone)]
pub(crate) struct Value<'a> {
    pub(crate) source: &'a Source<'a>,
    pub(crate) what: String,
    pub(crate) span: Range<usize>,
    pub(crate) value: &'a DeValue<'a>,
}

/// A table whose keys are read one by one. Keys that are never read are unknown.
pub(crate) struct Table<'a> {
    pub(crate) source: &'a Source<'a>,
    pub(crate) what: String,
    pub(crate) span: Range<usize>,
    table: &'a DeTable<'a>,
    /// Values that take the place of the table's own.
    over: Option<&'a Self>,
    asked: RefCell<BTreeSet<&'static str>>,
}

impl<'a> Table<'a> {
    pub(crate) fn new(
        source: &'a Source<'a>,
        what: impl Into<String>,
        span: Range<usize>,
        table: &'a DeTable<'a>,
    ) -> Self {
        Self {
            source,
            what: what.into(),
            span,
            table,
            over: None,
            asked: RefCell::default(),
        }
    }

    pub(crate) fn named(mut self, what: &str) -> Self {
        what.clone_into(&mut self.what);
        self
    }

    /// Lets the values of another table take the place of its own.
    pub(crate) const fn under(mut self, over: &'a Self) -> Self {
        self.over = Some(over);
        self
    }

    /// Returns the value of `key`, if there is one, and marks the key as known.
    pub(crate) fn take(&self, key: &'static str) -> Option<Value<'a>> {
        self.asked.borrow_mut().insert(key);
        let over = self.over.and_then(|over| over.take(key));
        over.or_else(|| self.values().find(|value| value.what == key))
    }

    /// Returns what `read` makes of the value of `key`, or `None` if there is no value.
    pub(crate) fn read<T>(
        &self,
        key: &'static str,
        read: impl FnOnce(Value<'a>) -> Parsed<T>,
    ) -> Parsed<Option<T>> {
        self.take(key).map(read).transpose()
    }

    /// Returns the flag `key`, or the default if it is missing.
    pub(crate) fn flag(&self, key: &'static str, default: bool) -> Parsed<bool> {
        Ok(self.read(key, |value| value.flag())?.unwrap_or(default))
    }

    /// Returns the text of `key`, if there is one.
    pub(crate) fn text(&self, key: &'static str) -> Parsed<Option<String>> {
        self.read(key, |value| value.text().map(str::to_owned))
    }

    /// Returns the time of `key`, if there is one.
    pub(crate) fn time(&self, key: &'static str) -> Parsed<Option<Time>> {
        self.read(key, |value| value.parsed(units::time))
    }

    /// Returns the duration of `key`, if there is one.
    pub(crate) fn duration(&self, key: &'static str) -> Parsed<Option<Duration>> {
        self.read(key, |value| value.parsed(units::duration))
    }

    /// Returns the number of `key`, if there is one.
    pub(crate) fn number<T: TryFrom<i64>>(
        &self,
        key: &'static str,
        least: i64,
        most: i64,
    ) -> Parsed<Option<T>> {
        self.read(key, |value| {
            let number = value.number(least, most)?.try_into();
            number.map_err(|_| value.error(format!("{key} is too large")))
        })
    }

    /// Like [`Self::number`], with an error that names the unit.
    pub(crate) fn bytes(&self, key: &'static str, least: i64, most: i64) -> Parsed<Option<u64>> {
        self.read(key, |value| match value.number(least, most) {
            Ok(number) => Ok(number.unsigned_abs()),
            Err(_) if most == i64::MAX => Err(value.error(format!(
                "{key} must be a number of bytes without a unit, such as 64_000"
            ))),
            Err(_) => Err(value.error(format!(
                "{key} must be a number of bytes between {least} and {most}, without a unit"
            ))),
        })
    }

    /// Returns the value that belongs to the word of `key`, if there is one.
    pub(crate) fn word<T: Copy>(&self, key: &'static str, all: &[(&str, T)]) -> Parsed<Option<T>> {
        self.read(key, |value| value.word(all))
    }

    /// Returns the items of the list `key`. A missing list is empty.
    pub(crate) fn items(&self, key: &'static str) -> Parsed<Vec<Value<'a>>> {
        let items = self.read(key, |list| {
            if list.is_table() {
                Err(list.error(format!(
                    "{key} must be a list, not a table: write [[{key}]]"
                )))
            } else {
                list.each(Ok)
            }
        });
        Ok(items?.unwrap_or_default())
    }

    /// Returns the value of `key`, or an error if it is missing.
    pub(crate) fn need(&self, key: &'static str) -> Parsed<Value<'a>> {
        self.take(key).ok_or_else(|| {
            let mut entries = self.entries().into_iter();
            // Two short keys that differ in one letter can both be valid, like `at` and `as`.
            let typos = usize::from(key.len() > 3);
            let is_misspelt =
                |name: &str| strsim::damerau_levenshtein(&name.to_lowercase(), key) <= typos;
            match entries.find(|(name, _)| is_misspelt(name)) {
                Some((name, value)) => value.error(Problem::UnknownKey {
                    key: name,
                    table: self.what.clone(),
                    hint: format!("; did you mean \"{key}\"?"),
                }),
                None => self.error(format!("{} needs the key \"{key}\"", self.what)),
            }
        })
    }

    /// Returns every entry, for tables with arbitrary keys.
    pub(crate) fn entries(&self) -> Vec<(String, Value<'a>)> {
        let entry = |value: Value<'a>| (value.what.clone(), value);
        let mut entries: Vec<_> = self.values().map(entry).collect();
        entries.sort_by_key(|(_, value)| value.span.start);
        entries
    }

    pub(crate) fn error(&self, problem: impl Into<Problem>) -> ScenarioError {
        self.source.error(&self.span, problem)
    }

    /// Returns an error for the first key that was never read.
    pub(crate) fn finish(&self) -> Parsed<()> {
        let asked = self.asked.borrow();
        for (name, value) in self.entries() {
            if !asked.contains(name.as_str()) {
                return Err(value.error(Problem::UnknownKey {
                    hint: hint(&name, asked.iter().copied()),
                    key: name,
                    table: self.what.clone(),
                }));
            }
        }
        Ok(())
    }

    fn values(&self) -> impl Iterator<Item = Value<'a>> {
        // Errors point to the key, because a value such as a table can have its position further
        // away.
        self.table.iter().map(|(name, value)| Value {
            source: self.source,
            what: name.get_ref().to_string(),
            span: name.span(),
            value: value.get_ref(),
        })
    }
}

impl<'a> Value<'a> {
    /// Warns that this value probably means something else than intended.
    pub(crate) fn warn(&self, doubt: Doubt) {
        let line = self.source.line(&self.span);
        self.source.doubts.borrow_mut().push((line, doubt));
    }

    pub(crate) fn error(&self, problem: impl Into<Problem>) -> ScenarioError {
        self.source.error(&self.span, problem)
    }

    fn wanted(&self, wanted: &str) -> ScenarioError {
        let kind = kind(self.value);
        let hint = if self.is_table() && wanted == "a string" {
            "; if that is a name with dots, put it in quotes"
        } else {
            ""
        };
        self.error(format!("{} must be {wanted}, not {kind}{hint}", self.what))
    }

    pub(crate) fn text(&self) -> Parsed<&'a str> {
        self.value.as_str().ok_or_else(|| self.wanted("a string"))
    }

    pub(crate) fn flag(&self) -> Parsed<bool> {
        self.value
            .as_bool()
            .ok_or_else(|| self.wanted("true or false"))
    }

    pub(crate) fn number(&self, least: i64, most: i64) -> Parsed<i64> {
        let DeValue::Integer(number) = self.value else {
            return Err(self.wanted("an integer"));
        };
        i64::from_str_radix(number.as_str(), number.radix())
            .ok()
            .filter(|number| (least..=most).contains(number))
            .ok_or_else(|| self.error(format!("{} must be between {least} and {most}", self.what)))
    }

    /// Parses the text with `read`.
    pub(crate) fn parsed<T>(&self, read: impl Fn(&str) -> Result<T, String>) -> Parsed<T> {
        // For a number without its unit, the error of `read` has an example.
        let number = match self.value {
            DeValue::Integer(number) => Some(number.as_str()),
            DeValue::Float(number) => Some(number.as_str()),
            _ => None,
        };
        if let Some(Err(problem)) = number.map(&read) {
            let wanted = self.wanted("a string").problem;
            return Err(self.error(format!("{wanted}: {problem}")));
        }
        read(self.text()?).map_err(|problem| self.error(format!("{}: {problem}", self.what)))
    }

    /// Returns the value that belongs to one of the `words`.
    pub(crate) fn word<T: Copy>(&self, words: &[(&str, T)]) -> Parsed<T> {
        let text = self.text()?;
        if let Some(&(_, value)) = words.iter().find(|(word, _)| *word == text) {
            return Ok(value);
        }
        let hint = hint(text, words.iter().map(|&(word, _)| word));
        Err(self.error(format!("invalid value \"{text}\" of {}{hint}", self.what)))
    }

    pub(crate) fn table(&self) -> Parsed<Table<'a>> {
        self.value
            .as_table()
            .map(|table| Table::new(self.source, self.what.clone(), self.span.clone(), table))
            .ok_or_else(|| self.wanted("a table"))
    }

    /// Parses a table in which only the keys that `read` takes are valid.
    pub(crate) fn whole<T>(&self, read: impl FnOnce(&Table<'a>) -> Parsed<T>) -> Parsed<T> {
        let table = self.table()?;
        let result = read(&table)?;
        table.finish()?;
        Ok(result)
    }

    pub(crate) fn is_text(&self) -> bool {
        self.value.is_str()
    }

    pub(crate) fn is_list(&self) -> bool {
        self.value.is_array()
    }

    pub(crate) fn is_table(&self) -> bool {
        self.value.is_table()
    }

    /// Returns what `read` makes of each item of a list.
    pub(crate) fn each<T>(&self, read: impl Fn(Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let array = self.value.as_array().ok_or_else(|| self.wanted("a list"))?;
        let items = array.iter().map(|item| Self {
            span: item.span(),
            value: item.get_ref(),
            ..self.clone()
        });
        items.map(read).collect()
    }

    /// Returns what `read` makes of each text of a list. A single text counts as a list of one.
    pub(crate) fn texts<T>(&self, read: impl Fn(&'a str, &Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        if self.is_text() {
            return Ok(vec![read(self.text()?, self)?]);
        }
        if !self.is_list() {
            return Err(self.wanted("a string or a list"));
        }
        let texts = self.each(|item| Ok((item.text()?, item)))?;
        texts.iter().map(|(text, item)| read(text, item)).collect()
    }
}

fn kind(value: &DeValue<'_>) -> &'static str {
    match value {
        DeValue::String(_) => "a string",
        DeValue::Integer(_) => "a number",
        DeValue::Float(_) => "a decimal number",
        DeValue::Boolean(_) => "a boolean",
        DeValue::Datetime(_) => "a date",
        DeValue::Array(_) => "a list",
        DeValue::Table(_) => "a table",
    }
}

/// Maximum number of valid words in an error message.
const LISTED_MAX: usize = 40;
/// A shorter word is the beginning of too many others.
const PREFIX_MIN: usize = 4;

/// Returns a hint for an error: the most similar valid word, if there is one, and all valid words
/// unless they are too many.
pub(crate) fn hint<'a>(wrong: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let known = Vec::from_iter(known);
    let wrong = wrong.to_lowercase();
    let distances = known
        .iter()
        .map(|word| (strsim::levenshtein(&wrong, &word.to_lowercase()), *word));
    let misspelt = distances
        .clone()
        .min()
        .filter(|&(far, word)| far <= 2 && far < word.len());
    let prefix = wrong.replace('-', "_");
    let longer =
        distances.filter(|(_, word)| prefix.len() >= PREFIX_MIN && word.starts_with(&prefix));
    let list = (known.len() <= LISTED_MAX).then(|| known.join(", "));
    match (misspelt.or_else(|| longer.min()), list) {
        (Some((_, word)), Some(list)) => format!("; did you mean \"{word}\"? Expected: {list}"),
        (Some((_, word)), None) => format!("; did you mean \"{word}\"?"),
        (None, Some(list)) => format!("; expected: {list}"),
        (None, None) => "; see `sim help scenario`".to_owned(),
    }
}
