//! Villein's simulator: whole clusters of [`villein_core::Node`]s in virtual time, on a network
//! that misbehaves.
//!
//! [`snapshot`] turns a scenario into a snapshot test. **Only it and [`SnapshotError`] are stable.**
//! The rest of this library exists for the `sim` binary and its tests, and any release may change it.
//! With `default-features = false`, only what `snapshot` needs is built, without the agent or mio.
//!
//! A run is a [`Scenario`](scenario::Scenario) and a seed. [`play::play_collecting`] returns
//! its [`Outcome`](play::Outcome), which is the same on every machine. The nodes run the code of
//! production. The simulator uses what any driver of the core uses, and the getters.
//!
//! The modules below are layers: each imports only from those that follow it, which a test checks.
//! [`search`], [`measure`] and [`replay`] decide what to run, [`report`] formats an outcome, and
//! [`play`] runs one scenario in a `world`. `commands/` belongs to the binary and uses all of them.
//!
//! Below that, `hashicorp` models Serf's agent, [`check`] has the invariants and expectations, [`results`]
//! what a run collects, and [`describe`] the words for it.
//!
//! Instants are the core's [`Time`](villein_core::Time), and spans are [`Duration`]s. The header of
//! `world/schedule.rs` describes the clocks that a `Time` can belong to.
//!
//! All random numbers come from the seed, as integers, with one ChaCha stream for each purpose.
//! Maps are ordered.

#![deny(clippy::float_arithmetic, clippy::print_stdout)]
// The lower layers have functions that only the top three use. The default build finds unused code.
#![cfg_attr(not(feature = "cli"), allow(dead_code, unused_imports))]

use std::time::Duration;

#[cfg(feature = "cli")]
pub mod search;

#[cfg(feature = "cli")]
pub mod measure;

#[cfg(feature = "cli")]
pub mod replay;

pub mod snapshots;

pub mod report;

pub mod play;

mod world;

mod hashicorp;

pub mod check;

pub mod results;

pub mod describe;

pub mod scenario;

pub mod faults;

mod units;

mod draw;

mod workers;

mod sys;

pub use check::expectations::Unmet;
pub use describe::words::{ExitReason, escaped, escaped_lines, printable};
pub use results::digest::Digest;
pub use snapshots::{SnapshotError, snapshot};
pub use units::{Chance, Delay, Seconds};
pub use world::Owed;
#[doc(hidden)]
pub use world::testing;

/// Parses a duration such as `90s` or `1h30m`.
///
/// # Errors
/// Returns the expected form.
pub fn duration(text: &str) -> Result<Duration, String> {
    units::duration(text)
}
