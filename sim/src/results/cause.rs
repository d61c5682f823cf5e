//! Why a node has suspected a member or reported it as failed: the packet that was lost, and the
//! fault that lost it. Reports show this [`FailureCause`] beside the failure.
//!
//! To find it, pings and acks must be recognised among all packets, which `Sniffer` does.

use std::fmt;

use serde_json::{Value, json};
use villein_core::internal::keyring::Keyring;
use villein_core::internal::wire::{Budget, Envelope, Incoming, Message, Ping};
use villein_core::{Key, Time};

use crate::scenario::{Direction, HostId};

/// The reason why one member suspects or reports another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureCause {
    /// Time at which the packet was sent.
    pub at: Time,
    /// The packet and its fate: "the ping from a to b was lost".
    pub packet: String,
    /// Time at which the fault began.
    pub since: Time,
    /// The fault.
    pub fault: String,
    /// The fault with long lists of nodes cut off, as JSON records have it.
    pub(crate) abbreviated: String,
    /// The fault as it continues a "because".
    pub(crate) summary: String,
}

impl FailureCause {
    /// Returns a cause whose fault is a whole clause.
    pub(crate) fn new(at: Time, packet: String, since: Time, fault: String) -> Self {
        Self {
            at,
            packet,
            since,
            abbreviated: fault.clone(),
            summary: fault.clone(),
            fault,
        }
    }

    /// Returns the value of the key `cause` in JSON reports.
    pub(crate) fn json(&self) -> Value {
        json!({ "t_ns": self.at.as_nanos(), "packet": self.packet, "fault_t_ns": self.since.as_nanos(), "fault": self.abbreviated })
    }
}

impl fmt::Display for FailureCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.packet, self.fault)
    }
}

/// A period in which the queue of an uplink has dropped packets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FullQueue {
    /// The hosts behind the uplink.
    pub(crate) nodes: Vec<HostId>,
    pub(crate) direction: Direction,
    /// The times of the first and the last drop.
    pub(crate) from: Time,
    pub(crate) until: Time,
    pub(crate) dropped: usize,
}

/// The part of a probe that a packet carries.
#[derive(Clone, Debug)]
pub(crate) enum Probe {
    Ping(Ping),
    /// An ack with its sequence number.
    Ack(u32),
}

/// Decodes the packets that one node sends or receives.
#[derive(Debug)]
pub(crate) struct Sniffer {
    keyring: Keyring,
    incoming: Incoming,
}

impl Sniffer {
    pub(crate) fn new() -> Self {
        Self {
            keyring: Keyring::empty(),
            incoming: Incoming::default(),
        }
    }

    /// Returns the ping or ack in a packet. Returns `None` if it has none, or if it has other keys or
    /// another label.
    pub(crate) fn probe<'a>(
        &mut self,
        keys: impl Iterator<Item = &'a Key>,
        label: &[u8],
        bytes: &[u8],
    ) -> Option<Probe> {
        let keys = Vec::from_iter(keys);
        if !self.keyring.keys().eq(keys.iter().copied()) {
            self.keyring = Keyring::new(keys.into_iter().cloned().collect());
        }
        let envelope = Envelope {
            keyring: &self.keyring,
            label,
        };
        let budget = &mut Budget::datagram(bytes.len());
        self.incoming.open(bytes, envelope, budget).ok()?;
        let mut messages = self.incoming.messages.drain(..);
        messages.find_map(|received| match received.message {
            Message::Ping(ping) => Some(Probe::Ping(ping)),
            Message::Ack(ack) => Some(Probe::Ack(ack.seq.0)),
            _ => None,
        })
    }
}
