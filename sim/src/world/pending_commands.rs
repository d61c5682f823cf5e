//! The commands that operators and handlers have given, and the replies that they wait for.
//!
//! The timeline shows a command in one line with its reply, so the command is kept until then. Each
//! also has a generous deadline, by which the end of a run finds replies that the core has lost.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use villein_core::internal::limits::{EVENTS_AWAIT_JOIN_MAX, STOP_DRAIN_MAX, STREAM_TIMEOUTS_MAX};
use villein_core::internal::scale::ceil_log10;
use villein_core::internal::time::scaled;
use villein_core::{Command, MemberView, Question, Reply, RequestId, Status, Time};

use crate::check::{Broken, ONE_REPLY};
use crate::describe::reply::{QueryTally, ReplyLine};
use crate::describe::words;
use crate::hashicorp::is_selected;
use crate::scenario::{HostId, Scenario, Step, Verb};
use crate::units::SECOND;
use crate::world::hosts::{Agent, Hosts};
use crate::world::state::WorldState;

/// A command as an operator or a handler gives it.
#[derive(Clone)]
pub(crate) struct Invocation {
    pub(super) command: Command,
    /// The command as the timeline shows it.
    pub(super) text: String,
    pub(super) then: AfterReply,
}

/// What a process does when a command has its last reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AfterReply {
    /// It exits if it has stopped or left.
    Usual,
    /// It keeps running after a leave.
    Stay,
    /// It exits if the join has contacted nobody.
    ExitIfAlone,
    /// It has got SIGTERM, and so exits even if its leave fails. A new one starts after `down`.
    Exit { down: Option<Duration> },
}

impl Invocation {
    pub(crate) fn new(text: impl Into<String>, command: Command) -> Self {
        Self {
            command,
            text: text.into(),
            then: AfterReply::Usual,
        }
    }
}

/// A command without a reply, or a query in progress. Times are true times.
struct Pending<'a> {
    text: String,
    /// The text for a snapshot, if the usual one is cut off.
    whole_text: Option<String>,
    is_leave: bool,
    is_stop: bool,
    is_join: bool,
    then: AfterReply,
    given_at: Time,
    time_limit: Duration,
    /// The step that gave it.
    step: Option<&'a Step>,
    tally: QueryTally,
}

/// A command that has its last reply.
pub(super) struct Answered<'a> {
    pub(super) reply: ReplyLine,
    pub(super) then: AfterReply,
    /// The step that gave it.
    pub(super) step: Option<&'a Step>,
}

/// The commands of a run.
pub(crate) struct PendingCommands<'a> {
    scenario: &'a Scenario,
    pending: BTreeMap<(HostId, RequestId), Pending<'a>>,
    /// Number of commands that each host has received.
    given: BTreeMap<HostId, u64>,
    /// The longest delay of any answer of the name server.
    slowest_lookup: Duration,
    /// The step that is being performed, which gives the next commands.
    pub(super) step: Option<&'a Step>,
}

impl<'a> PendingCommands<'a> {
    pub(crate) fn new(scenario: &'a Scenario) -> Self {
        let mut slowest_lookup = Duration::ZERO;
        for step in scenario.steps.iter() {
            if let Verb::Dns(answers) = &step.verb {
                for (_, answer) in answers {
                    slowest_lookup = slowest_lookup.max(answer.after);
                }
            }
        }
        Self {
            scenario,
            pending: BTreeMap::new(),
            given: BTreeMap::new(),
            slowest_lookup,
            step: None,
        }
    }

    /// Records a command, and returns its id. No name resolves to more than `addresses_max` addresses.
    pub(super) fn give(
        &mut self,
        host: HostId,
        invocation: &Invocation,
        tally: QueryTally,
        now: Time,
        addresses_max: usize,
    ) -> RequestId {
        let whole_text = matches!(invocation.command, Command::SetTags { .. })
            .then(|| words::whole_command(self.scenario, &invocation.command));
        let pending = Pending {
            whole_text,
            text: invocation.text.clone(),
            is_leave: invocation.command == Command::Leave,
            is_stop: invocation.command == Command::Stop,
            is_join: matches!(invocation.command, Command::Join { .. }),
            then: invocation.then,
            given_at: now,
            time_limit: self.time_limit(host, &invocation.command, addresses_max),
            step: self.step,
            tally,
        };
        let id = self.next_id(host);
        self.pending.insert((host, id), pending);
        id
    }

    /// Returns the id for a command. By itself, this is for one that the timeline does not show.
    pub(super) fn next_id(&mut self, host: HostId) -> RequestId {
        let given = self.given.entry(host).or_default();
        *given += 1;
        RequestId(*given - 1)
    }

    /// Handles a reply. Returns `None` unless it ends a command that the timeline shows.
    pub(super) fn on_reply(
        &mut self,
        host: HostId,
        id: RequestId,
        reply: &Reply,
        now: Time,
    ) -> Option<Answered<'a>> {
        let tally = &mut self.pending.get_mut(&(host, id))?.tally;
        match reply {
            Reply::QueryAck { from } => tally.acks.push(from.to_string()),
            Reply::QueryResponse { from, payload } => {
                tally.silent.remove(&from.to_string());
                let payload = String::from_utf8_lossy(payload).into();
                tally
                    .answers
                    .entry(payload)
                    .or_default()
                    .push(from.to_string());
            }
            _ if reply.is_last() => return self.on_last_reply(host, id, reply, now),
            _ => {}
        }
        None
    }

    fn on_last_reply(
        &mut self,
        host: HostId,
        id: RequestId,
        reply: &Reply,
        now: Time,
    ) -> Option<Answered<'a>> {
        let pending = self.pending.remove(&(host, id))?;
        let mut answer = match reply {
            // The asker's timeline entry shows the response.
            Reply::Responded => return None,
            Reply::QueryDone => {
                let took = now.since(pending.given_at);
                ReplyLine::of_query(self.scenario, &pending.text, pending.tally, took)
            }
            other => ReplyLine::of(&pending.text, other),
        };
        answer.command = pending.whole_text.unwrap_or(pending.text);
        answer.step = pending.step.map(|it| it.series);
        Some(Answered {
            reply: answer,
            then: pending.then,
            step: pending.step,
        })
    }

    /// Forgets the commands of a node that has ended, and returns their texts.
    pub(crate) fn forget(&mut self, host: HostId) -> Vec<String> {
        let commands = self.pending.extract_if(of_host(host), |_, _| true);
        commands.map(|(_, pending)| pending.text).collect()
    }

    /// Returns `true` if a process was told to leave or to stop, and has not replied yet.
    pub(super) fn is_ending(&self, host: HostId) -> bool {
        self.pending
            .range(of_host(host))
            .any(|(_, it)| it.is_leave || it.is_stop)
    }

    /// Returns `true` if a process was told to leave, and has not replied yet.
    pub(super) fn is_leaving(&self, host: HostId) -> bool {
        self.pending.range(of_host(host)).any(|(_, it)| it.is_leave)
    }

    /// Returns `true` if every command has its reply.
    pub(crate) fn is_answered(&self) -> bool {
        self.pending.is_empty()
    }

    /// Returns a command that has no reply in time. Skips nodes that are frozen, stalled or still
    /// reading a backlog. A join gets the longest time of its push/pulls while its host `is_exchanging`.
    pub(crate) fn overdue(
        &self,
        hosts: &Hosts<'_>,
        now: Time,
        is_exchanging: impl Fn(HostId) -> bool,
    ) -> Option<(HostId, Broken)> {
        for (&(host, _), pending) in &self.pending {
            let is_overdue = |factor| now.since(pending.given_at) >= pending.time_limit * factor;
            if hosts[host].steady_since().is_some()
                && is_overdue(1)
                && (!pending.is_join || !is_exchanging(host) || is_overdue(STREAM_TIMEOUTS_MAX))
            {
                let seen = format!("\"{}\" was never answered", pending.text);
                return Some((
                    host,
                    Broken {
                        rule: ONE_REPLY,
                        seen,
                    },
                ));
            }
        }
        None
    }

    /// Returns the time limit for a reply: twice the node's own timeouts plus 1 second.
    fn time_limit(&self, host: HostId, command: &Command, addresses_max: usize) -> Duration {
        let node = &self.scenario.nodes[host.index()];
        let broadcast = node.serf.broadcast_timeout;
        let timeouts = match command {
            // Each target takes one lookup, and each address one exchange.
            Command::Join { targets, .. } | Command::JoinDiscovered(targets) => {
                let exchanges = targets.len() * addresses_max.max(1);
                scaled(node.swim.stream_timeout * 2, exchanges as u64, 1)
                    + scaled(self.slowest_lookup, targets.len() as u64, 1)
            }
            // HashiCorp's agent waits through a prune as through a leave.
            Command::Leave | Command::ForceLeave { prune: true, .. } => {
                broadcast * 2 + node.serf.leave_propagate_delay
            }
            Command::Rejoin
            | Command::ForceLeave { .. }
            | Command::SetTags { .. }
            | Command::ReplaceTags(_) => broadcast,
            Command::UserEvent { .. } | Command::Respond { .. } => Duration::ZERO,
            Command::Stop => EVENTS_AWAIT_JOIN_MAX + STOP_DRAIN_MAX,
            Command::Run(_) | Command::Ping(_) | Command::FindReleases(_) => {
                unreachable!("`runs.rs` and `inquiries.rs` follow these commands")
            }
            Command::Why(_) => Duration::from_secs(12),
            Command::Query(question) => {
                question.timeout.unwrap_or_else(|| self.query_timeout(host))
            }
            // Key operations run one after another.
            Command::Key(_) => {
                let waiting = self.pending.range(of_host(host)).count();
                scaled(self.query_timeout(host), waiting as u64 + 1, 1)
            }
        };
        timeouts * 2 + SECOND
    }

    /// Returns the default query timeout for a cluster of this size (protocol.md 2.8).
    fn query_timeout(&self, host: HostId) -> Duration {
        let node = &self.scenario.nodes[host.index()];
        let size = ceil_log10(self.scenario.nodes.len() as u64 + 1).max(1);
        scaled(
            node.swim.gossip_interval,
            u64::from(node.serf.query_timeout_mult * size),
            1,
        )
    }
}

/// Returns the keys of all commands of a host.
const fn of_host(host: HostId) -> RangeInclusive<(HostId, RequestId)> {
    (host, RequestId(0))..=(host, RequestId(u64::MAX))
}

impl WorldState<'_> {
    /// Returns the tally with which a query starts. It has the members that the asker lists and that
    /// have a handler, so that a report can say who has not responded.
    pub(super) fn addressees(&self, asker: HostId, query: &Question) -> QueryTally {
        let mut tally = QueryTally::default();
        for MemberView { info, .. } in self.hosts[asker]
            .node()
            .into_iter()
            .flat_map(Agent::members)
        {
            let host = self.scenario.host_with(info.addr.socket_addr());
            let has_handler = host.is_none_or(|it| self.scenario.answer(it, &query.name).is_some());
            if !has_handler || info.status == Status::Left {
                continue;
            }
            if is_selected(&query.filters, &info.name, &info.tags()) {
                tally.silent.insert(info.name.to_string());
            } else {
                tally.excluded.push(info.name.to_string());
            }
        }
        tally
    }
}
