//! Joins a cluster, and says why that has failed.

use std::fmt;
use std::time::Duration;

use villein_core::command::{ExchangeError, JoinError as TargetError};
use villein_core::wire::WireError;
use villein_core::{Command, Node, Reply, Status, StreamError};

use crate::agent::feed::{Pending, Sender, pending};
use crate::agent::request::{Error, refusal, request};
use crate::driver::controls::{Control, Controls};

/// The reason why [`Agent::try_joined`](crate::Agent::try_joined) or
/// [`Agent::try_join`](crate::Agent::try_join) has found no cluster. `Display` writes the problem
/// with each address.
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
        Self::Join(error.text)
    }
}

/// Turns the outcome of a join into the result of its request: [`flat`], or `Ok` to keep the type of
/// the error.
type Wrap<T, R> = fn(Result<T, JoinError>) -> Result<R, Error>;

pub(super) fn flat<T>(outcome: Result<T, JoinError>) -> Result<T, Error> {
    outcome.map_err(Error::from)
}

pub(super) fn join<R: Send + 'static>(
    controls: &Controls,
    command: Command,
    wrap: Wrap<u32, R>,
) -> Pending<R> {
    request(controls, command, move |reply| {
        Some(match reply {
            Reply::Joined {
                contacted: 0,
                errors,
            } if !errors.is_empty() => wrap(Err(JoinError::new(&errors))),
            Reply::Joined { contacted, .. } => wrap(Ok(contacted)),
            other => Err(refusal(other)),
        })
    })
}

/// Waits for another live member. After the timeout, the join in `attempt` supplies the reason.
pub(super) fn joined<R: Send + 'static>(
    controls: &Controls,
    timeout: Duration,
    attempt: Command,
    wrap: Wrap<(), R>,
) -> Pending<R> {
    let (sender, pending) = pending(controls.simulation());
    let (mut waiter, mut deadline) = (Some((sender, attempt, controls.clone())), None);
    controls.notify(Control::Observe(Box::new(move |node, now| {
        let deadline = *deadline.get_or_insert(now + timeout);
        let is_alone = is_alone(node);
        if is_alone && now < deadline {
            return waiter.as_ref()?.0.is_read().then_some(deadline);
        }
        let (sender, attempt, controls) = waiter.take()?;
        if is_alone {
            join_once_more(&controls, attempt, sender, wrap);
        } else {
            sender.send(wrap(Ok(())));
        }
        None
    })));
    pending
}

/// A join also succeeds with the agent's own address, so the member list decides the result.
fn join_once_more<R: Send + 'static>(
    controls: &Controls,
    attempt: Command,
    sender: Sender<Result<R, Error>>,
    wrap: Wrap<(), R>,
) {
    let mut waiter = Some((sender, controls.clone()));
    request::<()>(controls, attempt, move |reply| {
        let failure = match reply {
            Reply::Joined { errors, .. } => wrap(Err(JoinError::new(&errors))),
            other => Err(refusal(other)),
        };
        let (sender, controls) = waiter.take()?;
        controls.notify(Control::Look(Box::new(move |node, _| {
            sender.send(if is_alone(node) {
                failure
            } else {
                wrap(Ok(()))
            });
        })));
        None
    });
}

fn is_alone(node: &Node) -> bool {
    let mut members = node.members().into_iter();
    !members.any(|it| it.info.status == Status::Alive && it.info.name != node.config().name)
}
