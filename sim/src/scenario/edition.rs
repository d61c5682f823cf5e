//! The editions of the simulator's model.
//!
//! Users keep snapshots and digests in their repositories, so a correction of the model must not
//! change the result of an existing scenario. A scenario opts in with `edition` in `[run]`.
//!
//! Invariants:
//! - The values of a released edition never change.
//! - This table has all differences. Other code reads its values, and never tests the number.
//!
//! The times of edition 2 are those of the agent, which a snapshot test must not have to build.
//! `dev/conformance/` compares their effects with real agents.

use std::time::Duration;

use villein_core::{Coalesce, Wire};

/// The values in which the editions differ.
#[derive(Debug)]
pub(crate) struct Edition {
    pub(crate) number: u32,

    /// The defaults of three settings of a node.
    pub(crate) wire: Wire,
    pub(crate) coalesce: Option<Coalesce>,
    pub(crate) persist: bool,
    /// The default limits of handlers. With `None`, there is no queue, and the core is not told about
    /// the progress of queries and user events.
    pub(crate) concurrency: Option<Concurrency>,
    /// Whether `agent_config` also decides joins, keys, `stop` and the profile of each node, and is
    /// refused if real agents could not work with it.
    pub(crate) obeys_agent_config: bool,

    /// Whether an agent that listens on all addresses chooses one. It then needs an interface at its
    /// start, and asks for its acks at that address.
    pub(crate) chooses_address: bool,
    /// With `None`, an agent follows its host at once.
    pub(crate) address_scans: Option<AddressScans>,
    /// With `None`, a process exits as soon as its stop or leave has a reply.
    pub(crate) shutdown: Option<ShutdownLimits>,
    /// After a stall of this length, what starts a timeout follows the due timers. With `None`, all
    /// waiting inputs precede them.
    pub(crate) stall_min: Option<Duration>,

    /// An input is stamped up to this much late. A real one never ties with a timer, as steps that are
    /// a second apart would with the quiet period of coalescing. So each tie can go either way.
    pub(crate) input_jitter: Option<Duration>,
    /// The nodes of one step send its events or queries up to this far apart, as real ones would.
    pub(crate) sender_skew: Option<Duration>,
    /// The greatest age of a cluster that starts as "joined". With `None`, it has just formed.
    pub(crate) cluster_age_max: Option<Duration>,
    /// The times between the retransmissions of a TCP handshake, in milliseconds.
    pub(crate) handshake_timeouts: &'static [u64],
    /// Whether those retransmissions end when the client gives up.
    pub(crate) close_ends_handshake: bool,
    /// Whether a host reaches its own address while its interface is down.
    pub(crate) has_loopback: bool,
    /// Whether HashiCorp's agent keeps its table of coalesced member events, and so repeats updates.
    /// User events then have a window of their own.
    pub(crate) serf_repeats_updates: bool,

    /// Whether snapshots name the keys of a list, and those in which the nodes differ at the end.
    pub(crate) names_keys: bool,
    /// Whether the folded timeline shows the reply to a query as a snapshot does.
    pub(crate) groups_answers: bool,
    /// The length above which snapshots shorten a payload or the value of a tag, in characters.
    pub(crate) value_chars_max: usize,
}

/// The numbers of handlers that an agent runs at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Concurrency {
    /// The agent's `event_handler_concurrency`.
    pub events: usize,
    /// Its `run_concurrency`. With 0, runs wait among the events.
    pub runs: usize,
}

impl Concurrency {
    /// The default of Villein's agent, and all that HashiCorp's can do.
    pub(crate) const ONE_AT_A_TIME: Self = Self { events: 1, runs: 0 };
}

/// The times between two scans of `runtime-mio/src/driver/own_address/`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AddressScans {
    pub(crate) interval: Duration,
    /// While the announced address is missing.
    pub(crate) confirm_interval: Duration,
}

/// The longest waits of `runtime-mio/src/driver/shutdown.rs`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShutdownLimits {
    /// For the last handlers after a leave.
    pub(crate) handlers: Duration,
    /// For the accepted user events to be sent.
    pub(crate) events: Duration,
}

/// All editions in order. The first is the default.
pub(crate) static EDITIONS: [Edition; 2] = [
    Edition {
        number: 1,
        wire: Wire::Native,
        coalesce: None,
        persist: true,
        concurrency: None,
        obeys_agent_config: false,
        chooses_address: false,
        address_scans: None,
        shutdown: None,
        stall_min: None,
        input_jitter: None,
        sender_skew: None,
        cluster_age_max: None,
        handshake_timeouts: &[200, 400, 800, 1_600, 3_200, 6_400, 12_800],
        close_ends_handshake: false,
        has_loopback: false,
        serf_repeats_updates: false,
        names_keys: false,
        groups_answers: false,
        value_chars_max: usize::MAX,
    },
    Edition {
        number: 2,
        wire: Wire::Auto,
        coalesce: Some(Coalesce::AGENT),
        persist: false,
        concurrency: Some(Concurrency::ONE_AT_A_TIME),
        obeys_agent_config: true,
        chooses_address: true,
        address_scans: Some(AddressScans {
            interval: Duration::from_secs(15),
            confirm_interval: Duration::from_secs(5),
        }),
        shutdown: Some(ShutdownLimits {
            handlers: Duration::from_secs(5),
            events: Duration::from_secs(2),
        }),
        stall_min: Some(Duration::from_millis(100)),
        input_jitter: Some(Duration::from_micros(1)),
        sender_skew: Some(Duration::from_millis(1)),
        cluster_age_max: Some(Duration::from_secs(60)),
        // Those of Linux since 6.5. Older kernels omit the attempts after 2, 4 and 5 s.
        handshake_timeouts: &[
            1_000, 1_000, 1_000, 1_000, 1_000, 2_000, 4_000, 8_000, 16_000, 32_000,
        ],
        close_ends_handshake: true,
        has_loopback: true,
        serf_repeats_updates: true,
        names_keys: true,
        groups_answers: true,
        value_chars_max: 64,
    },
];
