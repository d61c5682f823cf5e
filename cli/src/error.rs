//! The error with which a command ends.
//!
//! Scripts rely on Serf's error messages, so advice cannot be part of them. It travels beside the
//! message as a [`Hint`], from the place that knows the cause to the place that prints the error.

use std::fmt;

use crate::ui;

/// A complete error message, and what the user can do about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ErrorMessage {
    pub(crate) text: String,
    pub(crate) hint: Option<Hint>,
}

impl ErrorMessage {
    /// Puts `context` and a colon before the text.
    pub(crate) fn context(self, context: &str) -> Self {
        Self {
            text: format!("{context}: {}", self.text),
            hint: self.hint,
        }
    }

    /// Prints the hint, if there is one, on stderr.
    pub(crate) fn print_hint(&self) {
        if let Some(hint) = &self.hint {
            ui::hint(hint.to_string());
        }
    }
}

impl From<String> for ErrorMessage {
    fn from(text: String) -> Self {
        Self { text, hint: None }
    }
}

impl From<&str> for ErrorMessage {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

/// Advice about a connection or a request. `mistakes/` has the advice about command lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Hint {
    /// The agent requires a token.
    SetToken,
    /// Nothing listens at the address.
    StartAgent,
    /// Something listens at the address, but does not speak RPC.
    CheckPort,
    /// The agent has refused an event for its size.
    RaiseEventLimit,
    /// The agent has refused a query for its size.
    RaiseQueryLimit,
    /// A filter needs this tag, which no member has.
    UnknownTag(String),
    /// Standard input has no valid key.
    PipeKey,
}

impl fmt::Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SetToken => "set SERF_RPC_AUTH or -rpc-auth to the agent's RPC token",
            Self::StartAgent => "is an agent running? Start one with 'serf agent', or set -rpc-addr to its RPC address",
            Self::CheckPort => "check that this is the agent's RPC port (7373 by default), not its gossip port",
            Self::RaiseEventLimit => "shorten the name and payload, or raise user_event_size_limit (at most 9216) in the agent's configuration and restart it",
            Self::RaiseQueryLimit => "shorten the payload and filters, or raise query_size_limit in the agent's configuration and restart it",
            Self::PipeKey => "pass one key in base64, as printed by 'serf keygen', in UTF-8 and without the brackets of a keyring file",
            Self::UnknownTag(key) => return write!(f, "no member has the tag '{key}'. 'serf members' lists the tags"),
        })
    }
}
