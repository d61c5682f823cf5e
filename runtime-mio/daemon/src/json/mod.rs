//! JSON as Go reads and writes it, where that differs from serde_json.

pub(crate) mod repair;
mod write;

pub use write::{escape, render};
