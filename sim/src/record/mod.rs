//! Records of a run, and their text forms.

pub mod clue;
pub mod expected;
pub mod history;
pub mod tapes;
pub mod timeline;
pub(crate) mod trace;
pub(crate) mod words;
