//! Searches for failing scenarios: plays many random ones, then shrinks a failing one to the
//! smallest that still fails.

pub mod line;
pub mod merge;
pub mod random;
pub mod shrink;
pub mod sweep;
pub mod trials;
