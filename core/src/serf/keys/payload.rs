//! Payloads of key queries and their responses (gossip-wire.md 6.7). They are the same in both
//! encodings.

#![deny(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    clippy::cast_possible_truncation
)]

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use zeroize::Zeroizing;

use crate::base::limits;
use crate::formats::msgpack::{Dialect, Limits, ReadError, Reader, Writer, nil_if_empty};

/// First byte of the payload of a key query.
const REQUEST: u8 = 7;
/// First byte of the payload of a response.
const RESPONSE: u8 = 8;
/// Maximum length of a key in a request, in bytes. Keys that are too long for a keyring are read
/// too, so that they can be refused with a message.
const KEY_BYTES_ACCEPTED: usize = 1_024;

/// A member's response to a key query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KeyAnswer {
    /// Set if the operation succeeded.
    pub(super) result: bool,
    /// The error, or a warning.
    pub(super) message: String,
    /// The member's keys in base64, if requested.
    pub(super) keys: Vec<String>,
    /// The member's primary key in base64, if requested.
    pub(super) primary: String,
}

/// Encodes the payload of a key query. A list query has no real key.
pub(in crate::serf) fn write_request(key: &[u8]) -> Box<[u8]> {
    let mut writer = Writer::append_to(Dialect::Gossip, [REQUEST].into());
    writer.structure().field(b"Key", key);
    writer.finish().into()
}

/// Decodes the payload of a key query. Returns `None` if it is malformed.
pub(super) fn read_request(payload: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let limits = Limits {
        length: KEY_BYTES_ACCEPTED,
        depth: 4,
    };
    let mut reader = Reader::new(payload.strip_prefix(&[REQUEST])?, limits);
    let mut key = Zeroizing::new(Vec::new());
    read_map(&mut reader, |name, reader| {
        match name {
            b"Key" => *key = reader.blob()?.unwrap_or_default(),
            _ => reader.skip()?,
        }
        Ok(())
    })
    .ok()?;
    Some(key)
}

/// Encodes the payload of a response.
pub(super) fn write_answer(answer: &KeyAnswer) -> Box<[u8]> {
    let mut writer = Writer::append_to(Dialect::Gossip, [RESPONSE].into());
    writer
        .structure()
        .field(b"Keys", nil_if_empty(&answer.keys))
        .field(b"Message", &answer.message)
        .field(b"PrimaryKey", &answer.primary)
        .field(b"Result", answer.result);
    writer.finish().into()
}

/// Decodes a response. Returns `None` if it is malformed.
pub(super) fn read_answer(payload: &[u8]) -> Option<KeyAnswer> {
    let mut reader = Reader::whole(payload.strip_prefix(&[RESPONSE])?);
    let mut answer = KeyAnswer::default();
    read_map(&mut reader, |name, reader| {
        match name {
            b"Keys" => {
                for _ in 0..reader.array()? {
                    // Read surplus keys too, to get to the fields that follow.
                    let key = read_lossy_text(reader)?;
                    if answer.keys.len() < limits::KEYS_MAX {
                        answer.keys.push(key);
                    }
                }
            }
            b"Message" => answer.message = read_lossy_text(reader)?,
            b"PrimaryKey" => answer.primary = read_lossy_text(reader)?,
            b"Result" => answer.result = reader.boolean()?,
            _ => reader.skip()?,
        }
        Ok(())
    })
    .ok()?;
    Some(answer)
}

fn read_lossy_text(reader: &mut Reader<'_>) -> Result<String, ReadError> {
    reader
        .text()
        .map(|text| String::from_utf8_lossy(text).into_owned())
}

/// Reads a map. `each` gets the name of every entry, and must read or skip its value.
pub(in crate::serf) fn read_map<'a>(
    reader: &mut Reader<'a>,
    mut each: impl FnMut(&'a [u8], &mut Reader<'a>) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    for _ in 0..reader.map()? {
        let name = reader.text()?;
        each(name, reader)?;
    }
    Ok(())
}
