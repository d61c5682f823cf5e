//! The commands that operators and handlers have given, and the replies that they wait for.

use std::collections::BTreeMap;

use villein_core::command::{Command, Reply};
use villein_core::io::RequestId;
use villein_core::scale::ceil_log10;
use villein_core::time::nanos;

use crate::check::Broken;
use crate::record::words::{self, QueryTally};
use crate::scenario::{HostId, Scenario};
use crate::world::hosts::Hosts;

/// A command without a reply, or a query in progress.
struct Pending {
    /// The command as the timeline shows it.
    text: String,
    /// `true` if the process keeps running after a leave.
    stay: bool,
    /// True time by which the reply is due.
    until: u64,
    /// True time at which the command was given.
    since: u64,
    /// The line of the step that gave it.
    line: Option<usize>,
    words: QueryTally,
}

/// The text of a command and its reply, and `true` if the process ends.
type Answered = (String, bool);

/// The commands of a run.
pub(crate) struct Script<'a> {
    scenario: &'a Scenario,
    pending: BTreeMap<(HostId, RequestId), Pending>,
    /// Number of commands that each host has received.
    given: BTreeMap<HostId, u64>,
    /// The line of the step that is being performed.
    line: Option<usize>,
}

impl<'a> Script<'a> {
    pub(crate) const fn new(scenario: &'a Scenario) -> Self {
        Self {
            scenario,
            pending: BTreeMap::new(),
            given: BTreeMap::new(),
            line: None,
        }
    }

    /// Sets the line of the step that gives the next commands.
    pub(crate) const fn set_line(&mut self, line: Option<usize>) {
        self.line = line;
    }

    /// Returns the line of the step that gave a command which has not ended.
    pub(crate) fn line(&self, host: HostId, id: RequestId) -> Option<usize> {
        self.pending.get(&(host, id))?.line
    }

    /// Records a command, which the timeline shows as `text`. If `stay` is set, the process keeps
    /// running after a leave. A name has at most this number of `addresses`.
    pub(crate) fn give(
        &mut self,
        host: HostId,
        (text, stay): (String, bool),
        command: &Command,
        since: u64,
        addresses: usize,
    ) -> RequestId {
        let until = since.saturating_add(self.patience(host, command, addresses));
        let given = self.given.entry(host).or_default();
        let id = RequestId(*given);
        *given += 1;
        let pending = Pending {
            text,
            stay,
            until,
            since,
            line: self.line,
            words: QueryTally::default(),
        };
        self.pending.insert((host, id), pending);
        id
    }

    /// Handles a reply. If it is the last one to its command, returns the text of both, and `true`
    /// if the process ends.
    pub(crate) fn reply(
        &mut self,
        host: HostId,
        id: RequestId,
        reply: Reply,
        now: u64,
    ) -> Option<Answered> {
        let tally = &mut self.pending.get_mut(&(host, id))?.words;
        match &reply {
            Reply::QueryStarted => {}
            Reply::QueryAck { from } => tally.acks.push(from.to_string()),
            Reply::QueryResponse { .. } => tally.answers.push(words::answer(&reply)),
            _ => return self.end(host, id, reply, now),
        }
        None
    }

    /// Handles the last reply to a command.
    fn end(&mut self, host: HostId, id: RequestId, last: Reply, now: u64) -> Option<Answered> {
        let pending = self.pending.remove(&(host, id))?;
        let answer = match &last {
            // The asker's timeline entry shows the response.
            Reply::Responded => return None,
            Reply::QueryDone => words::words(pending.words, now - pending.since),
            other => words::answer(other),
        };
        let ends = last == Reply::Stopping || last == Reply::Left && !pending.stay;
        Some((format!("{}: {answer}", pending.text), ends))
    }

    /// Forgets the commands of a process that has ended.
    pub(crate) fn forget(&mut self, host: HostId) {
        self.pending.retain(|(whose, _), _| *whose != host);
    }

    /// Returns `true` if every command has its reply.
    pub(crate) fn is_answered(&self) -> bool {
        self.pending.is_empty()
    }

    fn of(&self, host: HostId) -> impl Iterator<Item = &Pending> {
        let all = (host, RequestId(0))..=(host, RequestId(u64::MAX));
        self.pending.range(all).map(|(_, pending)| pending)
    }

    /// Returns a command that has no reply in time. Skips nodes that are frozen, stalled or still
    /// reading a backlog.
    pub(crate) fn overdue(&self, hosts: &Hosts<'_>, now: u64) -> Option<(HostId, Broken)> {
        let mut pending = self.pending.iter();
        let ((host, _), late) = pending.find(|((host, _), pending)| {
            hosts[*host].steady_since().is_some() && pending.until <= now
        })?;
        let rule = "each command has one reply";
        let seen = format!("\"{}\" was never answered", late.text);
        Some((*host, Broken { rule, seen }))
    }

    /// Returns the time limit for a reply, in nanoseconds: twice the node's own timeouts plus 1
    /// second.
    fn patience(&self, host: HostId, command: &Command, addresses: usize) -> u64 {
        let node = &self.scenario.nodes[host.index()];
        let stream = nanos(node.swim.stream_timeout);
        let broadcast = nanos(node.serf.broadcast_timeout);
        let patience = match command {
            // Each address takes one exchange.
            Command::Join { targets, .. } => stream
                .saturating_mul(2)
                .saturating_mul(targets.len() as u64)
                .saturating_mul(addresses.max(1) as u64),
            Command::Leave => broadcast
                .saturating_mul(2)
                .saturating_add(nanos(node.serf.leave_propagate_delay)),
            Command::Rejoin
            | Command::ForceLeave { .. }
            | Command::SetTags { .. }
            | Command::ReplaceTags(_) => broadcast,
            Command::UserEvent { .. }
            | Command::Respond { .. }
            | Command::EndQuery(_)
            | Command::Stop => 0,
            Command::Why(_) => 12_000_000_000,
            Command::Query(question) => question
                .timeout
                .map_or_else(|| self.query_timeout(host), nanos),
            // Key operations run one after another.
            Command::Key(_) => {
                let before = self.of(host).count() as u64 + 1;
                self.query_timeout(host).saturating_mul(before)
            }
        };
        patience.saturating_mul(2).saturating_add(1_000_000_000)
    }

    /// Returns the default query timeout for a cluster of this size, in nanoseconds (protocol.md
    /// 2.8).
    fn query_timeout(&self, host: HostId) -> u64 {
        let node = &self.scenario.nodes[host.index()];
        let size = ceil_log10(self.scenario.nodes.len() as u64 + 1).max(1);
        nanos(node.swim.gossip_interval)
            .saturating_mul(u64::from(node.serf.query_timeout_mult * size))
    }
}
