//! Decides whether a fault excuses a failure report, or a member that is missing from a list.
//!
//! A node may report a member only if something has gone wrong between the two. So this file finds
//! out for how long a pair has been *undisturbed*: both run without a pause, stall or backlog, they
//! understand each other's packets, and the links between them deliver every datagram in good time.
//! `check/healthy.rs` and `presence.rs` have the limits for that time.
//!
//! Any doubt counts as a fault. That can hide a defect in one run, but never blames a correct core.

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::Time;
use villein_core::command::Command;
use villein_core::config::Wire;
use villein_core::event::{MemberInfo, Status};
use villein_core::limits::LAST_PING_RELAYS_MAX;
use villein_core::types::Name;

use crate::check::{Broken, Reach};
use crate::scenario::{Block, HostId, Link, NodeSpec, Route, Scenario};
use crate::world::hosts::Host;
use crate::world::network::CHECKSUM;
use crate::world::presence::quiet_within;
use crate::world::scene::Scene;

/// Number of probe intervals without a fault after which two nodes count as in touch with each
/// other.
const IN_TOUCH_PROBES: u32 = 10;

/// The link filters that let probes pass.
const PROBES_PASS: &[Block] = &[Block::Nothing, Block::Streams];

/// The link filters that let a restarted member learn of all others, which takes a stream.
pub(super) const ALL_PASSES: &[Block] = &[Block::Nothing];

impl Scene<'_> {
    /// Returns how long a node and a member have been able to reach each other. Returns `None` if
    /// another process has the member's address, or if its host has moved on.
    pub(crate) fn reach(&self, host: HostId, member: &MemberInfo) -> Option<Reach> {
        let (other, address) = self.scenario.owner(member.addr.socket_addr())?;
        if *self.hosts[other].name() != member.name || self.hosts[other].address() != address {
            return None;
        }
        let directly = self.undisturbed(host, other, PROBES_PASS);
        // A forged report is checked within a second, which is too short to find the only relay
        // around a link that has just broken.
        let through_others = if self.network.is_attacked(self.agenda.now()) {
            None
        } else {
            self.undisturbed_through_others(host, other)
        };
        // A coalesced event can be about something that happened earlier.
        let delay = coalescing(&self.scenario.nodes[host.index()]);
        Some(Reach {
            directly: directly.unwrap_or_default().saturating_sub(delay),
            through_others: through_others.unwrap_or_default().saturating_sub(delay),
        })
    }

    /// Returns the reach that a failure report must not contradict. A node that does not verify
    /// reports, as with memberlist's settings, passes on those of any member. Only a cluster without
    /// any fault then rules a report out.
    pub(crate) fn reach_for_report(&self, host: HostId, member: &MemberInfo) -> Option<Reach> {
        let reach = self.reach(host, member)?;
        let node = &self.scenario.nodes[host.index()];
        if node.swim.lifeguard.ask_first {
            return Some(reach);
        }
        let other = self.hosts.at(member.addr.socket_addr())?;
        let thirds = self.scenario.hosts().filter(|&third| third != other);
        let of_all = thirds.map(|third| self.undisturbed(third, other, PROBES_PASS));
        Some(Reach {
            directly: Duration::ZERO,
            through_others: of_all.min()??.saturating_sub(coalescing(node)),
        })
    }

    /// Returns the time for which some third member, which both list, has been in touch with both. A
    /// node asks only so many relays, so a larger cluster needs that many more such members.
    fn undisturbed_through_others(&self, host: HostId, other: HostId) -> Option<Duration> {
        let links = &self.network.links;
        // Cuts come first, because a lookup in each member list of a large cluster takes long.
        // Those from one host are next to each other in memory.
        let thirds = self
            .scenario
            .hosts()
            .filter(|&third| third != host && third != other)
            .filter(|&third| {
                !links.is_cut(Route::new(host, third)) && !links.is_cut(Route::new(other, third))
            })
            .filter(|&third| self.lists(host, third) && self.lists(third, other));
        let times = thirds.filter_map(|third| {
            let here = self.undisturbed(host, third, PROBES_PASS)?;
            Some(here.min(self.undisturbed(third, other, PROBES_PASS)?))
        });
        let mut times = Vec::from_iter(times);
        times.sort_unstable();
        let candidates = self.hosts.len().saturating_sub(2);
        let needed = candidates.div_ceil(LAST_PING_RELAYS_MAX);
        times.get(times.len().checked_sub(needed)?).copied()
    }

    /// Returns the running processes except for one.
    pub(super) fn others(&self, host: HostId) -> impl Iterator<Item = HostId> {
        let others = self.scenario.hosts().filter(move |&other| other != host);
        others.filter(|&other| self.hosts[other].node().is_some())
    }

    /// Checks that a node that loses a vote about its name was out of touch with most members. An
    /// attacker can take the name of a node over during a partition, or before the node has joined.
    /// `joined` has the times at which the node reported that others joined.
    pub(crate) fn outvoted(
        &self,
        host: HostId,
        joined: Option<&BTreeMap<Name, Time>>,
    ) -> Result<(), Broken> {
        let needed = self.scenario.nodes[host.index()].swim.probe_interval * IN_TOUCH_PROBES;
        let is_in_touch = |&other: &HostId| {
            let joined_at = joined.and_then(|joined| joined.get(self.hosts[other].name()));
            let is_new = joined_at.is_some_and(|&at| self.agenda.now().since(at) < needed);
            !is_new
                && self
                    .undisturbed(host, other, PROBES_PASS)
                    .is_some_and(|time| time >= needed)
        };
        let all = self.others(host).count();
        let in_touch = self.others(host).filter(is_in_touch).count();
        if 2 * in_touch <= all {
            return Ok(());
        }
        Err(Broken {
            rule: "an attacker stops no agent that is in touch with most members",
            seen: format!("it was in touch with {in_touch} of {all} members"),
        })
    }

    /// Returns the time for which a node and a member have run without a fault.
    /// Only `filters` may be between them. Returns `None` if there is a fault now, or if one of
    /// them is no longer a member.
    pub(super) fn undisturbed(
        &self,
        host: HostId,
        other: HostId,
        filters: &[Block],
    ) -> Option<Duration> {
        let here = &self.hosts[host];
        let there = &self.hosts[other];
        if !is_member(here) || !is_member(there) || !understand_each_other(here, there) {
            return None;
        }
        let links = &self.network.links;
        let is_unreachable = |host: HostId| {
            let node = &self.scenario.nodes[host.index()];
            let is_elsewhere = node.advertise.is_some() || self.hosts.is_behind_move(host);
            links.is_unplugged(host) || is_elsewhere || node.nat.is_some()
        };
        if is_unreachable(host) || is_unreachable(other) {
            return None;
        }
        let node = &self.scenario.nodes[host.index()];
        let is_good = |link: &Link| is_good(link, node) && filters.contains(&link.block);
        let since = [
            here.steady_since()?,
            there.steady_since()?,
            // With their earlier keys, they may not have understood each other.
            here.keys_since(),
            there.keys_since(),
            links.good_since(Route::new(host, other), is_good)?,
            links.good_since(Route::new(other, host), is_good)?,
        ];
        if self.is_forced_out(there.name()) {
            return None;
        }
        Some(self.agenda.now().since(since.into_iter().max()?))
    }

    /// Returns the time for which streams have passed between two undisturbed processes.
    pub(super) fn streams_pass_for(&self, host: HostId, other: HostId) -> Option<Duration> {
        let is_good = |link: &Link| !link.refuse.is_possible() && !link.reset.is_possible();
        let since = |route| self.network.links.good_since(route, is_good);
        let route = Route::new(host, other);
        let since = since(route)?.max(since(route.reversed())?);
        let undisturbed = self.undisturbed(host, other, ALL_PASSES)?;
        Some(undisturbed.min(self.agenda.now().since(since)))
    }

    /// Returns the entry that a node has for the name of the process on another host.
    pub(super) fn entry(&self, host: HostId, other: HostId) -> Option<MemberInfo> {
        let member = self.hosts[host].node()?.member(self.hosts[other].name())?;
        Some(member.info)
    }

    /// Returns `true` if a node lists the process on another host as alive.
    pub(super) fn lists(&self, host: HostId, other: HostId) -> bool {
        self.entry(host, other).is_some_and(|member| {
            member.status == Status::Alive && member.addr.socket_addr() == self.hosts.addr(other)
        })
    }

    /// Returns `true` if an operator has forced the member to leave.
    fn is_forced_out(&self, name: &Name) -> bool {
        let now = self.agenda.scenario_time();
        let mut past = self.scenario.steps.iter().take_while(|step| step.at <= now);
        past.any(|step| matches!(step.verb.command(), Some(Command::ForceLeave { node, .. }) if node == name))
    }
}

/// Returns the time for which the checks of this module look back at earlier states of the links.
pub(crate) fn memory(scenario: &Scenario) -> Duration {
    let memory = scenario.hosts().map(|host| {
        quiet_within(scenario, host).saturating_add(coalescing(&scenario.nodes[host.index()]))
    });
    memory.max().unwrap_or_default()
}

/// Returns the time for which a node holds events back to coalesce them.
fn coalescing(node: &NodeSpec) -> Duration {
    node.serf
        .coalesce
        .map_or(Duration::ZERO, |coalesce| coalesce.period)
}

fn is_member(host: &Host) -> bool {
    host.node()
        .is_some_and(|node| node.status(host.name()) == Status::Alive)
}

/// Returns `true` if two processes can read each other's packets, which takes matching keys and
/// encodings.
fn understand_each_other(one: &Host, other: &Host) -> bool {
    let is_mixed = matches!(
        (one.wire(), other.wire()),
        (Wire::Native, Wire::Memberlist) | (Wire::Memberlist, Wire::Native)
    );
    !is_mixed && can_decrypt(one, other) && can_decrypt(other, one)
}

fn can_decrypt(receiver: &Host, sender: &Host) -> bool {
    let Some(primary) = sender.node().and_then(|node| node.keys().next()) else {
        return true;
    };
    receiver
        .node()
        .is_some_and(|node| node.keys().any(|key| key == primary))
}

/// Returns `true` if a link delivers every datagram, and an ack arrives within half of the probe
/// timeout. Ignores the link's filter.
fn is_good(link: &Link, node: &NodeSpec) -> bool {
    // Without `..`, so that a new property is added here.
    let Link {
        delay,
        loss,
        duplicate: _,
        reorder,
        reorder_delay,
        corrupt,
        truncate,
        refuse: _,
        reset: _,
        mtu,
        clog,
        block: _,
        stateful: _,
    } = *link;
    let held_back = if reorder.is_possible() {
        reorder_delay.longest()
    } else {
        Duration::ZERO
    };
    let is_reliable = !loss.is_possible() && !corrupt.is_possible() && !truncate.is_possible();
    let fits_all = mtu.is_none_or(|mtu| mtu as usize >= node.swim.lone_packet_bytes() + CHECKSUM);
    let is_fast = clog.is_zero() && delay.longest() + held_back <= node.swim.probe_timeout / 4;
    is_reliable && fits_all && is_fast
}

#[cfg(test)]
mod tests {
    use villein_core::event::{Event, MemberEventKind, QueryEvent, QueryKey};
    use villein_core::types::QueryId;
    use villein_core::{Input, LamportTime, Node, Saved, Stimulus};

    use super::*;
    use crate::draw::Purpose;
    use crate::world::World;
    use crate::world::observer::Observer;

    /// Runs a scenario for some seconds. No rule may be broken.
    fn run_for(scenario: &Scenario, seconds: u64) -> World<'_> {
        let mut world = World::new(scenario, 1, Purpose::RestoreFirst, None, None);
        assert!(world.bring_up(), "a cluster forms on a perfect network");
        world.run_until(world.zero() + Duration::from_secs(seconds));
        let broken = world.observer.violation();
        assert!(broken.is_none(), "{broken:?}");
        world
    }

    fn scenario(nodes: &str, more: &str) -> Scenario {
        let text = format!("[run]\nuntil = \"60s\"\n[cluster]\nnodes = {nodes}\n{more}");
        Scenario::parse("reach", &text).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Runs a cluster of three nodes with these steps for 30 seconds, then lets `a` report `b` as
    /// failed. Returns `true` if the check catches the report.
    fn is_caught(steps: &str) -> bool {
        let more = format!("start = \"joined\"\nencrypt = true\n{steps}");
        let scenario = scenario(r#"["a", "b", "c"]"#, &more);
        let mut world = run_for(&scenario, 30);
        let [here, there] = [HostId(0), HostId(1)].map(|host| world.hosts[host].name().clone());
        let node = world.hosts[HostId(0)].node().expect("it runs");
        assert_eq!(node.status(&here), Status::Alive, "{steps}");
        let member = MemberInfo {
            status: Status::Failed,
            ..node.member(&there).expect("it is listed").info
        };
        world.on_node_event(
            HostId(0),
            Event::Members {
                kind: MemberEventKind::Failed,
                members: vec![member],
            },
        );
        is_broken(&world, "a healthy, reachable member does not fail")
    }

    fn is_broken(world: &World<'_>, rule: &str) -> bool {
        let broken = world.observer.violation();
        broken.is_some_and(|violation| violation.broken.rule == rule)
    }

    #[test]
    fn a_defect_that_a_node_logs_is_caught_at_once() {
        let scenario = scenario(r#"["a"]"#, "");
        let mut world = run_for(&scenario, 1);
        let defect = villein_core::Log::Defect("somewhere".into());
        world.observe(|observer, scene| observer.on_log(scene, HostId(0), &defect));
        assert!(is_broken(&world, "the node's own invariants hold"));
    }

    fn step(at: &str, verb: &str) -> String {
        format!("[[step]]\nat = \"{at}\"\n{verb}\n")
    }

    #[test]
    fn a_false_report_is_caught_when_nothing_has_been_wrong_between_the_two() {
        assert!(is_caught(""));
        // A fault that ended long ago, or that hit other nodes, does not excuse the report.
        assert!(is_caught(
            &(step("20s", "cut = [[\"a\"], [\"b\"]]") + &step("20.5s", "heal = \"all\""))
        ));
        assert!(is_caught(&step("29s", "cut = [[\"a\", \"b\"], [\"c\"]]")));
        assert!(is_caught(&step("29s", "pause = [\"c\"]")));
        assert!(is_caught(&step(
            "29s",
            "link = { from = [\"a\"], to = [\"c\"], loss = \"50%\" }"
        )));
        assert!(is_caught(&step(
            "29s",
            "link = { delay = \"1ms..50ms\", duplicate = \"10%\", block = \"tcp\" }"
        )));
    }

    #[test]
    fn a_member_that_keeps_its_neighbours_and_is_missing_in_a_list_for_long_is_caught() {
        assert_eq!(seconds_until_missing(r#"["a", "b", "c"]"#), 30);
        // In a large cluster, the list first has to wait for its turn.
        let allowed = 4 * 17 + 2 * 30;
        assert!((allowed..allowed + 17).contains(&seconds_until_missing(r#"["n1..n17"]"#)));
    }

    /// Empties the list of the first node, and returns the time until the check catches that.
    fn seconds_until_missing(nodes: &str) -> u64 {
        let scenario = scenario(nodes, "start = \"joined\"\n");
        let mut world = run_for(&scenario, 40);
        let mut evicted = BTreeMap::new();
        assert!(world.scene().missing(&mut evicted).is_none());
        assert!(evicted.is_empty(), "{evicted:?}");
        // An empty member list, as an attack might leave it.
        let alone = crate::scenario::config(&scenario, HostId(0), 1);
        let at = world.hosts[HostId(0)].last_at();
        let mut node = Node::new(
            alone,
            crate::scenario::seed(1, HostId(0), 9),
            at,
            Saved::default(),
        )
        .expect("it is valid");
        let _ = node.handle(Input {
            at,
            stimulus: Stimulus::Tick,
        });
        world.hosts[HostId(0)].replace(node);
        let is_caught = |_: &u64| {
            world.observe(Observer::check_present);
            world.agenda.reach(world.now() + Duration::from_secs(1));
            is_broken(&world, "a healthy, reachable member keeps its place")
        };
        (0..1_000).find(is_caught).expect("it is caught")
    }

    #[test]
    fn a_silent_member_of_a_healthy_cluster_is_caught() {
        let (nodes, joined) = (r#"["a", "b", "c"]"#, "start = \"joined\"\n");
        let blocked = "[link]\nfrom = \"a\"\nto = \"b\"\nblock = \"udp\"";
        let blocked = scenario(nodes, &format!("{joined}{blocked}"));
        let alarmed = run_for(&blocked, 100);
        let checkpoint = alarmed.hosts[HostId(0)]
            .core()
            .expect("it runs")
            .checkpoint_exact();
        let healthy = scenario(nodes, joined);
        let mut world = run_for(&healthy, 100);
        let has_alarm = |world: &mut World<'_>| {
            (0..3).any(|_| {
                world.agenda.reach(world.now() + Duration::from_secs(1));
                world.scene().false_alarm().is_some()
            })
        };
        assert!(!has_alarm(&mut world));
        world.hosts[HostId(0)].replace(Node::restore_exact(&checkpoint).expect("a node"));
        assert!(has_alarm(&mut world));
    }

    #[test]
    fn a_query_that_reaches_a_member_outside_its_filter_is_caught() {
        let query = step(
            "50s",
            "query = { nodes = \"a\", name = \"q\", for = \"b\" }",
        );
        let scenario = scenario(r#"["a", "b", "c"]"#, &query);
        for (host, is_target) in [(HostId(1), true), (HostId(2), false)] {
            let mut world = run_for(&scenario, 1);
            let event = QueryEvent {
                key: QueryKey {
                    ltime: LamportTime(0),
                    id: QueryId(1),
                },
                from: "a".into(),
                name: b"q".as_slice().into(),
                payload: Box::default(),
            };
            world.on_node_event(host, Event::Query(event));
            assert_eq!(
                is_broken(&world, "a filtered query reaches only its targets"),
                !is_target
            );
        }
    }

    #[test]
    fn a_member_that_restarts_while_streams_are_blocked_may_miss_others() {
        let steps = step("5s", "link = { block = \"tcp\" }") + &step("10s", "restart = [\"b\"]");
        assert!(
            run_for(&scenario(r#"["a", "b"]"#, &steps), 59)
                .scene()
                .is_evicted(HostId(1), HostId(0))
        );
    }

    #[test]
    fn a_report_after_a_fault_between_the_two_is_no_defect() {
        for (begin, end) in [
            ("cut = [[\"a\"], [\"b\"]]", "heal = \"all\""),
            (
                "cut_one_way = { from = [\"b\"], to = [\"a\"] }",
                "heal = [[\"a\"], [\"b\"]]",
            ),
            ("pause = [\"b\"]", "resume = [\"b\"]"),
            ("pause = [\"a\"]", "resume = [\"a\"]"),
            ("stall = [\"b\"]", "unstall = [\"b\"]"),
            ("unplug = [\"a\"]", "plug = [\"a\"]"),
            ("crash = [\"b\"]", "restart = [\"b\"]"),
            (
                "clock = { nodes = [\"a\"], forward = \"1s\" }",
                "clock = { nodes = [\"b\"], forward = \"1s\" }",
            ),
            ("link = { loss = \"1%\" }", "link = { loss = \"0%\" }"),
            ("link = { corrupt = \"1%\" }", "link = { corrupt = \"0%\" }"),
            (
                "link = { truncate = \"1%\" }",
                "link = { truncate = \"0%\" }",
            ),
            ("link = { clog = \"1ms\" }", "link = { clog = \"0s\" }"),
            ("link = { block = \"udp\" }", "link = { block = \"none\" }"),
            ("link = { mtu = 500 }", "link = { mtu = \"none\" }"),
            ("link = { delay = \"200ms\" }", "link = { delay = \"1ms\" }"),
        ] {
            let begun = step("27.5s", begin);
            assert!(!is_caught(&begun), "{begin}");
            assert!(!is_caught(&(begun + &step("28s", end))), "{begin}, {end}");
        }
    }

    #[test]
    fn members_that_left_or_were_forced_to_leave_may_be_reported() {
        assert!(!is_caught(&step(
            "20s",
            "leave = { nodes = [\"b\"], stay = true }"
        )));
        assert!(!is_caught(&step(
            "20s",
            "force_leave = { nodes = [\"c\"], target = \"b\" }"
        )));
    }

    #[test]
    fn a_member_that_missed_a_change_of_keys_may_be_reported() {
        let [install, change, remove] = [
            "install = \"second\"",
            "use = \"second\"",
            "remove = \"first\"",
        ]
        .map(|what| format!("key = {{ nodes = [\"a\"], {what} }}"));
        assert!(is_caught(
            &(step("1s", &install) + &step("6s", &change) + &step("11s", &remove))
        ));
        let missed = step("1s", "pause = [\"b\"]")
            + &step("2s", &install)
            + &step("7s", &change)
            + &step("12s", &remove);
        assert!(!is_caught(
            &(missed + &step("17s", "restart = { nodes = [\"b\"], join = [] }"))
        ));
    }
}
