//! The scans of a node's state, for the safety rules, the expectations and the history.
//!
//! Reading a member list takes time in proportion to the cluster. So a small cluster is scanned after
//! every input, and a large one after some inputs and on some nodes (`Observer::new`).

use std::borrow::Cow;

use villein_core::Node;
use villein_core::node::Stats;
use villein_page::Process;

use super::Observer;
use crate::check::{Broken, Revision};
use crate::scenario::{Expectation, HostId};
use crate::world::hosts::Host;
use crate::world::scene::Scene;

impl Observer<'_> {
    /// Scans a node after an input, if that is due.
    pub(crate) fn after_input(&mut self, scene: Scene<'_>, host: HostId) {
        let inputs = scene.hosts[host].inputs();
        if !self.measures() && inputs.is_multiple_of(self.scan_every) {
            if self.is_model[host.index()] {
                self.scan_model(scene, host);
            } else {
                self.scan_core(scene, host);
            }
        } else if let Some(history) = &self.history
            && history.is_due(scene.agenda.now(), host)
        {
            self.record_view(scene, host);
        }
    }

    /// Shows the member list of a model to the expectations and the history.
    fn scan_model(&mut self, scene: Scene<'_>, host: HostId) {
        let now = scene.agenda.scenario_time();
        if self.judge.wants_view(now, host)
            && let Some(node) = scene.hosts[host].node()
        {
            self.judge.view(now, host, &node.members());
        }
        self.record_view(scene, host);
    }

    /// Checks a node of Villein, and shows its member list to the expectations and the history.
    fn scan_core(&mut self, Scene { hosts, agenda, .. }: Scene<'_>, host: HostId) {
        let state = &hosts[host];
        let Some(node) = state.core() else { return };
        let now = agenda.scenario_time();
        let is_watched = self.watches(host);
        let wants_view = self.history.is_some() || self.judge.wants_view(now, host);
        if !is_watched && !wants_view {
            return;
        }
        if let Err(broken) = self
            .checkers
            .invariants(host, node, state.last_at(), state.restores())
        {
            return self.fail(agenda, Some(host), broken);
        }
        let revision = Revision {
            restores: state.restores(),
            table: node.revision(),
        };
        let stats = node.stats();
        if is_watched {
            let checked = self.check_state(host, state, node, revision, &stats);
            self.check(agenda, host, checked);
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
    pub(crate) fn scan_for_window(&mut self, scene: Scene<'_>, expect: usize) {
        let now = scene.agenda.scenario_time();
        let wants_views = matches!(
            self.scenario.expects[expect].what,
            Expectation::NeverSees(_)
        );
        for host in self.scenario.hosts() {
            let Some(node) = scene.hosts[host].node() else {
                continue;
            };
            self.judge.on_running(now, host);
            if wants_views {
                self.judge.view(now, host, &node.members());
            }
        }
    }

    /// Records every process and its member list, so that the history matches a verdict of this
    /// moment.
    pub(crate) fn record_all_views(&mut self, scene: Scene<'_>) {
        if let Some(history) = &mut self.history {
            history.reach(scene.agenda.scenario_time());
            for host in self.scenario.hosts() {
                self.record_process(scene, host);
                self.record_view(scene, host);
            }
        }
    }

    /// Records the state of a process in the history.
    pub(crate) fn record_process(&mut self, scene: Scene<'_>, host: HostId) {
        if let Some(history) = &mut self.history {
            let state = &scene.hosts[host];
            let process = match (state.node(), state.runs()) {
                (None, _) => Process::Down,
                (Some(_), true) => Process::Up,
                (Some(_), false) => Process::Frozen,
            };
            history.process(scene.agenda.scenario_time(), host, state.name(), process);
        }
    }

    /// Records the member list of a node in the history.
    fn record_view(&mut self, scene: Scene<'_>, host: HostId) {
        if let (Some(history), Some(node)) = (&mut self.history, scene.hosts[host].node()) {
            history.view(
                scene.agenda.scenario_time(),
                host,
                &node.members(),
                node.health(),
            );
        }
    }
}
