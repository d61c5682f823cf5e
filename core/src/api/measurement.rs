//! Measurements for a program's metrics.

use core::time::Duration;

use crate::api::event::MemberEventKind;

/// Something that a node did while it handled an input. It is only for metrics: nothing depends on
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measurement {
    /// It accepted a message that shows a member as alive.
    Alive,
    /// It began to suspect a member.
    Suspect,
    /// It marked a member as failed or left.
    Dead,
    /// A member joined, left, failed or changed. Events may combine several of these changes.
    Member(MemberEventKind),
    /// A failed member came back within a minute.
    Flap,
    /// It sent a round of gossip.
    GossipRound,
    /// A probe ended after this time.
    Probe(Duration),
    /// It began a probe while its health score was above 0.
    DegradedProbe,
    /// A suspicion ended in a failure, but fewer members than expected had confirmed it.
    DegradedTimeout,
    /// A push/pull that it started ended after this time.
    PushPull(Duration),
    /// Its network coordinate moved by this distance.
    CoordinateMoved(Duration),
    /// It rejected a member's network coordinate.
    CoordinateRejected,
    /// It began a push/pull because the checksums in probes kept differing.
    Repair,
    /// It received a Serf message of this length in bytes.
    SerfReceived(usize),
    /// It sent a Serf message of this length in bytes.
    SerfSent(usize),
    /// It received an ack for one of its queries.
    QueryAck,
    /// It received a second ack from the same member.
    QueryAckAgain,
    /// It received a response to one of its queries.
    QueryResponse,
    /// It received a second response from the same member.
    QueryResponseAgain,
}
