//! Connects the roster with the agent: reads the members, sends the pings, and posts each new list.
//!
//! Member events can be late or dropped, so the roster only ever gets whole member lists. They are
//! read at an interval, and an event or the answer to a ping brings the next read forward. A lost
//! connection is opened again without end, because the agent may only be restarting.
//!
//! The roster decides who is listed. It removes a failed member only if a *witness* (a selected
//! member on another host) answers a ping, which proves that the agent is not cut off. Otherwise it
//! *holds* the member in the list. The header of `roster.rs` has the rules.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use villein::internal::os::threads::{self, DEFAULT_STACK_BYTES};
use villein_core::internal::limits::PING_TIMEOUT_MAX;
use villein_core::internal::msgpack::Value;
use villein_core::{Status, Time};
use villein_daemon::rpc_protocol::texts::{KnownError, read_status};
use villein_daemon::rpc_protocol::{self as rpc, Request};

use super::mailbox::Mailbox;
use super::member::{Member, Name};
use super::roster::{Change, Roster, Sighting};
use super::schedule::BATCH_TIME;
use super::{Clock, Level, folded};
use crate::client::selection::Selection;
use crate::client::service::{Link, log};
use crate::commands::check::tag::CheckTag;
use crate::error::ErrorMessage;
use crate::rpc::{Client, ConnectError, RpcArgs, RpcError, bytes_field};

const MEMBER_EVENTS: &str = "member-join,member-leave,member-failed,member-update,member-reap";
/// How often events are read while the reply to a ping is awaited.
const EVENT_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The longest silence on the connection for pings. A proxy or a firewall would drop an idle one, which would
/// show only when a member fails.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(3);
/// A later reply to a ping means that its connection is lost.
const PING_REPLY_MAX: Duration = PING_TIMEOUT_MAX.saturating_add(crate::rpc::TIMEOUT);
/// How long after the start the log says why there is no list yet.
const EXPLAIN_AFTER: Duration = Duration::from_secs(2);

/// The watcher's side of the connection to the agent.
pub(super) struct Observer {
    rpc: RpcArgs,
    selection: Selection,
    roster: Roster,
    mailbox: Arc<Mailbox>,
    clock: Clock,
    /// The tag that `-passing` refers to.
    check: Option<CheckTag>,
    link: Link,
    /// The reason for having no first list that was logged last.
    logged_wait: Option<NoWitness>,
}

/// Why there is no first list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NoWitness {
    NobodyAnswers,
    NobodySelected,
}

impl fmt::Display for NoWitness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NobodyAnswers => "no selected member on another host answers",
            Self::NobodySelected => {
                "no live member is selected. Compare -tag and -node with 'serf members'"
            }
        })
    }
}

/// The connections on which the agent has accepted the watcher.
struct Session {
    /// For the member list and its events.
    client: Client,
    /// An agent serves the requests of a connection in turn, and a ping can take seconds.
    pinger: Client,
    pinged_at: Time,
    /// Set if the last ping is a round of the roster. The others only keep the connection alive.
    is_round: bool,
    agent_name: Name,
}

impl Observer {
    pub(super) fn new(
        rpc: RpcArgs,
        selection: Selection,
        check: Option<CheckTag>,
        roster: Roster,
        mailbox: Arc<Mailbox>,
        clock: Clock,
    ) -> Self {
        Self {
            rpc,
            selection,
            roster,
            mailbox,
            clock,
            check,
            link: Link::default(),
            logged_wait: None,
        }
    }

    /// Observes the agent in a new thread, until the process ends or an error is posted.
    pub(super) fn spawn(mut self) -> Result<(), String> {
        let observe = move || {
            let error = self.run();
            self.mailbox.post(|mail| mail.fatal = Some(error));
        };
        let thread = threads::spawn("observer", DEFAULT_STACK_BYTES, observe);
        thread.map(drop).map_err(|error| format!("Error: {error}"))
    }

    /// Returns the message of an error that waiting does not fix.
    fn run(&mut self) -> ErrorMessage {
        loop {
            let error = match self.connect() {
                Ok(session) => {
                    let Err(error) = self.follow(session);
                    error.into()
                }
                Err(ConnectError::Rpc(error))
                    if error.known() == Some(KnownError::UnsupportedCommand) =>
                {
                    return "Error: the agent lacks the RPC command 'ping', which serf watch needs. It \
                            is HashiCorp's: replace it with Villein's"
                        .into();
                }
                Err(error) => error,
            };
            self.roster.on_agent_lost();
            self.report();
            if let Err(fatal) = self.link.wait_after(error) {
                return fatal;
            }
        }
    }

    fn connect(&mut self) -> Result<Session, ConnectError> {
        let mut pinger = Client::connect(&self.rpc)?;
        // Ping nobody, so that an agent without the command `ping` is noticed now, and not when the
        // first member fails.
        pinger.ask(&Request::Ping { nodes: Vec::new() })?;
        let mut client = Client::connect(&self.rpc)?;
        let kind = MEMBER_EVENTS.into();
        client.ask(&Request::Stream { kind })?;
        let agent_name = self.link.greet(&mut client)?;
        Ok(Session {
            client,
            pinger,
            pinged_at: self.clock.now(),
            is_round: false,
            agent_name,
        })
    }

    /// Feeds the roster until the connection fails.
    fn follow(&mut self, mut session: Session) -> Result<!, RpcError> {
        let mut pruned = BTreeSet::new();
        // After a change, read the list once more at this time, so that one run of the command
        // covers all changes within `BATCH_TIME`.
        let mut batch_end = None;
        loop {
            let members = session.client.members()?;
            let interval = read_interval(members.len());
            self.selection.update(&members);
            let sighting = |member| self.sighting(member, &session.agent_name);
            let view = Vec::from_iter(members.into_iter().filter_map(sighting));
            let read_at = self.clock.now();
            self.roster.on_members(read_at, &view, &pruned);
            if session.pinger.unanswered() == 0 {
                self.explain_wait(read_at, &view);
            }
            batch_end.take_if(|end| *end <= read_at);
            if self.report() {
                batch_end.get_or_insert(read_at + BATCH_TIME);
            }

            let next_read = batch_end.unwrap_or(Time::MAX).min(read_at + interval);
            // A storm of events must not keep the agent busy with lists.
            let read_after_event = read_at + interval / 5;
            pruned = self.wait_for_read(&mut session, next_read, read_after_event)?;
        }
    }

    /// Sends pings and reads events until it is time to read the member list again. That is at
    /// `next_read`, or as soon as a ping is answered. A member event also ends the wait, but not
    /// before `read_after_event`. Returns the members that were pruned meanwhile.
    fn wait_for_read(
        &mut self,
        session: &mut Session,
        mut next_read: Time,
        read_after_event: Time,
    ) -> Result<BTreeSet<Name>, RpcError> {
        let mut pruned = BTreeSet::new();
        while self.clock.now() < next_read {
            let now = self.clock.now();
            if session.pinger.unanswered() == 0 {
                self.ping_if_due(session, now);
            }
            // The thread can block on only one connection. While a ping is unanswered, it blocks on
            // that one, and only polls the other for events.
            let mut wait = Duration::ZERO;
            if session.pinger.unanswered() == 0 {
                let next_round = self.roster.next_ping().unwrap_or(Time::MAX);
                let next_ping = next_round.min(session.pinged_at + KEEP_ALIVE_INTERVAL);
                wait = next_read.min(next_ping).since(now);
            } else {
                match session
                    .pinger
                    .ping_reply(next_read.since(now).min(EVENT_CHECK_INTERVAL))?
                {
                    Some(answered) if session.is_round => {
                        self.roster.on_answers(answered);
                        next_read = now;
                    }
                    None if now > session.pinged_at + PING_REPLY_MAX => {
                        return Err(session.pinger.silent());
                    }
                    Some(_) | None => {}
                }
            }
            while let Some(event) = session.client.next_event(wait)? {
                wait = Duration::ZERO;
                pruned.extend(pruned_members(&event));
                next_read = next_read.min(read_after_event);
            }
        }
        Ok(pruned)
    }

    /// Starts the roster's next round, or pings nobody if the connection has been silent for long.
    fn ping_if_due(&mut self, session: &mut Session, now: Time) {
        let is_round = self.roster.next_ping().is_some_and(|at| at <= now);
        let nodes = if is_round {
            self.roster.start_ping(now)
        } else if now >= session.pinged_at + KEEP_ALIVE_INTERVAL {
            Vec::new()
        } else {
            return;
        };
        (session.pinged_at, session.is_round) = (now, is_round);
        session.pinger.post(&Request::Ping { nodes });
    }

    /// Converts an entry of the agent's list. Returns `None` if it has no valid address.
    fn sighting(&self, listed: rpc::Member, agent_name: &Name) -> Option<Sighting> {
        let status = listed.read_status();
        let is_selected = self.selection.includes(&listed);
        let addr = SocketAddr::new(listed.ip()?, listed.port);
        let tags = listed.tags.into_iter().collect();
        let member = Member {
            name: listed.name,
            addr,
            health: self.check.as_ref().and_then(|check| check.read(&tags)),
            tags,
        };
        Some(Sighting {
            status,
            is_selected,
            is_agent: member.name == *agent_name,
            member,
        })
    }

    /// Logs why there is no first list, if that is not just the time of `-grace`.
    fn explain_wait(&mut self, now: Time, view: &[Sighting]) {
        if !self.roster.is_starting()
            || self.roster.has_witness()
            || now < Time::ZERO + EXPLAIN_AFTER
        {
            return;
        }
        let is_listed = |it: &Sighting| it.is_selected && it.status == Status::Alive;
        let reason = if view.iter().any(is_listed) {
            NoWitness::NobodyAnswers
        } else {
            NoWitness::NobodySelected
        };
        if self.logged_wait.replace(reason) != Some(reason) {
            log(Level::Warn, format!("Waiting for a witness: {reason}"));
        }
    }

    /// Logs what the roster has decided, and posts its list. Returns `true` if there is a new one.
    fn report(&mut self) -> bool {
        let list = self.roster.take_list(self.clock.now());
        for (change, names) in self.roster.take_changes() {
            let (level, text) = describe(change);
            log(level, format!("{text}: {}", folded(&names)));
        }
        if list.as_ref().is_some_and(Vec::is_empty) {
            log(Level::Warn, "The list is empty");
        }
        let has_witness = self.roster.has_witness();
        let missing = self.roster.missing();
        let is_new = list.is_some();
        self.mailbox.post(|mail| {
            mail.missing = missing;
            mail.has_witness = has_witness;
            if is_new {
                mail.list = list;
            }
        });
        is_new
    }
}

/// Returns the time between two reads of the member list if no event arrives. The agent coalesces
/// member events for up to 3 s, and may drop them. A long list costs more to read.
fn read_interval(members: usize) -> Duration {
    let millis = 500 + members as u64;
    Duration::from_millis(millis.min(5_000))
}

/// Returns the members of a `member-reap` event whose status is `left`, as after
/// `serf force-leave -prune`. The roster removes these without a witness. Reaped members that had
/// failed are omitted, because the agent may have been cut off and wrong about them.
fn pruned_members(event: &Value) -> Vec<Name> {
    let (Some(b"member-reap"), Some(Value::Array(members))) =
        (bytes_field(event, "Event"), event.get("Members"))
    else {
        return Vec::new();
    };
    let left = members
        .iter()
        .filter(|it| bytes_field(it, "Status").map(read_status) == Some(Status::Left));
    left.filter_map(|it| Some(bytes_field(it, "Name")?.to_vec()))
        .collect()
}

const fn describe(change: Change) -> (Level, &'static str) {
    match change {
        Change::Added => (Level::Info, "Added"),
        Change::Returned => (Level::Info, "Alive again"),
        Change::Drained => (Level::Info, "Removed because of a tag"),
        Change::Left => (Level::Info, "Left, and listed for the time of -grace"),
        Change::Failed => (Level::Info, "Failed"),
        Change::Unknown => (Level::Info, "Unknown to the agent"),
        Change::Held => (Level::Warn, "Holding until witnesses answer"),
        Change::Removed => (Level::Info, "Removed"),
        Change::Replaced => (Level::Info, "Removed because a live member has the address"),
        Change::Pruned => (Level::Info, "Removed because the agent has pruned them"),
    }
}
