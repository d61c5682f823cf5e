//! The scans of a node's state, for the safety rules, the expectations and the history.
//!
//! Reading a member list takes time in proportion to the cluster. So a small cluster is scanned after
//! every input, and a large one after some inputs and on some nodes (`Observer::new`). Between two
//! scans, single entries are read instead: each one whose change the node logs. Member events would
//! not do for that, because coalescing delays and drops them.

use std::borrow::Cow;

use villein_core::diagnosis::Stats;
use villein_core::{Log, Node};
use villein_page::Process;

use super::Observer;
use crate::check::{Broken, INVARIANTS_HOLD, Remembered, Revision};
use crate::scenario::{Expectation, HostId};
use crate::world::hosts::Host;
use crate::world::state::WorldState;

impl Observer<'_> {
    /// Notes the member that a log record is about, if its entry has changed.
    pub(super) fn on_change_of_member(&mut self, world: WorldState<'_>, host: HostId, log: &Log) {
        let (Log::MemberJoin(name, _)
        | Log::MemberLeave(name, _)
        | Log::MemberLeaveForced(name, _)
        | Log::MemberFailed(name, _)
        | Log::MemberUpdate(name)
        | Log::MemberReap(name)
        | Log::MemberReapForced(name, _)) = log
        else {
            return;
        };
        self.changed.push(name.clone());
        let is_pruned = matches!(log, Log::MemberReapForced(..));
        if !self.watches(host) || !(is_pruned || matches!(log, Log::MemberReap(_))) {
            return;
        }
        // The same input can bring the member back, so its old entry ends now.
        let at = world.hosts[host].last_at();
        if !is_pruned {
            let serf = &self.scenario.nodes[host.index()].serf;
            let remembered = Remembered {
                failed: serf.reconnect_timeout,
                left: serf.tombstone_timeout,
            };
            let checked = self.checkers.reaped(host, at, name, remembered);
            self.check(world.schedule, host, checked);
        }
        let checked = self.checkers.entry(host, at, name, None);
        self.check(world.schedule, host, checked);
    }

    /// Scans a node after an input if that is due, and otherwise reads the entries that have changed.
    pub(crate) fn after_input(&mut self, world: WorldState<'_>, host: HostId) {
        if self.measures() {
            return;
        }
        if world.hosts[host].inputs().is_multiple_of(self.scan_every) {
            self.changed.clear();
            if self.is_model[host.index()] {
                self.scan_model(world, host);
            } else {
                self.scan_core(world, host);
            }
            return;
        }
        self.read_changed_entries(world, host);
        self.search_brief_statuses(world, host);
        if let Some(history) = &self.history
            && history.is_due(world.schedule.now(), host)
        {
            self.record_view(world, host);
        }
    }

    /// Shows the entries whose change was logged to the safety rules and the expectations.
    fn read_changed_entries(&mut self, world: WorldState<'_>, host: HostId) {
        let state = &world.hosts[host];
        let now = world.schedule.scenario_time();
        let is_checked = self.watches(host) && !self.is_model[host.index()];
        while let Some(name) = self.changed.pop() {
            let wants_view = self.judge.wants_view(now, host);
            let Some(node) = state.node().filter(|_| is_checked || wants_view) else {
                continue;
            };
            let member = node.member(&name);
            self.judge.view_member(now, host, &name, member.as_ref());
            if is_checked {
                let checked = self.checkers.entry(host, state.last_at(), &name, member);
                self.check(world.schedule, host, checked);
            }
        }
    }

    /// Shows the expectations the statuses that begin and end without a log line.
    fn search_brief_statuses(&mut self, world: WorldState<'_>, host: HostId) {
        let state = &world.hosts[host];
        let Some(node) = state.node().filter(|_| self.judge.forbids_brief_status) else {
            return;
        };
        let revision = state.core().map(|node| revision(state, node));
        let last = std::mem::replace(&mut self.searched[host.index()], revision);
        if revision.is_none() || revision != last {
            let now = world.schedule.scenario_time();
            self.judge
                .view_brief_statuses(now, host, |name| node.member(name));
        }
    }

    /// Shows the member list of a model to the expectations and the history.
    fn scan_model(&mut self, world: WorldState<'_>, host: HostId) {
        let now = world.schedule.scenario_time();
        if self.judge.wants_view(now, host)
            && let Some(node) = world.hosts[host].node()
        {
            self.judge.view(now, host, &node.members());
        }
        self.record_view(world, host);
    }

    /// Checks a node of Villein, and shows its member list to the expectations and the history.
    fn scan_core(
        &mut self,
        WorldState {
            hosts, schedule, ..
        }: WorldState<'_>,
        host: HostId,
    ) {
        let state = &hosts[host];
        let Some(node) = state.core() else { return };
        let now = schedule.scenario_time();
        let is_watched = self.watches(host);
        let wants_view = self.history.is_some() || self.judge.wants_view(now, host);
        if !is_watched && !wants_view {
            return;
        }
        if let Err(broken) = self
            .checkers
            .invariants(host, node, state.last_at(), state.restores())
        {
            return self.fail(schedule, Some(host), broken);
        }
        let revision = revision(state, node);
        let stats = node.stats();
        if is_watched {
            let checked = self.check_state(host, state, node, revision, &stats);
            self.check(schedule, host, checked);
        }
        if !wants_view {
            return;
        }
        let members = match self.checkers.listed(host, revision) {
            Some(members) => Cow::Borrowed(members),
            None => Cow::Owned(node.members()),
        };
        self.judge.view(now, host, &members);
        if let Some(history) = &mut self.history {
            history.view(now, host, &members, stats.health_score);
        }
    }

    /// Checks all invariants of a node that gets no more inputs. Its last scans may have skipped some.
    pub(crate) fn check_at_end(&mut self, world: WorldState<'_>, host: HostId) {
        if !self.measures()
            && self.watches(host)
            && let Some(Err(violation)) = world.hosts[host].core().map(Node::check)
        {
            let broken = Broken {
                rule: INVARIANTS_HOLD,
                seen: violation.0,
            };
            self.fail(world.schedule, Some(host), broken);
        }
    }

    /// Checks the member list of a node, and its own state.
    fn check_state(
        &mut self,
        host: HostId,
        state: &Host,
        node: &Node,
        revision: Revision,
        stats: &Stats,
    ) -> Result<(), Broken> {
        self.checkers.view_of(
            host,
            state.last_at(),
            Some(revision),
            || node.members(),
            stats,
        )?;
        let is_encrypted = self.scenario.nodes[host.index()].key.is_some();
        let keys = if is_encrypted {
            Some(node.keys().len())
        } else {
            None
        };
        let status = self.checkers.listed_status(host);
        let coordinate = node.coordinate(state.name());
        self.checkers
            .own_status(host, status, stats, keys, coordinate.as_ref())
    }

    /// Shows the running processes and their member lists to an expectation whose window opens or
    /// closes. Without this, it would miss a state that does not change within the window.
    pub(crate) fn scan_for_window(&mut self, world: WorldState<'_>, expect: usize) {
        let now = world.schedule.scenario_time();
        let wants_views = matches!(
            self.scenario.expects[expect].what,
            Expectation::NeverSees(_)
        );
        for host in self.scenario.hosts() {
            let Some(node) = world.hosts[host].node() else {
                continue;
            };
            self.judge.watches[expect].on_running(host);
            if wants_views {
                self.judge.view_for(expect, now, host, &node.members());
            }
        }
    }

    /// Records every process and its member list, so that the history matches a verdict of this
    /// moment.
    pub(crate) fn record_all_views(&mut self, world: WorldState<'_>) {
        if let Some(history) = &mut self.history {
            history.reach(world.schedule.scenario_time());
            for host in self.scenario.hosts() {
                self.record_process(world, host);
                self.record_view(world, host);
            }
        }
    }

    /// Records the state of a process in the history.
    pub(crate) fn record_process(&mut self, world: WorldState<'_>, host: HostId) {
        if let Some(history) = &mut self.history {
            let state = &world.hosts[host];
            let process = match (state.node(), state.runs()) {
                (None, _) => Process::Down,
                (Some(_), true) => Process::Up,
                (Some(_), false) => Process::Frozen,
            };
            history.process(world.schedule.scenario_time(), host, state.name(), process);
        }
    }

    /// Records the member list of a node in the history.
    fn record_view(&mut self, world: WorldState<'_>, host: HostId) {
        if let (Some(history), Some(node)) = (&mut self.history, world.hosts[host].node()) {
            history.view(
                world.schedule.scenario_time(),
                host,
                &node.members(),
                node.health(),
            );
        }
    }
}

pub(super) const fn revision(state: &Host, node: &Node) -> Revision {
    Revision {
        restores: state.restores(),
        table: node.revision(),
    }
}
