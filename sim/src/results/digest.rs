//! The digest: a 128-bit keyed hash over every output of every node, with its time and its host.
//!
//! A scenario can be played twice with one seed, and equal digests show that the run is
//! deterministic. If they differ, the digests of each second show when the plays diverged. Both are
//! then repeated, and keep their outputs from that time on as text, to find the first one that
//! differs.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use villein_core::internal::record::OutputHash;
use villein_core::{Output, Time};

use crate::scenario::HostId;

/// The digest of one play.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Digest(pub u128);

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// Computes the digest, and records what is needed to find where two plays diverge.
pub(crate) struct RunHasher {
    hash: OutputHash,
    /// The digest at each whole second.
    marks: Vec<Digest>,
    /// Outputs in this window are kept as text.
    window: Range<Time>,
    lines: Vec<String>,
}

impl RunHasher {
    /// Creates a hasher whose hash depends on `key`.
    pub(crate) fn new(key: (u64, u64), window: Option<Range<Time>>) -> Self {
        Self {
            hash: OutputHash::new(key),
            marks: Vec::new(),
            window: window.unwrap_or_default(),
            lines: Vec::new(),
        }
    }

    /// Adds the outputs of one input.
    pub(crate) fn add(&mut self, now: Time, host: HostId, outputs: &[Output]) {
        let nanos = now.as_nanos();
        while (self.marks.len() as u64) < nanos / 1_000_000_000 {
            self.marks.push(self.digest());
        }
        for output in outputs {
            self.hash.number(nanos);
            self.hash.number(u64::from(host.0));
            self.hash.output(output);
            if self.window.contains(&now) {
                let line = format!("{nanos} ns, host {}: {output:?}", host.0);
                self.lines.push(line);
            }
        }
    }

    /// Returns the digest so far.
    pub(crate) fn digest(&self) -> Digest {
        Digest(self.hash.digest())
    }

    /// Returns the last whole second at which two traces are still equal.
    pub(crate) fn last_equal_second(&self, other: &Self) -> Time {
        let pairs = self.marks.iter().zip(&other.marks);
        let seconds = pairs.take_while(|(one, two)| one == two).count();
        Time::ZERO + Duration::from_secs(seconds as u64)
    }

    /// Returns the first outputs that differ within the window, one from each hasher.
    pub(crate) fn first_difference<'a>(&'a self, other: &'a Self) -> Option<(&'a str, &'a str)> {
        let longest = self.lines.len().max(other.lines.len());
        let line = |hasher: &'a Self, place: usize| {
            hasher.lines.get(place).map_or("nothing", String::as_str)
        };
        (0..longest)
            .map(|place| (line(self, place), line(other, place)))
            .find(|(one, two)| one != two)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::ResolveId;

    fn datagram(byte: u8) -> Output {
        let to = crate::scenario::addr(HostId(1));
        Output::Datagram {
            activity: villein_core::Activity::Probe,
            to,
            bytes: Box::new([byte]),
        }
    }

    #[test]
    fn every_part_of_an_output_counts() {
        let digest = |now, host, output: Output| {
            let mut hasher = RunHasher::new((1, 2), None);
            hasher.add(Time::from_nanos(now), HostId(host), &[output]);
            hasher.digest()
        };
        let one = digest(5, 0, datagram(1));
        assert_eq!(one, digest(5, 0, datagram(1)));
        assert_ne!(one, digest(6, 0, datagram(1)));
        assert_ne!(one, digest(5, 1, datagram(1)));
        assert_ne!(one, digest(5, 0, datagram(2)));
        let resolve = |name: &str| Output::Resolve {
            id: ResolveId(0),
            host: Box::new(villein_core::Host {
                name: name.to_owned(),
                port: 1,
            }),
        };
        assert_ne!(digest(5, 0, resolve("a")), digest(5, 0, resolve("b")));
    }

    #[test]
    fn the_second_and_the_output_at_which_two_plays_part_are_found() {
        let window = || Some(Time::from_millis(3_000)..Time::from_millis(4_000));
        let mut one = RunHasher::new((1, 2), window());
        let mut two = RunHasher::new((1, 2), window());
        for (hasher, byte) in [(&mut one, 7), (&mut two, 8)] {
            for second in 0..6_u64 {
                let byte = if second == 3 { byte } else { 0 };
                hasher.add(
                    Time::from_nanos(second * 1_000_000_000 + 5),
                    HostId(0),
                    &[datagram(byte)],
                );
            }
        }
        assert_eq!(one.last_equal_second(&two), Time::from_millis(3_000));
        let (left, right) = one.first_difference(&two).expect("a difference");
        assert!(
            left.contains("[7]") && right.contains("[8]"),
            "{left} / {right}"
        );
    }
}
