//! Reads configuration files and converts their JSON to settings, with upstream's error
//! messages.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use serde_json::{Map, Number, Value};
use villein::internal::limits::CONFIG_FILE_BYTES_MAX;
use villein::internal::os::bounded;
use villein_core::internal::go;

use super::json_file::JsonFile;
use super::refusal::Refusal;
use super::values::{Settings, Slot, duration, replace};
use super::{HIDDEN, IgnoredPart, Mark, OBJECTS, Secrets, Setting, hints};
use crate::sys::files;

/// The kinds of files that may be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sources {
    /// Any file. At the start, the agent may wait for a pipe or standard input.
    Any,
    /// Only regular files, because a running agent must not block.
    Files,
    /// Regular files whose errors end up in public logs, and so must quote no value.
    Confidential,
}

/// The files behind a `-config-file` or `-config-dir`.
pub(super) struct Found {
    /// The file itself, or all `.json` files of a directory in byte order of their names.
    pub(super) files: Vec<PathBuf>,
    /// A warning about files that were skipped because their names do not end in `.json`.
    pub(super) warning: Option<String>,
    /// The skipped files that may have been meant as configuration.
    skipped: Vec<PathBuf>,
}

impl Found {
    /// Returns the skipped files that have a key or a token.
    pub(super) fn skipped_secrets(&self) -> impl Iterator<Item = IgnoredPart> {
        let parts = self.skipped.iter().map(|path| IgnoredPart {
            text: format!(
                "'{}' is not read, because only names that end in .json count. Rename it, or move it out of the \
                 directory. If it is a keyring, name it in 'keyring_file'",
                path.display()
            ),
            secrets: Secrets::in_file(path),
        });
        parts.filter(|part| part.secrets != Secrets::NONE)
    }
}

/// Finds the files behind a path.
pub(super) fn find(path: &Path) -> Result<Found, Refusal> {
    let failed = |error: io::Error| unreadable(path, &error);
    if !fs::metadata(path).map_err(failed)?.is_dir() {
        return Ok(Found {
            files: vec![path.to_owned()],
            warning: None,
            skipped: Vec::new(),
        });
    }
    let mut files = Vec::new();
    let mut others = Vec::new();
    for entry in fs::read_dir(path).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            continue;
        }
        if entry.file_name().as_encoded_bytes().ends_with(b".json") {
            files.push(path.join(entry.file_name()));
        } else {
            others.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    files.sort_by(|a, b| a.as_os_str().cmp(b.as_os_str()));
    others.sort();
    let skipped = others
        .iter()
        .filter(|name| !is_document(name) && !is_copy(name));
    let skipped = skipped.map(|name| path.join(name)).collect();
    // Executables get no warning, because event handlers are often kept in this directory.
    others.retain(|name| !files::is_executable(&path.join(name)));
    Ok(Found {
        skipped,
        warning: unread(path, files.is_empty(), others),
        files,
    })
}

fn is_json_in_any_case(name: &str) -> bool {
    name.to_ascii_lowercase().ends_with(".json")
}

fn is_document(name: &str) -> bool {
    name.starts_with('.')
        || name.starts_with("README")
        || name.ends_with(".example")
        || name.ends_with(".md")
}

/// Returns `true` for names such as `keys.json.bak` and `keys.json~`, which take a file out of use on
/// purpose. Notepad appends `.txt` without being asked.
fn is_copy(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let suffix = name.rsplit_once(".json").map(|(_, suffix)| suffix);
    suffix.is_some_and(|it| it.starts_with(['.', '~', '-', '_']) && it != ".txt")
}

/// Returns the files that an agent would read for a path. An unreadable path has none.
pub fn files_of(path: &Path) -> Vec<PathBuf> {
    find(path).map(|found| found.files).unwrap_or_default()
}

/// Returns a warning about skipped files that were probably meant as configuration: `a.JSON`, or
/// any file except documentation and hidden files if the directory has no `.json` file at all.
fn unread(directory: &Path, is_nothing_read: bool, mut others: Vec<String>) -> Option<String> {
    others.retain(|name| is_json_in_any_case(name) || (is_nothing_read && !is_document(name)));
    let first = others.first()?;
    let more = if others.len() > 1 {
        format!(" and {} more", others.len() - 1)
    } else {
        String::new()
    };
    Some(format!(
        "The configuration directory '{}' is read without its file '{first}'{more}: only names that end in .json count. Rename it",
        directory.display()
    ))
}

/// Returns the content of a file.
pub(super) fn read(path: &Path, sources: Sources) -> Result<Vec<u8>, Refusal> {
    let text = match sources {
        Sources::Any => bounded::read(path, CONFIG_FILE_BYTES_MAX),
        Sources::Files | Sources::Confidential => read_at_once(path),
    };
    text.map_err(|error| unreadable(path, &error))
}

fn unreadable(path: &Path, error: &io::Error) -> Refusal {
    let path = path.display();
    Refusal::of_file(format_args!("Error reading '{path}': open {path}"), error)
}

/// Reads a regular file. Fails for other files, because they could block.
fn read_at_once(path: &Path) -> io::Result<Vec<u8>> {
    let file = files::open_to_read(path)?;
    let found = file.metadata()?;
    if !found.is_file() && !found.is_dir() {
        let why = "it is no regular file, and only the start of an agent waits for one";
        return Err(io::Error::new(ErrorKind::InvalidInput, why));
    }
    bounded::read_open(&file, CONFIG_FILE_BYTES_MAX)
}

/// Merges the settings in the first JSON value of a file. The error has a line for each invalid
/// entry.
pub fn merge(file: &JsonFile<'_>, settings: &mut Settings) -> Result<(), String> {
    let object = match serde_json::Deserializer::from_str(&file.text)
        .into_iter::<Value>()
        .next()
    {
        None => return Err(format!("the file is empty{}", file.explain(None, "{}"))),
        Some(Err(error)) => return Err(format!("{error}{}", file.explain(Some(&error), "{}"))),
        Some(Ok(Value::Null)) => return Ok(()),
        Some(Ok(Value::Object(object))) => object,
        Some(Ok(other)) => {
            return Err(format!(
                "{}{}",
                not_a_map("", &other),
                hints::of_no_object(file, &other)
            ));
        }
    };
    let mut faults = Faults::default();
    merge_object(object, "", settings, &mut faults);
    faults.report().map_err(|error| {
        let is_secret = file.is_confidential || crate::seed_command::is_mentioned(&error);
        let error = if is_secret { "" } else { &error };
        format!("{error}{}", hints::of_entries(file))
    })
}

/// The errors in a file.
#[derive(Default)]
struct Faults {
    /// Unknown keys and wrong types. Upstream reports all of them.
    types: Vec<String>,
    /// Invalid durations. Upstream reports only the first one, and only if there is no other
    /// error.
    durations: Vec<String>,
}

impl Faults {
    fn report(mut self) -> Result<(), String> {
        if self.types.is_empty() {
            return match self.durations.into_iter().next() {
                Some(first) => Err(first),
                None => Ok(()),
            };
        }
        self.types.sort();
        let lines: Vec<String> = self
            .types
            .iter()
            .map(|fault| format!("* {fault}"))
            .collect();
        Err(format!(
            "{} error(s) decoding:\n\n{}",
            lines.len(),
            lines.join("\n")
        ))
    }
}

/// Merges the settings of the whole file, for which `path` is empty, or of one of its [`OBJECTS`].
fn merge_object(
    mut object: Map<String, Value>,
    path: &str,
    settings: &mut Settings,
    faults: &mut Faults,
) {
    for setting in Setting::all() {
        if setting.object() == path
            && let Some(value) = take(&mut object, setting.name())
        {
            merge_value(settings.slot(&setting), &setting.path(), value, faults);
        }
    }
    let inner_objects = if path.is_empty() { &OBJECTS[..] } else { &[] };
    for name in inner_objects {
        match take(&mut object, name) {
            Some(Value::Object(inner)) => merge_object(inner, name, settings, faults),
            Some(other) => faults.types.push(not_a_map(name, &other)),
            None => {}
        }
    }
    let mut unknown: Vec<&str> = object.keys().map(String::as_str).collect();
    unknown.sort();
    if !unknown.is_empty() {
        faults
            .types
            .push(format!("'{path}' has invalid keys: {}", unknown.join(", ")));
    }
}

/// Removes a key and returns its value, unless it is null. An exact match takes precedence over one
/// that differs in case.
fn take(object: &mut Map<String, Value>, key: &str) -> Option<Value> {
    let exact = object.keys().find(|name| *name == key);
    let spelling = exact
        .or_else(|| object.keys().find(|name| name.eq_ignore_ascii_case(key)))
        .cloned()?;
    object
        .shift_remove(&spelling)
        .filter(|value| !value.is_null())
}

fn merge_value(slot: Slot<'_>, name: &str, value: Value, faults: &mut Faults) {
    match (slot, value) {
        (Slot::Text(place), Value::String(text)) => replace(place, text),
        (Slot::Bytes(place), Value::String(text)) => replace(place, text.into_bytes()),
        (Slot::File(place), Value::String(text)) => replace(place, text.into()),
        (Slot::Switch(place), Value::Bool(on)) => *place |= on,
        (Slot::Toggle(place), Value::Bool(on)) => *place = on,
        (Slot::Integer(place), Value::Number(number)) => replace(place, integer(&number)),
        (Slot::Positive(place), Value::Number(number)) => replace(place, integer(&number).max(0)),
        (Slot::Duration(place), Value::String(text)) => match duration(&text) {
            // Other durations may be negative, because upstream accepts that and existing files
            // may contain it.
            Ok(nanos) if nanos < 0 && name == "event_handler_timeout" => {
                faults
                    .durations
                    .push(format!("'{name}' must not be negative, got \"{text}\""));
            }
            Ok(nanos) => replace(place, nanos),
            Err(error) => faults.durations.push(error),
        },
        (Slot::List(place), Value::Array(values)) => {
            for (i, value) in values.into_iter().enumerate() {
                place.push(element(&format!("{name}[{i}]"), value, faults));
            }
        }
        (Slot::Tags(place), Value::Object(values)) => {
            for (key, value) in values {
                let text = element(&format!("{name}[{key}]"), value, faults);
                place.insert(key.into_bytes(), text.into_bytes());
            }
        }
        (Slot::List(_), value) => {
            faults.types.push(format!(
                "'{name}': source data must be an array or slice, got {}",
                kind_of(&value)
            ));
        }
        (Slot::Tags(_), value) => faults.types.push(not_a_map(name, &value)),
        (Slot::Switch(_) | Slot::Toggle(_), value) => {
            faults.types.push(unconvertible(name, "bool", &value))
        }
        (Slot::Integer(_) | Slot::Positive(_), value) => {
            faults.types.push(unconvertible(name, "int", &value))
        }
        (Slot::Text(_) | Slot::Bytes(_) | Slot::File(_) | Slot::Duration(_), value) => {
            faults.types.push(unconvertible(name, "string", &value));
        }
    }
}

/// Converts a number as Go converts a float64: the fraction is cut off.
#[expect(
    clippy::cast_possible_truncation,
    reason = "a conversion that saturates is what is wanted"
)]
fn integer(number: &Number) -> i64 {
    number
        .as_i64()
        .unwrap_or_else(|| number.as_f64().unwrap_or_default() as i64)
}

/// Returns the text of an element of a list or map, where null means empty text.
fn element(name: &str, value: Value, faults: &mut Faults) -> String {
    match value {
        Value::String(text) => return text,
        Value::Null => {}
        other => faults.types.push(unconvertible(name, "string", &other)),
    }
    String::new()
}

fn not_a_map(name: &str, value: &Value) -> String {
    format!("'{name}' expected a map, got '{}'", kind_of(value))
}

fn unconvertible(name: &str, wanted: &str, value: &Value) -> String {
    let got = match value {
        Value::Null => "<nil>",
        Value::Bool(_) | Value::Number(_) | Value::String(_) => kind_of(value),
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    };
    // Secrets are not shown, because this message may end up in logs.
    let is_secret = Setting::all().any(|setting| setting.is(Mark::Secret) && setting.key == name);
    // In these lists, a list or an object is a command, or has the credentials of a cloud.
    let has_commands = ["event_handlers[", "start_join[", "retry_join["]
        .iter()
        .any(|list| name.starts_with(list));
    let value = if is_secret || has_commands && (value.is_array() || value.is_object()) {
        HIDDEN.into()
    } else {
        shown(value)
    };
    format!("'{name}' expected type '{wanted}', got unconvertible type '{got}', value: '{value}'")
}

/// Returns the kind of Go value that a JSON value is converted to.
fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "nil",
        Value::Bool(_) => "bool",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "slice",
        Value::Object(_) => "map",
    }
}

/// Formats a value like Go's `%v`.
fn shown(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".into(),
        Value::Bool(switch) => switch.to_string(),
        Value::Number(number) => go::number::show_float(number.as_f64().unwrap_or(f64::NAN)),
        Value::String(text) => text.clone(),
        Value::Array(values) => format!(
            "[{}]",
            values.iter().map(shown).collect::<Vec<_>>().join(" ")
        ),
        Value::Object(values) => {
            let mut entries: Vec<(&String, &Value)> = values.iter().collect();
            entries.sort_by_key(|(name, _)| name.as_str());
            let entries: Vec<String> = entries
                .iter()
                .map(|(name, value)| format!("{name}:{}", shown(value)))
                .collect();
            format!("map[{}]", entries.join(" "))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn decode(text: &[u8]) -> Result<Settings, String> {
        let mut settings = Settings::default();
        merge(&JsonFile::new("a.json", text), &mut settings).map(|()| settings)
    }

    /// Returns the error message without the hints, each of which begins with the file.
    fn fault(text: &str) -> String {
        let error = decode(text.as_bytes()).unwrap_err();
        error.split("\na.json:").next().unwrap().to_owned()
    }

    /// Returns the hints.
    fn hints(text: &[u8]) -> Vec<String> {
        let error = decode(text).unwrap_err();
        error
            .lines()
            .filter_map(|line| line.strip_prefix("a.json:"))
            .map(str::to_owned)
            .collect()
    }

    #[test]
    fn the_configurations_of_the_package_are_valid_and_need_no_other_files() {
        let agent = decode(include_bytes!("../../../../packaging/agent.json")).expect("valid");
        assert_eq!(
            (agent.snapshot_path.to_str(), agent.rejoin_after_leave),
            (Some("/var/lib/serf/snapshot"), true)
        );
        let example =
            decode(include_bytes!("../../../../packaging/serf.json.example")).expect("valid");
        // The package has no other files, and its agent.json excludes tags.
        let files = [
            &example.keyring_file,
            &example.snapshot_path,
            &example.tags_file,
        ];
        assert!(
            files.iter().all(|file| file.is_empty()) && example.tags.is_empty(),
            "{example:?}"
        );
    }

    #[test]
    fn keys_match_in_any_case_and_their_own_spelling_first() {
        let settings = decode(br#"{"NODE_name": "a", "Tags": {"x": "1", "y": null}}"#).unwrap();
        assert_eq!(settings.node_name, b"a");
        assert_eq!(
            settings.tags,
            BTreeMap::from([(b"x".to_vec(), b"1".to_vec()), (b"y".to_vec(), Vec::new())])
        );
        assert_eq!(
            fault(r#"{"NODE_NAME": "a", "node_name": "b", "Node_name": "c"}"#),
            "1 error(s) decoding:\n\n* '' has invalid keys: NODE_NAME, Node_name"
        );
    }

    #[test]
    fn all_faults_of_a_file_are_told_sorted() {
        assert_eq!(
            fault(r#"{"zzz": 1, "tags": 1, "bogus": 2}"#),
            "2 error(s) decoding:\n\n* '' has invalid keys: bogus, zzz\n* 'tags' expected a map, got 'float64'"
        );
    }

    #[test]
    fn wrong_types_are_described_as_the_original_describes_them() {
        for (text, complaint) in [
            (
                r#"{"tags": {"a": 1}}"#,
                "'tags[a]' expected type 'string', got unconvertible type 'float64', value: '1'",
            ),
            (r#"{"tags": []}"#, "'tags' expected a map, got 'slice'"),
            (
                r#"{"protocol": "5"}"#,
                "'protocol' expected type 'int', got unconvertible type 'string', value: '5'",
            ),
            (
                r#"{"protocol": true}"#,
                "'protocol' expected type 'int', got unconvertible type 'bool', value: 'true'",
            ),
            (
                r#"{"start_join": "x"}"#,
                "'start_join': source data must be an array or slice, got string",
            ),
            (
                r#"{"start_join": {"a": 1}}"#,
                "'start_join': source data must be an array or slice, got map",
            ),
            (
                r#"{"start_join": [null, "a", {"y": 2, "x": 1.5}]}"#,
                "'start_join[2]' expected type 'string', got unconvertible type 'map[string]interface {}', \
                 value: '(not shown)'",
            ),
            (
                r#"{"tags": {"a": {"y": 2, "x": 1.5}}}"#,
                "'tags[a]' expected type 'string', got unconvertible type 'map[string]interface {}', \
                 value: 'map[x:1.5 y:2]'",
            ),
            (
                r#"{"node_name": ["a", 1e30, 1e5, 123456789, true, null]}"#,
                "'node_name' expected type 'string', got unconvertible type '[]interface {}', \
                 value: '[a 1e+30 100000 1.23456789e+08 true <nil>]'",
            ),
            (
                r#"{"rpc_auth": ["secret"]}"#,
                "'rpc_auth' expected type 'string', got unconvertible type '[]interface {}', value: '(not shown)'",
            ),
            (
                r#"{"encrypt_key": 12345}"#,
                "'encrypt_key' expected type 'string', got unconvertible type 'float64', value: '(not shown)'",
            ),
            (
                r#"{"leave_on_terminate": "yes"}"#,
                "'leave_on_terminate' expected type 'bool', got unconvertible type 'string', value: 'yes'",
            ),
            (
                r#"{"retry_interval": 30, "reconnect_timeout": "x"}"#,
                "'retry_interval' expected type 'string', got unconvertible type 'float64', value: '30'",
            ),
        ] {
            assert_eq!(
                fault(text),
                format!("1 error(s) decoding:\n\n* {complaint}")
            );
        }
    }

    #[cfg_attr(not(target_os = "linux"), ignore = "needs the interface lo")]
    #[test]
    fn an_object_has_keys_of_its_own() {
        let settings = decode(br#"{"mdns": {"Interface": "lo", "disable_ipv6": true}}"#).unwrap();
        assert_eq!(
            (settings.mdns_interface.as_str(), settings.mdns_disable_ipv6),
            ("lo", true)
        );
        assert_eq!(
            fault(r#"{"mdns": 1}"#),
            "1 error(s) decoding:\n\n* 'mdns' expected a map, got 'float64'"
        );
        assert_eq!(
            fault(r#"{"mdns": {"interface": 1, "x": 2}}"#),
            "2 error(s) decoding:\n\n* 'mdns' has invalid keys: x\n\
             * 'mdns.interface' expected type 'string', got unconvertible type 'float64', value: '1'"
        );
    }

    #[test]
    fn the_top_must_be_an_object() {
        assert_eq!(fault("[1]"), "'' expected a map, got 'slice'");
        assert_eq!(fault("3"), "'' expected a map, got 'float64'");
        assert_eq!(fault(""), "the file is empty");
        assert_eq!(fault("{"), "EOF while parsing an object at line 1 column 1");
        assert_eq!(decode(b"null"), Ok(Settings::default()));
        assert_eq!(
            decode(br#"{"node_name": "\udc00"}"#).unwrap().node_name,
            "\u{fffd}".as_bytes(),
            "as Go reads it"
        );
        assert_eq!(decode(b"{} and what follows"), Ok(Settings::default()));
    }

    #[test]
    fn durations_are_texts_and_the_first_bad_one_is_told() {
        let settings = decode(br#"{"retry_interval": "1m", "broadcast_timeout": ""}"#).unwrap();
        assert_eq!(
            (settings.retry_interval, settings.broadcast_timeout),
            (60_000_000_000, 0)
        );
        assert_eq!(
            fault(r#"{"retry_interval": "30"}"#),
            "time: missing unit in duration \"30\""
        );
        assert_eq!(
            fault(r#"{"broadcast_timeout": "v", "tombstone_timeout": "z"}"#),
            "time: invalid duration \"z\""
        );
        let negative = "'event_handler_timeout' must not be negative, got \"-1s\"";
        assert_eq!(fault(r#"{"event_handler_timeout": "-1s"}"#), negative);
        assert_eq!(
            decode(br#"{"tombstone_timeout": "-1s"}"#)
                .unwrap()
                .tombstone_timeout,
            -1_000_000_000
        );
    }

    #[test]
    fn fractions_of_integers_are_cut_off() {
        assert_eq!(decode(br#"{"protocol": 4.9}"#).unwrap().protocol, 4);
    }

    #[test]
    fn unknown_keys_are_named_with_their_line_and_the_key_that_was_meant() {
        let text = b"{\n  \"retry_jion\": [],\n  \"mdns\": {\n    \"iface\": \"lo\", \"interfce\": \"lo\"\n  }\n}";
        let lines = [
            "2: unknown key \"retry_jion\" (did you mean \"retry_join\"?)",
            "4: unknown key \"iface\" (did you mean \"interface\"?)",
            "4: unknown key \"interfce\" (did you mean \"interface\"?)",
        ];
        assert_eq!(hints(text), lines);
        for (key, meant) in [
            ("bind_addr", "bind"),
            ("eventHandlers", "event_handlers"),
            ("event-handler", "event_handlers"),
            ("join", "start_join"),
            ("snapshot", "snapshot_path"),
        ] {
            let hint = format!("1: unknown key \"{key}\" (did you mean \"{meant}\"?)");
            assert_eq!(hints(format!("{{\"{key}\": 1}}").as_bytes()), [hint]);
        }
    }

    #[test]
    fn a_misplaced_key_is_told_where_it_belongs() {
        let outside = r#"it belongs at the top level: move it out of "gossip""#;
        let inside = r#"it belongs in the object "gossip": "gossip": { "probe_interval": ... }"#;
        for (text, key, place) in [
            (r#"{"gossip": {"KEY": "1h"}}"#, "reconnect_timeout", outside),
            (r#"{"gossip": {"KEY": "1h"}}"#, "Retry_Interval", outside),
            (r#"{"gossip": {"KEY": {}}}"#, "mdns", outside),
            (
                r#"{"gossip": {"KEY": []}}"#,
                "join",
                &format!(r#"{outside}, and name it "start_join""#),
            ),
            (r#"{"KEY": "1s"}"#, "probe_interval", inside),
            (r#"{"KEY": "1s"}"#, "gossip.probe_interval", inside),
            (r#"{"mdns": {"KEY": "1s"}}"#, "probe_interval", inside),
        ] {
            let hint = format!("1: unknown key \"{key}\" ({place})");
            assert_eq!(hints(text.replace("KEY", key).as_bytes()), [hint]);
        }
    }

    #[test]
    fn invalid_values_are_named_with_their_line_and_the_right_form_of_the_same_value() {
        for (text, hint) in [
            (
                "{\"tags\": {\n\"a\": \"b\",\n\"port\": 8080}}",
                "3: invalid value for \"tags.port\": write it like \"8080\"",
            ),
            (
                r#"{"query_size_limit": "512"}"#,
                "1: invalid value for \"query_size_limit\": write it like 512",
            ),
            (
                r#"{"retry_interval": 5}"#,
                "1: invalid value for \"retry_interval\": write it like \"5s\"",
            ),
            (
                r#"{"gossip": 5}"#,
                "1: invalid value for \"gossip\": write an object, like { \"probe_interval\": ... }",
            ),
            (
                r#"{"replay_on_join": "true"}"#,
                "1: invalid value for \"replay_on_join\": write it like true",
            ),
            (
                r#"{"start_join": "a"}"#,
                "1: invalid value for \"start_join\": write it like [\"a\"]",
            ),
            (
                r#"{"retry_join": "a, b"}"#,
                "1: invalid value for \"retry_join\": write it like [\"a\", \"b\"]",
            ),
            (
                "{\"start_join\": [\"a\",\n7]}",
                "2: invalid value for \"start_join\": write it like \"7\"",
            ),
            (
                r#"{"encrypt_key": 12345}"#,
                "1: invalid value for \"encrypt_key\": write it like \"text\"",
            ),
            (
                "{\"Bind\": \"a\",\n\"bind\": \"b\"}",
                "1: \"Bind\" is the same key as \"bind\" in line 2: remove one",
            ),
            (
                "\n[\"a2V5\"]",
                "1: this file is a list, perhaps a keyring: move it out of the configuration directory, and set \"keyring_file\" to it",
            ),
        ] {
            assert_eq!(hints(text.as_bytes()), [hint], "{text}");
        }
    }

    #[test]
    fn a_directory_gives_its_json_files_in_byte_order() {
        let directory = tempfile::tempdir().unwrap();
        for (name, node) in [
            ("9.json", "nine"),
            ("10.json", "ten"),
            (".x.json", "hidden"),
            ("a.txt", "not read"),
        ] {
            fs::write(
                directory.path().join(name),
                format!(r#"{{"start_join": ["{node}"]}}"#),
            )
            .unwrap();
        }
        fs::create_dir(directory.path().join("sub.json")).unwrap();
        let mut settings = Settings::default();
        let Found {
            files: found,
            warning: unread,
            ..
        } = find(directory.path()).unwrap();
        for file in found {
            merge(
                &JsonFile::new("", &read(&file, Sources::Any).unwrap()),
                &mut settings,
            )
            .unwrap();
        }
        assert_eq!(
            (settings.start_join, unread),
            (["hidden", "ten", "nine"].map(str::to_owned).into(), None)
        );
    }

    #[test]
    fn a_directory_whose_files_have_other_names_is_warned_about() {
        let directory = tempfile::tempdir().unwrap();
        let unread = || find(directory.path()).unwrap().warning;
        fs::write(directory.path().join("README"), "").unwrap();
        assert_eq!(unread(), None);
        fs::write(directory.path().join("serf.conf"), "{}").unwrap();
        assert!(unread().is_some_and(|text| {
            text.contains("without its file 'serf.conf': only names that end in .json")
        }));
        fs::write(directory.path().join("a.json"), "{}").unwrap();
        assert_eq!(unread(), None);
        fs::write(directory.path().join("B.JSON"), "{}").unwrap();
        assert!(unread().is_some_and(|text| text.contains("'B.JSON'")));
    }

    #[test]
    fn what_cannot_be_read_is_named() {
        let refusal = |path| read(Path::new(path), Sources::Any).unwrap_err().to_string();
        assert_eq!(
            refusal("/nosuch"),
            "Error reading '/nosuch': open /nosuch: no such file or directory"
        );
        assert_eq!(
            refusal(""),
            "Error reading '': open : no such file or directory"
        );
    }
}
