//! The check of one node after an input: its own invariants, its member list and its own state.

use std::borrow::Cow;

use super::Observer;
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
        if let Err(broken) = self
            .checkers
            .invariants(host, node, state.last_at(), state.restores())
        {
            return self.fail(agenda, Some(host), broken);
        }
        let revision = (state.restores(), node.revision());
        let stats = node.stats();
        if watched {
            let key = self.scenario.nodes[host.index()].key.as_ref();
            let keys = key.map(|_| node.keys().len());
            let coordinate = node.coordinate(state.name());
            let (checkers, at) = (&mut self.checkers, state.last_at());
            let checked = checkers
                .view_of(host, at, Some(revision), || node.members(), &stats)
                .and_then(|()| {
                    let status = checkers.listed_status(host);
                    checkers.own_status(host, status, &stats, keys, coordinate.as_ref())
                });
            self.check(agenda, host, checked);
        }
        if !wanted {
            return;
        }
        let members = if self.checkers.revision(host) == Some(revision) {
            Cow::Borrowed(self.checkers.listed(host))
        } else {
            Cow::Owned(node.members())
        };
        self.judge.view(agenda.time(), host, &members);
        if let Some(history) = &mut self.history {
            history.view(agenda.time(), host, &members, stats.health_score);
        }
    }
}
