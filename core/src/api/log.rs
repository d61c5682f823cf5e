//! Log records as values. The driver writes the time and the level in front of their texts.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::command::{JoinError, JoinErrors};
use crate::api::config::{Profile, SwimConfig};
use crate::api::contact::Contact;
use crate::api::event::{MemberEventKind, QueryKey};
use crate::api::forget_after::Invalid;
use crate::api::io::{PersistId, ResolveId, StreamId};
use crate::api::missed::Missed;
pub use crate::api::run::RunTitle;
use crate::api::run::{RunId, RunResult};
use crate::base::faults;
use crate::base::go::duration::GoDuration;
use crate::base::lamport::LamportTime;
pub use crate::base::level::Level;
use crate::base::types::{GoList, GossipAddr, JoinTarget, Name, NameError, socket_addr};
use crate::formats::snapshot::Notice;
use crate::wire::{Encoding, WireError};

/// Declares the log records. Each line contains the level, the name with its fields, and the text.
macro_rules! records {
    ($($level:ident $record:ident $(($($(#[$attribute:meta])? $field:ident: $type:ty),+))? => $text:literal $(, $value:expr)*;)+) => {
        /// A log record. `Display` writes its text, without the time and the level.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
        pub enum Log {
            $(#[doc(hidden)] $record $(($($(#[$attribute])? $type),+))?,)+
        }

        impl Log {
            /// Returns the level of the record, unless it depends on the record's fields.
            const fn usual_level(&self) -> Level {
                match self {
                    $(Self::$record $(($(records!(@any $field)),+))? => Level::$level,)+
                }
            }

            /// Returns the name of the record, for example `MemberFailed`.
            pub const fn name(&self) -> &'static str {
                match self {
                    $(Self::$record { .. } => stringify!($record),)+
                }
            }

            /// Returns the member that the record is about: the value of its field `name`.
            #[allow(unused_variables, reason = "most records have other fields too")]
            pub const fn member(&self) -> Option<&Name> {
                match self {
                    $(Self::$record $(($($field),+))? => records!(@member $($($field $field)+)?),)+
                }
            }
        }

        impl fmt::Display for Log {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$record $(($($field),+))? => write!(f, $text $(, $value)*),)+
                }
            }
        }
    };
    (@any $field:ident) => { _ };
    (@member) => { None };
    (@member name $field:ident $($rest:ident)*) => { Some($field) };
    (@member $other:ident $field:ident $($rest:ident)*) => { records!(@member $($rest)*) };
}

// Texts that exist upstream are unchanged (cli.md 3 and 8). Add new records at the end, because the
// digests of simulations contain the records' numbers. A field called `name` must be a member's.
records! {
    Info MemberJoin(name: Name, addr: GossipAddr) => "serf: EventMemberJoin: {name} {}", addr.ip();
    Info MemberLeave(name: Name, addr: GossipAddr) => "serf: EventMemberLeave: {name} {}", addr.ip();
    Info MemberLeaveForced(name: Name, addr: GossipAddr) => "serf: EventMemberLeave (forced): {name} {}", addr.ip();
    Info MemberFailed(name: Name, addr: GossipAddr) => "serf: EventMemberFailed: {name} {}", addr.ip();
    Info MemberUpdate(name: Name) => "serf: EventMemberUpdate: {name}";
    Info MemberReap(name: Name) => "serf: EventMemberReap: {name}";
    Info Suspect(name: Name) => "memberlist: Suspect {name} has failed, no acks received";
    Info MarkFailed(name: Name, confirmations: u8) => "memberlist: Marking {name} as failed, suspect timeout reached ({confirmations} peer confirmations)";
    Info MarkGone(name: Name) => "memberlist: Marking {name} as failed, its host refuses connections to the agent's port";
    Info MarkConfirmed(name: Name) => "memberlist: Marking {name} as failed, another member reported it and it does not answer";
    Debug SuspectAnswered(name: Name) => "memberlist: {name} is suspected to have failed but answers: not marked as failed";
    Info NameMoved(name: Name, old: GossipAddr) => "memberlist: {name} has a new address: {old} does not answer any more";
    Warn Refute(accusation: Accusation, from: Name) => "memberlist: Refuting {accusation} message (from: {from})";
    Warn TcpOnly(name: Name) => "memberlist: Was able to connect to {name} but other probes failed, network may be misconfigured";
    Warn OnlyThrough(name: Name, helper: Name) => "memberlist: {name} answers only through other members, such as {helper}: open the UDP port between it and this agent in both directions";
    Debug PingFailed(name: Name) => "memberlist: Failed ping: {name} (timeout reached)";
    Trace PingAnswered(name: Name, time: Duration) => "memberlist: {name} answered a ping after {time:.1?}";
    Trace HelperAsked(#[serde(with = "socket_addr")] helper: SocketAddr, target: Name) => "memberlist: Asked {helper} to ping {target}";
    Trace PushPullAgreed(#[serde(with = "socket_addr")] peer: SocketAddr) => "memberlist: Push/pull with {peer}: nothing differs";
    Err Conflict(name: Name, mine: GossipAddr, theirs: GossipAddr, state: u8) => "memberlist: Conflicting address for {name}. Mine: {mine} Theirs: {theirs} Old state: {state}";
    Warn NameConflict(name: Name, one: GossipAddr, other: GossipAddr) => "serf: Name conflict for '{name}' both {one} and {other} are claiming";
    Err OwnNameConflict(other: GossipAddr, resolve: bool) => "serf: Node name conflicts with another node at {other}. Names must be unique! (Resolution enabled: {resolve})";
    Debug PushPullStart(name: Name, #[serde(with = "socket_addr")] to: SocketAddr) => "memberlist: Initiating push/pull sync with: {name} {to}";
    Err PushPullFailed(#[serde(with = "socket_addr")] to: SocketAddr, why: String) => "memberlist: Push/Pull with {to} failed: {why}";
    Debug StreamFrom(#[serde(with = "socket_addr")] from: SocketAddr) => "memberlist: Stream connection from={from}";
    Err Rejected(#[serde(with = "socket_addr")] from: SocketAddr, why: WireError) => "memberlist: {}: {why} from={from}", rejected(why);
    Err StreamRejected(#[serde(with = "socket_addr")] from: SocketAddr, why: WireError) => "memberlist: failed to receive: {why} from={from}";
    Warn RejectedMore(count: u64) => "memberlist: {count} more packets could not be used";
    Warn KeyWorn(percent: u64) => "serf: The primary key has been used for about {percent} % of the messages that are safe with one key: install another";
    Warn BadName(error: NameError) => "memberlist: ignoring alive message: {error}";
    Warn NotNative(name: Name) => "memberlist: ignoring alive message: '{name}' does not understand the native encoding, and this agent speaks no other (-wire=native)";
    Info Spoken(encoding: Encoding, because: Option<Name>) => "agent: switching the gossip encoding to {encoding}{}", Because(because);
    Warn Incompatible(name: Name) => "memberlist: skipped node {name} in a push/pull: its protocol versions are incompatible";
    Debug Message(kind: &'static str, name: Name) => "serf: {kind}: {name}";
    Warn BadFilter(pattern: Box<[u8]>, why: String) => "serf: failed to compile filter regex ({:.200}): {why:.300}", String::from_utf8_lossy(pattern);
    Debug StrayResponse(from: Name, key: QueryKey) => "serf: reply for non-running query (LTime: {}, ID: {}) From: {from}", key.ltime, key.id.0;
    Warn RelayRefused(name: Name, to: GossipAddr) => "serf: a relay to {name} at {to} was refused: no such member is known";
    Warn InternalQueryFailed(query: Box<[u8]>, why: String) => "serf: internal query '{}' failed: {why}", String::from_utf8_lossy(query);
    Warn UnknownInternalQuery(query: Box<[u8]>) => "serf: Unhandled internal query '{}'", String::from_utf8_lossy(query);
    Info KeyQuery(task: &'static str) => "serf: Received {task} query";
    Err NoKeyring(why: &'static str) => "serf: {why}";
    Err TaskFailed(task: &'static str, why: String) => "serf: Failed to {task}: {why}";
    Debug ConflictQuery(name: Name) => "serf: Got conflict resolution query for '{name}'";
    Warn KeysUnanswered(names: Vec<Name>) => "serf: {} members did not answer about their keys: {}", names.len(), GoList(names);
    Info ConflictWon(ours: u32, answers: u32) => "serf: majority in name conflict resolution [{ours} / {answers}]";
    Warn ConflictLost(ours: u32, answers: u32) => "serf: minority in name conflict resolution, quiting [{ours} / {answers}]";
    Warn ConflictUndecided(ours: u32, answers: u32) => "serf: name conflict unresolved, both agents keep running: {ours} of {answers} members say that the name is ours";
    Warn CoordinateRejected(name: Name, why: String) => "serf: Rejected coordinate from {name}: {why}";
    Info MemberReapForced(name: Name, addr: GossipAddr) => "serf: EventMemberReap (forced): {name} {}", addr.ip();
    Warn PruneRefused(name: Name) => "serf: {name} was to be pruned but still answers: it stays a member";
    Info Snapshot(notice: Notice) => "{notice}";
    Warn SnapshotMore(count: u64) => "serf: {count} more lines of the snapshot cannot be used";
    Info SnapshotPeer(name: Name, #[serde(with = "socket_addr")] addr: SocketAddr) => "serf: Attempting re-join to previously known node: {name}: {addr}";
    Info SnapshotRejoined(name: Name, #[serde(with = "socket_addr")] addr: SocketAddr) => "serf: Re-joined to previously known node: {name}: {addr}";
    Debug SnapshotPeerFailed(name: Name, #[serde(with = "socket_addr")] addr: SocketAddr, why: String) => "serf: re-join to previously known node {name} at {addr} failed: {why}";
    Warn SnapshotRejoinFailed(again: Option<Duration>) => "serf: Failed to re-join any previously known node{}", Retrying(*again);
    Err SnapshotNotWritten(why: String) => "serf: Failed to update snapshot: {why}";
    Info SnapshotWritten => "serf: the snapshot is written again";
    Info SeedsGone => "agent: none of the retry-join targets is alive, trying them again";
    Info RetryJoin(replay: bool) => "agent: Joining cluster...(replay: {replay})";
    Info Joining(targets: Vec<JoinTarget>, replay: bool) => "agent: joining: {} replay: {replay}", GoList(targets);
    Info Joined(contacted: u32) => "agent: joined: {contacted} nodes";
    Info JoinedItself => "agent: only this agent's own address has answered: it is still the only live member";
    Info JoinCompleted(contacted: u32) => "agent: Join completed. Synced with {contacted} initial agents";
    Warn JoinTargetFailed(error: JoinError) => "memberlist: {error}";
    Warn JoinFailed(errors: Vec<JoinError>) => "agent: error joining: {}", JoinErrors(errors);
    Warn RetryJoinFailed(errors: Vec<JoinError>, again: Duration) => "agent: Join failed: {}{}", JoinErrors(errors), Retrying(Some(*again));
    Err RetryJoinExhausted => "agent: maximum retry join attempts made, exiting";
    Info Reconnect(name: Name, #[serde(with = "socket_addr")] to: SocketAddr) => "serf: attempting reconnect to {name} {to}";
    Info ReconnectTarget(#[serde(with = "socket_addr")] to: SocketAddr) => "serf: attempting reconnect to join target {to}";
    Info CallBack(#[serde(with = "socket_addr")] to: SocketAddr) => "serf: contacting {to}: it probes this agent, which lists no live member there";
    Warn OtherCluster(#[serde(with = "socket_addr")] to: SocketAddr, why: String) => "serf: join target {to} refuses this agent ({why}): it probably belongs to another cluster; compare its label and encryption keys. This is logged once";
    Warn NameInTwoClusters(name: Name, one: GossipAddr, other: GossipAddr) => "serf: Name conflict for '{name}' both {one} and {other} are claiming. The agent at {other} was replaced while it was cut off, and still runs. Stop it, or the one that replaced it. This is logged once a day";
    Debug ReconnectFailed(#[serde(with = "socket_addr")] to: SocketAddr, why: String) => "serf: reconnect to {to} failed: {why}";
    Debug ReconnectThrottled => "serf: forgoing reconnect for random throttling";
    Warn LeavingReverted(name: Name) => "serf: {name} is said to be leaving but still answers: it is alive again";
    Warn LeaveTimedOut => "serf: timeout while waiting for graceful leave";
    Warn QueueDepth(queue: &'static str, depth: usize) => "serf: {queue} queue depth: {depth}";
    Warn Dropped(what: &'static str, limit: usize) => "serf: {what} exceeds limit ({limit}), dropping";
    Warn KeyQueryRefused(task: &'static str, from: Name) => "serf: Refused {task} query from '{from}': disable_key_queries is set";
    Warn OwnResponse(key: QueryKey) => "serf: Ignored a response in this agent's own name (LTime: {}, ID: {}): another agent uses the name, or the response is forged", key.ltime, key.id.0;
    Warn StrayPing(name: Name, #[serde(with = "socket_addr")] from: SocketAddr, own: GossipAddr) => "memberlist: Got ping for unexpected node '{name}' from={from}: {}", Shared(name, own);
    Warn SameAddress(name: Name, own: GossipAddr) => "memberlist: No direct answer from '{name}': {}", Shared(name, own);
    Info Successor(name: Name, failed: Name, #[serde(with = "socket_addr")] addr: SocketAddr) => "serf: '{name}' has the address of '{failed}', which has failed: {addr}";
    Warn AddressTaken(name: Name, #[serde(with = "socket_addr")] addr: SocketAddr) => "serf: {addr} accepts connections but does not answer as '{name}', which has failed: another agent may have the address. If it belongs to this cluster, run 'serf join {addr}'";
    Warn QueryTooLong(query: Name, length: usize, most: usize) => "serf: query '{query}' reaches no other member: it takes {length} bytes, and a gossip packet has room for {most}. Shorten its payload or filters";
    Warn EventTooLong(event: Name, length: usize, most: usize) => "serf: user event '{event}' can take a minute to reach all members: it takes {length} bytes, and a gossip packet has room for {most}";
    Err Defect(place: String) => "serf: internal error: a member is missing at {place}. The agent keeps running. Please report this line";
    Info Coalesced(event: Name, ltime: LamportTime) => "serf: Coalescing skipped user event '{event}' (LTime: {ltime}): a newer one has the same name";
    Warn Unhandled(event: Name, ltime: LamportTime) => "serf: User event '{event}' (LTime: {ltime}) was still waiting to be coalesced at shutdown";
    Warn Undelivered(count: usize) => "serf: Shutdown while catching up on user events: {count} were received but not handled";
    Warn Unsent => "serf: Shutdown while sending user events: the last ones may not reach all members";
    Warn Unconfirmed => "serf: No member confirmed the last user events before the leave: they may not have arrived";
    Warn TooOld(count: u64, first: LamportTime, last: LamportTime) => "serf: No member confirmed user events of this agent (count: {count}, LTime: {first} to {last}), and they are now too old to be delivered: they may not have arrived";
    Warn Missed(missed: Missed) => "serf: Missed user events (count: {}, LTime: {} to {}): {}", missed.count, missed.first, missed.last, missed.loss;
    Warn Discarded(count: usize) => "serf: Discarded user events (count: {count}): gossip arrives, but no join has completed, so they may be old. Check TCP and the MTU between the hosts";
    Info InDoubt(count: usize, first: LamportTime, last: LamportTime) => "serf: Skipped user events that may be from before this agent's start, or over 10 minutes old (count: {count}, LTime: {first} to {last})";
    Debug EventConfirmed(ltime: LamportTime) => "serf: Recorded a missed user event (LTime: {ltime})";
    Debug EventWithdrawn(ltime: LamportTime) => "serf: Withdrew a missed user event (LTime: {ltime})";
    Debug RunOffered(run: RunTitle) => "serf: {run} offered";
    Info RunWithdrawn(run: RunTitle) => "serf: {run} withdrawn before its start";
    Info RunConfirmed(run: RunTitle) => "serf: {run} started";
    Info RunEnded(run: RunTitle, result: Box<RunResult>) => "serf: {run} ended: {result}{}", if result.exit_code == Some(0) { ", exit 0" } else { "" };
    Info RunReported(id: RunId, name: Name, result: Box<RunResult>) => "serf: Run {id} on '{name}': {result}";
    Info Contact(contact: Contact) => "serf: Contact changed to {contact}: {}", contact.meaning();
    Warn DeclaredFailed => "serf: Other members had declared this one failed";
    Info Inherited(informant: Name, failed: Vec<Name>) => "serf: Learned of failed members from {informant}: {}", faults::list(failed, 5);
    Debug InheritedReaped(name: Name) => "serf: Reaped {name} without an event";
    Warn InvalidForgetAfter(value: Box<[u8]>) => "serf: The tag {}", Invalid(value);
    Debug Repairing(name: Name) => "memberlist: Repairing the member list or query clock by a push/pull with {name}";
    Warn LateAcks(name: Name, round_trip: Duration, timeout: Duration) => "memberlist: Acks from {name} are late: they take {} ms, but the probe timeout is {} ms. A link is slow or full, or a host is overloaded{}", round_trip.as_millis(), timeout.as_millis(), profile_advice(*timeout);
    Info KeyChanged(change: KeyChange, fingerprint: String, asker: Name) => "serf: {change} the key with the fingerprint {fingerprint}, as asked by '{asker}'";
    Warn EndsBeforeJoin(count: usize) => "agent: user events may reach no other member, because this agent ends before it has joined (count: {count})";
    Err LookupUnanswered(id: ResolveId, time: Duration) => "serf: error of the driver: it has not answered Output::Resolve {} for {}, which blocks all joins. Each needs a Stimulus::Resolved, even after a failure. This is logged once", id.0, GoDuration(*time);
    Err WriteUnanswered(id: PersistId, time: Duration) => "serf: error of the driver, unless the disk hangs: it has not answered Output::Persist {} for {}, which can block a leave or a change of tags or keys. Each needs a Stimulus::Persisted, even after a failure. This is logged once", id.0, GoDuration(*time);
    Err BadStreamId(id: StreamId) => "serf: error of the driver: it has accepted a stream with the id {}, which is even or in use. Such streams are aborted. This is logged once", id.0;
}

impl Log {
    /// Returns the level of the record.
    pub const fn level(&self) -> Level {
        if let Self::Snapshot(notice) = self {
            notice.level()
        } else if let Self::JoinTargetFailed(JoinError::Contact { .. }) = self {
            // Other addresses of the target may have been contacted successfully.
            Level::Debug
        } else if let Self::Contact(Contact::CutOff) = self {
            Level::Warn
        } else {
            self.usual_level()
        }
    }
}

/// The kind of message that a node refutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Accusation {
    /// An alive message about this node that it did not send.
    Alive,
    /// A suspect message.
    Suspect,
    /// A dead message.
    Dead,
}

impl fmt::Display for Accusation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Alive => "an alive",
            Self::Suspect => "a suspect",
            Self::Dead => "a dead",
        })
    }
}

/// What a member's query has done with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyChange {
    /// The node can now decrypt with it.
    Installed,
    /// The node now encrypts with it.
    MadePrimary,
    /// The node no longer has it.
    Removed,
}

impl fmt::Display for KeyChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Installed => "Installed",
            Self::MadePrimary => "Switched to",
            Self::Removed => "Removed",
        })
    }
}

/// The end of the text about late acks, which advises a profile with a longer timeout if there is one.
fn profile_advice(timeout: Duration) -> &'static str {
    if timeout < SwimConfig::new(Profile::Wan).probe_timeout {
        ". If the link is that slow, use the wan profile on all members"
    } else {
        ""
    }
}

/// The start of the text about a rejected packet: upstream's for a wrong key, our own for other
/// errors.
const fn rejected(why: &WireError) -> &'static str {
    if matches!(why, WireError::NoKey | WireError::NotEncrypted) {
        "Decrypt packet failed"
    } else {
        "a packet cannot be used"
    }
}

/// Displays that a member has this agent's address.
struct Shared<'a>(&'a Name, &'a GossipAddr);

impl fmt::Display for Shared<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(name, own) = self;
        write!(
            f,
            "'{name}' has this agent's address {own}. If both run, correct advertise or interface on one of them"
        )
    }
}

/// Displays the member that prevents the native encoding.
struct Because<'a>(&'a Option<Name>);

impl fmt::Display for Because<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_ref().map_or(Ok(()), |name| {
            write!(f, ": member '{name}' does not support native")
        })
    }
}

/// Displays the time until the next attempt, if there is one.
struct Retrying(Option<Duration>);

impl fmt::Display for Retrying {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |again| {
            write!(f, ", retrying in {}", GoDuration(again))
        })
    }
}

/// A record as a driver logs it: with the reason of a member's failure, if it knows one.
#[derive(Clone, Copy, Debug)]
pub struct WithReason<'a>(pub &'a Log, pub Option<&'a str>);

impl fmt::Display for WithReason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self(record, Some(reason)) => write!(f, "{record} ({reason})"),
            Self(record, None) => write!(f, "{record}"),
        }
    }
}

/// A record about a member event, as read from the log of another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberLine<'a> {
    /// What has happened to the member.
    pub kind: MemberEventKind,
    /// The member's name as the log shows it.
    pub name: &'a str,
}

impl<'a> MemberLine<'a> {
    /// Reads the text of a record. Returns `None` for any other record, and for forced events.
    pub fn read(text: &'a str) -> Option<Self> {
        let (kind, rest) = text.strip_prefix("serf: EventMember")?.split_once(": ")?;
        let before_address = |text: &'a str| Some(text.rsplit_once(' ')?.0);
        let (kind, name) = match kind {
            "Join" => (MemberEventKind::Join, before_address(rest)?),
            "Leave" => (MemberEventKind::Leave, before_address(rest)?),
            "Failed" => {
                // `WithReason` may have added parentheses.
                let rest = rest.rsplit_once(" (").map_or(rest, |(before, _)| before);
                (MemberEventKind::Failed, before_address(rest)?)
            }
            "Update" => (MemberEventKind::Update, rest),
            "Reap" => (MemberEventKind::Reap, rest),
            _ => return None,
        };
        Some(Self { kind, name })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn member_events_are_read_back() {
        let addr = GossipAddr::from(SocketAddr::from(([10, 0, 0, 1], 7946)));
        let name = "web 1";
        for (record, kind) in [
            (Log::MemberJoin(name.into(), addr), MemberEventKind::Join),
            (Log::MemberLeave(name.into(), addr), MemberEventKind::Leave),
            (
                Log::MemberFailed(name.into(), addr),
                MemberEventKind::Failed,
            ),
            (Log::MemberUpdate(name.into()), MemberEventKind::Update),
            (Log::MemberReap(name.into()), MemberEventKind::Reap),
        ] {
            let text = record.to_string();
            assert_eq!(MemberLine::read(&text), Some(MemberLine { kind, name }));
        }
        let text = WithReason(&Log::MemberFailed(name.into(), addr), Some("no answer")).to_string();
        assert_eq!(MemberLine::read(&text).map(|line| line.name), Some(name));
    }

    #[test]
    fn long_names_are_cut() {
        let addr = GossipAddr::from(SocketAddr::from(([10, 0, 0, 1], 7946)));
        let line = Log::MemberJoin(Name::new([b'x'; 512]), addr).to_string();
        assert_eq!(
            line,
            alloc::format!(
                "serf: EventMemberJoin: {}... (384 more bytes) 10.0.0.1",
                "x".repeat(128)
            )
        );
        // Each byte that is not valid UTF-8 takes three bytes when displayed.
        assert!(Name::new([0xff; 512]).to_string().len() < 160);
        assert_eq!(
            Log::MemberReap("k\u{f6}nig".into()).to_string(),
            "serf: EventMemberReap: k\u{f6}nig"
        );
    }
}
