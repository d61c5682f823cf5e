//! One entry of the member table.

use alloc::sync::Arc;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::api::event::{MemberEventKind, MemberInfo, Status};
use crate::base::identity::Identity;
use crate::base::lamport::LamportTime;
use crate::base::time::Time;
use crate::base::types::{Incarnation, Name};
use crate::wire::tags::shows_native;
use crate::wire::{Accused, Alive, SwimState};

/// The state of one member in both layers. A simulation of 10,000 nodes has 10^8 of them, so data
/// that few members have belongs elsewhere.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Member {
    /// The data of its last accepted alive message. Changed by `Table::set_identity`.
    pub(crate) identity: Arc<Identity>,
    /// When `state` last changed.
    pub(crate) state_since: Time,
    /// Lamport time of the last applied intent. A forgotten member has one only if it was pruned.
    pub(crate) status_ltime: LamportTime,
    /// When `status` last changed.
    pub(crate) status_since: Time,
    /// The highest known incarnation.
    pub(crate) incarnation: Incarnation,
    /// Index in the list of its state.
    pub(super) listed_at: u32,
    /// State in the failure detector. `None` means that the member is forgotten and only its
    /// incarnation is remembered (U-05).
    pub(super) state: Option<SwimState>,
    /// Status in Serf.
    pub(crate) status: Status,
    /// The last event that was emitted about it.
    pub(crate) last_event: Option<MemberEventKind>,
    /// Whether it supports the native encoding, according to its metadata or later messages.
    pub(super) native: bool,
    /// Whether its metadata announces support for the native encoding.
    pub(super) announces_native: bool,
    /// Whether enough members have confirmed the suspicion, so that further ones change nothing.
    pub(crate) enough_accusers: bool,
    /// Whether a connection or a ping has shown that a member is at its address. Anybody can invent
    /// a member. Changed by `Table::prove` and `Table::set_identity`.
    pub(crate) is_proven: bool,
    /// Number of probes in a row whose direct ping it did not answer. Changed by
    /// `Table::count_ping`.
    pub(crate) unanswered: u8,
}

const _: () = assert!(
    size_of::<Option<Member>>() == 48,
    "a member entry must stay small"
);

impl Member {
    /// Creates an entry in the state "forgotten".
    pub(super) fn new(identity: Arc<Identity>, now: Time) -> Self {
        let native = shows_native(&identity.meta);
        Self {
            identity,
            state_since: now,
            status_ltime: LamportTime::default(),
            status_since: now,
            incarnation: Incarnation::default(),
            listed_at: 0,
            state: None,
            status: Status::None,
            last_event: None,
            native,
            announces_native: native,
            enough_accusers: false,
            is_proven: false,
            unanswered: 0,
        }
    }

    /// Returns the entry as an alive message.
    pub(crate) fn alive(&self) -> Alive {
        Alive::of(&self.identity, self.incarnation)
    }

    /// Returns an accusation of the member's current incarnation.
    pub(crate) fn accused_by(&self, from: &Name) -> Accused {
        Accused {
            node: self.name().clone(),
            incarnation: self.incarnation,
            from: from.clone(),
        }
    }

    /// Returns the address to which packets for the member are sent.
    pub(crate) fn socket_addr(&self) -> SocketAddr {
        self.identity.addr.socket_addr()
    }

    /// Returns `true` if the member is alive and not suspected.
    pub(crate) const fn is_alive(&self) -> bool {
        matches!(self.state, Some(SwimState::Alive))
    }

    /// Returns `true` if the member is suspected.
    pub(crate) const fn is_suspect(&self) -> bool {
        matches!(self.state, Some(SwimState::Suspect))
    }

    /// Returns the state in the failure detector, or `None` if the member is forgotten.
    pub(crate) const fn state(&self) -> Option<SwimState> {
        self.state
    }

    /// Returns `true` if the member is alive or suspect.
    pub(crate) const fn is_live(&self) -> bool {
        matches!(self.state, Some(state) if state.is_live())
    }

    /// Returns `true` if the member supports the native encoding.
    pub(crate) const fn supports_native(&self) -> bool {
        self.native
    }

    /// Returns `true` if its metadata announces support for the native encoding.
    pub(crate) const fn announces_native(&self) -> bool {
        self.announces_native
    }

    /// Returns the Lamport time of the prune if the member was pruned and has not come back.
    pub(crate) fn pruned_at(&self) -> Option<LamportTime> {
        Some(self.status_ltime).filter(|ltime| self.status == Status::None && ltime.0 > 0)
    }

    /// Returns the member's name.
    pub(crate) fn name(&self) -> &Name {
        &self.identity.name
    }

    /// Returns the member as shown in events and listings.
    pub(crate) fn info(&self) -> MemberInfo {
        MemberInfo {
            name: self.identity.name.clone(),
            addr: self.identity.addr,
            meta: self.identity.meta.clone(),
            status: self.status,
            versions: self.identity.versions,
        }
    }
}
