//! A scenario file that can be edited without losing its comments, order and spelling.
//!
//! The shrinker addresses an item by its *path* of keys and indices: `["step", "2", "at"]` is the
//! time of the third `[[step]]`. A line with the comment `# keep` is *protected*, and the shrinker
//! rejects any edit that changes it.

use std::fmt;

use toml_edit::{Array, Decor, DocumentMut, Item, Key, RawString, TableLike, Value};
use villein_core::Time;

use crate::describe::words::escaped;
use crate::units;
use crate::units::join;

/// The start of the comment that a result begins with.
const HEADER: &str = "# Shrunk by `sim shrink` from ";

/// The start of the other lines of that comment.
const INDENT: &str = "#   ";

/// A scenario file. Its `Display` prints the sections, without the comments at its head.
#[derive(Clone)]
pub(super) struct Document {
    /// The first line of the result.
    origin: String,
    /// The comments at the head. They stay even if the first section does not.
    head: String,
    has_crlf: bool,
    pub(super) root: DocumentMut,
}

impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.root.fmt(f)
    }
}

impl Document {
    /// Parses a text that the scenario parser has accepted.
    pub(super) fn parse(file: &str, text: &str) -> Self {
        let lines = Vec::from_iter(text.lines());
        let (origin, lines) = match &lines[..] {
            [first, rest @ ..] if first.starts_with(HEADER) => {
                let failure = rest.iter().take_while(|line| line.starts_with(INDENT));
                ((*first).to_owned(), &rest[failure.count()..])
            }
            all => (format!("{HEADER}{}. What fails:", file.escape_debug()), all),
        };
        let is_blank = |line: &&str| line.trim().is_empty();
        let is_comment = |line: &&str| line.trim().starts_with('#') && !has_keep(line);
        let is_head = |line: &&&str| is_blank(line) || is_comment(line);
        let comments = &lines[..lines.iter().take_while(is_head).count()];
        // Comments after the last empty line are about the first section.
        let end = comments.iter().rposition(is_blank).filter(|end| *end > 0);
        let (head, body) = lines.split_at(end.map_or(comments.len(), |end| end + 1));
        let text_of = |lines: &[&str]| lines.iter().map(|line| format!("{line}\n")).collect();
        let body: String = text_of(body);
        Self {
            origin,
            head: text_of(head),
            has_crlf: text.contains("\r\n"),
            root: body.parse().expect("a scenario is TOML"),
        }
    }

    /// Returns the whole file, with `failure` as a comment at the top.
    pub(super) fn result(&self, failure: &str) -> String {
        let failure = join(failure.lines().map(escaped), &format!("\n{INDENT}"));
        let rest = format!("{}{}", self.head, self.to_string().trim_start());
        let text = format!(
            "{}\n{INDENT}{failure}\n\n{}",
            self.origin,
            rest.trim_start()
        );
        if self.has_crlf {
            text.replace('\n', "\r\n")
        } else {
            text
        }
    }

    /// Returns the lines that `# keep` protects.
    pub(super) fn protected(&self) -> Vec<String> {
        let mut lines = Vec::new();
        protected(self.root.as_item(), false, &mut lines);
        lines
    }

    /// Returns the item at a path.
    pub(super) fn get(&self, path: &[impl AsRef<str>]) -> Option<&Item> {
        let mut parts = path.iter().map(AsRef::as_ref);
        parts.try_fold(self.root.as_item(), |item, part| {
            item.get(part).or_else(|| item.get(index(part)?))
        })
    }

    fn get_mut(&mut self, path: &[impl AsRef<str>]) -> Option<&mut Item> {
        let mut parts = path.iter().map(AsRef::as_ref);
        parts.try_fold(self.root.as_item_mut(), |item, part| {
            if item.is_table_like() {
                item.as_table_like_mut()?.get_mut(part)
            } else {
                item.get_mut(index(part)?)
            }
        })
    }

    /// Returns the time at a path.
    pub(super) fn time(&self, path: &[&str]) -> Option<Time> {
        units::time(self.get(path)?.as_str()?).ok()
    }

    /// Returns the keys of the table at a path, or the indices of the list.
    pub(super) fn parts(&self, path: &[impl AsRef<str>]) -> Vec<String> {
        self.get(path).map(parts).unwrap_or_default()
    }

    /// Sets a key of the table at a path. The comments of its line stay.
    pub(super) fn set(&mut self, path: &[&str], key: &str, value: impl Into<Value>) {
        let Some(item) = self.get_mut(path) else {
            return;
        };
        let Some(table) = item.as_table_like_mut() else {
            return;
        };
        if let Some(old) = table.get_mut(key).and_then(Item::as_value_mut) {
            replace(old, value.into());
        } else {
            table.insert(key, Item::Value(value.into()));
            respace(item);
        }
    }

    /// Removes the item at a path, with its comments.
    pub(super) fn remove(&mut self, path: &[impl AsRef<str>]) {
        if let [way @ .., last] = path
            && let Some(item) = self.get_mut(way)
        {
            remove(item, last.as_ref());
        }
    }
}

fn index(part: &str) -> Option<usize> {
    part.parse().ok()
}

/// Returns the keys of a table, or the indices of a list.
pub(super) fn parts(item: &Item) -> Vec<String> {
    match item.as_table_like() {
        Some(table) => table.iter().map(|(key, _)| key.to_owned()).collect(),
        None => (0..)
            .map_while(|index: usize| item.get(index).map(|_| index.to_string()))
            .collect(),
    }
}

/// Replaces a value. The comments around it stay.
pub(super) fn replace(old: &mut Value, mut new: Value) {
    *new.decor_mut() = old.decor().clone();
    *old = new;
}

/// Renames a key. Its position and its comments stay.
pub(super) fn rename(table: &mut dyn TableLike, old: &str, new: &str) {
    let entry = |(key, item): (&str, &Item)| Some((table.key(key)?.clone(), item.clone()));
    let entries = Vec::from_iter(table.iter().filter_map(entry));
    table.clear();
    for (mut key, item) in entries {
        if key.get() == old {
            key = Key::new(new).with_leaf_decor(key.leaf_decor().clone());
        }
        table.entry_format(&key).or_insert(item);
    }
}

/// Removes a key from a table, or an index from a list.
pub(super) fn remove(item: &mut Item, part: &str) {
    if let Some(table) = item.as_table_like_mut() {
        table.remove(part);
        respace(item);
    } else if let Some(index) = index(part) {
        match item {
            Item::ArrayOfTables(tables) => _ = tables.remove(index),
            Item::Value(Value::Array(list)) => remove_from_list(list, index),
            _ => (),
        }
    }
}

/// Removes an element of a list. The comment at the end of an element's line is stored before the
/// next element, so it has to be moved.
fn remove_from_list(list: &mut Array, index: usize) {
    let removed = list.remove(index);
    let usual = if index == 0 { "" } else { " " };
    let own = removed
        .decor()
        .prefix()
        .and_then(RawString::as_str)
        .unwrap_or(usual);
    let joined = |next: &str| match (own.split_once('\n'), next.split_once('\n')) {
        (Some((before, _)), Some((_, after))) => format!("{before}\n{after}"),
        (None, Some(_)) => next.to_owned(),
        (_, None) => own.to_owned(),
    };
    if let Some(next) = list.get_mut(index) {
        let prefix = joined(raw(next.decor().prefix()));
        next.decor_mut().set_prefix(prefix);
    } else if own.contains('\n') {
        list.set_trailing(joined(raw(Some(list.trailing()))));
    }
}

/// Restores the spaces in an inline table of one line.
fn respace(item: &mut Item) {
    if let Some(table) = item.as_inline_table_mut()
        && !table.to_string().contains('\n')
    {
        table.fmt();
    }
}

fn raw(text: Option<&RawString>) -> &str {
    text.and_then(RawString::as_str).unwrap_or_default()
}

/// Returns `true` if a text has the comment `# keep`, or `# keep: reason`.
fn has_keep(text: &str) -> bool {
    let comments = text.lines().flat_map(|line| line.split('#').skip(1));
    comments
        .map(str::trim)
        .any(|comment| comment == "keep" || comment.starts_with("keep:"))
}

/// Collects the protected lines in an item. `is_kept` is `true` if all of them are.
fn protected(item: &Item, is_kept: bool, lines: &mut Vec<String>) {
    let marks = |decor: &Decor| has_keep(raw(decor.prefix())) || has_keep(raw(decor.suffix()));
    match item {
        Item::Table(table) => {
            let is_kept = is_kept || marks(table.decor());
            if is_kept {
                lines.push(String::new());
            }
            for (key, item) in table {
                let is_kept = is_kept || table.key(key).is_some_and(|it| marks(it.leaf_decor()));
                match item.as_value().map(|value| format!("{key} ={value}")) {
                    Some(line) if is_kept || has_keep(&line) => lines.push(line),
                    Some(_) => {}
                    None => protected(item, is_kept, lines),
                }
            }
        }
        _ => {
            for table in (0..).map_while(|index: usize| item.get(index)) {
                protected(table, is_kept, lines);
            }
        }
    }
}
