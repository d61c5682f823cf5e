//! Random scenarios, drawn from a seed. Half of them are incidents (`incident.rs`), load
//! (`load.rs`, `restarts.rs`), rollouts (`rollout.rs`), joins (`discovery.rs`), short outages
//! (`outages.rs`), key rotations (`rotations.rs`), slow links (`slow_links.rs`), past events
//! (`past_events.rs`) or crowds (`crowds.rs`).
//! Each of the others has a phase of faults and then a calm phase, in which every fault has ended and
//! the cluster must converge. Without an attacker, no node may exceed a limit (`drops.rs`).
//!
//! The result is the text of a scenario file, so a failing seed can be replayed, read and shrunk.
//!
//! The remainder of the seed chooses the kind (`ordinary_scenario`), so a suitable shard runs only one kind.
//! For example, `sim sweep --shard 21/32` runs key rotations.

use std::collections::BTreeSet;

use crate::draw::{Draw, Purpose};
use crate::scenario::DRAWN_MARK;
use crate::scenario::writer::ScenarioWriter;

mod calm;
mod crowds;
mod discovery;
mod drops;
mod faults;
mod head;
mod incident;
mod keys;
mod load;
mod moves;
mod operations;
mod outages;
mod past_events;
mod restarts;
mod rollout;
mod rotations;
mod slow_links;
mod traffic;
mod untimely;

/// Time of the first fault, in milliseconds.
const BEGIN: u64 = 5_000;

/// Longest duration of a fault that has an end of its own, in milliseconds.
const LASTS: u64 = 21_000;

/// The state of a member's process after the steps drawn so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProcessState {
    Running,
    Down,
    /// It has left the cluster but still runs.
    Out,
    /// Its name or its host has changed.
    Moved,
}

/// How the cluster forms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// The cluster is formed before the scenario begins.
    Joined,
    /// The members join the first one.
    Join,
    /// The hosts boot before their network is up: only some of them can reach each other at first.
    Islands,
}

/// The spare host. It runs nothing at first; a member can move to it, or its name is used by
/// another host.
const SPARE: &str = "z";

/// The share of the scenarios with any faults that have a large cluster, in percent. Only there are
/// member lists sampled, and does gossip miss members. One costs as much as ten others.
const LARGE_PERCENT: u64 = 3;

/// The DNS name of the seeds, for address and for SRV records.
const SEEDS: [&str; 2] = ["seeds.example", "dnssrv+seeds.example"];

/// A timing profile and the length of its calm phase.
#[derive(Clone, Copy)]
struct Profile {
    name: villein_core::Profile,
    /// Time within which all members must see another one at its new address, in milliseconds. With
    /// the profile local each member gossips a message only twice, so one of them may learn it by
    /// its next push/pull.
    moves: u64,
    /// The default timeout of a query in a small cluster, in milliseconds.
    query_timeout: u64,
    /// Time within which the cluster must converge when every fault has ended, in milliseconds.
    converges: u64,
    /// Length of the calm phase, in milliseconds. It covers the longest suspicion, a rejoin after a
    /// leave, and a few rounds of reconnects and push/pulls.
    calm: u64,
}

const PROFILES: [Profile; 3] = [
    Profile {
        name: villein_core::Profile::Lan,
        moves: 3_000,
        query_timeout: 3_200,
        converges: 32_000,
        calm: 120_000,
    },
    Profile {
        name: villein_core::Profile::Local,
        moves: 12_000,
        query_timeout: 1_600,
        converges: 30_000,
        calm: 90_000,
    },
    Profile {
        name: villein_core::Profile::Wan,
        moves: 15_000,
        query_timeout: 8_000,
        converges: 120_000,
        calm: 600_000,
    },
];

impl Profile {
    /// Returns the times for a large cluster, in which suspicions last longer, and push/pulls are
    /// half as frequent.
    const fn for_large_cluster(self) -> Self {
        Self {
            name: self.name,
            moves: self.moves + 25_000,
            query_timeout: self.query_timeout * 2,
            converges: self.converges * 2,
            calm: self.calm * 3 / 2,
        }
    }
}

/// A scenario while it is being drawn.
struct RandomScenario {
    draw: Draw,
    /// The draws for events, queries and balancers.
    traffic: Draw,
    /// The draws for tags, keys, moves, filters and large messages, and for the size of the cluster.
    operations: Draw,
    names: Vec<String>,
    processes: Vec<ProcessState>,
    /// Members that received a rejoin command. A rejoin is refused while the leave is still in
    /// progress.
    rejoined: Vec<bool>,
    encrypted: bool,
    native: bool,
    start: Start,
    /// The hosts that are retry-join targets by their first address.
    seeds: Vec<String>,
    /// `true` if nodes have retry-join targets.
    seeded: bool,
    /// `true` if nodes have snapshots.
    snapshot: bool,
    /// Reconnect timeout in milliseconds, if the scenario has a cut that lasts longer.
    forgets: Option<u64>,
    /// `true` if members that have left are forgotten before the calm phase.
    forgets_leavers: bool,
    /// The tag `forget_after` in milliseconds, if any member has it.
    forget_after: Option<u64>,
    /// `true` if a force-leave or a forged message has reported a running member as gone.
    /// Correcting that everywhere takes long.
    falsely_reported: bool,
    /// `true` if messages are forged with the cluster's key. They can stop members from
    /// reconnecting to each other.
    attacked: bool,
    /// `true` if there is a spare host that is still unused.
    spare: bool,
    /// The hosts that run a member in the calm phase.
    final_hosts: Vec<String>,
    /// The names of those members.
    final_names: Vec<String>,
    /// `true` if any host has moved.
    has_moves: bool,
    /// The hosts that are at their second address.
    at_second: BTreeSet<String>,
    /// `true` if events, queries and responses may be too large for a datagram.
    has_large_messages: bool,
    /// Number of key operations during the faults.
    key_operations: u64,
    /// `true` if the retry-join target is a DNS name.
    named: bool,
    /// Members whose process started with an empty member table, and whose join may have failed.
    started_empty: Vec<bool>,
    /// Members that the others do not try to reach again: they have left, were forced to leave, or
    /// have a new address.
    gone: Vec<bool>,
    writer: ScenarioWriter,
}

/// Returns the text of the scenario for `seed`.
pub fn scenario(seed: u64) -> String {
    if seed % 512 == 449 {
        return crowds::scenario(seed);
    }
    drops::forbid(ordinary_scenario(seed))
}

/// Odd seeds draw an incident, load, a rollout, a join, short outages, key rotations, slow links, past
/// events or an untimely message, even ones any combination of faults.
fn ordinary_scenario(seed: u64) -> String {
    if seed % 16 == 11 {
        return discovery::scenario(seed);
    }
    if seed % 16 == 3 {
        return outages::scenario(seed);
    }
    if seed % 16 == 7 {
        return load::scenario(seed);
    }
    if seed % 32 == 9 {
        return restarts::scenario(seed);
    }
    if seed % 32 == 17 {
        return slow_links::scenario(seed);
    }
    if seed % 32 == 21 {
        return rotations::scenario(seed);
    }
    if seed % 64 == 25 {
        return untimely::scenario(seed);
    }
    if seed % 32 == 5 {
        return past_events::scenario(seed);
    }
    if seed % 16 == 13 {
        return rollout::scenario(seed);
    }
    if !seed.is_multiple_of(2) {
        return incident::scenario(seed);
    }
    let mut random = RandomScenario::new(seed);
    let (head, profile) = random.head(seed);
    let length = 10_000 + random.draw.below(50_000);
    let faults = 2 + random.draw.below(11);
    let mut times: Vec<u64> = (0..faults)
        .map(|_| BEGIN + random.draw.below(length))
        .collect();
    times.sort_unstable();
    // Few scenarios have a spare host, so it is always used: here or in the calm phase.
    let moves = if random.spare && random.draw.chance(60) {
        Some(random.draw.index(times.len()))
    } else {
        None
    };
    random.move_hosts(&times);
    random.rotate_keys(&times);
    for (number, at) in times.into_iter().enumerate() {
        if moves == Some(number) {
            random.change_host(at)
        } else {
            random.fault(at)
        }
        random.traffic_around(at, number);
        random.operations_around(at, number);
        if seed % 16 == 10 && number < 2 {
            random.load_around(at, number);
        }
    }
    // A fault that starts last can still last this long.
    let end = random.long_cut(BEGIN + length + LASTS);
    let until = random.calm(end, profile);
    let run = run_section(seed, "any faults", until);
    format!("{run}{head}{}", random.writer)
}

/// Returns the beginning of the file. `until` is in milliseconds.
fn run_section(seed: u64, title: &str, until: u64) -> String {
    format!(
        "{DRAWN_MARK}, seed {seed}.\n[run]\ntitle = {title:?}\nseed = {seed}\nuntil = \"{until}ms\"\n\n"
    )
}

impl RandomScenario {
    fn new(seed: u64) -> Self {
        let mut draw = Draw::new(seed, Purpose::RandomScenario);
        // Most races need only a small cluster; a few defects need a larger one.
        let count = draw.one_of(&[3, 3, 4, 5, 5, 6, 7, 9]);
        let mut operations = Draw::new(seed, Purpose::RandomOperations);
        let names = if operations.chance(LARGE_PERCENT) {
            let more = operations.one_of(&[8, 16, 48]);
            let count = 17 + operations.below(more);
            Vec::from_iter((1..=count).map(|number| format!("n{number:02}")))
        } else {
            Vec::from_iter((0..count).map(|number| char::from(b'a' + number).to_string()))
        };
        let final_hosts = names.clone();
        let processes = vec![ProcessState::Running; names.len()];
        let no = vec![false; names.len()];
        Self {
            draw,
            traffic: Draw::new(!seed, Purpose::RandomScenario),
            has_large_messages: operations.chance(25),
            operations,
            final_names: names.clone(),
            has_moves: false,
            at_second: BTreeSet::new(),
            key_operations: 0,
            seeds: Vec::new(),
            names,
            processes,
            final_hosts,
            rejoined: no.clone(),
            started_empty: no.clone(),
            gone: no,
            encrypted: false,
            native: false,
            start: Start::Joined,
            seeded: false,
            snapshot: false,
            forgets: None,
            forgets_leavers: false,
            forget_after: None,
            falsely_reported: false,
            attacked: false,
            spare: false,
            named: false,
            writer: ScenarioWriter::default(),
        }
    }

    const fn is_large(&self) -> bool {
        self.names.len() > 16
    }

    /// Draws between one member and half of them.
    fn some(&mut self) -> Vec<String> {
        some_of(&self.names, &mut self.draw)
    }

    /// Divides the members into at most half of them and the others.
    fn sides(&mut self) -> [Vec<String>; 2] {
        let some = self.some();
        let others = others(&self.names, &some);
        [some, others]
    }

    /// Divides the members into two or more groups.
    fn groups(&mut self) -> Vec<Vec<String>> {
        let count = 2 + self.draw.index(self.names.len().min(4) - 1);
        let mut groups = vec![Vec::new(); count];
        for name in self.names.clone() {
            groups[self.draw.index(count)].push(name);
        }
        groups.retain(|group| !group.is_empty());
        if groups.len() > 1 {
            groups
        } else {
            vec![self.names[..1].to_vec(), self.names[1..].to_vec()]
        }
    }

    /// Returns the members whose process is in a state that `fits`.
    fn all(&self, fits: impl Fn(ProcessState) -> bool) -> Vec<usize> {
        let nodes = 0..self.names.len();
        nodes.filter(|&node| fits(self.processes[node])).collect()
    }

    /// Draws a member whose process is in the given state.
    fn one(&mut self, state: ProcessState) -> Option<usize> {
        let fitting = self.all(|other| other == state);
        if fitting.is_empty() {
            return None;
        }
        Some(self.draw.one_of(&fitting))
    }

    /// Draws a running member to stop, if two others keep running.
    fn victim(&mut self) -> Option<usize> {
        let running = self.all(|state| state == ProcessState::Running);
        if running.len() < 3 {
            return None;
        }
        Some(self.draw.one_of(&running))
    }
}

/// Draws between one of the names and half of them.
fn some_of(names: &[String], draw: &mut Draw) -> Vec<String> {
    let count = 1 + draw.index(names.len() / 2);
    let mut names = names.to_vec();
    for place in 0..count {
        let other = place + draw.index(names.len() - place);
        names.swap(place, other);
    }
    names.truncate(count);
    names.sort_unstable();
    names
}

/// Returns all names except `some`.
fn others(all: &[String], some: &[String]) -> Vec<String> {
    let others = all.iter().filter(|name| !some.contains(name));
    others.cloned().collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use villein_testing::repetitions;

    use super::*;
    use crate::scenario::{Block, HostFault, Lasting, Link, Scenario, Verb};
    use crate::units::{Chance, Delay};

    #[test]
    fn seeds_draw_scenarios_that_can_be_played() {
        for seed in repetitions(30, 0..1_000) {
            let text = scenario(seed);
            let read = Scenario::parse("random.toml", &text);
            assert!(
                read.is_ok(),
                "seed {seed}: {}\n{text}",
                read.expect_err("an error")
            );
        }
    }

    #[test]
    fn the_calm_phase_ends_all_faults_of_links() {
        let chance = Chance(1);
        let worst = Link {
            delay: Delay::Fixed(Duration::ZERO),
            loss: chance,
            duplicate: chance,
            reorder: chance,
            reorder_delay: Delay::Fixed(Duration::ZERO),
            corrupt: chance,
            truncate: chance,
            mtu: Some(1),
            clog: Duration::from_nanos(1),
            block: Block::Streams,
            stateful: crate::scenario::Stateful::No,
            refuse: chance,
            reset: chance,
        };
        let read = Scenario::parse("random.toml", &scenario(8)).expect("it can be played");
        let mut rules = read.steps.iter().filter_map(|step| {
            if let Verb::Link(rule) = &step.verb {
                Some(rule)
            } else {
                None
            }
        });
        let mut link = worst;
        rules
            .next_back()
            .expect("the calm phase changes the links")
            .apply(&mut link);
        assert_eq!(
            (worst.faults().len(), link.faults().len()),
            (10, 0),
            "{link:?}"
        );
    }

    #[test]
    fn the_calm_phase_ends_all_faults_of_nodes() {
        for seed in repetitions(15, (0..400).step_by(2)) {
            let read = Scenario::parse("random.toml", &scenario(seed)).expect("it can be played");
            let mut open = BTreeSet::new();
            for Lasting {
                fault,
                nodes,
                begins,
            } in read.steps.iter().filter_map(|step| step.verb.lasting())
            {
                let faults = nodes.iter().map(|node| (fault, *node));
                if begins.is_some() {
                    open.extend(faults);
                } else {
                    faults.for_each(|fault| _ = open.remove(&fault));
                }
            }
            // A host stays down if another one runs its member.
            open.retain(|(fault, _)| *fault != HostFault::Down);
            assert!(open.is_empty(), "seed {seed}: {open:?}");
        }
    }

    #[test]
    fn a_seed_draws_one_scenario_and_another_seed_another() {
        assert_eq!(scenario(7), scenario(7));
        assert_ne!(scenario(7), scenario(8));
    }
}
