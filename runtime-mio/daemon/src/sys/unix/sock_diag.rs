//! Asks Linux which user has the other end of a TCP connection, with sock_diag(7).
//!
//! `/proc/net/tcp` has the same facts, but reading it walks all sockets of the host, and can skip some.

use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::{fs, io};

use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with,
};

use super::is_trusted_user;
use crate::sys::TcpClient;

/// The types of netlink messages, and the flag of a request.
const NLMSG_ERROR: u16 = 2;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;
/// The default of `kernel.overflowuid`.
const NOBODY: u32 = 65_534;

/// The sizes of `nlmsghdr` and of a whole request.
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: u32 = 72;
/// The offsets of fields in `inet_diag_msg`.
const STATE_AT: usize = 1;
const UID_AT: usize = 64;
const INODE_AT: usize = 68;

/// Tells who has connected from `client` to this process at `server`.
///
/// # Errors
/// Fails for a passing reason, such as a lack of descriptors. A client can cause that, so it must
/// not count as [`TcpClient::Unknown`].
pub(crate) fn tcp_client(client: SocketAddr, server: SocketAddr) -> io::Result<TcpClient> {
    match find(client, server) {
        Ok(Some(socket)) if socket.owner.is_some_and(is_trusted) => Ok(TcpClient::Trusted),
        Ok(Some(_)) => Ok(TcpClient::Other),
        // A kernel without the module `tcp_diag` finds nothing either, not even this process's listener.
        Ok(None) if find(server, client)?.is_some() => Ok(TcpClient::Other),
        Ok(None) => Ok(TcpClient::Unknown),
        // A sandbox or a security module forbids the question.
        Err(
            Errno::AFNOSUPPORT
            | Errno::PROTONOSUPPORT
            | Errno::OPNOTSUPP
            | Errno::PERM
            | Errno::ACCESS,
        ) => Ok(TcpClient::Unknown),
        Err(error) => Err(error.into()),
    }
}

/// In a user namespace, all users from outside appear as `nobody`, which is also the user of the container image.
/// They can connect if the network belongs to the outside, and then its files in `/proc` are `nobody`'s too.
#[expect(clippy::disallowed_methods, reason = "/proc never waits for a disk")]
fn is_trusted(uid: u32) -> bool {
    let is_network_shared =
        || fs::metadata("/proc/self/net/dev").is_ok_and(|it| it.uid() == NOBODY);
    is_trusted_user(uid) && !(uid == NOBODY && is_network_shared())
}

/// The socket that would receive a packet.
struct Found {
    /// The user of the process that has this end of the connection open, if any has.
    owner: Option<u32>,
}

/// Looks up the socket at `local` that is connected to `remote`.
fn find(local: SocketAddr, remote: SocketAddr) -> Result<Option<Found>, Errno> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let protocol = Some(netlink::SOCK_DIAG);
    let kernel = socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, protocol)?;
    // The kernel has queued its answer when this returns.
    send(&kernel, &request(local, remote), SendFlags::empty())?;
    let mut buffer = [0; 512];
    let (length, _) = recv(&kernel, &mut buffer, RecvFlags::empty())?;
    let (header, body) = buffer[..length]
        .split_at_checked(HEADER_BYTES)
        .ok_or(Errno::PROTO)?;
    if u16::from_ne_bytes(field(header, 4)?) == NLMSG_ERROR {
        return match Errno::from_raw_os_error(i32::from_ne_bytes(field(body, 0)?).saturating_neg())
        {
            Errno::NOENT => Ok(None),
            error => Err(error),
        };
    }
    let [state] = field(body, STATE_AT)?;
    // Without a connection, the kernel answers with a listener on that port, which a client on another
    // host can choose. And a socket that its process has closed has no inode, and may be reported as root's.
    let is_open = state != TCP_LISTEN && field(body, INODE_AT)? != [0; 4];
    let uid = u32::from_ne_bytes(field(body, UID_AT)?);
    Ok(Some(Found {
        owner: is_open.then_some(uid),
    }))
}

fn field<const BYTES: usize>(message: &[u8], at: usize) -> Result<[u8; BYTES], Errno> {
    let bytes = message.get(at..).and_then(<[u8]>::first_chunk);
    bytes.copied().ok_or(Errno::PROTO)
}

/// Encodes `nlmsghdr` and `inet_diag_req_v2`.
fn request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let family = match local.ip().to_canonical() {
        IpAddr::V4(_) => AddressFamily::INET,
        IpAddr::V6(_) => AddressFamily::INET6,
    };
    let [family, _] = family.as_raw().to_le_bytes();
    let interface = match local {
        SocketAddr::V4(_) => 0,
        SocketAddr::V6(addr) => addr.scope_id(),
    };
    let (sequence_and_port, all_states, no_cookie) = ([0; 8], [0xff; 4], [0xff; 8]);
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_port,
        &[family, IPPROTO_TCP, 0, 0],
        &all_states,
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &address(local.ip()),
        &address(remote.ip()),
        &interface.to_ne_bytes(),
        &no_cookie,
    ]
    .concat()
}

fn address(ip: IpAddr) -> [u8; 16] {
    match ip.to_canonical() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_an_open_connection_on_this_host_has_a_user() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let client = TcpStream::connect(server).unwrap();
        let (_accepted, from) = listener.accept().unwrap();
        assert_eq!(tcp_client(from, server).unwrap(), TcpClient::Trusted);

        let other_listener = TcpListener::bind("127.0.0.1:0").unwrap();
        for stranger in [
            other_listener.local_addr().unwrap(),
            "127.9.9.9:1".parse().unwrap(),
        ] {
            assert_eq!(tcp_client(stranger, server).unwrap(), TcpClient::Other);
        }

        drop(client);
        // A process that another test is starting can hold the socket for a moment.
        villein_testing::wait_until(|| tcp_client(from, server).unwrap() == TcpClient::Other);
    }
}
