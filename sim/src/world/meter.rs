//! What a measurement (`measure/`) collects in place of the checks. Times are *true times*, which
//! count from the creation of the world (`schedule.rs`).

#![allow(missing_docs, reason = "public only for the integration tests")]

use villein_core::diagnosis::Diagnosis;
use villein_core::{Activity, LamportTime, MemberEventKind, Name, Time};

use crate::scenario::HostId;

/// Counters of a measurement.
#[derive(Debug, Default)]
pub struct Meter {
    pub member_events: Vec<MemberReport>,
    /// Number of failed probes.
    pub suspicions: u64,
    pub deliveries: Vec<Delivery>,
    /// Bytes sent in datagrams and streams.
    pub bytes: u64,
    /// Number of writes to streams.
    pub frames: u64,
    /// Bytes sent by periodic gossip.
    pub gossiped: u64,
    /// Text to search for in sent datagrams. Empty disables the search.
    pub needle: &'static [u8],
    /// Number of times that the text was sent.
    pub copies: u64,
    /// The last reply to `why`.
    pub diagnosis: Option<Box<Diagnosis>>,
}

/// A node reports an event about a member.
#[derive(Debug)]
pub struct MemberReport {
    pub at: Time,
    pub by: HostId,
    pub kind: MemberEventKind,
    pub member: Name,
}

/// A node delivers a user event.
#[derive(Debug)]
pub struct Delivery {
    pub at: Time,
    pub host: HostId,
    pub ltime: LamportTime,
}

impl Meter {
    /// Returns the member events of a kind, in order.
    pub fn reports(&self, kind: MemberEventKind) -> impl Iterator<Item = &MemberReport> {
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
