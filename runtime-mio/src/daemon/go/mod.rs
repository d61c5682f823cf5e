//! The syntax of Go's durations, numbers and JSON files, with its error messages.

pub mod duration;
pub mod json_text;
pub mod number;
