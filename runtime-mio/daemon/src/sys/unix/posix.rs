//! The portable counterparts of `linux.rs`, for macOS and FreeBSD.

use std::io;
use std::net::SocketAddr;
use std::os::unix::net;

use socket2::Socket;

use crate::sys::{TcpClient, wildcard};

/// Whether services usually run under systemd.
pub const HAS_SYSTEMD: bool = false;

/// Fails, because this system has no files in memory.
pub(crate) fn memory_file(_bytes: &[u8]) -> io::Result<std::fs::File> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Binds a socket to the port of a multicast group, which other programs share. A socket bound to
/// the group itself could not answer, because these kernels would use the group as the source.
pub(crate) fn bind_multicast(socket: &Socket, group: SocketAddr) -> io::Result<()> {
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.bind(&wildcard(group).into())
}

/// Returns [`TcpClient::Unknown`], because there is no portable way to find the user of a TCP socket.
pub(crate) const fn tcp_client(_client: SocketAddr, _server: SocketAddr) -> io::Result<TcpClient> {
    Ok(TcpClient::Unknown)
}

/// Returns `None`, because there is no abstract namespace.
pub(super) const fn abstract_address(_name: &[u8]) -> Option<net::SocketAddr> {
    None
}

#[cfg(test)]
mod tests {
    use socket2::{Domain, Type};

    use super::*;

    #[test]
    fn a_multicast_group_does_not_become_the_source_address() {
        let socket = Socket::new(Domain::IPV4, Type::DGRAM, None).expect("opens");
        bind_multicast(&socket, ([224, 0, 0, 251], 0).into()).expect("binds");
        let source = std::net::UdpSocket::from(socket).local_addr();
        assert!(source.expect("is bound").ip().is_unspecified());
    }
}
