//! Random numbers: one ChaCha stream per purpose, all derived from one seed.
//!
//! So a new draw for one purpose does not change the numbers of the others.

use alloc::boxed::Box;
use core::fmt;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The seed of a node's random numbers.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed {
    bytes: [u8; 32],
    simulated: bool,
}

impl Seed {
    /// Makes a production seed from 32 bytes of operating-system entropy.
    pub const fn from_entropy(bytes: [u8; 32]) -> Self {
        Self {
            bytes,
            simulated: false,
        }
    }

    /// Makes a simulator's seed. `Node::new` refuses it together with keys unless
    /// `Config::simulation` is set, because its nonces are predictable.
    pub fn simulated(seed: u64) -> Self {
        let mut bytes = [0; 32];
        ChaCha8Rng::seed_from_u64(seed).fill_bytes(&mut bytes);
        Self {
            bytes,
            simulated: true,
        }
    }

    /// Returns `true` if the seed came from a simulator.
    pub(crate) const fn is_simulated(&self) -> bool {
        self.simulated
    }
}

impl fmt::Debug for Seed {
    /// Hides the bytes, because they reveal every nonce.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Seed {{ simulated: {} }}", self.simulated)
    }
}

/// The purpose of a random number. The discriminants are stream numbers. They are part of the
/// recording format and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Shuffles the probe list.
    ProbeOrder = 0,
    /// Inserts a new member into the probe list.
    ProbeInsert = 1,
    /// Chooses relays for indirect pings.
    IndirectProbe = 2,
    /// Chooses gossip targets.
    GossipTargets = 3,
    /// Chooses the peer of a periodic push/pull.
    PushPullPeer = 4,
    /// Phases of periodic activities.
    Stagger = 5,
    /// Decides whether to reconnect, and to which member.
    Reconnect = 6,
    /// Query ids.
    QueryId = 7,
    /// Chooses the members that relay query responses.
    Relay = 8,
    /// Shuffles the peers of the snapshot.
    SnapshotOrder = 9,
    /// Chooses a direction between two equal coordinates.
    CoordinateDirection = 10,
    /// The hash keys for the nonces of encrypted packets, and the nonces and ids of runs.
    Nonce = 11,
    /// Key of the maps' hash.
    HashKey = 12,
    /// Delays before configured seeds and the snapshot's peers are tried again.
    Retry = 13,
    /// Sequence numbers of pings.
    Sequence = 14,
    /// Chooses the members that a silent node pings, the informants of a new node, and the senders
    /// of a failure notice.
    Contact = 15,
}

impl Purpose {
    const COUNT: usize = 16;
}

/// One ChaCha8 generator per [`Purpose`], so that an additional draw for one purpose does not
/// change the others.
#[derive(Clone, Debug)]
pub(crate) struct Rng {
    seed: Seed,
    nonce_seed: [u8; 32],
    /// A generator is created by its first draw, because a node rarely needs most of them.
    streams: [Option<Box<ChaCha8Rng>>; Purpose::COUNT],
    /// The position at which each generator is created.
    starts: [u128; Purpose::COUNT],
}

impl Rng {
    /// Makes a generator with every stream at its beginning.
    pub(crate) fn new(seed: Seed) -> Self {
        let nonce_seed = seed.bytes;
        Self::at(seed, nonce_seed, [0; Purpose::COUNT])
    }

    fn at(seed: Seed, nonce_seed: [u8; 32], positions: [u128; Purpose::COUNT]) -> Self {
        Self {
            seed,
            nonce_seed,
            streams: Default::default(),
            starts: positions,
        }
    }

    /// Mixes fresh entropy into the nonce stream. The other streams do not change.
    pub(crate) fn mix_nonce(&mut self, entropy: &[u8; 32]) {
        let mut next = [0; 32];
        self.fill(Purpose::Nonce, &mut next);
        for (byte, fresh) in next.iter_mut().zip(entropy) {
            *byte ^= fresh;
        }
        self.nonce_seed = next;
        let mut stream = ChaCha8Rng::from_seed(next);
        stream.set_stream(Purpose::Nonce as u64);
        *self.stream(Purpose::Nonce) = stream;
    }

    /// Returns a uniform 64-bit number.
    pub(crate) fn next_u64(&mut self, purpose: Purpose) -> u64 {
        self.stream(purpose).next_u64()
    }

    /// Returns a uniform 32-bit number.
    pub(crate) fn next_u32(&mut self, purpose: Purpose) -> u32 {
        self.stream(purpose).next_u32()
    }

    /// Fills `bytes` with random bytes.
    pub(crate) fn fill(&mut self, purpose: Purpose, bytes: &mut [u8]) {
        self.stream(purpose).fill_bytes(bytes);
    }

    /// Returns a uniform number in `0..=max`, by widening multiplication with rejection (D-03).
    pub(crate) fn below_inclusive(&mut self, purpose: Purpose, max: u64) -> u64 {
        let Some(count) = max.checked_add(1) else {
            return self.next_u64(purpose);
        };
        // `2^64 mod count`. Products whose low half is below it are rejected, because they would
        // favour some results.
        let unfair = count.wrapping_neg().checked_rem(count).unwrap_or_default();
        loop {
            let product = u128::from(self.next_u64(purpose)).wrapping_mul(u128::from(count));
            let [low, high] = [product as u64, (product >> 64) as u64];
            if low >= unfair {
                return high;
            }
        }
    }

    /// Returns a uniform index below `len`, or zero if `len` is zero.
    pub(crate) fn index(&mut self, purpose: Purpose, len: usize) -> usize {
        usize::try_from(self.below_inclusive(purpose, (len as u64).saturating_sub(1)))
            .unwrap_or_default()
    }

    /// Returns `true` with probability `numerator / denominator`, and always if that is one or
    /// more.
    pub(crate) fn ratio(&mut self, purpose: Purpose, numerator: u64, denominator: u64) -> bool {
        self.below_inclusive(purpose, denominator.saturating_sub(1)) < numerator
    }

    /// Shuffles `items` uniformly, with Fisher-Yates from the end (D-03).
    pub(crate) fn shuffle<T>(&mut self, purpose: Purpose, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            let other = self.index(purpose, last.saturating_add(1));
            items.swap(last, other);
        }
    }

    #[expect(clippy::indexing_slicing, reason = "every purpose is below COUNT")]
    fn stream(&mut self, purpose: Purpose) -> &mut ChaCha8Rng {
        self.streams[purpose as usize].get_or_insert_with(|| {
            let is_nonce = purpose == Purpose::Nonce;
            let bytes = if is_nonce {
                self.nonce_seed
            } else {
                self.seed.bytes
            };
            start(bytes, purpose, self.starts[purpose as usize])
        })
    }
}

/// Returns the generator of a purpose at a position, in words.
#[cold]
fn start(seed: [u8; 32], purpose: Purpose, position: u128) -> Box<ChaCha8Rng> {
    let mut stream = Box::new(ChaCha8Rng::from_seed(seed));
    stream.set_stream(purpose as u64);
    stream.set_word_pos(position);
    stream
}

#[derive(Serialize, Deserialize)]
struct Positions {
    seed: Seed,
    nonce_seed: [u8; 32],
    positions: [u128; Purpose::COUNT],
}

impl Serialize for Rng {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut positions = self.starts;
        for (position, stream) in positions.iter_mut().zip(&self.streams) {
            if let Some(stream) = stream {
                *position = stream.get_word_pos();
            }
        }
        Positions {
            seed: self.seed.clone(),
            nonce_seed: self.nonce_seed,
            positions,
        }
        .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Rng {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Positions {
            seed,
            nonce_seed,
            positions,
        } = Positions::deserialize(deserializer)?;
        Ok(Self::at(seed, nonce_seed, positions))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    fn rng() -> Rng {
        Rng::new(Seed::simulated(7))
    }

    #[test]
    fn a_draw_for_one_purpose_does_not_shift_another() {
        let mut one = rng();
        let mut other = rng();
        other.next_u64(Purpose::IndirectProbe);
        other.mix_nonce(&[1; 32]);
        assert_eq!(
            one.next_u64(Purpose::GossipTargets),
            other.next_u64(Purpose::GossipTargets)
        );
        assert_ne!(one.next_u64(Purpose::Nonce), other.next_u64(Purpose::Nonce));
    }

    #[test]
    fn a_restored_generator_goes_on_where_it_was() {
        let mut original = rng();
        original.mix_nonce(&[9; 32]);
        original.fill(Purpose::Nonce, &mut [0; 12]);
        original.next_u64(Purpose::Stagger);
        let bytes = postcard::to_vec(&original).expect("encodes");
        let mut restored: Rng = postcard::from_bytes(&bytes).expect("decodes");
        for purpose in [Purpose::Nonce, Purpose::Stagger, Purpose::Relay] {
            assert_eq!(
                original.next_u64(purpose),
                restored.next_u64(purpose),
                "{purpose:?}"
            );
        }
    }

    #[test]
    fn every_index_is_drawn_about_equally_often() {
        let mut rng = rng();
        let mut seen = [0_u32; 5];
        for _ in 0..5_000 {
            seen[rng.index(Purpose::IndirectProbe, 5)] += 1;
        }
        assert!(
            seen.iter().all(|&count| (850..1150).contains(&count)),
            "{seen:?}"
        );
    }

    #[test]
    fn a_shuffle_keeps_every_item() {
        let mut items: Vec<u32> = (0..50).collect();
        rng().shuffle(Purpose::ProbeOrder, &mut items);
        assert_ne!(items, (0..50).collect::<Vec<_>>());
        items.sort();
        assert_eq!(items, (0..50).collect::<Vec<_>>());
    }

    #[test]
    fn odds_of_one_or_more_always_hold() {
        let mut rng = rng();
        assert!((0..100).all(|_| rng.ratio(Purpose::Reconnect, 3, 2) && rng.ratio(Purpose::Reconnect, 1, 0)));
        assert!((0..100).all(|_| !rng.ratio(Purpose::Reconnect, 0, 2)));
    }
}
