//! The table of the protocol's settings.
//!
//! A row has the form `name: Type = [default], range, in gossip;`. There is one default, or
//! `[lan, wan, local]`. The first line of its comment is the help text. From the row come the field,
//! its range check, the key in `config = { … }` of scenarios and in `--set`, and a line of
//! sim/SCENARIOS.md. Fields under `other` get none of this.
//!
//! A row ends with `only villein` if HashiCorp's programs have no such setting.
//!
//! With `in gossip`, a time or number is also a key of the object `gossip` in an agent's files. There
//! zero means "not set", and a negative time means zero. Any other key needs a row in the daemon's
//! table of settings.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::Range::{Any, Positive, Within};
use super::{Field, Tunable};
use crate::api::config::{Coalesce, NackTiming, Profile, RetryJoin, SnapshotConfig};
use crate::base::limits;
use crate::base::scale::CONFIRMATIONS_MAX;

/// Declares a struct, its defaults, and a [`Tunable`] for each row. The closure finds the struct.
macro_rules! tunables {
    (
        #[doc = $about:literal]
        $struct:ident = |$swim:pat_param, $serf:pat_param| $place:expr;
        rows { $(
            #[doc = $help:literal] $(#[doc = $more:literal])*
            $name:ident: $type:ty = [$($default:expr),+], $range:expr $(, in $object:ident)? $(, only $program:ident)?;
        )* }
        other($profile:ident) { $($(#[doc = $doc:literal])* $other:ident: $other_type:ty = $value:expr;)* }
    ) => {
        #[doc = $about]
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub struct $struct {
            $(#[doc = $help] $(#[doc = $more])* pub $name: $type,)*
            $($(#[doc = $doc])* pub $other: $other_type,)*
        }

        impl $struct {
            pub(super) const ROWS: &[Tunable] = &[$(Tunable {
                name: stringify!($name),
                help: $help.trim_ascii(),
                range: $range,
                key: concat!($(stringify!($object), "_", stringify!($name))?),
                is_own: !stringify!($($program)?).is_empty(),
                get: |$swim, $serf| $place.$name.value(),
                set: |$swim, $serf, number| $place.$name = Field::from_number(number),
            }),*];

            /// Returns the defaults of `profile`.
            pub const fn new($profile: Profile) -> Self {
                Self {
                    $($name: of_profile($profile, [$($default),+]),)*
                    $($other: $value,)*
                }
            }
        }
    };
}

tunables! {
    /// Settings of failure detection and gossip.
    // See protocol.md 1.2.
    SwimConfig = |swim, _| swim;
    rows {
        /// Time between probes.
        probe_interval: Duration = [secs(1), secs(5), secs(1)], Positive, in gossip;
        /// Time to wait for an ack before probing indirectly.
        /// Must be shorter than `probe_interval`. At most half of it is recommended.
        // See U-02.
        probe_timeout: Duration = [millis(500), secs(3), millis(200)], Positive, in gossip;
        /// Number of members asked to probe indirectly.
        indirect_checks: u32 = [3, 3, 1], Within(0, 64), in gossip;
        /// Multiplier for the suspicion timeout.
        /// Its minimum is `suspicion_mult * max(1, log10(n)) * probe_interval`.
        suspicion_mult: u32 = [4, 6, 3], Within(1, 64), in gossip;
        /// Ratio of the longest suspicion timeout to the shortest.
        suspicion_max_mult: u32 = [6], Within(1, 64), in gossip;
        /// Time between gossip rounds.
        gossip_interval: Duration = [millis(200), millis(500), millis(100)], Positive, in gossip;
        /// Number of members that each round of gossip goes to.
        gossip_nodes: u32 = [3, 4, 3], Within(0, 64), in gossip;
        /// Time during which a failed member still receives gossip.
        /// It is not forgotten earlier.
        gossip_to_dead: Duration = [secs(30), secs(60), secs(15)], Any, in gossip;
        /// Multiplier for the number of times that each message is gossiped.
        /// Each node sends it `retransmit_mult * ceil(log10(n + 1))` times.
        retransmit_mult: u32 = [4, 4, 2], Within(1, 64), in gossip;
        /// Time between push/pulls, which exchange the whole member list.
        /// It grows in clusters of more than 32 members. Zero disables these push/pulls.
        push_pull_interval: Duration = [secs(30), secs(60), secs(15)], Any, in gossip;
        /// Time after which another host may take the name of a failed member.
        /// Zero disables this.
        dead_reclaim: Duration = [Duration::ZERO], Any, in gossip;
        /// Minimum time before a killed process is reported, if its host refuses connections.
        /// Zero disables this. A process that restarts within this time and one more probe interval
        /// is not reported. It is longer in `local` than in `lan`, because probes end earlier there.
        refused_grace: Duration = [millis(900), millis(4_500), millis(1_500)], Any, only villein;
        /// Time for an exchange over TCP. A large push/pull gets more while it makes progress.
        stream_timeout: Duration = [secs(10), secs(30), secs(1)], Positive;
        /// Whether a ping over TCP is sent in parallel with the indirect probes.
        stream_ping: bool = [true], Any;
        /// Time during which the last incarnation of a forgotten member is remembered.
        // See U-05.
        tombstone: Duration = [DAY], Any, only villein;
        /// Maximum bytes that this node packs into a datagram.
        /// With the default, a longer message is gossiped alone in up to 1,400 bytes, as in Serf.
        /// Setting it to 1200 is the same as the default, so use 1199 for a strict limit.
        packet_bytes: usize = [limits::PACKET_BYTES], Within(512, limits::DATAGRAM_BYTES_MAX - 1024);
    }
    other(profile) {
        /// Options of the Lifeguard extensions.
        lifeguard: Lifeguard = Lifeguard::new(profile);
    }
}

tunables! {
    /// Options of the Lifeguard extensions, as varied in its experiments.
    // See protocol.md 4.6.
    Lifeguard = |swim, _| swim.lifeguard;
    rows {
        /// Whether the local health score scales the probe interval. If not, the score stays at 0.
        awareness: bool = [true], Any, only villein;
        /// Upper bound of the health score, exclusive.
        awareness_max: u8 = [8], Within(1, 64);
        /// Whether the health score also scales the direct ping's timeout, as in the paper.
        scale_timeout: bool = [false], Any, only villein;
        /// Whether suspicion timeouts start at the maximum and shrink with each confirmation.
        confirmations: bool = [true], Any, only villein;
        /// Confirmations that shorten a suspicion to its minimum; `suspicion_mult - 2` if unset.
        confirmations_needed: Option<u8> = [None], Within(0, CONFIRMATIONS_MAX as usize), only villein;
        /// Whether a ping to a suspect also contains the suspicion, so that it can refute it.
        buddy: bool = [true], Any, only villein;
        /// Whether a suspicion received in a push/pull counts as a separate confirmation.
        /// It does in upstream.
        // See U-06.
        hearsay_confirms: bool = [false], Any, only villein;
        /// Whether suspicions of one member by different accusers are queued separately.
        // See U-11.
        confirmation_copies: bool = [true], Any, only villein;
        /// Whether a member is pinged before it is marked as dead, and before its name moves.
        ask_first: bool = [true], Any, only villein;
    }
    other(profile) {
        /// When relays send nacks, and whether late ones are expected.
        // See U-01.
        nacks: NackTiming = NackTiming::Fitted { permille: 800 };
    }
}

tunables! {
    /// Settings of Serf.
    // See protocol.md 2.15.
    SerfConfig = |_, serf| serf;
    rows {
        /// Maximum time to announce a leave or changed tags.
        /// It also applies to a force-leave.
        broadcast_timeout: Duration = [secs(5)], Positive;
        /// Time during which a node that has left still responds, so that its leave can spread.
        leave_propagate_delay: Duration = [secs(1)], Any;
        /// Time between two searches for members that can be forgotten.
        reap_interval: Duration = [secs(15)], Positive;
        /// Time between attempts to reconnect to failed members.
        /// Zero disables them.
        reconnect_interval: Duration = [secs(30)], Any;
        /// Time after which failed members are forgotten.
        reconnect_timeout: Duration = [DAY], Any;
        /// Time after which members that have left are forgotten.
        tombstone_timeout: Duration = [DAY], Any;
        /// Time after which a buffered intent about an unknown member is dropped.
        recent_intent_timeout: Duration = [secs(300)], Any;
        /// Time between two checks of the queue lengths.
        queue_check_interval: Duration = [secs(30)], Positive;
        /// Maximum size of a user event in bytes.
        /// It applies to those that this node sends: to name and payload, and to the encoded event.
        user_event_bytes: usize = [512], Within(0, limits::USER_EVENT_BYTES_MAX);
        /// Maximum size of an encoded query in bytes.
        /// It applies to those that this node sends.
        query_bytes: usize = [1_024], Within(1, limits::QUERY_BYTES_MAX);
        /// Maximum size of an encoded query response in bytes.
        /// It applies to those that this node sends. Above 65,000, only the payload counts.
        query_response_bytes: usize = [1_024], Within(1, limits::RESPONSE_BYTES_MAX);
        /// Multiplier for the default query timeout.
        /// That is `query_timeout_mult * max(1, ceil(log10(n + 1))) * gossip_interval`.
        query_timeout_mult: u32 = [16], Within(1, 1_024);
        /// Whether the members vote when another node claims this node's name.
        /// The node that loses shuts down.
        resolve_conflicts: bool = [true], Any;
        /// Whether other members may change and list this node's keys.
        key_queries: bool = [true], Any, only villein;
        /// Whether acks carry network coordinates, which estimate round-trip times.
        coordinates: bool = [true], Any;
        /// Whether the names of all members must consist of letters, digits, dots and hyphens.
        validate_names: bool = [false], Any;
    }
    other(profile) {
        /// Windows in which member events, and user events that allow it, are coalesced. `None`
        /// emits each event immediately.
        coalesce: Option<Coalesce> = None;
        /// Nodes to contact at the start until one responds, and whenever none of them is alive.
        retry_join: Option<RetryJoin> = None;
        /// Whether snapshot lines are emitted for storage, and how a snapshot is used.
        snapshot: Option<SnapshotConfig> = None;
        /// Whether changes of the keys are emitted for storage.
        keyring_file: bool = false;
        /// Whether changes of the tags are emitted for storage.
        tags_file: bool = false;
    }
}

const DAY: Duration = Duration::from_hours(24);

const fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Returns the only default, or that of the profile.
const fn of_profile<T: Copy, const N: usize>(profile: Profile, defaults: [T; N]) -> T {
    const { assert!(N == 1 || N == 3, "write one default, or [lan, wan, local]") };
    defaults[profile as usize % N]
}
