//! The syntax of Go's durations and numbers, in which settings are written.

pub mod duration;
pub mod number;
