//! Members that only answer streams, in memberlist's encoding, and keep what they are asked.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use villein_core::diagnosis::{Encoding, SwimState};
use villein_core::internal::keyring::Keyring;
use villein_core::internal::wire::memberlist::{Progress, seal_stream};
use villein_core::internal::wire::{
    Ack, Alive, Budget, Envelope, Incoming, Message, NodeState, Pieces, PushPull, SerfState,
    StreamMessage, open_stream,
};

/// Number of members that also have a UDP socket. More would only use up open files.
const MEMBERS_WITH_UDP: usize = 3;

/// The behaviour of one member.
#[derive(Clone)]
pub(crate) enum Does {
    /// It answers pings, and a push/pull with these bytes.
    Answer(Arc<[u8]>),
    /// It reads the request and keeps the connection open.
    Nothing,
}

impl Does {
    pub(crate) fn list(nodes: Vec<NodeState>) -> Self {
        Self::Answer(sealed(&push_pull(nodes)).into())
    }
}

/// Returns a push/pull without Serf's state.
pub(crate) fn push_pull(nodes: Vec<NodeState>) -> StreamMessage {
    StreamMessage::PushPull(PushPull {
        join: false,
        nodes,
        serf: SerfState::default(),
        unreadable: 0,
    })
}

fn sealed(message: &StreamMessage) -> Box<[u8]> {
    let envelope = Envelope {
        keyring: &Keyring::default(),
        label: &[],
    };
    seal_stream(message, envelope, [0; 12], false, true)
}

/// The members n0, n1 and so on. Each takes two open files: its listener, and the one that Linux
/// reserves during `accept`.
pub(crate) struct FakeMembers {
    pub(crate) addrs: Vec<SocketAddr>,
    udp: Vec<UdpSocket>,
    /// The requests, with the number of the member that got each.
    requests: Arc<Mutex<Vec<(usize, StreamMessage)>>>,
    has_ended: Arc<AtomicBool>,
}

impl FakeMembers {
    /// Starts members. `does` gets a list in which all are alive, and returns the behaviour of each.
    /// Each stream must begin with `first`.
    pub(crate) fn start(
        count: usize,
        first: &'static [u8],
        does: impl FnOnce(Vec<NodeState>) -> Vec<Does>,
    ) -> Self {
        crate::support::open_files::raise_limit();
        let bind = |_| TcpListener::bind("127.0.0.1:0").expect("binds");
        let addr = |listener: &TcpListener| listener.local_addr().expect("is bound");
        // Another test may be using the UDP port with the same number.
        let (udp, mut listeners): (Vec<_>, Vec<_>) = (0..1_000)
            .map(bind)
            .filter_map(|listener| Some((UdpSocket::bind(addr(&listener)).ok()?, listener)))
            .take(count.min(MEMBERS_WITH_UDP))
            .unzip();
        listeners.extend((udp.len()..count).map(bind));
        let members = Self {
            addrs: listeners.iter().map(addr).collect(),
            udp,
            requests: Arc::default(),
            has_ended: Arc::default(),
        };
        let entry = |(number, addr): (usize, &SocketAddr)| NodeState {
            alive: Alive::new(&*format!("n{number}"), *addr),
            state: SwimState::Alive,
        };
        let does = does(members.addrs.iter().enumerate().map(entry).collect());
        for (number, (listener, does)) in listeners.into_iter().zip(does).enumerate() {
            let requests = Arc::clone(&members.requests);
            let has_ended = Arc::clone(&members.has_ended);
            thread::spawn(move || {
                let mut held = Vec::new();
                let streams = listener.incoming().flatten();
                for mut stream in streams.take_while(|_| !has_ended.load(Ordering::SeqCst)) {
                    let Some(request) = read(&mut stream, first) else {
                        continue;
                    };
                    let record = (number, request.clone());
                    requests.lock().expect("no panic").push(record);
                    // The asker may hang up early.
                    match (&does, request) {
                        (Does::Nothing, _) => held.push(stream),
                        (_, StreamMessage::Ping(ping)) => {
                            _ = stream.write_all(&sealed(&StreamMessage::Ack(ping.seq)));
                        }
                        (Does::Answer(bytes), _) => _ = stream.write_all(bytes),
                    }
                }
            });
        }
        members
    }

    pub(crate) fn seed(&self) -> String {
        self.addrs[0].to_string()
    }

    /// Returns the UDP socket of a member, which does not block.
    pub(crate) fn udp(&self, number: usize) -> UdpSocket {
        let socket = self.udp[number].try_clone().expect("is a socket");
        socket.set_nonblocking(true).expect("is a socket");
        socket
    }

    /// Lets a member answer indirect pings. `answer` gets the target's name, and returns the delay,
    /// and `true` for an ack or `false` for a nack.
    #[expect(clippy::disallowed_methods, reason = "the delay is what is tested")]
    pub(crate) fn answer_indirect_pings(
        &self,
        number: usize,
        answer: impl Fn(&str) -> Option<(Duration, bool)> + Send + 'static,
    ) {
        let socket = self.udp[number].try_clone().expect("is a socket");
        socket
            .set_read_timeout(Some(Duration::from_millis(50)))
            .expect("is a socket");
        let has_ended = Arc::clone(&self.has_ended);
        thread::spawn(move || {
            let keyring = Keyring::default();
            let envelope = Envelope {
                keyring: &keyring,
                label: &[],
            };
            let (began, mut buffer, mut due) = (Instant::now(), [0; 1_500], Vec::new());
            while !has_ended.load(Ordering::SeqCst) {
                if let Ok((length, from)) = socket.recv_from(&mut buffer) {
                    let mut incoming = Incoming::default();
                    _ = incoming.open(&buffer[..length], envelope, &mut Budget::datagram(length));
                    if let Message::IndirectPing(ping) = &incoming.messages[0].message
                        && let Some((delay, is_ack)) = answer(&ping.node.to_string())
                    {
                        let ack = Message::Ack(Ack {
                            seq: ping.seq,
                            coordinate: None,
                        });
                        let message = if is_ack { ack } else { Message::Nack(ping.seq) };
                        due.push((began.elapsed() + delay, from, message));
                    }
                }
                for (_, to, message) in due.extract_if(.., |(at, ..)| *at <= began.elapsed()) {
                    let mut packet = Vec::new();
                    Encoding::Memberlist.encode(&message, &mut packet);
                    _ = socket.send_to(&packet, to);
                }
            }
        });
    }

    /// Returns the requests that a member has got.
    pub(crate) fn requests(&self, number: usize) -> Vec<StreamMessage> {
        let requests = self.requests.lock().expect("no panic");
        let own = requests.iter().filter(|(to, _)| *to == number);
        own.map(|(_, request)| request.clone()).collect()
    }

    /// Returns the number of members that have got a request.
    pub(crate) fn asked(&self) -> usize {
        let is_asked = |&number: &usize| !self.requests(number).is_empty();
        (0..self.addrs.len()).filter(is_asked).count()
    }
}

impl Drop for FakeMembers {
    fn drop(&mut self) {
        self.has_ended.store(true, Ordering::SeqCst);
        // A connection ends the thread that waits for one.
        self.addrs
            .iter()
            .for_each(|addr| _ = TcpStream::connect(addr));
    }
}

/// Returns the request of a stream, if it is complete after one read.
fn read(stream: &mut TcpStream, first: &[u8]) -> Option<StreamMessage> {
    let (mut buffer, mut received) = ([0; 1_000], Pieces::default());
    let count = stream.read(&mut buffer).ok()?;
    received.push(buffer[..count].strip_prefix(first)?);
    let envelope = Envelope {
        keyring: &Keyring::default(),
        label: &[],
    };
    open_stream(&mut received, envelope, false, &mut Progress::default()).ok()?
}
