//! The label header in front of every packet and stream of both encodings (gossip-wire.md 1.1): `f4
//! len label`.

use alloc::vec::Vec;

use super::WireError;
use crate::base::limits;

const LABEL_MAGIC: u8 = 0xf4;
/// Bytes of the longest header that is authenticated together with the label.
const HEADER_MAX: usize = 7;

/// Returns the bytes that the label adds to a packet or stream.
pub(super) const fn label_overhead(label: &[u8]) -> usize {
    if label.is_empty() {
        0
    } else {
        label.len().saturating_add(2)
    }
}

/// Appends the label header. An empty label has no header.
///
/// # Panics
/// Panics if the label is longer than [`limits::LABEL_BYTES_MAX`].
pub(super) fn push_label(label: &[u8], out: &mut Vec<u8>) {
    if label.is_empty() {
        return;
    }
    let len = u8::try_from(label.len());
    assert!(len.is_ok(), "a label of {} bytes", label.len());
    out.extend_from_slice(&[LABEL_MAGIC, len.unwrap_or_default()]);
    out.extend_from_slice(label);
}

/// A label (empty if there is none) and the bytes after it.
pub(super) type Labelled<'a> = (&'a [u8], &'a [u8]);

/// Splits off the label header. Returns `None` if the header is incomplete.
pub(super) fn split_label(bytes: &[u8]) -> Result<Option<Labelled<'_>>, WireError> {
    match bytes {
        [LABEL_MAGIC] => Ok(None),
        [LABEL_MAGIC, 0, ..] => Err(WireError::Malformed),
        [LABEL_MAGIC, len, behind @ ..] => Ok(behind.split_at_checked(usize::from(*len))),
        _ => Ok(Some((&[], bytes))),
    }
}

/// Returns an error if the label is not ours.
pub(super) fn check_label(got: &[u8], want: &[u8]) -> Result<(), WireError> {
    // An empty slice points to no memory, for which `memcmp` is very slow on some processors.
    if (got.is_empty() && want.is_empty()) || got == want {
        Ok(())
    } else {
        Err(WireError::Label {
            got: got.into(),
            want: want.into(),
        })
    }
}

/// Associated data for encryption: a header and the label, without an allocation.
pub(super) struct Aad {
    bytes: [u8; HEADER_MAX + limits::LABEL_BYTES_MAX],
    len: usize,
}

impl Aad {
    pub(super) fn new(header: &[u8], label: &[u8]) -> Self {
        let mut bytes = [0; HEADER_MAX + limits::LABEL_BYTES_MAX];
        let len = header.len().saturating_add(label.len());
        assert!(len <= bytes.len(), "a header and label of {len} bytes");
        for (to, from) in bytes.iter_mut().zip(header.iter().chain(label)) {
            *to = *from;
        }
        Self { bytes, len }
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        self.bytes.get(..self.len).unwrap_or_default()
    }
}
