//! Random load: streams and bursts of events from several senders, with queries and runs beside
//! them. At most one thing interrupts it, so the expectations can be strict.
//!
//! This is one of the kinds of scenario that `sim sweep` draws from a seed (`mod.rs`). A *stream*
//! is a series of user events here, not a TCP connection, and a *run* is a `serf run`.

use std::fmt::Write as _;

use super::others;
use crate::draw::{Draw, Purpose};
use crate::scenario::writer::ScenarioWriter;

/// Time of the first event, in milliseconds.
const BEGIN: u64 = 5_000;

/// Longest duration of a stream, in milliseconds.
const LASTS: u64 = 10_000;

/// Time for the members to catch up, in milliseconds.
const SETTLES: u64 = 50_000;

/// Without packet loss, a member that the sender reaches directly gets a small event within this
/// time, in milliseconds.
const ARRIVES: u64 = 10_000;

/// A stream or a burst of events from one sender.
pub(super) struct Stream<'a> {
    /// Time of the first event, in milliseconds.
    pub(super) at: u64,
    pub(super) sender: &'a str,
    pub(super) name: &'a str,
    pub(super) coalesce: bool,
    pub(super) events_max: u64,
    pub(super) payload_bytes: usize,
}

impl Stream<'_> {
    /// Draws the number and the rate of the events, and adds their step. Returns their number.
    pub(super) fn add_to(&self, writer: &mut ScenarioWriter, draw: &mut Draw) -> u64 {
        let Self {
            at,
            sender,
            name,
            coalesce,
            events_max,
            payload_bytes,
        } = *self;
        let times = draw.one_of(&[1, 1, 10, 100, 300]).min(events_max);
        let count = 1 + draw.below(events_max / times);
        let every = 1 + draw.below(LASTS / times);
        let payload = format!("{{}} {}", "x".repeat(payload_bytes));
        let keys = format!("name = {name:?}, count = {count}, coalesce = {coalesce}");
        let event = format!("event = {{ nodes = [{sender:?}], {keys}, payload = {payload:?} }}");
        writer.step(
            at,
            &format!("every = \"{every}ms\"\ntimes = {times}\n{event}"),
        );
        times * count
    }
}

/// A scenario with load while it is being drawn.
struct Load {
    draw: Draw,
    names: Vec<String>,
    writer: ScenarioWriter,
    /// The name and the number of the events of each stream that is not coalesced.
    streams: Vec<(String, u64)>,
    /// The delays of which the links get one.
    delays: &'static [&'static str],
}

/// Returns the text of the scenario for `seed`.
pub(super) fn scenario(seed: u64) -> String {
    let mut draw = Draw::new(seed, Purpose::RandomScenario);
    let count = draw.one_of(&[3, 3, 4, 4, 5, 6, 8, 12]);
    let mut load = Load {
        draw,
        names: (1..=count).map(|number| format!("n{number}")).collect(),
        writer: ScenarioWriter::default(),
        streams: Vec::new(),
        delays: &["0.2ms", "1ms..5ms", "5ms..50ms", "80ms"],
    };
    let (title, has_loss, until) = match load.draw.below(32) {
        0..5 => ("load beside queries and runs", true, load.beside_others()),
        5..11 => ("a member is away under load", true, load.away()),
        11..14 => ("a partition under load", true, load.partition()),
        14..17 => ("a repair in order", false, load.in_order()),
        17..19 => ("a sender leaves under load", false, load.sender_leaves()),
        19..23 => ("events during a pause", false, load.short_pauses()),
        23..31 => ("load on an uneven network", false, load.uneven()),
        _ => ("more load than members remember", false, load.overflow()),
    };
    let head = load.head(has_loss);
    load.writer.expect("delivered = true");
    let run = super::run_section(seed, title, until);
    format!(
        "{run}[cluster]\nnodes = {:?}\nstart = \"joined\"\n{head}{}",
        load.names, load.writer
    )
}

impl Load {
    fn head(&mut self, has_loss: bool) -> String {
        let wire = self.draw.one_of(&["native", "auto", "auto"]);
        let mut text = format!("wire = {wire:?}\nsnapshot = true\n");
        let _ = writeln!(text, "encrypt = {}", self.draw.chance(30));
        text += "answers = { load = \"1\", restart = { payload = \"ok\", after = \"1ms..3s\" } }\n";
        text += "config = { user_event_bytes = 9216 }\n";
        let delay = self.draw.one_of(self.delays);
        let loss = if has_loss {
            self.draw.one_of(&[0, 1, 1, 5])
        } else {
            0
        };
        let _ = write!(text, "\n[link]\ndelay = {delay:?}\nloss = \"{loss}%\"\n");
        text
    }

    /// Adds a stream whose events take at most a quarter of the members' memory.
    fn send(&mut self, at: u64, sender: &str, coalesce: bool) {
        let (events_max, payload_bytes) =
            self.draw
                .one_of(&[(1_500, 10), (1_500, 100), (800, 400), (40, 3_000)]);
        let name = format!(
            "{}{}",
            if coalesce { "state" } else { "load" },
            self.streams.len()
        );
        let stream = Stream {
            at,
            sender,
            name: &name,
            coalesce,
            events_max,
            payload_bytes,
        };
        let count = stream.add_to(&mut self.writer, &mut self.draw);
        if !coalesce {
            self.streams.push((name, count));
        }
    }

    /// Adds one to three streams from these members.
    fn send_some(&mut self, senders: &[String]) {
        for _ in 0..=self.draw.below(3) {
            let at = BEGIN + self.draw.below(3_000);
            let sender = self.draw.one_of(senders);
            let coalesce = self.draw.chance(15);
            self.send(at, &sender, coalesce);
        }
    }

    /// Expects that these members handle each event of each stream.
    fn expect_all(&mut self, members: &[String]) {
        for (name, count) in &self.streams {
            self.writer.expect_event(members, name, *count);
        }
    }

    /// Returns one member and the others.
    fn one(&mut self) -> (Vec<String>, Vec<String>) {
        let one = vec![self.draw.one_of(&self.names)];
        let others = others(&self.names, &one);
        (one, others)
    }

    /// Events fail neither probes, nor queries, nor a run.
    fn beside_others(&mut self) -> u64 {
        let names = self.names.clone();
        self.send_some(&names);
        for _ in 0..self.draw.below(20) {
            let at = BEGIN + self.draw.below(LASTS);
            let asker = self.draw.one_of(&names);
            self.writer.with(at, "query", [asker], "name = \"load\"");
        }
        let at = BEGIN + self.draw.below(LASTS);
        let asker = [self.draw.one_of(&names)];
        self.writer
            .with(at, "run", &asker, "name = \"restart\", batch = \"50%\"");
        let reply = format!("at = {asker:?}\nreplies = \": {} ok\"", names.len());
        self.writer.expect(&reply);
        self.writer.expect("never_events = [\"member-failed\"]");
        self.expect_all(&names);
        BEGIN + 2 * LASTS + 10_000
    }

    /// A member that sends nothing is frozen, cut off or restarted.
    fn away(&mut self) -> u64 {
        let (one, others) = self.one();
        self.send_some(&others);
        let at = BEGIN - 1_000 + self.draw.below(LASTS);
        let longest = self.draw.one_of(&[1_000, 10_000, 60_000]);
        let back = at + 1 + self.draw.below(longest);
        let mut complete = self.names.clone();
        match self.draw.below(3) {
            0 => {
                self.writer.on(at, "pause", &one);
                self.writer.on(back, "resume", &one);
            }
            1 => {
                self.writer.on(at, "cut", [&one, &others]);
                self.writer.on(back, "heal", "all");
            }
            _ => {
                self.writer.on(at, "crash", &one);
                self.writer.with(back, "restart", &one, "join = []");
                complete = others;
            }
        }
        self.expect_all(&complete);
        back.max(BEGIN + 2 * LASTS) + SETTLES
    }

    /// Both sides of a partition send, so their events share Lamport times.
    fn partition(&mut self) -> u64 {
        let names = self.names.clone();
        let (one, other) = names.split_at(1 + self.draw.index(names.len() - 1));
        let at = BEGIN - 1_000 + self.draw.below(LASTS);
        let heals = at + self.draw.below(60_000);
        self.writer.on(at, "cut", [one, other]);
        self.writer.on(heals, "heal", "all");
        self.send(BEGIN, &one[0], false);
        self.send_some(other);
        self.expect_all(&names);
        heals.max(BEGIN + 2 * LASTS) + SETTLES
    }

    /// Members get the events that they have missed in order.
    fn in_order(&mut self) -> u64 {
        let names = self.names.clone();
        let (one, other) = names.split_at(1 + self.draw.index(names.len() - 1));
        self.writer.on(BEGIN - 1_000, "cut", [one, other]);
        self.send(BEGIN, &one[0], false);
        // Events of the other side make them share Lamport times.
        if self.draw.chance(50) {
            self.send(BEGIN, &other[0], false);
        }
        // By then the sender has given up. Large events, of which there are at most 40, take longer,
        // because each waits for its streams. Those still to be sent would overtake the others.
        let (_, events) = self.streams[0];
        let heals = BEGIN + LASTS + if events <= 40 { 90_000 } else { 50_000 };
        self.writer.on(heals, "heal", "all");
        if events > 1 {
            let in_order = format!("at = {other:?}\nin_order = true");
            self.writer.expect_from(heals, &in_order);
        }
        self.expect_all(&names);
        heals + SETTLES
    }

    /// A member handles the events and queries that have waited during its pauses, and keeps the order
    /// of the events.
    fn short_pauses(&mut self) -> u64 {
        // A varying delay would reorder the events by itself.
        self.delays = &["0.2ms", "20ms", "80ms", "200ms"];
        let (paused, others) = self.one();
        let sender = &others[..1];
        let mut at = BEGIN;
        let mut events = 0;
        for _ in 0..5 {
            at += self.draw.below(1_000);
            let resumes = at + 300 + self.draw.below(2_000);
            self.writer.on(at, "pause", &paused);
            self.writer.on(resumes, "resume", &paused);
            // Messages from just before the pause can share a packet with the ack of a probe.
            let mut sent = at - 200 + self.draw.below(400);
            self.writer.with(sent, "query", sender, "name = \"load\"");
            for _ in 0..2 + self.draw.below(10) {
                let longest_gap = self.draw.one_of(&[5, 50, 300]);
                sent += 2 + self.draw.below(longest_gap);
                self.writer
                    .with(sent, "event", sender, "name = \"step\", coalesce = false");
                events += 1;
            }
            at = resumes + LASTS;
        }
        self.writer
            .expect(&format!("at = {paused:?}\nin_order = true"));
        self.streams.push(("step".to_owned(), events));
        self.expect_all(&paused);
        at + SETTLES
    }

    /// A steady stream of small events meets spikes of latency, branches that reach only a hub, and a
    /// member without TCP. Gossip and repairs are of little help there, so the direct sends must arrive.
    fn uneven(&mut self) -> u64 {
        const DELAY: &str = "20ms";
        self.delays = &[DELAY];
        let count = self.draw.one_of(&[4, 8, 12, 20]);
        self.names = Vec::from_iter((1..=count).map(|number| format!("n{number}")));
        let names = self.names.clone();
        let (hubs, branches) = names.split_at(self.draw.one_of(&[1, 1, 2, count]));
        if !branches.is_empty() {
            let keys = format!("from = {branches:?}, to = {branches:?}, block = \"all\"");
            self.writer.table(0, "link", &keys);
        }
        if self.draw.chance(50) {
            let member = self.draw.one_of(&names);
            // Between branches, nothing passes anyway.
            let peers = if hubs.contains(&member) { &names } else { hubs };
            let keys = format!("from = {member:?}, to = {peers:?}, both = true, block = \"tcp\"");
            self.writer.table(0, "link", &keys);
        }
        let senders = if self.draw.chance(80) { hubs } else { &names };
        let sender = self.draw.one_of(senders);
        let reached = if hubs.contains(&sender) { &names } else { hubs };
        // By then the sender has measured the usual round trip to each member.
        let begin = BEGIN + 2_000 * count as u64;
        let seconds = 10 + self.draw.below(20);
        for _ in 0..self.draw.below(4) {
            let at = begin + self.draw.below(seconds * 1_000);
            let ends = at + 1_000 + self.draw.below(4_000);
            let delay = self.draw.one_of(&["120ms", "200ms"]);
            for (time, delay) in [(at, delay), (ends, DELAY)] {
                let keys = format!("from = {sender:?}, both = true, delay = {delay:?}");
                self.writer.table(time, "link", &keys);
            }
        }
        let rate = self.draw.one_of(&[2, 5, 10, 20]);
        let bytes = self.draw.one_of(&[100, 400, 900]);
        // The events of each second have their own name, so that each has its own deadline.
        for second in 0..seconds {
            let at = begin + second * 1_000;
            let name = format!("name = \"second{second}\"");
            let keys = format!("{name}, coalesce = false, payload = {{ bytes = {bytes} }}");
            let event = format!("event = {{ nodes = {sender:?}, {keys} }}");
            let every = 1_000 / rate;
            self.writer.step(
                at,
                &format!("every = \"{every}ms\"\ntimes = {rate}\n{event}"),
            );
            let events = format!("events = {{ kind = \"user\", {name}, count = {rate} }}");
            self.writer
                .expect_by(at + ARRIVES, &format!("at = {reached:?}\n{events}"));
        }
        // `delivered` expects the events that the others have to fetch.
        let ends = begin + seconds * 1_000 + ARRIVES;
        self.writer.table(ends, "link", "block = \"none\"");
        ends + SETTLES
    }

    /// A member leaves right after a burst.
    fn sender_leaves(&mut self) -> u64 {
        let (one, others) = self.one();
        let (count, bytes) = self.draw.one_of(&[(3_000, 10), (1_000, 400), (20, 3_000)]);
        let payload = "x".repeat(bytes);
        let keys =
            format!("name = \"last\", count = {count}, coalesce = false, payload = {payload:?}");
        self.writer.with(BEGIN, "event", &one, &keys);
        self.writer.on(BEGIN + self.draw.below(20), "leave", &one);
        self.streams.push(("last".to_owned(), count));
        self.expect_all(&others);
        BEGIN + SETTLES
    }

    /// A member is cut off while the others get more events than they remember. It reports that.
    fn overflow(&mut self) -> u64 {
        self.names.truncate(3);
        let (one, others) = self.one();
        let (count, bytes) = self.draw.one_of(&[(400, 1_100), (100, 4_500), (55, 9_000)]);
        let payload = "x".repeat(bytes);
        let keys =
            format!("name = \"load\", count = {count}, coalesce = false, payload = {payload:?}");
        let event = format!("event = {{ nodes = [{:?}], {keys} }}", others[0]);
        self.writer.on(BEGIN, "cut", [&one, &others]);
        self.writer.step(
            BEGIN + 30_000,
            &format!("every = \"30s\"\ntimes = 10\n{event}"),
        );
        // Each large event takes two round trips.
        let heals = BEGIN + 30_000 + 450_000;
        self.writer.on(heals, "heal", "all");
        self.streams.push(("load".to_owned(), 10 * count));
        self.expect_all(&others);
        self.writer
            .expect(&format!("at = {one:?}\nlogs = \"Missed user events\""));
        heals + SETTLES
    }
}
