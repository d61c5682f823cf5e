//! Sends commands to the driver, and turns their replies into results for the program.
//!
//! The function that reads the replies runs in the driver's thread. If the agent ends first, that
//! function is dropped with its sender, and the result is [`Error::Ended`].

use std::fmt;

use villein_core::error::CommandError;
use villein_core::{Command, Reply};

use crate::agent::feed::{Pending, pending};
use crate::agent::join::JoinError;
use crate::driver::controls::{Control, Controls};

/// The reason why an agent cannot start, or why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// The agent cannot start: a setting is invalid, or the system refuses something.
    Start(String),
    /// The agent cannot start, because another program uses its address. Another port may be free.
    AddressInUse(String),
    /// None of the addresses could be joined.
    Join(JoinError),
    /// The request breaks a rule of the cluster.
    Refused(String),
    /// The request has more bytes than the cluster allows. The text names the limit.
    TooLong(String),
    /// Too many requests are waiting for the agent.
    Busy,
    /// The agent has ended. If the program has not ended it, its name was taken:
    /// [`Event::NameTaken`](crate::Event::NameTaken).
    Ended,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(problem)
            | Self::AddressInUse(problem)
            | Self::Refused(problem)
            | Self::TooLong(problem) => f.write_str(problem.trim()),
            Self::Join(error) => error.fmt(f),
            Self::Busy => f.write_str("too many requests are waiting for the agent"),
            Self::Ended => f.write_str("the agent has ended"),
        }
    }
}

impl std::error::Error for Error {}

/// Sends a command. `read` turns its replies into the result; it returns `None` for a reply that is
/// not the result.
pub(super) fn request<T: Send + 'static>(
    controls: &Controls,
    command: Command,
    mut read: impl FnMut(Reply) -> Option<Result<T, Error>> + Send + 'static,
) -> Pending<T> {
    let (sender, pending) = pending(controls.simulation());
    let on_reply = Box::new(move |reply| {
        if let Some(result) = read(reply) {
            sender.send(result);
        }
    });
    // A full queue hands the message back. That is reported as if the node had refused it.
    let sent = controls.send(Control::Command(Box::new(command), on_reply));
    if let Err(Control::Command(_, mut on_reply)) = sent {
        on_reply(Reply::Failed(CommandError::Busy));
    }
    pending
}

/// Sends a command whose result programs often ignore, and logs a warning if it is too long. `what`
/// and `name` describe it there.
pub(super) fn request_or_warn_if_too_long(
    controls: &Controls,
    command: Command,
    what: &'static str,
    name: String,
) -> Pending<()> {
    let remedy = match command {
        Command::Respond { .. } => "Send less, or raise query_response_size_limit",
        Command::UserEvent { .. } => "Send less, or raise user_event_size_limit",
        _ => "Use shorter values",
    };
    let log = controls.clone();
    request(controls, command, move |reply| {
        let result = done(reply)?;
        if let Err(Error::TooLong(problem)) = &result {
            let warning = format!("agent: Dropped {what} '{name}': {problem}. {remedy}");
            log.notify(Control::Warn(warning));
        }
        Some(result)
    })
}

/// Returns the result of a command that only succeeds or fails.
pub(super) fn done(reply: Reply) -> Option<Result<(), Error>> {
    match reply {
        Reply::Failed(_) => Some(Err(refusal(reply))),
        reply => reply.is_last().then_some(Ok(())),
    }
}

/// Returns the error of a command that has failed.
pub(super) fn refusal(reply: Reply) -> Error {
    match reply {
        Reply::Failed(CommandError::Busy) => Error::Busy,
        Reply::Failed(
            error @ (CommandError::EventTooLong { .. }
            | CommandError::EncodedEventTooLong { .. }
            | CommandError::QueryTooLong { .. }
            | CommandError::ResponseTooLong { .. }
            | CommandError::TagsTooLong(_)),
        ) => Error::TooLong(error.to_string()),
        Reply::Failed(error) => Error::Refused(error.to_string()),
        other => Error::Refused(format!("the agent has answered something else: {other:?}")),
    }
}
