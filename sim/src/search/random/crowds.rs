//! Random crowds: hundreds of honest members do the same thing at the same time.
//!
//! A node proves about one address per second, so in such a cluster most members are unproven. The
//! limits against forged addresses must not mistake them for an attack. The links are good, so every
//! request must succeed. One of these seeds costs as much as fifty others, so they are rare.

use super::drops::{Exemption, none_except};
use crate::draw::{Draw, Purpose};
use crate::scenario::writer::ScenarioWriter;

/// Time of the first step, in milliseconds.
const BEGIN: u64 = 1_000;

/// The default timeout of a query among 100 to 999 members, in milliseconds.
const QUERY_TIMEOUT: u64 = 9_600;

/// The number of steps among which the members of a crowd are divided.
const WAVES: u64 = 5;

struct Crowd {
    draw: Draw,
    /// The members are `n1` to `n{count}`.
    count: u64,
    /// The `[[node]]` sections.
    nodes: String,
    writer: ScenarioWriter,
}

/// Returns the text of the scenario for `seed`.
pub(super) fn scenario(seed: u64) -> String {
    let mut draw = Draw::new(seed, Purpose::RandomScenario);
    let count = 200 + draw.below(201);
    let wire = draw.one_of(&["native", "auto", "memberlist"]);
    let delay = draw.one_of(&["0.2ms", "1ms..5ms", "5ms..50ms"]);
    let mut crowd = Crowd {
        draw,
        count,
        nodes: String::new(),
        writer: ScenarioWriter::default(),
    };
    let (title, until) = match crowd.draw.below(10) {
        0..2 => ("a crowd asks one member", crowd.all_ask_one()),
        2..4 => ("a newcomer asks a crowd", crowd.newcomer_asks()),
        4..6 => ("a third of a crowd fails", crowd.third_fails()),
        6..8 => ("a crowd joins", crowd.many_join()),
        8 => ("many askers use relays", crowd.many_ask_all()),
        _ => ("a crowd sends events", crowd.all_send_events()),
    };
    let run = super::run_section(seed, title, until);
    format!(
        "{run}[cluster]\ncount = {count}\nstart = \"joined\"\nwire = {wire:?}\n\
        answers = {{ load = {{ payload = \"1\", after = \"0ms..1ms\" }} }}\n{}\n[link]\ndelay = {delay:?}\n{}",
        crowd.nodes, crowd.writer
    )
}

impl Crowd {
    /// Adds a step for the members from `first` to the last one: at once, or in waves during up to
    /// two seconds. Returns the time of the last wave.
    fn in_waves(&mut self, at: u64, first: u64, verb: &str, keys: &str) -> u64 {
        let pause = self.draw.one_of(&[0, 10, 100, 500]);
        let size = self.count + 1 - first;
        for wave in 0..WAVES {
            let [from, next] = [wave, wave + 1].map(|it| first + size * it / WAVES);
            let nodes = format!("n{from}..n{}", next - 1);
            self.writer.with(at + wave * pause, verb, nodes, keys);
        }
        at + (WAVES - 1) * pause
    }

    /// Keeps the members from `first` to the last one from starting with the others.
    fn start_later(&mut self, first: u64) {
        self.nodes = format!(
            "\n[[node]]\nname = \"n{first}..n{}\"\ndown = true\n",
            self.count
        );
    }

    /// All members query a leader, as from cron. Each must get its response.
    fn all_ask_one(&mut self) -> u64 {
        self.nodes = "\n[[node]]\nname = \"n2\"\ntags = { role = \"postgres-primary\" }\n".into();
        let filter = self.draw.one_of(&[
            "for = [\"n2\"]",
            "tags = { role = \"postgres-primary\" }",
            "tags = { role = \"postgres-.*\" }",
        ]);
        let (ack, relays) = (self.draw.chance(50), self.draw.one_of(&[0, 0, 1, 2]));
        let keys = format!("name = \"load\", {filter}, ack = {ack}, relay_factor = {relays}");
        let last = self.in_waves(BEGIN, 3, "query", &keys);
        let askers = format!("at = \"n3..n{}\"", self.count);
        let answers = "answers = { name = \"load\", count = 1 }";
        self.writer.expect(&format!("{askers}\n{answers}"));
        self.writer.expect(&none_except(&[]));
        last + QUERY_TIMEOUT
    }

    /// Dozens of members query a pool through relays, so that many are busy at the same relay.
    fn many_ask_all(&mut self) -> u64 {
        let (first, pool) = (self.count - 30 - self.draw.below(30), 100);
        let keys = format!("name = \"load\", for = \"n1..n{pool}\", ack = true, relay_factor = 3");
        let last = self.in_waves(BEGIN, first, "query", &keys);
        let askers = format!("at = \"n{first}..n{}\"", self.count);
        let answers = format!("answers = {{ name = \"load\", count = {pool} }}");
        self.writer.expect(&format!("{askers}\n{answers}"));
        self.writer.expect(&none_except(&[]));
        last + QUERY_TIMEOUT
    }

    /// A member that has just joined queries all others, some of which reach it only through relays.
    fn newcomer_asks(&mut self) -> u64 {
        let count = self.count;
        let newcomer = format!("n{count}");
        let cut_off = 1 + self.draw.below(count / 10);
        self.start_later(count);
        let unreachable = format!("n{}..n{}", count - cut_off, count - 1);
        self.writer.on(0, "cut", [&newcomer, &unreachable]);
        let seed = 1 + self.draw.below(3);
        let join = format!("join = [\"n{seed}\"]");
        self.writer.with(BEGIN, "restart", [&newcomer], &join);
        let at = BEGIN + 5_000 + self.draw.below(25_000);
        let (ack, relays) = (self.draw.chance(50), 1 + self.draw.below(4));
        let keys = format!("name = \"load\", ack = {ack}, relay_factor = {relays}");
        self.writer.with(at, "query", [&newcomer], &keys);
        // A member's relays are random, and may be cut off from the newcomer too.
        let least = count - cut_off.div_ceil(relays + 1);
        self.writer.expect(&format!(
            "at = {newcomer:?}\nanswers = {{ name = \"load\", min = {least} }}"
        ));
        let reachable = format!("at = \"n1..n{}\"", count - cut_off - 1);
        self.writer
            .expect(&format!("{reachable}\n{}", none_except(&[])));
        self.writer
            .expect(&none_except(&[Exemption::UnreachableAsker]));
        at + QUERY_TIMEOUT
    }

    /// A zone loses its power or its network, and returns. The others must not accuse each other.
    fn third_fails(&mut self) -> u64 {
        let first = self.count * 2 / 3;
        let (survivors, zone) = (
            format!("n1..n{}", first - 1),
            format!("n{first}..n{}", self.count),
        );
        let back = BEGIN + self.draw.one_of(&[3_000, 15_000, 30_000]);
        if self.draw.chance(50) {
            self.writer.on(BEGIN, "cut", [&survivors, &zone]);
            self.writer.on(back, "heal", "all");
            self.writer.expect(&none_except(&[Exemption::MassFailure]));
        } else {
            let power = format!("power = {}", self.draw.chance(70));
            self.writer.with(BEGIN, "crash", &zone, &power);
            self.in_waves(back, first, "restart", "join = [\"n1\"]");
            self.writer
                .expect(&none_except(&[Exemption::MassFailure, Exemption::Unlisted]));
        }
        self.writer.expect(&format!(
            "at = {survivors:?}\nnever = {{ sees = {{ {survivors:?} = \"failed\" }} }}"
        ));
        self.writer.expect("sees = { \"*\" = \"alive\" }");
        back + 60_000
    }

    /// Up to half of the members start at once, and join through the same one. Each then asks it about a
    /// member that has failed.
    fn many_join(&mut self) -> u64 {
        let first = self.count - 50 - self.draw.below(self.count / 2 - 49);
        self.start_later(first);
        self.writer.on(0, "crash", "n2");
        let last = self.in_waves(BEGIN + 8_000, first, "restart", "join = [\"n1\"]");
        let joiners = format!("at = \"n{first}..n{}\"", self.count);
        let seen = "sees = { n1 = \"alive\" }";
        self.writer
            .expect_by(last + 2_000, &format!("{joiners}\n{seen}"));
        let others = format!("n1 = \"failed\", \"n3..n{}\" = \"failed\"", self.count);
        self.writer
            .expect(&format!("never = {{ sees = {{ {others} }} }}"));
        self.writer.expect(&none_except(&[]));
        last + 10_000
    }

    /// Each member sends an event, which all must handle.
    fn all_send_events(&mut self) -> u64 {
        let last = self.in_waves(
            BEGIN,
            1,
            "event",
            "name = \"done\", payload = \"{}\", coalesce = false",
        );
        self.writer.expect("delivered = true");
        self.writer.expect(&none_except(&[]));
        last + 10_000
    }
}
