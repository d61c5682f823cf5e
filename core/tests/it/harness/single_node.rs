//! A single node, whose input comes from the test.

use super::*;

/// One node, number 0. Its peers exist only as the packets that the test delivers. The node marks
/// members as dead without a last ping, because most tests need dead members. The tests in
/// `swim/verdict.rs` switch `ask_first` on.
pub(crate) struct SingleNode {
    pub(crate) node: Node,
    pub(crate) now: Time,
    pub(crate) out: Vec<Output>,
    checks: Checks,
}

/// A stream that the node has opened.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Dial {
    pub(crate) id: StreamId,
    pub(crate) to: SocketAddr,
}

impl SingleNode {
    pub(crate) fn new(change: impl FnOnce(&mut Config)) -> Self {
        Self::saved(change, Saved::default())
    }

    /// Returns a node that has received alive messages of nodes 1 to `peers`. Its outputs so far
    /// are discarded.
    pub(crate) fn with_peers(peers: usize, change: impl FnOnce(&mut Config)) -> Self {
        let mut single = Self::new(change);
        single.hear_all((1..=peers).map(|number| Message::Alive(alive(number, 1))));
        single.out.clear();
        single
    }

    /// Returns a node that behaves as if it had had its first push/pull.
    pub(crate) fn saved(change: impl FnOnce(&mut Config), saved: Saved) -> Self {
        let mut single = Self::starting(change, saved);
        single.node.assume_contact();
        single
    }

    /// Returns a node that has had no contact with its cluster yet.
    pub(crate) fn starting(change: impl FnOnce(&mut Config), saved: Saved) -> Self {
        let mut config = config(0, Profile::Lan);
        config.swim.lifeguard.ask_first = false;
        change(&mut config);
        let node = Node::new(config, Seed::simulated(1), Time::ZERO, saved)
            .expect("a valid configuration");
        let mut single = Self::running(node, Time::from_millis(1));
        single.give(Stimulus::Tick);
        single.out.clear();
        single
    }

    /// Returns a node with one proven peer that leaves its events and queries to gossip.
    pub(crate) fn gossiping(change: impl FnOnce(&mut Config)) -> Self {
        let mut single = Self::unstarted(|config| {
            config.delivery.direct_send = false;
            change(config);
        });
        single.meet(1);
        single.out.clear();
        single
    }

    /// Returns a node that has had no input yet.
    pub(crate) fn unstarted(change: impl FnOnce(&mut Config)) -> Self {
        let (mut config, seed) = (config(0, Profile::Lan), Seed::simulated(1));
        change(&mut config);
        let node = Node::new(config, seed, Time::ZERO, Saved::default());
        Self::running(node.expect("a valid configuration"), Time::ZERO)
    }

    pub(crate) fn running(node: Node, now: Time) -> Self {
        Self {
            node,
            now,
            out: Vec::new(),
            checks: Checks::default(),
        }
    }

    /// Delivers one stimulus after the due timers.
    pub(crate) fn give(&mut self, stimulus: Stimulus<'_>) {
        if needs_tick(&self.node, self.now, &stimulus) {
            self.give_waiting(Stimulus::Tick);
        }
        self.give_waiting(stimulus);
    }

    /// Delivers one stimulus that may have waited, collects the outputs and checks the node's invariants.
    pub(crate) fn give_waiting(&mut self, stimulus: Stimulus<'_>) {
        self.node.handle_into(
            Input {
                at: self.now,
                stimulus,
            },
            &mut self.out,
        );
        self.checks.after_input(&self.node, self.now);
    }

    /// Delivers messages in one packet from node `from`.
    pub(crate) fn hear(&mut self, from: usize, messages: &[Message]) {
        let bytes = packet(messages);
        self.give(Stimulus::Datagram {
            from: addr(from),
            bytes: &bytes,
        });
    }

    /// Delivers many messages from node 1, 32 in each packet.
    pub(crate) fn hear_all(&mut self, messages: impl IntoIterator<Item = Message>) {
        let messages: Vec<Message> = messages.into_iter().collect();
        messages
            .chunks(32)
            .for_each(|messages| self.hear(1, messages));
    }

    /// Delivers a push/pull from node `from` on a new stream.
    pub(crate) fn is_told(&mut self, from: usize, state: PushPull) {
        self.accept(from as u64, addr(from));
        self.receive_state(from as u64, state);
    }

    /// Receives the state of a peer on inbound stream `number`.
    pub(crate) fn receive_state(&mut self, number: u64, state: PushPull) {
        self.receive_state_on(StreamId(number * 2 + 1), state);
    }

    /// Receives the state of a peer on an inbound or outbound stream.
    pub(crate) fn receive_state_on(&mut self, id: StreamId, state: PushPull) {
        self.receive_frame(id, &StreamMessage::PushPull(state));
    }

    pub(crate) fn receive_frame(&mut self, id: StreamId, message: &StreamMessage) {
        let keyring = Keyring::new(self.node.keys().cloned().collect());
        let envelope = Envelope {
            keyring: &keyring,
            label: &[],
        };
        let frame = native::seal_stream(message, envelope, [0; 12], true);
        self.stream(id, StreamEvent::Bytes(&frame));
    }

    /// Lets node `number` join through this node. That proves its address.
    pub(crate) fn meet(&mut self, number: usize) {
        self.is_told(number, view_of([number]));
    }

    /// Advances the clock. Each timer fires exactly at its deadline.
    pub(crate) fn wait(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(deadline) = self
            .node
            .next_deadline()
            .filter(|deadline| *deadline <= end)
        {
            self.now = deadline;
            self.give(Stimulus::Tick);
        }
        self.now = end;
        self.give(Stimulus::Tick);
    }

    pub(crate) fn command(&mut self, command: Command) {
        self.give(Stimulus::Command {
            id: RequestId(1),
            command,
        });
    }

    pub(crate) fn report(&mut self, report: Report) {
        self.give(Stimulus::Report(report));
    }

    pub(crate) fn stream(&mut self, id: StreamId, event: StreamEvent<'_>) {
        self.give(Stimulus::Stream { id, event });
    }

    /// Accepts inbound stream `number`, whose id is `2 * number + 1`.
    pub(crate) fn accept(&mut self, number: u64, from: SocketAddr) {
        self.stream(StreamId(number * 2 + 1), StreamEvent::Accepted { from });
    }

    /// Takes the ids of the streams that the node has aborted since the last call.
    pub(crate) fn aborted(&mut self) -> Vec<u64> {
        let is_abort = |output: &mut Output| {
            matches!(
                output,
                Output::Stream {
                    action: StreamAction::Abort,
                    ..
                }
            )
        };
        let ids = self
            .out
            .extract_if(.., is_abort)
            .filter_map(|output| match output {
                Output::Stream { id, .. } => Some(id.0),
                _ => None,
            });
        ids.collect()
    }

    pub(crate) fn has_logged(&self, log: &Log) -> bool {
        self.out
            .iter()
            .any(|it| matches!(it, Output::Log(it) if **it == *log))
    }

    /// Returns the number of log messages that report dropped `what`.
    pub(crate) fn drops(&self, what: &str) -> usize {
        self.logs()
            .iter()
            .filter(|log| matches!(log, Log::Dropped(dropped, _) if *dropped == what))
            .count()
    }

    /// Checks that the node still acknowledges a ping and adds a new member.
    #[track_caller]
    pub(crate) fn works_on(&mut self) {
        self.out.clear();
        self.hear(200, &[ping(77)]);
        let is_ack = |(to, message): &(SocketAddr, Message)| {
            *to == addr(200) && matches!(message, Message::Ack(ack) if ack.seq == SeqNo(77))
        };
        assert!(self.sent().iter().any(is_ack), "a ping is answered");
        self.hear(200, &[Message::Alive(alive(200, 1))]);
        assert_eq!(self.belief(200), Some((SwimState::Alive, 1)));
    }

    /// Reports that the peer has refused the connection.
    pub(crate) fn refuse(&mut self, id: StreamId) {
        self.stream(id, StreamEvent::Failed(StreamError::Refused));
    }

    /// Reports the result of writing a record to disk.
    pub(crate) fn persisted(&mut self, id: PersistId, result: Result<(), PersistError>) {
        self.give(Stimulus::Persisted { id, result });
    }

    /// Takes the streams that the node has opened since the last call.
    pub(crate) fn dials(&mut self) -> Vec<Dial> {
        let mut dials = Vec::new();
        self.out.retain(|output| match output {
            Output::Stream {
                id,
                action: StreamAction::Connect(to),
                ..
            } => {
                dials.push(Dial { id: *id, to: *to });
                false
            }
            _ => true,
        });
        dials
    }

    /// Same as [`Self::dials`], but discards the streams of pings.
    pub(crate) fn exchanges(&mut self) -> Vec<Dial> {
        self.out.retain(|output| {
            !matches!(
                output,
                Output::Stream {
                    activity: Activity::Probe,
                    ..
                }
            )
        });
        self.dials()
    }

    /// Answers the lookups that the node has requested, and those that follow from the answers.
    /// Returns their host names.
    pub(crate) fn resolve(&mut self, result: Result<&[SocketAddr], &str>) -> Vec<String> {
        let is_lookup = |output: &mut Output| matches!(output, Output::Resolve { .. });
        let mut names = Vec::new();
        loop {
            let Some(Output::Resolve { id, host }) = self.out.extract_if(.., is_lookup).next()
            else {
                return names;
            };
            names.push(host.name);
            let result = result.map(Box::from).map_err(|it| ResolveError(it.into()));
            self.give(Stimulus::Resolved { id, result });
        }
    }

    /// Delivers the response of node `from` to a query.
    pub(crate) fn answer(&mut self, query: &Query, from: usize, payload: &[u8]) {
        self.hear(
            1,
            &[Message::Serf(SerfMessage::Response(response(
                query, from, payload,
            )))],
        );
    }

    /// Returns the first frame that the node has written to a stream.
    pub(crate) fn written(&self) -> Option<Box<[u8]>> {
        self.out.iter().find_map(|output| match output {
            Output::Stream {
                action: StreamAction::Write(frame),
                ..
            } => Some(frame.clone()),
            _ => None,
        })
    }

    /// Takes the messages sent since the last call, and returns the first query among them.
    pub(crate) fn sent_query(&mut self) -> Query {
        let query = self
            .sent()
            .into_iter()
            .find_map(|(_, message)| match message {
                Message::Serf(SerfMessage::Query(query)) => Some(*query),
                _ => None,
            });
        query.expect("a query is gossiped")
    }

    /// Takes the messages sent since the last call, each with its destination.
    pub(crate) fn sent(&mut self) -> Vec<(SocketAddr, Message)> {
        let mut sent = Vec::new();
        self.out.retain(|output| match output {
            Output::Datagram { to, bytes, .. } => {
                sent.extend(unpack(bytes).into_iter().map(|message| (*to, message)));
                false
            }
            _ => true,
        });
        sent
    }

    /// Takes the events since the last call, as text.
    pub(crate) fn events(&mut self) -> Vec<String> {
        let mut events = Vec::new();
        self.out.retain(|output| match output {
            Output::Event(event) if !is_notice(event) => {
                events.push(show(event));
                false
            }
            _ => true,
        });
        events
    }

    /// Takes the replies since the last call.
    pub(crate) fn replies(&mut self) -> Vec<Reply> {
        let is_reply = |output: &mut Output| matches!(output, Output::Reply { .. });
        let replies = self
            .out
            .extract_if(.., is_reply)
            .filter_map(|output| match output {
                Output::Reply { reply, .. } => Some(*reply),
                _ => None,
            });
        replies.collect()
    }

    pub(crate) fn logs(&self) -> Vec<Log> {
        self.out
            .iter()
            .filter_map(|output| match output {
                Output::Log(log) => Some((**log).clone()),
                _ => None,
            })
            .collect()
    }

    /// Returns the state and the incarnation that the node has stored for member `number`.
    pub(crate) fn belief(&self, number: usize) -> Option<(SwimState, u32)> {
        let view = self.node.member(&name(number))?;
        Some((view.state?, view.incarnation.0))
    }

    pub(crate) fn status(&self, number: usize) -> Option<Status> {
        self.node.member(&name(number)).map(|view| view.info.status)
    }

    /// Takes the records that the node has asked to persist.
    pub(crate) fn persists(&mut self) -> Vec<(PersistId, Persist)> {
        let is_record = |output: &mut Output| matches!(output, Output::Persist { .. });
        let records = self
            .out
            .extract_if(.., is_record)
            .filter_map(|output| match output {
                Output::Persist { id, record } => Some((id, *record)),
                _ => None,
            });
        records.collect()
    }

    /// Advances the clock by `duration`. The members that `answers` selects answer every ping.
    pub(crate) fn live(&mut self, duration: Duration, answers: impl Fn(usize) -> bool) {
        let end = self.now + duration;
        while self.now < end {
            self.wait(10 * MILLISECOND);
            for (to, message) in self.sent() {
                let Message::Ping(ping) = message else {
                    continue;
                };
                let number = (0..100)
                    .find(|&number| addr(number) == to)
                    .expect("a known address");
                if answers(number) {
                    self.ack(number, ping.seq);
                }
            }
        }
    }

    /// Delivers the ack of node `from`.
    pub(crate) fn ack(&mut self, from: usize, seq: SeqNo) {
        self.hear(
            from,
            &[Message::Ack(Ack {
                seq,
                coordinate: None,
            })],
        );
    }

    /// Waits for the next gossip and returns `true` if the message was sent since the last call.
    pub(crate) fn gossips(&mut self, message: &Message) -> bool {
        self.wait(450 * MILLISECOND);
        self.sent().iter().any(|(_, sent)| sent == message)
    }
}
