//! Tells a driver which of the datagrams that have waited during a stall need the current time.
//!
//! A waiting ack must count before its probe times out, so the driver passes it in with a time from
//! the start of the stall. But a query or a suspicion may have arrived at the end of the stall. With
//! that old time, its own timeout would be over at once. Such a datagram is better passed in after
//! the timers, which to the node is the same as a delay in the network.

use crate::node::Node;
use crate::state::members::Member;
use crate::wire::{Budget, Envelope, Incoming, Message, SerfMessage};

impl Node {
    /// Returns `true` if a datagram that has waited during a stall should follow the due timers.
    ///
    /// That holds if it starts a timeout, or if an earlier one is postponed, because handlers expect
    /// the order of arrival. It never holds for an answer that one of those timers may wait for.
    #[doc(hidden)]
    pub fn needs_current_time(&self, datagram: &[u8], follows_postponed: bool) -> bool {
        let envelope = Envelope {
            keyring: &self.keyring,
            label: &self.config.label,
        };
        let mut incoming = Incoming::default();
        // An unreadable datagram has no messages.
        _ = incoming.open(datagram, envelope, &mut Budget::datagram(datagram.len()));
        let is_suspect = |name| self.table.named(name).is_some_and(Member::is_suspect);
        let (mut starts_timeout, mut has_answer) = (false, false);
        for received in &incoming.messages {
            match &received.message {
                Message::Ack(_) | Message::Nack(_) | Message::Serf(SerfMessage::Response(_)) => {
                    has_answer = true;
                }
                // A refutation or a leave ends a suspicion.
                Message::Alive(alive) => has_answer |= is_suspect(&alive.node),
                Message::Dead(left) if left.node == left.from => {
                    has_answer |= is_suspect(&left.node)
                }
                Message::Suspect(accused) | Message::Dead(accused) => {
                    starts_timeout |= accused.node != self.config.name;
                }
                Message::IndirectPing(_) | Message::Serf(SerfMessage::Query(_)) => {
                    starts_timeout = true;
                }
                Message::Ping(_) | Message::Serf(_) => {}
            }
        }
        incoming.clear();
        (starts_timeout || follows_postponed) && !has_answer
    }
}
