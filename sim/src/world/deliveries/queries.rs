//! The responses that a query to all members must get.
//!
//! When a query starts, each member that the asker lists is expected to respond. A response or an
//! excuse takes a member off that list. At the end, those that remain are a mistake, but only if
//! nothing can have kept them from responding in time.

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::config::Wire;
use villein_core::error::CommandError;
use villein_core::{Command, Name, Node, Reply, RequestId, Time};

use super::accepted::jumps;
use crate::check::Mismatch;
use crate::scenario::HostId;
use crate::world::hosts::HandlerQueue;
use crate::world::state::WorldState;

/// Room in a datagram for all but the name and the payload of a query or a response.
const OVERHEAD_BYTES: usize = 200;

/// The queries of a run. Times are true times.
#[derive(Default)]
pub(super) struct Queries {
    /// When the last Villein process of each host has started.
    started: BTreeMap<HostId, Time>,
    /// The running queries without a filter.
    asked: BTreeMap<(HostId, RequestId), Asked>,
}

/// A running query.
#[derive(Default)]
struct Asked {
    name: String,
    payload_bytes: usize,
    /// The time of the command on the asker's clock.
    given_at: Time,
    started: Time,
    /// How long the command has waited for a paused asker, which counts that to the query's age.
    waited: Duration,
    /// The asker's query clock just after the start.
    clock: u64,
    /// The members that can be expected to respond and have not.
    missing: BTreeMap<Name, HostId>,
    /// The longest time for which a query has meanwhile waited for other handlers, by host.
    queued: BTreeMap<HostId, Duration>,
}

impl Queries {
    pub(super) fn on_start(&mut self, world: WorldState<'_>, host: HostId) {
        self.forget_asked(host);
        match world.hosts[host].core() {
            Some(_) => self.started.insert(host, world.schedule.now()),
            None => self.started.remove(&host),
        };
    }

    pub(super) fn forget_asked(&mut self, host: HostId) {
        self.asked.retain(|&(asker, _), _| asker != host);
    }

    pub(super) fn on_command(&mut self, host: HostId, at: Time, id: RequestId, command: &Command) {
        if let Command::Query(question) = command
            && question.filters.is_empty()
        {
            let asked = Asked {
                name: String::from_utf8_lossy(&question.name).into(),
                payload_bytes: question.payload.len(),
                given_at: at,
                ..Asked::default()
            };
            self.asked.insert((host, id), asked);
        }
    }

    /// Handles a join or a first contact. The process then rejects the queries before its peer's
    /// latest, to prevent replays (U-62). Its own clock is an upper bound for the peer's.
    pub(super) fn on_join(&mut self, host: HostId, node: &Node) {
        self.excuse(host, |asked| asked.clock < node.stats().query_time.0);
    }

    /// Records a reply. Returns the mistake if it ends an incomplete query.
    pub(super) fn on_reply(
        &mut self,
        world: WorldState<'_>,
        host: HostId,
        id: RequestId,
        reply: &Reply,
    ) -> Option<Mismatch> {
        match reply {
            // A process that is paused while it reads a query takes it for an older one.
            Reply::Failed(CommandError::PastDeadline) => self.excuse(host, |_| true),
            Reply::QueryStarted => {
                let responders = self.responders(world, host);
                let asked = self.asked.get_mut(&(host, id))?;
                asked.started = world.schedule.now();
                asked.waited = world.hosts[host].local(asked.started).since(asked.given_at);
                asked.missing = responders;
                asked.clock = world.hosts[host].core()?.stats().query_time.0;
            }
            Reply::QueryResponse { from, .. } => {
                self.asked.get_mut(&(host, id))?.missing.remove(from);
            }
            Reply::QueryDone => {
                let asked = self.asked.remove(&(host, id))?;
                return self.incomplete(world, host, asked);
            }
            _ => {}
        }
        None
    }

    /// Records that a query, which may be any running one, has waited for other handlers.
    pub(super) fn on_delayed(&mut self, host: HostId, waited: Duration) {
        for asked in self.asked.values_mut() {
            let longest = asked.queued.entry(host).or_default();
            *longest = waited.max(*longest);
        }
    }

    /// Stops expecting a response from `host` to the running queries that `is_excused` selects.
    fn excuse(&mut self, host: HostId, is_excused: impl Fn(&Asked) -> bool) {
        for asked in self.asked.values_mut() {
            if is_excused(asked) {
                asked.missing.retain(|_, other| *other != host);
            }
        }
    }

    /// Returns the members that an asker lists, unless its query clock was behind theirs before this
    /// query advanced it. They may reject the query as old then. A process that has only
    /// memberlist's encoding may be unable to read the query until it has told the others so.
    fn responders(&self, world: WorldState<'_>, asker: HostId) -> BTreeMap<Name, HostId> {
        let clock = |host: HostId| world.hosts[host].core().map(|it| it.stats().query_time);
        let can_read = |it: &Node| it.has_contact() || it.config().wire != Wire::Memberlist;
        let hosts = self.started.keys().copied();
        let hosts = hosts.filter(|&host| world.hosts[host].core().is_some_and(can_read));
        hosts
            .filter(|&host| host != asker && world.lists(asker, host) && clock(host) < clock(asker))
            .map(|host| (world.hosts[host].name().clone(), host))
            .collect()
    }

    /// Names the members that had to respond to a query that has ended, and have not.
    fn incomplete(&self, world: WorldState<'_>, asker: HostId, asked: Asked) -> Option<Mismatch> {
        let mut missing = Vec::new();
        for (name, &host) in &asked.missing {
            if self.had_to_respond(world, asker, &asked, name, host) {
                missing.push(name.clone());
            }
        }
        if missing.is_empty() {
            return None;
        }
        Some(Mismatch::IncompleteQuery {
            at: world.schedule.scenario_time(),
            query: asked.name,
            asker: world.scenario.name(asker).to_owned(),
            missing,
        })
    }

    /// Returns `true` if a member has a quick handler for a query that ends now, its process is well
    /// older than the query, and the asker could reach it during the second half of the query.
    fn had_to_respond(
        &self,
        world: WorldState<'_>,
        asker: HostId,
        asked: &Asked,
        name: &Name,
        host: HostId,
    ) -> bool {
        let Some(answer) = world.scenario.nodes[host.index()].answers.get(&asked.name) else {
            return false;
        };
        let Some(member) = world.hosts[asker].core().and_then(|node| node.member(name)) else {
            return false;
        };
        let took = world.schedule.now().since(asked.started);
        let state = &world.hosts[host];
        let blocked_since = state.handlers().and_then(HandlerQueue::blocked_since);
        let blocked = blocked_since.map(|at| world.schedule.now().since(at));
        let queued = blocked
            .max(asked.queued.get(&host).copied())
            .unwrap_or_default();
        let is_quick = answer.exit == 0
            && queued + answer.after.longest() < took / 8
            && !state.is_shutting_down();
        let is_old = self
            .started
            .get(&host)
            .is_some_and(|&at| at + asked.waited + (asked.waited + took) / 2 <= asked.started);
        // A jump of the member's clock ends the query earlier there.
        let jumps = jumps(world, asked.started).into_iter();
        let jumped: Duration = jumps.filter(|it| it.0 == host).map(|it| it.1).sum();
        let is_reached = world
            .reach(asker, &member.info)
            .is_some_and(|reach| reach.directly >= took.min(took / 2 + jumped));
        // A large message takes a stream, which is slow to recover from a fault.
        let bytes = asked.name.len() + asked.payload_bytes.max(answer.payload.len());
        let fits = |host: HostId| {
            bytes + OVERHEAD_BYTES <= world.scenario.nodes[host.index()].swim.packet_bytes
        };
        let has_transport =
            (fits(asker) && fits(host)) || world.streams_pass_for(asker, host) >= Some(took);
        is_quick && is_old && is_reached && has_transport && world.lists(asker, host)
    }
}
