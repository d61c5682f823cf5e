//! Network coordinates: Vivaldi with height, adjustment and gravity, computed as upstream does
//! (protocol.md 2.14).
//!
//! This is the core's only floating-point code. It uses `+ - * /` and a correctly rounded square
//! root, and no fused operations, so that every machine computes the same bits. No coordinate is
//! used as a sort key or to set a timer.

#![expect(clippy::float_arithmetic, reason = "Vivaldi is defined over reals")]

use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use hashbrown::HashTable;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::base::go::duration::GoDuration;
use crate::base::rng::{Purpose, Rng};
use crate::base::time::nanos;
use crate::base::types::Slot;

/// Number of dimensions of the vector.
pub const AXES: usize = 8;
/// Number of values in the single-precision form: the vector, error, adjustment and height.
pub(crate) const NUMBERS: usize = AXES + 3;
/// Longest round-trip time that is accepted as a measurement.
pub(crate) const RTT_MAX: Duration = Duration::from_secs(10);

/// A network coordinate: a point in a space where distances are round-trip times. Lengths are in
/// seconds, the error has no unit.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Coordinate {
    /// Position in the Euclidean part of the space.
    pub vec: [f64; AXES],
    /// Uncertainty of the coordinate: 1.5 for a new node, 0 for a perfect estimate.
    pub error: f64,
    /// Correction that is added to distance estimates. It follows the recent estimation errors.
    pub adjustment: f64,
    /// Latency of the access link, between the node and the core of the network.
    pub height: f64,
}

impl Coordinate {
    /// The initial coordinate of every node: the origin.
    pub const fn start() -> Self {
        Self {
            vec: [0.0; AXES],
            error: ERROR_MAX,
            adjustment: 0.0,
            height: HEIGHT_MIN,
        }
    }

    /// Returns the estimated round-trip time between two nodes, in whole nanoseconds. It is zero
    /// for invalid coordinates.
    pub fn distance(&self, other: &Self) -> Duration {
        // The cast rounds towards zero, saturates, and turns NaN into zero.
        Duration::from_nanos((self.adjusted_distance(other) * NANOS_PER_SECOND) as u64)
    }

    /// Returns `true` if an honest node can have this coordinate. All numbers must be finite, error
    /// and height not negative, and vector, height and adjustment at most 10 s long. Upstream only
    /// requires finite numbers.
    // See U-32.
    pub fn is_valid(&self) -> bool {
        self.is_finite() && self.is_in_bounds()
    }

    /// Converts the coordinate to single precision, the form that is stored for peers and sent in
    /// native acks. The order is: vector, error, adjustment, height.
    pub(crate) fn to_f32s(self) -> [f32; NUMBERS] {
        let mut numbers = [0.0; NUMBERS];
        let all = self
            .vec
            .iter()
            .chain([&self.error, &self.adjustment, &self.height]);
        for (short, &number) in numbers.iter_mut().zip(all) {
            *short = number as f32;
        }
        numbers
    }

    /// Converts back from [`to_f32s`](Self::to_f32s). The minimum height is restored exactly,
    /// because single precision rounds it below the minimum.
    pub(crate) fn from_f32s(numbers: &[f32; NUMBERS]) -> Self {
        let [vec @ .., error, adjustment, height] = numbers.map(f64::from);
        let least_rounded = f64::from(HEIGHT_MIN as f32);
        Self {
            vec,
            error,
            adjustment,
            height: if height == least_rounded {
                HEIGHT_MIN
            } else {
                height
            },
        }
    }

    fn is_finite(&self) -> bool {
        self.vec
            .iter()
            .chain([&self.error, &self.adjustment, &self.height])
            .all(|number| number.is_finite())
    }

    fn is_in_bounds(&self) -> bool {
        magnitude(&self.vec) <= LENGTH_MAX
            && self.error >= 0.0
            && (-LENGTH_MAX..=LENGTH_MAX).contains(&self.adjustment)
            && (0.0..=LENGTH_MAX).contains(&self.height)
    }

    fn raw_distance(&self, other: &Self) -> f64 {
        magnitude(&difference(&self.vec, &other.vec)) + self.height + other.height
    }

    /// Estimated round-trip time in seconds. Adjustments are ignored if they would make it zero or
    /// negative.
    fn adjusted_distance(&self, other: &Self) -> f64 {
        let raw = self.raw_distance(other);
        let adjusted = raw + self.adjustment + other.adjustment;
        if adjusted > 0.0 { adjusted } else { raw }
    }

    /// The distance in seconds, cut to whole nanoseconds as in upstream's formulas.
    fn measured_distance(&self, other: &Self) -> f64 {
        seconds(self.distance(other))
    }

    /// Moves the coordinate away from `other` by `force` seconds, or towards it if `force` is
    /// negative.
    fn push(&mut self, rng: &mut Rng, force: f64, other: &Self) {
        let mut away = difference(&self.vec, &other.vec);
        let apart = magnitude(&away);
        if apart > ZERO_THRESHOLD {
            self.height = at_least(
                HEIGHT_MIN,
                (self.height + other.height) * force / apart + self.height,
            );
            scale(&mut away, 1.0 / apart);
        } else {
            away = random_direction(rng);
        }
        for (place, part) in self.vec.iter_mut().zip(away) {
            *place += part * force;
        }
    }

    /// Limits vector, height and adjustment to 10 s (U-32), so that bad measurements cannot move a
    /// node out of reach.
    fn clamp(&mut self) {
        let length = magnitude(&self.vec);
        if length > LENGTH_MAX {
            // The margin keeps rounding errors from leaving the result slightly too long.
            scale(&mut self.vec, LENGTH_MAX * (1.0 - 1e-12) / length);
        }
        self.height = at_most(LENGTH_MAX, self.height);
        self.adjustment = at_least(-LENGTH_MAX, at_most(LENGTH_MAX, self.adjustment));
    }
}

/// The coordinate engine of one node: its own coordinate and the latest measurements of its peers.
///
/// Holds one entry per measured peer. The owner calls [`forget`](Self::forget) when a slot is
/// freed, so there are never more entries than members.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Vivaldi {
    own: Coordinate,
    /// Differences between measured and estimated round-trip times, in seconds. A ring buffer.
    surprises: [f64; ADJUSTMENT_WINDOW],
    next_surprise: u8,
    resets: u64,
    peers: Peers,
}

impl Default for Vivaldi {
    fn default() -> Self {
        Self::at(Coordinate::start())
    }
}

impl Vivaldi {
    /// Makes an engine without peers whose own coordinate is `own`.
    pub(crate) const fn at(own: Coordinate) -> Self {
        let surprises = [0.0; ADJUSTMENT_WINDOW];
        Self {
            own,
            surprises,
            next_surprise: 0,
            resets: 0,
            peers: Peers::new(),
        }
    }

    /// The node's own coordinate.
    pub(crate) const fn own(&self) -> &Coordinate {
        &self.own
    }

    /// Returns how often the own coordinate was reset because it was no longer finite.
    pub(crate) const fn resets(&self) -> u64 {
        self.resets
    }

    /// Returns the peer's last coordinate, in single precision. Returns `None` before the first
    /// accepted measurement.
    pub(crate) fn peer(&self, peer: Slot) -> Option<Coordinate> {
        self.peers
            .get(peer)
            .map(|known| Coordinate::from_f32s(&known.coordinate))
    }

    /// Drops the entry of a peer.
    pub(crate) fn forget(&mut self, peer: Slot) {
        self.peers.remove(peer);
    }

    /// Updates the own coordinate from a direct ack of `peer`, whose coordinate is `other` and
    /// which took `rtt`.
    ///
    /// # Errors
    ///
    /// Rejects an invalid coordinate or a round trip longer than [`RTT_MAX`]. Nothing changes then.
    pub(crate) fn update(
        &mut self,
        rng: &mut Rng,
        peer: Slot,
        other: &Coordinate,
        rtt: Duration,
    ) -> Result<(), Rejected> {
        if !other.is_finite() {
            return Err(Rejected::NotFinite);
        }
        if !other.is_in_bounds() {
            return Err(Rejected::OutOfBounds);
        }
        if rtt > RTT_MAX {
            return Err(Rejected::RoundTrip(rtt));
        }
        let known = self.peers.get_or_insert(peer);
        known.coordinate = other.to_f32s();
        let rtt = seconds(known.filter(rtt));

        self.attract(rng, other, rtt);
        self.adjust(other, rtt);
        self.gravitate(rng);
        if self.own.is_finite() {
            self.own.clamp();
        } else {
            self.reset();
        }
        Ok(())
    }

    /// Applies the Vivaldi spring force between the two nodes. The weight of the measurement is
    /// `own.error / (own.error + other.error)`.
    fn attract(&mut self, rng: &mut Rng, other: &Coordinate, rtt: f64) {
        let distance = self.own.measured_distance(other);
        let rtt = at_least(ZERO_THRESHOLD, rtt);
        let miss = rtt - distance;
        let wrong = (if miss < 0.0 { -miss } else { miss }) / rtt;
        let weight = self.own.error / at_least(ZERO_THRESHOLD, self.own.error + other.error);
        let error = ERROR_WEIGHT * weight * wrong + self.own.error * (1.0 - ERROR_WEIGHT * weight);
        self.own.error = at_most(ERROR_MAX, error);
        self.own.push(rng, COORDINATE_WEIGHT * weight * miss, other);
    }

    /// Sets the adjustment to half of the mean difference, because the peers correct the other
    /// half. Unused entries of the ring count as zero.
    fn adjust(&mut self, other: &Coordinate, rtt: f64) {
        let place = usize::from(self.next_surprise);
        if let Some(surprise) = self.surprises.get_mut(place) {
            *surprise = rtt - self.own.raw_distance(other);
        }
        let next = self.next_surprise.saturating_add(1);
        self.next_surprise = if usize::from(next) < ADJUSTMENT_WINDOW {
            next
        } else {
            0
        };
        self.own.adjustment = self.surprises.iter().sum::<f64>() / (2.0 * ADJUSTMENT_WINDOW as f64);
    }

    /// Pulls the coordinate towards the origin, so that the whole cluster does not drift away. The
    /// force is `(distance / 150)^2` seconds.
    fn gravitate(&mut self, rng: &mut Rng) {
        let origin = Coordinate::start();
        let pull = self.own.measured_distance(&origin) / GRAVITY_RHO;
        self.own.push(rng, -(pull * pull), &origin);
    }

    /// Resets the own coordinate. The differences are cleared too, because one NaN would spoil the
    /// next 20 adjustments.
    fn reset(&mut self) {
        self.own = Coordinate::start();
        self.surprises = [0.0; ADJUSTMENT_WINDOW];
        self.resets = self.resets.saturating_add(1);
    }
}

/// The reason why a measurement was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejected {
    /// A number of the coordinate is infinite or NaN.
    NotFinite,
    /// The coordinate has a negative error or height, or a part longer than 10 s (U-32).
    OutOfBounds,
    /// The round trip took longer than [`RTT_MAX`].
    RoundTrip(Duration),
}

impl fmt::Display for Rejected {
    /// The first texts are upstream's (coordinate/client.go, Update).
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotFinite => f.write_str("coordinate is invalid"),
            Self::OutOfBounds => {
                f.write_str("coordinate is invalid: a part of it is negative or longer than 10s")
            }
            Self::RoundTrip(rtt) => write!(
                f,
                "round trip time not in valid range, duration {} is not a positive value less than {}",
                GoDuration(*rtt),
                GoDuration(RTT_MAX)
            ),
        }
    }
}

/// The latest measurements of each peer, one cache line per peer. The table's order is never
/// observable.
#[derive(Clone, Debug)]
struct Peers(HashTable<Known>);

#[derive(Clone, Debug)]
#[repr(align(64))]
struct Known {
    slot: Slot,
    peer: Peer,
}

const _: () = assert!(
    size_of::<Known>() == 64,
    "what is known of a peer fits into a cache line"
);

impl Peers {
    const fn new() -> Self {
        Self(HashTable::new())
    }

    fn get(&self, slot: Slot) -> Option<&Peer> {
        self.0
            .find(spread(slot), |known| known.slot == slot)
            .map(|known| &known.peer)
    }

    fn get_or_insert(&mut self, slot: Slot) -> &mut Peer {
        let entry = self.0.entry(
            spread(slot),
            |known| known.slot == slot,
            |known| spread(known.slot),
        );
        &mut entry
            .or_insert_with(|| Known {
                slot,
                peer: Peer::default(),
            })
            .into_mut()
            .peer
    }

    fn remove(&mut self, slot: Slot) {
        if let Ok(entry) = self.0.find_entry(spread(slot), |known| known.slot == slot) {
            entry.remove();
        }
    }

    fn sorted(&self) -> Vec<(Slot, &Peer)> {
        let mut peers: Vec<_> = self
            .0
            .iter()
            .map(|known| (known.slot, &known.peer))
            .collect();
        peers.sort_unstable_by_key(|(slot, _)| *slot);
        peers
    }
}

impl PartialEq for Peers {
    fn eq(&self, other: &Self) -> bool {
        self.sorted() == other.sorted()
    }
}

impl Serialize for Peers {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.sorted().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Peers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let list = Vec::<(Slot, Peer)>::deserialize(deserializer)?;
        let mut peers = Self(HashTable::with_capacity(list.len()));
        for (slot, peer) in list {
            *peers.get_or_insert(slot) = peer;
        }
        Ok(peers)
    }
}

/// Hashes a slot. No secret key is needed, because peers cannot choose their slots.
const fn spread(slot: Slot) -> u64 {
    let mixed = (slot.0 as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed ^ (mixed >> 32)
}

/// The latest measurements of one peer. 60 bytes, because there is one per member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Peer {
    coordinate: [f32; NUMBERS],
    /// The latest round-trip times in units of 4 ns, oldest first. 10 s fit into 32 bits.
    rtts: [u32; LATENCY_FILTER],
    rtts_known: u8,
}

impl Peer {
    /// Stores a round-trip time and returns the median of the latest three. Of two, it returns the
    /// longer one.
    fn filter(&mut self, rtt: Duration) -> Duration {
        let units = u32::try_from(nanos(rtt) / RTT_UNIT_NANOS).unwrap_or(u32::MAX);
        let mut known = usize::from(self.rtts_known).min(LATENCY_FILTER);
        if known == LATENCY_FILTER {
            self.rtts.rotate_left(1);
            known = LATENCY_FILTER.saturating_sub(1);
        }
        if let Some(place) = self.rtts.get_mut(known) {
            *place = units;
        }
        known = known.saturating_add(1);
        self.rtts_known = known as u8;

        let mut sorted = self.rtts;
        let median = sorted.get_mut(..known).and_then(|sorted| {
            sorted.sort();
            sorted.get(sorted.len() / 2)
        });
        Duration::from_nanos(
            u64::from(median.copied().unwrap_or(units)).saturating_mul(RTT_UNIT_NANOS),
        )
    }
}

fn seconds(duration: Duration) -> f64 {
    nanos(duration) as f64 / NANOS_PER_SECOND
}

fn difference(a: &[f64; AXES], b: &[f64; AXES]) -> [f64; AXES] {
    let mut difference = *a;
    for (part, other) in difference.iter_mut().zip(b) {
        *part -= other;
    }
    difference
}

fn scale(vec: &mut [f64; AXES], factor: f64) {
    for part in vec {
        *part *= factor;
    }
}

fn magnitude(vec: &[f64; AXES]) -> f64 {
    libm::sqrt(vec.iter().map(|part| part * part).sum())
}

/// Returns a random unit vector, or the first axis if the random vector has almost no length.
fn random_direction(rng: &mut Rng) -> [f64; AXES] {
    let mut direction = [0.0; AXES];
    for part in &mut direction {
        *part = half_around_zero(rng);
    }
    let length = magnitude(&direction);
    if length > ZERO_THRESHOLD {
        scale(&mut direction, 1.0 / length);
        direction
    } else {
        [1.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0]
    }
}

/// Returns a uniform random number in `-0.5..0.5`, made of 53 random bits.
fn half_around_zero(rng: &mut Rng) -> f64 {
    let bits = rng.next_u64(Purpose::CoordinateDirection) >> 11;
    bits as f64 / (1_u64 << 53) as f64 - 0.5
}

/// Returns the larger number. A NaN in `number` is kept, so that it is detected later.
fn at_least(least: f64, number: f64) -> f64 {
    if number < least { least } else { number }
}

/// Returns the smaller number. A NaN in `number` is kept.
fn at_most(most: f64, number: f64) -> f64 {
    if number > most { most } else { number }
}

const ERROR_MAX: f64 = 1.5;
const ERROR_WEIGHT: f64 = 0.25;
const COORDINATE_WEIGHT: f64 = 0.25;
const ADJUSTMENT_WINDOW: usize = 20;
const HEIGHT_MIN: f64 = 1e-5;
const LATENCY_FILTER: usize = 3;
const GRAVITY_RHO: f64 = 150.0;
const ZERO_THRESHOLD: f64 = 1e-6;
/// In seconds (U-32).
const LENGTH_MAX: f64 = 10.0;
const NANOS_PER_SECOND: f64 = 1e9;
const RTT_UNIT_NANOS: u64 = 4;
