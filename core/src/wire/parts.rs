//! The lengths of the messages in a packet, which both encodings write in the same form.

use crate::base::limits;

/// Bytes that each message of a packet needs in addition to its own.
pub const PART_OVERHEAD: usize = 2;

/// Returns the number of parts, and their bytes including [`PART_OVERHEAD`].
///
/// # Panics
/// Panics if there are more than [`limits::PARTS_MAX`] parts.
pub(super) fn measure<'a>(parts: impl Iterator<Item = &'a [u8]>) -> (usize, usize) {
    let (count, bytes) = parts.fold((0_usize, 0_usize), |(count, bytes), part| {
        let len = part.len().saturating_add(PART_OVERHEAD);
        (count.saturating_add(1), bytes.saturating_add(len))
    });
    assert!(count <= limits::PARTS_MAX, "a packet of {count} parts");
    (count, bytes)
}

/// Encodes the length of a part.
///
/// # Panics
/// Panics if the part is empty or longer than a datagram.
pub(super) fn length(part: &[u8]) -> [u8; PART_OVERHEAD] {
    let len = u16::try_from(part.len()).unwrap_or_default();
    assert!(len > 0, "a part of {} bytes", part.len());
    len.to_be_bytes()
}
