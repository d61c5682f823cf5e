//! The node's network: datagrams, streams and name lookups for the core.
//!
//! [`Network`] combines the gossip sockets into one source of inputs. The system reports a socket as
//! ready only once, and a turn of the loop reads a limited amount. So [`Network::on_ready`] only
//! records what is ready, and [`Network::next_arrival`] reads it piece by piece. Datagrams and streams
//! get equal shares of a turn's time, so that neither starves the other. Counting inputs would not do,
//! because a sender decides what each one costs.
//!
//! No call waits. What cannot be sent now is queued, and a failure comes back as *feedback*: a
//! [`Stimulus`] that the driver passes to the core.
//!
//! | File | Contents |
//! |---|---|
//! | `udp.rs` | Datagrams, and their queues |
//! | `overflow.rs` | The spare socket for events and queries |
//! | `refusals.rs` | Why the system refuses to send |
//! | `tcp/` | Streams |
//! | `resolver.rs` | Name lookups |

mod overflow;
mod refusals;
pub mod resolver;
mod tcp;
mod udp;

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use mio::net::{TcpListener, TcpStream};
use mio::{Registry, Token};
use villein_core::diagnosis::Cause;
use villein_core::{Activity, Level, Report, Stimulus, StreamAction, StreamEvent, StreamId, Time};

use crate::gossip::tcp::Streams;
use crate::gossip::udp::Udp;
use crate::limits::{STREAM_BYTES_PER_TURN, STREAM_TIME_PER_TURN};
use crate::log::Logger;
use crate::os::errors::os_error;
use crate::os::listener::{Listener, accept_tcp};
use crate::os::sockets::Gossip;
use crate::os::tokens::Source;

const SHORTAGE_LOGGED_EVERY: Duration = Duration::from_secs(60);

/// The gossip sockets: UDP for datagrams, TCP for streams.
pub(crate) struct Network {
    udp: Udp,
    listener: Listener<(TcpStream, SocketAddr)>,
    streams: Streams,
    /// Events that are known without reading a stream: accepted, connected or failed.
    stream_events: VecDeque<(StreamId, StreamEvent<'static>)>,
    /// The last error of the listener, until it is logged.
    accept_error: Option<io::Error>,
    /// The earliest time for the next log line about a shortage.
    next_shortage_log: Time,
}

/// An arrival from the network. Its bytes are in the buffer that was passed for reading.
#[derive(Debug, PartialEq, Eq)]
pub enum Arrival {
    /// A datagram from this address, with its length.
    Datagram(SocketAddr, usize),
    /// Data on a stream, with its length.
    Bytes(StreamId, usize),
    /// Another event on a stream.
    Stream(StreamId, StreamEvent<'static>),
}

impl Arrival {
    /// Converts the arrival to an input for the core. `buffer` must be the one that was passed for
    /// reading.
    pub(crate) fn stimulus<'a>(&self, buffer: &'a [u8]) -> Stimulus<'a> {
        let bytes = |len| buffer.get(..len).unwrap_or_default();
        match *self {
            Self::Datagram(from, len) => Stimulus::Datagram {
                from,
                bytes: bytes(len),
            },
            Self::Bytes(id, len) => Stimulus::Stream {
                id,
                event: StreamEvent::Bytes(bytes(len)),
            },
            Self::Stream(id, event) => Stimulus::Stream { id, event },
        }
    }
}

/// What one turn of the loop has spent on arrivals.
#[derive(Default)]
pub(crate) struct Spent {
    on_datagrams: Duration,
    on_streams: Duration,
    stream_bytes: usize,
}

impl Spent {
    /// Records that reading and handling an arrival took this long.
    pub(crate) fn add(&mut self, arrival: &Arrival, took: Duration) {
        // With a coarse clock, both still take turns.
        let took = took.max(Duration::from_nanos(1));
        match arrival {
            Arrival::Datagram(..) => self.on_datagrams += took,
            Arrival::Stream(..) => self.on_streams += took,
            Arrival::Bytes(_, len) => {
                self.on_streams += took;
                self.stream_bytes += len;
            }
        }
    }
}

impl Network {
    /// Registers the sockets.
    pub(crate) fn new(gossip: Gossip, registry: &Registry) -> io::Result<Self> {
        Ok(Self {
            udp: Udp::new(gossip.udp, registry, Source::Udp.token())?,
            listener: Listener::new(
                TcpListener::from_std(gossip.tcp),
                accept_tcp,
                registry,
                Source::Listener.token(),
            )?,
            streams: Streams::default(),
            stream_events: VecDeque::new(),
            accept_error: None,
            next_shortage_log: Time::ZERO,
        })
    }

    /// Closes all streams and drops the queued datagrams, for a new node on the same sockets.
    #[cfg(feature = "record")]
    pub(crate) fn reset(&mut self) {
        self.udp.drop_queued();
        self.streams = Streams::default();
        self.stream_events.clear();
    }

    /// Records that a socket is ready.
    pub(crate) fn on_ready(&mut self, token: Token, readable: bool, writable: bool) {
        match Source::of(token) {
            Source::Udp => {
                self.udp.is_readable |= readable;
                self.udp.is_writable |= writable;
            }
            Source::Listener => self.listener.set_ready(),
            Source::Stream(id) => {
                if writable && let Some(event) = self.streams.writable(id) {
                    self.stream_events.push_back((id, event));
                }
                if readable {
                    self.streams.readable(id);
                }
            }
            // The loop passes other sources to its parts.
            Source::Waker | Source::Part(_) => {}
        }
    }

    /// Returns `true` if input is left that the system will not report again.
    pub(crate) fn is_ready(&self) -> bool {
        self.udp.is_readable || self.streams.is_ready() || !self.stream_events.is_empty()
    }

    /// Returns the time at which the network needs attention even without socket events.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        [
            self.listener.deadline(now),
            self.streams.deadline(),
            self.udp.deadline(now),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns the next arrival, if possible of the kind that has had less time in this turn.
    pub(crate) fn next_arrival(
        &mut self,
        now: Time,
        registry: &Registry,
        buffer: &mut [u8],
        spent: &Spent,
    ) -> Option<Arrival> {
        if spent.on_streams >= STREAM_TIME_PER_TURN {
            // Datagrams may have arrived since the poll.
            self.udp.is_readable = true;
            return self.next_datagram(buffer);
        }
        if spent.on_datagrams <= spent.on_streams
            && let Some(datagram) = self.next_datagram(buffer)
        {
            return Some(datagram);
        }
        // Read the accepted streams before accepting more. Otherwise the core would consider them
        // idle, and it closes the oldest idle connections when there are too many.
        if self.stream_events.is_empty() && !self.streams.has_unread() {
            self.accept(now, registry);
        }
        if let Some((id, event)) = self.stream_events.pop_front() {
            return Some(Arrival::Stream(id, event));
        }
        if spent.stream_bytes < STREAM_BYTES_PER_TURN
            && let Some(arrival) = self.streams.read(buffer)
        {
            return Some(arrival);
        }
        self.next_datagram(buffer)
    }

    /// Returns what has arrived on a stream that is already open.
    pub(crate) fn next_on_open_stream(&mut self, buffer: &mut [u8]) -> Option<Arrival> {
        match self.stream_events.pop_front() {
            Some((id, event)) => Some(Arrival::Stream(id, event)),
            None => self.streams.read(buffer),
        }
    }

    pub(crate) fn next_datagram(&mut self, buffer: &mut [u8]) -> Option<Arrival> {
        let (len, from) = self.udp.receive(buffer)?;
        Some(Arrival::Datagram(from, len))
    }

    fn accept(&mut self, now: Time, registry: &Registry) {
        self.listener.accept(now, |accepted| {
            let registered = accepted.and_then(|(socket, from)| {
                let id = self.streams.accepted(socket, from, registry)?;
                Ok((id, StreamEvent::Accepted { from }))
            });
            match registered {
                Ok(event) => self.stream_events.push_back(event),
                Err(error) => self.accept_error = Some(error),
            }
        });
    }

    /// Logs why datagrams could not be sent or connections accepted or opened, and how many streams were
    /// closed because peers did not read. Returns what the core should know of the former.
    pub(crate) fn log_problems(&mut self, now: Time, logger: &mut Logger) -> Vec<Report> {
        self.udp.log_refusals(now, logger);
        let mut problems = Vec::new();
        if let Some(error) = self.accept_error.take() {
            logger.error(format_args!(
                "memberlist: Error accepting TCP connection: {error}"
            ));
            let text = format!(
                "connections cannot be accepted: {}. Check LimitNOFILE or 'ulimit -n'.",
                os_error(&error)
            );
            problems.push(Report::Trouble(Cause::CannotAccept, Some(text)));
        }
        if let Some(shortage) = self.streams.shortage.take() {
            let effect = "connections cannot be opened";
            if now >= self.next_shortage_log {
                self.next_shortage_log = now + SHORTAGE_LOGGED_EVERY;
                logger.error(format_args!("agent: {effect}: {shortage}"));
            }
            problems.push(shortage.report(effect));
        }
        let shed = &mut self.streams.shed;
        let problem = format_args!(
            "memberlist: gave up {shed} streams: too much waits for peers that do not read"
        );
        if *shed > 0 && logger.log_sum(Level::Warn, problem) {
            *shed = 0;
        }
        for (to, error) in self.udp.refusals.take_unreported(now) {
            problems.push(Report::SendError(to, error));
        }
        problems
    }

    /// Sends a datagram. Returns feedback for the core, if any.
    pub(crate) fn send(
        &mut self,
        registry: &Registry,
        activity: Activity,
        to: SocketAddr,
        bytes: Box<[u8]>,
    ) -> Option<Stimulus<'static>> {
        self.udp.send(registry, activity, to, bytes)
    }

    /// Sends a datagram from a new socket with the gossip socket's IP address.
    pub(crate) fn send_from_new_port(&self, to: SocketAddr, bytes: &[u8]) -> io::Result<()> {
        self.udp.send_from_new_port(to, bytes)
    }

    /// Sends queued datagrams. Returns feedback for the core.
    pub(crate) fn flush(
        &mut self,
        now: Time,
        registry: &Registry,
        logger: &mut Logger,
    ) -> Vec<Stimulus<'static>> {
        let feedback = self.udp.flush(now, registry);
        let dropped = self.udp.dropped;
        let problem = format_args!("memberlist: dropped {dropped} packets: the socket was full");
        if dropped > 0 && logger.log_sum(Level::Warn, problem) {
            self.udp.dropped = 0;
        }
        feedback
    }

    /// Performs a stream action of the core. Returns feedback for the core, if any.
    pub(crate) fn act(
        &mut self,
        registry: &Registry,
        id: StreamId,
        action: StreamAction,
        finish_by: Time,
    ) -> Option<Stimulus<'static>> {
        let done = match action {
            StreamAction::Connect(to) => self.streams.connect(id, to, registry),
            StreamAction::Write(frame) => self.streams.write(id, frame),
            StreamAction::Finish | StreamAction::Abort => {
                // The core expects no more events of this stream, so drop those that are queued.
                self.stream_events.retain(|(of, _)| *of != id);
                if action == StreamAction::Finish {
                    self.streams.finish(id, finish_by);
                } else {
                    self.streams.abort(id);
                }
                Ok(())
            }
        };
        done.err().map(|error| Stimulus::Stream {
            id,
            event: StreamEvent::Failed(error),
        })
    }

    /// Returns what the core should know of the uploads that have progressed.
    pub(crate) fn take_progress(&mut self) -> impl Iterator<Item = Stimulus<'static>> + use<> {
        let sent = std::mem::take(&mut self.streams.sent).into_iter();
        sent.map(|(id, bytes)| Stimulus::Stream {
            id,
            event: StreamEvent::Sent(bytes),
        })
    }

    /// Closes finished streams whose peers have stopped reading. Others get the deadline `next`.
    pub(crate) fn expire(&mut self, now: Time, next: Time) {
        self.streams.expire(now, next);
    }
}

#[cfg(test)]
mod tests {
    use mio::{Events, Poll};

    use super::*;
    use crate::limits::ACCEPTED_PER_TURN;

    /// Returns the order in which 4 datagrams and 4 connections arrive, if each takes this many
    /// microseconds.
    fn order(per_datagram: u64, per_connection: u64) -> String {
        let poll = Poll::new().expect("a poll");
        let gossip = Gossip::open("127.0.0.1:0".parse().expect("an address")).expect("opens");
        let to = gossip.tcp.local_addr().expect("is bound");
        let mut network = Network::new(gossip, poll.registry()).expect("registers");
        let sender = std::net::UdpSocket::bind("127.0.0.1:0").expect("binds");
        let _peers = [(); 4].map(|()| {
            sender.send_to(b"x", to).expect("sends");
            std::net::TcpStream::connect(to).expect("connects")
        });
        villein_testing::settle();
        for source in [Source::Udp, Source::Listener] {
            network.on_ready(source.token(), true, false);
        }
        let (mut spent, mut order) = (Spent::default(), String::new());
        while let Some(it) = network.next_arrival(Time::ZERO, poll.registry(), &mut [0; 8], &spent)
        {
            let (letter, cost) = match it {
                Arrival::Datagram(..) => ('d', per_datagram),
                _ => ('c', per_connection),
            };
            spent.add(&it, Duration::from_micros(cost));
            order.push(letter);
        }
        order
    }

    #[test]
    fn connections_and_datagrams_share_the_time() {
        assert_eq!(order(1, 3), "dcdddccc");
        assert_eq!(order(3, 1), "dcccdcdd");
        assert_eq!(order(0, 0), "dcdcdcdc");
    }

    /// A push/pull of a large cluster takes as long as such a connection.
    #[test]
    fn an_expensive_stream_leaves_the_rest_of_the_turn_to_datagrams() {
        assert_eq!(order(10, 30_000), "dcddd");
    }

    /// Otherwise the core would take all streams of a crowd for silent ones, and close some.
    #[test]
    fn the_requests_of_accepted_streams_are_read_before_more_are_accepted() {
        let _files = villein_testing::lock_many_files();
        let mut poll = Poll::new().expect("a poll");
        let gossip = Gossip::open("127.0.0.1:0".parse().expect("an address")).expect("opens");
        let to = gossip.tcp.local_addr().expect("is bound");
        let mut network = Network::new(gossip, poll.registry()).expect("registers");
        let _peers: Vec<_> = (0..=ACCEPTED_PER_TURN)
            .map(|_| {
                let mut peer = std::net::TcpStream::connect(to).expect("connects");
                io::Write::write_all(&mut peer, b"x").expect("sends");
                peer
            })
            .collect();
        villein_testing::settle();
        let mut events = Events::with_capacity(8);
        villein_testing::wait_for_events(&mut poll, &mut events);
        events
            .iter()
            .for_each(|event| network.on_ready(event.token(), true, true));
        let spent = Spent::default();
        let mut next = || network.next_arrival(Time::ZERO, poll.registry(), &mut [0; 8], &spent);
        let arrivals: Vec<_> = std::iter::from_fn(&mut next).collect();
        let is_accept =
            |arrival: &Arrival| matches!(arrival, Arrival::Stream(_, StreamEvent::Accepted { .. }));
        let crowds: Vec<_> = arrivals
            .chunk_by(|one, next| is_accept(one) == is_accept(next))
            .map(<[_]>::len)
            .collect();
        assert_eq!(
            crowds,
            [ACCEPTED_PER_TURN, ACCEPTED_PER_TURN, 1, 1],
            "{arrivals:?}"
        );
    }
}
