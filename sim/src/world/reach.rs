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

use villein_core::config::Wire;
use villein_core::internal::limits::LAST_PING_RELAYS_MAX;
use villein_core::{Command, MemberInfo, Name, Status, Time};

use crate::check::{Broken, Reach, UNDISTURBED_PROBES};
use crate::scenario::{Block, HostId, Link, NodeSpec, Route, Scenario};
use crate::world::hosts::Host;
use crate::world::network::CHECKSUM;
use crate::world::presence::quiet_within;
use crate::world::state::WorldState;

/// Number of probe intervals without a fault after which two nodes count as in touch with each
/// other.
const IN_TOUCH_PROBES: u32 = 10;

/// The link filters that let probes pass.
const PROBES_PASS: &[Block] = &[Block::Nothing, Block::Streams];

/// The link filters that let a restarted member learn of all others, which takes a stream.
pub(super) const ALL_PASSES: &[Block] = &[Block::Nothing];

impl WorldState<'_> {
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
        let through_others = if self.network.is_attacked(self.schedule.now()) {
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
    /// reports, as with memberlist's settings, passes on those of any member or attacker. Only a cluster without
    /// any fault then rules a report out, once the suspicions from the last fault have expired.
    pub(crate) fn reach_for_report(&self, host: HostId, member: &MemberInfo) -> Option<Reach> {
        let reach = self.reach(host, member)?;
        let node = &self.scenario.nodes[host.index()];
        if node.swim.lifeguard.ask_first {
            return Some(reach);
        }
        if self.scenario.has_attacker() {
            return None;
        }
        let other = self.hosts.at(member.addr.socket_addr())?;
        let thirds = self.scenario.hosts().filter(|&third| third != other);
        let of_all = thirds.map(|third| self.undisturbed(third, other, PROBES_PASS));
        let calm = of_all.min()??;
        let delay = verdict_delay(self.scenario).saturating_add(coalescing(node));
        Some(Reach {
            directly: Duration::ZERO,
            through_others: calm.saturating_sub(delay),
        })
    }

    /// Returns the time for which some third member, which both list, has been in touch with both. A
    /// node asks at most 16 relays at once, so a larger cluster needs one such member in 16.
    fn undisturbed_through_others(&self, host: HostId, other: HostId) -> Option<Duration> {
        let links = &self.network.links;
        // In a partition, every node asks this about half of the members.
        if links.share_nobody(host, other) {
            return None;
        }
        // Cuts come first, because a lookup in each member list of a large cluster takes long.
        // Those from one host are next to each other in memory.
        let thirds = self
            .scenario
            .hosts()
            .filter(|&third| third != host && third != other)
            .filter(|&third| {
                !links.is_cut(Route::new(host, third)) && !links.is_cut(Route::new(other, third))
            })
            .filter(|&third| self.knows_relay(host, third) && self.lists(third, other));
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

    /// Returns `true` if a node already listed a member when it sent the pings for its current report.
    fn knows_relay(&self, host: HostId, relay: HostId) -> bool {
        let spec = &self.scenario.nodes[host.index()];
        let pinging = spec.swim.probe_interval.saturating_mul(UNDISTURBED_PROBES);
        let needed = pinging.saturating_add(coalescing(spec));
        self.has_listed_for(host, relay, needed)
    }

    /// Returns `true` if a node has listed the process on another host as alive for that long.
    pub(super) fn has_listed_for(&self, host: HostId, other: HostId, time: Duration) -> bool {
        let details = || self.hosts[host].core()?.details(self.hosts[other].name());
        self.lists(host, other)
            && details().is_some_and(|it| it.status_age.is_none_or(|age| age >= time))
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
            let is_new = joined_at.is_some_and(|&at| self.schedule.now().since(at) < needed);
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
        let (uplinks, now) = (&self.network.uplinks, self.schedule.now());
        let since = [
            here.steady_since()?,
            there.steady_since()?,
            // With their earlier keys, they may not have understood each other.
            here.keys_since(),
            there.keys_since(),
            links.good_since(Route::new(host, other), is_good)?,
            links.good_since(Route::new(other, host), is_good)?,
            uplinks.clear_since(Route::new(host, other), now)?,
            uplinks.clear_since(Route::new(other, host), now)?,
        ];
        if self.is_forced_out(there.name()) {
            return None;
        }
        Some(now.since(since.into_iter().max()?))
    }

    /// Returns the time for which streams have passed between two undisturbed processes.
    pub(super) fn streams_pass_for(&self, host: HostId, other: HostId) -> Option<Duration> {
        let is_good = |link: &Link| !link.refuse.is_possible() && !link.reset.is_possible();
        let since = |route| self.network.links.good_since(route, is_good);
        let route = Route::new(host, other);
        let since = since(route)?.max(since(route.reversed())?);
        let undisturbed = self.undisturbed(host, other, ALL_PASSES)?;
        Some(undisturbed.min(self.schedule.now().since(since)))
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
        let now = self.schedule.scenario_time();
        let mut past = self
            .scenario
            .steps
            .distinct()
            .take_while(|step| step.at <= now);
        past.any(|step| matches!(step.verb.command(), Some(Command::ForceLeave { node, .. }) if node == name))
    }
}

/// Returns the time for which the checks of this module look back at earlier states of the links.
pub(crate) fn memory(scenario: &Scenario) -> Duration {
    let memory = scenario.hosts().map(|host| {
        quiet_within(scenario, host).saturating_add(coalescing(&scenario.nodes[host.index()]))
    });
    memory
        .max()
        .unwrap_or_default()
        .saturating_add(verdict_delay(scenario))
}

/// Returns the longest time from a fault until the last verdict that it causes, on any node: a probe
/// in the worst local health, and a suspicion.
fn verdict_delay(scenario: &Scenario) -> Duration {
    let delays = scenario.nodes.iter().map(|node| {
        let probe = node
            .swim
            .probe_interval
            .saturating_mul(node.swim.lifeguard.awareness_max.into());
        let (_, longest_suspicion) = node.swim.suspicion_times(scenario.nodes.len() as u64);
        probe.saturating_add(longest_suspicion)
    });
    delays.max().unwrap_or_default()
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
    let agents = one.node().zip(other.node());
    !is_mixed && agents.is_some_and(|(one, other)| one.has_key_of(other) && other.has_key_of(one))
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
