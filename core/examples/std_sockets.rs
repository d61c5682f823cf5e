//! A member of a cluster without the package `villein`: the bare protocol with sockets and threads
//! of the standard library.
//!
//!     cargo run -p villein-core --example std_sockets -- NAME IP:PORT MEMBER [SNAPSHOT]
//!
//! Each line of standard input is a user event. The end of the input is a leave. With a snapshot file,
//! a restarted process gets the events that it has missed.
//!
//! [`Node`] lists the six duties of a driver, and the numbers below refer to that list. One thread owns
//! the node. Whatever can block has a thread of its own, which sends it messages. A copy in your own
//! package also needs the crate `getrandom`.

#![expect(
    clippy::disallowed_methods,
    reason = "a driver is where the clock is read"
)]

use std::collections::{BTreeMap, VecDeque};
use std::env::args;
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, BufRead, ErrorKind, Read, Write};
use std::iter;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use villein_core::config::SnapshotConfig;
use villein_core::{
    Command, Config, Event, Input, Node, Output, Persist, PersistError, PersistId, Profile, Reply,
    RequestId, ResolveError, Saved, Seed, ShutdownReason, Stimulus, StreamAction, StreamError,
    StreamEvent, StreamId, Time,
};

/// The arrivals after which the due timers fire, even if more are waiting.
const ARRIVALS_PER_TURN: usize = 64;
/// A turn that is this late has followed a stall of the whole process.
const STALL: Duration = Duration::from_millis(100);
/// The time that the other threads get after a stall to pass on the next input from their sockets.
const READER_WAIT: Duration = Duration::from_millis(5);
const ENTROPY_INTERVAL: Duration = Duration::from_hours(1);
/// If the time of day gains this much on the monotonic clock in one turn, the host has slept.
const SUSPENSION: Duration = Duration::from_secs(1);
/// This program has no need to match replies with their commands.
const REQUEST: RequestId = RequestId(0);

/// A message of a thread to the loop.
enum Message {
    Datagram(SocketAddr, Vec<u8>),
    Accepted(StreamId, SocketAddr, TcpStream),
    Connected(StreamId, TcpStream),
    Bytes(StreamId, Vec<u8>),
    /// An input that borrows nothing.
    Input(Stimulus<'static>),
    Command(Command),
}

/// An open stream. Dropping it closes the stream after the queued frames.
struct Link {
    socket: TcpStream,
    frames: Sender<Box<[u8]>>,
}

struct Driver {
    node: Node,
    begun: Instant,
    /// The readings of both clocks in the last turn.
    clocks: (Time, SystemTime),
    entropy_at: Time,
    socket: UdpSocket,
    /// The streams of the node. `None` while they connect.
    streams: BTreeMap<StreamId, Option<Link>>,
    records: Sender<(PersistId, Persist)>,
    pending_writes: usize,
    messages: SyncSender<Message>,
    has_left: bool,
    /// Set once the node must not continue.
    shutdown: Option<ShutdownReason>,
}

fn main() -> Result<(), Box<dyn Error>> {
    let [name, bind, member] = [1, 2, 3].map(|number| {
        args()
            .nth(number)
            .expect("usage: NAME IP:PORT MEMBER [SNAPSHOT]")
    });
    let snapshot = args().nth(4).map(PathBuf::from);
    let bind: SocketAddr = bind.parse()?;
    let (socket, listener) = (UdpSocket::bind(bind)?, TcpListener::bind(bind)?);

    let mut config = Config::new(name.as_str().into(), bind.into(), Profile::Lan);
    let mut saved = Saved::default();
    if let Some(path) = &snapshot {
        config.serf.snapshot = Some(SnapshotConfig {
            rejoin_after_leave: true,
        });
        // The node continues from what the last process has stored (6).
        if path.try_exists()? {
            let bytes = fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
            saved.snapshot = Some(bytes.into());
        }
    }
    let node = Node::new(config, Seed::from_entropy(entropy()), Time::ZERO, saved)?;

    let (messages, received) = sync_channel(1_024);
    let (records, to_store) = channel();
    let datagrams = socket.try_clone()?;
    spawn(&messages, move |messages| receive(&datagrams, messages));
    spawn(&messages, move |messages| accept(&listener, messages));
    spawn(&messages, read_commands);
    if let Some(path) = snapshot {
        spawn(&messages, move |messages| {
            store_all(&path, to_store, messages)
        });
    }

    let mut driver = Driver {
        node,
        begun: Instant::now(),
        clocks: (Time::ZERO, SystemTime::now()),
        entropy_at: Time::ZERO + ENTROPY_INTERVAL,
        socket,
        streams: BTreeMap::new(),
        records,
        pending_writes: 0,
        messages,
        has_left: false,
        shutdown: None,
    };
    driver.handle(Message::Command(Command::Join {
        targets: vec![member.as_str().into()],
        replay: false,
    }));
    // The process ends after the reply to its leave, and after its last write (6).
    while !driver.has_left || driver.pending_writes > 0 {
        if let Some(reason) = driver.shutdown {
            return Err(format!("the node must stop: {reason:?}").into());
        }
        driver.turn(&received);
    }
    Ok(())
}

impl Driver {
    fn now(&self) -> Time {
        Time::ZERO + self.begun.elapsed()
    }

    /// Waits for messages until the next deadline. Passes in the arrivals, a tick, and the commands (1).
    fn turn(&mut self, received: &Receiver<Message>) {
        let deadline = self
            .node
            .next_deadline()
            .unwrap_or(Time::MAX)
            .min(self.entropy_at);
        let first = received.recv_timeout(deadline.since(self.now())).ok();
        self.refresh_entropy();
        let is_late = self.now().since(deadline) > STALL;
        let wait = if is_late { READER_WAIT } else { Duration::ZERO };
        let further = iter::from_fn(|| received.recv_timeout(wait).ok());
        let mut commands = Vec::new();
        for message in first.into_iter().chain(further).take(ARRIVALS_PER_TURN) {
            match message {
                Message::Command(_) => commands.push(message),
                _ => self.handle(message),
            }
        }
        self.feed(Stimulus::Tick);
        commands.into_iter().for_each(|it| self.handle(it));
    }

    /// Passes in fresh entropy every hour, and after the host has slept (5).
    fn refresh_entropy(&mut self) {
        let (now, time_of_day) = (self.now(), SystemTime::now());
        let passed = time_of_day
            .duration_since(self.clocks.1)
            .unwrap_or_default();
        let length = passed.saturating_sub(now.since(self.clocks.0));
        self.clocks = (now, time_of_day);
        if length > SUSPENSION {
            self.feed(Stimulus::Suspended {
                length,
                entropy: entropy(),
            });
        }
        if now >= self.entropy_at {
            self.entropy_at = now + ENTROPY_INTERVAL;
            self.feed(Stimulus::Entropy { bytes: entropy() });
        }
    }

    fn handle(&mut self, message: Message) {
        match message {
            Message::Datagram(from, bytes) => self.feed(Stimulus::Datagram {
                from,
                bytes: &bytes,
            }),
            Message::Accepted(id, from, socket) => {
                self.open(id, socket, StreamEvent::Accepted { from })
            }
            Message::Connected(id, socket) => {
                // Dropping the socket closes a stream that the node has aborted meanwhile (4).
                if self.streams.contains_key(&id) {
                    self.open(id, socket, StreamEvent::Connected);
                }
            }
            Message::Bytes(id, bytes) => self.feed(on_stream(id, StreamEvent::Bytes(&bytes))),
            Message::Input(stimulus) => {
                match stimulus {
                    Stimulus::Stream {
                        id,
                        event: StreamEvent::Failed(_),
                    } => self.abort(id),
                    Stimulus::Persisted { .. } => self.pending_writes -= 1,
                    _ => {}
                }
                self.feed(stimulus);
            }
            Message::Command(command) => self.feed(Stimulus::Command {
                id: REQUEST,
                command,
            }),
        }
    }

    /// Passes an input to the node, and performs its outputs in their order (2).
    fn feed(&mut self, stimulus: Stimulus<'_>) {
        let mut inputs = VecDeque::from([stimulus]);
        while self.shutdown.is_none()
            && let Some(stimulus) = inputs.pop_front()
        {
            let at = self.now();
            for output in self.node.handle(Input { at, stimulus }) {
                inputs.extend(self.perform(output));
            }
        }
    }

    /// Returns an input if the output has failed at once (3).
    fn perform(&mut self, output: Output) -> Option<Stimulus<'static>> {
        match output {
            // A blocking socket is never full, so this driver needs no `Stalled`.
            Output::Datagram {
                activity,
                to,
                bytes,
            } => {
                if self.socket.send_to(&bytes, to).is_err() {
                    return Some(Stimulus::SendFailed { to, activity });
                }
            }
            Output::Stream { id, action, .. } => self.act(id, action),
            Output::Resolve { id, host } => spawn(&self.messages, move |messages| {
                let found = (host.name.as_str(), host.port).to_socket_addrs();
                let result = found
                    .map(Iterator::collect)
                    .map_err(|error| ResolveError(error.to_string()));
                _ = messages.send(Message::Input(Stimulus::Resolved { id, result }));
            }),
            Output::Persist { id, record } => {
                self.pending_writes += 1;
                self.records
                    .send((id, *record))
                    .expect("a node with a snapshot has a thread for it");
            }
            Output::Event(event) => self.on_event(&event),
            Output::Reply { reply, .. } => match *reply {
                Reply::Left => self.has_left = true,
                Reply::Joined {
                    contacted: 0,
                    errors,
                } => errors
                    .iter()
                    .for_each(|error| eprintln!("the join has failed: {error}")),
                Reply::Failed(error) => eprintln!("a command has failed: {error}"),
                _ => {}
            },
            Output::Log(record) => eprintln!("[{}] {record}", record.level()),
            // This program has no handlers and no metrics, and may skip the test of `serf why`.
            Output::Run { .. }
            | Output::Attempt { .. }
            | Output::Measurement(_)
            | Output::DatagramFromNewPort { .. } => {}
        }
        None
    }

    fn act(&mut self, id: StreamId, action: StreamAction) {
        match action {
            StreamAction::Connect(to) => {
                self.streams.insert(id, None);
                let timeout = self.node.config().swim.stream_timeout;
                spawn(&self.messages, move |messages| {
                    _ = messages.send(match TcpStream::connect_timeout(&to, timeout) {
                        Ok(socket) => Message::Connected(id, socket),
                        Err(error) => failure(id, &error),
                    });
                });
            }
            StreamAction::Write(frame) => {
                if let Some(Some(link)) = self.streams.get(&id) {
                    // If the writer has ended, its failure is on the way.
                    _ = link.frames.send(frame);
                }
            }
            StreamAction::Finish => drop(self.streams.remove(&id)),
            StreamAction::Abort => self.abort(id),
        }
    }

    /// Gives a stream a reader and a writer, so that a slow peer blocks only those (4).
    fn open(&mut self, id: StreamId, socket: TcpStream, event: StreamEvent<'_>) {
        let timeout = self.node.config().swim.stream_timeout;
        let halves = socket
            .set_write_timeout(Some(timeout))
            .and_then(|()| Ok((socket.try_clone()?, socket.try_clone()?)));
        let (reader, writer) = match halves {
            Ok(halves) => halves,
            Err(error) => return self.handle(failure(id, &error)),
        };
        let (frames, to_write) = channel();
        spawn(&self.messages, move |messages| read(id, reader, messages));
        spawn(&self.messages, move |messages| {
            write(id, writer, &to_write, messages)
        });
        self.streams.insert(id, Some(Link { socket, frames }));
        self.feed(on_stream(id, event));
    }

    fn abort(&mut self, id: StreamId) {
        if let Some(Some(link)) = self.streams.remove(&id) {
            // This fails if the peer has closed the connection already.
            _ = link.socket.shutdown(Shutdown::Both);
        }
    }

    fn on_event(&mut self, event: &Event) {
        match event {
            Event::Members { kind, members } => {
                for member in members {
                    println!("{kind}: {}", member.name);
                }
            }
            Event::User(event) => println!("event: {}", String::from_utf8_lossy(&event.name)),
            Event::Query(query) => println!("query: {}", String::from_utf8_lossy(&query.name)),
            Event::Shutdown(reason) => self.shutdown = Some(*reason),
            // The log has a line for each of these.
            Event::Missed(_)
            | Event::Contact(_)
            | Event::DeclaredFailed
            | Event::InheritedReaped(_) => {}
        }
    }
}

fn entropy() -> [u8; 32] {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).expect("the system has entropy");
    bytes
}

/// Starts a thread that sends messages to the loop. Sending fails only when the process is ending.
fn spawn(messages: &SyncSender<Message>, work: impl FnOnce(&SyncSender<Message>) + Send + 'static) {
    let messages = messages.clone();
    thread::spawn(move || work(&messages));
}

fn read_commands(messages: &SyncSender<Message>) {
    for line in io::stdin().lock().split(b'\n').map_while(Result::ok) {
        _ = messages.send(Message::Command(Command::UserEvent {
            name: line.trim_ascii_end().into(),
            payload: [].into(),
            coalesce: false,
        }));
    }
    _ = messages.send(Message::Command(Command::Leave));
}

fn receive(socket: &UdpSocket, messages: &SyncSender<Message>) {
    let mut buffer = vec![0; 65_536];
    loop {
        // An error is about one datagram, such as an earlier one that a peer has refused.
        if let Ok((len, from)) = socket.recv_from(&mut buffer) {
            _ = messages.send(Message::Datagram(from, buffer[..len].to_vec()));
        }
    }
}

/// Accepts streams, and gives them odd ids (4).
fn accept(listener: &TcpListener, messages: &SyncSender<Message>) {
    for id in (1..).step_by(2).map(StreamId) {
        match listener.accept() {
            Ok((socket, from)) => _ = messages.send(Message::Accepted(id, from, socket)),
            // The process may be out of file descriptors until some streams end.
            Err(_) => thread::sleep(STALL),
        }
    }
}

/// Reads a stream to its end.
fn read(id: StreamId, mut socket: TcpStream, messages: &SyncSender<Message>) {
    let mut buffer = vec![0; 16_384];
    let last = loop {
        match socket.read(&mut buffer) {
            Ok(0) => break Message::Input(on_stream(id, StreamEvent::Closed)),
            Ok(len) => _ = messages.send(Message::Bytes(id, buffer[..len].to_vec())),
            Err(error) => break failure(id, &error),
        }
    };
    _ = messages.send(last);
}

/// Writes the frames of a stream, and closes it when they end or the peer takes nothing for a while.
fn write(
    id: StreamId,
    mut socket: TcpStream,
    frames: &Receiver<Box<[u8]>>,
    messages: &SyncSender<Message>,
) {
    if let Err(error) = frames.iter().try_for_each(|frame| socket.write_all(&frame)) {
        _ = messages.send(failure(id, &error));
    }
    _ = socket.shutdown(Shutdown::Both);
}

const fn on_stream(id: StreamId, event: StreamEvent<'_>) -> Stimulus<'_> {
    Stimulus::Stream { id, event }
}

fn failure(id: StreamId, error: &io::Error) -> Message {
    let reason = match error.kind() {
        ErrorKind::ConnectionRefused => StreamError::Refused,
        ErrorKind::ConnectionReset => StreamError::Reset,
        ErrorKind::TimedOut | ErrorKind::WouldBlock => StreamError::TimedOut,
        _ => StreamError::Other(error.raw_os_error().unwrap_or_default()),
    };
    Message::Input(on_stream(id, StreamEvent::Failed(reason)))
}

/// Stores the records in their order, and answers each (3).
fn store_all(path: &Path, records: Receiver<(PersistId, Persist)>, messages: &SyncSender<Message>) {
    for (id, record) in records {
        let result = store(path, &record).map_err(|error| PersistError(error.to_string()));
        _ = messages.send(Message::Input(Stimulus::Persisted { id, result }));
    }
}

fn store(path: &Path, record: &Persist) -> io::Result<()> {
    let Persist::Snapshot { lines, replace } = record else {
        return Err(io::Error::other("this program stores only a snapshot"));
    };
    if !replace {
        let mut file = File::options().create(true).append(true).open(path)?;
        file.write_all(lines)?;
        return file.sync_data();
    }
    // A crash must leave the old file or the new one.
    let new = path.with_added_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(lines)?;
    file.sync_data()?;
    fs::rename(new, path)
}
