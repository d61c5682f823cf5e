//! Agent configuration: flags, files, merging, checks before the start, and the startup banner.

mod banner;
mod config;
mod flags;
mod host;
mod ignored;
pub(crate) mod kept;
mod listing;
mod merge;
mod plan;
#[cfg(test)]
mod profiles;
mod remedies;

pub(crate) use self::banner::banner;
pub(crate) use self::config::{AgentConfig, ConfigError, duration};
pub(crate) use self::flags::{Check, command, hint};
pub(crate) use self::host::{check_host, check_kept_files, check_warnings};
pub(crate) use self::kept::{Kept, TAGS_TWICE, encode_keys, encode_tags, tags_twice};
pub(crate) use self::listing::listing;
pub(crate) use self::merge::{Origin, Origins};
pub(crate) use self::plan::{StartPlan, check_serf, check_tags, log_level, plan};
pub(crate) use self::remedies::{Refusal, port_in_use, target_problem};
pub(crate) use villein::daemon::settings::{Mark, Setting, Settings, Slot, tag_pair};
