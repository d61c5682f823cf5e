//! Go's regular expressions, and MessagePack.

mod go_regex;
mod msgpack;
