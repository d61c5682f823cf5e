//! Shows the safety rules what operators' commands have done on other hosts: changes of keys, and
//! queries with filters.

use std::collections::BTreeMap;

use villein_core::diagnosis::SwimState;
use villein_core::{Command, Filter, Name, QueryEvent};

use super::Observer;
use crate::check::Broken;
use crate::check::keys::{Counted, IN_FLIGHT};
use crate::hashicorp::is_selected;
use crate::scenario::{FORGED_NAME, HostId, Link, LinkRule, Scenario, Verb};
use crate::world::hosts::Host;
use crate::world::state::WorldState;

/// The filters of the scenario's queries, by their name and payload.
pub(super) type QueryFilters<'a> = BTreeMap<(&'a [u8], &'a [u8]), Vec<&'a [Filter]>>;

/// Collects the filters of all steps. A run can arrive as a query, and an attacker forges some, so
/// those count as unfiltered.
pub(super) fn query_filters(scenario: &Scenario) -> QueryFilters<'_> {
    let mut all = QueryFilters::new();
    for verb in scenario.verbs() {
        let (key, filters) = match (verb, verb.command()) {
            (_, Some(Command::Query(it))) => ((&*it.name, &*it.payload), &it.filters[..]),
            (Verb::Run { run, .. }, _) => ((&*run.name, &*run.payload), &[][..]),
            _ => continue,
        };
        let known = all.entry(key).or_default();
        if !known.contains(&filters) {
            known.push(filters);
        }
    }
    all.retain(|(name, _), _| *name != FORGED_NAME.as_bytes() || !scenario.has_attacker());
    all
}

impl Observer<'_> {
    /// Checks that some step has sent a query to this member.
    pub(super) fn check_filters(
        &mut self,
        world: WorldState<'_>,
        host: HostId,
        query: &QueryEvent,
    ) {
        let state = &world.hosts[host];
        let filters = self.query_filters.get(&(&*query.name, &*query.payload));
        let (Some(filters), Some(node)) = (filters, state.core()) else {
            return;
        };
        let tags = node.tags();
        if !filters
            .iter()
            .any(|it| is_selected(it, state.name(), &tags))
        {
            let broken = Broken {
                rule: "a filtered query reaches only its targets",
                seen: format!(
                    "it got the query {} of {}",
                    Name::new(&query.name),
                    query.from
                ),
            };
            self.fail(world.schedule, Some(host), broken);
        }
    }

    /// Records whom a key operation counts, if the last input has started one, and checks the keys.
    pub(crate) fn follow_keys(&mut self, world: WorldState<'_>, host: HostId) {
        self.keys.after_input(host, || counted(world, host));
        self.check_keys(world, host);
    }

    /// Checks that the confirmed changes of keys hold in a process.
    pub(super) fn check_keys(&mut self, world: WorldState<'_>, host: HostId) {
        if let Some(node) = world.hosts[host].core() {
            let now = world.schedule.now();
            let checked = self
                .keys
                .check(host, now, || node.keys(), || was_held_up(world));
            self.check(world.schedule, host, checked);
        }
    }
}

/// Returns `true` if an old change of keys can have waited somewhere until just now: in a process
/// with a fault, in HashiCorp's agent, which keeps gossip until it finds a cluster, or on a slow link.
fn was_held_up(world: WorldState<'_>) -> bool {
    let now = world.schedule.now();
    let is_steady = |it: &Host| {
        it.steady_since()
            .is_some_and(|at| now.since(at) >= IN_FLIGHT)
    };
    let is_slow = |link: &Link| {
        let held = link.delay.longest() + link.reorder_delay.longest() + link.clog;
        held > IN_FLIGHT / 2
    };
    let is_slowed_by = |rule: &LinkRule| {
        let mut link = world.scenario.link;
        rule.apply(&mut link);
        is_slow(&link)
    };
    world
        .hosts
        .iter()
        .any(|it| it.node().is_some() && !is_steady(it))
        || world.scenario.has_model()
        || is_slow(&world.scenario.link)
        || world.scenario.link_rules().any(is_slowed_by)
        || world.scenario.uplink_rules().next().is_some()
}

/// Returns the members that an asker lists as live. The model of HashiCorp's agent promises nothing.
fn counted(world: WorldState<'_>, asker: HostId) -> Counted {
    let mut hosts = BTreeMap::<&Name, Vec<HostId>>::new();
    for host in world.hosts.started() {
        let name = world.hosts[host].name();
        hosts.entry(name).or_default().push(host);
    }
    let mut live = world.hosts[asker]
        .core()
        .map_or_else(Vec::new, |it| it.members());
    live.retain(|it| matches!(it.state, Some(SwimState::Alive | SwimState::Suspect)));
    let processes = live
        .iter()
        .filter_map(|it| match hosts.get(&it.info.name)?[..] {
            [host] => Some((it.info.name.clone(), host)),
            _ => None,
        });
    Counted {
        members: live.len(),
        processes: processes.collect(),
    }
}
