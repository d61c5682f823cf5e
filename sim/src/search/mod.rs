//! Searches for failing scenarios.
//!
//! `random/` draws a scenario from a seed. `sweep.rs` runs many of them, and `merge.rs` joins the
//! sweeps of several machines. `trials/` runs one scenario with many seeds. `shrink/` reduces a
//! failing scenario to the smallest that still fails.

pub mod line;
pub mod merge;
pub mod random;
pub mod shrink;
pub mod suggest;
pub mod sweep;
pub mod trials;
