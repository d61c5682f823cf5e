//! `villein-peer NODES` runs the partition of `scenarios/heal-1k.toml` with foca in a minimal event
//! loop, and prints the number of delivered packets.

use std::collections::BTreeMap;
use std::error::Error;
use std::num::NonZeroU32;
use std::time::Duration;

use foca::{Config, Foca, Identity, Member, Notification, PostcardCodec, Runtime, Timer};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

const CUT: Duration = Duration::from_secs(10);
const HEAL: Duration = Duration::from_secs(70);
const END: Duration = Duration::from_secs(300);

/// A member that was declared down returns with the next generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Id {
    host: usize,
    generation: u32,
}

impl Identity for Id {
    type Addr = usize;

    fn renew(&self) -> Option<Self> {
        let generation = self.generation + 1;
        Some(Self {
            generation,
            ..*self
        })
    }

    fn addr(&self) -> usize {
        self.host
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        self.generation > other.generation
    }
}

enum Event {
    Packet(Vec<u8>),
    Timer(Timer<Id>),
}

struct Network {
    half: usize,
    now: Duration,
    /// The host whose node is being called.
    host: usize,
    /// The events with their hosts, by their time and number.
    queue: BTreeMap<(Duration, u64), (usize, Event)>,
    pushed: u64,
    random: ChaCha8Rng,
}

impl Network {
    fn push(&mut self, after: Duration, host: usize, event: Event) {
        self.pushed += 1;
        self.queue
            .insert((self.now + after, self.pushed), (host, event));
    }
}

impl Runtime<Id> for Network {
    fn notify(&mut self, _: Notification<'_, Id>) {}

    fn send_to(&mut self, to: Id, data: &[u8]) {
        let is_across = (self.host < self.half) != (to.host < self.half);
        if !(is_across && (CUT..HEAL).contains(&self.now)) {
            let delay = Duration::from_micros(200 + self.random.next_u64() % 1_800);
            self.push(delay, to.host, Event::Packet(data.into()));
        }
    }

    fn submit_after(&mut self, timer: Timer<Id>, after: Duration) {
        self.push(after, self.host, Event::Timer(timer));
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let size: NonZeroU32 = std::env::args()
        .nth(1)
        .ok_or("usage: villein-peer NODES")?
        .parse()?;
    let count = size.get() as usize;
    let mut network = Network {
        half: count / 2,
        now: Duration::ZERO,
        host: 0,
        queue: BTreeMap::new(),
        pushed: 0,
        random: ChaCha8Rng::seed_from_u64(1),
    };
    let ids = (0..count).map(|host| Id {
        host,
        generation: 0,
    });
    let mut nodes = Vec::new();
    for id in ids.clone() {
        let random = ChaCha8Rng::from_rng(&mut network.random);
        let mut node = Foca::new(id, Config::new_lan(size), random, PostcardCodec);
        (network.host, network.now) = (id.host, Duration::from_secs(id.host as u64) / size.get());
        node.apply_many(ids.clone().map(Member::alive), false, &mut network)?;
        nodes.push(node);
    }
    let mut delivered = 0_u64;
    for (until, wanted) in [(HEAL, count / 2), (END, count)] {
        while let Some(next) = network.queue.first_entry().filter(|it| it.key().0 < until) {
            let ((now, _), (host, event)) = next.remove_entry();
            (network.now, network.host) = (now, host);
            delivered += u64::from(matches!(event, Event::Packet(_)));
            // foca also returns errors for messages to an earlier generation.
            _ = match event {
                Event::Packet(data) => nodes[host].handle_data(&data, &mut network),
                Event::Timer(timer) => nodes[host].handle_timer(timer, &mut network),
            };
        }
        let wrong = nodes
            .iter()
            .filter(|it| it.num_members() + 1 != wanted)
            .count();
        if wrong > 0 {
            eprintln!("foca: at {until:?}, {wrong} nodes do not list {wanted} members");
        }
    }
    println!("{delivered}");
    Ok(())
}
