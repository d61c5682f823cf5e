//! A cluster in memory that uses only the public API of `villein-core`. `store.rs` saves its nodes
//! when a release is made, and the tests of later releases restore them.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

use villein_core::config::{Coalesce, RetryJoin, SnapshotConfig};
use villein_core::{
    Command, Config, Event, Input, Key, Node, Output, Profile, RequestId, Saved, Seed, Stimulus,
    StreamAction, StreamError, StreamEvent, StreamId, Time,
};

/// Returns the address of node `number`.
pub fn addr(number: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 1, number], 7946))
}

/// Returns the configuration of node `number`. Frozen files contain it, so it must not change.
pub fn config(number: u8) -> Config {
    let name = format!("n{number}").as_str().into();
    let mut config = Config::new(name, addr(number).into(), Profile::Lan);
    config.tags.insert(b"role".into(), b"web".into());
    config.keys = Vec::from_iter([1, 2].map(|byte| Key::new(&[byte; 16]).expect("16 bytes")));
    config.label = b"frozen"[..].into();
    config.compress = false;
    config.swim.probe_timeout = Duration::from_millis(400);
    config.swim.indirect_checks = 2;
    config.serf.user_event_bytes = 700;
    config.serf.query_bytes = 900;
    config.serf.coalesce = Some(Coalesce::AGENT);
    config.serf.snapshot = Some(SnapshotConfig {
        rejoin_after_leave: true,
    });
    config.serf.retry_join = Some(RetryJoin {
        targets: vec![addr(2).to_string().as_str().into()],
        interval: Duration::from_secs(7),
        max: 0,
        replay: true,
    });
    config
}

/// Describes the state that a restored node must have. Frozen files contain this text.
pub fn describe(node: &Node) -> String {
    let stats = node.stats();
    let (members, events, queries) = (stats.member_time, stats.event_time, stats.query_time);
    let mut text = format!("clocks {} {} {}\n", members.0, events.0, queries.0);
    for key in node.keys() {
        _ = writeln!(text, "key {}", key.to_base64());
    }
    for member in node.members() {
        let (info, incarnation) = (&member.info, member.incarnation.0);
        let (name, addr, status) = (&info.name, info.addr, info.status);
        _ = write!(text, "member {name} {addr} {status} {incarnation}");
        for (key, value) in info.tags() {
            _ = write!(text, " {}={}", key.escape_ascii(), value.escape_ascii());
        }
        text.push('\n');
    }
    text
}

/// One end of a stream.
type End = (u8, StreamId);

/// Nodes on a network without delay or loss.
#[derive(Default)]
pub struct Cluster {
    /// The running nodes, by number. Remove one to crash it.
    pub nodes: BTreeMap<u8, Node>,
    /// The current time.
    pub now: Time,
    /// The events of all nodes so far.
    pub events: Vec<(u8, Event)>,
    streams: BTreeMap<End, End>,
    outputs: VecDeque<(u8, Output)>,
    ids: u64,
}

impl Cluster {
    /// Starts a new node.
    pub fn start(&mut self, number: u8) {
        let seed = Seed::from_entropy([number; 32]);
        let node = Node::new(config(number), seed, self.now, Saved::default());
        self.nodes.insert(number, node.expect("it is valid"));
        self.give(number, Stimulus::Tick);
    }

    /// Gives a command to a node. Its outputs wait for the next [`Cluster::run`].
    pub fn command(&mut self, number: u8, command: Command) {
        self.ids += 1;
        let id = RequestId(self.ids);
        self.give(number, Stimulus::Command { id, command });
    }

    /// Runs the cluster in virtual time.
    pub fn run(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        loop {
            while let Some((number, output)) = self.outputs.pop_front() {
                self.perform(number, output);
            }
            let nodes = self.nodes.iter();
            let next = nodes.filter_map(|(&number, node)| Some((node.next_deadline()?, number)));
            let Some((at, number)) = next.min().filter(|&(at, _)| at <= end) else {
                return self.now = end;
            };
            self.now = self.now.max(at);
            self.give(number, Stimulus::Tick);
        }
    }

    fn give(&mut self, number: u8, stimulus: Stimulus<'_>) {
        if let Some(node) = self.nodes.get_mut(&number) {
            let at = self.now;
            let outputs = node.handle(Input { at, stimulus }).into_iter();
            self.outputs.extend(outputs.map(|output| (number, output)));
        }
    }

    fn find(&self, to: SocketAddr) -> Option<u8> {
        self.nodes.keys().copied().find(|&node| addr(node) == to)
    }

    fn perform(&mut self, number: u8, output: Output) {
        match output {
            Output::Datagram { to, bytes, .. } => {
                if let Some(to) = self.find(to) {
                    let (from, bytes) = (addr(number), &*bytes);
                    self.give(to, Stimulus::Datagram { from, bytes });
                }
            }
            Output::Stream { id, action, .. } => self.on_stream((number, id), &action),
            Output::Persist { id, .. } => {
                self.give(number, Stimulus::Persisted { id, result: Ok(()) });
            }
            Output::Event(event) if matches!(*event, Event::Contact(_)) => {}
            Output::Event(event) => self.events.push((number, *event)),
            Output::Resolve { .. }
            | Output::Reply { .. }
            | Output::Log(_)
            | Output::Run { .. }
            | Output::Attempt { .. }
            | Output::Measurement(_)
            | Output::DatagramFromNewPort { .. } => {}
        }
    }

    fn on_stream(&mut self, end: End, action: &StreamAction) {
        let event = match action {
            StreamAction::Connect(to) => return self.connect(end, *to),
            StreamAction::Write(bytes) => StreamEvent::Bytes(bytes),
            StreamAction::Finish | StreamAction::Abort => StreamEvent::Closed,
        };
        if let Some(&(peer, id)) = self.streams.get(&end) {
            self.give(peer, Stimulus::Stream { id, event });
        }
    }

    fn connect(&mut self, end @ (number, id): End, to: SocketAddr) {
        let mut event = StreamEvent::Failed(StreamError::Refused);
        if let Some(peer) = self.find(to) {
            self.ids += 1;
            let id = StreamId(2 * self.ids + 1);
            self.streams.extend([(end, (peer, id)), ((peer, id), end)]);
            let accepted = StreamEvent::Accepted { from: addr(number) };
            self.give(
                peer,
                Stimulus::Stream {
                    id,
                    event: accepted,
                },
            );
            event = StreamEvent::Connected;
        }
        self.give(number, Stimulus::Stream { id, event });
    }
}

/// Returns the command that sends a user event.
pub fn event(name: &str, coalesce: bool) -> Command {
    Command::UserEvent {
        name: name.as_bytes().into(),
        payload: b"v1"[..].into(),
        coalesce,
    }
}
