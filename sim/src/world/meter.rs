//! Counters of a measurement.

use villein_core::Diagnosis;
use villein_core::event::MemberEventKind;
use villein_core::io::Activity;
use villein_core::lamport::LamportTime;
use villein_core::types::Name;

use crate::scenario::HostId;

/// Counters of a measurement.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    /// Member events: true time, reporting node, kind, and member.
    pub(crate) events: Vec<(u64, HostId, MemberEventKind, Name)>,
    /// Number of failed probes.
    pub(crate) suspicions: u64,
    /// User events: true time, receiving node, and Lamport time.
    pub(crate) heard: Vec<(u64, HostId, LamportTime)>,
    /// Bytes sent in datagrams and streams.
    pub(crate) bytes: u64,
    /// Number of writes to streams.
    pub(crate) frames: u64,
    /// Bytes sent by periodic gossip.
    pub(crate) gossiped: u64,
    /// Text to search for in sent datagrams. Empty disables the search.
    pub(crate) needle: &'static [u8],
    /// Number of times that the text was sent.
    pub(crate) copies: u64,
    /// The last reply to `why`.
    pub(crate) diagnosis: Option<Box<Diagnosis>>,
}

impl Meter {
    /// Returns the member events of a kind, each with its true time, the reporting node and the
    /// member.
    pub(crate) fn reports(
        &self,
        kind: MemberEventKind,
    ) -> impl Iterator<Item = (u64, HostId, &Name)> {
        self.events
            .iter()
            .filter(move |event| event.2 == kind)
            .map(|(at, host, _, name)| (*at, *host, name))
    }

    /// Counts a datagram.
    pub(super) fn datagram(&mut self, activity: Activity, bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        if activity == Activity::Gossip {
            self.gossiped += bytes.len() as u64;
        }
        if let Some(first) = self.needle.first() {
            let found = bytes
                .iter()
                .enumerate()
                .filter(|(at, byte)| *byte == first && bytes[*at..].starts_with(self.needle));
            self.copies += found.count() as u64;
        }
    }
}
