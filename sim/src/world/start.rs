//! Starts the processes, and forms the cluster if the scenario starts with a joined one.

use std::time::Duration;

use villein_core::config::Wire;
use villein_core::diagnosis::{Encoding, SwimState};
use villein_core::internal::keyring::Keyring;
use villein_core::internal::wire::{
    Envelope, NodeState, PushPull, SerfState, StreamMessage, seal_stream,
};
use villein_core::{LamportTime, Stimulus, StreamEvent, Time};

use crate::check::Broken;
use crate::draw::{Draw, Purpose};
use crate::faults::Faults;
use crate::scenario::{HostId, Scenario, Start, Verb};
use crate::units::SECOND;
use crate::world::World;
use crate::world::hosts::{Agent, Hosts};
use crate::world::observer::Observer;
use crate::world::reach::memory;
use crate::world::schedule::WorldEvent;

/// Time limit for the members to agree about a new cluster, in seconds.
const FORMING_SECONDS_MAX: u64 = 120;

/// The greatest age of a cluster that starts as "joined".
const AGE_MAX: Duration = Duration::from_secs(60);

const FORMS: &str = "the cluster forms before the scenario begins";

impl World<'_> {
    /// Starts the processes, forms the cluster if the scenario asks for it, and then starts the
    /// scenario's own time. Returns `false` if the cluster does not form.
    pub(crate) fn bring_up(&mut self) -> bool {
        let hosts = self.scenario.hosts();
        for host in hosts.filter(|host| !self.scenario.nodes[host.index()].down) {
            self.schedule.push(Duration::ZERO, WorldEvent::Start(host));
        }
        let formed = self.scenario.start != Start::Joined || self.form_and_age();
        if formed {
            self.begin();
        }
        formed
    }

    /// Starts a process at the beginning, and schedules its first join if the scenario asks for
    /// one.
    pub(super) fn start_first(&mut self, host: HostId) {
        self.start(host);
        if self.scenario.start == Start::Joined {
            return;
        }
        if self.scenario.nodes[host.index()].joins_by_itself() {
            self.start_join(host);
        } else if self.scenario.start == Start::Join && self.state().first_other(host).is_some() {
            let after = self.hosts.timing().duration_below(SECOND);
            self.schedule.push(after, WorldEvent::FirstJoin(host));
        }
    }

    /// Starts the scenario's own time. From now on its network, steps and expectations apply.
    fn begin(&mut self) {
        self.schedule.begin();
        self.faults = Faults::default();
        self.hosts.begin();
        self.observe(Observer::begin);
        self.network
            .links
            .remember(self.schedule.now(), memory(self.scenario));
        self.network.begin();
        let schedule = &mut self.schedule;
        // Scheduled before the steps, so that a verdict comes before a step of the same time.
        for (index, expect) in self.scenario.expects.iter().enumerate() {
            schedule.push_at(
                schedule.true_time(expect.from),
                WorldEvent::WindowOpens(index),
            );
            schedule.push_at(
                schedule.true_time(expect.by),
                WorldEvent::ExpectCheck(index),
            );
        }
        for (index, step) in self.scenario.steps.iter().enumerate() {
            schedule.push_at(schedule.true_time(step.at), WorldEvent::Step(index));
        }
    }

    /// Introduces all processes to each other over a perfect network. Returns `false` if they do
    /// not agree in time.
    fn form(&mut self) -> bool {
        self.run_until(Time::ZERO);
        self.introduce_all();
        for second in 1..=FORMING_SECONDS_MAX {
            self.run_until(Time::ZERO + Duration::from_secs(second));
            if self.observer.violation().is_some() {
                return false;
            }
            if self.state().is_whole() && self.pending_commands.is_answered() {
                return true;
            }
        }
        let seen = match self.state().disagreement() {
            Some(disagreement) => disagreement.to_string(),
            None => "not every node knows all others".to_owned(),
        };
        self.observer
            .fail(&self.schedule, None, Broken { rule: FORMS, seen });
        false
    }

    /// Forms the cluster, and runs it for a time that depends on the seed. Otherwise its rounds of
    /// probes and push/pulls would meet the steps at the same point in every seed.
    fn form_and_age(&mut self) -> bool {
        let scenario = self.scenario;
        // Retry-joins must not use up their attempts on names that resolve from the start.
        for step in scenario.steps.iter().take_while(|it| it.at == Time::ZERO) {
            if let Verb::Dns(answers) = &step.verb {
                self.network.set_names(answers);
            }
        }
        if !self.form() {
            return false;
        }
        // The handlers get the joins before the scenario begins.
        let windows = scenario.nodes.iter().filter_map(|node| node.serf.coalesce);
        let settling = windows.map(|it| it.period).max().unwrap_or_default();
        self.run_for(settling);
        // Ageing would use up a number of attempts that depends on the seed.
        let counts_attempts = |host: HostId| {
            let retry_join = scenario.nodes[host.index()].serf.retry_join.as_ref();
            retry_join.is_some_and(|it| it.max > 0) && !self.hosts[host].has_joined
        };
        if !self.hosts.started().into_iter().any(counts_attempts) {
            self.run_for(Draw::new(self.hosts.seed(), Purpose::Age).duration_below(AGE_MAX));
        }
        let has_exited = |&host: &HostId| {
            !scenario.nodes[host.index()].down && self.hosts[host].node().is_none()
        };
        if let Some(host) = scenario.hosts().find(has_exited) {
            let seen = "it has run out of join attempts before 0s; give it a target that runs and resolves at 0s, or use start = \"apart\"".to_owned();
            self.observer
                .fail(&self.schedule, Some(host), Broken { rule: FORMS, seen });
        }
        self.observer.violation().is_none()
    }

    /// Introduces each process to all nodes. To the node it is an ordinary stream from a peer.
    fn introduce_all(&mut self) {
        let [native, memberlist] = introduction(self.scenario, &self.hosts);
        for host in self.scenario.hosts() {
            let bytes = match self.hosts[host].wire() {
                Wire::Memberlist => &memberlist,
                Wire::Native | Wire::Auto => &native,
            };
            let id = self.network.next_stream(host);
            let from = crate::scenario::addr(HostId(0));
            // The node's response is dropped, because no host has this stream.
            for event in [StreamEvent::Accepted { from }, StreamEvent::Bytes(bytes)] {
                self.input_now(host, Stimulus::Stream { id, event });
            }

            (self.tick)(Time::ZERO);
        }
    }
}

/// Returns a push/pull with the state of all nodes, in both encodings. It replaces joins one by
/// one, which would cost n² entries in as many messages.
fn introduction(scenario: &Scenario, hosts: &Hosts<'_>) -> [Box<[u8]>; 2] {
    let nodes = hosts.nodes().map(|node| NodeState {
        alive: node.alive(),
        state: SwimState::Alive,
    });
    let nodes: Vec<NodeState> = nodes.collect();
    let names = nodes.iter().map(|node| node.alive.node.clone());
    let serf = SerfState {
        statuses: names.map(|name| (name, LamportTime::default())).collect(),
        ..SerfState::default()
    };
    let state = StreamMessage::PushPull(PushPull {
        join: false,
        nodes,
        serf,
        unreadable: 0,
    });
    let keys = hosts.nodes().take(1).flat_map(Agent::keys);
    let keyring = Keyring::new(keys.cloned().collect());
    let envelope = || Envelope {
        keyring: &keyring,
        label: scenario.nodes[0].label.as_bytes(),
    };
    [Encoding::Native, Encoding::Memberlist]
        .map(|encoding| seal_stream(encoding, &state, envelope(), [0; 12], true, false))
}
