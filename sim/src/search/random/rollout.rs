//! Random scenarios for `sim sweep` that test `serf run`: its members leave, stop, crash and
//! restart at any point of the protocol.
//!
//! They need no expectations, because the safety rules of `check/runs.rs` compare each reported
//! result with what has really run.

use super::traffic;
use crate::draw::{Draw, Purpose};
use crate::scenario::writer::ScenarioWriter;

/// Time of the first run, in milliseconds.
const BEGIN: u64 = 2_000;

/// Time in which runs and faults begin, in milliseconds.
const LASTS: u64 = 60_000;

/// Time for the runs to end, in milliseconds.
const SETTLES: u64 = 120_000;

/// A rollout while it is being drawn.
struct Rollout {
    draw: Draw,
    /// The first member asks, and is the others' join target.
    names: Vec<String>,
    writer: ScenarioWriter,
}

/// Returns the text of the scenario for `seed`.
pub(super) fn scenario(seed: u64) -> String {
    let mut draw = Draw::new(seed, Purpose::RandomScenario);
    let count = draw.one_of(&[3, 4, 4, 5, 7]);
    let mut rollout = Rollout {
        draw,
        names: (1..=count).map(|number| format!("n{number}")).collect(),
        writer: ScenarioWriter::default(),
    };
    let head = rollout.head();
    let (events, runs) = rollout.draw.one_of(&[(1, 0), (1, 0), (1, 1), (3, 0)]);
    let head = format!(
        "config = {{ event_handler_concurrency = {events}, run_concurrency = {runs} }}\n{head}"
    );
    let mut starts = vec![BEGIN];
    starts.extend((0..rollout.draw.below(3)).map(|_| BEGIN + rollout.draw.below(LASTS / 2)));
    for &at in &starts {
        rollout.run(at);
    }
    for member in 1..count {
        if rollout.draw.chance(75) {
            rollout.interrupt(member, &starts);
        }
    }
    if rollout.draw.chance(25) {
        rollout.cut();
    }
    traffic::some_events(
        seed,
        &mut rollout.writer,
        &rollout.names,
        BEGIN,
        BEGIN + LASTS,
    );
    let until = BEGIN + LASTS + SETTLES;
    let run = super::run_section(seed, "a rollout with restarts", until);
    format!(
        "{run}[cluster]\nnodes = {:?}\nstart = \"joined\"\n{head}{}",
        rollout.names, rollout.writer
    )
}

impl Rollout {
    fn head(&mut self) -> String {
        let snapshot = self
            .draw
            .one_of(&["false", "true", "{ rejoin_after_leave = true }"]);
        let after = self.draw.one_of(&["1ms..50ms", "1s..8s", "5s..25s"]);
        let exit = u8::from(self.draw.chance(10));
        let handler = format!("payload = \"done\", after = {after:?}, exit = {exit}");
        // Long delays stretch the handshake, so that faults also fall between its messages.
        let delay = self.draw.one_of(&["1ms..5ms", "20ms..150ms", "150ms"]);
        let loss = self.draw.one_of(&[0, 0, 2, 10]);
        format!(
            "snapshot = {snapshot}\nretry_join = {{ targets = [\"n1\"], interval = \"1s\" }}\n\
            answers = {{ deploy = {{ {handler} }}, reboot = {{ {handler}, restart = \"1ms..8s\" }} }}\n\
            \n[[node]]\nname = \"*\"\ntags = {{ role = \"web\" }}\n\
            \n[link]\ndelay = {delay:?}\nloss = \"{loss}%\"\nduplicate = \"5%\"\n"
        )
    }

    fn run(&mut self, at: u64) {
        let (name, wait) = self.draw.one_of(&[
            ("deploy", ""),
            ("reboot", ", wait_for_restart = \"25s\""),
            // Only a fault restarts these members, as a package does during an upgrade.
            ("deploy", ", wait_for_restart = \"25s\""),
        ]);
        let batch = self.draw.one_of(&[1, 1, 2]);
        let max_errors = self.draw.one_of(&[0, 1, 9]);
        let pause = self.draw.one_of(&["0s", "0s", "3s"]);
        let keys = format!(
            "name = {name:?}, exclude = [\"n1\"], batch = {batch}, max_errors = {max_errors}, \
            tags = {{ role = \"web\" }}, timeout = \"20s\", pause = {pause:?}{wait}"
        );
        self.writer.with(at, "run", ["n1"], &keys);
    }

    /// Ends and restarts the agent of a member up to three times.
    fn interrupt(&mut self, member: usize, starts: &[u64]) {
        let nodes = [&self.names[member]];
        let span = self.draw.one_of(&[1_000, 5_000, LASTS / 3]);
        let mut at = self.draw.one_of(starts) + self.draw.below(span);
        for _ in 0..=self.draw.below(3) {
            match self.draw.below(6) {
                0..2 => self.writer.on(at, "leave", nodes),
                2..4 => self.writer.on(at, "stop", nodes),
                4 => self.writer.on(at, "crash", nodes),
                _ => self.writer.with(at, "crash", nodes, "power = true"),
            }
            let down = self.draw.one_of(&[500, 5_000, 15_000]);
            at += 1 + self.draw.below(down);
            if self.draw.chance(10) {
                self.writer.with(at, "restart", nodes, "disk = \"lost\"");
            } else if self.draw.chance(95) {
                self.writer.on(at, "restart", nodes);
            } else {
                return;
            }
            // A restart is when a host gets another role.
            if self.draw.chance(20) {
                self.writer
                    .with(at, "tags", nodes, "set = { role = \"db\" }");
            }
            let up = self.draw.one_of(&[2_000, 15_000]);
            at += 1 + self.draw.below(up);
        }
    }

    /// Cuts the asker or one member off for a while.
    fn cut(&mut self) {
        let side = self.draw.one_of(&[0, 0, 1]);
        let mut others = self.names.clone();
        let one = others.remove(side);
        let span = self.draw.one_of(&[1_000, LASTS / 2]);
        let at = BEGIN + self.draw.below(span);
        self.writer.on(at, "cut", [vec![one], others]);
        self.writer
            .on(at + 1 + self.draw.below(30_000), "heal", "all");
    }
}
