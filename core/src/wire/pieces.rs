//! Buffer for the received bytes of a stream.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::base::limits;

/// The received bytes of a stream, in pieces of equal length that are never moved. With contiguous
/// buffers, long streams would be copied repeatedly as they grow, and would fragment the heap.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Pieces {
    /// All pieces but the last are full.
    pieces: Vec<Vec<u8>>,
    len: usize,
    /// Bytes of one piece.
    piece: usize,
}

impl Default for Pieces {
    fn default() -> Self {
        Self::NEW
    }
}

impl Pieces {
    /// An empty buffer.
    pub(crate) const NEW: Self = Self {
        pieces: Vec::new(),
        len: 0,
        piece: limits::STREAM_PIECE_BYTES,
    };

    /// Makes an empty buffer with pieces of `piece` bytes, but at least
    /// [`limits::STREAM_HEAD_BYTES`].
    pub fn of(piece: usize) -> Self {
        Self {
            piece: piece.max(limits::STREAM_HEAD_BYTES),
            ..Self::NEW
        }
    }

    /// Returns the number of buffered bytes.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Returns `true` if the buffer is empty.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Appends received bytes.
    pub fn push(&mut self, mut bytes: &[u8]) {
        self.len = self.len.saturating_add(bytes.len());
        while !bytes.is_empty() {
            match self.pieces.last() {
                Some(last) if last.len() < self.piece => (),
                // Most streams are short, so the first piece grows on demand. Later ones are
                // allocated at full length.
                Some(_) => self.pieces.push(Vec::with_capacity(self.piece)),
                None => self.pieces.push(Vec::new()),
            }
            let Some(piece) = self.pieces.last_mut() else {
                return;
            };
            let (now, later) =
                bytes.split_at(bytes.len().min(self.piece.saturating_sub(piece.len())));
            let len = piece.len().saturating_add(now.len());
            if len > piece.capacity() {
                piece.reserve_exact(
                    len.saturating_mul(2)
                        .min(self.piece)
                        .saturating_sub(piece.len()),
                );
            }
            piece.extend_from_slice(now);
            bytes = later;
        }
    }

    /// Returns the first piece. It contains the label header and the frame header.
    pub(crate) fn start(&self) -> &[u8] {
        self.run(0)
    }

    /// Returns the bytes from `at` to the end of their piece. Empty if there are none.
    pub(crate) fn run(&self, at: usize) -> &[u8] {
        let piece = self
            .pieces
            .get(at.checked_div(self.piece).unwrap_or_default());
        piece
            .and_then(|piece| piece.get(at.checked_rem(self.piece).unwrap_or_default()..))
            .unwrap_or_default()
    }

    /// Returns the bytes from `at` to `end`, or fewer if the buffer ends earlier.
    pub(crate) fn range(&self, at: usize, end: usize) -> Cow<'_, [u8]> {
        let len = end.min(self.len).saturating_sub(at);
        if let Some(bytes) = self.run(at).get(..len) {
            return Cow::Borrowed(bytes);
        }
        let mut bytes = Vec::with_capacity(len);
        while bytes.len() < len {
            let more = self.run(at.saturating_add(bytes.len()));
            bytes.extend_from_slice(more.get(..len.saturating_sub(bytes.len())).unwrap_or(more));
        }
        Cow::Owned(bytes)
    }

    /// Removes and returns all bytes as one vector. Each piece is freed as soon as it is copied.
    pub(crate) fn take(&mut self) -> Vec<u8> {
        let len = core::mem::take(&mut self.len);
        let mut pieces = core::mem::take(&mut self.pieces).into_iter();
        let Some(mut bytes) = pieces.next() else {
            return Vec::new();
        };
        bytes.reserve_exact(len.saturating_sub(bytes.len()));
        pieces.for_each(|piece| bytes.extend_from_slice(&piece));
        bytes
    }
}

impl From<&[u8]> for Pieces {
    fn from(bytes: &[u8]) -> Self {
        let mut pieces = Self::NEW;
        pieces.push(bytes);
        pieces
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes distinguishable bytes and a buffer with pieces of minimum length that contains them.
    fn filled(len: usize, step: usize) -> (Vec<u8>, Pieces) {
        let bytes: Vec<u8> = (0..=250).cycle().take(len).collect();
        let mut pieces = Pieces::of(0);
        bytes.chunks(step).for_each(|chunk| pieces.push(chunk));
        (bytes, pieces)
    }

    #[test]
    fn what_was_pushed_in_any_steps_is_there_in_order() {
        let piece = limits::STREAM_HEAD_BYTES;
        for step in [1, 7, piece - 1, piece, piece + 1, 5 * piece] {
            for len in [0, 1, piece - 1, piece, piece + 1, 3 * piece, 3 * piece + 2] {
                let (bytes, mut pieces) = filled(len, step);
                assert_eq!((pieces.len(), pieces.is_empty()), (len, len == 0));
                assert_eq!(Some(pieces.start()), bytes.get(..len.min(piece)));
                for (at, end) in [
                    (0, len),
                    (0, piece),
                    (1, piece + 1),
                    (piece, 2 * piece),
                    (piece - 1, len),
                    (len, len + 1),
                ] {
                    let want = bytes.get(at..end.min(len)).unwrap_or_default();
                    assert_eq!(
                        &*pieces.range(at, end),
                        want,
                        "{at}..{end} of {len} by {step}"
                    );
                }
                assert_eq!(pieces.take(), bytes);
                assert!(pieces.is_empty() && pieces.start().is_empty());
            }
        }
    }

    #[test]
    fn less_than_a_piece_is_held_beyond_what_has_come_and_nothing_is_moved() {
        for step in [1, 100, 10_000] {
            let mut pieces = Pieces::NEW;
            let mut begins: Vec<*const u8> = Vec::new();
            while pieces.len() < 5 * limits::STREAM_PIECE_BYTES {
                pieces.push(&alloc::vec![7; step]);
                let held: usize = pieces.pieces.iter().map(Vec::capacity).sum();
                assert!(
                    held < pieces.len() + limits::STREAM_PIECE_BYTES,
                    "{held} for {}",
                    pieces.len()
                );
                assert!(
                    pieces.len() > 9 || held <= 20,
                    "a short stream holds {held} bytes"
                );
                let full = pieces
                    .pieces
                    .iter()
                    .filter(|piece| piece.len() == limits::STREAM_PIECE_BYTES);
                let full: Vec<*const u8> = full.map(|piece| piece.as_ptr()).collect();
                assert!(full.starts_with(&begins));
                begins = full;
            }
        }
    }
}
