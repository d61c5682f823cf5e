//! Draws the random incidents with which the accuracy of `serf why` is measured.
//!
//! An incident is the text of a scenario: a cluster, the faults that are injected into it, and a
//! last step that runs `why` on a random member. Each fault also yields a [`Truth`], with which the
//! reply is compared. Times count from the start of the scenario.

use std::fmt::Write as _;
use std::ops::Range;
use std::time::Duration;

use villein_core::Name;
use villein_core::diagnosis::Cause;

use crate::draw::{Draw, Purpose};
use crate::scenario::writer::ScenarioWriter;
use crate::scenario::{HostId, addr};
use crate::units::{SECOND, millis};

/// Sizes of clusters. Large ones are rare, because they take most of the time.
const SIZES: [u32; 20] = [
    3, 3, 4, 4, 5, 5, 5, 6, 7, 7, 7, 8, 9, 10, 12, 15, 20, 30, 50, 100,
];
/// Smallest cluster with two faults. Each takes up to two members, and one more stays healthy.
const PAIRS_FROM: u32 = 5;
/// Earliest time of a fault, and the end of the scenario.
const BEGIN: Duration = Duration::from_secs(10);
const UNTIL: Duration = Duration::from_secs(150);

/// Draws a fault that begins at a time. Returns the names under which a finding may blame it.
type DrawFault = fn(&mut Draft, Duration) -> Vec<String>;

/// The kinds of faults.
pub(super) const KINDS: [(Cause, DrawFault); 20] = [
    (Cause::ProcessDead, |incident, at| {
        let verb = incident.draw.one_of(&["crash", "stop"]);
        // An announced stop is only a fault if the agent does not return soon.
        let wait = if verb == "stop" {
            20 * SECOND
        } else {
            Duration::ZERO
        };
        incident.begun = incident.begun.max(at + wait);
        incident.end(at, verb)
    }),
    (Cause::HostDown, Draft::host_down),
    (Cause::UdpBlocked, |incident, at| {
        incident.impair(at, "block = \"udp\"")
    }),
    (Cause::OneWayLink, Draft::one_way),
    (Cause::PartialLink, Draft::partial),
    (Cause::Frozen, Draft::frozen),
    (Cause::Loss, |incident, at| {
        let percent = 30 + incident.draw.below(31);
        incident.impair(at, &format!("loss = \"{percent}%\""))
    }),
    (Cause::Mtu, |incident, at| {
        let bytes = 350 + incident.draw.below(800);
        incident.impair(at, &format!("mtu = {bytes}"))
    }),
    (Cause::WrongKey, |incident, at| {
        incident.newcomer(at, "key = \"other\"")
    }),
    (Cause::WrongLabel, |incident, at| {
        incident.newcomer(at, "label = \"other\"")
    }),
    (Cause::SameAddress, |incident, at| {
        let twin = incident.victim();
        incident.newcomer(at, &format!("advertise = {twin:?}"))
    }),
    (Cause::Left, |incident, at| incident.end(at, "leave")),
    (Cause::ForceLeft, Draft::force_left),
    (Cause::Renamed, Draft::renamed),
    (Cause::Restarted, Draft::restarted),
    (Cause::WrongAddress, |incident, at| {
        let nobody = incident.spare("");
        incident.newcomer(at, &format!("advertise = {nobody:?}"))
    }),
    (Cause::TcpBlocked, |incident, at| {
        incident.impair(at, "block = \"tcp\"")
    }),
    (Cause::SlowLink, |incident, at| {
        let delay_ms = 550 + incident.draw.below(200);
        incident.impair(at, &format!("delay = \"{delay_ms}ms\""))
    }),
    (Cause::RestartLoop, Draft::restart_loop),
    (Cause::DiskError, |incident, at| {
        let victim = vec![incident.victim()];
        incident.writer.on(millis(at), "disk_full", &victim);
        // The event advances a clock, which the snapshot records.
        incident
            .writer
            .with(millis(at), "event", &victim, "name = \"deploy\"");
        victim
    }),
];

/// A fault that was injected.
pub(super) struct Truth {
    pub(super) cause: Cause,
    /// The names under which a finding may blame it.
    names: Vec<String>,
}

impl Truth {
    pub(super) fn blames(&self, name: &Name) -> bool {
        self.names.contains(&name.to_string())
    }
}

/// An incident while it is being drawn.
pub(super) struct Draft {
    draw: Draw,
    members: Vec<String>,
    /// The members without a fault. The first one never gets one.
    healthy: Vec<String>,
    /// The hosts on which the operator can ask.
    running: Vec<String>,
    hosts: u32,
    /// The `[[node]]` tables of the spare hosts.
    spares: String,
    writer: ScenarioWriter,
    /// The time by which all faults have begun. `serf why` is asked only after it.
    begun: Duration,
}

/// Returns the row of an incident: its place in [`KINDS`], or the next one for a healthy cluster.
pub(super) fn row(seed: u64) -> usize {
    usize::try_from(seed % (KINDS.len() as u64 + 1)).unwrap_or_default()
}

/// Returns the scenario of a seed, and its faults.
pub(super) fn draw(seed: u64) -> (String, Vec<Truth>) {
    let mut incident = Draft::new(seed, &SIZES);
    let mut kinds = Vec::from_iter(KINDS.get(row(seed)).copied());
    if !kinds.is_empty() && incident.hosts >= PAIRS_FROM && incident.draw.chance(30) {
        kinds.push(incident.draw.one_of(&KINDS));
    }
    let network = incident.network();
    if kinds.is_empty() {
        incident.planned_changes();
    }
    let truths = Vec::from_iter(
        kinds
            .into_iter()
            .map(|(cause, fault)| incident.inject(cause, fault)),
    );
    (incident.finish(seed, &network, &truths), truths)
}

/// Returns a scenario with two to five faults, of which those of links can overlap all others.
pub(super) fn draw_combined(seed: u64) -> String {
    let mut incident = Draft::new(seed, &SIZES[..SIZES.len() - 2]);
    let network = incident.network();
    let mut truths = Vec::new();
    for _ in 0..2 + incident.draw.below(4) {
        if incident.healthy.len() > 2 && incident.draw.chance(40) {
            let (cause, fault) = incident.draw.one_of(&KINDS);
            truths.push(incident.inject(cause, fault));
        } else {
            incident.impair_groups();
        }
    }
    if incident.healthy.len() > 1 && incident.draw.chance(30) {
        let name = incident.casualty();
        let key = incident.draw.one_of(&[
            "like = \"serf-0.9\"",
            "nat = true",
            "nat = { forward = true }",
        ]);
        let _ = write!(incident.spares, "\n[[node]]\nname = {name:?}\n{key}\n");
    }
    incident.finish(seed, &network, &truths)
}

impl Draft {
    fn new(seed: u64, sizes: &[u32]) -> Self {
        let mut draw = Draw::new(seed, Purpose::RandomScenario);
        let size = draw.one_of(sizes);
        let mut members: Vec<String> = (1..=size).map(|number| format!("n{number}")).collect();
        let first = draw.index(members.len());
        members.swap(0, first);
        Self {
            draw,
            healthy: members.clone(),
            running: members.clone(),
            members,
            hosts: size,
            spares: String::new(),
            writer: ScenarioWriter::default(),
            begun: BEGIN,
        }
    }

    /// Draws the last key of `[cluster]`, and the `[link]` table.
    fn network(&mut self) -> String {
        let encrypt = self.draw.chance(50);
        let delay = self.draw.one_of(&["0.2ms", "1ms..5ms", "5ms..50ms"]);
        let loss = self.draw.one_of(&["0%", "0%", "0.1%", "0.5%"]);
        format!("encrypt = {encrypt}\n\n[link]\ndelay = {delay:?}\nloss = {loss:?}\n")
    }

    fn inject(&mut self, cause: Cause, fault: DrawFault) -> Truth {
        let at = BEGIN + self.draw_millis(0..5_000);
        self.begun = self.begun.max(at);
        Truth {
            cause,
            names: fault(self, at),
        }
    }

    /// Adds the step `why`, and returns the scenario.
    fn finish(mut self, seed: u64, network: &str, truths: &[Truth]) -> String {
        let at = self.begun + self.draw_millis(3_000..30_000);
        self.writer
            .on(millis(at), "why", [self.draw.one_of(&self.running)]);
        let snapshot = truths.iter().any(|truth| truth.cause == Cause::DiskError);
        let title = truths
            .iter()
            .map(|truth| format!("{} {}", truth.cause.name(), truth.names[0]));
        let title = Vec::from_iter(title).join(", ");
        let until_ms = millis(UNTIL);
        let Self {
            hosts,
            spares,
            writer,
            ..
        } = self;
        format!(
            "[run]\ntitle = {title:?}\nseed = {seed}\nuntil = \"{until_ms}ms\"\n\n\
             [cluster]\ncount = {hosts}\nstart = \"joined\"\nsnapshot = {snapshot}\n\
             {network}{spares}{writer}"
        )
    }

    /// Gives a fault to the links between two random groups.
    fn impair_groups(&mut self) {
        let mut rest = self.members.clone();
        let draw = &mut self.draw;
        let mut groups = [1, 0].map(|spared| {
            let most = rest.len() - spared;
            let counts = [1, 1 + draw.index(most), if spared == 0 { most } else { 1 }];
            Vec::from_iter(
                (0..draw.one_of(&counts)).map(|_| rest.swap_remove(draw.index(rest.len()))),
            )
        });
        groups.swap(0, draw.index(2));
        let property = match draw.below(10) {
            0..5 => format!(
                "block = {:?}, stateful = {}",
                draw.one_of(&["udp", "tcp", "all"]),
                draw.chance(30)
            ),
            5 | 6 => format!("loss = \"{}%\"", 10 + draw.below(41)),
            7 => format!("mtu = {}", 350 + draw.below(1_000)),
            8 => format!("delay = \"{}ms\"", 550 + draw.below(200)),
            _ => format!("{} = \"100%\"", draw.one_of(&["refuse", "reset"])),
        };
        let ([from, to], both) = (groups, draw.chance(50));
        let at = self.later(BEGIN, 5 * SECOND);
        self.writer.table(
            millis(at),
            "link",
            &format!("from = {from:?}, to = {to:?}, both = {both}, {property}"),
        );
    }

    fn victim(&mut self) -> String {
        self.healthy
            .remove(1 + self.draw.index(self.healthy.len() - 1))
    }

    /// Draws a victim on which the operator cannot ask.
    fn casualty(&mut self) -> String {
        let victim = self.victim();
        self.running.retain(|name| *name != victim);
        victim
    }

    /// Adds a host without a process, with these keys.
    fn spare(&mut self, keys: &str) -> String {
        self.hosts += 1;
        let name = format!("n{}", self.hosts);
        let _ = write!(
            self.spares,
            "\n[[node]]\nname = {name:?}\ndown = true\n{keys}\n"
        );
        name
    }

    /// Draws a duration from a range of milliseconds, the unit of the scenario's text.
    fn draw_millis(&mut self, range: Range<u64>) -> Duration {
        Duration::from_millis(range.start + self.draw.below(range.end - range.start))
    }

    /// Returns a time up to `most` after `at`. The operator asks after it.
    fn later(&mut self, at: Duration, most: Duration) -> Duration {
        let later = at + self.draw_millis(1..millis(most) + 1);
        self.begun = self.begun.max(later);
        later
    }

    fn end(&mut self, at: Duration, verb: &str) -> Vec<String> {
        let victim = vec![self.casualty()];
        self.writer.on(millis(at), verb, &victim);
        victim
    }

    fn host_down(&mut self, at: Duration) -> Vec<String> {
        let has_power = self.draw.chance(50);
        let victim = vec![if has_power {
            self.victim()
        } else {
            self.casualty()
        }];
        if has_power {
            self.writer.on(millis(at), "unplug", &victim);
        } else {
            self.writer
                .with(millis(at), "crash", &victim, "power = true");
        }
        victim
    }

    /// Gives a property to one link or to all links of a host, in one direction or in both.
    fn impair(&mut self, at: Duration, property: &str) -> Vec<String> {
        let mut victims = vec![self.victim()];
        let other = if self.draw.chance(25) {
            self.victim()
        } else {
            "*".to_owned()
        };
        let one = &victims[0];
        let both = self.draw.chance(50);
        let (from, to) = if self.draw.chance(50) {
            (one, &other)
        } else {
            (&other, one)
        };
        self.writer.table(
            millis(at),
            "link",
            &format!("from = {from:?}, to = {to:?}, both = {both}, {property}"),
        );
        victims.push(other);
        victims
    }

    fn one_way(&mut self, at: Duration) -> Vec<String> {
        let from = self.victim();
        let to = self.victim();
        self.writer.table(
            millis(at),
            "cut_one_way",
            &format!("from = [{from:?}], to = [{to:?}]"),
        );
        vec![from]
    }

    /// Cuts a member off from one other, from half of the others, or from all but one.
    fn partial(&mut self, at: Duration) -> Vec<String> {
        let victims = [self.victim(), self.victim()];
        let percent = self.draw.one_of(&[0, 50, 100]);
        let mut far = self.members[1..].to_vec();
        far.retain(|name| {
            *name == victims[1] || (*name != victims[0] && self.draw.chance(percent))
        });
        self.writer.on(millis(at), "cut", [&victims[..1], &far]);
        victims[..if far.len() == 1 { 2 } else { 1 }].to_vec()
    }

    /// Pauses a process: for good, or repeatedly for 4 to 12 s, or for 1 to 2 s with less than a
    /// second in between.
    fn frozen(&mut self, at: Duration) -> Vec<String> {
        let long = (
            self.draw_millis(4_000..12_000),
            self.draw_millis(8_000..20_000),
        );
        let brief = (self.draw_millis(1_000..2_000), self.draw_millis(300..1_000));
        let Some((stalled, runs)) = self.draw.one_of(&[None, Some(long), Some(brief)]) else {
            return self.end(at, "pause");
        };
        let victim = vec![self.victim()];
        let mut begin = at;
        while begin + stalled < UNTIL {
            self.writer.on(millis(begin), "pause", &victim);
            self.writer.on(millis(begin + stalled), "resume", &victim);
            begin += stalled + runs;
        }
        victim
    }

    /// Starts an agent with a wrong setting, which tries to join.
    fn newcomer(&mut self, at: Duration, setting: &str) -> Vec<String> {
        let target = self.healthy[0].clone();
        let interval = self.draw.one_of(&["5s", "30s"]);
        let name = self.spare(&format!(
            "{setting}\nretry_join = {{ targets = [{target:?}], interval = {interval:?} }}"
        ));
        self.writer.on(millis(at), "restart", [&name]);
        self.running.push(name.clone());
        vec![name, addr(HostId(self.hosts - 1)).ip().to_string()]
    }

    fn force_left(&mut self, at: Duration) -> Vec<String> {
        let victim = self.end(at, "crash");
        let at = self.later(at, 20 * SECOND);
        self.writer.with(
            millis(at),
            "force_leave",
            &self.healthy[..1],
            &format!("target = {:?}", victim[0]),
        );
        victim
    }

    fn renamed(&mut self, at: Duration) -> Vec<String> {
        let victim = self.end(at, "crash");
        let back = self.later(at, 10 * SECOND);
        let name = self.spare("");
        let targets = &self.healthy[..self.draw.index(2)];
        self.writer.with(
            millis(back),
            "restart",
            &victim,
            &format!("as = {name:?}, disk = \"lost\", join = {targets:?}"),
        );
        victim
    }

    /// Kills a process again and again, and starts it after a pause.
    fn restart_loop(&mut self, at: Duration) -> Vec<String> {
        let victim = vec![self.casualty()];
        let down = self.draw_millis(100..3_100);
        let up = self.draw_millis(1_000..7_000);
        let join = format!("join = {:?}", &self.healthy[..1]);
        let mut begin = at;
        while begin + down < UNTIL {
            self.writer.on(millis(begin), "crash", &victim);
            self.writer
                .with(millis(begin + down), "restart", &victim, &join);
            begin += down + up;
        }
        self.begun = self.begun.max(at + 3 * (down + up));
        victim
    }

    /// Gives a healthy cluster one of four histories that are no faults: no change, a rolling
    /// restart with `stop`, one with `leave`, or new hosts that join and leave.
    fn planned_changes(&mut self) {
        let asker = self.members[0].clone();
        let kind = self.draw.below(4);
        let others = self.members[1..].to_vec();
        let join = format!("join = [{asker:?}]");
        if kind > 0 {
            self.running = vec![asker];
        }
        let mut at = BEGIN;
        for member in others.iter().cycle().take(12 * usize::from(kind > 0)) {
            let down = self.draw_millis(200..3_200);
            if kind == 1 {
                self.writer.on(millis(at), "stop", [member]);
                self.writer
                    .with(millis(at + down), "restart", [member], &join);
            } else if kind == 2 {
                self.writer.on(millis(at), "leave", [member]);
                at += 4 * SECOND;
                self.writer
                    .with(millis(at + down), "restart", [member], &join);
            } else {
                let new = self.spare("");
                self.writer.with(millis(at), "restart", [&new], &join);
                self.writer
                    .on(millis(at + 2 * SECOND + 4 * down), "leave", [&new]);
            }
            at += down + self.draw_millis(1_000..4_000);
        }
    }

    fn restarted(&mut self, at: Duration) -> Vec<String> {
        let victim = vec![self.victim()];
        let back = self.later(at, 15 * SECOND);
        self.writer
            .on(millis(at), self.draw.one_of(&["crash", "stop"]), &victim);
        self.writer.with(
            millis(back),
            "restart",
            &victim,
            &format!("join = {:?}", &self.healthy[..1]),
        );
        victim
    }
}
