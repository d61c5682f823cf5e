//! The member lists and the keys at the end of a run, as a snapshot and the timeline have them.

use std::collections::{BTreeMap, BTreeSet};

use villein_core::internal::ranges::natural_order;
use villein_core::{MemberInfo, Name};

use crate::describe::expected::shown;
use crate::describe::words::{key_name, nodes, value};
use crate::scenario::{HostId, key_names};
use crate::units::join;
use crate::world::hosts::Agent;
use crate::world::state::WorldState;

impl WorldState<'_> {
    /// Returns lines such as `a,b: c,d failed` for the selected hosts, in a fixed order.
    pub(super) fn views(&self) -> Vec<String> {
        let places = self.scenario.places();
        let selected = self.scenario.selection.hosts.as_ref();
        let is_selected = |host: HostId| {
            let own = places.get(self.hosts[host].name());
            selected.is_none_or(|all| all.iter().any(|it| *it == host || Some(it) == own))
        };
        // Most hosts have the list of the one before, and describing a list takes long.
        let mut lists = Vec::<(BTreeMap<String, Vec<Name>>, Vec<String>)>::new();
        let mut last = None;
        for host in self.scenario.hosts().filter(|&it| is_selected(it)) {
            let members = self.hosts[host].node().map(Agent::members);
            let list = members.map(|all| Vec::from_iter(all.into_iter().map(|it| it.info)));
            if last.as_ref() != Some(&list) {
                lists.push((self.by_state(list.as_deref(), &places), Vec::new()));
                last = Some(list);
            }
            if let Some((_, hosts)) = lists.last_mut() {
                hosts.push(self.scenario.name(host).to_owned());
            }
        }
        let mut observers = BTreeMap::<(String, Vec<Name>), Vec<String>>::new();
        for (view, hosts) in lists {
            for group in view {
                observers.entry(group).or_default().extend(hosts.clone());
            }
        }
        let mut lines = Vec::new();
        for ((state, members), hosts) in observers {
            let who = self.list(hosts);
            lines.push(match members[..] {
                [] => format!("{who}: {state}"),
                _ => format!(
                    "{who}: {} {state}",
                    self.list(members.iter().map(Name::to_string).collect())
                ),
            });
        }
        lines.sort_by_cached_key(|line| natural_order(line.as_bytes()));
        lines.extend(self.keyrings(is_selected));
        lines
    }

    /// Returns lines such as `keys of a,b: first (primary), second` if the running nodes differ in
    /// their keys.
    fn keyrings(&self, is_selected: impl Fn(HostId) -> bool) -> Vec<String> {
        let names = key_names(self.scenario, self.hosts.seed());
        let mut holders = BTreeMap::<String, Vec<String>>::new();
        for host in self.hosts.started() {
            let keys = self.hosts[host].node().into_iter().flat_map(Agent::keys);
            let mut keys = keys.map(|key| key_name(&names, &key.to_base64()));
            let primary = keys
                .next()
                .map_or_else(|| "none".to_owned(), |it| format!("{it} (primary)"));
            // The order of the others has no effect.
            let keyring = join(
                [&*primary].into_iter().chain(BTreeSet::from_iter(keys)),
                ", ",
            );
            let name = is_selected(host).then(|| self.scenario.name(host).to_owned());
            holders.entry(keyring).or_default().extend(name);
        }
        if holders.len() < 2 {
            return Vec::new();
        }
        holders.retain(|_, hosts| !hosts.is_empty());
        let line = |(keyring, hosts)| format!("keys of {}: {keyring}", self.list(hosts));
        let mut lines = Vec::from_iter(holders.into_iter().map(line));
        lines.sort_by_cached_key(|line| natural_order(line.as_bytes()));
        lines
    }

    fn list(&self, mut names: Vec<String>) -> String {
        names.sort_by_cached_key(|it| natural_order(it.as_bytes()));
        nodes(
            self.scenario,
            &Vec::from_iter(names.iter().map(String::as_str)),
        )
    }

    /// Returns the sorted members of a list by their state. A host without a process has no list.
    fn by_state(
        &self,
        list: Option<&[MemberInfo]>,
        places: &BTreeMap<Name, HostId>,
    ) -> BTreeMap<String, Vec<Name>> {
        let Some(list) = list else {
            return [("not running".to_owned(), Vec::new())].into();
        };
        let mut view = BTreeMap::<String, Vec<Name>>::new();
        for member in list {
            let state = self.state(member, places.get(&member.name).copied());
            view.entry(state).or_default().push(member.name.clone());
        }
        view.values_mut().for_each(|members| members.sort());
        view
    }

    /// Returns a member's status, with its address and its tags if they differ from those that the
    /// scenario gives to the `host` of its name.
    fn state(&self, member: &MemberInfo, host: Option<HostId>) -> String {
        let mut state = member.status.to_string();
        let addr = member.addr.socket_addr();
        if host.is_none_or(|it| self.scenario.announced(it) != addr) {
            state += &format!(" at {}", addr.ip());
        }
        let mut tags = member.tags();
        match host.map(|it| &self.scenario.nodes[it.index()].tags) {
            Some(initial) if *initial == tags => state,
            None if tags.is_empty() => state,
            Some(_) if tags.is_empty() => state + " without tags",
            _ => {
                for text in tags.values_mut() {
                    *text = value(self.scenario, &String::from_utf8_lossy(text)).into();
                }
                format!("{state} with{}", shown(&tags))
            }
        }
    }
}
