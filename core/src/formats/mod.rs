//! Formats defined by other programs: Go's regular expressions, MessagePack and Serf's snapshot
//! file.

pub(crate) mod event_record;
pub mod go_regex;
pub mod msgpack;
pub mod snapshot;
