//! Villein's simulator: whole clusters of [`villein_core::Node`]s in virtual time, on a network
//! that misbehaves.
//!
//! **This library is not a stable interface.** It exists for the `sim` binary and its tests, and any
//! release may change it. The commands of `sim`, their output and the scenario format are stable.
//!
//! A run is a [`Scenario`](scenario::Scenario) and a seed. [`play_twice`](play::play_twice) returns
//! its [`Outcome`](play::Outcome), which is the same on every machine. The nodes run the code of
//! production. The simulator uses what any driver of the core uses, and the getters.
//!
//! The modules below stand in layers: each imports only from those that follow it. A test checks
//! that.
//!
//! All random numbers come from the seed, as integers, with one ChaCha stream for each purpose.
//! Maps are ordered.

#![deny(clippy::float_arithmetic, clippy::print_stdout)]

pub mod search;

pub mod measure;

pub mod replay;

pub mod report;

pub mod play;

mod world;

mod hashicorp;

pub mod check;

pub mod record;

pub mod scenario;

pub mod faults;

mod units;

mod draw;

mod workers;

pub use check::expectations::Unmet;
pub use record::trace::Digest;
pub use record::words::printable;
pub use units::{Chance, Delay, Seconds};
pub use world::Owed;

/// Reads a time such as `90s` or `1h30m`, in nanoseconds.
///
/// # Errors
/// Returns the expected form.
pub fn time(text: &str) -> Result<u64, String> {
    units::nanos(text)
}
