//! The part of a checkpoint that every release reads.
//!
//! The encoding of these types must never change. So a type in them that gets a new field or variant
//! needs a copy of its old form here, like [`Config`]. The frozen checkpoints of each release test that.
//!
//! When another release restores a checkpoint, any state that is not stored here starts afresh. To
//! keep more, append another struct after the last one. An earlier release ignores the extra bytes.
//! A later release uses defaults if a checkpoint lacks the struct.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::config::{Config, DeliveryConfig, SerfConfig, SwimConfig, Wire};
use crate::api::event::{MemberEventKind, MemberInfo};
use crate::base::lamport::LamportTime;
use crate::base::time::Time;
use crate::base::types::{GossipAddr, Incarnation, Name, QueryId, Tags, Versions};
use crate::wire::keyring::Key;
use crate::wire::{SwimState, UserEvent};

/// The state that a node keeps when another release restores its checkpoint.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StableState {
    pub(crate) config: StableConfig,
    pub(crate) now: Time,
    /// The keys, primary first, each with the number of messages encrypted with it.
    pub(crate) keys: Vec<(Key, u64)>,
    pub(crate) incarnation: Incarnation,
    /// Set once a leave has begun.
    pub(crate) has_left: bool,
    pub(crate) member_clock: LamportTime,
    /// All entries of the member table, including this node. Empty before the first input.
    pub(crate) members: Vec<StableMember>,
    pub(crate) serf: StableSerf,
}

/// The fields that a [`Config`] has had in all releases. The others are appended to the state.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StableConfig(#[serde(with = "FirstFields")] pub(crate) Config);

#[derive(Serialize, Deserialize)]
#[serde(remote = "Config")]
struct FirstFields {
    name: Name,
    advertise: GossipAddr,
    sends_from_advertise: bool,
    tags: Tags,
    versions: Versions,
    keys: Vec<Key>,
    label: Box<[u8]>,
    wire: Wire,
    compress: bool,
    swim: SwimConfig,
    serf: SerfConfig,
    simulation: bool,
    trace: bool,
    persist: bool,
    #[serde(skip)]
    delivery: DeliveryConfig,
    #[serde(skip)]
    bind_port: Option<u16>,
    #[serde(skip)]
    measure: bool,
    #[serde(skip)]
    is_standalone: bool,
}

/// An entry of the member table.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StableMember {
    pub(crate) info: MemberInfo,
    pub(crate) incarnation: Incarnation,
    pub(crate) state: Option<SwimState>,
    pub(crate) state_since: Time,
    pub(crate) status_ltime: LamportTime,
    pub(crate) status_since: Time,
    pub(crate) last_event: Option<MemberEventKind>,
    pub(crate) is_proven: bool,
}

/// The state of the Serf layer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StableSerf {
    /// Member events that wait in a coalescing window.
    pub(crate) held_members: Vec<(MemberEventKind, MemberInfo)>,
    /// Set once a retry-join target has responded.
    pub(crate) has_joined: bool,
    /// Former members, and whether each was last known as alive.
    pub(crate) former: Vec<(Name, GossipAddr, bool)>,
    pub(crate) events: StableSeen<StableEvent>,
    /// User events that wait in a coalescing window.
    pub(crate) held_events: Vec<UserEvent>,
    pub(crate) queries: StableSeen<QueryId>,
}

/// Name and payload of a user event.
pub(crate) type StableEvent = (Box<[u8]>, Box<[u8]>);

/// The user events or queries that must not be delivered again.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StableSeen<T> {
    pub(crate) clock: LamportTime,
    /// Items with an earlier Lamport time are rejected.
    pub(crate) min: LamportTime,
    pub(crate) items: Vec<(LamportTime, T)>,
}

/// Delivery options and state, stored after [`StableState`]. Absent in checkpoints of 0.1.0.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StableDelivery {
    pub(crate) replay: bool,
    pub(crate) direct_send: bool,
    pub(crate) accept_runs: bool,
    pub(crate) run_handlers: bool,
    /// Set after the first push/pull with another member.
    pub(crate) has_contact: bool,
}

/// Join options, stored after [`StableDelivery`]. Absent in checkpoints of 0.2.0 and earlier.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StableJoins {
    pub(crate) bind_port: Option<u16>,
}

/// What the node has for agents that start, stored after [`StableJoins`]. Absent in checkpoints of
/// 0.2.1 and earlier.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct StablePast {
    /// Each removed member with the Lamport time of its removal, and whether that was a prune.
    pub(crate) removals: Vec<(Name, LamportTime, bool)>,
    /// Each inherited member with the age of its failure at that time, and the informant.
    pub(crate) inherited: Vec<(Name, Duration, Name)>,
}

/// Stored after [`StablePast`]. Absent in checkpoints of 0.2.2 and earlier.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct StableExpiries {
    /// The former members that had the tag `forget_after`, and when they expire.
    pub(crate) former: Vec<(Name, Time)>,
}

/// Settings that describe the driver, stored after [`StableExpiries`]. Absent in checkpoints of 0.2.7 and
/// earlier.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct StableDriver {
    pub(crate) reports_handled: bool,
    pub(crate) measure: bool,
    pub(crate) is_standalone: bool,
}
