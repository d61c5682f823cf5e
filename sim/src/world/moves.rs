//! Moves a host to its other address, and its agent after it.
//!
//! The host moves at once. Its agent follows as `runtime-mio/src/driver/moving.rs` does: a new node
//! replaces the old one, whose streams and lookups end, and whose commands get no reply. Writes and
//! handlers continue. An agent that is frozen, leaving or stopping stays behind until that is over.
//!
//! The agent follows only once two scans in a row have found the new address, as in
//! `runtime-mio/src/driver/own_address/`.

use std::time::Duration;

use villein_core::{Node, Status, Time};

use crate::describe::reply::ReplyLine;
use crate::scenario::{CONFIRM_INTERVAL, HostId, SCAN_INTERVAL, Start};
use crate::world::hosts::{AddressWatch, Down};
use crate::world::schedule::ProcessEvent;
use crate::world::{POLL_INTERVAL, World};

impl World<'_> {
    pub(super) fn move_host(&mut self, host: HostId, keep_old: bool) {
        self.hosts
            .switch_address(host, keep_old, self.schedule.now());
    }

    /// Begins the scans of a new process. They matter only on a host that ever moves.
    pub(super) fn watch_address(&mut self, host: HostId) {
        if self.scenario.nodes[host.index()].moves {
            // The agents of an old cluster have not started together.
            let after = if self.scenario.start == Start::Joined && self.now() == Time::ZERO {
                self.hosts.timing().duration_below(SCAN_INTERVAL)
            } else {
                SCAN_INTERVAL
            };
            self.plan_scan(host, after, false);
        }
    }

    fn plan_scan(&mut self, host: HostId, after: Duration, has_seen_move: bool) {
        let Some(process) = self.hosts[host].process_mut() else {
            return;
        };
        process.address_watch = Some(AddressWatch {
            next_scan_at: self.schedule.now() + after,
            has_seen_move,
        });
        self.schedule
            .push_for(host, after, ProcessEvent::ScanAddresses);
    }

    /// Brings the first of the two scans forward, because no member answers.
    pub(super) fn on_cut_off(&mut self, host: HostId) {
        if self.hosts[host]
            .address_watch()
            .is_some_and(|it| !it.has_seen_move)
        {
            self.plan_scan(host, Duration::ZERO, false);
        }
    }

    pub(super) fn scan_addresses(&mut self, host: HostId) {
        let watch = self.hosts[host]
            .address_watch()
            .filter(|it| it.next_scan_at == self.now());
        let Some(watch) = watch else {
            return;
        };
        if !self.hosts[host].runs() {
            return self.plan_scan(host, POLL_INTERVAL, watch.has_seen_move);
        }
        let is_plugged = !self.network.links.is_unplugged(host);
        if self.hosts.is_behind_move(host)
            && watch.has_seen_move
            && is_plugged
            && self.can_follow(host)
        {
            self.move_agent(host);
        }
        if self.hosts.is_behind_move(host) {
            self.plan_scan(host, CONFIRM_INTERVAL, is_plugged);
        } else {
            self.plan_scan(host, SCAN_INTERVAL, false);
        }
    }

    fn can_follow(&self, host: HostId) -> bool {
        let state = &self.hosts[host];
        let is_member = |node: &Node| node.status(state.name()) == Status::Alive;
        state.runs()
            && !state.is_shutting_down()
            && state.core().is_some_and(is_member)
            && !self.pending_commands.is_ending(host)
    }

    fn move_agent(&mut self, host: HostId) {
        self.abandon_work(host);
        self.observer.before_move(&self.schedule, host);
        let mut outputs = std::mem::take(&mut self.outputs);
        let deadline = self
            .hosts
            .move_node(host, self.schedule.now(), &mut outputs);
        // The inputs that the old node has postponed are due at once.
        let at = self.hosts[host].last_at();
        self.on_outputs(host, at, deadline.filter(|&it| it != at), outputs);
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
        self.abandon_rotation_requests(host);
        let mut commands = self.pending_commands.forget(host);
        commands.extend(self.runs.forget_asked(host));
        commands.extend(self.inquiries.forget(host));
        for command in commands {
            let line = ReplyLine::plain(&command, "no reply, because the agent has moved");
            self.observer.record_reply(&self.schedule, host, line);
        }
    }
}
