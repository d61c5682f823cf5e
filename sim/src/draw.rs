//! The random numbers of the simulator. They all follow from the seed of the run and use only
//! integers, so a run is the same on every machine. Each [`Purpose`] has a ChaCha stream of its
//! own.

use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use villein_core::internal::time::nanos;

/// The purpose of a random number. Each has its own stream, so that a new draw for one does not
/// shift the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Delay, loss and duplication of packets and stream segments.
    Network = 0,
    /// Details of a fault, such as which bits flip.
    Fault = 1,
    /// Times at which operators, resolvers and disks act.
    Schedule = 2,
    /// Origins of the hosts' clocks.
    Clock = 3,
    /// Seeds of the nodes.
    Node = 4,
    /// Key of the digest.
    Digest = 5,
    /// Times at which nodes are restored from their own checkpoint in the first play.
    RestoreFirst = 6,
    /// The same times in the second play.
    RestoreSecond = 7,
    /// Gossip keys. They are derived from the seed, so that a scenario needs none.
    GossipKey = 8,
    /// Random scenarios of a sweep.
    RandomScenario = 9,
    /// Packets of an attacker.
    Forge = 10,
    /// The choices of a model of HashiCorp's agent.
    Model = 11,
    /// The entropy of nodes that have moved to another address.
    Move = 12,
    /// The tags, keys, moves and inquiries of a random scenario, and whether its cluster is large.
    RandomOperations = 13,
    /// The age of a cluster that starts as "joined".
    Age = 14,
}

/// A stream of random numbers for one purpose.
#[derive(Clone, Debug)]
pub(crate) struct Draw(ChaCha8Rng);

impl Draw {
    /// Creates the stream of `seed` for `purpose`.
    pub(crate) fn new(seed: u64, purpose: Purpose) -> Self {
        let mut stream = ChaCha8Rng::seed_from_u64(seed);
        stream.set_stream(purpose as u64);
        Self(stream)
    }

    /// Returns a uniform 64-bit number.
    pub(crate) fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a uniform number below `count`, or 0 if `count` is 0. The widening multiply has a
    /// bias of less than `count / 2^64`.
    pub(crate) fn below(&mut self, count: u64) -> u64 {
        let product = u128::from(self.next()) * u128::from(count);
        (product >> 64) as u64
    }

    /// Returns a uniform duration below `limit`, in whole nanoseconds.
    pub(crate) fn duration_below(&mut self, limit: Duration) -> Duration {
        Duration::from_nanos(self.below(nanos(limit)))
    }

    /// Returns `true` with this probability.
    pub(crate) fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// Returns one of the items, which must not be empty.
    pub(crate) fn one_of<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.index(all.len())].clone()
    }

    /// Puts the items into a random order.
    pub(crate) fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            items.swap(last, self.index(last + 1));
        }
    }

    /// Returns a uniform index for a list of this length, or 0 if the list is empty.
    pub(crate) fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap_or_default()
    }
}
