//! Causes of failures: the reply to [`Command::Why`](crate::Command::Why), and the reason that a
//! node keeps for each report.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::fact::Fact;
use crate::base::time::About;
use crate::base::types::Name;

/// The faults of a cluster, found by tests between its members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diagnosis {
    /// Number of members that were tested, including this one.
    pub asked: u32,
    /// Number of members that sent the results of their own tests.
    pub answered: u32,
    /// One finding per fault, worst first. Those whose cause [is no fault](Cause::is_fault) follow.
    pub findings: Vec<Finding>,
    /// Sentences about what could not be tested, and about settings that differ.
    pub notes: Vec<String>,
    /// Sentences about the member that the command named.
    pub evidence: Vec<String>,
    /// Each member with the results of its pings to all members, in the order of the rows.
    pub matrix: Vec<(Name, Vec<String>)>,
}

/// One fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The kind of fault.
    pub cause: Cause,
    /// The member to look at, or the address of an agent that is no member.
    pub member: Name,
    /// The other ends of its faulty links, or the other member with its address. Empty if the
    /// fault is the member's alone.
    pub with: Vec<Name>,
    /// Time since the first sign of the fault. `None` if only the tests show it.
    pub age: Option<Duration>,
    /// For people: what was observed, the likely causes, and a check that tells them apart.
    pub text: String,
    /// Sentences about the member.
    pub evidence: Vec<String>,
    /// What the text says about links.
    #[doc(hidden)]
    #[serde(skip)]
    pub facts: Vec<Fact>,
}

/// Declares the causes with their names.
macro_rules! causes {
    ($($(#[$doc:meta])* $cause:ident => $name:literal,)*) => {
        /// A kind of finding. New ones go at the end, because reports and recordings have their numbers.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Cause {
            $($(#[$doc])* $cause,)*
        }

        impl Cause {
            /// All causes.
            pub const ALL: &[Self] = &[$(Self::$cause),*];

            /// Returns the name that `serf why -format=json` prints.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$cause => $name,)*
                }
            }
        }
    };
}

causes! {
    /// Nothing passes to or from the host.
    HostDown => "host-down",
    /// The host refuses connections to the agent's port.
    ProcessDead => "process-dead",
    /// The member announces the address of another one.
    SameAddress => "same-address",
    /// The member announces an address at which nobody reaches it.
    WrongAddress => "wrong-address",
    /// The agent has another encryption key, or only one side has one.
    WrongKey => "wrong-key",
    /// The agent has another cluster label.
    WrongLabel => "wrong-label",
    /// The process does not run, all the time or at times.
    Frozen => "frozen",
    /// Nothing passes between the member and some others.
    PartialLink => "partial-link",
    /// TCP passes, and UDP does not.
    UdpBlocked => "udp-blocked",
    /// Packets pass in one direction only.
    OneWayLink => "one-way-link",
    /// Some of the packets are lost.
    Loss => "loss",
    /// Large packets are lost.
    Mtu => "mtu",
    /// UDP passes, and TCP does not.
    TcpBlocked => "tcp-blocked",
    /// Round trips take longer than the probe timeout.
    SlowLink => "slow-link",
    /// The member is or was reported, and the tests do not show why.
    Unknown => "unknown",
    /// An agent with another name has the member's address.
    Renamed => "renamed",
    /// The member's process is new.
    Restarted => "restarted",
    /// An operator has removed the member.
    ForceLeft => "force-left",
    /// The member has announced its leave.
    Left => "left",
    /// The member's process ends and starts again and again, without announcing that.
    RestartLoop => "restart-loop",
    /// The agent cannot accept connections, usually for lack of file descriptors.
    CannotAccept => "cannot-accept",
    /// The agent cannot write its snapshot.
    DiskError => "disk-error",
    /// An event handler keeps other events waiting, or their queue is full.
    HandlerStuck => "handler-stuck",
    /// The agent has reached its limit of RPC clients.
    RpcRefused => "rpc-refused",
    /// No join target of a lone agent resolves, or a target answers and the join fails.
    JoinFailing => "join-failing",
    /// A second agent claims the member's name.
    DuplicateName => "duplicate-name",
    /// Events or queries are sent faster than gossip spreads them.
    EventFlood => "event-flood",
    /// The member stopped, moved or was silent for a moment, so its links are not judged.
    Undecided => "undecided",
    /// The agent has missed user events. Only the agent itself reports this.
    EventsMissed => "events-missed",
    /// The member is back, after a process that had announced no stop was reported as failed.
    Crashed => "crashed",
    /// The agent's host has run out of processes, file descriptors, memory or local ports.
    Shortage => "shortage",
}

impl Cause {
    /// Returns `false` for a planned change and for [`Self::Undecided`].
    pub const fn is_fault(self) -> bool {
        !matches!(
            self,
            Self::Restarted | Self::ForceLeft | Self::Left | Self::Undecided
        )
    }
}

/// A fault that an agent has noticed by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// The kind of fault.
    pub cause: Cause,
    /// The member to look at. It is the agent itself, unless the trouble is about another's name or address.
    pub member: Name,
    /// The fault and its fix, without the member's name.
    pub text: String,
}

/// The evidence for the report of a failed member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// Its host refused a connection of this node or of the member that reported it.
    Refused,
    /// It announced its stop and did not return in time.
    Stopped,
    /// Its name answers at another address.
    Moved,
    /// It did not answer until the suspicion ended.
    Silent,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Refused => "its host refuses connections",
            Self::Stopped => "its agent was stopped without a leave",
            Self::Moved => "it has a new address",
            Self::Silent => "it does not answer",
        })
    }
}

/// The reason why the system refuses to send a datagram. The most telling ones come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SendError {
    /// The socket is for IPv4 and the address for IPv6, or the other way round.
    AddressFamily,
    /// A firewall of this host rejects it.
    NotPermitted,
    /// There is no route, or the interface is down.
    NoRoute,
    /// A route says that the host is unreachable.
    NoRouteToHost,
    /// A route discards it, or this host has lost its own address.
    Invalid,
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotPermitted => "operation not permitted",
            Self::NoRoute => "network is unreachable",
            Self::NoRouteToHost => "no route to host",
            Self::AddressFamily => "address family not supported",
            Self::Invalid => "invalid route or source address",
        })
    }
}

/// The last failure of a member. `Display` writes its time, its reason and the count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The evidence.
    pub reason: Reason,
    /// The member whose report this node accepted, or this node.
    pub reporter: Name,
    /// Time for which the member was suspected here before.
    pub suspected: Duration,
    /// Time since the report.
    pub age: Duration,
    /// Number of its failures in the last hour.
    pub in_last_hour: u32,
}

impl Failure {
    /// Returns the reason, and the count if the member has failed before.
    pub fn summary(&self) -> String {
        match self.in_last_hour {
            0 | 1 => alloc::format!("{}", self.reason),
            count => alloc::format!("{}; {count} failures in the last hour", self.reason),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ago ({})", About(self.age), self.summary())
    }
}
