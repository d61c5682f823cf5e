//! Joins a cluster, and says why that has failed.
//!
//! [`join`] is one attempt. [`joined`] waits for the attempts that the node makes by itself. Those have
//! no reply, so after its timeout it makes one more, whose errors are the reason.

use std::fmt;
use std::time::Duration;

use villein_core::error::{ExchangeError, JoinError as TargetError, WireError};
use villein_core::{Command, Node, Reply, Status, StreamError, Time};

use crate::agent::feed::{Pending, Sender, pending};
use crate::agent::request::{Error, refusal, request};
use crate::driver::controls::{Control, Controls, NextCall, Observer};

/// The reason why [`Agent::joined`](crate::Agent::joined) or [`Agent::join`](crate::Agent::join) has
/// found no cluster. `Display` writes the problem with each address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinError {
    kind: JoinErrorKind,
    text: String,
}

/// A kind of [`JoinError`]. If the addresses fail in different ways, the last kind in this list counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum JoinErrorKind {
    /// There is no address to join, except for this agent's own.
    NoOtherMember,
    /// Nothing answers. That is normal for the first member of a cluster.
    Unreachable,
    /// A host name has no address, or is malformed.
    Unresolved,
    /// Something accepts the connection, but not the join: an agent with another label or protocol
    /// version, another program, or a proxy whose agent has not started yet.
    Rejected,
    /// An agent answers, but has other encryption keys, or only one side has a key.
    WrongKey,
}

impl JoinError {
    fn new(errors: &[TargetError]) -> Self {
        let Some(kind) = errors.iter().map(kind_of).max() else {
            return Self {
                kind: JoinErrorKind::NoOtherMember,
                text: "no other member has been found".into(),
            };
        };
        let text = Vec::from_iter(errors.iter().map(ToString::to_string)).join("; ");
        Self { kind, text }
    }

    /// Returns the kind of the error.
    pub const fn kind(&self) -> JoinErrorKind {
        self.kind
    }
}

fn kind_of(error: &TargetError) -> JoinErrorKind {
    let TargetError::Contact { reason, .. } = error else {
        return JoinErrorKind::Unresolved;
    };
    match reason {
        ExchangeError::Wire(WireError::Label { .. }) => JoinErrorKind::Rejected,
        _ if reason.shows_other_key() => JoinErrorKind::WrongKey,
        ExchangeError::Stream(StreamError::Closed | StreamError::Reset)
        | ExchangeError::Unread(_)
        | ExchangeError::Wire(_)
        | ExchangeError::Remote(_)
        | ExchangeError::Incompatible { .. } => JoinErrorKind::Rejected,
        ExchangeError::Dial { .. }
        | ExchangeError::Stream(_)
        | ExchangeError::TimedOut
        | ExchangeError::Busy => JoinErrorKind::Unreachable,
    }
}

impl fmt::Display for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text.trim())
    }
}

impl std::error::Error for JoinError {}

impl From<JoinError> for Error {
    fn from(error: JoinError) -> Self {
        Self::Join(error)
    }
}

/// Makes one attempt. The result is the number of addresses that have answered.
pub(super) fn join(controls: &Controls, command: Command) -> Pending<u32> {
    request(controls, command, move |reply| {
        Some(match reply {
            Reply::Joined {
                contacted: 0,
                errors,
            } if !errors.is_empty() => Err(JoinError::new(&errors).into()),
            Reply::Joined { contacted, .. } => Ok(contacted),
            other => Err(refusal(other)),
        })
    })
}

/// Waits for another live member. After the timeout, the join in `attempt` supplies the reason.
pub(super) fn joined(controls: &Controls, timeout: Duration, attempt: Command) -> Pending<()> {
    let (sender, pending) = pending(controls.simulation());
    let wait = JoinWait {
        timeout,
        deadline: None,
        attempt,
        waiter: Some(Waiter {
            sender,
            controls: controls.clone(),
        }),
    };
    controls.notify(Control::Observe(Box::new(wait)));
    pending
}

/// The driver's side of [`joined`], until its timeout.
struct JoinWait {
    timeout: Duration,
    /// Set by the first call, because only the driver knows the time.
    deadline: Option<Time>,
    attempt: Command,
    /// `None` once the wait has ended.
    waiter: Option<Waiter>,
}

/// The caller of [`joined`].
struct Waiter {
    sender: Sender<Result<(), Error>>,
    controls: Controls,
}

impl Observer for JoinWait {
    fn observe(&mut self, node: &Node, now: Time) -> NextCall {
        let deadline = *self.deadline.get_or_insert(now + self.timeout);
        let Some(waiter) = self.waiter.take() else {
            return NextCall::Never;
        };
        if !is_alone(node) {
            waiter.succeed();
        } else if deadline <= now {
            waiter.join_once_more(self.attempt.clone());
        } else if waiter.sender.is_read() {
            self.waiter = Some(waiter);
            return NextCall::OnChangeOrAt(deadline);
        }
        NextCall::Never
    }
}

impl Waiter {
    fn succeed(self) {
        self.sender.send(Ok(()));
    }

    fn join_once_more(self, attempt: Command) {
        let controls = self.controls.clone();
        // A join has only one reply, but the callback is an `FnMut`, so it cannot consume `self`
        // directly.
        let mut waiter = Some(self);
        request::<()>(&controls, attempt, move |reply| {
            waiter.take()?.on_last_attempt(reply);
            None
        });
    }

    /// A join also succeeds with the agent's own address, so the member list decides the result.
    fn on_last_attempt(self, reply: Reply) {
        let failure = match reply {
            Reply::Joined { errors, .. } => Err(JoinError::new(&errors).into()),
            other => Err(refusal(other)),
        };
        let controls = self.controls.clone();
        controls.notify(Control::Inspect(Box::new(move |node, _| {
            if is_alone(node) {
                self.sender.send(failure);
            } else {
                self.succeed();
            }
        })));
    }
}

fn is_alone(node: &Node) -> bool {
    let mut members = node.members().into_iter();
    !members.any(|it| it.info.status == Status::Alive && it.info.name != node.config().name)
}
