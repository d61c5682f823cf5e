//! Opens the socket to an agent, over TCP or as a Unix socket. Errors have Go's wording, as in Serf.

use std::io::{self, ErrorKind, Read, Write};
use std::path::Path;
use std::time::Duration;

use socket2::Socket;
use villein::internal::os::errors::os_error;
use villein::internal::os::sockets::keep_alive;
use villein_daemon::sys::{socket_file, wait_readable};

use super::TIMEOUT;
use crate::rpc::net::{self, DialError};

/// A connection to an agent. Tests replace the socket.
pub(super) trait Stream: Read + Write {
    /// Waits until a read does not block.
    fn wait(&self, timeout: Duration) -> io::Result<()>;
}

impl Stream for Socket {
    fn wait(&self, timeout: Duration) -> io::Result<()> {
        wait_readable(self, timeout)
    }
}

/// Connects to `host:port` or `unix:PATH`.
pub(super) fn dial(address: &str) -> Result<Box<dyn Stream>, DialError> {
    let socket = match address.strip_prefix("unix:") {
        Some(path) => dial_unix(path)?,
        None => dial_tcp(address)?,
    };
    Ok(Box::new(socket))
}

/// Connects to a Unix socket, and fails unless its listener belongs to a trusted user.
fn dial_unix(path: &str) -> Result<Socket, DialError> {
    let failed = |error: io::Error| {
        let reason = socket_error(&error);
        let message = match error.kind() {
            ErrorKind::WouldBlock => format!("dial unix {path}: {reason}"),
            _ => format!("dial unix {path}: connect: {reason}"),
        };
        DialError::caused_by(&error, message)
    };
    let agent = socket_file::connect(Path::new(path), TIMEOUT).map_err(failed)?;
    // Another user may have created the file, for example in a directory that all can write to.
    let listener = socket_file::peer(&agent).map_err(failed)?;
    if !listener.is_trusted {
        let user = listener.uid;
        return Err(DialError::new(format!(
            "dial unix {path}: the process that listens there belongs to user {user}; only your own user and root \
             are trusted, and nothing was sent. If it is your agent, run the command as its user: \
             sudo -u '#{user}' serf ..."
        )));
    }
    Ok(agent)
}

fn dial_tcp(address: &str) -> Result<Socket, DialError> {
    let agent = net::dial_tcp(address, TIMEOUT)?;
    // Otherwise `serf monitor` would not notice that the agent's host has vanished.
    keep_alive(&agent);
    let failed = |error| DialError::caused_by(&error, os_error(&error));
    agent.set_write_timeout(Some(TIMEOUT)).map_err(failed)?;
    agent.set_nodelay(true).map_err(failed)?;
    Ok(Socket::from(agent))
}

/// Returns `true` if a socket's timeout has passed. Unix reports that as `WouldBlock`.
pub(super) fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

/// Returns Go's text for an error of a socket.
pub(super) fn socket_error(error: &io::Error) -> String {
    if is_timeout(error) {
        "i/o timeout".into()
    } else {
        os_error(error)
    }
}
