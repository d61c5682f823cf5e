//! Limits on the work and memory that decoding one packet may take (gossip-wire.md 10.3).

use alloc::vec::Vec;

use super::WireError;
use crate::base::limits;

/// Capacity of a list after its first entry.
const LIST_ENTRIES_MIN: usize = 4;

/// Counts the work and memory that decoding one packet takes. Decoding fails when a limit is
/// exceeded.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    work: usize,
    work_max: usize,
    allocated: usize,
    allocated_max: usize,
}

impl Budget {
    /// Makes the budget for a datagram of `bytes` bytes.
    pub const fn datagram(bytes: usize) -> Self {
        Self {
            work: 0,
            work_max: bytes
                .saturating_mul(limits::WORK_PER_BYTE)
                .saturating_add(limits::WORK_BYTES),
            allocated: 0,
            allocated_max: limits::DATAGRAM_ALLOCATED_MAX,
        }
    }

    /// Makes an unlimited budget for a stream message, because the length of a stream is limited
    /// already.
    pub const fn stream() -> Self {
        Self {
            work: 0,
            work_max: usize::MAX,
            allocated: 0,
            allocated_max: usize::MAX,
        }
    }

    /// Makes the budget for the lists of a push/pull. They consist of many small values, which take
    /// several times their encoded size.
    pub(crate) const fn push_pull() -> Self {
        Self {
            allocated_max: limits::PUSH_PULL_ALLOCATED_MAX,
            ..Self::stream()
        }
    }

    /// Returns the bytes read, copied or decompressed so far.
    pub const fn work_done(&self) -> usize {
        self.work
    }

    /// Returns the bytes allocated so far, including freed ones.
    pub const fn allocated(&self) -> usize {
        self.allocated
    }

    /// Counts bytes that will be read, copied or decompressed.
    ///
    /// # Errors
    /// [`WireError::TooCostly`] if that exceeds the limit. The caller must not process the bytes
    /// then.
    pub(crate) const fn spend(&mut self, bytes: usize) -> Result<(), WireError> {
        let work = self.work.saturating_add(bytes);
        if work > self.work_max {
            return Err(WireError::TooCostly);
        }
        self.work = work;
        Ok(())
    }

    /// Counts bytes that will be allocated.
    ///
    /// # Errors
    /// [`WireError::TooCostly`] if that exceeds the limit. The caller must not allocate then.
    pub(crate) const fn allocate(&mut self, bytes: usize) -> Result<(), WireError> {
        let allocated = self.allocated.saturating_add(bytes);
        if allocated > self.allocated_max {
            return Err(WireError::TooCostly);
        }
        self.allocated = allocated;
        Ok(())
    }

    /// Makes a list with capacity for `count` entries, or for `bytes / least` if that is less.
    /// `least` is the minimum encoded size of an entry. Memory that entries allocate themselves is
    /// not counted here.
    ///
    /// # Errors
    /// Those of [`Self::allocate`].
    pub(super) fn list<T>(
        &mut self,
        count: usize,
        bytes: usize,
        least: usize,
    ) -> Result<Vec<T>, WireError> {
        let count = count.min(bytes.checked_div(least).unwrap_or_default());
        self.allocate(count.saturating_mul(size_of::<T>()))?;
        Ok(Vec::with_capacity(count))
    }

    /// Counts the allocation for one more entry of `list`. A full list doubles its capacity.
    ///
    /// # Errors
    /// Those of [`Self::allocate`]. The caller must not add the entry then.
    pub(super) fn grow<T>(&mut self, list: &Vec<T>) -> Result<(), WireError> {
        if list.len() < list.capacity() {
            return Ok(());
        }
        let entries = list.capacity().saturating_mul(2).max(LIST_ENTRIES_MIN);
        self.allocate(entries.saturating_mul(size_of::<T>()))
    }
}
