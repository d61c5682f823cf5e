//! The texts of replies that clients act on: errors (rpc.md 5), the status of a member, and the
//! agent's version.
//!
//! A reply has no error code, so a client can tell errors apart only by their words. The agent
//! writes these constants, and clients read them through [`KnownError`]. Either side may be
//! HashiCorp's or the previous release, so the words must not change.

use villein_core::Status;
use villein_core::error::CommandError;
use villein_core::run::RunError;

use super::Member;

/// The command's name is unknown; the connection is closed.
pub const UNSUPPORTED_COMMAND: &str = "Unsupported command";
/// The handshake requests a version other than 1.
pub const UNSUPPORTED_VERSION: &str = "Unsupported IPC version";
/// A second handshake.
pub const DUPLICATE_HANDSHAKE: &str = "Handshake already performed";
/// A command before the handshake; the connection is closed.
pub const HANDSHAKE_REQUIRED: &str = "Handshake required";
/// A second monitor on one connection.
pub const MONITOR_EXISTS: &str = "Monitor already exists";
/// The filter of a stream is invalid.
pub const INVALID_FILTER: &str = "Invalid event filter";
/// The number of a stream is in use.
pub const STREAM_EXISTS: &str = "Stream with given sequence exists";
/// The connection has [`SUBSCRIPTIONS_MAX`](super::SUBSCRIPTIONS_MAX) streams. Upstream has no
/// limit.
pub const TOO_MANY_STREAMS: &str = "Too many streams on this connection";
/// The query of a respond command does not exist.
pub const NO_PENDING_QUERY: &str = "No pending queries matching ID";
/// A command before the authentication. Upstream's client compares this text.
pub const AUTH_REQUIRED: &str = "Authentication required";
/// A wrong token.
pub const INVALID_TOKEN: &str = "Invalid authentication token";
/// A key command without a token, from another host or from an unprivileged user.
pub const KEYS_NEED_AUTHORITY: &str = "Permission denied: run key commands on the agent's host as root \
    (sudo) or as the agent's user, or set rpc_auth_file on the agent and pass its token";

/// An error of a reply that a client treats differently from the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KnownError {
    /// [`UNSUPPORTED_COMMAND`].
    UnsupportedCommand,
    /// [`HANDSHAKE_REQUIRED`].
    HandshakeRequired,
    /// [`AUTH_REQUIRED`].
    AuthRequired,
    /// [`RunError::NoMatch`].
    RunHasNoMatch,
    /// [`RunError::NotMember`].
    AskerIsNoMember,
    /// [`CommandError::EventTooLong`] or [`CommandError::EncodedEventTooLong`].
    EventTooLong,
    /// [`CommandError::QueryTooLong`].
    QueryTooLong,
}

impl KnownError {
    /// Reads the error of a reply. Returns `None` for any other error.
    pub fn read(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        let limit = text
            .split(' ')
            .find_map(|word| word.parse().ok())
            .unwrap_or(0);
        let known: [(_, &dyn ToString); _] = [
            (Self::UnsupportedCommand, &UNSUPPORTED_COMMAND),
            (Self::HandshakeRequired, &HANDSHAKE_REQUIRED),
            (Self::AuthRequired, &AUTH_REQUIRED),
            (Self::RunHasNoMatch, &RunError::NoMatch),
            (Self::AskerIsNoMember, &RunError::NotMember),
            (Self::EventTooLong, &CommandError::EventTooLong { limit }),
            (
                Self::EventTooLong,
                &CommandError::EncodedEventTooLong { limit },
            ),
            (Self::QueryTooLong, &CommandError::QueryTooLong { limit }),
        ];
        let (error, _) = known.iter().find(|(_, words)| words.to_string() == text)?;
        Some(*error)
    }

    /// Returns `true` if the agent has refused the command before processing it. Such a reply
    /// never has a body.
    pub(super) const fn precedes_command(self) -> bool {
        match self {
            Self::UnsupportedCommand | Self::HandshakeRequired | Self::AuthRequired => true,
            Self::RunHasNoMatch
            | Self::AskerIsNoMember
            | Self::EventTooLong
            | Self::QueryTooLong => false,
        }
    }
}

/// The statistic `version` of the section `runtime`. HashiCorp's agent has the version of Go there.
pub(crate) const RUNTIME_VERSION: &str = concat!("villein", env!("CARGO_PKG_VERSION"));

/// Reads the statistic `version` of the section `runtime`. Returns the release of Villein, or `None`
/// for HashiCorp's agent.
pub fn read_runtime_version(text: &[u8]) -> Option<&[u8]> {
    text.strip_prefix(b"villein")
}

/// Reads the status of a member. An unknown status, which a newer agent may send, becomes
/// [`Status::None`].
pub fn read_status(word: &[u8]) -> Status {
    let mut known = [Status::Alive, Status::Leaving, Status::Left, Status::Failed].into_iter();
    let status = known.find(|status| status.as_str().as_bytes() == word);
    status.unwrap_or(Status::None)
}

impl Member {
    /// Returns the member's status.
    pub fn read_status(&self) -> Status {
        read_status(&self.status)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_are_read_back() {
        for status in [
            Status::None,
            Status::Alive,
            Status::Leaving,
            Status::Left,
            Status::Failed,
        ] {
            let member = Member {
                status: status.to_string().into(),
                ..Member::default()
            };
            assert_eq!(member.read_status(), status);
        }
    }
}
