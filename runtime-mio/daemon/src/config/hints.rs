//! Hints for invalid entries of a configuration file: where they are, and what would be right.
//!
//! The error message itself is that of HashiCorp's agent, which names no line. So after a file has
//! been refused, this module reads it a second time, entry by entry.

use std::collections::BTreeMap;

use serde_json::Value;
use villein_core::internal::go::number::parse_bool;

use super::json_file::{Entry, JsonFile};
use super::nearest::nearest;
use super::values::{Settings, Slot, duration};
use super::{Mark, OBJECTS, Setting};
use crate::handlers::event_script::EventScript;
use crate::seed_command::{is_mentioned, may_have_secrets};

/// Entries of one object that get hints. Each costs a search, and a file with more is no configuration.
const ENTRIES_MAX: usize = 200;

/// Returns a line for each unknown key and each invalid value. Each starts with a line break.
pub fn of_entries(file: &JsonFile<'_>) -> String {
    let mut notes = Vec::new();
    let root = file.entries(&file.text);
    for entry in root.iter().take(ENTRIES_MAX) {
        let is_named = |object: &&str| object.eq_ignore_ascii_case(&entry.key);
        let Some(object) = OBJECTS.into_iter().find(is_named) else {
            notes.extend(of_entry(file, "", entry, &root));
            continue;
        };
        if !entry.value.starts_with('{') && !entry.is_null() {
            let first = Setting::all().find(|setting| setting.object() == object);
            let name = first.map_or("", |setting| setting.name());
            let message = format!(
                "invalid value for \"{object}\": write an object, like {{ \"{name}\": ... }}"
            );
            notes.push(file.note(entry.line, message));
        }
        let inner = file.entries(entry.value);
        for entry in inner.iter().take(ENTRIES_MAX) {
            notes.extend(of_entry(file, object, entry, &inner));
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
    for entry in file.entries(&file.text) {
        if entry.is_null() {
            continue;
        }
        let key = entry.key.to_ascii_lowercase();
        let inner = file.entries(entry.value);
        if OBJECTS.contains(&&*key) {
            for entry in inner.iter().filter(|entry| !entry.is_null()) {
                let name = entry.key.to_ascii_lowercase();
                lines.insert(format!("{key}.{name}"), entry.line);
            }
        } else {
            for (index, element) in inner.iter().enumerate() {
                lines.insert(format!("{key}[{index}]"), element.line);
            }
            lines.insert(key, entry.line);
        }
    }
    lines
}

/// Returns the hints for one entry of `object`, which is empty for the top level. `siblings` are all
/// entries of that object.
fn of_entry(
    file: &JsonFile<'_>,
    object: &str,
    entry: &Entry<'_>,
    siblings: &[Entry<'_>],
) -> Vec<String> {
    let key = &entry.key;
    let has_key =
        |setting: &Setting| setting.object() == object && setting.name().eq_ignore_ascii_case(key);
    let Some(setting) = Setting::all().find(has_key) else {
        let hint = for_unknown_key(object, key).map_or_else(String::new, |it| format!(" ({it})"));
        return vec![file.note(entry.line, format!("unknown key \"{key}\"{hint}"))];
    };
    if let Some(used) = used_spelling(&setting, siblings)
        && used.key != *key
    {
        let message = format!(
            "\"{key}\" is the same key as \"{}\" in line {}: remove one",
            used.key, used.line
        );
        return vec![file.note(entry.line, message)];
    }
    let is_hidden = file.is_confidential && setting.tunable().is_none();
    let invalid = |line: usize, name: &str, example: &str| {
        let example = if is_mentioned(example) {
            r#"["exec=COMMAND"]"#
        } else {
            example
        };
        let message = format!("invalid value for \"{name}\": write it like {example}");
        file.note(line, message)
    };
    let mut notes = Vec::new();
    if let Some(example) = example(&setting, entry.value, is_hidden) {
        notes.push(invalid(entry.line, key, &example));
    }
    if setting.is_collection() {
        for element in file.entries(entry.value) {
            if element.value.starts_with('"') || element.is_null() {
                continue;
            }
            let name = match element.key.as_str() {
                "" => key.clone(),
                // In another setting, what stands in the place of a tag's name may be a command.
                _ if setting.key != "tags" => key.clone(),
                tag => format!("{key}.{tag}"),
            };
            let example = as_text(element.value).filter(|_| !is_hidden);
            notes.push(invalid(
                element.line,
                &name,
                example.as_deref().unwrap_or("\"text\""),
            ));
        }
    }
    notes
}

/// Returns the entry that takes effect if a key appears in several spellings, such as `bind` and
/// `Bind`: the one that matches `table.rs` exactly, or else the first.
fn used_spelling<'e, 't>(setting: &Setting, entries: &'e [Entry<'t>]) -> Option<&'e Entry<'t>> {
    let name = setting.name();
    let exact = entries.iter().find(|entry| entry.key == name);
    exact.or_else(|| {
        entries
            .iter()
            .find(|entry| entry.key.eq_ignore_ascii_case(name))
    })
}

/// Says what was probably meant by an unknown key of `object`: the key for a flag of that name
/// (`start_join` for `join`), the same key in another object, or a similarly spelled key.
fn for_unknown_key(object: &str, key: &str) -> Option<String> {
    let suggest = |name: &str| format!("did you mean \"{name}\"?");
    let wrong = key.to_ascii_lowercase().replace('-', "_");
    let in_object = Vec::from_iter(Setting::all().filter(|setting| setting.object() == object));
    for setting in &in_object {
        let flag = setting.flag_name().replace('-', "_");
        if flag == wrong || flag == format!("{object}_{wrong}") || setting.name() == wrong {
            return Some(suggest(setting.name()));
        }
    }
    if let Some(place) = right_place(object, &wrong) {
        return Some(place);
    }
    let mut known = Vec::from_iter(in_object.iter().map(Setting::name));
    if object.is_empty() {
        known.extend(OBJECTS);
    }
    nearest(&wrong, known).map(suggest)
}

/// Says where a key belongs that is valid, but not in `object`. It may be a path such as
/// `gossip.probe_interval`, as the manual writes it, or the name of a flag.
fn right_place(object: &str, key: &str) -> Option<String> {
    let top_level = || format!("it belongs at the top level: move it out of \"{object}\"");
    if OBJECTS.contains(&key) && !object.is_empty() {
        return Some(top_level());
    }
    let is_meant = |it: &Setting| {
        it.name() == key || it.path() == key || it.flag_name().replace('-', "_") == key
    };
    let setting = Setting::all().find(|it| !key.is_empty() && is_meant(it))?;
    let name = setting.name();
    Some(match setting.object() {
        "" if name == key => top_level(),
        "" => format!("{}, and name it \"{name}\"", top_level()),
        home => format!("it belongs in the object \"{home}\": \"{home}\": {{ \"{name}\": ... }}"),
    })
}

/// Returns an example of a valid value if the `written` one is invalid. With `is_hidden`, the example
/// contains no part of the written value.
fn example(setting: &Setting, written: &str, is_hidden: bool) -> Option<String> {
    let value: Value = serde_json::from_str(written).ok()?;
    let mut settings = Settings::default();
    let slot = settings.slot(setting);
    if value.is_null() || fits(&slot, &value) {
        return None;
    }
    let text = value.as_str().unwrap_or_default();
    let is_handlers = setting.key == "event_handlers";
    // The best example is the user's own value in the right form.
    let may_show = |own: &String| !setting.is(Mark::Secret) && own.len() < EXAMPLE_BYTES_MAX;
    let (own, usual) = match slot {
        Slot::Text(_) | Slot::Bytes(_) | Slot::File(_) => {
            (as_text(written).filter(may_show), "\"text\"")
        }
        Slot::Switch(_) | Slot::Toggle(_) => {
            (parse_bool(text).ok().map(|on| on.to_string()), "true")
        }
        Slot::Integer(_) | Slot::Positive(_) => (
            text.parse::<i64>().ok().map(|number| number.to_string()),
            "5",
        ),
        Slot::Duration(_) => (
            value.as_u64().map(|seconds| format!("\"{seconds}s\"")),
            "\"30s\" or \"1m30s\"",
        ),
        Slot::List(_)
            if is_handlers && !(value.is_string() && EventScript::may_be_quoted(text)) =>
        {
            (None, "[\"member-join=./joined.sh\"]")
        }
        Slot::List(_) if !is_handlers && is_mentioned(text) => (None, "[\"exec=COMMAND\"]"),
        Slot::List(_) if !is_handlers && !is_list_of_targets(text) => (None, "[\"one\", \"two\"]"),
        Slot::List(_) => {
            // A handler may have commas in its filter, an address has none.
            let is_separator = |c: char| !is_handlers && (c == ',' || c.is_whitespace());
            (
                as_list(text.split(is_separator)).filter(may_show),
                "[\"one\", \"two\"]",
            )
        }
        Slot::Tags(_) => (None, "{ \"role\": \"web\" }"),
    };
    let own = own.filter(|_| !is_hidden);
    Some(own.unwrap_or_else(|| usual.to_owned()))
}

/// Returns `false` if a string in place of a list may be a command with secrets.
fn is_list_of_targets(text: &str) -> bool {
    let has_only_numbers = !text.contains(char::is_alphabetic);
    has_only_numbers || !text.split(',').any(may_have_secrets)
}

/// Returns `true` if a value has the type of the slot. The elements of a collection are not checked.
fn fits(slot: &Slot<'_>, value: &Value) -> bool {
    match slot {
        Slot::Text(_) | Slot::Bytes(_) | Slot::File(_) => value.is_string(),
        Slot::Switch(_) | Slot::Toggle(_) => value.is_boolean(),
        Slot::Integer(_) | Slot::Positive(_) => value.is_number(),
        Slot::Duration(_) => value.as_str().is_some_and(|text| duration(text).is_ok()),
        Slot::List(_) => value.is_array(),
        Slot::Tags(_) => value.is_object(),
    }
}

/// Returns the elements that are not empty as a JSON list, or `None` if there are none.
fn as_list<'a>(elements: impl Iterator<Item = &'a str>) -> Option<String> {
    let elements = elements.filter(|element| !element.is_empty());
    let quoted = Vec::from_iter(elements.map(|element| Value::from(element).to_string()));
    if quoted.is_empty() {
        return None;
    }
    Some(format!("[{}]", quoted.join(", ")))
}

/// Examples that are made from the user's value are shorter than this.
const EXAMPLE_BYTES_MAX: usize = 60;

/// Puts a JSON number or boolean in quotes: `5` becomes `"5"`. Returns `None` for a list or object.
fn as_text(written: &str) -> Option<String> {
    let is_plain = written.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '-');
    is_plain.then(|| format!("\"{written}\""))
}
