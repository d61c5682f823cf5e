//! Compression (gossip-wire.md 1.4): LZW with least significant bit first and 8-bit literals, in a
//! map of two fields.

use alloc::vec;
use alloc::vec::Vec;

use weezl::decode::Decoder;
use weezl::{BitOrder, LzwStatus};

use super::fields::{Field, Raw};
use super::{kind, lzw_encoder, written};
use crate::base::limits;
use crate::formats::msgpack::{ReadError, Reader, Writer, structure};
use crate::wire::{Budget, WireError};

const LZW: u8 = 0;
const LITERAL_BITS: u8 = 8;
/// Bytes of a decoder's tables.
const TABLE_BYTES: usize = 60 << 10;

structure! {
    CompressedFields<'a> from (compressed: &[u8]) {
        0 b"Algo" algorithm: u8 = LZW,
        1 b"Buf" compressed: Raw<'a> = compressed,
    }
}

/// Compresses a whole message into a type byte and the map.
pub(super) fn compress(plain: &[u8]) -> Vec<u8> {
    let compressed = lzw_encoder::encode(plain);
    written(|writer| CompressedFields::write(writer.raw_byte(kind::COMPRESSED), &compressed))
}

/// Decompresses the message after the type byte, to at most `max` bytes.
pub(super) fn expand(bytes: &[u8], max: usize, budget: &mut Budget) -> Result<Vec<u8>, WireError> {
    let fields = CompressedFields::read(&mut Reader::whole(bytes))?;
    match fields.algorithm {
        LZW => decode(&fields.compressed, max, budget),
        other => Err(WireError::Compression(other)),
    }
}

/// Decompresses in steps, because the final size is not known in advance. The end code is required.
fn decode(mut compressed: &[u8], max: usize, budget: &mut Budget) -> Result<Vec<u8>, WireError> {
    budget.spend(compressed.len())?;
    budget.allocate(TABLE_BYTES.saturating_add(limits::EXPANSION_STEP))?;
    let mut decoder = Decoder::new(BitOrder::Lsb, LITERAL_BITS);
    let mut plain = Vec::new();
    let mut piece = vec![0; limits::EXPANSION_STEP];
    loop {
        let step = decoder.decode_bytes(compressed, &mut piece);
        compressed = compressed.get(step.consumed_in..).unwrap_or_default();
        let expanded = piece.get(..step.consumed_out).unwrap_or_default();
        if plain.len().saturating_add(expanded.len()) > max {
            return Err(WireError::TooLarge { max });
        }
        budget.spend(expanded.len())?;
        let wanted = plain.len().saturating_add(expanded.len());
        if wanted > plain.capacity() {
            // The old and the new buffer exist at the same time. Beyond half of the limit the
            // buffer therefore grows to the limit at once.
            let doubled = wanted.max(plain.capacity().saturating_mul(2));
            let capacity = if doubled > max >> 1 { max } else { doubled };
            budget.allocate(capacity)?;
            plain.reserve_exact(capacity.saturating_sub(plain.len()));
        }
        plain.extend_from_slice(expanded);
        match step.status {
            Ok(LzwStatus::Done) => return Ok(plain),
            // The first call may produce no output although it has consumed input.
            Ok(LzwStatus::Ok) if step.consumed_in > 0 || step.consumed_out > 0 => (),
            Ok(LzwStatus::Ok | LzwStatus::NoProgress) => return Err(WireError::Truncated),
            Err(_) => return Err(WireError::Malformed),
        }
    }
}
