//! A cluster on a simulated network, with one virtual clock.

use super::*;

/// A datagram or stream event in transit to a node.
enum Arrival {
    Persisted(PersistId),
    Datagram {
        from: SocketAddr,
        bytes: Box<[u8]>,
    },
    Bytes {
        id: StreamId,
        bytes: Box<[u8]>,
    },
    Stream {
        id: StreamId,
        event: StreamEvent<'static>,
    },
}

/// Nodes on a simulated network with a latency of 0.5 ms. The network is reliable until a test
/// injects one of the faults in `faults.rs`.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Option<Node>>,
    pub(crate) now: Time,
    /// The delivery of nodes that start from now on.
    pub(crate) delivery: DeliveryConfig,
    /// The snapshot files by node name. Only nodes with an entry get their writes confirmed.
    pub(crate) snapshots: BTreeMap<Name, Vec<u8>>,
    pub(crate) observed: Observed,
    pub(super) faults: Faults,
    arrivals: BTreeMap<(Time, u64), (usize, Arrival)>,
    sequence: u64,
    peers: BTreeMap<(usize, StreamId), (usize, StreamId)>,
    accepted: u64,
    requests: u64,
    change: fn(&mut Config),
    checks: Checks,
}

pub(super) const LATENCY: Duration = Duration::from_micros(500);

impl Cluster {
    pub(crate) fn new(size: usize, change: fn(&mut Config)) -> Self {
        let mut cluster = Self {
            nodes: Vec::new(),
            now: Time::ZERO,
            delivery: DeliveryConfig::default(),
            snapshots: BTreeMap::new(),
            observed: Observed::default(),
            faults: Faults::default(),
            arrivals: BTreeMap::new(),
            sequence: 0,
            peers: BTreeMap::new(),
            accepted: 0,
            requests: 0,
            change,
            checks: Checks::default(),
        };
        for number in 0..size {
            cluster.nodes.push(None);
            cluster.start(number, 1);
        }
        cluster
    }

    /// Returns a cluster in which each node lists all nodes as alive.
    pub(crate) fn joined(size: usize, change: fn(&mut Config)) -> Self {
        let mut cluster = Self::new(size, change);
        cluster.join_all(1..size, 0);
        cluster.run(5 * SECOND);
        for number in 0..size {
            let alive = cluster
                .statuses(number)
                .values()
                .filter(|&&status| status == Status::Alive)
                .count();
            assert_eq!(
                alive,
                size,
                "node {number} sees {:?}",
                cluster.statuses(number)
            );
        }
        cluster
    }

    /// Changes the configuration of nodes that start from now on.
    pub(crate) fn set_change(&mut self, change: fn(&mut Config)) {
        self.change = change;
    }

    pub(crate) fn start(&mut self, number: usize, seed: u64) {
        self.start_named(number, name(number), seed);
    }

    /// Starts a node on host `number` with the name of node `other`.
    pub(crate) fn start_as(&mut self, number: usize, other: usize) {
        self.start_named(number, name(other), 99);
    }

    fn start_named(&mut self, number: usize, name: Name, seed: u64) {
        let mut config = Config {
            name,
            delivery: self.delivery,
            ..config(number, Profile::Lan)
        };
        (self.change)(&mut config);
        let seed = Seed::simulated(seed * 1000 + number as u64);
        let saved = Saved {
            snapshot: self.snapshots.get(&config.name).map(|it| it[..].into()),
            ..Saved::default()
        };
        self.nodes[number] =
            Some(Node::new(config, seed, self.now, saved).expect("a valid configuration"));
        self.give(number, Stimulus::Tick);
    }

    /// Starts another node, which joins through node `target`.
    pub(crate) fn add(&mut self, target: usize) {
        let number = self.nodes.len();
        self.nodes.push(None);
        self.start(number, 1);
        self.join(number, target);
    }

    pub(crate) fn crash(&mut self, number: usize) {
        self.nodes[number] = None;
    }

    /// Moves the node on host `from` to host `to`, as a driver does when its address changes.
    pub(crate) fn move_node(&mut self, from: usize, to: usize) {
        let (old, mut outputs) = (self.nodes[from].take().expect("it runs"), Vec::new());
        let new = old.moved(self.now, addr(to).into(), &[9; 32], &mut outputs);
        self.nodes
            .resize_with(self.nodes.len().max(to + 1), || None);
        self.nodes[to] = Some(new.expect("a valid address"));
        self.handled(to, outputs);
    }

    pub(crate) fn command(&mut self, number: usize, command: Command) -> u64 {
        self.requests += 1;
        let id = RequestId(self.requests);
        self.give(number, Stimulus::Command { id, command });
        self.requests
    }

    pub(crate) fn join(&mut self, number: usize, target: usize) -> u64 {
        self.command(number, join_through(&addr(target).to_string()))
    }

    /// Lets each of the nodes join through node `target`.
    pub(crate) fn join_all(&mut self, numbers: impl IntoIterator<Item = usize>, target: usize) {
        numbers
            .into_iter()
            .for_each(|number| _ = self.join(number, target));
    }

    pub(crate) fn node(&self, number: usize) -> &Node {
        self.nodes[number].as_ref().expect("the node is up")
    }

    pub(crate) fn statuses(&self, number: usize) -> BTreeMap<String, Status> {
        let shown = |view: MemberView| (format!("{}", view.info.name), view.info.status);
        self.node(number).members().into_iter().map(shown).collect()
    }

    pub(crate) fn status(&self, at: usize, of: usize) -> Option<Status> {
        self.node(at).member(&name(of)).map(|view| view.info.status)
    }

    /// Checks the status of node `of` at each of the other nodes.
    #[track_caller]
    pub(crate) fn assert_status(
        &self,
        at: impl IntoIterator<Item = usize>,
        of: usize,
        status: Option<Status>,
    ) {
        for at in at {
            assert_eq!(self.status(at, of), status, "n{of} at n{at}");
        }
    }

    /// Returns `true` if every running node lists every running node as alive.
    pub(crate) fn all_see_all(&self) -> bool {
        let running = || (0..self.nodes.len()).filter(|&number| self.nodes[number].is_some());
        running().all(|at| running().all(|of| self.status(at, of) == Some(Status::Alive)))
    }

    /// Runs the cluster until `is_done` returns `true`. Returns the time in seconds, or `None`
    /// after `limit` seconds.
    pub(crate) fn seconds_until(
        &mut self,
        limit: u32,
        is_done: impl Fn(&Self) -> bool,
    ) -> Option<u32> {
        (1..=limit).find(|_| {
            self.run(SECOND);
            is_done(self)
        })
    }

    /// Returns how many events of all nodes begin with `text`.
    pub(crate) fn count_events(&self, text: &str) -> usize {
        self.observed
            .events
            .iter()
            .filter(|it| it.text.starts_with(text))
            .count()
    }

    /// Delivers a packet from an address that is no member's.
    pub(crate) fn inject(&mut self, at: usize, bytes: &[u8]) {
        self.give(
            at,
            Stimulus::Datagram {
                from: addr(99),
                bytes,
            },
        );
    }

    /// Sends the last recorded stream to a node again, `times` times. Returns the sizes of the answers.
    pub(crate) fn replay_stream(&mut self, at: usize, times: u64) -> Vec<usize> {
        let mut newest_first = self.observed.tape.iter().rev();
        let frame = newest_first.find_map(|it| match &it.said {
            Said::Stream(frame) if it.to == at => Some(frame.clone()),
            _ => None,
        });
        let (frame, node) = (
            frame.expect("a stream"),
            self.nodes[at].as_mut().expect("it runs"),
        );
        let mut outputs = Vec::new();
        for id in (0..times).map(|number| StreamId(1_000_001 + 2 * number)) {
            for event in [
                StreamEvent::Accepted { from: addr(99) },
                StreamEvent::Bytes(&frame),
            ] {
                let (at, stimulus) = (self.now, Stimulus::Stream { id, event });
                node.handle_into(Input { at, stimulus }, &mut outputs);
            }
        }
        let size = |output: &Output| match output {
            Output::Stream {
                action: StreamAction::Write(frame),
                ..
            } => Some(frame.len()),
            _ => None,
        };
        outputs.iter().filter_map(size).collect()
    }

    /// Events of one node as text, in order.
    pub(crate) fn events(&self, number: usize) -> Vec<&str> {
        self.observed
            .events
            .iter()
            .filter(|it| it.node == number)
            .map(|it| it.text.as_str())
            .collect()
    }

    /// Runs the cluster for `duration` of virtual time.
    pub(crate) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        loop {
            let arrival = self.arrivals.keys().next().map(|&(at, _)| at);
            let deadline = self
                .nodes
                .iter()
                .enumerate()
                .filter_map(|(number, node)| Some((node.as_ref()?.next_deadline()?, number)))
                .min();
            let next = arrival.into_iter().chain(deadline.map(|(at, _)| at)).min();
            let Some(next) = next.filter(|&next| next <= end) else {
                break;
            };
            self.now = next;
            if arrival == Some(next) {
                let ((_, _), (number, arrival)) = self.arrivals.pop_first().expect("an arrival");
                self.arrive(number, arrival);
            } else if let Some((_, number)) = deadline {
                self.give(number, Stimulus::Tick);
            }
        }
        self.now = end;
    }

    fn arrive(&mut self, number: usize, arrival: Arrival) {
        match arrival {
            Arrival::Datagram { from, bytes } => self.give(
                number,
                Stimulus::Datagram {
                    from,
                    bytes: &bytes,
                },
            ),
            Arrival::Bytes { id, bytes } => {
                self.give(
                    number,
                    Stimulus::Stream {
                        id,
                        event: StreamEvent::Bytes(&bytes),
                    },
                );
            }
            Arrival::Persisted(id) => self.give(number, Stimulus::Persisted { id, result: Ok(()) }),
            Arrival::Stream { id, event } => self.give(number, Stimulus::Stream { id, event }),
        }
    }

    pub(crate) fn give(&mut self, number: usize, stimulus: Stimulus<'_>) {
        if self.nodes[number]
            .as_ref()
            .is_some_and(|it| needs_tick(it, self.now, &stimulus))
        {
            self.give(number, Stimulus::Tick);
        }
        let Some(node) = self.nodes[number].as_mut() else {
            return;
        };
        let outputs = node.handle(Input {
            at: self.now,
            stimulus,
        });
        self.handled(number, outputs);
    }

    pub(crate) fn report(&mut self, number: usize, report: Report) {
        self.give(number, Stimulus::Report(report));
    }

    fn handled(&mut self, number: usize, outputs: Vec<Output>) {
        let node = self.nodes[number].as_ref().expect("it runs");
        self.checks.after_input(node, self.now);
        for output in outputs {
            self.perform(number, output);
        }
    }

    pub(crate) fn perform(&mut self, number: usize, output: Output) {
        match output {
            Output::Datagram { to, bytes, .. } => {
                self.observed.packets += 1;
                if let Some(peer) = self
                    .reach(number, to)
                    .filter(|&peer| !self.faults.drops_datagram(number, peer, bytes.len()))
                {
                    self.record(number, peer, Said::Datagram(bytes.clone()));
                    self.send(
                        peer,
                        Arrival::Datagram {
                            from: addr(number),
                            bytes,
                        },
                    );
                } else {
                    let lost = self.observed.lost.entry(to).or_default();
                    lost.packets += 1;
                    lost.bytes += bytes.len();
                }
            }
            Output::Stream { id, action, .. } => self.stream(number, id, action),
            Output::Event(event) if is_notice(&event) => {
                self.observed.notices.push((number, *event))
            }
            Output::Event(event) => {
                if let Event::Query(query) = &*event {
                    self.observed.queries.push(QueryRecord {
                        node: number,
                        query: query.key,
                    });
                }
                self.observed.events.push(EventRecord {
                    at: self.now,
                    node: number,
                    text: show(&event),
                });
            }
            Output::Reply { id, reply } => {
                self.observed.replies.push(ReplyRecord {
                    at: self.now,
                    node: number,
                    id,
                    reply: (*reply).clone(),
                });
                self.observed.last_replies.insert((number, id.0), *reply);
            }
            Output::Log(log) => self.observed.logs.push(LogRecord {
                node: number,
                log: *log,
            }),
            Output::Persist { id, record } => {
                let name = self.node(number).config().name.clone();
                if let Persist::Snapshot { lines, replace } = *record
                    && let Some(file) = self.snapshots.get_mut(&name)
                {
                    file.truncate(if replace { 0 } else { file.len() });
                    file.extend(lines);
                    self.send(number, Arrival::Persisted(id));
                }
            }
            Output::Run { step, offer } => self.observed.runs.push(RunRecord {
                node: number,
                step,
                offer: *offer,
            }),
            Output::DatagramFromNewPort { to, bytes } => {
                let is_open = |&peer: &usize| !self.faults.drops_datagram_from_new_port(peer);
                if let Some(peer) = self.reach(number, to).filter(is_open) {
                    let from = SocketAddr::new(addr(number).ip(), 50_000);
                    self.send(peer, Arrival::Datagram { from, bytes });
                }
                self.report(number, Report::SentFromNewPort(to));
            }
            Output::Resolve { .. } | Output::Attempt { .. } | Output::Measurement(_) => (),
        }
    }

    fn stream(&mut self, number: usize, id: StreamId, action: StreamAction) {
        match action {
            StreamAction::Connect(to) => match self.reach(number, to) {
                Some(peer) if self.faults.drops_connection(peer) => (),
                Some(peer) if self.nodes[peer].is_some() => {
                    self.accepted += 1;
                    let other = StreamId(self.accepted * 2 + 1);
                    self.peers.insert((number, id), (peer, other));
                    self.peers.insert((peer, other), (number, id));
                    let from = self.faults.connection_source(number);
                    self.send(
                        peer,
                        Arrival::Stream {
                            id: other,
                            event: StreamEvent::Accepted { from },
                        },
                    );
                    self.send(
                        number,
                        Arrival::Stream {
                            id,
                            event: StreamEvent::Connected,
                        },
                    );
                }
                Some(_) => self.send_after(
                    self.faults.refusal_delay(),
                    number,
                    Arrival::Stream {
                        id,
                        event: StreamEvent::Failed(StreamError::Refused),
                    },
                ),
                None if matches!(to.ip(), IpAddr::V4(ip) if ip.octets()[..2] == [10, 8]) => {
                    self.send(
                        number,
                        Arrival::Stream {
                            id,
                            event: StreamEvent::Failed(StreamError::Refused),
                        },
                    );
                }
                // The connection attempt gets no response. The core's own timeout ends it.
                None => (),
            },
            StreamAction::Write(bytes) => {
                self.observed.full_states += u64::from(is_state(self.node(number), &bytes, id));
                if let Some(&(peer, other)) = self
                    .peers
                    .get(&(number, id))
                    .filter(|(peer, _)| !self.faults.drops_write(number, *peer, bytes.len()))
                {
                    if id.is_ours() {
                        self.record(number, peer, Said::Stream(bytes.clone()));
                    }
                    self.send(peer, Arrival::Bytes { id: other, bytes });
                }
            }
            StreamAction::Finish | StreamAction::Abort => {
                if let Some((peer, other)) = self.peers.remove(&(number, id)) {
                    self.send(
                        peer,
                        Arrival::Stream {
                            id: other,
                            event: StreamEvent::Closed,
                        },
                    );
                }
            }
        }
    }

    fn record(&mut self, from: usize, to: usize, said: Said) {
        self.observed.tape.push(Transmission { from, to, said });
    }

    fn send(&mut self, to: usize, arrival: Arrival) {
        self.send_after(LATENCY, to, arrival);
    }

    fn send_after(&mut self, delay: Duration, to: usize, arrival: Arrival) {
        self.sequence += 1;
        self.arrivals
            .insert((self.now + delay, self.sequence), (to, arrival));
    }

    fn reach(&self, from: usize, to: SocketAddr) -> Option<usize> {
        (0..self.nodes.len())
            .find(|&number| addr(number) == to)
            .filter(|&peer| !self.faults.is_cut(from, peer))
    }
}

/// Returns `true` if a node's native frame is a push/pull.
fn is_state(node: &Node, bytes: &[u8], id: StreamId) -> bool {
    let keyring = Keyring::new(node.keys().cloned().collect());
    let envelope = Envelope {
        keyring: &keyring,
        label: &node.config().label,
    };
    matches!(
        native::open_stream(&mut bytes.to_vec(), envelope, id.is_ours()),
        Ok(Some(StreamMessage::PushPull(_)))
    )
}
