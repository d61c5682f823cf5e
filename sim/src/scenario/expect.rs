//! The expectations of a scenario, one or more for each `[[expect]]` of its file. Each has a window
//! of time: some must hold at its end, and others count or forbid something during it.
//! `check/expectations.rs` follows them while the scenario runs.

use std::collections::BTreeSet;
use std::fmt;

use villein_core::diagnosis::SwimState;
use villein_core::{MemberEventKind, MemberView, Status, Tags, Time};

use super::HostId;

/// An expectation.
#[derive(Clone, Debug)]
pub struct Expect {
    /// Line in the scenario file.
    pub line: usize,
    /// Index of its `[[expect]]`. One with several `never_events` has an expectation for each.
    pub table: usize,
    /// Start of the window.
    pub from: Time,
    /// End of the window and time of the verdict.
    pub by: Time,
    /// The nodes to check. `None` selects the running ones at the time of the verdict, or all of
    /// them for counts.
    pub at: Option<Vec<HostId>>,
    /// The condition.
    pub what: Expectation,
}

/// The condition of an expectation.
#[derive(Clone, Debug)]
pub enum Expectation {
    /// At `by`, each node lists each member with that status. Members are identified by their host.
    Sees(Vec<(HostId, Standing)>),
    /// At `by`, each node lists each member at the address of that host.
    Addresses(Vec<(HostId, HostId)>),
    /// From `from` to `by`, no node lists any of the members with that status.
    NeverSees(Vec<(HostId, Standing)>),
    /// From `from` to `by`, each node has between `min` and `max` of these.
    Count {
        /// The counted events.
        what: Counted,
        /// Minimum count.
        min: u64,
        /// Maximum count.
        max: u64,
    },
    /// From `from` to `by`, each node receives user events in the order of their Lamport times.
    Ordered,
    /// At `by`, each node lists these members with exactly these tags.
    Tags(Vec<(HostId, Tags)>),
    /// At `by`, each node has exactly these keys. The first one is the primary key.
    Keys(Vec<String>),
    /// At `by`, each node has the primary keys of all the other checked nodes.
    CanDecrypt,
    /// From `from` to `by`, exactly these nodes ask to be stopped.
    Shutdown(Vec<HostId>),
    /// At `by`, all running nodes that can reach each other agree on every member and list each
    /// other as alive.
    Converged,
    /// At `by`, all running nodes that can reach each other list each other with their current tags.
    TagsAgree,
    /// At `by`, each process has handled the user events that it must and none that it must skip,
    /// and each query so far got the responses of the members that its asker could reach.
    Delivered,
    /// From `from` to `by`, the nodes together have at most this much traffic.
    Traffic(TrafficUnit, u64),
}

/// What [`Expectation::Traffic`] counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrafficUnit {
    /// Sent datagrams.
    Packets,
    /// Opened TCP connections.
    Connections,
    /// Sent bytes, with the headers of IP, UDP and TCP.
    SentBytes,
    /// The bytes of the packets to the nodes that are not dropped, counted in the same way.
    ReceivedBytes,
}

/// The way in which a node lists a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// With this status, as `serf members` shows it. A suspect is still alive there.
    Status(Status),
    /// As a suspect of the failure detector.
    Suspect,
}

impl Standing {
    /// Returns `true` if it can begin and end without a member event or a log line.
    pub(crate) const fn is_brief(self) -> bool {
        matches!(self, Self::Suspect | Self::Status(Status::Leaving))
    }

    /// Returns `true` if it describes a node's entry for a member, or the lack of one.
    pub(crate) fn fits(self, member: Option<&MemberView>) -> bool {
        match self {
            Self::Status(status) => member.map_or(Status::None, |it| it.info.status) == status,
            Self::Suspect => member.is_some_and(|it| it.state == Some(SwimState::Suspect)),
        }
    }
}

impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(status) => status.fmt(f),
            Self::Suspect => f.write_str("suspect"),
        }
    }
}

impl Expectation {
    /// Returns `true` if it depends on the user events that handlers get.
    pub(crate) const fn is_about_user_events(&self) -> bool {
        matches!(
            self,
            Self::Delivered
                | Self::Ordered
                | Self::Count {
                    what: Counted::Received { query: false, .. },
                    ..
                }
        )
    }

    /// Returns `true` if it waits for something, and `false` if it only forbids something.
    pub const fn waits(&self) -> bool {
        match self {
            Self::NeverSees(_) | Self::Ordered | Self::Traffic(..) => false,
            Self::Count { min, .. } => *min > 0,
            Self::Shutdown(nodes) => !nodes.is_empty(),
            Self::Sees(_)
            | Self::Addresses(_)
            | Self::Tags(_)
            | Self::Keys(_)
            | Self::CanDecrypt
            | Self::Converged
            | Self::TagsAgree
            | Self::Delivered => true,
        }
    }

    /// Returns `true` if it is about what happens in a window, and `false` if about one moment.
    pub(crate) const fn has_window(&self) -> bool {
        matches!(
            self,
            Self::NeverSees(_)
                | Self::Ordered
                | Self::Count { .. }
                | Self::Shutdown(_)
                | Self::Traffic(..)
        )
    }

    /// Returns `true` if it depends only on member lists, and on the state of hosts and links.
    pub(crate) const fn reads_only_lists(&self) -> bool {
        matches!(
            self,
            Self::Sees(_) | Self::Addresses(_) | Self::Tags(_) | Self::Converged | Self::TagsAgree
        )
    }

    /// Returns the text that replies must contain. Returns `None` if no replies are counted.
    pub(crate) fn reply(&self) -> Option<&str> {
        match self {
            Self::Count {
                what: Counted::Replies { text, .. },
                ..
            } => Some(text),
            _ => None,
        }
    }
}

/// Something that is counted at each node.
#[derive(Clone, Debug)]
pub enum Counted {
    /// Reported member events.
    Members {
        /// Kind of the events.
        kind: MemberEventKind,
        /// The members that the events are about. `None` includes all but the reporting node.
        of: Option<BTreeSet<HostId>>,
    },
    /// Received user events or queries.
    Received {
        /// `true` to count queries, `false` to count user events.
        query: bool,
        /// Name to match. `None` matches any.
        name: Option<String>,
        /// Payload to match. `None` matches any.
        payload: Option<String>,
    },
    /// Responses to the queries with this name that the node has sent.
    Answers(String),
    /// Replies to commands.
    Replies {
        /// A part of the timeline entry.
        text: String,
        /// `true` if the reply must say nothing else.
        is_whole: bool,
    },
    /// Log lines that contain this text.
    Logs(String),
    /// Warnings that a node has dropped something because of a limit.
    Drops {
        /// The limits that do not count, as the warnings name them.
        except: Vec<String>,
    },
}
