//! The list of the core's timers.

use serde::{Deserialize, Serialize};

use crate::api::activity::Activity;
use crate::api::io::StreamId;
use crate::base::types::{SeqNo, Slot};

/// Defines [`Timer`], and one enum per layer, so that the compiler checks that each layer handles
/// all of its timers.
macro_rules! timers {
    ($($layer:ident($layer_enum:ident) {
        $($(#[$doc:meta])* $name:ident $(($number:ident: $type:ty))? => $activity:ident,)*
    })*) => {
        /// A timer. Each value has at most one deadline at a time.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Timer {
            $($($(#[$doc])* $name $(($type))?,)*)*
        }

        $(#[derive(Clone, Copy)]
        pub(crate) enum $layer_enum {
            $($name $(($type))?,)*
        })*

        /// A timer and the layer that handles it.
        pub(crate) enum LayerTimer {
            $($layer($layer_enum),)*
        }

        impl Timer {
            /// Returns the timer's [`Activity`]. While the driver stalls that activity, the timer does not
            /// fire.
            pub(crate) const fn activity(self) -> Activity {
                match self {
                    $($(Self::$name { .. } => Activity::$activity,)*)*
                }
            }

            pub(crate) const fn with_layer(self) -> LayerTimer {
                match self {
                    $($(Self::$name $(($number))? => LayerTimer::$layer($layer_enum::$name $(($number))?),)*)*
                }
            }
        }
    };
}

// Each row is `Timer => Activity`.
timers! {
    Swim(SwimTimer) {
        /// The next probe is due.
        ProbeTick => Probe,
        /// The direct ping of the running probe has timed out.
        ProbeTimeout => Probe,
        /// The running probe ends.
        ProbeDeadline => Probe,
        /// As a relay, we send a nack if our ping with this number has not been answered.
        RelayNack(seq: SeqNo) => Nack,
        /// As a relay, we stop waiting for the ack of our ping with this number.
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
        /// A client's pings are repeated over TCP, or time out.
        OnDemandPings => Serf,
        /// No member has answered for a while, so several are pinged.
        Silence => Serf,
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
        /// The next datagrams of a direct send are due.
        DirectSend => Serf,
        /// Members that have not responded to our queries are asked again.
        QueryRetry => Serf,
        /// The cached responses to expired queries are dropped.
        ResponsesEnd => Serf,
        /// The next summary of our user events is due.
        CatchUp => Serf,
        /// The next step of a run is due.
        Runs => Serf,
        /// Waiting user events are delivered, expired ones dropped, or missed ones reported.
        Events => Serf,
        /// A retry-join stops waiting for the acks of its addresses, or pings them again.
        JoinPings => Serf,
        /// The next members are asked for their release.
        Releases => Serf,
        /// The askers for which datagrams wait are pinged again.
        UnprovenAskers => Serf,
        /// A leave or a stop ends its wait for user events.
        Ending => Upkeep,
    }
    Node(NodeTimer) {
        /// The next answer to a push/pull may be sent.
        PushPullTurn => Serf,
        /// The driver owes the answer to a lookup or a write for too long.
        Answers => Upkeep,
    }
}

impl Timer {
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
