//! Moves the agent to another address of its host, without a restart or a leave.
//!
//! The node is replaced by one at the new address (`Node::moved`). The streams and lookups of the old
//! node end, and its commands get no reply, so the parts are told which of their tickets are void.
//! Everything that can fail comes first: after a failure the agent is unchanged, and the next scan
//! tries again.

use std::net::SocketAddr;

use villein_core::{GossipAddr, Time};

use crate::driver::Driver;
use crate::driver::own_address::Move;
use crate::driver::parts::Parts;
use crate::driver::stage::Stage;
use crate::gossip::Network;
use crate::os::sockets::Gossip;

impl<P: Parts> Driver<P> {
    /// Moves the agent, unless it is starting or ending.
    pub(super) fn move_to(&mut self, now: Time, to: &Move) {
        if !matches!(self.stage, Stage::Running) || self.commands.has_requested_leave() {
            return;
        }
        if let Err(problem) = self.try_move(now, to) {
            let ip = to.ip;
            self.logger
                .error(format_args!("agent: Failed to move to {ip}: {problem}"));
        }
    }

    fn try_move(&mut self, now: Time, to: &Move) -> Result<(), Box<dyn std::error::Error>> {
        let from = self.gossip_addr();
        let addr = SocketAddr::new(to.ip, from.port());
        let is_bound = to.origin.is_configured();
        // The forms are those of a start (`start.rs`).
        let advertise = if is_bound {
            addr.into()
        } else {
            GossipAddr::in_16_bytes(addr)
        };
        let mut entropy = [0; 32];
        getrandom::fill(&mut entropy).map_err(|error| error.to_string())?;
        let at = self.last_input_at.max(now);
        let mut outputs = Vec::new();
        let node = self.node.moved(at, advertise, &entropy, &mut outputs)?;
        if is_bound {
            let gossip = Gossip::open(addr).map_err(|error| error.to_string())?;
            self.network = Network::new(gossip, self.poll.registry())?;
        } else {
            self.network.reset();
        }
        self.logger.warn(format_args!(
            "agent: Moving from {} to {} ({})",
            from.ip(),
            to.ip,
            to.reason
        ));
        (self.node, self.last_input_at) = (node, at);
        self.resolver.reset();
        if let Some(own_address) = &mut self.own_address {
            own_address.on_moved(now, to);
        }
        if let Some(recorder) = &mut self.recorder {
            recorder.interrupt();
        }
        let void = self.commands.take_tickets();
        self.outputs.append(&mut outputs);
        self.perform_all();
        self.call(now, |parts, context| parts.on_moved(context, &void));
        Ok(())
    }
}
