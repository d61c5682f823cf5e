//! The RPC listener, which is a TCP port, a socket file or none. The rest of the server sees each
//! client only as a [`Connection`] and a [`Peer`].

use std::fmt;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::Path;

use mio::Registry;
use mio::event::Source;
use mio::net::TcpListener;

use crate::source;
use crate::sys::socket_file::{self, SocketFile, listen_at};
use crate::sys::{LocalPeer, TcpClient, tcp_client};
use villein::internal::os::errors::os_error;
use villein::internal::os::listener::{Listener, accept_tcp};
use villein::internal::os::sockets;

/// The RPC address that disables RPC.
const OFF: &str = "off";
/// Prefix of an RPC address that names a socket file.
const UNIX: &str = "unix:";

/// The listener for RPC clients.
pub(crate) struct RpcListener {
    /// The socket file, if there is one. It is dropped before the socket: while the socket exists,
    /// no other agent treats the file as stale.
    _file: Option<SocketFile>,
    /// The address of a TCP port.
    pub(crate) addr: Option<SocketAddr>,
    pub(crate) socket: Listener<(Box<dyn Connection>, Peer)>,
}

/// The remote end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Peer {
    /// A TCP client, and the address of this agent that it has connected to.
    Tcp { from: SocketAddr, to: SocketAddr },
    /// A process on this host.
    Process(LocalPeer),
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { from, .. } => from.fmt(f),
            Self::Process(LocalPeer { uid, pid, .. }) => match pid {
                Some(pid) => write!(f, "process {pid} of user {uid}"),
                None => write!(f, "a process of user {uid}"),
            },
        }
    }
}

impl Peer {
    /// Returns `true` if the peer may use RPC. TCP peers always may. Local processes must run as
    /// root or the agent's user.
    pub(crate) const fn is_admitted(self) -> bool {
        match self {
            Self::Tcp { .. } => true,
            Self::Process(peer) => peer.is_trusted,
        }
    }

    /// Returns `true` if the peer is on this host, and runs as root or the agent's user. If the system
    /// cannot tell the user, being on this host is enough.
    pub(crate) fn is_privileged(self) -> io::Result<bool> {
        match self {
            Self::Process(peer) => Ok(peer.is_trusted),
            Self::Tcp { from, to } => Ok(match tcp_client(from, to)? {
                TcpClient::Trusted => true,
                TcpClient::Other => false,
                TcpClient::Unknown => is_local(from, to),
            }),
        }
    }
}

/// A host that connects to one of its own addresses uses that address as the source, or a loopback address.
fn is_local(from: SocketAddr, to: SocketAddr) -> bool {
    let from = from.ip().to_canonical();
    from.is_loopback() || from == to.ip().to_canonical()
}

/// A connection to a client.
pub(crate) trait Connection: Read + Write + Source + Send {}

impl<T: Read + Write + Source + Send> Connection for T {}

fn accept_by_tcp(socket: &TcpListener) -> io::Result<(Box<dyn Connection>, Peer)> {
    let (client, from) = accept_tcp(socket)?;
    // Disables Nagle's algorithm, so that each write is sent at once. If this fails, replies are
    // only slower.
    let _ = client.set_nodelay(true);
    let to = client.local_addr()?;
    Ok((Box::new(client), Peer::Tcp { from, to }))
}

impl RpcListener {
    /// Opens the listener for `addr`, which is `off`, `unix:PATH` or `host:port`.
    ///
    /// # Errors
    /// Returns the system's error, worded as in Go.
    pub(crate) fn open(addr: &str, registry: &Registry) -> io::Result<Self> {
        let token = source::Source::RpcListener.token();
        let failed = |error: io::Error| io::Error::new(error.kind(), os_error(&error));
        if addr == OFF {
            return Ok(Self {
                _file: None,
                addr: None,
                socket: Listener::closed(),
            });
        }
        if let Some(path) = addr.strip_prefix(UNIX) {
            let (socket, file) = listen_at(Path::new(path)).map_err(|error| {
                io::Error::new(error.kind(), format!("listen unix {path}: {error}"))
            })?;
            let accept = |socket: &_| {
                let (client, peer) = socket_file::accept(socket)?;
                Ok((Box::new(client) as Box<dyn Connection>, Peer::Process(peer)))
            };
            let socket = Listener::new(socket, accept, registry, token).map_err(failed)?;
            return Ok(Self {
                _file: Some(file),
                addr: None,
                socket,
            });
        }
        let socket = TcpListener::from_std(sockets::tcp_listener(addr)?);
        let addr = socket.local_addr().map_err(failed)?;
        let socket = Listener::new(socket, accept_by_tcp, registry, token).map_err(failed)?;
        Ok(Self {
            _file: None,
            addr: Some(addr),
            socket,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::Poll;
    use villein_core::Time;

    #[test]
    fn a_client_is_local_if_it_comes_from_loopback_or_from_the_address_that_it_reaches() {
        let is_local = |from: &str, to: &str| is_local(from.parse().unwrap(), to.parse().unwrap());
        assert!(is_local("127.0.0.1:9", "127.0.1.1:7373"));
        assert!(is_local("10.0.0.1:9", "[::ffff:10.0.0.1]:7373"));
        assert!(!is_local("10.0.0.2:9", "10.0.0.1:7373"));
    }

    #[test]
    fn where_it_is_off_nothing_listens() {
        let poll = Poll::new().expect("a poll");
        let mut listener =
            RpcListener::open("off", poll.registry()).expect("there is nothing to open");
        listener.socket.set_ready();
        listener
            .socket
            .accept(Time::ZERO, |_| panic!("nobody can come"));
        assert_eq!(
            (listener.addr, listener.socket.deadline(Time::ZERO)),
            (None, None)
        );
    }
}
