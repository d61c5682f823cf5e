//! Storage in which each queued message keeps a fixed index.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

/// A list of cells, each empty or holding one item. They are stored in chunks of [`CHUNK`] cells,
/// and only the last chunk may be shorter. A single growing `Vec` would be up to half empty, and
/// would fragment the heap as it is reallocated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Slab<T>(Vec<Vec<Option<T>>>);

const CHUNK: usize = 32;

impl<T> Slab<T> {
    pub(super) const fn new() -> Self {
        Self(Vec::new())
    }

    /// Returns the number of cells, including empty cells.
    pub(super) fn len(&self) -> usize {
        let full = self.0.len().saturating_sub(1) * CHUNK;
        full + self.0.last().map_or(0, Vec::len)
    }

    /// Appends an empty cell and returns its index.
    pub(super) fn add(&mut self) -> u32 {
        let index = self.len();
        if index.is_multiple_of(CHUNK) {
            // Most queues are short, so the first chunk starts small.
            self.0.push(Vec::with_capacity(index.clamp(2, CHUNK)));
        }
        if let Some(chunk) = self.0.last_mut() {
            chunk.push(None);
        }
        u32::try_from(index).unwrap_or(u32::MAX)
    }

    pub(super) fn get(&self, index: u32) -> Option<&T> {
        let index = index as usize;
        self.0.get(index / CHUNK)?.get(index % CHUNK)?.as_ref()
    }

    pub(super) fn get_mut(&mut self, index: u32) -> Option<&mut T> {
        self.cell(index)?.as_mut()
    }

    pub(super) fn cell(&mut self, index: u32) -> Option<&mut Option<T>> {
        let index = index as usize;
        self.0.get_mut(index / CHUNK)?.get_mut(index % CHUNK)
    }
}
