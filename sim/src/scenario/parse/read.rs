//! TOML tables and values with their positions, so that every error has the file, the line and a
//! hint.
//!
//! One run should report all independent mistakes of a file. So a [`Source`] can *recover*: it records
//! the error about a key, and the parser goes on as if the key were missing. The result is then
//! discarded. Errors about a table as a whole are dropped once one of its keys has failed, because they
//! may only follow from that.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use toml::de::{DeTable, DeValue};
use villein_core::Time;

pub(crate) use super::error::{Parsed, Problem, ScenarioError};
use super::hints::hint;
use crate::scenario::{Doubt, Warning};
use crate::units;

/// Further mistakes are not recorded, because each one is compared with all others.
const RECORDED_MAX: usize = 100;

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
    /// Set to go on after a mistake.
    pub(super) recovers: bool,
    mistakes: RefCell<Vec<ScenarioError>>,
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
            recovers: false,
            mistakes: RefCell::default(),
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
        ScenarioError::new(self.file.to_owned(), line, problem)
    }

    /// Records an error, and returns `None` in its place. It stays an error if this source does not
    /// recover, or if it is about another one.
    pub(crate) fn recover<T>(&self, result: Parsed<T>) -> Parsed<Option<T>> {
        let error = match result {
            Ok(value) => return Ok(Some(value)),
            Err(error) => error,
        };
        let mut mistakes = self.mistakes.borrow_mut();
        let is_exhausted = mistakes.len() >= RECORDED_MAX || super::budget::is_spent(self);
        if !self.recovers || error.file != self.file || is_exhausted {
            return Err(error);
        }
        // Some tables are read for each node, and a misspelt key is both missing and unknown.
        let is_same = |known: &ScenarioError| match (&known.problem, &error.problem) {
            (Problem::UnknownKey { key: one, .. }, Problem::UnknownKey { key: other, .. }) => {
                one == other
            }
            (one, other) => one == other,
        };
        let is_known = mistakes
            .iter()
            .any(|it| it.line == error.line && is_same(it));
        if !is_known && error.problem != Problem::Consequence {
            mistakes.push(error);
        }
        Ok(None)
    }

    /// Returns the number of recorded mistakes.
    pub(crate) fn mistakes(&self) -> usize {
        self.mistakes.borrow().len()
    }

    /// Adds an example to the last mistake in form, unless it is among the first `known` ones.
    pub(super) fn add_example(&self, known: usize, example: Option<&str>) {
        let mut mistakes = self.mistakes.borrow_mut();
        let mut newer = mistakes[known..].iter_mut().rev();
        _ = example.map(|example| newer.any(|it| it.problem.add_example(example)));
    }

    /// Returns the recorded mistakes as one error, or else the `result`.
    pub(super) fn conclude<T>(&self, result: Parsed<T>) -> Parsed<T> {
        let result = self.recover(result);
        match (ScenarioError::of_all(self.mistakes.take()), result) {
            (Some(error), _) | (None, Err(error)) => Err(error),
            (None, Ok(value)) => value.ok_or_else(|| self.error_in_line(0, Problem::Consequence)),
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
    /// The valid keys that no hint lists.
    unlisted: RefCell<BTreeSet<&'static str>>,
    /// Set once a mistake in one of its keys has been recorded.
    has_failed: Cell<bool>,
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
            unlisted: RefCell::default(),
            has_failed: Cell::new(false),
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

    /// Same as [`Self::take`], for a key that the hint about an unknown one must not list.
    pub(crate) fn take_unlisted(&self, key: &'static str) -> Option<Value<'a>> {
        self.unlisted.borrow_mut().insert(key);
        let over = self.over.and_then(|over| over.take_unlisted(key));
        over.or_else(|| self.values().find(|value| value.what == key))
    }

    /// Returns what `read` makes of the value of `key`, or `None` if there is no value or its mistake
    /// has been recorded.
    pub(crate) fn read<T>(
        &self,
        key: &'static str,
        read: impl FnOnce(Value<'a>) -> Parsed<T>,
    ) -> Parsed<Option<T>> {
        match self.take(key) {
            Some(value) => self.recover(read(value)),
            None => Ok(None),
        }
    }

    /// Same as [`Source::recover`], for a result about one of its keys.
    pub(crate) fn recover<T>(&self, result: Parsed<T>) -> Parsed<Option<T>> {
        self.has_failed
            .set(self.has_failed.get() || result.is_err());
        self.source.recover(result)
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
                    key: name.into(),
                    table: self.what.as_str().into(),
                    hint: format!("; did you mean \"{key}\"?").into(),
                }),
                None => {
                    let problem = format!("{} needs the key \"{key}\"", self.what);
                    self.source.error(&self.span, Problem::Form(problem))
                }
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

    /// Returns `true` if a mistake in one of its keys has been recorded.
    pub(crate) const fn has_failed(&self) -> bool {
        self.has_failed.get()
    }

    /// Returns an error about the table as a whole.
    pub(crate) fn error(&self, problem: impl Into<Problem>) -> ScenarioError {
        if self.has_failed() {
            return self.source.error(&self.span, Problem::Consequence);
        }
        self.source.error(&self.span, problem)
    }

    /// Reports the keys that were never read.
    pub(crate) fn finish(&self) -> Parsed<()> {
        let asked = self.asked.borrow();
        for (name, value) in self.entries() {
            if !asked.contains(name.as_str()) && !self.unlisted.borrow().contains(name.as_str()) {
                self.recover::<()>(Err(value.error(Problem::UnknownKey {
                    hint: hint(&name, asked.iter().copied()).into(),
                    key: name.into(),
                    table: self.what.as_str().into(),
                })))?;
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
        let problem = format!("{} must be {wanted}, not {kind}{hint}", self.what);
        self.error(Problem::Form(problem))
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
