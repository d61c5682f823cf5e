//! The configuration of an agent, from the command line and the files to the [`Options`] of a start.
//!
//! | Step | File |
//! |---|---|
//! | The table of all keys and flags, and a field for each | `table.rs`, `values.rs` |
//! | The flags that `serf` has parsed | `command_line.rs` |
//! | What has no effect, and whether it has a key or a token | `ignored.rs`, `secrets.rs` |
//! | Reading a file, with hints about mistakes | `config_file.rs`, `json_file.rs`, `hints.rs` |
//! | Merging all sources into [`Settings`] | `load.rs`, `merge.rs` |
//! | Parsing each value into [`CheckedSettings`] | `parse.rs`, `checked.rs` |
//! | Checking them against the host | `plan.rs`, `interfaces.rs`, `token.rs` |
//! | The files with tags and keys | `state_files.rs`, `fingerprints.rs` |
//! | The options of the start, and those of each reload | `options.rs`, `start.rs`, `banner.rs`, `reloader.rs` |
//! | The messages of a start that has no log yet | `start_log.rs` |
//! | What `serf agent -check` adds | `host.rs` |
//! | The checks that need no host, for the simulator | `elsewhere.rs` |
//! | Errors, how to fix them, and "did you mean" | `refusal.rs`, `remedies.rs`, `nearest.rs` |
//! | The names that those messages show although they decode as a key | `node_names.rs` |
//!
//! The checks are in the order of HashiCorp's agent, so that the first error is the same
//! (cli.md 3.3). `refusal.rs` adds the file or flag that caused it, and `remedies.rs` suggests a
//! fix.
//!
//! [`Options`]: crate::Options

#![expect(
    clippy::disallowed_methods,
    reason = "runs before the loop, or in the thread of a reload"
)]

mod banner;
mod checked;
mod command_line;
pub mod config_file;
mod distinct_files;
mod elsewhere;
pub mod fingerprints;
pub mod hints;
mod host;
mod ignored;
mod interfaces;
pub mod json_file;
mod load;
mod merge;
mod nearest;
mod node_names;
pub(crate) mod options;
mod parse;
mod plan;
mod refusal;
mod reloader;
mod remedies;
mod secrets;
mod start;
mod start_log;
pub mod state_files;
mod table;
#[cfg(test)]
mod tests;
mod token;
mod values;

pub use crate::key_mask::{HIDDEN, KeyMask};
pub use checked::CheckedSettings;
pub use command_line::{CommandLine, Flags};
pub use elsewhere::split_gossip_address;
pub use host::{
    check_handlers, check_host, check_node, check_reachable, check_state_files, check_warnings,
};
pub use ignored::{IgnoredArguments, IgnoredPart};
pub use load::AgentConfig;
pub use merge::{Origin, Origins};
pub use nearest::nearest;
pub use parse::log_level;
pub use plan::{StartPlan, check_reload, check_serf, plan};
pub use refusal::{Refusal, port_in_use};
pub use reloader::without_secrets;
pub use remedies::target_problem;
pub use secrets::Secrets;
pub use start::start_options;
pub use start_log::StartLog;
pub use state_files::StateFiles;
pub use table::{Mark, OBJECTS, Setting};
pub use token::TokenFile;
pub use values::{Settings, Slot, tag_pair};
