//! The calls that only Linux has. `posix.rs` has their portable counterparts.

use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net;

use rustix::fs::{MemfdFlags, memfd_create};
use socket2::Socket;

pub(crate) use super::sock_diag::tcp_client;

/// Whether services usually run under systemd.
pub const HAS_SYSTEMD: bool = true;

/// Returns a file in memory with this content, from which a child can read whatever becomes of this process.
pub(crate) fn memory_file(bytes: &[u8]) -> io::Result<File> {
    let mut file = File::from(memfd_create("input", MemfdFlags::CLOEXEC)?);
    file.write_all(bytes)?;
    file.rewind()?;
    Ok(file)
}

/// Binds a socket to a multicast group whose port other programs share. It gets no unicast packets,
/// and only those of the links on which it joins the group.
pub(crate) fn bind_multicast(socket: &Socket, group: SocketAddr) -> io::Result<()> {
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    // An IPv6 group address contains the link.
    if group.is_ipv4() {
        socket.set_multicast_all_v4(false)?;
    }
    socket.bind(&group.into())
}

/// Returns the address of a socket in the abstract namespace.
pub(super) fn abstract_address(name: &[u8]) -> Option<net::SocketAddr> {
    net::SocketAddr::from_abstract_name(name).ok()
}
