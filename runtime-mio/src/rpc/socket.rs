//! RPC listener and connections: a TCP port, a socket file or none.

#![expect(
    clippy::disallowed_methods,
    reason = "runs only at the start and at the end"
)]

use std::fmt;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mio::Registry;
use mio::event::Source;
use mio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use rustix::io::Errno;
use rustix::net::sockopt::socket_peercred;
use rustix::net::{SocketAddrUnix, UCred, connect};
use rustix::process::{Pid, Uid, geteuid};
use socket2::{Domain, Socket, Type};

use crate::os::errors::os_error;
use crate::os::listener::{Listener, accept_tcp};
use crate::os::sockets;
use crate::os::tokens;

/// The RPC address that disables RPC.
const OFF: &str = "off";
/// Prefix of an RPC address that names a socket file.
const UNIX: &str = "unix:";
/// Timeout for connecting to an existing socket file to check if an agent is listening.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Mode of the socket file: only the agent's user may connect. Each connection is checked as well.
const FILE_MODE: u32 = 0o600;

/// The listener for RPC clients.
pub(crate) struct RpcListener {
    /// The socket file, if there is one. It is dropped before the socket: while the socket exists,
    /// no other agent treats the file as stale.
    _file: Option<SocketFile>,
    /// The address of a TCP port.
    pub(crate) addr: Option<SocketAddr>,
    pub(crate) socket: Listener<(Box<dyn Connection>, Peer)>,
}

/// A socket file, deleted on drop.
pub(crate) struct SocketFile {
    path: PathBuf,
    /// Device and inode number. No other file gets the same ones while the socket exists.
    id: (u64, u64),
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // If our file was removed or renamed, another agent may have created its own at this path.
        if id_of(&self.path).is_ok_and(|id| id == self.id) {
            // If this fails, the next agent detects the file as stale.
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn id_of(path: &Path) -> io::Result<(u64, u64)> {
    fs::symlink_metadata(path).map(|file| (file.dev(), file.ino()))
}

/// The remote end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Peer {
    /// A TCP address.
    Addr(SocketAddr),
    /// A process on this host.
    Process {
        /// User id of the process.
        uid: Uid,
        /// Process id.
        pid: Pid,
    },
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Addr(addr) => addr.fmt(f),
            Self::Process { uid, pid } => write!(f, "process {pid} of user {uid}"),
        }
    }
}

impl Peer {
    /// Returns `true` if the peer may use RPC. TCP peers always may. Local processes must run as
    /// root or the agent's user.
    pub(crate) fn is_admitted(self) -> bool {
        match self {
            Self::Addr(_) => true,
            Self::Process { uid, .. } => is_trusted(uid),
        }
    }
}

/// Returns `true` for root and the user of this process.
fn is_trusted(uid: Uid) -> bool {
    uid.is_root() || uid == geteuid()
}

/// A connection to a client.
pub(crate) trait Connection: Read + Write + Source + Send {}

impl Connection for TcpStream {}

impl Connection for UnixStream {}

fn accept_by_tcp(socket: &TcpListener) -> io::Result<(Box<dyn Connection>, Peer)> {
    let (client, from) = accept_tcp(socket)?;
    // Disables Nagle's algorithm, so that each write is sent at once. If this fails, replies are
    // only slower.
    let _ = client.set_nodelay(true);
    Ok((Box::new(client), Peer::Addr(from)))
}

fn accept_by_file(socket: &UnixListener) -> io::Result<(Box<dyn Connection>, Peer)> {
    let (client, _) = socket.accept()?;
    let UCred { uid, pid, .. } = socket_peercred(&client)?;
    Ok((Box::new(client), Peer::Process { uid, pid }))
}

impl RpcListener {
    /// Opens the listener for `addr`, which is `off`, `unix:PATH` or `host:port`.
    ///
    /// # Errors
    /// Returns the system's error, worded as in Go.
    pub(crate) fn open(addr: &str, registry: &Registry) -> Result<Self, String> {
        let token = tokens::Source::RpcListener.token();
        let failed = |error: io::Error| os_error(&error);
        let (socket, addr, file) = if addr == OFF {
            (Ok(Listener::closed()), None, None)
        } else if let Some(path) = addr.strip_prefix(UNIX) {
            let (socket, file) = listen_at(Path::new(path))
                .map_err(|error| format!("listen unix {path}: {error}"))?;
            let socket = Listener::new(socket, accept_by_file, registry, token);
            (socket, None, Some(file))
        } else {
            let socket = TcpListener::from_std(sockets::tcp_listener(addr)?);
            let addr = socket.local_addr().map_err(failed)?;
            let socket = Listener::new(socket, accept_by_tcp, registry, token);
            (socket, Some(addr), None)
        };
        Ok(Self {
            _file: file,
            addr,
            socket: socket.map_err(failed)?,
        })
    }
}

/// Listens on a socket file. Replaces a stale file, which an agent leaves behind when it is killed.
fn listen_at(path: &Path) -> Result<(UnixListener, SocketFile), String> {
    let call = |name: &'static str| move |error: io::Error| format!("{name}: {}", os_error(&error));
    let socket = match UnixListener::bind(path) {
        Err(error) if error.kind() == ErrorKind::AddrInUse && is_stale(path, CONNECT_TIMEOUT) => {
            fs::remove_file(path).map_err(call("unlink"))?;
            UnixListener::bind(path)
        }
        result => result,
    };
    let socket = socket.map_err(call("bind"))?;
    let file = SocketFile {
        path: path.to_owned(),
        id: id_of(path).map_err(call("lstat"))?,
    };
    fs::set_permissions(path, Permissions::from_mode(FILE_MODE)).map_err(call("chmod"))?;
    Ok((socket, file))
}

fn is_stale(path: &Path, timeout: Duration) -> bool {
    let refused = |error: io::Error| error.kind() == ErrorKind::ConnectionRefused;
    fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket())
        && connect_unix(path, timeout).is_err_and(refused)
}

/// Connects to the socket file at `path`. The timeout also applies to later writes.
///
/// # Errors
/// Same as `connect(2)`. Returns `WouldBlock` if the listener does not accept the connection in
/// time.
pub fn connect_unix(path: &Path, timeout: Duration) -> io::Result<std::os::unix::net::UnixStream> {
    // Go returns this error for a path that is too long.
    let addr = SocketAddrUnix::new(path).map_err(|_| Errno::INVAL)?;
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_write_timeout(Some(timeout))?;
    connect(&socket, &addr)?;
    Ok(socket.into())
}

/// Returns the user id of the listening process, unless that is root or the user of this process.
///
/// Another user may have created the socket file, if the agent has none yet or if the directory is
/// writable for everybody.
///
/// # Errors
/// Same as `getsockopt(2)`.
pub fn untrusted_listener(socket: &std::os::unix::net::UnixStream) -> io::Result<Option<u32>> {
    let listener = socket_peercred(socket)?.uid;
    Ok((!is_trusted(listener)).then(|| listener.as_raw()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::{Events, Poll};
    use villein_core::Time;

    fn open(path: &Path) -> Result<(Poll, RpcListener), String> {
        let poll = Poll::new().expect("a poll");
        let listener = RpcListener::open(&format!("unix:{}", path.display()), poll.registry())?;
        Ok((poll, listener))
    }

    #[test]
    fn a_socket_file_is_its_users_alone_and_goes_with_the_listener() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("rpc.sock");
        let (mut poll, mut listener) = open(&path).expect("listens");
        assert_eq!(
            fs::metadata(&path).expect("is there").permissions().mode() & 0o777,
            FILE_MODE
        );
        assert_eq!(listener.addr, None);
        let _client = std::os::unix::net::UnixStream::connect(&path).expect("connects");
        crate::os::wait(&mut poll, &mut Events::with_capacity(8));
        listener.socket.set_ready();
        let mut peers = Vec::new();
        listener.socket.accept(Time::ZERO, |accepted| {
            peers.push(accepted.expect("connects").1)
        });
        let [Peer::Process { uid, pid }] = peers[..] else {
            panic!("{peers:?}")
        };
        assert_eq!((uid, pid), (geteuid(), rustix::process::getpid()));
        assert!(peers[0].is_admitted());
        drop(listener);
        assert!(!path.exists());
    }

    #[test]
    fn what_has_come_in_the_place_of_the_socket_file_stays() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("rpc.sock");
        let listener = open(&path).expect("listens");
        fs::remove_file(&path).expect("is there");
        let next = open(&path).expect("listens");
        drop(listener);
        assert!(path.exists(), "it is the next agent's");
        fs::rename(&path, folder.path().join("away")).expect("is there");
        fs::write(&path, "of somebody else").expect("writes");
        drop(next);
        assert_eq!(fs::read(&path).expect("is there"), b"of somebody else");
    }

    #[test]
    fn of_other_users_only_root_is_admitted() {
        let pid = rustix::process::getpid();
        let uid = geteuid().as_raw();
        for (other, admitted) in [(0, true), (uid, true), (uid + 1, false)] {
            let peer = Peer::Process {
                uid: Uid::from_raw(other),
                pid,
            };
            assert_eq!(peer.is_admitted(), admitted, "{peer}");
        }
    }

    #[test]
    fn a_file_at_which_nobody_listens_is_replaced_and_no_other() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("rpc.sock");
        drop(std::os::unix::net::UnixListener::bind(&path).expect("binds"));
        assert!(path.exists(), "it was left behind");
        let first = open(&path).expect("replaces it");
        let in_use = format!(
            "listen unix {}: bind: address already in use",
            path.display()
        );
        assert_eq!(open(&path).err(), Some(in_use.clone()), "somebody listens");
        drop(first);
        fs::write(&path, "precious").expect("writes");
        assert_eq!(open(&path).err(), Some(in_use), "that is no socket");
        assert_eq!(fs::read(&path).expect("is there"), b"precious");
    }

    #[test]
    fn connecting_to_one_that_takes_nobody_has_an_end() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("rpc.sock");
        let listener = std::os::unix::net::UnixListener::bind(&path).expect("binds");
        rustix::net::listen(&listener, 0).expect("fewer may wait");
        let (mut waiting, timeout) = (Vec::new(), Duration::from_millis(20));
        let error = (0..100).find_map(|_| match connect_unix(&path, timeout) {
            Ok(client) => {
                waiting.push(client);
                None
            }
            Err(error) => Some(error),
        });
        assert_eq!(
            error.map(|error| error.kind()),
            Some(ErrorKind::WouldBlock),
            "{} wait",
            waiting.len()
        );
        assert!(!is_stale(&path, timeout), "somebody listens");
        let long = folder.path().join("x".repeat(200));
        assert_eq!(
            connect_unix(&long, timeout).expect_err("too long").kind(),
            ErrorKind::InvalidInput
        );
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
