//! Go's regular expressions, MessagePack and the snapshot file.

mod go_regex;
mod msgpack;
mod snapshot;
