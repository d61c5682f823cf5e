//! The syntax of Go's durations, numbers and JSON files, with its error messages.

pub mod json_text;

pub use crate::settings::{duration, number};
