//! Agent configuration: flags, files, merging, checks before the start, and the startup banner.

mod banner;
mod config;
pub(crate) mod config_file;
mod cures;
mod flags;
mod hints;
mod host;
mod ignored;
pub(crate) mod json_file;
pub(crate) mod kept;
mod listing;
mod merge;
mod plan;
#[cfg(test)]
mod profiles;
mod settings;

pub(crate) use self::banner::banner;
pub(crate) use self::config::{AgentConfig, ConfigError, duration};
pub(crate) use self::cures::with_cure;
pub(crate) use self::flags::{Check, command, hint};
pub(crate) use self::kept::{Kept, TAGS_TWICE, encode_keys, encode_tags};
pub(crate) use self::listing::listing;
pub(crate) use self::merge::{Origin, Origins};
pub(crate) use self::plan::{StartPlan, log_level};
pub(crate) use self::settings::{Mark, Setting, Settings, Slot, tag_pair};
