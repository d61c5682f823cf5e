#![doc = include_str!("../../TESTING.md")]

// The text above is the users' guide. This module is a second driver: `process.rs` drives one node,
// `network.rs` and `hosts.rs` connect the nodes, `world.rs` steps through their events, and
// `scheduler.rs` stands in for threads. It does not use the simulator in `sim/`, which would add its
// dependencies to the tests of programs. `runtime-mio/tests/api/agent.rs` runs on both drivers.

mod hosts;
mod network;
mod process;
mod scheduler;
mod timeline;
mod world;

use std::fmt;
use std::mem;
use std::sync::{Arc, Weak};
use std::time::Duration;

use villein_core::Time;
use villein_core::internal::go::duration::GoDuration;

use self::hosts::HostId;
use self::process::{LogLine, Process};
use self::scheduler::Scheduler;
use self::world::World;
use crate::agent::feed::feed;
use crate::agent::{Agent, Builder, Error};
use crate::driver::controls::Simulation;

/// Agents on a simulated network and clock. The same seed and calls give the same run on every
/// system. All clones are the same cluster. The [module](self) has a guide.
///
/// # Panics
/// The methods for faults panic if a host has never been started.
#[derive(Clone)]
pub struct Cluster(Arc<Scheduler>);

impl Cluster {
    /// Creates a network without hosts. Packets take 0.2 ms, and none is lost.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Scheduler::new(seed)))
    }

    /// Starts an agent on the host with its name, which others can use in [`Builder::join`].
    ///
    /// A repeated name is a restart: it kills the host's previous agent, even one that is still
    /// leaving, and keeps the host's address, snapshot and cuts.
    ///
    /// # Errors
    /// Fails as [`Builder::start`] does, and if the builder asks for a recording.
    pub fn start(&self, builder: Builder) -> Result<Agent, Error> {
        self.start_on(&builder.name.clone(), builder)
    }

    /// Same as [`Cluster::start`], on a host with another name than the agent's. This is for a member
    /// that moves to a new address, or for two agents with one name.
    ///
    /// # Errors
    /// Same as [`Cluster::start`].
    pub fn start_on(&self, host: &str, mut builder: Builder) -> Result<Agent, Error> {
        #[cfg(feature = "record")]
        if builder.record.is_some() {
            let problem = "a simulated agent cannot record. Its seed already repeats the run";
            return Err(Error::Start(problem.into()));
        }
        let simulation: Weak<dyn Simulation> = Arc::<Scheduler>::downgrade(&self.0);
        let mut log = None;
        if let Some(on_line) = builder.take_log() {
            let (sender, lines) = feed::<LogLine>(Some(simulation.clone()), None);
            self.0
                .spawn(lines.into_task(move |line| on_line.call(line.level, &line.text)));
            log = Some(sender);
        }
        self.0.settle().world.start(host, builder, log, simulation)
    }

    /// Advances the cluster, for tests without an async runtime.
    pub fn run_for(&self, duration: Duration) {
        self.0.run_for(duration);
    }

    /// Advances the cluster along with the clock of an async runtime, until the future is dropped.
    /// Spawn it once, on a runtime with one thread and a paused clock:
    /// `tokio::spawn(cluster.clone().drive(tokio::time::sleep))`.
    ///
    /// Requests and faults take effect at its next step. That is up to 1 ms after the service has
    /// received something, otherwise up to 10 ms, and up to 100 ms after five quiet minutes.
    ///
    /// # Panics
    /// Panics if the cluster is driven already. If a function of [`Agent::on_query`] or
    /// [`Builder::log`] panics, all agents end, and the test's next call to the cluster panics too.
    pub async fn drive<F: Future>(self, mut sleep: impl FnMut(Duration) -> F) {
        let was_driven = mem::replace(&mut self.0.settle().is_driven, true);
        assert!(
            !was_driven,
            "this cluster is driven already: spawn `drive` only once"
        );
        let _driving = Driving(&self.0);
        loop {
            self.run_for(Duration::ZERO);
            sleep(self.0.plan_sleep()).await;
        }
    }

    /// Blocks all traffic between two groups of hosts. Other hosts still reach both, and relay
    /// gossip between them.
    #[track_caller]
    pub fn cut(&self, one: &[&str], other: &[&str]) {
        let world = &mut self.0.settle().world;
        block(world, one, other);
        block(world, other, one);
        world.record(format!("cut {} | {}", one.join(","), other.join(",")));
    }

    /// Blocks the packets in one direction. TCP then fails in both.
    #[track_caller]
    pub fn cut_one_way(&self, from: &[&str], to: &[&str]) {
        let world = &mut self.0.settle().world;
        block(world, from, to);
        world.record(format!("cut {} -> {}", from.join(","), to.join(",")));
    }

    /// Ends all cuts. Loss and delay stay as they are.
    pub fn heal(&self) {
        let world = &mut self.0.settle().world;
        world.env.network.heal();
        world.record("heal all".into());
    }

    /// Returns `false` if a cut blocks the packets from one host to another. A fake of your service's
    /// own channel can ask this, in both directions if it stands for TCP. A crash is no cut.
    #[track_caller]
    pub fn can_reach(&self, from: &str, to: &str) -> bool {
        let network = &self.0.settle().world.env.network;
        !network.is_cut(network.hosts.id(from), network.hosts.id(to))
    }

    /// Drops each packet with this probability. TCP retransmits after 200 ms, 400 ms and so on.
    ///
    /// # Panics
    /// Panics unless the probability is between 0 and 1.
    #[track_caller]
    pub fn loss(&self, probability: f64) {
        assert!(
            (0.0..=1.0).contains(&probability),
            "a loss of {probability} is not between 0 and 1: write 0.05 for 5%"
        );
        let world = &mut self.0.settle().world;
        world.env.network.loss = probability;
        let percent = (probability * 1e8).round() / 1e6;
        world.record(format!("link all -> all: loss {percent}%"));
    }

    /// Delays each packet by a random time from `min` to `max`, so datagrams can be reordered.
    ///
    /// # Panics
    /// Panics if `min` is greater than `max`, or if `max` is zero, with which two agents that keep
    /// answering each other would stop the clock.
    #[track_caller]
    pub fn delay(&self, min: Duration, max: Duration) {
        assert!(
            min <= max,
            "the minimum delay {min:?} is above the maximum {max:?}"
        );
        assert!(
            !max.is_zero(),
            "packets need a delay: the default is 200 µs"
        );
        let world = &mut self.0.settle().world;
        world.env.network.delay = min..=max;
        let range = if min == max {
            GoDuration(min).to_string()
        } else {
            format!("{}..{}", GoDuration(min), GoDuration(max))
        };
        world.record(format!("link all -> all: delay {range}"));
    }

    /// Kills the agent of a host, which then refuses connections. The agent's feeds end, and its
    /// requests fail with [`Error::Ended`]. [`Cluster::start`] restarts it.
    #[track_caller]
    pub fn crash(&self, host: &str) {
        self.fault("crash", host, World::kill);
    }

    /// Freezes the agent of a host, as SIGSTOP does. Packets for it and its requests wait for
    /// [`Cluster::resume`]. Calls that only read, such as [`Agent::members`], return its frozen view.
    #[track_caller]
    pub fn pause(&self, host: &str) {
        self.fault("pause", host, |world, id| {
            world.with_process(id, |it, _| it.pause())
        });
    }

    /// Ends a pause.
    #[track_caller]
    pub fn resume(&self, host: &str) {
        self.fault("resume", host, |world, id| {
            world.with_process(id, Process::resume)
        });
    }

    /// Returns the simulated time since [`Cluster::new`].
    pub fn elapsed(&self) -> Duration {
        self.0.settle().world.env.now.since(Time::ZERO)
    }

    /// Returns the starts, faults and membership changes so far, for a snapshot test. A line such as
    /// `15.86s  a,b: c failed` names the hosts that saw the change, and then the member.
    pub fn timeline(&self) -> String {
        self.0.settle().world.env.timeline.to_string()
    }

    #[track_caller]
    fn fault(&self, verb: &str, host: &str, apply: fn(&mut World, HostId)) {
        let world = &mut self.0.settle().world;
        let id = world.env.network.hosts.id(host);
        world.record(format!("{verb} {host}"));
        apply(world, id);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.0.repeat_panic();
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster")
            .field("seed", &self.0.seed)
            .finish_non_exhaustive()
    }
}

#[track_caller]
fn block(world: &mut World, senders: &[&str], receivers: &[&str]) {
    assert!(
        !senders.is_empty() && !receivers.is_empty(),
        "a cut needs a host on each side"
    );
    let network = &mut world.env.network;
    for from in senders {
        for to in receivers {
            assert!(from != to, "host {from:?} is on both sides of the cut");
            network.cut(network.hosts.id(from), network.hosts.id(to));
        }
    }
}

/// Allows another call of `drive` when it is dropped.
struct Driving<'a>(&'a Scheduler);

impl Drop for Driving<'_> {
    fn drop(&mut self) {
        self.0.stop_driving();
    }
}
