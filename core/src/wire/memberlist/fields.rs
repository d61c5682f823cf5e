//! Decoding of structure fields (gossip-wire.md 3.2). Accepts whatever one of upstream's two codecs
//! accepts.

use alloc::borrow::Cow;

use crate::base::coordinate::AXES;
use crate::base::lamport::LamportTime;
use crate::base::types::{GossipAddr, Versions};
use crate::formats::msgpack::{ReadError, Reader};
use crate::wire::WireError;

/// The type of a received field.
pub(super) trait Field<'a> {
    /// Replaces the value with the next one of `reader`.
    fn update(&mut self, reader: &mut Reader<'a>) -> Result<(), ReadError>;
}

/// Implements [`Field`] with a function that reads the type.
macro_rules! read_with {
    ($($type:ty => $read:path,)*) => {$(
        impl<'a> Field<'a> for $type {
            fn update(&mut self, reader: &mut Reader<'a>) -> Result<(), ReadError> {
                $read(reader).map(|value| *self = value)
            }
        }
    )*};
}

read_with! {
    bool => Reader::boolean,
    u8 => uint,
    u16 => uint,
    u32 => uint,
    i64 => int,
    f64 => float,
    LamportTime => ltime,
    Raw<'a> => Reader::raw,
    Option<[f64; AXES]> => axes,
}

impl From<ReadError> for WireError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Incomplete => Self::Truncated,
            ReadError::Invalid(_) => Self::Malformed,
        }
    }
}

/// Reads an unsigned number that fits into `T`. Floats are rejected, unlike in the RPC protocol.
pub(super) fn uint<T: TryFrom<u64>>(reader: &mut Reader<'_>) -> Result<T, ReadError> {
    refuse_floats(reader)?;
    reader.narrow("the number is out of its range")
}

pub(super) fn ltime(reader: &mut Reader<'_>) -> Result<LamportTime, ReadError> {
    uint(reader).map(LamportTime)
}

/// Reads a signed number. Values of 2^63 and more wrap.
pub(super) fn int(reader: &mut Reader<'_>) -> Result<i64, ReadError> {
    refuse_floats(reader)?;
    reader.int()
}

fn refuse_floats(reader: &Reader<'_>) -> Result<(), ReadError> {
    if matches!(reader.peek()?, 0xca | 0xcb) {
        Err(ReadError::Invalid("a whole number is wanted"))
    } else {
        Ok(())
    }
}

/// Reads a float of either width, or any integer.
fn float(reader: &mut Reader<'_>) -> Result<f64, ReadError> {
    match reader.peek()? {
        0xc0 | 0xca | 0xcb => reader.float(),
        0xcf => reader.uint().map(|number| number as f64),
        _ => reader.int().map(|number| number as f64),
    }
}

/// Reads the position of a coordinate. Returns `None` if it has a different number of dimensions.
fn axes(reader: &mut Reader<'_>) -> Result<Option<[f64; AXES]>, ReadError> {
    let mut axes = [0.0; AXES];
    let count = reader.array()?;
    for index in 0..count {
        let axis = float(reader)?;
        if let Some(place) = axes.get_mut(index) {
            *place = axis;
        }
    }
    Ok((count == AXES).then_some(axes))
}

/// Reads the first six version bytes. Fewer are rejected, because they would make every push/pull
/// in the cluster fail (gossip-wire.md 8.2).
pub(super) fn versions(bytes: &[u8]) -> Result<Versions, WireError> {
    bytes
        .first_chunk()
        .copied()
        .map(Versions)
        .ok_or(WireError::OutOfRange)
}

/// Reads an address of 4 or 16 bytes.
pub(super) fn addr(ip: &[u8], port: u16) -> Result<GossipAddr, WireError> {
    GossipAddr::from_bytes(ip, port).ok_or(WireError::OutOfRange)
}

/// The bytes of a field. Empty if the field is missing or nil.
pub(super) type Raw<'a> = Cow<'a, [u8]>;
