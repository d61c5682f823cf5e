//! Programs that embed agents.

#![allow(clippy::disallowed_methods, reason = "tests may wait")]

mod agent;
mod banner;
mod cluster;
mod errors;
mod examples;
mod integration;
mod original;

use std::time::Duration;

use villein::testing::Cluster;
use villein::{Agent, Builder, Error, Feed, Profile, Status};

/// The driver of a test's agents.
enum Net {
    Real,
    Simulated(Cluster),
}

/// Declares two tests for each function that takes a [`Net`].
macro_rules! on_both_drivers {
    ($($name:ident,)*) => {
        mod real {
            $(#[test] fn $name() { super::$name(&crate::Net::Real) })*
        }
        mod simulated {
            $(#[test] fn $name() { super::$name(&crate::Net::Simulated(crate::Cluster::new(1))) })*
        }
    };
}
use on_both_drivers;

impl Net {
    fn start(&self, builder: Builder) -> Result<Agent, Error> {
        match self {
            Self::Real => builder.start(),
            Self::Simulated(cluster) => cluster.start(builder),
        }
    }

    /// Returns two agents of one cluster, `a` and `b`.
    fn pair(&self, change: impl Fn(Builder) -> Builder) -> [Agent; 2] {
        let a = self.start(change(agent("a"))).expect("starts");
        let b = self
            .start(change(agent("b")).join([a.addr()]))
            .expect("starts");
        b.joined(secs(10)).wait().expect("a answers");
        assert_eq!([&a, &b].map(|agent| agent.members().len()), [2, 2]);
        [a, b]
    }

    /// Drops an agent and waits for its end, as the drop of a real one does by itself.
    fn drop(&self, agent: Agent) {
        let events = agent.events();
        drop(agent);
        if let Self::Simulated(cluster) = self {
            events.into_iter().for_each(drop);
            cluster.run_for(Duration::ZERO);
        }
    }

    #[track_caller]
    fn wait_until(&self, mut holds: impl FnMut() -> bool) {
        let Self::Simulated(cluster) = self else {
            return villein_testing::wait_until(holds);
        };
        while !holds() {
            assert!(
                cluster.elapsed() < secs(300),
                "the condition does not become true"
            );
            cluster.run_for(secs(1) / 20);
        }
    }
}

fn agent(name: &str) -> Builder {
    Agent::builder(name)
        .bind("127.0.0.1:0")
        .profile(Profile::Local)
}

fn status(agent: &Agent, name: &str) -> Option<Status> {
    let found = agent.members().into_iter().find(|it| it.name == name);
    found.map(|it| it.status)
}

/// Returns the items that are waiting.
fn drain<T>(feed: &mut Feed<T>) -> Vec<T> {
    std::iter::from_fn(|| feed.wait_for(Duration::ZERO)).collect()
}

const fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}
