//! The syntax of Go's durations, numbers and JSON, with its error messages. `json.rs` writes JSON
//! as Go does, and `json_text.rs` prepares JSON for reading.

pub mod json;
pub mod json_text;

pub use villein::internal::go::{duration, number};
