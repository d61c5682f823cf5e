//! Reads the settings of an agent's configuration file that affect a cluster's behaviour (cli.md
//! 3). The table of the agent's settings decides what is valid, and what a value means.

use serde_json::{Map, Value};
use villein_core::settings::{self, OBJECTS, Setting, Tunable};
use villein_core::{Config, Name, Profile};

use crate::scenario::{HostId, addr, hint, key_and_value, utf8};
use crate::units::signed_nanos;

/// The settings that affect the measurements.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentSettings {
    /// The settings as `key=value`, with the keys of a scenario.
    pub(super) lines: Vec<String>,
    /// Summary of the settings for the report.
    pub shown: Vec<String>,
}

impl AgentSettings {
    /// Adds a setting, in the place of an earlier one with its key.
    pub(super) fn add(&mut self, line: String, shown: String) {
        let key = |line| key_and_value(line).map(|(key, _)| key);
        if let Some(old) = self.lines.iter().position(|it| key(it) == key(&line)) {
            self.lines.remove(old);
            self.shown.remove(old);
        }
        self.lines.push(line);
        self.shown.push(shown);
    }
}

/// Declares the types of the keys outside the object `gossip`.
macro_rules! kinds {
    ($($key:ident: $kind:ident),*) => {
        const KINDS: &[(&str, &str)] = &[$((stringify!($key), stringify!($kind))),*];
    };
}

villein_core::with_agent_settings!(kinds);

/// Parses a configuration file.
///
/// # Errors
/// One line for each invalid setting, with the valid values.
pub fn read(file: &[u8]) -> Result<AgentSettings, String> {
    let text = utf8(file).map_err(|(line, problem)| format!("line {line}: {problem}"))?;
    // An agent reads only the first value of the file.
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<Option<Map<_, _>>>();
    let root = values
        .next()
        .ok_or("the file is empty: write {} for the defaults")?;
    let root = root.map_err(|error| format!("not a JSON object with agent settings: {error}"))?;
    let (mut found, mut wrong) = (Vec::new(), Vec::new());
    take_all(root.unwrap_or_default(), "", &mut found, &mut wrong);
    let value = |key| {
        found
            .iter()
            .find(|(setting, _)| setting.key == key)
            .map(|(_, value)| value)
    };
    let mut word = |key, known: [&'static str; 3]| {
        let text = value(key)
            .and_then(Value::as_str)
            .filter(|text| !text.is_empty())?;
        let word = known.into_iter().find(|word| *word == text);
        wrong.extend(
            word.is_none()
                .then(|| format!("{key} must be one of {}", known.join(", "))),
        );
        word
    };
    let profile = word("profile", ["lan", "wan", "local"]).and_then(Profile::from_name);
    let (profile, wire) = (
        profile.unwrap_or(Profile::Lan),
        word("wire", ["auto", "native", "memberlist"]),
    );
    let mut config = Config::new(Name::from("any"), addr(HostId(0)).into(), profile);
    for (setting, value) in &found {
        match number(setting, value) {
            Ok(number) => setting.apply(setting.corrected(number), &mut config),
            Err(problem) => wrong.push(format!("{} must be {problem}", setting.path())),
        }
    }
    wrong.extend(config.validate().err().map(|error| error.to_string()));
    if !wrong.is_empty() {
        return Err(wrong.join("\n"));
    }
    let mut settings = AgentSettings::default();
    settings.add(format!("profile={profile}"), format!("profile {profile}"));
    if ["encrypt_key", "keyring_file"]
        .into_iter()
        .filter_map(value)
        .any(|key| key != "")
    {
        settings.add("encrypt=true".to_owned(), "encrypted".to_owned());
    }
    if let Some(wire) = wire {
        settings.add(format!("wire={wire}"), format!("wire {wire}"));
    }
    if value("enable_compression").is_some_and(|on| on == false) {
        settings.add("compress=false".to_owned(), "no compression".to_owned());
    }
    for tunable in Tunable::all() {
        let (name, value) = (tunable.name, tunable.value(&config.swim, &config.serf));
        let written = match value {
            _ if value == tunable.default(profile) => continue,
            settings::Value::Time(_) => format!("{}ns", value.number()),
            _ => value.to_string(),
        };
        settings.add(
            format!("{name}={written}"),
            format!("{} {value}", name.replace('_', " ")),
        );
    }
    Ok(settings)
}

/// Collects the settings of the file, for which `path` is empty, or of one of its objects.
fn take_all(
    mut object: Map<String, Value>,
    path: &str,
    found: &mut Vec<(Setting, Value)>,
    wrong: &mut Vec<String>,
) {
    let own = || Setting::all().filter(|setting| setting.place().0 == path);
    found
        .extend(own().filter_map(|setting| Some((setting, take(&mut object, setting.place().1)?))));
    for name in OBJECTS.into_iter().filter(|_| path.is_empty()) {
        match take(&mut object, name) {
            Some(Value::Object(inner)) => take_all(inner, name, found, wrong),
            Some(_) => wrong.push(format!("{name} must be an object")),
            None => {}
        }
    }
    wrong.extend(object.keys().map(|key| match path {
        "" => match Setting::all().find(|setting| setting.place().1 == key) {
            Some(setting) => format!("\"{key}\" belongs in the object \"{}\"", setting.place().0),
            None => {
                format!("unknown key \"{key}\": expected a key of an agent's configuration file")
            }
        },
        _ => format!(
            "unknown key \"{key}\" in {path}{}",
            hint(key, own().map(|setting| setting.place().1))
        ),
    }));
}

/// Removes a key in any letter case, the exact one first. Returns its value unless that is null.
fn take(object: &mut Map<String, Value>, key: &str) -> Option<Value> {
    let spellings = object.keys().filter(|name| name.eq_ignore_ascii_case(key));
    let spelling = spellings.min_by_key(|name| *name != key)?.clone();
    object
        .shift_remove(&spelling)
        .filter(|value| !value.is_null())
}

/// Checks the type of a value, and returns the number for [`Setting::apply`]. The error is the
/// expected form.
fn number(setting: &Setting, value: &Value) -> Result<i64, &'static str> {
    let listed = KINDS.iter().find(|(key, _)| *key == setting.key);
    let kind = match (listed, setting.tunable().map(Tunable::lan_default)) {
        (Some((_, kind)), _) => kind,
        (None, Some(settings::Value::Time(_))) => "Duration",
        (None, _) => "Integer",
    };
    let is_text = |value: &Value| value.is_string() || value.is_null();
    let (number, form) = match kind {
        "Switch" | "Toggle" => (value.as_bool().map(i64::from), "true or false"),
        "Integer" | "Positive" => (value.as_f64().map(|number| number as i64), "a number"),
        "Duration" => (value.as_str().and_then(duration), "a time such as \"30s\""),
        "List" => (
            value
                .as_array()
                .filter(|all| all.iter().all(is_text))
                .map(|_| 0),
            "a list of texts",
        ),
        "Tags" => (
            value
                .as_object()
                .filter(|all| all.values().all(is_text))
                .map(|_| 0),
            "an object of texts",
        ),
        _ => (value.as_str().map(|_| 0), "a text"),
    };
    number.ok_or(form)
}

/// Parses a time as Go writes it. Returns nanoseconds.
fn duration(text: &str) -> Option<i64> {
    match text.strip_prefix(['+', '-']).unwrap_or(text) {
        "0" => Some(0),
        _ if text.is_empty() => Some(0),
        size if size.starts_with('.') => signed_nanos(&text.replacen('.', "0.", 1)).ok(),
        _ => signed_nanos(text).ok(),
    }
}
