//! The activities and timers of a node.

use serde::{Deserialize, Serialize};

use crate::api::io::StreamId;
use crate::base::time::Time;
use crate::base::types::{SeqNo, Slot};

/// A group of tasks that a driver can stall together. Each output and each timer belongs to one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Activity {
    /// Our own probes: direct pings and the indirect stage.
    Probe,
    /// Periodic gossip.
    Gossip,
    /// Periodic push/pulls.
    PushPull,
    /// Responses to packets: acks, pings on behalf of others, forwarded acks.
    Receiver,
    /// Nacks of a helper.
    Nack,
    /// Inbound streams and the timeouts of all streams.
    Stream,
    /// Serf: joins, reconnects, intents, events and queries.
    Serf,
    /// Suspicion timeouts, reaping and coalescing windows. Cannot be stalled.
    Upkeep,
}

impl Activity {
    /// Number of activities.
    pub const COUNT: usize = 8;

    /// Returns the activity's index, which is below [`Activity::COUNT`].
    pub const fn index(self) -> usize {
        self as usize
    }
}

/// The next time at which the driver must call the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadline {
    /// The time.
    pub at: Time,
    /// The timer that expires.
    pub why: TimerKind,
    /// The activity of the timer.
    pub activity: Activity,
}

/// Defines all timers, by the layer that handles them. The public type has no layers.
macro_rules! timers {
    ($($layer:ident($kinds:ident) {
        $($(#[$doc:meta])* $name:ident $(($number:ident: $type:ty))? => $activity:ident,)*
    })*) => {
        /// The purpose of a timer. Each value is armed at most once.
        #[derive(
            Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        pub enum TimerKind {
            $($($(#[$doc])* $name $(($type))?,)*)*
        }

        $(#[derive(Clone, Copy)]
        pub(crate) enum $kinds {
            $($name $(($type))?,)*
        })*

        /// A timer and the layer that handles it.
        pub(crate) enum Timer {
            $($layer($kinds),)*
        }

        impl TimerKind {
            /// Returns the activity of the timer. The timer does not expire while that activity is
            /// stalled.
            pub const fn activity(self) -> Activity {
                match self {
                    $($(Self::$name { .. } => Activity::$activity,)*)*
                }
            }

            pub(crate) const fn with_layer(self) -> Timer {
                match self {
                    $($(Self::$name $(($number))? => Timer::$layer($kinds::$name $(($number))?),)*)*
                }
            }
        }
    };
}

timers! {
    Swim(SwimTimer) {
        /// The next probe is due.
        ProbeTick => Probe,
        /// The direct ping of the running probe has timed out.
        ProbeTimeout => Probe,
        /// The running probe ends.
        ProbeDeadline => Probe,
        /// As a helper, we send a nack if our ping with this number has not been answered.
        RelayNack(seq: SeqNo) => Nack,
        /// As a helper, we stop waiting for the ack of our ping with this number.
        RelayEnd(seq: SeqNo) => Nack,
        /// The suspicion timeout of this member has expired.
        Suspicion(slot: Slot) => Upkeep,
        /// The next step of a claim to this member's name is due.
        Claim(slot: Slot) => Probe,
        /// The next gossip round is due.
        Gossip => Gossip,
        /// The next periodic push/pull is due.
        PushPull => PushPull,
        /// The timeout of this stream has expired.
        Stream(id: StreamId) => Stream,
    }
    Serf(SerfTimer) {
        /// Members, tombstones or buffered intents may have to be forgotten.
        Reap => Upkeep,
        /// The next attempt to reconnect to a failed member is due.
        Reconnect => Serf,
        /// The next attempt to contact the retry-join targets is due.
        RetryJoin => Serf,
        /// The current step of a graceful leave ends.
        Leave => Serf,
        /// The broadcast of a force-leave or a tag change has timed out.
        BroadcastWait(number: u64) => Serf,
        /// Members that are marked as leaving but still respond may become alive again.
        LeavingCheck => Upkeep,
        /// The window of coalesced member events closes.
        CoalescePeriod => Upkeep,
        /// No member event has arrived during the quiet time.
        CoalesceQuiet => Upkeep,
        /// The lengths of the broadcast queues are checked.
        QueueCheck => Upkeep,
        /// One of our queries has timed out.
        QueryEnd(number: u64) => Upkeep,
        /// Members that have not responded to a key query are asked again.
        KeyRetry => Serf,
        /// Members that were leaving when they were pruned are forgotten.
        Prune => Upkeep,
        /// Changed Lamport clocks are written to the snapshot.
        SnapshotClocks => Upkeep,
        /// Writing the snapshot is retried after a failure.
        SnapshotRetry => Upkeep,
        /// The peers of the snapshot are contacted again.
        SnapshotJoin => Serf,
        /// The window of coalesced user events closes.
        UserCoalescePeriod => Upkeep,
        /// No user event has arrived during the quiet time.
        UserCoalesceQuiet => Upkeep,
        /// The next round of a diagnosis is due.
        Why => Serf,
    }
}

// `TimerKind` is closed. Newer timers are a broadcast wait with a number that no command reaches.
impl TimerKind {
    /// The next direct datagrams are due.
    pub(crate) const DIRECT_SEND: Self = Self::BroadcastWait(u64::MAX);
    /// Members that have not responded to our queries are asked again.
    pub(crate) const QUERY_RETRY: Self = Self::BroadcastWait(u64::MAX - 1);
    /// Cached responses to queries that are over are dropped.
    pub(crate) const RESPONSES_END: Self = Self::BroadcastWait(u64::MAX - 2);
    /// The next summary of our user events is due.
    pub(crate) const CATCH_UP: Self = Self::BroadcastWait(u64::MAX - 3);
    /// The next step of a run is due.
    pub(crate) const RUNS: Self = Self::BroadcastWait(u64::MAX - 4);
    /// Waiting user events are delivered, expired ones dropped, or missed ones reported.
    pub(crate) const EVENTS: Self = Self::BroadcastWait(u64::MAX - 5);

    /// Returns `true` if there can be many timers of this kind, each with its own number.
    pub(crate) const fn is_numbered(self) -> bool {
        matches!(
            self,
            Self::RelayNack(_)
                | Self::RelayEnd(_)
                | Self::Suspicion(_)
                | Self::Claim(_)
                | Self::Stream(_)
                | Self::BroadcastWait(_)
                | Self::QueryEnd(_)
        )
    }
}
