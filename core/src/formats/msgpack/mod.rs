//! MessagePack in the two dialects that Serf uses, with one reader that enforces limits
//! (gossip-wire.md 3, rpc.md 2).
//!
//! No library fits: the code must work without `std`, be as lenient as Go's decoder, and allocate
//! within a budget. `rmp` has only the primitives.
//!
//! Each of Go's structures is declared once for both directions (`structure.rs`).

#![deny(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    clippy::cast_possible_truncation
)]

mod encode;
mod reader;
mod scan;
mod structure;
mod value;
mod writer;

pub use encode::{Encode, Optional, WrittenBy, nil_if_empty};
pub use reader::FieldId;
pub use reader::Reader;
pub use scan::Scan;
pub use structure::{read_fields, structure};
pub use value::Value;
pub use writer::{FieldWriter, Writer};

/// The formats in which text and byte strings are written. Readers accept both dialects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// The old specification: text and byte strings are both written as raw.
    Gossip,
    /// The current specification: text is written as str, byte strings as bin.
    Rpc,
}

/// The limits of a reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum bytes of a text or byte string, and maximum entries of a list or map.
    pub length: usize,
    /// Maximum nesting depth of a decoded value. Skipped values are not limited.
    pub depth: u8,
}

impl Limits {
    /// Converts an announced length, if it is within the limit.
    fn length(self, len: u64) -> Result<usize, ReadError> {
        match usize::try_from(len) {
            Ok(len) if len <= self.length => Ok(len),
            Ok(_) | Err(_) => Err(ReadError::Invalid(
                "the announced length is beyond the limit",
            )),
        }
    }
}

/// The reason why a value could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// More bytes are needed.
    #[error("unexpected end of the message")]
    Incomplete,
    /// The bytes are not a valid value of the expected type.
    #[error("{0}")]
    Invalid(&'static str),
}
