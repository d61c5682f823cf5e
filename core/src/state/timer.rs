//! The list of the core's timers.
//!
//! Drivers see a timer as a [`TimerKind`], which is a released enum and cannot get new variants. So
//! the core has its own enum, and converts it only when it reports a deadline.

use serde::{Deserialize, Serialize};

use crate::api::deadline::{Activity, TimerKind};
use crate::api::io::StreamId;
use crate::base::types::{SeqNo, Slot};

/// Defines [`Timer`], and one enum per layer, so that the compiler checks that each layer handles
/// all of its timers.
macro_rules! timers {
    ($($layer:ident($layer_enum:ident) {
        $($(#[$doc:meta])* $name:ident $(($number:ident: $type:ty))? => $kind:ident $(($value:expr))?,)*
    })*) => {
        /// A timer. Each value has at most one deadline at a time.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub(crate) enum Timer {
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
            /// Returns the name under which drivers see the timer.
            pub(crate) const fn kind(self) -> TimerKind {
                match self {
                    $($(Self::$name $(($number))? => TimerKind::$kind $(($value))?,)*)*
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

// Each row is `Timer => TimerKind`. Timers with the same name on both sides are documented at
// `TimerKind`. The others are reported as `BroadcastWait`. The number in that variant normally
// identifies a waiting command, so these timers use numbers that are too high for any command.
timers! {
    Swim(SwimTimer) {
        ProbeTick => ProbeTick,
        ProbeTimeout => ProbeTimeout,
        ProbeDeadline => ProbeDeadline,
        RelayNack(seq: SeqNo) => RelayNack(seq),
        RelayEnd(seq: SeqNo) => RelayEnd(seq),
        Suspicion(slot: Slot) => Suspicion(slot),
        Claim(slot: Slot) => Claim(slot),
        Gossip => Gossip,
        PushPull => PushPull,
        Stream(id: StreamId) => Stream(id),
        /// A client's pings are repeated over TCP, or time out.
        OnDemandPings => BroadcastWait(u64::MAX - 6),
        /// No member has answered for a while, so several are pinged.
        Silence => BroadcastWait(u64::MAX - 7),
    }
    Serf(SerfTimer) {
        Reap => Reap,
        Reconnect => Reconnect,
        RetryJoin => RetryJoin,
        Leave => Leave,
        BroadcastWait(number: u64) => BroadcastWait(number),
        LeavingCheck => LeavingCheck,
        CoalescePeriod => CoalescePeriod,
        CoalesceQuiet => CoalesceQuiet,
        QueueCheck => QueueCheck,
        QueryEnd(number: u64) => QueryEnd(number),
        KeyRetry => KeyRetry,
        Prune => Prune,
        SnapshotClocks => SnapshotClocks,
        SnapshotRetry => SnapshotRetry,
        SnapshotJoin => SnapshotJoin,
        UserCoalescePeriod => UserCoalescePeriod,
        UserCoalesceQuiet => UserCoalesceQuiet,
        Why => Why,
        /// The next datagrams of a direct send are due.
        DirectSend => BroadcastWait(u64::MAX),
        /// Members that have not responded to our queries are asked again.
        QueryRetry => BroadcastWait(u64::MAX - 1),
        /// The cached responses to expired queries are dropped.
        ResponsesEnd => BroadcastWait(u64::MAX - 2),
        /// The next summary of our user events is due.
        CatchUp => BroadcastWait(u64::MAX - 3),
        /// The next step of a run is due.
        Runs => BroadcastWait(u64::MAX - 4),
        /// Waiting user events are delivered, expired ones dropped, or missed ones reported.
        Events => BroadcastWait(u64::MAX - 5),
        /// A retry-join stops waiting for the acks of its addresses, or pings them again.
        JoinPings => BroadcastWait(u64::MAX - 8),
        /// The next members are asked for their release.
        Releases => BroadcastWait(u64::MAX - 10),
        /// The askers for which datagrams wait are pinged again.
        UnprovenAskers => BroadcastWait(u64::MAX - 11),
    }
    Node(NodeTimer) {
        /// The next answer to a push/pull may be sent.
        PushPullTurn => BroadcastWait(u64::MAX - 9),
    }
}

impl Timer {
    /// Returns the timer's [`Activity`]. While the driver stalls that activity, the timer does not
    /// fire.
    pub(crate) const fn activity(self) -> Activity {
        self.kind().activity()
    }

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
