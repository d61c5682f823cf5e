//! What a run has shown instead of what an expectation asks for.
//!
//! Reports print a mismatch, and `sim shrink` compares two of them to decide whether a smaller
//! scenario still fails in the same way (`is_alike` in `search/shrink/failure.rs`).

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use villein_core::{GossipAddr, LamportTime, MemberEventKind, Name, Status, Tags, Time};

use crate::describe::expected::shown;
use crate::describe::words;
use crate::scenario::{Standing, Vacuity};
use crate::units::{Seconds, join};

/// The reason why an expectation is not met. Hosts appear by their names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Mismatch {
    /// No process runs on this host, or on any.
    NoProcess(Option<String>),
    /// No command was answered on this host, or on any.
    NoReply(Option<String>),
    /// This host, or each one, got too few user events to have an order.
    TooFewEvents(Option<String>),
    /// No process runs that has not left.
    NoMember,
    /// Nothing differs, but nothing could have.
    Vacuous(Vacuity),
    NotListed {
        watcher: Watcher,
        member: Name,
    },
    Status {
        watcher: Watcher,
        member: Name,
        status: Status,
        /// The expected standing, if the expectation is too long for its own text to show it.
        wanted: Option<Standing>,
    },
    ForbiddenStatus {
        node: Name,
        member: Name,
        standing: Standing,
        /// `true` if it was so when the window of the expectation opened.
        is_from_start: bool,
    },
    /// Two nodes list a member with different statuses.
    StatusesDiffer {
        member: Name,
        nodes: [String; 2],
        statuses: [Status; 2],
    },
    /// Two nodes list a member at different addresses.
    AddressesDiffer {
        member: Name,
        nodes: [String; 2],
        addrs: [GossipAddr; 2],
    },
    Address {
        watcher: Watcher,
        member: Name,
        addr: SocketAddr,
        /// The host at that address, if there is one.
        host: Option<String>,
    },
    Tags {
        watcher: Watcher,
        member: Name,
        tags: Tags,
    },
    /// The keys of a node by their names in the scenario, the primary one first.
    Keys {
        watcher: Watcher,
        keys: Vec<String>,
    },
    /// A node lacks the primary key of a member.
    CannotDecrypt {
        watcher: Watcher,
        member: Name,
    },
    /// The hosts with a wrong count, by that count.
    Counts(BTreeMap<u64, Vec<String>>),
    /// The number of packets or connections.
    Traffic(u64),
    ShutDown(String),
    KeptRunning(String),
    OutOfOrder {
        node: Name,
        ltime: LamportTime,
        previous: LamportTime,
    },
    MemberEvent {
        node: Name,
        member: Name,
        kind: MemberEventKind,
    },
    /// A user event or a query.
    Received {
        node: Name,
        is_query: bool,
        name: String,
    },
    Response {
        node: Name,
        from: Name,
    },
    Reply {
        node: Name,
        line: String,
    },
    Logged {
        node: Name,
        line: String,
    },
    MissedEvent {
        hosts: Vec<String>,
        event: EventLabel,
    },
    WrongDelivery {
        at: Time,
        host: String,
        event: EventLabel,
        reason: WrongDelivery,
    },
    /// A host has reported the events from `first` to `last` as missed.
    WrongReport {
        at: Time,
        host: String,
        first: LamportTime,
        last: LamportTime,
        reason: WrongReport,
    },
    IncompleteQuery {
        at: Time,
        query: String,
        asker: String,
        missing: Vec<Name>,
    },
}

/// The process whose member list or keyring is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Watcher {
    pub(crate) name: String,
    /// Its host, if that has another name.
    pub(crate) host: Option<String>,
}

/// A user event, with the beginnings of its name and payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EventLabel {
    pub(crate) name: String,
    pub(crate) payload: String,
    pub(crate) ltime: u64,
}

/// Why a host must not have handled a user event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WrongDelivery {
    /// The host had already handled the event.
    Repeated,
    /// The event is a past one for the host, or a newer coalescing event has replaced it.
    MustSkip,
}

/// Why a host must not have reported user events as missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WrongReport {
    NotMissed,
    SentBeforeJoin,
    StillRemembered,
    NotToSkip,
}

impl Mismatch {
    /// Returns the hosts and the members that it names.
    pub(crate) fn names(&self) -> Vec<Name> {
        let name = |text: &String| Name::from(text.as_str());
        let host = |watcher: &Watcher| name(watcher.host.as_ref().unwrap_or(&watcher.name));
        match self {
            Self::NoMember | Self::Vacuous(_) | Self::Traffic(_) => Vec::new(),
            Self::NoProcess(host) | Self::NoReply(host) | Self::TooFewEvents(host) => {
                host.iter().map(name).collect()
            }
            Self::NotListed { watcher, member }
            | Self::Status {
                watcher, member, ..
            }
            | Self::Address {
                watcher, member, ..
            }
            | Self::Tags {
                watcher, member, ..
            } => vec![host(watcher), member.clone()],
            Self::CannotDecrypt { watcher, member } => vec![host(watcher), member.clone()],
            Self::Keys { watcher, .. } => vec![host(watcher)],
            Self::ForbiddenStatus { node, member, .. }
            | Self::MemberEvent { node, member, .. }
            | Self::Response { node, from: member } => vec![node.clone(), member.clone()],
            Self::StatusesDiffer { member, nodes, .. }
            | Self::AddressesDiffer { member, nodes, .. } => {
                nodes.iter().map(name).chain([member.clone()]).collect()
            }
            Self::Counts(counts) => counts.values().flatten().map(name).collect(),
            Self::ShutDown(host)
            | Self::KeptRunning(host)
            | Self::WrongDelivery { host, .. }
            | Self::WrongReport { host, .. } => vec![name(host)],
            Self::OutOfOrder { node, .. }
            | Self::Received { node, .. }
            | Self::Reply { node, .. }
            | Self::Logged { node, .. } => vec![node.clone()],
            Self::MissedEvent { hosts, .. } => hosts.iter().map(name).collect(),
            Self::IncompleteQuery { asker, missing, .. } => [&[name(asker)], &missing[..]].concat(),
        }
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoProcess(None) => f.write_str("no process runs"),
            Self::NoProcess(Some(host)) => write!(f, "no process runs on {host}"),
            Self::NoReply(None) => f.write_str("no command is answered"),
            Self::NoReply(Some(host)) => write!(f, "no command is answered on {host}"),
            Self::TooFewEvents(host) => {
                let who = host.as_deref().unwrap_or("every node");
                write!(f, "{who} gets fewer than two user events")
            }
            Self::Vacuous(reason) => reason.fmt(f),
            Self::NoMember => f.write_str("no member runs"),
            Self::NotListed { watcher, member } => write!(f, "{watcher} does not list {member}"),
            Self::Status {
                watcher,
                member,
                status,
                wanted,
            } => {
                write!(f, "{watcher} sees {member} {status}")?;
                match wanted {
                    Some(wanted) => write!(f, ", not {wanted}"),
                    None => Ok(()),
                }
            }
            Self::ForbiddenStatus {
                node,
                member,
                standing,
                is_from_start,
            } => {
                let already = if *is_from_start { " already" } else { "" };
                write!(f, "{node} sees {member} {standing}{already}")
            }
            Self::StatusesDiffer {
                member,
                nodes: [one, other],
                statuses: [here, there],
            } => write!(
                f,
                "{one} sees {member} {here}, {other} sees {member} {there}"
            ),
            Self::AddressesDiffer {
                member,
                nodes: [one, other],
                addrs: [here, there],
            } => write!(
                f,
                "{one} sees {member} at {here}, {other} sees {member} at {there}"
            ),
            Self::Address {
                watcher,
                member,
                addr,
                host,
            } => match host {
                Some(host) => write!(f, "{watcher} sees {member} at {} (host {host})", addr.ip()),
                None => write!(f, "{watcher} sees {member} at {addr}"),
            },
            Self::Tags {
                watcher,
                member,
                tags,
            } => {
                if tags.is_empty() {
                    write!(f, "{watcher} sees {member} without tags")
                } else {
                    write!(f, "{watcher} sees {member}:{}", shown(tags))
                }
            }
            Self::CannotDecrypt { watcher, member } => {
                write!(f, "{watcher} lacks the primary key of {member}")
            }
            Self::Keys { watcher, keys } if keys.is_empty() => write!(f, "{watcher} has none"),
            Self::Keys { watcher, keys } => write!(f, "{watcher} has {}", keys.join(", ")),
            Self::Counts(counts) => {
                let part = |(count, hosts): (&u64, &Vec<String>)| {
                    format!("{count} at {}", hosts.join(", "))
                };
                f.write_str(&join(counts.iter().map(part), "; "))
            }
            Self::Traffic(count) => write!(f, "there were {count}"),
            Self::ShutDown(host) => write!(f, "{host} shut down"),
            Self::KeptRunning(host) => write!(f, "{host} did not shut down"),
            Self::OutOfOrder {
                node,
                ltime,
                previous,
            } => write!(
                f,
                "{node} gets an event of time {ltime} after one of time {previous}"
            ),
            Self::MemberEvent { node, member, kind } => {
                write!(
                    f,
                    "{node} reported {member} as {}",
                    words::member_change(*kind)
                )
            }
            Self::Received {
                node,
                is_query,
                name,
            } => {
                let kind = if *is_query { "query" } else { "event" };
                write!(f, "{node} received the {kind} {name}")
            }
            Self::Response { node, from } => write!(f, "{node} got a response from {from}"),
            Self::Reply { node, line } => write!(f, "{node} got the reply \"{line}\""),
            Self::Logged { node, line } => write!(f, "{node} logged \"{line}\""),
            Self::MissedEvent { hosts, event } => write!(f, "{} missed {event}", hosts.join(", ")),
            Self::WrongDelivery {
                at,
                host,
                event,
                reason,
            } => write!(
                f,
                "at {} {host} handled {event}, {reason}",
                Seconds::at(*at)
            ),
            Self::WrongReport {
                at,
                host,
                first,
                last,
                reason,
            } => write!(
                f,
                "at {} {host} reported the events {first} to {last} as missed, {reason}",
                Seconds::at(*at)
            ),
            Self::IncompleteQuery {
                at,
                query,
                asker,
                missing,
            } => write!(
                f,
                "at {} the query {query} of {asker} ended without answers from {}",
                Seconds::at(*at),
                join(missing, ", ")
            ),
        }
    }
}

impl fmt::Display for Watcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Some(host) => write!(f, "{} (on {host})", self.name),
            None => f.write_str(&self.name),
        }
    }
}

impl fmt::Display for EventLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let event = words::event(&self.name, &self.payload);
        write!(f, "the {event} (time {})", self.ltime)
    }
}

impl fmt::Display for WrongDelivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Repeated => "which it had handled before its restart",
            Self::MustSkip => "which it had to skip",
        })
    }
}

impl fmt::Display for WrongReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotMissed => "although it has handled some of them, or nobody has sent them",
            Self::SentBeforeJoin => "although some of them were sent before it joined",
            Self::NotToSkip => "although it had no reason to skip some of them",
            Self::StillRemembered => "although the members must still remember some of them",
        })
    }
}
