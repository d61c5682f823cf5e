//! The check of one node after an input: its own invariants, its member list and its own state.

use super::Observer;
use crate::check::Broken;
use crate::scenario::HostId;
use crate::world::scene::Scene;

impl Observer<'_> {
    /// Checks the node's invariants, its member list and its own state.
    pub(super) fn look_at_node(&mut self, Scene { hosts, agenda, .. }: Scene<'_>, host: HostId) {
        let state = &hosts[host];
        let watched = self.watches(host);
        let wanted = self.history.is_some() || self.judge.wants_view(agenda.time(), host);
        let Some(node) = state.core().filter(|_| watched || wanted) else {
            return;
        };
        if let Err(violation) = node.check() {
            let broken = Broken {
                rule: "the node's own invariants hold",
                seen: violation.0,
            };
            return self.fail(agenda, Some(host), broken);
        }
        let members = node.members();
        let stats = node.stats();
        if watched {
            let own = members
                .iter()
                .find(|member| member.info.name == *state.name());
            let key = self.scenario.nodes[host.index()].key.as_ref();
            let keys = key.map(|_| node.keys().len());
            let coordinate = node.coordinate(state.name());
            let checkers = &mut self.checkers;
            let checked = checkers
                .view(host, state.last_at(), &members, &stats)
                .and_then(|()| checkers.own(host, own, &stats, keys, coordinate.as_ref()));
            self.check(agenda, host, checked);
        }
        self.judge.view(agenda.time(), host, &members);
        if let Some(history) = &mut self.history {
            history.view(agenda.time(), host, &members, stats.health_score);
        }
    }
}
