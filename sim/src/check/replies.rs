//! Rules for what a process passes to its operator: replies, user events and queries.
//!
//! Each command has exactly one last reply. Before that, a query has a start, and at most one ack and
//! one response per member. A process delivers each user event and query once.

use std::collections::BTreeSet;

use villein_core::{Name, QueryKey, Reply, RequestId, UserEvent};

use super::{Broken, Checkers, ONE_REPLY, broken, require};
use crate::scenario::HostId;

/// A command without a reply, or a query in progress.
#[derive(Clone, Debug)]
pub(super) enum OpenCommand {
    Single,
    /// A query without `QueryStarted`. It may still be refused with a single reply.
    QueryGiven,
    /// A running query, with the members that have acknowledged and answered it.
    QueryStarted {
        acks: BTreeSet<Name>,
        responses: BTreeSet<Name>,
    },
}

impl Checkers {
    /// Records that a command was given.
    pub fn command(&mut self, host: HostId, id: RequestId, is_query: bool) {
        let command = if is_query {
            OpenCommand::QueryGiven
        } else {
            OpenCommand::Single
        };
        self.processes[host.index()].commands.insert(id, command);
    }

    /// Forgets the commands of a node that a move has replaced. They get no reply.
    pub(crate) fn forget_commands(&mut self, host: HostId) {
        self.processes[host.index()].commands.clear();
    }

    /// Checks a reply.
    pub fn reply(&mut self, host: HostId, id: RequestId, reply: &Reply) -> Result<(), Broken> {
        let commands = &mut self.processes[host.index()].commands;
        let Some(command) = commands.get_mut(&id) else {
            return broken(ONE_REPLY, format!("{reply:?} to {id:?}, which is not open"));
        };
        let seen = || format!("{reply:?} to {id:?}");
        let is_running_query = matches!(command, OpenCommand::QueryStarted { .. });
        match reply {
            Reply::QueryStarted => {
                require(
                    matches!(command, OpenCommand::QueryGiven),
                    "a query begins once",
                    seen,
                )?;
                *command = OpenCommand::QueryStarted {
                    acks: BTreeSet::new(),
                    responses: BTreeSet::new(),
                };
                Ok(())
            }
            Reply::QueryAck { from } => {
                let is_first = match command {
                    OpenCommand::QueryStarted { acks, .. } => acks.insert(from.clone()),
                    OpenCommand::Single | OpenCommand::QueryGiven => false,
                };
                require(is_first, "a member acknowledges a query once", seen)
            }
            Reply::QueryResponse { from, .. } => {
                let is_first = match command {
                    OpenCommand::QueryStarted { responses, .. } => responses.insert(from.clone()),
                    OpenCommand::Single | OpenCommand::QueryGiven => false,
                };
                require(is_first, "a member answers a query once", seen)
            }
            Reply::QueryDone => {
                commands.remove(&id);
                require(is_running_query, "a query ends after its beginning", seen)
            }
            Reply::EventHeld | Reply::Run(_) if !reply.is_last() => {
                require(!is_running_query, ONE_REPLY, seen)
            }
            Reply::Joined { .. }
            | Reply::Left
            | Reply::Rejoined
            | Reply::ForceLeft
            | Reply::EventSent
            | Reply::Responded
            | Reply::TagsSet
            | Reply::Keys(_)
            | Reply::EventHeld
            | Reply::Run(_)
            | Reply::Pinged(_)
            | Reply::ReleasesFound
            | Reply::Stopping
            | Reply::Why(_)
            | Reply::Failed(_) => {
                commands.remove(&id);
                require(!is_running_query, ONE_REPLY, seen)
            }
        }
    }

    /// Checks that a process receives each user event only once.
    pub fn user_event(&mut self, host: HostId, event: &UserEvent) -> Result<(), Broken> {
        let process = &mut self.processes[host.index()];
        process.clocks.event.on_received(event.ltime);
        let same_time = process.user_events.entry(event.ltime).or_default();
        let is_repeat = same_time
            .iter()
            .any(|other| other.name == event.name && other.payload == event.payload);
        same_time.push(event.clone());
        require(!is_repeat, "a process gets an event once", || {
            let name = String::from_utf8_lossy(&event.name);
            format!("{name} of time {} comes again", event.ltime)
        })
    }

    /// Records that a node has withdrawn a user event, which a join with replay then brings again.
    pub fn withdrawn(&mut self, host: HostId, event: &UserEvent) {
        let received = &mut self.processes[host.index()].user_events;
        if let Some(same_time) = received.get_mut(&event.ltime) {
            same_time.retain(|it| it != event);
        }
    }

    /// Checks that a process receives each query only once.
    pub fn asked(&mut self, host: HostId, query: QueryKey) -> Result<(), Broken> {
        let process = &mut self.processes[host.index()];
        process.clocks.query.on_received(query.ltime);
        let is_new = process.queries.insert(query);
        require(is_new, "a process gets a query once", || {
            format!("the query of time {} comes again", query.ltime)
        })
    }
}
