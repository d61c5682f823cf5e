//! Random scenarios in which `serf keys -rotate` runs during faults. Times are in milliseconds.
//!
//! Once the faults and the commands have ended, and before any key is repaired, the members that ran
//! throughout must be able to decrypt each other. The operator then follows the printed advice, and one
//! further rotation must succeed on all hosts. `world/rotations.rs` checks whom a success names.

use super::{others, some_of};
use crate::draw::{Draw, Purpose};
use crate::scenario::writer::ScenarioWriter;

/// The time of the first rotation.
const BEGIN: u64 = 30_000;
/// Time in which a command ends once the faults have ended, including its wait for absent hosts.
const COMMAND_ENDS: u64 = 100_000;
/// Time to remove a full keyring, if many queries wait for a lost response.
const CLEANS_UP: u64 = 240_000;
/// Time for hosts to find their cluster again.
const SETTLES: u64 = 45_000;
/// The host that follows the advice. It is a join target, and no random fault ends its process.
const OPERATOR: [&str; 1] = ["n1"];
/// The host that may join during a rotation.
const NEWCOMER: &str = "z";

type Situation = fn(&mut Rehearsal);

const SITUATIONS: [(&str, Situation); 8] = [
    ("a rotation after a reboot", Rehearsal::own_reboot),
    ("a rotation during reboots", Rehearsal::reboots),
    ("a rotation after a power loss", Rehearsal::power_loss),
    ("a rotation without a keyring file", Rehearsal::without_file),
    ("rival rotations", Rehearsal::rivals),
    ("rotations with one key", Rehearsal::same_key),
    ("rotations during any faults", Rehearsal::any_faults),
    ("rotations during any faults", Rehearsal::any_faults),
];

struct Rehearsal {
    draw: Draw,
    writer: ScenarioWriter,
    names: Vec<String>,
    /// The hosts that no step has ended so far.
    steady: Vec<String>,
    /// The hosts that stay down until the advice has been followed.
    down: Vec<String>,
    /// The hosts on which a command has run.
    askers: Vec<String>,
    is_interrupted: bool,
    newcomer_has_file: bool,
    /// The time of the last fault or command.
    end: u64,
}

/// Returns the text of the scenario for `seed`.
pub(super) fn scenario(seed: u64) -> String {
    let mut draw = Draw::new(seed, Purpose::RandomScenario);
    let names = Vec::from_iter((1..=draw.one_of(&[3, 4, 5, 8])).map(|it| format!("n{it}")));
    let head = format!(
        "[cluster]\nnodes = [\"n1..n{}\", {NEWCOMER:?}]\nstart = \"join\"\nwire = {:?}\nencrypt = true\n\
        keyring_file = true\nsnapshot = true\nretry_join = {{ targets = [\"n1\", \"n2\"], interval = \"2s\" }}\n\n\
        [link]\ndelay = {:?}\nloss = {:?}\n",
        names.len(),
        draw.one_of(&["native", "auto", "memberlist"]),
        draw.one_of(&["0.2ms", "1ms..5ms", "5ms..50ms"]),
        draw.one_of(&["0%", "0%", "3%"]),
    );
    let (title, situation) = draw.one_of(&SITUATIONS);
    let mut rehearsal = Rehearsal {
        draw,
        writer: ScenarioWriter::default(),
        steady: names.clone(),
        names,
        down: Vec::new(),
        askers: Vec::new(),
        is_interrupted: false,
        newcomer_has_file: true,
        end: BEGIN,
    };
    situation(&mut rehearsal);
    let run = super::run_section(seed, title, rehearsal.calm());
    let newcomer = format!(
        "\n[[node]]\nname = {NEWCOMER:?}\ndown = true\nkeyring_file = {}\n",
        rehearsal.newcomer_has_file
    );
    format!("{run}{head}{newcomer}{}", rehearsal.writer)
}

impl Rehearsal {
    /// `options` has further keys of the step, each after a comma.
    fn rotate(&mut self, at: u64, host: &str, key: &str, options: &str) {
        self.writer
            .with(at, "key", [host], &format!("rotate = {key:?}{options}"));
        self.askers.push(host.to_owned());
        self.end = self.end.max(at);
    }

    fn expect_success(&mut self, host: &str, key: &str) {
        self.writer.expect(&format!(
            "at = {host:?}\nreplies = \"keys rotate {key}: done\""
        ));
    }

    /// Draws an offset that hits the installation, the switch, the grace period or the removal.
    fn offset(&mut self) -> u64 {
        let (from, spread) = self
            .draw
            .one_of(&[(0, 50), (0, 1_500), (0, 14_000), (10_000, 2_500)]);
        from + self.draw.below(spread)
    }

    /// Hosts that leave and return within a minute must not be locked out, so they count as steady.
    fn reboots(&mut self) {
        let hosts = self.names[1..].to_vec();
        let earliest = self.draw.one_of(&[1_500, 15_000]);
        let at = BEGIN + 1_000 - self.draw.below(earliest);
        if self.draw.chance(50) {
            let down = 500 + self.draw.below(15_000);
            self.writer.with(
                at,
                "rolling",
                &hosts,
                &format!("end = \"leave\", down = \"{down}ms\""),
            );
            self.end += hosts.len() as u64 * down;
        } else {
            let hosts = some_of(&hosts, &mut self.draw);
            self.writer.on(at, "leave", &hosts);
            self.writer
                .on(at + 5_000 + self.draw.below(45_000), "restart", &hosts);
        }
        self.rotate(BEGIN, OPERATOR[0], "second", "");
        self.expect_success(OPERATOR[0], "second");
    }

    /// The agent of the command has missed the leave of a host that is still rebooting.
    fn own_reboot(&mut self) {
        self.writer.on(10_000, "leave", OPERATOR);
        self.writer
            .on(10_000 + self.draw.below(10_000), "leave", "n3");
        self.writer.on(BEGIN - 5_000, "restart", OPERATOR);
        self.writer
            .on(BEGIN + self.draw.below(30_000), "restart", "n3");
        self.rotate(BEGIN, OPERATOR[0], "second", "");
        self.expect_success(OPERATOR[0], "second");
    }

    fn power_loss(&mut self) {
        self.writer
            .with(15_000, "crash", &self.names, "power = true");
        self.down = self
            .steady
            .split_off(2 + self.draw.index(self.names.len() - 2));
        self.writer.on(16_000, "restart", &self.steady);
        self.rotate(BEGIN, OPERATOR[0], "second", "");
    }

    /// The rotation must fail, so that the agent without a file can still rejoin after a restart.
    fn without_file(&mut self) {
        self.newcomer_has_file = false;
        self.writer.on(10_000, "restart", NEWCOMER);
        let host = self.draw.one_of(&self.names);
        self.rotate(BEGIN, &host, "second", "");
        self.writer.expect(&format!(
            "at = {host:?}\nreplies = \"keys rotate second: failed\""
        ));
        self.writer.on(BEGIN + 30_000, "restart", NEWCOMER);
        self.writer.expect_by(BEGIN + 50_000, "can_decrypt = true");
        self.writer.on(BEGIN + 60_000, "leave", NEWCOMER);
    }

    /// After ten rounds, the leftover keys no longer fit into a response, or even into a keyring.
    fn rivals(&mut self) {
        let options = self
            .draw
            .one_of(&["", "", ", grace = \"1s\"", ", grace = \"0s\""]);
        let is_cron = self.draw.chance(50);
        for round in 0..self.draw.one_of(&[1, 1, 1, 10]) {
            for host in &self.names.clone() {
                let offset = if is_cron {
                    self.draw.below(50)
                } else {
                    self.offset()
                };
                self.rotate(
                    BEGIN + round * 40_000 + offset,
                    host,
                    &format!("{host}-{round}"),
                    options,
                );
            }
        }
    }

    fn same_key(&mut self) {
        for host in ["n1", "n2", "n3"] {
            let at = BEGIN + self.offset();
            self.rotate(at, host, "second", "");
            self.expect_success(host, "second");
        }
    }

    fn any_faults(&mut self) {
        for number in 0..self.draw.one_of(&[1, 1, 2, 3]) {
            let at = BEGIN + number * self.offset();
            let host = self.draw.one_of(&self.names);
            let patience = self.draw.one_of(&["0s", "5s", "1m", "1m"]);
            let grace = self.draw.one_of(&["1s", "10s", "10s"]);
            let mut options = format!(", patience = {patience:?}, grace = {grace:?}");
            if self.draw.chance(20) {
                options += &format!(", interrupt_after = \"{}ms\"", self.offset());
                self.is_interrupted = true;
            }
            self.rotate(at, &host, &format!("key{number}"), &options);
        }
        for _ in 0..=self.draw.below(4) {
            let at = BEGIN + self.offset() - self.draw.one_of(&[0, 0, 1_000, 10_000]);
            let longest = self.draw.one_of(&[3_000, 20_000, 80_000]);
            let until = at + 100 + self.draw.below(longest);
            self.fault(at, until);
            self.end = self.end.max(until);
        }
    }

    fn fault(&mut self, at: u64, until: u64) {
        let some = some_of(&self.names, &mut self.draw);
        match self.draw.below(8) {
            0 => {
                self.writer
                    .on(at, "cut", [&some, &others(&self.names, &some)]);
                self.writer.on(until, "heal", "all");
            }
            1 => {
                self.writer.on(at, "pause", &some);
                self.writer.on(until, "resume", &some);
                self.is_interrupted |= some.iter().any(|it| self.askers.contains(it));
            }
            2 => {
                self.writer.on(at, "disk_full", &some);
                self.writer.on(until, "disk_freed", &some);
            }
            3 => {
                self.provision_newcomer(at);
                self.writer.on(at, "restart", NEWCOMER);
            }
            4 => {
                self.writer
                    .with(at, "disk_slow", &some, "by = \"10ms..3s\"");
                self.writer.on(until, "disk_freed", &some);
            }
            _ => self.end_process(at, until),
        }
    }

    fn provision_newcomer(&mut self, at: u64) {
        self.writer
            .with(at, "key", OPERATOR, &format!("copy_to = {NEWCOMER:?}"));
    }

    /// Ends a process, if two others keep running.
    fn end_process(&mut self, at: u64, until: u64) {
        if self.steady.len() < 3 {
            return;
        }
        let host = self
            .steady
            .remove(1 + self.draw.index(self.steady.len() - 1));
        self.is_interrupted |= self.askers.contains(&host);
        match self
            .draw
            .one_of(&["crash", "stop", "leave", "leave", "power"])
        {
            "power" => self.writer.with(at, "crash", [&host], "power = true"),
            verb => self.writer.on(at, verb, &host),
        }
        if self.draw.chance(80) {
            self.writer.on(until, "restart", &host);
        } else {
            self.down.push(host);
        }
    }

    /// Adds the checks and the last rotation. Returns the end of the scenario.
    fn calm(&mut self) -> u64 {
        let mut at = self.end + COMMAND_ENDS;
        self.writer
            .expect_by(at, &format!("at = {:?}\ncan_decrypt = true", self.steady));
        if self.is_interrupted {
            // Such a command has only advised to repeat it.
            self.rotate(at, OPERATOR[0], "repeated", "");
            at += COMMAND_ENDS;
        }
        self.writer
            .with(at, "key", OPERATOR, "follow_advice = true");
        // No command can name a host that has never managed to join.
        self.provision_newcomer(at);
        if !self.down.is_empty() {
            self.writer.on(at, "restart", &self.down);
        }
        self.rotate(at + SETTLES, OPERATOR[0], "last", "");
        self.expect_success(OPERATOR[0], "last");
        self.writer.expect("keys = [\"last\"]");
        self.writer.expect("converged = true");
        at + SETTLES + CLEANS_UP
    }
}
