//! The syntax of Go's durations, numbers and JSON, with its error messages.

pub mod json;
pub mod json_text;

pub use villein::internal::go::{duration, number};
