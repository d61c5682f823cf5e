//! The first half of a random scenario: each call of `fault` adds the steps of one random fault or
//! command. A fault that does not end by itself lasts until the *calm phase* (`calm.rs`), in which
//! the cluster must recover. Times are in milliseconds. Steps and expectations are written as TOML
//! through a `ScenarioWriter`.

use super::{LASTS, ProcessState, RandomScenario, SPARE, others};

impl RandomScenario {
    pub(super) fn fault(&mut self, at: u64) {
        match self.draw.below(35) {
            0..3 => self.cut(at),
            3 => {
                let ends = self.ends();
                self.writer.table(at, "cut_one_way", &ends);
                self.heal_later(at);
            }
            4..6 => self.crash(at),
            6..9 => self.restart(at),
            9..11 => self.for_a_while(at, "pause", "resume"),
            11 => self.for_a_while(at, "unplug", "plug"),
            12 => self.for_a_while(at, "disk_full", "disk_freed"),
            13 => self.for_a_while(at, "stall", "unstall"),
            14 => self.leave(at),
            15 => self.force_leave(at),
            16 => {
                let link = self.link().trim_end().replace('\n', ", ");
                self.writer.table(at, "link", &link);
            }
            17..19 => self.command(at, "event", 20, |more| {
                format!(
                    "name = \"storm\", coalesce = false, payload = \"{{}}\", count = {}",
                    1 + more
                )
            }),
            19 => self.command(at, "query", 3, |relay| {
                format!("name = \"load\", ack = true, relay_factor = {relay}")
            }),
            20..22 => self.command(at, "tags", 100, |tag| format!("set = {{ v = \"{tag}\" }}")),
            22 => self.block(at),
            23 => self.flap(at),
            24 => self.afflict(at, "clock", "forward", &["300ms", "5s", "90s", "3h"]),
            25 => self.afflict(at, "disk_slow", "by", &["200ms", "1s..5s"]),
            26 => {
                let (some, count, key) =
                    (self.some(), 1 + self.draw.below(30), self.draw.chance(70));
                self.falsely_reported |= key;
                self.attacked |= key;
                let keys = format!("count = {count}, key = {key}");
                self.writer.with(at, "forge", some, &keys);
            }
            27..29 => self.misdirect(at),
            29..32 => self.short_cut(at),
            _ => self.reject(at),
        }
    }

    /// Adds a step that gives a running member a command. Its TOML keys are made from a random
    /// number below `count`.
    fn command(&mut self, at: u64, verb: &str, count: u64, keys: fn(u64) -> String) {
        if let Some(node) = self.one(ProcessState::Running) {
            let keys = keys(self.draw.below(count));
            self.writer.with(at, verb, [&self.names[node]], &keys);
        }
    }

    /// Gives some members a fault, whose `key` has one of the values.
    fn afflict(&mut self, at: u64, verb: &str, key: &str, values: &[&str]) {
        let some = self.some();
        let keys = format!("{key} = {:?}", self.draw.one_of(values));
        self.writer.with(at, verb, some, &keys);
    }

    /// Draws the senders and receivers of some links.
    fn ends(&mut self) -> String {
        let [from, to] = self.sides();
        format!("from = {from:?}, to = {to:?}")
    }

    fn cut(&mut self, at: u64) {
        let groups = self.groups();
        if self.draw.chance(30) {
            let keys = format!("groups = {groups:?}, reset = true");
            self.writer.table(at, "cut", &keys);
        } else {
            self.writer.on(at, "cut", groups);
        }
        self.heal_later(at);
    }

    /// Heals a cut after a while in half of the cases; the others last until the calm phase.
    pub(super) fn heal_later(&mut self, at: u64) {
        if self.draw.chance(50) {
            let at = at + self.draw.below(20_000);
            self.writer.on(at, "heal", "all");
        }
    }

    /// One member is cut off for a moment: a cable, a switch or a virtual machine that is being
    /// moved.
    fn short_cut(&mut self, at: u64) {
        let one = vec![self.draw.one_of(&self.names)];
        let groups = [&one, &others(&self.names, &one)];
        self.writer.on(at, "cut", groups);
        let lasts = 500 + self.draw.below(3_500);
        self.writer.on(at + lasts, "heal", groups);
    }

    /// A firewall between two groups rejects everything for a while: datagrams are dropped,
    /// connections refused at once.
    fn reject(&mut self, at: u64) {
        let ends = self.ends();
        let lasts = 1_000 + self.draw.below(LASTS - 1_000);
        for (at, block, refuse) in [(at, "udp", "100%"), (at + lasts, "none", "0%")] {
            let keys = format!("{ends}, both = true, block = {block:?}, refuse = {refuse:?}");
            self.writer.table(at, "link", &keys);
        }
    }

    /// Cuts the cluster for longer than the reconnect timeout or `forget_after`, if one is set. Returns
    /// the time at which the cut ends.
    pub(super) fn long_cut(&mut self, at: u64) -> u64 {
        let Some(timeout) = self.forgets.or(self.forget_after) else {
            return at;
        };
        let groups = self.groups();
        self.writer.on(at, "cut", groups);
        // Most members are marked failed within 30 s of the cut. They are removed at most 5 s after
        // the timeout.
        at + timeout + 40_000
    }

    /// A filter that drops all datagrams or all streams.
    fn block(&mut self, at: u64) {
        let ends = self.ends();
        let kind = self.draw.one_of(&["udp", "tcp"]);
        let both = self.draw.chance(50);
        let keys = |kind| format!("{ends}, both = {both}, block = \"{kind}\"");
        self.writer.table(at, "link", &keys(kind));
        if self.draw.chance(50) {
            let at = at + self.draw.below(20_000);
            self.writer.table(at, "link", &keys("none"));
        }
    }

    /// A cut that repeats several times.
    fn flap(&mut self, at: u64) {
        let sides = self.sides();
        let period = 500 + self.draw.below(3_000);
        let most = (LASTS / (period * 2)).min(5);
        for round in 0..2 + self.draw.below(most - 1) {
            let at = at + round * period * 2;
            self.writer.on(at, "cut", &sides);
            self.writer.on(at + period, "heal", "all");
        }
    }

    /// A member crashes or leaves and returns on the spare host, or its host returns under the
    /// spare's name.
    pub(super) fn change_host(&mut self, at: u64) {
        let Some(node) = self.victim() else { return };
        self.spare = false;
        self.processes[node] = ProcessState::Moved;
        (self.started_empty[node], self.gone[node]) = (true, true);
        let name = &self.names[node];
        if self.draw.chance(50) {
            self.final_hosts[node] = SPARE.to_owned();
            let power = self.draw.chance(50);
            self.writer
                .with(at, "crash", [name], &format!("power = {power}"));
            let most = self.draw.one_of(&[2_000, LASTS]);
            let at = at + self.draw.below(most);
            self.writer.restart_as(at, SPARE, name);
        } else if self.draw.chance(50) {
            self.final_hosts[node] = SPARE.to_owned();
            self.writer.with(at, "leave", [name], "stay = false");
            // A paused process has not left yet when the spare host takes its name, and would keep
            // it.
            for later in [0, LASTS / 2] {
                self.writer.on(at + later, "resume", [name]);
            }
            self.writer.on(at + LASTS, "crash", [name]);
            self.writer.restart_as(at + LASTS, SPARE, name);
        } else {
            self.writer.on(at, "crash", [name]);
            let at = at + self.draw.below(LASTS);
            // Without an address, the agent would exit.
            self.writer.on(at, "plug", [name]);
            self.writer.restart_as(at, name, SPARE);
            self.final_names[node] = SPARE.to_owned();
        }
    }

    /// DNS returns a wrong answer for a while.
    fn misdirect(&mut self, at: u64) {
        if !self.named {
            return;
        }
        let some = format!("{:?}", self.some());
        let answers = ["[]", "\"server misbehaving\"", "[\"10.0.0.200\"]", &some];
        let answer = self.draw.one_of(&answers);
        self.answer(at, answer);
    }

    pub(super) fn answer(&mut self, at: u64, answer: &str) {
        let name = self.seed_name();
        self.writer
            .table(at, "dns", &format!("{name:?} = {answer}"));
    }

    fn for_a_while(&mut self, at: u64, begin: &str, end: &str) {
        let some = self.some();
        self.writer.on(at, begin, &some);
        if self.draw.chance(80) {
            let at = at + self.draw.one_of(&[20, 300, 2_000, 10_000]) + self.draw.below(1_000);
            self.writer.on(at, end, &some);
        }
    }

    fn crash(&mut self, at: u64) {
        let Some(node) = self.victim() else { return };
        self.processes[node] = ProcessState::Down;
        let name = &self.names[node];
        let power = self.draw.chance(50);
        if power && self.draw.chance(50) {
            // A slow disk has writes in progress when the power fails, so that they are torn.
            self.writer
                .with(at - 3_000, "disk_slow", [name], "by = \"1s..5s\"");
        }
        self.writer
            .with(at, "crash", [name], &format!("power = {power}"));
    }

    /// Starts a process that is down, or replaces one that is running.
    fn restart(&mut self, at: u64) {
        let Some(node) = self.one(ProcessState::Down).or_else(|| self.victim()) else {
            return;
        };
        self.processes[node] = ProcessState::Running;
        let name = &self.names[node];
        let lost = self.draw.chance(20);
        // A process that has left does not use its snapshot.
        self.started_empty[node] = lost || !self.snapshot || self.gone[node];
        let disk = if lost { ", disk = \"lost\"" } else { "" };
        let wire = match self.draw.below(4) {
            0 if !self.native => ", wire = \"auto\"",
            1 if !self.native => ", wire = \"memberlist\"",
            _ => "",
        };
        let keys = format!("nodes = [{name:?}]{disk}{wire}");
        // Without an address, the agent would exit.
        self.writer.on(at, "plug", [name]);
        self.writer.table(at, "restart", &keys);
    }

    fn leave(&mut self, at: u64) {
        if let Some(node) = self
            .one(ProcessState::Out)
            .filter(|_| self.draw.below(2) == 0)
        {
            self.processes[node] = ProcessState::Running;
            self.rejoined[node] = true;
            let name = &self.names[node];
            return self.writer.on(at, "rejoin", [name]);
        }
        let Some(node) = self.victim() else { return };
        let stay = self.draw.chance(40);
        self.processes[node] = if stay {
            ProcessState::Out
        } else {
            ProcessState::Down
        };
        // If it rejoins while it is cut off, the others do not learn that, and its snapshot lists
        // nobody.
        self.gone[node] = true;
        let keys = format!("stay = {stay}");
        self.writer.with(at, "leave", [&self.names[node]], &keys);
    }

    fn force_leave(&mut self, at: u64) {
        let (Some(node), target) = (self.one(ProcessState::Running), self.some()) else {
            return;
        };
        let name = self.names[node].clone();
        let prune = self.draw.chance(30);
        if name != target[0] {
            let target = &target[0];
            self.falsely_reported = true;
            let place = self.names.iter().position(|name| name == target);
            self.gone[place.unwrap_or_default()] = true;
            let keys = format!("target = {target:?}, prune = {prune}");
            self.writer.with(at, "force_leave", [name], &keys);
        }
    }
}
