//! The member lists at the end of a run, as a snapshot has them.

use std::collections::BTreeMap;

use villein_core::ranges::natural_order;
use villein_core::{MemberInfo, Name, Status};

use crate::record::expected::shown;
use crate::record::words::nodes;
use crate::scenario::HostId;
use crate::world::scene::Scene;

impl Scene<'_> {
    /// Returns each running host, with the status that it lists for each name of the scenario.
    pub(crate) fn statuses(&self) -> Vec<(HostId, Vec<Status>)> {
        let view = |host| {
            let node = self.hosts[host].node()?;
            let status = |name: &str| node.status(&name.into());
            Some((host, self.scenario.names().map(status).collect()))
        };
        self.scenario.hosts().filter_map(view).collect()
    }

    /// Returns lines such as `a,b: c,d failed`, in a fixed order.
    pub(super) fn views(&self) -> Vec<String> {
        let places = self.scenario.places();
        let mut observers = BTreeMap::<(String, Vec<Name>), Vec<String>>::new();
        for host in self.scenario.hosts() {
            let mut view = BTreeMap::<String, Vec<Name>>::new();
            match self.hosts[host].node() {
                None => _ = view.insert("not running".to_owned(), Vec::new()),
                Some(node) => {
                    for member in node.members() {
                        let state =
                            self.state(&member.info, places.get(&member.info.name).copied());
                        view.entry(state).or_default().push(member.info.name);
                    }
                }
            }
            for (state, mut members) in view {
                members.sort();
                observers
                    .entry((state, members))
                    .or_default()
                    .push(self.scenario.name(host).to_owned());
            }
        }
        let list = |mut names: Vec<String>| {
            names.sort_by_cached_key(|it| natural_order(it.as_bytes()));
            nodes(
                self.scenario,
                &Vec::from_iter(names.iter().map(String::as_str)),
            )
        };
        let mut lines = Vec::new();
        for ((state, members), hosts) in observers {
            let who = list(hosts);
            lines.push(match members[..] {
                [] => format!("{who}: {state}"),
                _ => format!(
                    "{who}: {} {state}",
                    list(members.iter().map(Name::to_string).collect())
                ),
            });
        }
        lines.sort_by_cached_key(|line| natural_order(line.as_bytes()));
        lines
    }

    /// Returns a member's status, with its address and its tags if they differ from those that the
    /// scenario gives to the `host` of its name.
    fn state(&self, member: &MemberInfo, host: Option<HostId>) -> String {
        let mut state = member.status.to_string();
        let addr = member.addr.socket_addr();
        if host.is_none_or(|it| self.scenario.announced(it) != addr) {
            state += &format!(" at {}", addr.ip());
        }
        let tags = member.tags();
        match host.map(|it| &self.scenario.nodes[it.index()].tags) {
            Some(initial) if *initial == tags => state,
            None if tags.is_empty() => state,
            Some(_) if tags.is_empty() => state + " without tags",
            _ => format!("{state} with{}", shown(&tags)),
        }
    }
}
