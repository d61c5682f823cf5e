//! Keeps events, queries and their responses from filling the gossip socket.
//!
//! Linux charges a datagram to its socket until it has left the host. One for a neighbour that is
//! powered off waits three seconds for ARP, and direct sends to a few such hosts fill the socket.
//! Probes, and the datagrams for all other members, would then have to wait.
//!
//! So these datagrams use the gossip socket only while it is at most half full, and otherwise a
//! spare socket. If that is full too, they wait, which slows the sender down to the speed of a slow
//! link. If the spare socket accepts nothing for [`STUCK_AFTER`], the link is not merely slow: the
//! socket is stuck. It is replaced, and the system drops its datagrams in due course.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use mio::net::UdpSocket;
use socket2::{Domain, SockRef, Socket, Type};
use villein_core::Time;

/// The time between two attempts to send the waiting datagrams.
pub(super) const RETRY: Duration = Duration::from_millis(5);
/// A link of 250 kbit/s takes this long for one datagram.
const STUCK_AFTER: Duration = Duration::from_millis(50);
/// The datagrams that are sent after one check that the gossip socket is half empty.
const SENT_PER_CHECK: u8 = 8;

/// Chooses the socket for each of these datagrams. Their queue is in `udp.rs`.
#[derive(Debug, Default)]
pub(super) struct Overflow {
    spare: Option<UdpSocket>,
    /// The datagrams that the gossip socket may still take without another check.
    credit: u8,
    /// Since when the sockets have taken nothing.
    full_since: Option<Time>,
}

impl Overflow {
    /// Sends a datagram from the socket that has room. Fails with `WouldBlock` if none has.
    pub(super) fn try_send(
        &mut self,
        gossip: &UdpSocket,
        to: SocketAddr,
        bytes: &[u8],
    ) -> io::Result<usize> {
        if self.credit == 0 && crate::os::sys::is_half_empty(gossip) {
            self.credit = SENT_PER_CHECK;
        }
        let result = if self.credit > 0 {
            self.credit -= 1;
            gossip.send_to(bytes, to)
        } else {
            match &mut self.spare {
                Some(spare) => spare.send_to(bytes, to),
                // Without a spare socket, the datagram waits for room in the gossip socket.
                none => match open_spare(gossip) {
                    Ok(spare) => none.insert(spare).send_to(bytes, to),
                    Err(_) => Err(io::ErrorKind::WouldBlock.into()),
                },
            }
        };
        if result.is_ok() {
            self.full_since = None;
        }
        result
    }

    /// Records that a waiting datagram has found no room.
    pub(super) fn on_full(&mut self, now: Time) {
        let full_since = *self.full_since.get_or_insert(now);
        if now.since(full_since) >= STUCK_AFTER {
            self.spare = None;
        }
    }
}

/// Opens a socket with the IP address of `gossip` and half its send buffer. Together with the half
/// of `gossip` that is used, no more data queues up for a slow link than with one full socket.
fn open_spare(gossip: &UdpSocket) -> io::Result<UdpSocket> {
    let mut addr = gossip.local_addr()?;
    addr.set_port(0);
    let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, None)?;
    if addr.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    // Linux doubles the size that it is given.
    socket.set_send_buffer_size(SockRef::from(gossip).send_buffer_size()? / 4)?;
    socket.set_nonblocking(true)?;
    socket.bind(&addr.into())?;
    Ok(UdpSocket::from_std(socket.into()))
}
