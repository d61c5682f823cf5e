//! Puts single steps, replies, events and expectations into words, for timelines and reports.

pub mod expected;
pub(crate) mod reply;
pub(crate) mod words;
