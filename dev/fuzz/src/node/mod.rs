//! The random driver of the core's whole interface: a cluster in which the bytes decide what happens.
//!
//! libFuzzer supplies the bytes, or a seed in the tests. Chance alone would never complete an exchange
//! of several messages, so hostile steps alternate with healthy periods.
//!
//! | File | Job |
//! |---|---|
//! | `mod.rs` | Chooses the steps |
//! | `world.rs` | The clock and the network |
//! | `host.rs` | One node, and the checks of the driver's contract |
//! | `operator.rs` | Settings, commands and reports |
//! | `forge.rs` | Messages that no node has sent |
//! | `tamper.rs` | Changes to messages that a node has sent |

mod forge;
mod host;
mod operator;
mod tamper;
mod world;

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use villein_core::diagnosis::Encoding;
use villein_core::error::WireError;
use villein_core::internal::wire::seal_stream;
use villein_core::{
    Activity, Command, Name, PersistError, PersistId, ResolveError, ResolveId, Stimulus,
    StreamError, StreamEvent, StreamId,
};

use crate::pick::Pick;
use world::{Arrival, World};

const NODES: usize = 5;
/// Maximum number of steps for one input.
const STEPS_MAX: usize = 500;
const NONCE: [u8; 12] = [9; 12];
const ACTIVITIES: [Activity; 7] = [
    Activity::Probe,
    Activity::Gossip,
    Activity::PushPull,
    Activity::Receiver,
    Activity::Nack,
    Activity::Stream,
    Activity::Serf,
];

pub(crate) fn run(bytes: &[u8]) {
    history(bytes);
}

/// Runs a cluster as the bytes decide. Returns the kinds of commands, reports, messages and outputs
/// that have occurred, so that a test notices if the driver no longer reaches one.
///
/// # Panics
/// If it finds a defect.
pub fn history(bytes: &[u8]) -> BTreeSet<String> {
    let pick = &mut Pick::new(bytes);
    let mut world = World::new(operator::settings(pick));
    if !pick.one_in(8) {
        for number in 1..NODES {
            let targets = vec![addr(0).to_string().as_str().into()];
            world.command(
                number,
                Command::Join {
                    targets,
                    replay: false,
                },
            );
            world.run_healthy(Duration::from_millis(200), |_, _| true);
        }
    }
    for _ in 0..STEPS_MAX {
        if pick.is_done() {
            break;
        }
        step(&mut world, pick);
    }
    world.finish()
}

fn addr(number: usize) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::new(127, 0, 0, number as u8), 7946))
}

fn name(number: usize) -> Name {
    Name::from(format!("n{number}").as_str())
}

fn step(world: &mut World, pick: &mut Pick<'_>) {
    let to = pick.below(NODES);
    let millis = |pick: &mut Pick<'_>, unit| Duration::from_millis(unit) * pick.byte().into();
    match pick.below(32) {
        0..4 => (0..=pick.below(8)).for_each(|_| _ = world.deliver_next()),
        4 | 5 => world.run_healthy(millis(pick, 4), |_, _| true),
        // One host gets no datagrams.
        6 => world.run_healthy(millis(pick, 12), |host, arrival| {
            host != to || !matches!(arrival, Arrival::Datagram(..))
        }),
        7 => world.pass(millis(pick, 2)),
        // All processes are frozen, so that their timers fire late.
        8 if pick.one_in(4) => {
            let unit = pick.one_of(&[1, 30, 300, 15_000]);
            world.now = world.now + millis(pick, unit);
        }
        8..13 => deliver_changed(world, pick),
        13 => {
            let delayed = world.arrivals.pop_front().filter(|_| pick.coin());
            world.arrivals.extend(delayed);
        }
        14..17 => deliver_forged(world, to, pick),
        17..23 => {
            let command = operator::command(&world.hosts[to], pick);
            world.command(to, command);
        }
        23..27 => {
            let report = operator::report(&world.hosts[to], pick);
            world.report(to, report);
        }
        27..31 => {
            let stimulus = driver_input(&world.hosts[to], pick);
            world.give(to, stimulus);
        }
        _ if pick.coin() => world.restart(to),
        _ => world.hosts[to].restore(),
    }
}

/// Delivers the next packet with a change. In half of the cases the unchanged packet comes first.
fn deliver_changed(world: &mut World, pick: &mut Pick<'_>) {
    let Some((to, arrival)) = world.arrivals.pop_front() else {
        return;
    };
    let changed =
        world.hosts[to].with_envelope(|envelope| tamper::changed(&arrival, envelope, pick));
    if pick.coin() || changed.is_none() {
        world.deliver(to, &arrival);
    }
    if let Some(changed) = changed {
        world.deliver(to, &changed);
    }
}

fn deliver_forged(world: &mut World, to: usize, pick: &mut Pick<'_>) {
    let from = addr(pick.below(NODES + 1));
    let encoding = pick.one_of(&[Encoding::Native, Encoding::Memberlist]);
    let arrival = if pick.one_in(3) {
        let id = pick.among(&world.hosts[to].streams).unwrap_or_else(|| {
            let id = world.new_stream();
            world.deliver(to, &Arrival::Stream(id, StreamEvent::Accepted { from }));
            id
        });
        let message = forge::stream_message(pick);
        let bytes = world.hosts[to].with_envelope(|envelope| {
            seal_stream(
                encoding,
                &message,
                envelope,
                NONCE,
                !id.is_ours(),
                pick.coin(),
            )
        });
        Arrival::Bytes(id, bytes)
    } else {
        let messages = pick.list(4, forge::message);
        let bytes = world.hosts[to]
            .with_envelope(|envelope| tamper::packet(&messages, encoding, envelope, pick));
        Arrival::Datagram(from, bytes)
    };
    world.deliver(to, &arrival);
}

/// Returns an input that comes from the operating system. Its id may be one that the node does not know.
fn driver_input<'a>(host: &host::Host, pick: &mut Pick<'a>) -> Stimulus<'a> {
    let (peer, activity) = (addr(pick.below(NODES + 1)), pick.one_of(&ACTIVITIES));
    match pick.below(14) {
        0 => Stimulus::SendFailed { to: peer, activity },
        1 => Stimulus::Stalled { activity },
        2 => Stimulus::Resumed { activity },
        3 => Stimulus::Entropy {
            bytes: [pick.byte(); 32],
        },
        12 => Stimulus::Suspended {
            length: pick.one_of(&[Duration::from_secs(60), Duration::MAX]),
            entropy: [pick.byte(); 32],
        },
        13 => Stimulus::Stream {
            id: pick.among(&host.streams).unwrap_or(StreamId(0)),
            event: StreamEvent::Sent(pick.one_of(&[0, 10_000, usize::MAX])),
        },
        4 => Stimulus::Datagram {
            from: peer,
            bytes: pick.short(),
        },
        5 => Stimulus::Unusable {
            from: peer,
            error: WireError::Truncated,
        },
        6 | 7 => {
            let found = pick.list(2, |pick| addr(pick.below(NODES + 1)));
            Stimulus::Resolved {
                id: pick.among(&host.lookups).unwrap_or(ResolveId(u64::MAX)),
                result: pick
                    .coin()
                    .then(|| found.into())
                    .ok_or_else(|| ResolveError("no such host".into())),
            }
        }
        8 | 9 => Stimulus::Persisted {
            id: pick.among(&host.writes).unwrap_or(PersistId(u64::MAX)),
            result: pick.coin().ok_or_else(|| PersistError("disk full".into())),
        },
        _ => Stimulus::Stream {
            id: pick.among(&host.streams).unwrap_or(StreamId(0)),
            event: pick.one_of(&[
                StreamEvent::Connected,
                StreamEvent::Closed,
                StreamEvent::Failed(StreamError::Refused),
                StreamEvent::Failed(StreamError::Reset),
            ]),
        },
    }
}
