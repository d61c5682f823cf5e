//! Hints for invalid entries of a configuration file: where they are, and what would be right.

use std::collections::BTreeMap;

use serde_json::Value;

use super::json_file::{Entry, JsonFile};
use super::nearest::nearest;
use super::values::{Settings, Slot, duration};
use super::{Mark, OBJECTS, Setting};
use crate::go::number::parse_bool;

/// Returns a line for each unknown key and each invalid value. Each starts with a line break.
pub fn of_entries(file: &JsonFile<'_>) -> String {
    let mut notes = Vec::new();
    let root = file.entries(&file.text);
    for entry in &root {
        match OBJECTS
            .into_iter()
            .find(|object| object.eq_ignore_ascii_case(&entry.key))
        {
            Some(object) => {
                let inner = file.entries(entry.value);
                if !entry.value.starts_with('{') && entry.value != "null" {
                    let name = Setting::all()
                        .map(|setting| setting.place())
                        .find(|(parent, _)| *parent == object);
                    let name = name.map_or("", |(_, name)| name);
                    let message = format!(
                        "invalid value for \"{object}\": write an object, like {{ \"{name}\": ... }}"
                    );
                    notes.push(file.note(entry.line, message));
                }
                notes.extend(
                    inner
                        .iter()
                        .flat_map(|entry| of_entry(file, object, entry, &inner)),
                );
            }
            None => notes.extend(of_entry(file, "", entry, &root)),
        }
    }
    notes.iter().map(|note| format!("\n{note}")).collect()
}

/// Returns a hint for a file that contains another value than an object.
pub fn of_no_object(file: &JsonFile<'_>, value: &Value) -> String {
    let remedy = if value.is_array() {
        "this file is a list, perhaps a keyring: move it out of the configuration directory, and set \"keyring_file\" to it"
    } else {
        "settings are in an object: { \"node_name\": \"web1\" }"
    };
    format!("\n{}", file.note(1, remedy))
}

/// Returns the line of each setting in the file by its path, and those of the elements of lists
/// (`start_join[0]`).
pub fn lines(file: &JsonFile<'_>) -> BTreeMap<String, usize> {
    let mut lines = BTreeMap::new();
    for entry in file
        .entries(&file.text)
        .into_iter()
        .filter(|entry| entry.value != "null")
    {
        let key = entry.key.to_ascii_lowercase();
        if OBJECTS.contains(&&*key) {
            let inner = file
                .entries(entry.value)
                .into_iter()
                .filter(|entry| entry.value != "null");
            lines.extend(inner.map(|entry| {
                (
                    format!("{key}.{}", entry.key.to_ascii_lowercase()),
                    entry.line,
                )
            }));
        } else {
            let elements = file.entries(entry.value).into_iter().enumerate();
            lines
                .extend(elements.map(|(index, element)| (format!("{key}[{index}]"), element.line)));
            lines.insert(key, entry.line);
        }
    }
    lines
}

fn of_entry(
    file: &JsonFile<'_>,
    object: &str,
    entry: &Entry<'_>,
    siblings: &[Entry<'_>],
) -> Vec<String> {
    let key = &entry.key;
    let is_place = |setting: &Setting| {
        let (parent, name) = setting.place();
        parent == object && name.eq_ignore_ascii_case(key)
    };
    let Some(setting) = Setting::all().find(is_place) else {
        let hint = meant(object, key)
            .map(|key| format!(" (did you mean \"{key}\"?)"))
            .unwrap_or_default();
        return vec![file.note(entry.line, format!("unknown key \"{key}\"{hint}"))];
    };
    // The spelling of the table takes precedence, then the first one.
    let mut same = siblings
        .iter()
        .filter(|sibling| sibling.key.eq_ignore_ascii_case(key));
    let first = same.clone().next();
    let used = same
        .find(|sibling| sibling.key == setting.place().1)
        .or(first);
    if let Some(used) = used.filter(|used| used.key != *key) {
        let message = format!(
            "\"{key}\" is the same key as \"{}\" in line {}: remove one",
            used.key, used.line
        );
        return vec![file.note(entry.line, message)];
    }
    let elements = match Settings::default().slot(&setting) {
        Slot::List(_) | Slot::Tags(_) => file.entries(entry.value),
        _ => Vec::new(),
    };
    let wrong = elements
        .iter()
        .filter(|element| !element.value.starts_with('"') && element.value != "null");
    let of_element = |element: &Entry<'_>| {
        let name = if element.key.is_empty() {
            String::new()
        } else {
            format!(".{}", element.key)
        };
        let example = as_text(element.value).unwrap_or_else(|| "\"text\"".to_owned());
        file.note(
            element.line,
            format!("invalid value for \"{key}{name}\": write it like {example}"),
        )
    };
    let whole = example(&setting, entry.value).map(|example| {
        file.note(
            entry.line,
            format!("invalid value for \"{key}\": write it like {example}"),
        )
    });
    whole.into_iter().chain(wrong.map(of_element)).collect()
}

/// Returns the key that was probably meant: one with the name of a flag, a similar one, or one of
/// another object.
fn meant(object: &str, key: &str) -> Option<String> {
    let wrong = key.to_ascii_lowercase().replace('-', "_");
    let (in_object, name) = (
        |setting: &Setting| setting.place().0 == object,
        |setting: Setting| setting.place().1,
    );
    let flags = [wrong.clone(), format!("{object}_{wrong}")];
    let by_flag = Setting::all()
        .filter(in_object)
        .find(|setting| flags.contains(&setting.flag_name().replace('-', "_")));
    let known = Setting::all()
        .filter(in_object)
        .map(name)
        .chain(OBJECTS.into_iter().filter(|_| object.is_empty()));
    let elsewhere = || {
        Setting::all()
            .find(|setting| name(*setting) == wrong)
            .map(|setting| setting.path())
    };
    by_flag
        .map(name)
        .or_else(|| nearest(&wrong, known))
        .map(str::to_owned)
        .or_else(elsewhere)
}

/// Returns an example of a valid value if this one is invalid.
fn example(setting: &Setting, written: &str) -> Option<String> {
    let value: Value = serde_json::from_str(written).ok()?;
    let text = value.as_str().unwrap_or_default();
    let own = |example: Option<String>| {
        example.filter(|example| !setting.is(Mark::Secret) && example.len() < EXAMPLE_BYTES_MAX)
    };
    let (is_valid, own, usual) = match Settings::default().slot(setting) {
        Slot::Text(_) | Slot::Bytes(_) | Slot::File(_) => {
            (value.is_string(), own(as_text(written)), "\"text\"")
        }
        Slot::Switch(_) | Slot::Toggle(_) => (
            value.is_boolean(),
            parse_bool(text).ok().map(|on| on.to_string()),
            "true",
        ),
        Slot::Integer(_) | Slot::Positive(_) => (
            value.is_number(),
            text.parse::<i64>().ok().map(|number| number.to_string()),
            "5",
        ),
        Slot::Duration(_) => {
            let seconds = value.as_u64().map(|seconds| format!("\"{seconds}s\""));
            (
                value.is_string() && duration(text).is_ok(),
                seconds,
                "\"30s\" or \"1m30s\"",
            )
        }
        Slot::List(_) if setting.key == "event_handlers" && !value.is_string() => {
            (value.is_array(), None, "[\"member-join=./joined.sh\"]")
        }
        Slot::List(_) => {
            // A handler may have commas in its filter, an address has none.
            let is_split =
                |c: char| setting.key != "event_handlers" && (c == ',' || c.is_whitespace());
            let elements = text.split(is_split).filter(|element| !element.is_empty());
            let elements: Vec<Value> = elements.map(Value::from).collect();
            let list = elements
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(", ");
            (
                value.is_array(),
                own((!elements.is_empty()).then(|| format!("[{list}]"))),
                "[\"one\", \"two\"]",
            )
        }
        Slot::Tags(_) => (value.is_object(), None, "{ \"role\": \"web\" }"),
    };
    (!is_valid && !value.is_null()).then(|| own.unwrap_or_else(|| usual.to_owned()))
}

/// Examples that are made from the user's value are shorter than this.
const EXAMPLE_BYTES_MAX: usize = 60;

/// Returns a number or a boolean as text.
fn as_text(written: &str) -> Option<String> {
    let is_plain = written.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '-');
    is_plain.then(|| format!("\"{written}\""))
}
