//! The UDP socket for gossip.
//!
//! A datagram that finds the socket full waits in a bounded queue. The core must not blame the peer
//! for that delay, so it gets `Stalled` when the first datagram of an activity has to wait, and
//! `Resumed` when the last one is sent.
//!
//! There are two queues, one per [`Lane`], so that events and queries cannot hold up probes. Within
//! a lane, datagrams leave in order. An `Activity` is the core's label for the purpose of a
//! datagram, such as a probe.

use std::collections::VecDeque;
use std::io;
use std::mem;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV6};

use mio::net::UdpSocket;
use mio::{Interest, Registry, Token};
use villein_core::{Activity, Stimulus, Time};

use crate::gossip::overflow::{self, Overflow};
use crate::gossip::refusals::Refusals;
use crate::limits::DATAGRAMS_QUEUED_MAX;
use crate::log::Logger;
use crate::os::address::canonical;

/// Consecutive errors after which the loop serves its other sources.
const ERRORS_MAX: usize = 4;

/// The UDP socket and its unsent datagrams.
#[derive(Debug)]
pub(crate) struct Udp {
    socket: UdpSocket,
    token: Token,
    /// An IPv6 socket also handles IPv4, with mapped addresses.
    is_ipv6: bool,
    /// Set if datagrams may be waiting.
    pub(super) is_readable: bool,
    /// Set if the system has reported room since the last flush.
    pub(super) is_writable: bool,
    main_queue: VecDeque<Datagram>,
    overflow_queue: VecDeque<Datagram>,
    /// The number of queued datagrams of each activity.
    waiting: [usize; Activity::COUNT],
    overflow: Overflow,
    /// Dropped datagrams that have not been logged.
    pub(super) dropped: u64,
    pub(super) refusals: Refusals,
}

/// The queue and the socket through which a datagram is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lane {
    /// The gossip socket. The poll reports when it has room again.
    Main,
    /// For [`Activity::Serf`]: the socket that [`Overflow`] chooses. It is tried again after a delay.
    Overflow,
}

#[derive(Debug)]
struct Datagram {
    activity: Activity,
    to: SocketAddr,
    bytes: Box<[u8]>,
}

impl Udp {
    /// Registers `socket` for reading.
    pub(crate) fn new(
        socket: std::net::UdpSocket,
        registry: &Registry,
        token: Token,
    ) -> io::Result<Self> {
        let is_ipv6 = socket.local_addr()?.is_ipv6();
        let mut socket = UdpSocket::from_std(socket);
        registry.register(&mut socket, token, Interest::READABLE)?;
        Ok(Self {
            socket,
            token,
            is_ipv6,
            is_readable: false,
            is_writable: false,
            main_queue: VecDeque::new(),
            overflow_queue: VecDeque::new(),
            waiting: [0; Activity::COUNT],
            overflow: Overflow::default(),
            dropped: 0,
            refusals: Refusals::default(),
        })
    }

    /// Drops the datagrams that wait, without feedback.
    #[cfg(feature = "record")]
    pub(super) fn drop_queued(&mut self) {
        self.main_queue.clear();
        self.overflow_queue.clear();
        self.waiting.fill(0);
    }

    /// Logs why the system refuses datagrams.
    pub(super) fn log_refusals(&mut self, now: Time, logger: &mut Logger) {
        if let Ok(from) = self.socket.local_addr() {
            self.refusals.log(now, canonical(from), logger);
        }
    }

    /// Receives the next datagram into `buffer`. Returns its length and source, or `None` if there
    /// is none.
    pub(crate) fn receive(&mut self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        receive(&mut self.is_readable, || self.socket.recv_from(buffer))
    }

    /// Sends a datagram, or queues it if the socket is full. Returns feedback for the core if the
    /// system rejects the datagram, or if it is the first one of its activity that waits.
    pub(crate) fn send(
        &mut self,
        registry: &Registry,
        activity: Activity,
        to: SocketAddr,
        bytes: Box<[u8]>,
    ) -> Option<Stimulus<'static>> {
        let lane = if activity == Activity::Serf {
            Lane::Overflow
        } else {
            Lane::Main
        };
        if self.queue(lane).is_empty() {
            match self.try_send(lane, to, &bytes) {
                Ok(()) => return None,
                Err(error) if is_full(&error) => {}
                Err(error) => return Some(self.refused(activity, to, error)),
            }
            // Watch for writability only now. Otherwise the loop would wake up after every send.
            if lane == Lane::Main
                && let Err(error) = self.watch(registry, Interest::READABLE | Interest::WRITABLE)
            {
                return Some(self.refused(activity, to, error));
            }
        }
        if self.queue(lane).len() == DATAGRAMS_QUEUED_MAX {
            self.dropped += 1;
            return None;
        }
        self.queue(lane).push_back(Datagram {
            activity,
            to,
            bytes,
        });
        let waiting = &mut self.waiting[activity.index()];
        *waiting += 1;
        if *waiting == 1 && has_timers(activity) {
            return Some(Stimulus::Stalled { activity });
        }
        None
    }

    /// Returns when [`Self::flush`] is due even without an event of the socket.
    pub(super) fn deadline(&self, now: Time) -> Option<Time> {
        if self.overflow_queue.is_empty() {
            None
        } else {
            Some(now + overflow::RETRY)
        }
    }

    /// Sends queued datagrams. Reports rejected datagrams, and activities that have none left in
    /// the queue.
    pub(crate) fn flush(&mut self, now: Time, registry: &Registry) -> Vec<Stimulus<'static>> {
        let mut feedback = Vec::new();
        self.flush_lane(Lane::Overflow, &mut feedback);
        if !self.overflow_queue.is_empty() {
            self.overflow.on_full(now);
        }
        if mem::take(&mut self.is_writable) {
            self.flush_lane(Lane::Main, &mut feedback);
            if self.main_queue.is_empty() {
                // If this fails, the loop only wakes up more often than needed.
                let _ = self.watch(registry, Interest::READABLE);
            }
        }
        feedback
    }

    /// Sends the queued datagrams of a lane until its socket is full.
    fn flush_lane(&mut self, lane: Lane, feedback: &mut Vec<Stimulus<'static>>) {
        while let Some(datagram) = self.queue(lane).pop_front() {
            let Datagram { activity, to, .. } = datagram;
            match self.try_send(lane, to, &datagram.bytes) {
                Ok(()) => {}
                Err(error) if is_full(&error) => {
                    self.queue(lane).push_front(datagram);
                    return;
                }
                Err(error) => feedback.push(self.refused(activity, to, error)),
            }
            let waiting = &mut self.waiting[activity.index()];
            *waiting -= 1;
            if *waiting == 0 && has_timers(activity) {
                feedback.push(Stimulus::Resumed { activity });
            }
        }
    }

    const fn queue(&mut self, lane: Lane) -> &mut VecDeque<Datagram> {
        match lane {
            Lane::Main => &mut self.main_queue,
            Lane::Overflow => &mut self.overflow_queue,
        }
    }

    /// Sends a datagram from a new socket with the same IP address. It is never queued.
    pub(super) fn send_from_new_port(&self, to: SocketAddr, bytes: &[u8]) -> io::Result<()> {
        let mut from = self.socket.local_addr()?;
        from.set_port(0);
        if from.ip().is_unspecified() && to.is_ipv4() {
            from.set_ip(Ipv4Addr::UNSPECIFIED.into());
        }
        UdpSocket::bind(from)?.send_to(bytes, to).map(drop)
    }

    fn refused(
        &mut self,
        activity: Activity,
        to: SocketAddr,
        error: io::Error,
    ) -> Stimulus<'static> {
        self.refusals.add(activity, to, error);
        Stimulus::SendFailed { to, activity }
    }

    fn watch(&mut self, registry: &Registry, interest: Interest) -> io::Result<()> {
        registry.reregister(&mut self.socket, self.token, interest)
    }

    fn try_send(&mut self, lane: Lane, to: SocketAddr, bytes: &[u8]) -> io::Result<()> {
        let to = self.map(to);
        sent(match lane {
            Lane::Main => self.socket.send_to(bytes, to),
            Lane::Overflow => self.overflow.try_send(&self.socket, to, bytes),
        })
    }

    /// Returns the form of an address that the socket takes.
    fn map(&self, to: SocketAddr) -> SocketAddr {
        match to {
            SocketAddr::V4(to) if self.is_ipv6 => {
                SocketAddrV6::new(to.ip().to_ipv6_mapped(), to.port(), 0, 0).into()
            }
            SocketAddr::V4(_) | SocketAddr::V6(_) => to,
        }
    }
}

/// Counts a datagram to a dead neighbour as sent and lost. A failed send would be blamed on this host.
fn sent(result: io::Result<usize>) -> io::Result<()> {
    match result {
        Err(error) if !crate::os::sys::is_host_down(&error) => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Reads until a datagram arrives. The socket stays readable until a read would block, because
/// Windows reports no further datagram before that.
fn receive(
    is_readable: &mut bool,
    mut read: impl FnMut() -> io::Result<(usize, SocketAddr)>,
) -> Option<(usize, SocketAddr)> {
    for _ in 0..ERRORS_MAX {
        if !*is_readable {
            break;
        }
        match read() {
            Ok((len, from)) => return Some((len, canonical(from))),
            // Any error but `WouldBlock` is left over from an earlier send. This call has cleared
            // it, so read again.
            Err(error) => *is_readable = error.kind() != io::ErrorKind::WouldBlock,
        }
    }
    None
}

/// Returns `true` if the activity has timers that could be stalled.
fn has_timers(activity: Activity) -> bool {
    activity != Activity::Upkeep
}

/// Returns `true` if the send buffer is full, which is a temporary error.
fn is_full(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::WouldBlock
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::{Events, Poll};

    const TOKEN: Token = Token(0);

    fn socket(addr: &str) -> std::net::UdpSocket {
        let socket = std::net::UdpSocket::bind(addr).expect("binds");
        socket.set_nonblocking(true).expect("does not block");
        socket
    }

    #[test]
    fn a_datagram_comes_with_its_source() {
        let mut poll = Poll::new().expect("a poll");
        let mut one = Udp::new(socket("127.0.0.1:0"), poll.registry(), TOKEN).expect("registers");
        let other = socket("127.0.0.1:0");
        let [from, to] =
            [other.local_addr(), one.socket.local_addr()].map(|addr| addr.expect("is bound"));
        other.send_to(b"ping", to).expect("sends");
        villein_testing::wait_for_events(&mut poll, &mut Events::with_capacity(1));
        one.is_readable = true;
        let mut buffer = [0; 16];
        assert_eq!(one.receive(&mut buffer), Some((4, from)));
        assert_eq!(one.receive(&mut buffer), None);
        assert!(
            one.send(
                poll.registry(),
                Activity::Probe,
                from,
                b"ack".as_slice().into()
            )
            .is_none()
        );
        other.set_nonblocking(false).expect("blocks");
        assert_eq!(other.recv(&mut buffer).expect("arrives"), 3);
    }

    /// Windows reports an error for each datagram that was sent to a closed port.
    #[test]
    fn many_errors_do_not_hide_the_datagram_behind_them() {
        let from = "127.0.0.1:9".parse().expect("an address");
        let errors = (0..5).map(|_| Err(io::ErrorKind::ConnectionReset.into()));
        let mut results = errors.chain([Ok((4, from)), Err(io::ErrorKind::WouldBlock.into())]);
        let (mut is_readable, mut received) = (true, Vec::new());
        while is_readable {
            received.extend(receive(&mut is_readable, || {
                results.next().expect("a result")
            }));
        }
        assert_eq!(received, [(4, from)]);
    }

    #[test]
    fn an_ipv6_socket_speaks_ipv4_too() {
        let Ok(gossip) = crate::os::sockets::Gossip::open("0.0.0.0:0".parse().expect("an address"))
        else {
            panic!("all addresses can be bound");
        };
        let poll = Poll::new().expect("a poll");
        let mut one = Udp::new(gossip.udp, poll.registry(), TOKEN).expect("registers");
        let other = socket("127.0.0.1:0");
        other.set_nonblocking(false).expect("blocks");
        let to = other.local_addr().expect("is bound");
        assert!(
            one.send(poll.registry(), Activity::Probe, to, b"x".as_slice().into())
                .is_none()
        );
        let mut buffer = [0; 16];
        let (_, from) = other.recv_from(&mut buffer).expect("arrives");
        other.send_to(b"yes", from).expect("sends");
        let mut events = Events::with_capacity(1);
        let mut poll = poll;
        villein_testing::wait_for_events(&mut poll, &mut events);
        one.is_readable = true;
        assert_eq!(
            one.receive(&mut buffer),
            Some((3, to)),
            "the source is shown as IPv4"
        );
    }

    #[test]
    fn a_full_socket_stalls_each_activity_once_and_a_free_one_resumes_them() {
        let poll = Poll::new().expect("a poll");
        let mut udp = Udp::new(socket("127.0.0.1:0"), poll.registry(), TOKEN).expect("registers");
        let sink = socket("127.0.0.1:0");
        let to = sink.local_addr().expect("is bound");
        // Loopback never fills a socket: the queue is filled by hand, as after a send that would
        // have blocked.
        let packet = || -> Box<[u8]> { b"x".as_slice().into() };
        udp.main_queue.push_back(Datagram {
            activity: Activity::Gossip,
            to,
            bytes: packet(),
        });
        udp.waiting[Activity::Gossip.index()] = 1;
        let stalled = udp.send(poll.registry(), Activity::Probe, to, packet());
        assert!(
            matches!(
                stalled,
                Some(Stimulus::Stalled {
                    activity: Activity::Probe
                })
            ),
            "{stalled:?}"
        );
        assert!(
            udp.send(poll.registry(), Activity::Probe, to, packet())
                .is_none(),
            "it is said once"
        );
        udp.is_writable = true;
        let resumed = udp.flush(Time::ZERO, poll.registry());
        let [
            Stimulus::Resumed { activity: first },
            Stimulus::Resumed { activity: second },
        ] = resumed[..]
        else {
            panic!("{resumed:?}")
        };
        assert_eq!([first, second], [Activity::Gossip, Activity::Probe]);
        let mut buffer = [0; 4];
        for _ in 0..3 {
            sink.set_nonblocking(false).expect("blocks");
            assert_eq!(sink.recv(&mut buffer).expect("arrives"), 1);
        }
    }

    #[test]
    fn what_waits_is_bounded_and_the_rest_is_counted() {
        let poll = Poll::new().expect("a poll");
        let mut udp = Udp::new(socket("127.0.0.1:0"), poll.registry(), TOKEN).expect("registers");
        let to: SocketAddr = "127.0.0.1:9".parse().expect("an address");
        udp.main_queue.push_back(Datagram {
            activity: Activity::Gossip,
            to,
            bytes: Box::default(),
        });
        for _ in 0..DATAGRAMS_QUEUED_MAX {
            udp.send(poll.registry(), Activity::Probe, to, Box::default());
        }
        assert_eq!(
            (udp.main_queue.len(), udp.dropped),
            (DATAGRAMS_QUEUED_MAX, 1)
        );
    }

    #[test]
    fn what_the_system_refuses_has_failed() {
        let poll = Poll::new().expect("a poll");
        let mut udp = Udp::new(socket("127.0.0.1:0"), poll.registry(), TOKEN).expect("registers");
        let to = "[::1]:9".parse().expect("an address");
        let refused = udp.send(poll.registry(), Activity::Probe, to, Box::default());
        assert!(
            matches!(refused, Some(Stimulus::SendFailed { .. })),
            "{refused:?}"
        );
    }

    #[test]
    fn a_dead_neighbour_is_no_failure_of_this_host() {
        use rustix::io::Errno;
        assert!(sent(Err(Errno::HOSTDOWN.into())).is_ok());
        assert!(sent(Err(Errno::NETDOWN.into())).is_err());
    }
}
