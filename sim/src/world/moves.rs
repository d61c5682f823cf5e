//! Moves a host to its other address, and its agent after it.
//!
//! The host moves at once. Its agent follows as `runtime-mio/src/driver/moving.rs` does: a new node
//! replaces the old one, whose streams and lookups end, and whose commands get no reply. Writes and
//! handlers continue. An agent that is frozen, leaving or stopping stays behind until that is over.

use villein_core::Status;

use crate::describe::reply::ReplyLine;
use crate::scenario::HostId;
use crate::world::hosts::Down;
use crate::world::schedule::ProcessEvent;
use crate::world::{POLL_INTERVAL, World};

impl World<'_> {
    pub(super) fn move_host(&mut self, host: HostId, keep_old: bool) {
        self.hosts
            .switch_address(host, keep_old, self.schedule.now());
        self.follow_host(host);
    }

    /// Moves the agent to the address of its host, now or as soon as it can.
    pub(super) fn follow_host(&mut self, host: HostId) {
        let state = &self.hosts[host];
        let Some(node) = state.core().filter(|_| self.hosts.is_behind_move(host)) else {
            return;
        };
        let is_member = node.status(state.name()) == Status::Alive;
        if !state.runs() || !is_member || self.pending_commands.is_ending(host) {
            return self
                .schedule
                .push_for(host, POLL_INTERVAL, ProcessEvent::FollowHost);
        }
        self.abandon_work(host);
        self.observer.before_move(&self.schedule, host);
        let mut outputs = std::mem::take(&mut self.outputs);
        let deadline = self
            .hosts
            .move_node(host, self.schedule.now(), &mut outputs);
        self.on_outputs(host, self.hosts[host].last_at(), deadline, outputs);
        self.observe(|observer, world| observer.begin_recording(world, host));
    }

    /// Ends all that only the old node could finish.
    fn abandon_work(&mut self, host: HostId) {
        self.network
            .close_streams(host, Down::Process, &mut self.schedule);
        self.schedule.take(host, |event| match event {
            ProcessEvent::Arrive(input) => !input.outlasts_move(),
            ProcessEvent::LookupDone(..) => true,
            _ => false,
        });
        let mut commands = self.pending_commands.forget(host);
        commands.extend(self.runs.forget_asked(host));
        commands.extend(self.inquiries.forget(host));
        for command in commands {
            let line = ReplyLine::plain(&command, "no reply, because the agent has moved");
            self.observer.record_reply(&self.schedule, host, line);
        }
    }
}
