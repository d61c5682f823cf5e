//! Tells a driver which of the datagrams that have waited during a stall need the current time.
//!
//! A waiting ack must count before its probe times out, so the driver passes it in with a time from
//! the start of the stall. But a query or a suspicion may have arrived at the end of the stall. With
//! that old time, its own timeout would be over at once. Such a datagram is better passed in after
//! the timers, which to the node is the same as a delay in the network.

use crate::node::Node;
use crate::wire::{Accused, Budget, Envelope, Incoming, Message, SerfMessage};

impl Node {
    /// Returns `true` if a datagram that has waited during a stall should follow the due timers: it
    /// starts a timeout, and has no answer that such a timer may wait for.
    #[doc(hidden)]
    pub fn needs_current_time(&self, datagram: &[u8]) -> bool {
        let envelope = Envelope {
            keyring: &self.keyring,
            label: &self.config.label,
        };
        let mut incoming = Incoming::default();
        let opened = incoming.open(datagram, envelope, &mut Budget::datagram(datagram.len()));
        // This node refutes at once, and a member that declares itself dead has left.
        let starts_suspicion = |it: &Accused| it.node != self.config.name && it.node != it.from;
        let (mut starts_timeout, mut has_answer) = (false, false);
        for received in &incoming.messages {
            match &received.message {
                Message::Ack(_) | Message::Nack(_) | Message::Serf(SerfMessage::Response(_)) => {
                    has_answer = true;
                }
                Message::Suspect(accused) | Message::Dead(accused) => {
                    starts_timeout |= starts_suspicion(accused);
                }
                Message::IndirectPing(_) | Message::Serf(SerfMessage::Query(_)) => {
                    starts_timeout = true;
                }
                Message::Ping(_) | Message::Alive(_) | Message::Serf(_) => {}
            }
        }
        incoming.clear();
        // An unreadable datagram may need a key that an earlier, postponed query installs.
        opened.is_err() || (starts_timeout && !has_answer)
    }
}
