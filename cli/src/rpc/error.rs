//! Why a connection or a request has failed.
//!
//! A command that acts on the cause matches on these types. One that gives up converts them to an
//! [`ErrorMessage`], which is where a cause gets its hint.

use std::fmt;

use villein_daemon::rpc_protocol::texts::KnownError;

use super::{RECORDS_WAITING_BYTES_MAX, RECORDS_WAITING_MAX, TIMEOUT};
use crate::error::{ErrorMessage, Hint};
use crate::rpc::net::DialError;

/// Reason of a failed request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RpcError {
    /// The agent refused the request with this message.
    Refused(Vec<u8>),
    /// The agent closed the connection or sent invalid data.
    Closed,
    /// The agent sent too many records before the reply.
    Flooded,
    /// The request could not be sent.
    Unsent(String),
    /// The agent at this address sent nothing within [`TIMEOUT`].
    Silent(String),
}

impl RpcError {
    /// Returns the agent's reason for a refusal, if it is one that clients act on.
    pub(crate) fn known(&self) -> Option<KnownError> {
        match self {
            Self::Refused(text) => KnownError::read(text),
            Self::Closed | Self::Flooded | Self::Unsent(_) | Self::Silent(_) => None,
        }
    }

    /// Returns the message `context: error`, with its hint.
    pub(crate) fn context(self, context: &str) -> ErrorMessage {
        ErrorMessage::from(self).context(context)
    }

    /// Like [`Self::context`], for a request that not all agents have.
    pub(crate) fn context_of_newer_command(self, context: &str) -> ErrorMessage {
        if self.known() == Some(KnownError::UnsupportedCommand) {
            let advice = "This agent is HashiCorp's: ask another member";
            return format!("{context}: {self}. {advice}").into();
        }
        self.context(context)
    }

    fn hint(&self) -> Option<Hint> {
        match self.known()? {
            KnownError::AuthRequired => Some(Hint::SetToken),
            KnownError::EventTooLong => Some(Hint::RaiseEventLimit),
            KnownError::QueryTooLong => Some(Hint::RaiseQueryLimit),
            _ => None,
        }
    }
}

impl From<RpcError> for ErrorMessage {
    fn from(error: RpcError) -> Self {
        Self {
            text: error.to_string(),
            hint: error.hint(),
        }
    }
}

impl fmt::Display for RpcError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(text) => f.write_str(&String::from_utf8_lossy(text)),
            Self::Closed => f.write_str("client closed"),
            Self::Flooded => {
                write!(
                    f,
                    "more than {RECORDS_WAITING_MAX} records or {RECORDS_WAITING_BYTES_MAX} bytes before the reply"
                )
            }
            Self::Unsent(text) => f.write_str(text),
            Self::Silent(address) => write!(
                f,
                "no answer from {address} within {} s. The host may be overloaded or its network lose packets: look at the \
                 agent's log. If the agent's process is stopped, continue it with kill -CONT; if it hangs, restart it",
                TIMEOUT.as_secs()
            ),
        }
    }
}

/// Reason why there is no usable connection. `Display` is a complete message.
#[derive(Debug)]
pub(crate) enum ConnectError {
    /// The file with the token cannot be read.
    Token(String),
    /// Nothing accepts the connection.
    Dial(DialError),
    /// The handshake or the authentication has failed.
    Rpc(RpcError),
}

impl From<RpcError> for ConnectError {
    fn from(error: RpcError) -> Self {
        Self::Rpc(error)
    }
}

impl From<ConnectError> for ErrorMessage {
    fn from(error: ConnectError) -> Self {
        let hint = match &error {
            ConnectError::Dial(error) if error.has_no_listener() => Some(Hint::StartAgent),
            ConnectError::Dial(_) | ConnectError::Token(_) => None,
            // An agent closes a connection to its gossip port that begins with a handshake.
            ConnectError::Rpc(RpcError::Closed) => Some(Hint::CheckPort),
            ConnectError::Rpc(error) => error.hint(),
        };
        Self {
            text: error.to_string(),
            hint,
        }
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason: &dyn fmt::Display = match self {
            Self::Token(message) => return f.write_str(message),
            Self::Dial(reason) => reason,
            Self::Rpc(error) => error,
        };
        write!(f, "Error connecting to Serf agent: {reason}")
    }
}
