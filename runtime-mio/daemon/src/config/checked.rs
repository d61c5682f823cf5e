//! The settings as the daemon's parts read them: each parsed once, by the parser in its row.
//!
//! An invalid value does not end the parsing, because its consequence depends on the caller. A start
//! reports the first one in upstream's order, and a reload refuses only those that it would apply.

use std::time::Duration;

use villein_core::config::Wire;
use villein_core::{JoinTarget, Level, Profile};

use super::refusal::Refusal;
use super::table::with_agent_settings;
use super::{Mark, Setting, Settings, parse, values};
use crate::handlers::event_script::EventScript;
use crate::limits;
use crate::log::LogFormat;

/// The type of a row's field.
macro_rules! field_type {
    ($kind:ident ()) => {
        values::$kind
    };
    ($kind:ident ($parsed:ty: $($parser:tt)*)) => {
        $parsed
    };
}

/// Parses the value of a row.
macro_rules! parsed {
    ($settings:ident.$key:ident ()) => { Ok::<_, Refusal>(Clone::clone(&$settings.$key)) };
    ($settings:ident.$key:ident ($parsed:ty: $parser:ident($($argument:expr)?))) => {
        parse::$parser(stringify!($key), &$settings.$key, $($argument)?)
    };
}

/// Declares the struct `CheckedSettings` with a field for each row of the table.
macro_rules! declare {
    ($($key:ident: $kind:ident $parser:tt),*) => {
        /// The parsed values of all settings. A running agent keeps its tags, keys, RPC token and log
        /// level elsewhere, so its parts must not read those here.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct CheckedSettings {
            $(
                #[doc = concat!("The setting `", stringify!($key), "`.")]
                pub $key: field_type!($kind $parser),
            )*
        }

        impl CheckedSettings {
            fn parse_all(settings: &Settings) -> Result<Self, Refusal> {
                Ok(Self { $($key: parsed!(settings.$key $parser)?,)* })
            }

            /// Parses the settings. An invalid one keeps its default, and is listed.
            pub(super) fn parse(settings: &Settings) -> (Self, Invalid) {
                let (mut checked, mut invalid) = (Self::default(), Invalid::default());
                $(match parsed!(settings.$key $parser) {
                    Ok(value) => checked.$key = value,
                    Err(refusal) => invalid.0.push((stringify!($key), refusal)),
                })*
                (checked, invalid)
            }

            /// Takes over the settings that a reload applies.
            pub(crate) fn reload(&mut self, new: Self) {
                $(if is_reloaded(stringify!($key)) {
                    self.$key = new.$key;
                })*
            }
        }
    };
}

with_agent_settings!(declare);

impl Default for CheckedSettings {
    #[expect(clippy::expect_used, reason = "every start parses the defaults")]
    fn default() -> Self {
        let defaults = Settings::defaults().expect("the table's defaults have their types");
        Self::parse_all(&defaults).expect("the table's defaults are valid")
    }
}

pub(super) fn is_reloaded(key: &str) -> bool {
    Setting::all().any(|setting| setting.key == key && setting.is(Mark::Reloaded))
}

/// The keys of the settings that their parsers refuse, in the order of the table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Invalid(Vec<(&'static str, Refusal)>);

impl Invalid {
    /// Fails for the first of these keys whose value is invalid.
    pub(super) fn check(&self, keys: &[&str]) -> Result<(), Refusal> {
        keys.iter()
            .try_for_each(|&wanted| self.check_all(|key| key == wanted))
    }

    /// Fails for the first invalid value whose key is selected.
    pub(super) fn check_all(&self, is_selected: impl Fn(&str) -> bool) -> Result<(), Refusal> {
        match self.0.iter().find(|(key, _)| is_selected(key)) {
            Some((_, refusal)) => Err(refusal.clone()),
            None => Ok(()),
        }
    }
}
