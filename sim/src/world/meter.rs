//! What a measurement (`measure/`) collects in place of the checks. Times are *true times*, which
//! count from the creation of the world (`schedule.rs`).

use villein_core::event::MemberEventKind;
use villein_core::io::Activity;
use villein_core::lamport::LamportTime;
use villein_core::types::Name;
use villein_core::{Diagnosis, Time};

use crate::scenario::HostId;

/// Counters of a measurement.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    pub(crate) member_events: Vec<MemberReport>,
    /// Number of failed probes.
    pub(crate) suspicions: u64,
    pub(crate) deliveries: Vec<Delivery>,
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

/// A node reports an event about a member.
#[derive(Debug)]
pub(crate) struct MemberReport {
    pub(crate) at: Time,
    pub(crate) by: HostId,
    pub(crate) kind: MemberEventKind,
    pub(crate) member: Name,
}

/// A node delivers a user event.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub(crate) at: Time,
    pub(crate) host: HostId,
    pub(crate) ltime: LamportTime,
}

impl Meter {
    /// Returns the member events of a kind, in order.
    pub(crate) fn reports(&self, kind: MemberEventKind) -> impl Iterator<Item = &MemberReport> {
        self.member_events
            .iter()
            .filter(move |report| report.kind == kind)
    }

    /// Counts a datagram.
    pub(super) fn datagram(&mut self, activity: Activity, bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        if activity == Activity::Gossip {
            self.gossiped += bytes.len() as u64;
        }
        if !self.needle.is_empty() {
            let windows = bytes.windows(self.needle.len());
            self.copies += windows.filter(|window| *window == self.needle).count() as u64;
        }
    }
}
