//! Test harness: a cluster on a simulated network with one virtual clock, and a single node whose
//! input comes from the test.

mod cluster;
mod faults;
mod messages;
mod observed;
mod single_node;

use std::net::{IpAddr, Ipv4Addr};

use villein_core::MemberView;
use villein_core::internal::wire::native;

use super::*;

pub(crate) use cluster::*;
use faults::Faults;
pub(crate) use messages::*;
pub(crate) use observed::*;
pub(crate) use single_node::*;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MILLISECOND: Duration = Duration::from_millis(1);

/// The envelope of nodes without keys and label.
pub(crate) const OPEN: Envelope<'static> = Envelope {
    keyring: &Keyring::empty(),
    label: &[],
};

pub(crate) const ACTIVITIES: [Activity; Activity::COUNT] = [
    Activity::Probe,
    Activity::Gossip,
    Activity::PushPull,
    Activity::Receiver,
    Activity::Nack,
    Activity::Stream,
    Activity::Serf,
    Activity::Upkeep,
];

/// Returns the address of node `number`.
pub(crate) fn addr(number: usize) -> SocketAddr {
    let number = u16::try_from(number).expect("a small cluster");
    SocketAddr::from((
        Ipv4Addr::new(10, 0, (number >> 8) as u8, number as u8),
        7946,
    ))
}

/// Returns the name of node `number`.
pub(crate) fn name(number: usize) -> Name {
    Name::from(format!("n{number}").as_str())
}

/// Returns the configuration of node `number`, which uses only the native encoding.
pub(crate) fn config(number: usize, profile: Profile) -> Config {
    Config {
        simulation: true,
        wire: Wire::Native,
        ..Config::new(name(number), GossipAddr::from(addr(number)), profile)
    }
}

/// Returns a key of 16, 24 or 32 bytes.
pub(crate) fn key(bytes: &[u8]) -> Key {
    Key::new(bytes).expect("a key's length")
}

/// Checks the invariants of nodes. A check visits every member and every event, so nodes with
/// hundreds of members are checked less often. So are those of a long test, unless the run is thorough.
#[derive(Default)]
struct Checks {
    /// Number of inputs until the next check.
    skip: usize,
    /// Number of checks so far.
    done: usize,
}

impl Checks {
    fn after_input(&mut self, node: &Node, now: Time) {
        if self.skip > 0 {
            self.skip -= 1;
            return;
        }
        node.check()
            .unwrap_or_else(|violation| panic!("{} at {now}: {violation}", node.config().name));
        self.done += 1;
        let at_least = if is_thorough() || self.done < 1_000 {
            0
        } else {
            30
        };
        self.skip = node.entries().saturating_sub(50).max(at_least);
    }
}

/// Returns `true` if timers are due before an input that has not waited.
fn needs_tick(node: &Node, now: Time, stimulus: &Stimulus<'_>) -> bool {
    !matches!(stimulus, Stimulus::Tick | Stimulus::Command { .. })
        && node.next_deadline().is_some_and(|at| at <= now)
}

/// Formats an event as one line.
pub(crate) fn show(event: &Event) -> String {
    match event {
        Event::Members { kind, members } => {
            let names: Vec<String> = members
                .iter()
                .map(|member| format!("{}", member.name))
                .collect();
            format!("{kind} {}", names.join(","))
        }
        Event::User(event) => {
            let (name, payload) = (
                String::from_utf8_lossy(&event.name),
                String::from_utf8_lossy(&event.payload),
            );
            format!("user {} {name} {payload}", event.ltime)
        }
        Event::Query(query) => format!(
            "query {} {}",
            query.key.ltime,
            String::from_utf8_lossy(&query.name)
        ),
        Event::Shutdown(reason) => format!("shutdown {reason:?}"),
        notice => format!("{notice:?}"),
    }
}

/// Returns `true` for the events that no handler gets.
pub(crate) const fn is_notice(event: &Event) -> bool {
    matches!(
        event,
        Event::Missed(_) | Event::Contact(_) | Event::DeclaredFailed | Event::InheritedReaped(_)
    )
}

pub(crate) fn with_snapshot(config: &mut Config) {
    config.serf.snapshot = Some(SnapshotConfig {
        rejoin_after_leave: false,
    });
}
