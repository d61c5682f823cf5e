//! Go's syntax, in which Serf's users write flags and settings, and read its messages.

pub mod duration;
pub mod number;
pub mod quoted;
