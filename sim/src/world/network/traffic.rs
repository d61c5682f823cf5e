//! The sizes of packets on the wire, and their count for the expectation `traffic`.
//!
//! Sizes include the headers of IPv4, UDP and TCP, as the counters of a network interface or a metered
//! link do. The fragments of a large datagram get no headers of their own.

use crate::scenario::{Expectation, HostId, Scenario, TrafficUnit};

const UDP_HEADERS: u64 = 28;
/// With the timestamp option, which Linux uses.
const TCP_HEADERS: u64 = 52;
/// The payload of a full segment at an MTU of 1,500 bytes.
pub(super) const SEGMENT_PAYLOAD: usize = 1_448;

pub(super) const fn datagram_bytes(payload: usize) -> u64 {
    payload as u64 + UDP_HEADERS
}

/// Returns the size of the segments that carry a payload, or of one without any.
pub(super) fn segment_bytes(payload: usize) -> u64 {
    payload as u64 + TCP_HEADERS * payload.div_ceil(SEGMENT_PAYLOAD).max(1) as u64
}

/// Returns the size of the acknowledgements of a payload. Linux sends one per segment in a short stream.
pub(super) const fn ack_bytes(payload: usize) -> u64 {
    TCP_HEADERS * payload.div_ceil(SEGMENT_PAYLOAD) as u64
}

/// The bytes that the expectations have not been told of yet.
#[derive(Default)]
pub(crate) struct Traffic {
    /// Set if an expectation limits bytes. Otherwise nothing is kept.
    is_wanted: bool,
    counts: Vec<(HostId, TrafficUnit, u64)>,
    /// All bytes that the hosts have sent and received. This is always kept.
    pub(crate) total: u64,
}

impl Traffic {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let is_wanted = scenario.expects.iter().any(|it| {
            matches!(
                it.what,
                Expectation::Traffic(TrafficUnit::SentBytes | TrafficUnit::ReceivedBytes, _)
            )
        });
        Self {
            is_wanted,
            ..Self::default()
        }
    }

    pub(super) fn on_sent(&mut self, host: HostId, bytes: u64) {
        self.total += bytes;
        if self.is_wanted {
            self.counts.push((host, TrafficUnit::SentBytes, bytes));
        }
    }

    pub(super) fn on_received(&mut self, host: HostId, bytes: u64) {
        self.total += bytes;
        if self.is_wanted {
            self.counts.push((host, TrafficUnit::ReceivedBytes, bytes));
        }
    }

    /// Removes and returns one of the counts.
    pub(crate) fn take(&mut self) -> Option<(HostId, TrafficUnit, u64)> {
        self.counts.pop()
    }
}
