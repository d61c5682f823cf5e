//! The values of an agent's settings. Their table is in `table.rs`.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

use serde_json::Value;
use villein_core::Config;
use villein_core::internal::go;
use villein_core::internal::go::number::{parse_bool, parse_int};
use villein_core::internal::settings::{self, Tunable};

use crate::config::table::{Setting, with_agent_settings};

/// Declares the struct `Settings` with a field for each row of the table.
macro_rules! declare {
    ($($key:ident: $kind:ident $parser:tt),*) => {
        /// The values of all settings, as they are written.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Settings {
            $(
                #[doc = concat!("The setting `", stringify!($key), "`.")]
                pub $key: $kind,
            )*
            /// The numbers and durations of the object `gossip`.
            pub gossip: BTreeMap<&'static str, i64>,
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
            pub fn slot(&mut self, setting: &Setting) -> Slot<'_> {
                match setting.key {
                    $(stringify!($key) => Slot::$kind(&mut self.$key),)*
                    _ => self.gossip_slot(setting),
                }
            }
        }
    };
}

with_agent_settings!(declare);

/// The field of a setting. The variant is the type, which determines how the sources are merged.
///
/// As in upstream, empty text and zero mean "not set", so the value of an earlier source remains.
pub enum Slot<'a> {
    /// Text in UTF-8.
    Text(&'a mut Text),
    /// Text that may be invalid UTF-8 on the command line.
    Bytes(&'a mut Bytes),
    /// Path of a file or directory.
    File(&'a mut File),
    /// A boolean that stays `true` once a source has set it.
    Switch(&'a mut Switch),
    /// A boolean that has the value of the last source. Its flag has the opposite meaning of its key.
    Toggle(&'a mut Toggle),
    /// An integer of any sign.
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

pub(super) type Text = String;
pub(super) type Bytes = Vec<u8>;
pub(super) type File = OsString;
pub(super) type Switch = bool;
pub(super) type Toggle = bool;
pub(super) type Integer = i64;
pub(super) type Positive = i64;
pub(super) type Duration = i64;
pub(super) type List = Vec<String>;
pub(super) type Tags = BTreeMap<Vec<u8>, Vec<u8>>;

impl Settings {
    /// Returns the defaults of the table.
    pub fn defaults() -> Result<Self, String> {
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

    /// Raises the durations that are too short for an agent.
    pub fn correct_durations(&mut self) {
        for setting in Setting::all() {
            if let Slot::Duration(nanos) = self.slot(&setting) {
                *nanos = setting.corrected(*nanos);
            }
        }
    }

    /// Applies the settings that belong to the protocol.
    pub fn apply(&self, config: &mut Config) {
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

    /// Returns each setting with its value as it would be in a file, or `None` if it is not set.
    pub fn values(&self) -> impl Iterator<Item = (Setting, Option<Value>)> {
        let mut settings = self.clone();
        Setting::all().map(move |setting| (setting, settings.slot(&setting).value()))
    }

    /// Returns the settings whose values differ from those in `before`.
    pub fn changes(&self, before: &Self) -> impl Iterator<Item = Setting> {
        let both = self.values().zip(before.values());
        both.filter(|((_, now), (_, before))| now != before)
            .map(|((setting, _), _)| setting)
    }
}

impl Setting {
    /// Returns `true` for a list or a map, to which each source adds its elements.
    pub(super) fn is_collection(&self) -> bool {
        matches!(
            Settings::default().slot(self),
            Slot::List(_) | Slot::Tags(_)
        )
    }
}

impl Slot<'_> {
    /// Returns the form of the value in a file, for documents.
    pub const fn form(&self) -> &'static str {
        match self {
            Self::Text(_) | Self::Bytes(_) | Self::File(_) => "string",
            Self::Toggle(_) | Self::Switch(_) => "true or false",
            Self::Integer(_) | Self::Positive(_) => "number",
            Self::Duration(_) => "duration",
            Self::List(_) => "list of strings",
            Self::Tags(_) => "object of strings",
        }
    }

    /// Merges a value from the command line or the table.
    pub fn merge(self, value: &OsStr) -> Result<(), String> {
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
pub(super) fn replace<T: Default + PartialEq>(place: &mut T, value: T) {
    if value != T::default() {
        *place = value;
    }
}

/// Parses a duration and returns nanoseconds. Empty text means "not set".
pub(super) fn duration(text: &str) -> Result<i64, String> {
    if text.is_empty() {
        Ok(0)
    } else {
        go::duration::parse(text).map_err(|error| error.to_string())
    }
}

/// Splits `KEY=VALUE` at the first equals sign. The key must not be empty.
pub fn tag_pair(tag: &[u8]) -> Result<(Vec<u8>, Vec<u8>), String> {
    match tag.iter().position(|byte| *byte == b'=') {
        None | Some(0) => Err(format!("Invalid tag: '{}'", String::from_utf8_lossy(tag))),
        Some(at) => Ok((tag[..at].to_vec(), tag[at + 1..].to_vec())),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Mark;
    use super::*;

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
}
