//! What is collected while a scenario runs: the timeline and the story, the causes of failures, the
//! packet trace, the history for the HTML page, recordings, and the digest. `report/` formats them.

pub mod cause;
pub(crate) mod digest;
pub mod history;
pub(crate) mod packet;
pub mod recordings;
pub(crate) mod story;
pub mod timeline;
pub(crate) mod usage;
