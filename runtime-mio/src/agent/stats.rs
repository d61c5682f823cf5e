//! Counters and queue lengths.

use villein_core::Node;

use crate::driver::controls::Counters;

/// Numbers for the program's metrics. The `usize` fields are gauges, and the `u64` fields count from
/// the start of the agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Stats {
    /// All known members, including this one and those that have failed or left.
    pub members: usize,
    /// Members that have failed.
    pub failed: usize,
    /// Members that have left.
    pub left: usize,
    /// Announcements of joins and leaves that wait to be gossiped.
    pub intent_queue: usize,
    /// User events that wait to be gossiped.
    pub event_queue: usize,
    /// Queries that wait to be gossiped.
    pub query_queue: usize,
    /// Events that wait for the slowest reader of [`Agent::events`](crate::Agent::events), or queries
    /// for the slowest function of [`Agent::on_query`](crate::Agent::on_query).
    pub unread_events: usize,
    /// Bytes sent to other members over UDP and TCP, without the headers of those protocols.
    pub bytes_sent: u64,
    /// Bytes received, counted in the same way.
    pub bytes_received: u64,
    /// Packets that could not be decoded, for example because of a wrong key or label.
    pub rejected_packets: u64,
    /// Messages, connections and members that were dropped at a limit of the protocol.
    pub dropped: u64,
    /// Requests that failed with [`Error::Busy`](crate::Error::Busy) because 1,024 were queued.
    pub refused_requests: u64,
    /// Events that were dropped because a reader was too slow, summed over all readers. See
    /// [`Event::Lost`](crate::Event::Lost).
    pub lost_events: u64,
    /// User events that never reached this agent. See [`Event::Missed`](crate::Event::Missed).
    pub missed_events: u64,
}

impl Stats {
    pub(super) fn new(node: &Node, counters: Counters, readers: &super::Readers) -> Self {
        let core = node.stats();
        Self {
            members: core.members,
            failed: core.failed,
            left: core.left,
            intent_queue: core.intent_queue,
            event_queue: core.event_queue,
            query_queue: core.query_queue,
            unread_events: readers.unread(),
            bytes_sent: counters.bytes_sent,
            bytes_received: counters.bytes_received,
            rejected_packets: core.rejected,
            dropped: core.dropped,
            refused_requests: counters.refused_requests,
            lost_events: readers.lost(),
            missed_events: counters.missed_events,
        }
    }
}
