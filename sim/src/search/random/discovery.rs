//! Random scenarios for `sim sweep` in which new agents find a running cluster by retry-join.
//!
//! The *old* members have formed a cluster, and have handled an event, before the *new* ones start.
//! Each scenario puts one obstacle between the two. The new agents must join within a time that
//! follows from the obstacle, skip the old event, and handle the events that are sent after their
//! first contact.

use crate::draw::{Draw, Purpose};
use crate::scenario::writer::ScenarioWriter;

/// The name that lists the seeds, as address records, as SRV records, and as the label of a command.
const NAMES: [&str; 3] = [
    "seeds.example",
    "dnssrv+seeds.example",
    "exec=seeds.example",
];

/// The address of the TCP load balancer in front of the first old member.
const BALANCER: &str = "10.8.0.1";

/// The time at which the new agents start. Like all times here, it is in milliseconds.
const START: u64 = 20_000;

/// Time for a join with an address that answers, or that is the first one to be dialed.
const JOINS: u64 = 2_000;

/// Time that the dial of a dead address takes, with the lookup before it.
const DEAD_DIAL: u64 = 4_100;

/// Time after which no agent contacts an address that its name has dropped
/// (`serf/contacts/mod.rs` in the core). Most of it is the timeout of a dial that has begun before.
const STRANGER_WINDOW: u64 = 11_000;

/// Time for news to reach every member, even if only push/pulls can carry it.
const SETTLES: u64 = 100_000;

struct Discovery {
    draw: Draw,
    old: Vec<String>,
    new: Vec<String>,
    /// Further nodes, which begin outside the cluster.
    others: Vec<String>,
    /// One of [`NAMES`].
    name: &'static str,
    /// The retry-join targets of the new agents.
    targets: Vec<String>,
    /// The `[[node]]` and `[[link]]` sections of the obstacle.
    sections: String,
    writer: ScenarioWriter,
}

/// Adds an obstacle. Returns the time by which the new agents must have joined.
type Obstacle = fn(&mut Discovery) -> u64;

const OBSTACLES: [(&str, Obstacle); 10] = [
    ("dead seeds", Discovery::dead_seeds),
    ("dead seeds without UDP", Discovery::dead_seeds_without_udp),
    ("changing answers", Discovery::changing_answers),
    (
        "changing answers without UDP",
        Discovery::changing_answers_without_udp,
    ),
    ("a name that fails at first", Discovery::failing_name),
    ("names that hang", Discovery::hanging_names),
    ("a seed and a balancer", Discovery::seed_and_balancer),
    ("a stranger at a dropped address", Discovery::stranger),
    ("a move during the join", Discovery::move_during_join),
    ("a new site with a slow name", Discovery::new_site),
];

/// Returns the text of the scenario for `seed`.
pub(super) fn scenario(seed: u64) -> String {
    let mut discovery = Discovery::new(seed);
    let (title, obstacle) = discovery.draw.one_of(&OBSTACLES);
    let joined_by = obstacle(&mut discovery);
    discovery.start_and_expect(joined_by);
    let run = super::run_section(seed, title, joined_by + SETTLES);
    let head = discovery.head();
    format!("{run}{head}{}{}", discovery.sections, discovery.writer)
}

impl Discovery {
    fn new(seed: u64) -> Self {
        let mut draw = Draw::new(seed, Purpose::RandomScenario);
        let name = draw.one_of(&NAMES);
        Self {
            old: numbered("old", draw.one_of(&[2, 3, 4, 8])),
            new: numbered("new", draw.one_of(&[1, 1, 2, 3])),
            others: Vec::new(),
            draw,
            name,
            targets: vec![name.to_owned()],
            sections: String::new(),
            writer: ScenarioWriter::default(),
        }
    }

    fn head(&mut self) -> String {
        let nodes = [&self.old[..], &self.new, &self.others].concat();
        let interval = self.draw.one_of(&["5s", "30s"]);
        let delay = self.draw.one_of(&["0.2ms", "1ms..5ms", "5ms..20ms"]);
        let Self { new, targets, .. } = self;
        format!(
            "[cluster]\nnodes = {nodes:?}\nstart = \"apart\"\nwire = \"auto\"\n\
            \n[[node]]\nname = {new:?}\ndown = true\n\
            retry_join = {{ targets = {targets:?}, interval = {interval:?} }}\n\
            \n[[link]]\ndelay = {delay:?}\n"
        )
    }

    /// Adds the steps and expectations that all obstacles share.
    fn start_and_expect(&mut self, joined_by: u64) {
        self.writer
            .with(0, "join", &self.old[1..], "targets = [\"old1\"]");
        self.send(5_000, "old1", "before", 0);
        self.writer.on(START, "restart", &self.new);
        let sees = format!("at = {:?}\nsees = {{ old1 = \"alive\" }}", self.new);
        self.writer.expect_by(joined_by, &sees);
        self.send(joined_by, "old1", "after", 1);
        self.writer.expect("delivered = true");
    }

    /// Sends an event that each new agent must handle `count` times.
    fn send(&mut self, at: u64, sender: &str, name: &str, count: u64) {
        self.writer.with(
            at,
            "event",
            [sender],
            &format!("name = {name:?}, coalesce = false"),
        );
        self.writer.expect_event(&self.new, name, count);
    }

    /// Draws between two and `most` addresses that no host has.
    fn dead(&mut self, most: u64) -> Vec<String> {
        numbered("10.9.0.", 2 + self.draw.below(most - 1))
    }

    /// Lets the name list these addresses, in random order.
    fn publish(&mut self, at: u64, mut addresses: Vec<String>) {
        self.draw.shuffle(&mut addresses);
        self.writer
            .table(at, "dns", &format!("{:?} = {addresses:?}", self.name));
    }

    fn block_udp(&mut self) {
        let new = &self.new;
        self.sections += &format!("\n[[link]]\nfrom = {new:?}\nboth = true\nblock = \"udp\"\n");
    }

    fn dead_seeds(&mut self) -> u64 {
        let addresses = [self.dead(19), self.old.clone(), self.new.clone()];
        self.publish(0, addresses.concat());
        START + JOINS
    }

    fn dead_seeds_without_udp(&mut self) -> u64 {
        self.block_udp();
        let dead = self.dead(12);
        let dials = dead.len() as u64;
        self.publish(0, [dead, self.old.clone()].concat());
        START + dials * DEAD_DIAL + JOINS
    }

    /// Each answer has three addresses, of which the last is live in every second answer.
    fn changing_answers(&mut self) -> u64 {
        let is_in_first = self.draw.chance(50);
        // Which later answers the agent sees is chance, so they get time for several attempts.
        let joined_by = if is_in_first {
            START + DEAD_DIAL + JOINS
        } else {
            START + 150_000
        };
        let mut dead = numbered("10.9.0.", self.draw.one_of(&[3, 4, 8, 29]));
        let period = self.draw.one_of(&[700, 2_000, 3_100]);
        for (number, at) in (START..joined_by + SETTLES).step_by(period).enumerate() {
            self.draw.shuffle(&mut dead);
            let has_live = (number % 2 == 0) == is_in_first;
            let last = if has_live { "old1" } else { &dead[2] };
            let answer = format!("{:?} = {:?}", self.name, [&dead[0], &dead[1], last]);
            self.writer.table(at, "dns", &answer);
        }
        joined_by
    }

    fn changing_answers_without_udp(&mut self) -> u64 {
        self.block_udp();
        self.changing_answers()
    }

    fn failing_name(&mut self) -> u64 {
        let failure = self.draw.one_of(&[
            "[]",
            "\"server misbehaving\"",
            "[\"10.9.0.1\", \"10.9.0.2\"]",
        ]);
        self.writer
            .table(0, "dns", &format!("{:?} = {failure}", self.name));
        let recovers = START + self.draw.below(40_000);
        self.publish(recovers, self.old.clone());
        // The next lookup comes within 3 s, and a dial may be in progress.
        recovers + 3_000 + DEAD_DIAL + JOINS
    }

    fn hanging_names(&mut self) -> u64 {
        for site in numbered("site", 1 + self.draw.below(3)) {
            let name = format!("{site}.example");
            let answer = self.draw.one_of(&["\"i/o timeout\"", "[\"old2\"]"]);
            let after = self.draw.one_of(&["5s", "10s", "30s"]);
            let keys = format!("{name:?} = {{ answer = {answer}, after = {after:?} }}");
            self.writer.table(0, "dns", &keys);
            self.targets.push(name);
        }
        self.draw.shuffle(&mut self.targets);
        self.publish(0, self.old.clone());
        START + JOINS
    }

    /// The new agents first reach each other. Only the balancer, which answers no ping, leads to
    /// the old members.
    fn seed_and_balancer(&mut self) -> u64 {
        let like = self.draw.one_of(&["villein", "serf-0.9"]);
        self.sections += &format!(
            "\n[[node]]\nname = {:?}\nlike = {like:?}\n\n[[node]]\nname = \"old1\"\nbalancer = {BALANCER:?}\n",
            self.old
        );
        self.new = numbered("new", 2 + self.draw.below(2));
        let dead = if self.draw.chance(50) {
            self.dead(4)
        } else {
            Vec::new()
        };
        let dials = dead.len() as u64;
        self.targets = [dead, self.new.clone(), vec![BALANCER.to_owned()]].concat();
        self.draw.shuffle(&mut self.targets);
        if self.draw.chance(50) {
            self.send(START + 1_500, "new1", "meanwhile", 1);
        }
        // HashiCorp's agents do not tell how old an event is.
        if like == "villein" {
            self.send(START + 2_000, "old1", "behind-the-balancer", 1);
        }
        START + dials * DEAD_DIAL + JOINS
    }

    /// The name drops a dead address, and an agent of another cluster then starts there. The old
    /// members are listed from the start, or only afterwards.
    fn stranger(&mut self) -> u64 {
        self.others.push("stranger".to_owned());
        self.writer.with(0, "crash", ["stranger"], "power = true");
        let mut addresses = self.dead(8);
        let is_listed_early = self.draw.chance(60);
        if is_listed_early {
            addresses.extend(self.old.clone());
        }
        self.publish(0, [addresses.clone(), self.others.clone()].concat());
        let dropped = START + self.draw.below(30_000);
        self.publish(dropped, addresses);
        let starts = dropped + STRANGER_WINDOW;
        self.writer.on(starts, "restart", ["stranger"]);
        let never = "never = { sees = { stranger = \"alive\" } }";
        self.writer.expect(&format!("at = {:?}\n{never}", self.new));
        if is_listed_early {
            return START + JOINS;
        }
        let listed = starts + 20_000;
        self.publish(listed, self.old.clone());
        listed + 3_000 + DEAD_DIAL + JOINS
    }

    /// Many new agents first exchange their state with each other, and hear of the old members by
    /// gossip before their own lookup ends. They still need the clocks of the old members, or one that
    /// has joined after some events takes their events for past ones.
    fn new_site(&mut self) -> u64 {
        self.new = numbered("new", 6 + self.draw.below(5));
        self.others.push("recent".to_owned());
        self.writer.with(
            1_000,
            "event",
            ["old1"],
            "name = \"before\", count = 20, coalesce = false",
        );
        self.writer
            .with(12_000, "join", ["recent"], "targets = [\"old1\"]");
        self.publish(0, self.new.clone());
        let lookup = 1_500 + self.draw.below(1_500);
        // A query for all instances of a cloud lists the new hosts too.
        let mut listed = self.old.clone();
        if self.draw.chance(50) {
            listed.extend(self.new.clone());
            self.draw.shuffle(&mut listed);
        }
        for (name, after) in [("quick.example", 700), ("slow.example", lookup)] {
            let answer = format!("answer = {listed:?}, after = \"{after}ms\"");
            self.writer
                .table(0, "dns", &format!("{name:?} = {{ {answer} }}"));
        }
        self.targets.push("slow.example".to_owned());
        self.sections += &format!(
            "\n[[node]]\nname = \"new1\"\nretry_join = {{ targets = [{:?}, \"quick.example\"] }}\n",
            self.name
        );
        let joined_by = START + lookup + JOINS;
        let sender = self.draw.one_of(&self.new[1..]);
        self.send(joined_by - JOINS / 2, &sender, "booted", 1);
        self.writer.expect_event("recent", "booted", 1);
        joined_by
    }

    /// A new agent moves while it dials the dead addresses that come before the balancer.
    fn move_during_join(&mut self) -> u64 {
        self.sections += &format!("\n[[node]]\nname = \"old1\"\nbalancer = {BALANCER:?}\n");
        self.new.truncate(1);
        self.targets = numbered("10.9.0.", 8);
        self.targets.push(BALANCER.to_owned());
        if self.draw.chance(50) {
            self.others.push("seed".to_owned());
            self.targets.push("seed".to_owned());
        }
        let moves = START + 1_000 + self.draw.below(8_000);
        self.writer
            .with(moves, "move", &self.new, "keep_old = true");
        // The agent notices the move within 20 s, and may then start over.
        moves + 20_000 + 8 * DEAD_DIAL + JOINS
    }
}

/// Returns `count` texts that end with the numbers from 1.
fn numbered(prefix: &str, count: u64) -> Vec<String> {
    (1..=count)
        .map(|number| format!("{prefix}{number}"))
        .collect()
}
