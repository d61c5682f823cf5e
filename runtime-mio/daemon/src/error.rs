//! The errors of a start.

use std::fmt;
use std::io::{self, ErrorKind};

use villein::internal::driver::options::StartError as DriverError;

/// The reason why a daemon cannot start. `Display` writes upstream's message (cli.md 3.3).
#[derive(Debug)]
pub enum StartError {
    /// The node, its network or its files cannot be set up.
    Driver(DriverError),
    /// Multicast DNS cannot be started.
    Mdns(String),
    /// The RPC listener cannot be opened.
    Rpc(io::Error),
    /// The HTTP server for monitoring cannot be started.
    Http(io::Error),
}

impl StartError {
    /// Returns the kind of the system's error if a listener could not be opened.
    pub(crate) fn listen_error(&self) -> Option<ErrorKind> {
        match self {
            Self::Driver(DriverError::Address(kind, _)) => Some(*kind),
            Self::Rpc(error) | Self::Http(error) => Some(error.kind()),
            Self::Driver(_) | Self::Mdns(_) => None,
        }
    }

    /// Returns `true` if the agent's user may not open the snapshot or a listener.
    pub(crate) fn is_access_denied(&self) -> bool {
        match self {
            Self::Driver(DriverError::Snapshot(error)) => error.is_access_denied(),
            _ => self.listen_error() == Some(ErrorKind::PermissionDenied),
        }
    }
}

impl From<DriverError> for StartError {
    fn from(error: DriverError) -> Self {
        Self::Driver(error)
    }
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Driver(error) => error.fmt(f),
            Self::Mdns(problem) => write!(f, "Error starting mDNS listener: {problem}"),
            Self::Rpc(problem) => write!(f, "Error starting RPC listener: {problem}"),
            Self::Http(problem) => write!(f, "Error starting the metrics listener: {problem}"),
        }
    }
}

impl std::error::Error for StartError {}
