//! Unix sockets: for RPC, and for messages to the service manager.

#![expect(
    clippy::disallowed_methods,
    reason = "runs only at the start and at the end"
)]

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mio::net::{UnixListener, UnixStream};
use rustix::io::Errno;
use socket2::{Domain, SockAddr, Socket, Type};

use crate::sys::{LocalPeer, is_queue_full};
use villein::internal::os::errors::os_error;

/// Timeout for connecting to an existing socket file to check if an agent is listening.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Mode of the socket file: only the agent's user may connect. Each connection is checked as well.
const FILE_MODE: u32 = 0o600;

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

/// Listens on a socket file. Replaces a stale file, which an agent leaves behind when it is killed.
pub(crate) fn listen_at(path: &Path) -> io::Result<(UnixListener, SocketFile)> {
    let call = |name: &'static str| {
        move |error: io::Error| {
            io::Error::new(error.kind(), format!("{name}: {}", os_error(&error)))
        }
    };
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
        && connect(path, timeout).is_err_and(refused)
}

/// Accepts a connection.
pub(crate) fn accept(socket: &UnixListener) -> io::Result<(UnixStream, LocalPeer)> {
    let (client, _) = socket.accept()?;
    let peer = peer(&client)?;
    Ok((client, peer))
}

/// Connects to the socket file at `path`. The timeout also applies to later writes.
///
/// # Errors
/// Same as `connect(2)`. Returns `WouldBlock` if the listener does not accept the connection in
/// time.
pub fn connect(path: &Path, timeout: Duration) -> io::Result<Socket> {
    // Go returns this error for a path that is too long.
    let addr = SockAddr::unix(path).map_err(|_| Errno::INVAL)?;
    loop {
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.set_write_timeout(Some(timeout))?;
        match socket.connect(&addr) {
            // With a timeout, the system does not restart the call after SIGSTOP and SIGCONT.
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => return result.map(|()| socket),
        }
    }
}

/// Returns the process at the other end of a connection.
///
/// # Errors
/// Same as `getsockopt(2)`.
pub fn peer(socket: &impl AsFd) -> io::Result<LocalPeer> {
    #[cfg(target_os = "linux")]
    let (uid, pid) = rustix::net::sockopt::socket_peercred(socket)
        .map(|peer| (peer.uid.as_raw(), Some(peer.pid.as_raw_pid())))?;
    #[cfg(not(target_os = "linux"))]
    let (uid, pid) = (nix::unistd::getpeereid(socket)?.0.as_raw(), None);
    let is_trusted = super::is_trusted_user(uid);
    Ok(LocalPeer {
        uid,
        pid,
        is_trusted,
    })
}

/// Checks that a path can be that of a socket file. An existing one may be this agent's.
///
/// # Errors
/// Returns the reason why it cannot.
pub fn check_path(path: &Path) -> Result<(), String> {
    SocketAddr::from_pathname(path).map_err(|error| os_error(&error))?;
    match path.metadata() {
        Ok(file) if !file.file_type().is_socket() => {
            Err("this is no socket: use another path, or remove it".to_owned())
        }
        _ => Ok(()),
    }
}

/// Sends datagrams to the service manager. It does not block, because the manager may not be
/// reading.
pub(crate) struct Notifier {
    socket: UnixDatagram,
    manager: SocketAddr,
}

impl Notifier {
    /// An address that begins with `@` is in the abstract namespace, not in a directory.
    pub(crate) fn new(address: &OsStr) -> Option<Self> {
        let manager = match address.as_encoded_bytes().strip_prefix(b"@") {
            Some(name) => super::kernel::abstract_address(name)?,
            None => SocketAddr::from_pathname(address).ok()?,
        };
        let socket = UnixDatagram::unbound().ok()?;
        socket.set_nonblocking(true).ok()?;
        Some(Self { socket, manager })
    }

    pub(crate) fn send(&self, message: &str) -> io::Result<usize> {
        match self.socket.send_to_addr(message.as_bytes(), &self.manager) {
            Err(error) if is_queue_full(&error) => Err(ErrorKind::WouldBlock.into()),
            sent => sent,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_file_is_its_users_alone_and_goes_with_the_listener() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("rpc.sock");
        let listener = listen_at(&path).expect("listens");
        assert_eq!(
            fs::metadata(&path).expect("is there").permissions().mode() & 0o777,
            FILE_MODE
        );
        let _client = connect(&path, CONNECT_TIMEOUT).expect("connects");
        let (_, peer) = accept(&listener.0).expect("it waits");
        assert_eq!(
            (peer.uid, peer.is_trusted),
            (rustix::process::geteuid().as_raw(), true)
        );
        let pid = cfg!(target_os = "linux").then(|| std::process::id().cast_signed());
        assert_eq!(peer.pid, pid);
        drop(listener);
        assert!(!path.exists());
    }

    #[test]
    fn what_has_come_in_the_place_of_the_socket_file_stays() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("rpc.sock");
        let listener = listen_at(&path).expect("listens");
        fs::remove_file(&path).expect("is there");
        let next = listen_at(&path).expect("listens");
        drop(listener);
        assert!(path.exists(), "it is the next agent's");
        fs::rename(&path, folder.path().join("away")).expect("is there");
        fs::write(&path, "of somebody else").expect("writes");
        drop(next);
        assert_eq!(fs::read(&path).expect("is there"), b"of somebody else");
    }

    #[test]
    fn a_file_at_which_nobody_listens_is_replaced_and_no_other() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("rpc.sock");
        drop(std::os::unix::net::UnixListener::bind(&path).expect("binds"));
        villein_testing::wait_until(|| is_stale(&path, CONNECT_TIMEOUT));
        let first = listen_at(&path).expect("replaces it");
        let in_use = "bind: address already in use".to_owned();
        assert_eq!(
            listen_at(&path).err().map(|it| it.to_string()),
            Some(in_use.clone()),
            "somebody listens"
        );
        drop(first);
        fs::write(&path, "precious").expect("writes");
        assert_eq!(
            listen_at(&path).err().map(|it| it.to_string()),
            Some(in_use),
            "that is no socket"
        );
        assert_eq!(fs::read(&path).expect("is there"), b"precious");
    }

    #[cfg_attr(
        not(target_os = "linux"),
        ignore = "other systems refuse a connection when the queue is full"
    )]
    #[test]
    fn connecting_to_one_that_takes_nobody_has_an_end() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("rpc.sock");
        let listener = std::os::unix::net::UnixListener::bind(&path).expect("binds");
        rustix::net::listen(&listener, 0).expect("fewer may wait");
        let (mut waiting, timeout) = (Vec::new(), Duration::from_millis(20));
        let error = (0..100).find_map(|_| match connect(&path, timeout) {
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
            connect(&long, timeout).expect_err("too long").kind(),
            ErrorKind::InvalidInput
        );
    }
}
