//! Unix sockets, which are refused: mio cannot poll them on Windows.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::time::Duration;

use mio::net::{TcpListener, TcpStream};
use socket2::Socket;

use super::NO_UNIX_SOCKETS;
use crate::sys::LocalPeer;

pub(crate) enum SocketFile {}

pub(crate) fn listen_at(_path: &Path) -> io::Result<(TcpListener, SocketFile)> {
    Err(io::Error::other(NO_UNIX_SOCKETS))
}

pub(crate) fn accept(_socket: &TcpListener) -> io::Result<(TcpStream, LocalPeer)> {
    Err(io::Error::other(NO_UNIX_SOCKETS))
}

/// Refuses to connect.
///
/// # Errors
/// Always.
pub fn connect(_path: &Path, _timeout: Duration) -> io::Result<Socket> {
    Err(io::Error::other(NO_UNIX_SOCKETS))
}

/// Refuses to name a peer.
///
/// # Errors
/// Always.
pub fn peer(_socket: &Socket) -> io::Result<LocalPeer> {
    Err(io::Error::other(NO_UNIX_SOCKETS))
}

/// Refuses every path.
///
/// # Errors
/// Always.
pub fn check_path(_path: &Path) -> Result<(), String> {
    Err(NO_UNIX_SOCKETS.to_owned())
}

pub(crate) struct Notifier;

impl Notifier {
    pub(crate) const fn new(_address: &OsStr) -> Option<Self> {
        None
    }

    pub(crate) fn send(&self, _message: &str) -> io::Result<usize> {
        Err(io::Error::other(NO_UNIX_SOCKETS))
    }
}
