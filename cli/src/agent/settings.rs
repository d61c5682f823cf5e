//! The values of an agent's settings. Their table is core/src/api/settings/agent.rs.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::net::{Ipv4Addr, SocketAddr};

use serde_json::Value;
use villein_core::settings::{self, Tunable};
pub(crate) use villein_core::settings::{Mark, OBJECTS, Setting};
use villein_core::{Config, ConfigError, Profile};

use crate::go;
use crate::go::number::{parse_bool, parse_int};

/// Declares the struct `Settings` with a field for each row of the table.
macro_rules! declare {
    ($($key:ident: $kind:ident),*) => {
        /// The values of all settings.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub(crate) struct Settings {
            $(pub(crate) $key: $kind,)*
            /// The numbers and durations of the object `gossip`.
            pub(crate) gossip: BTreeMap<&'static str, i64>,
        }

        impl Default for Settings {
            fn default() -> Self {
                let gossip = Setting::all().filter(Setting::is_in_gossip);
                Self {
                    $($key: $kind::default(),)*
                    gossip: gossip.map(|setting| (setting.key, 0)).collect(),
                }
            }
        }

        impl Settings {
            /// Returns the field of a setting.
            pub(crate) fn slot(&mut self, setting: &Setting) -> Slot<'_> {
                match setting.key {
                    $(stringify!($key) => Slot::$kind(&mut self.$key),)*
                    _ => self.gossip_slot(setting),
                }
            }
        }
    };
}

villein_core::with_agent_settings!(declare);

/// The field of a setting. The variant is the type, which determines how the sources are merged.
///
/// As in the original, empty text and zero mean "not set", so the value of an earlier source remains.
pub(crate) enum Slot<'a> {
    Text(&'a mut Text),
    /// Text that may be invalid UTF-8 on the command line.
    Bytes(&'a mut Bytes),
    /// Path of a file or directory.
    File(&'a mut File),
    /// A boolean that stays `true` once a source has set it.
    Switch(&'a mut Switch),
    /// A boolean that has the value of the last source. Its flag has the opposite meaning of its key.
    Toggle(&'a mut Toggle),
    Integer(&'a mut Integer),
    /// An integer whose negative values mean "not set" too.
    Positive(&'a mut Positive),
    /// A duration in nanoseconds, written as `1m30s`.
    Duration(&'a mut Duration),
    /// The values of all sources.
    List(&'a mut List),
    /// The tags of all sources. Later ones replace earlier ones with the same key.
    Tags(&'a mut Tags),
}

type Text = String;
type Bytes = Vec<u8>;
type File = OsString;
type Switch = bool;
type Toggle = bool;
type Integer = i64;
type Positive = i64;
type Duration = i64;
type List = Vec<String>;
type Tags = BTreeMap<Vec<u8>, Vec<u8>>;

impl Settings {
    /// Returns the defaults of the table.
    pub(crate) fn defaults() -> Result<Self, String> {
        let mut settings = Self::default();
        for setting in Setting::all() {
            let default = setting.default();
            if !default.is_empty() {
                settings.slot(&setting).merge(default.as_ref())?;
            }
        }
        Ok(settings)
    }

    fn gossip_slot(&mut self, setting: &Setting) -> Slot<'_> {
        let place = self.gossip.entry(setting.key).or_default();
        match setting.tunable().map(Tunable::lan_default) {
            Some(settings::Value::Time(_)) => Slot::Duration(place),
            _ => Slot::Integer(place),
        }
    }

    /// Applies the settings that belong to the protocol.
    pub(crate) fn apply(&self, config: &mut Config) {
        let mut settings = self.clone();
        for setting in Setting::all() {
            match settings.slot(&setting) {
                Slot::Integer(value) | Slot::Positive(value) | Slot::Duration(value) => {
                    setting.apply(*value, config)
                }
                Slot::Switch(on) => setting.apply(i64::from(*on), config),
                _ => (),
            }
        }
    }

    /// Returns why an agent would not start with these settings of the protocol.
    pub(crate) fn protocol_problem(&self) -> Option<ConfigError> {
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, 1)).into();
        let mut config = Config::new("any".into(), addr, Profile::from_name(&self.profile)?);
        self.apply(&mut config);
        config.validate().err()
    }

    /// Returns each setting with its value as it would be in a file, or `None` if it is not set.
    pub(crate) fn values(&self) -> impl Iterator<Item = (Setting, Option<Value>)> {
        let mut settings = self.clone();
        Setting::all().map(move |setting| (setting, settings.slot(&setting).value()))
    }

    /// Returns the settings whose values differ from those in `before`.
    pub(crate) fn changes(&self, before: &Self) -> impl Iterator<Item = Setting> {
        let both = self.values().zip(before.values());
        both.filter(|((_, now), (_, before))| now != before)
            .map(|((setting, _), _)| setting)
    }
}

impl Slot<'_> {
    /// Returns the form of the value in a file, for documents.
    pub(crate) const fn form(&self) -> &'static str {
        match self {
            Self::Text(_) | Self::Bytes(_) | Self::File(_) => "text",
            Self::Toggle(_) | Self::Switch(_) => "true or false",
            Self::Integer(_) | Self::Positive(_) => "number",
            Self::Duration(_) => "duration",
            Self::List(_) => "list of texts",
            Self::Tags(_) => "object of texts",
        }
    }

    /// Merges a value from the command line or the table.
    pub(crate) fn merge(self, value: &OsStr) -> Result<(), String> {
        let text = value.to_string_lossy();
        match self {
            Self::Text(place) => replace(place, text.into_owned()),
            Self::Bytes(place) => replace(place, value.as_encoded_bytes().to_vec()),
            Self::File(place) => replace(place, value.to_owned()),
            Self::Switch(place) => {
                *place |= parse_bool(&text).map_err(|error| error.to_string())?
            }
            Self::Toggle(place) => *place = parse_bool(&text).map_err(|error| error.to_string())?,
            Self::Integer(place) => {
                replace(place, parse_int(&text).map_err(|error| error.to_string())?)
            }
            Self::Positive(place) => replace(
                place,
                parse_int(&text).map_err(|error| error.to_string())?.max(0),
            ),
            Self::Duration(place) => replace(place, duration(&text)?),
            Self::List(place) => place.push(text.into_owned()),
            Self::Tags(place) => place.extend([tag_pair(value.as_encoded_bytes())?]),
        }
        Ok(())
    }

    fn value(self) -> Option<Value> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let value = match self {
            Self::Text(text) => text.as_str().into(),
            Self::Bytes(bytes) => text(bytes).into(),
            Self::File(path) => path.to_string_lossy().into(),
            Self::Switch(on) => (*on).into(),
            Self::Toggle(on) => return Some((*on).into()),
            Self::Integer(number) | Self::Positive(number) => (*number).into(),
            Self::Duration(0) => return None,
            Self::Duration(nanos) => {
                let sign = if *nanos < 0 { "-" } else { "" };
                format!(
                    "{sign}{:?}",
                    std::time::Duration::from_nanos(nanos.unsigned_abs())
                )
                .into()
            }
            Self::List(texts) => texts.clone().into(),
            Self::Tags(tags) => tags
                .iter()
                .map(|(key, value)| (text(key), text(value)))
                .collect(),
        };
        let is_unset = match &value {
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(items) => items.is_empty(),
            Value::Number(number) => number.as_i64() == Some(0),
            Value::Bool(on) => !on,
            Value::Null => true,
        };
        (!is_unset).then_some(value)
    }
}

/// Replaces the value of an earlier source, unless the new value means "not set".
pub(crate) fn replace<T: Default + PartialEq>(place: &mut T, value: T) {
    if value != T::default() {
        *place = value;
    }
}

/// Parses a duration and returns nanoseconds. Empty text means "not set".
pub(crate) fn duration(text: &str) -> Result<i64, String> {
    if text.is_empty() {
        Ok(0)
    } else {
        go::duration::parse(text).map_err(|error| error.to_string())
    }
}

/// Splits `KEY=VALUE` at the first equals sign. The key must not be empty.
pub(crate) fn tag_pair(tag: &[u8]) -> Result<(Vec<u8>, Vec<u8>), String> {
    match tag.iter().position(|byte| *byte == b'=') {
        None | Some(0) => Err(format!("Invalid tag: '{}'", String::from_utf8_lossy(tag))),
        Some(at) => Ok((tag[..at].to_vec(), tag[at + 1..].to_vec())),
    }
}

#[cfg(test)]
mod tests {
    use villein_core::{SerfConfig, SwimConfig};
    use villein_sim::measure::tune;

    use super::*;
    use crate::agent::json_file::JsonFile;
    use crate::agent::{config, config_file};

    #[test]
    fn every_secret_is_a_text_that_the_agent_can_hide() {
        for setting in Setting::all().filter(|setting| setting.is(Mark::Secret)) {
            assert!(
                matches!(Settings::default().slot(&setting), Slot::Text(_)),
                "{}",
                setting.key
            );
        }
    }

    #[test]
    fn the_simulator_accepts_the_values_that_the_agent_accepts_with_the_same_meaning() {
        let values = r#"true false null 0 -1 3 2.9 600 99999 "" "0" "-1s" "+.5s" "1.5s" "2s" "9999h" "5" [] ["x"] [1] {} {"a":"b"}"#;
        let elsewhere = [
            "gossip.ask_first",
            "gossip.refused_grace",
            "mdns.bind",
            "probe_interval",
            "GOSSIP.Probe_Interval",
        ];
        // These take only some words, which the agent checks later.
        let settings = Setting::all()
            .filter(|setting| !["profile", "wire", "event_handler_timeout"].contains(&setting.key));
        let paths = settings
            .map(|setting| setting.path())
            .chain(elsewhere.map(String::from));
        for path in paths {
            for value in values.split(' ') {
                let text = path.rsplit('.').fold(value.to_owned(), |inner, key| {
                    format!("{{\"{key}\": {inner}}}")
                });
                assert_eq!(of_simulator(&text), of_agent(&text), "{text}");
            }
        }
    }

    /// Returns the protocol's settings for a file, or `None` if an agent refuses it.
    fn of_agent(text: &str) -> Option<(SwimConfig, SerfConfig)> {
        let mut settings = Settings::defaults().expect("they are valid");
        config_file::merge(&JsonFile::new("x.json", text.as_bytes()), &mut settings).ok()?;
        config::correct(&mut settings);
        let mut config = Config::new(
            "any".into(),
            SocketAddr::from((Ipv4Addr::LOCALHOST, 1)).into(),
            Profile::Lan,
        );
        settings.apply(&mut config);
        config.validate().ok().map(|()| (config.swim, config.serf))
    }

    fn of_simulator(text: &str) -> Option<(SwimConfig, SerfConfig)> {
        let plan = tune::Plan {
            nodes: 2,
            loss: "0%".into(),
            delay: "1ms".into(),
            settings: tune::read(text.as_bytes()).ok()?,
            seeds: 1,
        };
        let node = plan.scenario().expect("it was read").nodes.remove(0);
        Some((node.swim, node.serf))
    }
}
