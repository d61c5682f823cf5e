//! A node's configuration: profiles, all settings and their validation.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};

pub use crate::api::settings::{Lifeguard, SerfConfig, SwimConfig};
use crate::api::settings::{Range, Tunable, Value};
use crate::base::limits;
use crate::base::scale::{SUSPICION_MULT_MAX, suspicion_min};
use crate::base::types::{GossipAddr, JoinTarget, Meta, Name, Tags, Versions};
use crate::wire::Encoding;
use crate::wire::keyring::Key;
use crate::wire::tags::{self, TagCosts};

/// Default timings for a kind of network.
// See protocol.md 1.2.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Profile {
    /// One site.
    Lan,
    /// Distant sites.
    Wan,
    /// One machine.
    Local,
}

impl Profile {
    /// All profiles.
    pub const ALL: [Self; 3] = [Self::Lan, Self::Wan, Self::Local];

    /// Returns the profile with that lower-case name.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "lan" => Some(Self::Lan),
            "wan" => Some(Self::Wan),
            "local" => Some(Self::Local),
            _ => None,
        }
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lan => "lan",
            Self::Wan => "wan",
            Self::Local => "local",
        })
    }
}

/// The gossip encoding to use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wire {
    /// Memberlist's encoding until every live member supports the native one.
    #[default]
    Auto,
    /// The native encoding only. Agents without support for it cannot be members.
    Native,
    /// Memberlist's encoding only, which HashiCorp's agents use. Native messages are rejected.
    Memberlist,
}

impl Wire {
    /// Returns `true` if a node with this choice refuses messages in `encoding`.
    #[doc(hidden)]
    pub fn refuses(self, encoding: Encoding) -> bool {
        self == Self::Memberlist && encoding == Encoding::Native
    }

    /// Returns the choice with that lower-case name.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "auto" => Some(Self::Auto),
            "native" => Some(Self::Native),
            "memberlist" => Some(Self::Memberlist),
            _ => None,
        }
    }
}

impl fmt::Display for Wire {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Auto => "auto",
            Self::Native => "native",
            Self::Memberlist => "memberlist",
        })
    }
}

/// The settings of a node. `Node::new` checks them with [`Config::validate`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Config {
    /// The node's name. It must be unique in the cluster.
    pub name: Name,
    /// The address that peers use to contact this node. Its port must not be 0. Behind NAT, or on a
    /// socket that listens on all addresses, it is not the address to which the driver has bound.
    pub advertise: GossipAddr,
    /// Whether datagrams are sent from the advertised address. If so, pings need no reply address.
    /// The default is `true`. Clear it if the socket is bound to another address, or to all.
    pub sends_from_advertise: bool,
    /// The initial tags. At most 512 bytes when encoded.
    pub tags: Tags,
    /// The protocol versions that this node announces.
    pub versions: Versions,
    /// The encryption keys, primary first. Without keys gossip is not encrypted.
    pub keys: Vec<Key>,
    /// The cluster label, at most 255 bytes. Nodes with different labels ignore each other. Empty
    /// means no label.
    pub label: Box<[u8]>,
    /// The gossip encoding to use.
    pub wire: Wire,
    /// Whether messages in memberlist's encoding are compressed. Only long streams and datagrams
    /// that become shorter are.
    pub compress: bool,
    /// Failure detection and gossip.
    pub swim: SwimConfig,
    /// Serf: intents, events and queries.
    pub serf: SerfConfig,
    /// Set by simulators. Allows keys together with a simulated seed.
    pub simulation: bool,
    /// Whether log records of level TRACE are emitted.
    pub trace: bool,
    /// Whether the highest incarnation in use is emitted as a record to store.
    // See U-04.
    pub persist: bool,
    // A `Config` that an earlier release has serialized ends here.
    /// Which user events and runs the node delivers, and how.
    #[serde(default, deserialize_with = "appended")]
    pub delivery: DeliveryConfig,
    /// The port on which the driver listens, if it differs from the advertised one. A join target
    /// without a port is tried there if the attempt at the advertised port fails.
    #[serde(default, deserialize_with = "appended")]
    pub bind_port: Option<u16>,
    /// Whether [measurements](crate::Output::Measurement) are emitted.
    #[serde(default, deserialize_with = "appended")]
    pub measure: bool,
    /// Set by an agent that is not part of another program, and so can keep its keys only in a keyring
    /// file. Without that file, `serf keys -rotate` then refuses to rotate, instead of only naming the node.
    #[serde(default, deserialize_with = "appended")]
    pub is_standalone: bool,
}

/// Reads a field that is missing at the end of older values. A binary format has no other sign of that
/// than an error.
fn appended<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    if from.is_human_readable() {
        return T::deserialize(from);
    }
    Ok(T::deserialize(from).unwrap_or_default())
}

/// Which user events and runs a node delivers, and what its driver does about them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryConfig {
    /// Whether user events from before the first contact with the cluster are delivered, even if
    /// that contact is no join. The default is `false`.
    pub replay: bool,
    /// Whether this node sends its own events and queries directly to each member, in addition to
    /// gossiping them. The default is `true`.
    pub direct_send: bool,
    /// Whether this node takes part in runs. The default is `true`.
    pub accept_runs: bool,
    /// Whether the driver starts handlers for runs, and so acts on [`Output::Run`](crate::Output::Run).
    /// The default is `false`: a run then arrives as an [`Event::Query`](crate::Event::Query), and the
    /// response is its result.
    pub run_handlers: bool,
    /// Whether the driver queues user events, and passes in
    /// [`Report::EventsHandled`](crate::Report::EventsHandled) when their handlers start. Before it starts
    /// one, it asks [`Node::needs_attempt`](crate::Node::needs_attempt), and its last input is
    /// [`Report::Exiting`](crate::Report::Exiting). The default is `false`: the snapshot then records an
    /// event at its delivery.
    pub reports_handled: bool,
}

impl Default for DeliveryConfig {
    fn default() -> Self {
        Self {
            replay: false,
            direct_send: true,
            accept_runs: true,
            run_handlers: false,
            reports_handled: false,
        }
    }
}

/// When a relay sends its nack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NackTiming {
    /// After this part of `min(probe_timeout, probe_interval - probe_timeout)`, so that it arrives
    /// in time. A nack that cannot arrive in time is not expected.
    // See U-01.
    Fitted {
        /// The part in thousandths. The default is 800.
        permille: u16,
    },
    /// After this part of `probe_timeout`. The nack is always expected, even if it cannot arrive in
    /// time. Upstream uses 1000.
    OfTimeout {
        /// The part in thousandths.
        permille: u16,
    },
}

/// Settings of the snapshot.
// See cli.md 3.9.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotConfig {
    /// Whether the snapshot's peers are contacted again even after a leave.
    pub rejoin_after_leave: bool,
}

/// The windows in which events are coalesced.
// See protocol.md 2.11.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coalesce {
    /// Maximum time that an event is delayed.
    pub period: Duration,
    /// Time without new events after which the window closes early.
    pub quiet: Duration,
}

impl Coalesce {
    /// The agent's defaults: 3 seconds and 1 second.
    pub const AGENT: Self = Self {
        period: Duration::from_secs(3),
        quiet: Duration::from_secs(1),
    };
}

/// Join targets that are contacted until one responds.
// See cli.md 3.7.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryJoin {
    /// The nodes to contact.
    pub targets: Vec<JoinTarget>,
    /// Time between two attempts.
    pub interval: Duration,
    /// Maximum number of repetitions after the first attempt. Zero means no limit.
    pub max: u32,
    /// Whether past user events of the cluster are delivered too.
    pub replay: bool,
}

impl Config {
    /// Makes the default configuration of `profile` for a node with that name and address.
    pub fn new(name: Name, advertise: GossipAddr, profile: Profile) -> Self {
        Self {
            name,
            advertise,
            sends_from_advertise: true,
            tags: Tags::new(),
            versions: Versions::CURRENT,
            keys: Vec::new(),
            label: Box::default(),
            wire: Wire::default(),
            compress: true,
            swim: SwimConfig::new(profile),
            serf: SerfConfig::new(profile),
            simulation: false,
            trace: false,
            persist: false,
            delivery: DeliveryConfig::default(),
            bind_port: None,
            measure: false,
            is_standalone: false,
        }
    }

    /// Encodes tags as the node's metadata.
    ///
    /// # Errors
    /// Fails if they are too long.
    pub fn encode_tags(&self, tags: &Tags) -> Result<Meta, TagCosts> {
        tags::encode_for(tags, self.versions, self.wire != Wire::Memberlist)
    }

    /// Checks every value against its range. The advertised address may still be unspecified, so
    /// that a program can check its settings before it knows the address.
    ///
    /// # Errors
    /// Returns the first value that is out of range.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.name.as_bytes().is_empty() || self.name.as_bytes().len() > limits::NAME_BYTES_MAX {
            return Err(ConfigError::Name {
                bytes: self.name.as_bytes().len(),
            });
        }
        self.name
            .check(self.serf.validate_names)
            .map_err(ConfigError::BadName)?;
        if self.advertise.port() == 0 {
            return Err(ConfigError::AdvertisePort);
        }
        if self.label.len() > limits::LABEL_BYTES_MAX {
            return Err(ConfigError::Label {
                bytes: self.label.len(),
            });
        }
        if self.keys.len() > limits::KEYS_MAX {
            return Err(ConfigError::Keys {
                keys: self.keys.len(),
            });
        }
        self.encode_tags(&self.tags).map_err(ConfigError::Tags)?;
        self.validate_protocol()
    }

    fn validate_protocol(&self) -> Result<(), ConfigError> {
        let Self { swim, serf, .. } = self;
        let (timeout, interval) = (swim.probe_timeout, swim.probe_interval);
        if timeout >= interval {
            return Err(ConfigError::ProbeTimeout { timeout, interval });
        }
        // This limit has upstream's text.
        if serf.user_event_bytes > limits::USER_EVENT_BYTES_MAX {
            return Err(ConfigError::UserEventBytes);
        }
        if swim.lifeguard.confirmations_needed.is_none() {
            let value = Value::Number(swim.suspicion_mult.into());
            Range::Within(1, SUSPICION_MULT_MAX).check("suspicion_mult", value)?;
        }
        Tunable::all().try_for_each(|tunable| tunable.check(swim, serf))?;
        if let Some(coalesce) = serf.coalesce {
            Range::Positive.check("coalesce.period", Value::Time(coalesce.period))?;
            Range::Positive.check("coalesce.quiet", Value::Time(coalesce.quiet))?;
        }
        if let Some(retry) = &serf.retry_join {
            Range::Positive.check("retry_join.interval", Value::Time(retry.interval))?;
            let targets = Value::Number(retry.targets.len() as u64);
            Range::Within(1, limits::JOIN_TARGETS_MAX).check("retry_join.targets", targets)?;
        }
        Ok(())
    }
}

impl SwimConfig {
    /// Returns the minimum and the maximum time that a suspicion lasts in a cluster of `members`:
    /// [`suspicion_min`], and `suspicion_max_mult` times that.
    #[doc(hidden)]
    pub fn suspicion_times(&self, members: u64) -> (Duration, Duration) {
        let min = suspicion_min(self.suspicion_mult, members, self.probe_interval);
        (min, min.saturating_mul(self.suspicion_max_mult))
    }

    /// Returns the maximum bytes of a gossip packet that has only one message. By default that is
    /// all that Serf gossips, because its agents may get the message in no other way.
    #[doc(hidden)]
    pub const fn lone_packet_bytes(&self) -> usize {
        if self.packet_bytes == limits::PACKET_BYTES {
            limits::SERF_PACKET_BYTES
        } else {
            self.packet_bytes
        }
    }
}

impl Lifeguard {
    /// This implementation's defaults.
    pub const OURS: Self = Self::new(Profile::Lan);

    /// Upstream's behaviour, including its defects.
    // See protocol.md 1.5, 3.2.
    pub const UPSTREAM: Self = Self {
        nacks: NackTiming::OfTimeout { permille: 1000 },
        hearsay_confirms: true,
        confirmation_copies: false,
        ask_first: false,
        ..Self::OURS
    };
}

impl SerfConfig {
    /// Returns `true` if there is a snapshot that a leave does not clear.
    #[doc(hidden)]
    pub fn rejoins_after_leave(&self) -> bool {
        self.snapshot.is_some_and(|it| it.rejoin_after_leave)
    }
}

impl Default for SerfConfig {
    fn default() -> Self {
        Self::new(Profile::Lan)
    }
}

/// The reason why a configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The name is empty or too long.
    #[error(
        "node name of {bytes} bytes: it must have 1 to {} bytes",
        limits::NAME_BYTES_MAX
    )]
    Name {
        /// Its length in bytes.
        bytes: usize,
    },
    /// The name has a control character, or violates the rule of `validate_names`.
    #[error("{0}")]
    BadName(crate::base::types::NameError),
    /// The advertised port is 0.
    #[error("advertised port is 0: peers could not reach it")]
    AdvertisePort,
    /// The advertised address is unspecified, such as `0.0.0.0`.
    #[error("advertised address is unspecified: peers need an address of this host")]
    AdvertiseUnspecified,
    /// The label is too long.
    #[error(
        "label of {bytes} bytes: it must have at most {}",
        limits::LABEL_BYTES_MAX
    )]
    Label {
        /// Its length in bytes.
        bytes: usize,
    },
    /// There are too many keys.
    #[error("{keys} keys: a ring holds at most {}", limits::KEYS_MAX)]
    Keys {
        /// Their number.
        keys: usize,
    },
    /// The encoded tags are too long.
    #[error("{0}")]
    Tags(TagCosts),
    /// The probe timeout leaves no time for the indirect pings.
    #[error("probe timeout {timeout:?} must be below the probe interval {interval:?}")]
    ProbeTimeout {
        /// The timeout.
        timeout: Duration,
        /// The interval.
        interval: Duration,
    },
    /// A duration must not be zero.
    #[error("{what} must not be zero")]
    Zero {
        /// The setting.
        what: &'static str,
    },
    /// A duration is too long.
    #[error("{what} of {value:?} is too long: at most {:?}", limits::DURATION_MAX)]
    TooLong {
        /// The setting.
        what: &'static str,
        /// Its value.
        value: Duration,
    },
    /// A number is out of range.
    #[error("{what} is {value}, must be {min} to {max}")]
    Range {
        /// The setting.
        what: &'static str,
        /// Its value.
        value: u64,
        /// The smallest valid value.
        min: u64,
        /// The largest valid value.
        max: u64,
    },
    /// The limit for user events is too high.
    #[error(
        "user event size limit exceeds limit of {} bytes",
        limits::USER_EVENT_BYTES_MAX
    )]
    UserEventBytes,
    /// A simulator's seed was given together with keys.
    #[error("a simulated seed with keys: its nonces can be guessed")]
    SimulatedSeedWithKeys,
}
