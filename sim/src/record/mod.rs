//! The results of a run, and their text forms: the timeline and the story, the causes of reports (`clue.rs`), the
//! history of member states for the HTML page, recordings (`tapes.rs`) and the digest (`trace.rs`).

pub mod clue;
pub mod expected;
pub mod history;
pub(crate) mod packet;
pub(crate) mod reply;
pub(crate) mod story;
pub mod tapes;
pub mod timeline;
pub(crate) mod trace;
pub(crate) mod words;
