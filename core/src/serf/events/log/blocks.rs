//! Totals of the event log for blocks of consecutive Lamport times.
//!
//! Under load the log has tens of thousands of events, and every lost packet makes members compare
//! digests and look for holes. With these totals, both read single events only at the ends of a range.
//!
//! Invariant: the blocks equal those built from the log's ids. `EventLog::check` verifies their sum.

use alloc::collections::BTreeMap;
use core::ops::Range;

use serde::{Deserialize, Serialize};

use crate::base::lamport::{EventId, LamportTime};

/// Lamport times per block. A fetch divides a full log into ranges of about a hundred.
const WIDTH: u64 = u16::BITS as u64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Block {
    digest: u64,
    events: u32,
    /// A bit for each time that has an event.
    times: u16,
}

/// The blocks that have events, by their first time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Blocks(BTreeMap<LamportTime, Block>);

pub(super) const fn block_start(time: LamportTime) -> LamportTime {
    LamportTime(time.0 & !(WIDTH - 1))
}

const fn bit(time: LamportTime) -> u16 {
    1 << (time.0 % WIDTH)
}

impl Blocks {
    pub(super) fn of<'a>(ids: impl Iterator<Item = &'a EventId>) -> Self {
        let mut blocks = Self::default();
        ids.for_each(|&id| blocks.add(id));
        blocks
    }

    pub(super) fn add(&mut self, id: EventId) {
        let block = self.0.entry(block_start(id.ltime)).or_default();
        block.digest = block.digest.wrapping_add(id.digest);
        block.events = block.events.saturating_add(1);
        block.times |= bit(id.ltime);
    }

    /// Removes an event. The caller must also remove all others of its time.
    pub(super) fn remove(&mut self, id: EventId) {
        let start = block_start(id.ltime);
        if let Some(block) = self.0.get_mut(&start) {
            block.digest = block.digest.wrapping_sub(id.digest);
            block.events = block.events.saturating_sub(1);
            block.times &= !bit(id.ltime);
            if block.events == 0 {
                self.0.remove(&start);
            }
        }
    }

    /// Returns the digest of `range`. `of_events` computes it for the ends that fill no block.
    pub(super) fn digest(
        &self,
        range: Range<LamportTime>,
        of_events: impl Fn(Range<LamportTime>) -> u64,
    ) -> u64 {
        let start = block_start(LamportTime(range.start.0.saturating_add(WIDTH - 1)));
        let end = block_start(range.end);
        if start >= end {
            return of_events(range);
        }
        let ends = of_events(range.start..start).wrapping_add(of_events(end..range.end));
        let whole = self.0.range(start..end).map(|(_, block)| block.digest);
        whole.fold(ends, u64::wrapping_add)
    }

    /// Finds the events with ascending `indices`, which count from the block of `since`. Returns each as
    /// the start of its block, and its index in that.
    pub(super) fn locate(
        &self,
        since: LamportTime,
        indices: impl Iterator<Item = usize>,
    ) -> impl Iterator<Item = (LamportTime, usize)> {
        let (mut blocks, mut passed) = (self.0.range(block_start(since)..).peekable(), 0_usize);
        indices.map_while(move |index| {
            while let Some((_, block)) =
                blocks.next_if(|(_, it)| it.events as usize <= index.saturating_sub(passed))
            {
                passed = passed.saturating_add(block.events as usize);
            }
            Some((*blocks.peek()?.0, index.saturating_sub(passed)))
        })
    }

    /// Returns the first time in `range` that has no event.
    pub(super) fn first_hole(&self, range: Range<LamportTime>) -> Option<LamportTime> {
        let mut time = range.start;
        for (&start, block) in self.0.range(block_start(time)..) {
            if start > time || time >= range.end {
                break;
            }
            let filled = (block.times >> (time.0 % WIDTH)).trailing_ones();
            time = LamportTime(time.0.saturating_add(filled.into()));
        }
        Some(time).filter(|&time| time < range.end)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    fn ids_are_located(blocks: &Blocks, ids: &[EventId]) {
        let mut times = Vec::from_iter(ids.iter().map(|id| id.ltime));
        times.sort();
        let find = |(start, index)| times.iter().filter(|&&it| it >= start).nth(index);
        assert!(
            blocks
                .locate(LamportTime(0), (0..).step_by(3))
                .filter_map(find)
                .eq(times.iter().step_by(3))
        );
    }

    #[test]
    fn totals_agree_with_the_events_for_every_range() {
        let times = (3..100)
            .chain(5..20)
            .filter(|it| ![15, 48].contains(it) && !(60..85).contains(it));
        let mut ids = Vec::from_iter(times.zip(1..).map(|(time, digest)| EventId {
            ltime: LamportTime(time),
            digest,
        }));
        let mut blocks = Blocks::of(ids.iter());
        for floor in [0, 7, 16, 70] {
            ids.extract_if(.., |id| id.ltime.0 < floor)
                .for_each(|id| blocks.remove(id));
            assert_eq!(blocks, Blocks::of(ids.iter()));
            let sum = |range: Range<LamportTime>| {
                ids.iter()
                    .filter(|id| range.contains(&id.ltime))
                    .map(|id| id.digest)
                    .sum()
            };
            ids_are_located(&blocks, &ids);
            let edges = (0..110).chain([u64::MAX - 1, u64::MAX]);
            for start in edges.clone() {
                for end in edges.clone() {
                    let range = || LamportTime(start)..LamportTime(end);
                    assert_eq!(blocks.digest(range(), sum), sum(range()));
                    let hole = (start..end).find(|&time| ids.iter().all(|id| id.ltime.0 != time));
                    assert_eq!(blocks.first_hole(range()), hole.map(LamportTime));
                }
            }
        }
    }
}
