//! A member of a cluster without the package `villein`: the bare protocol with sockets and threads
//! of the standard library.
//!
//!     cargo run -p villein-core --example std_sockets -- NAME IP:PORT MEMBER
//!
//! Each line of standard input is a user event. The end of the input is a leave. [`Node`] lists
//! what a driver must do; the numbers below refer to this list. A copy in your own package also
//! needs the crate `getrandom`.

#![expect(
    clippy::disallowed_methods,
    reason = "a driver is where the clock is read"
)]

use std::collections::BTreeMap;
use std::env::args;
use std::error::Error;
use std::io::{self, Read, Write};
use std::iter;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, ToSocketAddrs, UdpSocket};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use villein_core::{
    Backlog, Command, Config, Event, Input, Node, Output, PersistError, Profile, Reply, RequestId,
    ResolveError, ResolveId, Saved, Seed, ShutdownReason, Stimulus, StreamAction, StreamError,
    StreamEvent, StreamId, Time,
};

/// The inputs after which the due timers fire, even if more are waiting.
const INPUTS_PER_TURN: usize = 64;
/// The time that the other threads get after a stall to pass on the next input from their sockets.
const READER_WAIT: Duration = Duration::from_millis(5);
/// This program has no need to match replies with their commands.
const REQUEST: RequestId = RequestId(0);

/// A message of a thread to the loop.
enum Message {
    Datagram(SocketAddr, Vec<u8>),
    Accepted(StreamId, SocketAddr, TcpStream),
    Connected(StreamId, TcpStream),
    Bytes(StreamId, Vec<u8>),
    Closed(StreamId),
    Failed(StreamId, StreamError),
    Resolved(ResolveId, Result<Box<[SocketAddr]>, ResolveError>),
    Command(Command),
}

impl Message {
    fn stimulus(&self) -> Stimulus<'_> {
        let stream = |id, event| Stimulus::Stream { id, event };
        match *self {
            Self::Datagram(from, ref bytes) => Stimulus::Datagram { from, bytes },
            Self::Accepted(id, from, _) => stream(id, StreamEvent::Accepted { from }),
            Self::Connected(id, _) => stream(id, StreamEvent::Connected),
            Self::Bytes(id, ref bytes) => stream(id, StreamEvent::Bytes(bytes)),
            Self::Closed(id) => stream(id, StreamEvent::Closed),
            Self::Failed(id, error) => stream(id, StreamEvent::Failed(error)),
            Self::Resolved(id, ref result) => Stimulus::Resolved {
                id,
                result: result.clone(),
            },
            Self::Command(ref command) => Stimulus::Command {
                id: REQUEST,
                command: command.clone(),
            },
        }
    }
}

struct Driver {
    node: Node,
    begun: Instant,
    socket: UdpSocket,
    /// The streams of the node. `None` while they connect.
    streams: BTreeMap<StreamId, Option<TcpStream>>,
    messages: SyncSender<Message>,
    has_left: bool,
    /// Set once the node must not continue.
    shutdown: Option<ShutdownReason>,
}

fn main() -> Result<(), Box<dyn Error>> {
    let [name, bind, member] =
        [1, 2, 3].map(|number| args().nth(number).expect("usage: NAME IP:PORT MEMBER"));
    let bind: SocketAddr = bind.parse()?;
    let (socket, listener) = (UdpSocket::bind(bind)?, TcpListener::bind(bind)?);
    let mut entropy = [0; 32];
    getrandom::fill(&mut entropy)?;
    let config = Config::new(name.as_str().into(), bind.into(), Profile::Lan);
    let node = Node::new(
        config,
        Seed::from_entropy(entropy),
        Time::ZERO,
        Saved::default(),
    )?;

    let (messages, received) = sync_channel(1_024);
    let (from_socket, from_listener, from_input) =
        (messages.clone(), messages.clone(), messages.clone());
    let datagrams = socket.try_clone()?;
    thread::spawn(move || receive(&datagrams, &from_socket));
    thread::spawn(move || accept(&listener, &from_listener));
    thread::spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            let name = line.into_bytes().into();
            let event = Command::UserEvent {
                name,
                payload: [].into(),
                coalesce: false,
            };
            from_input
                .send(Message::Command(event))
                .expect("the loop runs");
        }
        from_input
            .send(Message::Command(Command::Leave))
            .expect("the loop runs");
    });

    let (streams, begun) = (BTreeMap::new(), Instant::now());
    let mut driver = Driver {
        node,
        begun,
        socket,
        streams,
        messages,
        has_left: false,
        shutdown: None,
    };
    driver.feed(Stimulus::Tick); // 1
    driver.feed(Stimulus::Entropy { bytes: entropy }); // 9
    driver.handle(Message::Command(Command::Join {
        targets: vec![member.as_str().into()],
        replay: false,
    }));
    while !driver.has_left {
        if let Some(reason) = driver.shutdown {
            return Err(format!("the node must stop: {reason:?}").into());
        }
        driver.turn(&received);
    }
    Ok(())
}

fn receive(socket: &UdpSocket, messages: &SyncSender<Message>) {
    let mut buffer = vec![0; 65_536];
    while let Ok((len, from)) = socket.recv_from(&mut buffer) {
        if messages
            .send(Message::Datagram(from, buffer[..len].to_vec()))
            .is_err()
        {
            return;
        }
    }
}

fn accept(listener: &TcpListener, messages: &SyncSender<Message>) {
    for id in (1..).step_by(2).map(StreamId) {
        let Ok((stream, from)) = listener.accept() else {
            return;
        };
        let Ok(reader) = stream.try_clone() else {
            continue;
        };
        let messages = messages.clone();
        if messages.send(Message::Accepted(id, from, stream)).is_err() {
            return;
        }
        thread::spawn(move || read(id, reader, &messages));
    }
}

/// Reads a stream to its end.
fn read(id: StreamId, mut stream: TcpStream, messages: &SyncSender<Message>) {
    let mut buffer = vec![0; 16_384];
    loop {
        let message = match stream.read(&mut buffer) {
            Ok(0) => Message::Closed(id),
            Ok(len) => Message::Bytes(id, buffer[..len].to_vec()),
            Err(error) => Message::Failed(id, reason(&error)),
        };
        let is_last = !matches!(message, Message::Bytes(..));
        if messages.send(message).is_err() || is_last {
            return;
        }
    }
}

fn reason(error: &io::Error) -> StreamError {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => StreamError::Refused,
        io::ErrorKind::ConnectionReset => StreamError::Reset,
        io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => StreamError::TimedOut,
        _ => StreamError::Other(error.raw_os_error().unwrap_or_default()),
    }
}

impl Driver {
    fn now(&self) -> Time {
        Time::ZERO + self.begun.elapsed()
    }

    /// Waits for messages until the next deadline.
    fn turn(&mut self, received: &Receiver<Message>) {
        let deadline = self
            .node
            .next_deadline()
            .map_or(Time::MAX, |deadline| deadline.at);
        let first = received.recv_timeout(deadline.since(self.now()));
        // Messages that arrived before the deadline are handled before it, even if this thread was
        // late (4).
        let waiting = first.into_iter().chain(received.try_iter());
        for message in waiting.take(INPUTS_PER_TURN) {
            if self.node.was_stalled(self.now()) {
                return self.catch_up(Some(message), received);
            }
            self.handle(message);
        }
        if self.node.was_stalled(self.now()) {
            self.catch_up(None, received);
        } else {
            self.feed_at(self.now(), Stimulus::Tick);
        }
    }

    /// Handles what has waited during a stall, partly before and partly after the due timers (4).
    fn catch_up(&mut self, first: Option<Message>, received: &Receiver<Message>) {
        let further = iter::from_fn(|| received.recv_timeout(READER_WAIT).ok());
        let mut backlog = Backlog::default();
        let mut later = Vec::new();
        for message in first.into_iter().chain(further).take(INPUTS_PER_TURN) {
            let Some(postponed) = backlog.postpone(&self.node, &message.stimulus()) else {
                self.handle(message);
                continue;
            };
            later.push(message);
            if let Some(answers) = postponed.answers
                && self.shutdown.is_none()
            {
                let at = self.node.before_timers(self.now());
                let outputs = self.node.request(at, REQUEST, answers);
                self.perform_all(outputs);
            }
        }
        self.feed_at(self.now(), Stimulus::Tick);
        for message in later {
            self.handle(message);
        }
    }

    fn handle(&mut self, message: Message) {
        match message {
            Message::Accepted(id, from, stream) => {
                self.streams.insert(id, Some(stream));
                self.feed(Stimulus::Stream {
                    id,
                    event: StreamEvent::Accepted { from },
                });
            }
            // A stream that the node has aborted meanwhile is dropped here (5).
            Message::Connected(id, stream) => {
                if let Some(connecting) = self.streams.get_mut(&id) {
                    *connecting = Some(stream);
                    self.feed(Stimulus::Stream {
                        id,
                        event: StreamEvent::Connected,
                    });
                }
            }
            Message::Failed(id, _) => {
                self.streams.remove(&id);
                self.feed(message.stimulus());
            }
            _ => self.feed(message.stimulus()),
        }
    }

    /// Passes an input to the node, before a deadline that has passed meanwhile.
    fn feed(&mut self, stimulus: Stimulus<'_>) {
        self.feed_at(self.node.before_timers(self.now()), stimulus);
    }

    fn feed_at(&mut self, at: Time, stimulus: Stimulus<'_>) {
        if self.shutdown.is_none() {
            let outputs = self.node.handle(Input { at, stimulus });
            self.perform_all(outputs);
        }
    }

    fn perform_all(&mut self, outputs: Vec<Output>) {
        // Performing an output can feed the node again, which clears its notes.
        for note in self.node.notes() {
            eprintln!("[{}] {note}", note.level());
        }
        for output in outputs {
            self.perform(output);
        }
    }

    fn perform(&mut self, output: Output) {
        match output {
            Output::Datagram {
                activity,
                to,
                bytes,
            } => {
                if self.socket.send_to(&bytes, to).is_err() {
                    self.feed(Stimulus::SendFailed { to, activity });
                }
            }
            Output::Stream { id, action, .. } => self.act(id, action),
            Output::Resolve { id, host } => {
                let messages = self.messages.clone();
                thread::spawn(move || {
                    let found = (host.name.as_str(), host.port)
                        .to_socket_addrs()
                        .map(Iterator::collect);
                    messages.send(Message::Resolved(
                        id,
                        found.map_err(|error| ResolveError(error.to_string())),
                    ))
                });
            }
            Output::Persist { id, .. } => {
                let result = Err(PersistError("this program stores nothing".into()));
                self.feed(Stimulus::Persisted { id, result }); // 8
            }
            Output::Event(event) => self.on_event(&event),
            Output::Reply { reply, .. } => self.has_left |= matches!(*reply, Reply::Left),
            Output::Log(record) => eprintln!("[{}] {record}", record.level()),
        }
    }

    fn act(&mut self, id: StreamId, action: StreamAction) {
        match action {
            StreamAction::Connect(to) => {
                self.streams.insert(id, None);
                let messages = self.messages.clone();
                thread::spawn(move || {
                    let connected = TcpStream::connect_timeout(&to, Duration::from_secs(10));
                    match connected.and_then(|stream| Ok((stream.try_clone()?, stream))) {
                        Ok((reader, stream)) => {
                            if messages.send(Message::Connected(id, stream)).is_ok() {
                                read(id, reader, &messages);
                            }
                        }
                        Err(error) => drop(messages.send(Message::Failed(id, reason(&error)))),
                    }
                });
            }
            StreamAction::Write(bytes) => {
                // This blocks if the peer does not read. The package `villein` does better.
                let written = self
                    .streams
                    .get_mut(&id)
                    .and_then(Option::as_mut)
                    .map(|stream| stream.write_all(&bytes));
                if let Some(Err(error)) = written {
                    self.feed(Stimulus::Stream {
                        id,
                        event: StreamEvent::Failed(reason(&error)),
                    });
                }
            }
            StreamAction::Finish | StreamAction::Abort => {
                let stream = self.streams.remove(&id).flatten();
                // This fails if the peer has closed the connection already.
                stream
                    .into_iter()
                    .for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
            }
        }
    }

    fn on_event(&mut self, event: &Event) {
        match event {
            Event::Members { kind, members } => members
                .iter()
                .for_each(|member| println!("{kind}: {}", member.name)),
            Event::User(event) => println!("event: {}", String::from_utf8_lossy(&event.name)),
            Event::Query(query) => println!("query: {}", String::from_utf8_lossy(&query.name)),
            Event::Shutdown(reason) => self.shutdown = Some(*reason),
        }
    }
}
