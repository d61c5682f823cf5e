//! Random incidents. Each kind has split or confused real clusters. The links are good except for
//! the incident, so the expectations are strict.
//!
//! An incident is one of the kinds of scenario that `sim sweep` draws from a seed (`mod.rs`): a
//! fixed story, such as a partition with force-leaves, whose sizes and times are random.

use std::fmt::Write as _;

use super::{SPARE, others, traffic};
use crate::draw::{Draw, Purpose};
use crate::scenario::writer::ScenarioWriter;

/// Time of the first step, in milliseconds.
const BEGIN: u64 = 10_000;

/// Time for the cluster to converge after an incident, in milliseconds.
const SETTLES: u64 = 60_000;

/// Sizes of clusters. Large ones are rare, because they take most of the time.
const SIZES: [usize; 24] = [
    3, 3, 3, 4, 4, 4, 5, 5, 5, 5, 6, 6, 6, 7, 7, 8, 8, 9, 10, 12, 15, 20, 30, 60,
];

/// Longest time for which a member is stopped for a planned restart, in milliseconds. The members
/// wait for at least 5 s.
const RESTART_MAX: u64 = 4_500;

/// Draws the steps of an incident. Returns the end of the run, in milliseconds.
type DrawSteps = fn(&mut Incident) -> u64;

/// The kinds of incidents with their titles.
const KINDS: [(&str, DrawSteps); 5] = [
    ("planned restarts", Incident::planned_restarts),
    (
        "members are removed during an outage",
        Incident::removed_in_an_outage,
    ),
    (
        "a replaced member comes back",
        Incident::replaced_member_returns,
    ),
    (
        "some sites cannot reach each other",
        Incident::partial_links,
    ),
    (
        "a host starts during a partition",
        Incident::start_in_a_partition,
    ),
];

/// An incident while it is being drawn.
struct Incident {
    draw: Draw,
    names: Vec<String>,
    /// `true` if the cluster has a spare host.
    spare: bool,
    writer: ScenarioWriter,
}

/// Returns the text of the incident for `seed`.
pub(super) fn scenario(seed: u64) -> String {
    let mut draw = Draw::new(seed, Purpose::RandomScenario);
    let count = draw.one_of(&SIZES);
    let names = (1..=count).map(|number| format!("n{number}")).collect();
    let mut incident = Incident {
        draw,
        names,
        spare: false,
        writer: ScenarioWriter::default(),
    };
    let mut head = incident.head();
    let (title, draw_steps) = incident.draw.one_of(&KINDS);
    let until = draw_steps(&mut incident);
    let mut hosts = incident.names;
    let mut writer = incident.writer;
    traffic::some_events(
        seed,
        &mut writer,
        &hosts,
        BEGIN,
        BEGIN + (until - BEGIN) / 4,
    );
    if incident.spare {
        hosts.push(SPARE.to_owned());
        head += &format!("\n[[node]]\nname = {SPARE:?}\ndown = true\n");
    }
    let run = super::run_section(seed, title, until);
    format!("{run}[cluster]\nnodes = {hosts:?}\nstart = \"joined\"\n{head}{writer}")
}

impl Incident {
    /// Draws the settings of the cluster.
    fn head(&mut self) -> String {
        let wire = self.draw.one_of(&["native", "auto", "auto", "memberlist"]);
        let mut text = format!("wire = \"{wire}\"\n");
        for key in ["encrypt", "snapshot"] {
            if self.draw.chance(30) {
                let _ = writeln!(text, "{key} = true");
            }
        }
        let delay = self.draw.one_of(&["0.2ms", "1ms..5ms", "5ms..50ms"]);
        let _ = write!(text, "\n[link]\ndelay = \"{delay}\"\n");
        text
    }

    /// Members are stopped without a leave and return in time, one after another or some at once.
    /// No member reports them. One that is killed afterwards is reported.
    fn planned_restarts(&mut self) -> u64 {
        let mut at = BEGIN;
        for _ in 0..1 + self.draw.below(6) {
            for name in &self.some(self.names.len().div_ceil(4)) {
                let back = at + self.draw.below(RESTART_MAX);
                self.writer.on(at, "stop", [name]);
                self.writer.on(back, "restart", [name]);
            }
            at += RESTART_MAX + 3_000 + self.draw.below(5_000);
        }
        // A member that joined while another one was suspected learns of it by an early push/pull.
        at += 4_000;
        self.writer
            .expect_by(at, "never_events = [\"member-failed\"]");
        self.writer.expect_by(at, "converged = true");
        let killed = self.some(1);
        self.writer.on(at, "crash", &killed);
        let others = others(&self.names, &killed);
        let killed = &killed[0];
        let sees = format!("at = {others:?}\nsees = {{ {killed} = \"failed\" }}");
        self.writer.expect(&sees);
        // Gossip may miss one of many members, which then learns it by push/pull.
        let is_large = self.names.len() > 20;
        at + if is_large { 120_000 } else { 25_000 }
    }

    /// The cluster is cut in two. Members of one side or of both force some or all members of the
    /// other side to leave.
    fn removed_in_an_outage(&mut self) -> u64 {
        let one = self.some(self.names.len() - 1);
        let other = others(&self.names, &one);
        self.writer.on(BEGIN, "cut", [&one, &other]);
        // By then, both sides list the other as failed.
        let at = BEGIN + 60_000 + self.draw.below(30_000);
        let all = self.draw.chance(50);
        let sides = if self.draw.chance(60) { 2 } else { 1 };
        for (here, there) in [(&one, &other), (&other, &one)].into_iter().take(sides) {
            let by = self.draw.one_of(here);
            let removed = if all {
                there.len()
            } else {
                1 + self.draw.index(there.len())
            };
            for name in &there[..removed] {
                let at = at + self.draw.below(3_000);
                let keys = format!("target = {name:?}");
                self.writer.with(at, "force_leave", [&by], &keys);
            }
        }
        let heals = at + 5_000 + self.draw.below(60_000);
        self.writer.on(heals, "heal", "all");
        self.converges_by(heals + SETTLES)
    }

    /// A member is cut off or frozen, and replaced by an agent with its name on another host. Then
    /// it comes back. One of the two stops.
    fn replaced_member_returns(&mut self) -> u64 {
        self.spare = true;
        let old = self.some(1);
        let mut others = others(&self.names, &old);
        let target = self.draw.one_of(&others);
        others.push(SPARE.to_owned());
        let is_cut = self.draw.chance(50);
        let replaced = BEGIN + self.draw.below(60_000);
        let back = replaced + 5_000 + self.draw.below(60_000);
        let keys = format!("as = {:?}, join = [{target:?}]", old[0]);
        if is_cut {
            self.writer.on(BEGIN, "cut", [old, others]);
            self.writer.with(replaced, "restart", [SPARE], &keys);
            self.writer.on(back, "heal", "all");
        } else {
            self.writer.on(BEGIN, "pause", &old);
            self.writer.with(replaced, "restart", [SPARE], &keys);
            self.writer.on(back, "resume", &old);
        }
        self.converges_by(back + SETTLES)
    }

    /// Three or more sites, of which some pairs cannot reach each other. The first site reaches
    /// all, so no member is reported.
    fn partial_links(&mut self) -> u64 {
        let count = 3 + self.draw.index(self.names.len().min(6) - 2);
        let (first, rest) = self.names.split_at(count);
        let mut sites: Vec<_> = first.iter().map(|name| vec![name]).collect();
        for name in rest {
            sites[self.draw.index(count)].push(name);
        }
        let pairs: Vec<(usize, usize)> = (1..count)
            .flat_map(|one| (one + 1..count).map(move |other| (one, other)))
            .collect();
        let sure = self.draw.index(pairs.len());
        for (number, (one, other)) in pairs.into_iter().enumerate() {
            if number == sure || self.draw.chance(50) {
                let at = BEGIN + self.draw.below(10_000);
                self.writer.on(at, "cut", [&sites[one], &sites[other]]);
            }
        }
        let heals = BEGIN + 30_000 + self.draw.below(90_000);
        self.writer.on(heals, "heal", "all");
        self.writer.expect("never_events = [\"member-failed\"]");
        self.converges_by(heals + SETTLES)
    }

    /// A new host joins the side of a partition whose event clock is ahead. It skips the past events
    /// of that side, but handles a later one of the other side, whose Lamport time is lower.
    fn start_in_a_partition(&mut self) -> u64 {
        self.spare = true;
        let behind = self.some(self.names.len() - 1);
        let mut ahead = others(&self.names, &behind);
        let (target, sender) = (self.draw.one_of(&ahead), self.draw.one_of(&behind));
        ahead.push(SPARE.to_owned());
        self.writer.on(BEGIN, "cut", [behind, ahead]);
        let past = "name = \"past\", count = 20, coalesce = false";
        self.writer.with(BEGIN + 1_000, "event", [&target], past);
        let starts = BEGIN + 5_000 + self.draw.below(30_000);
        let keys = format!("join = [{target:?}]");
        self.writer.with(starts, "restart", [SPARE], &keys);
        // Right after the start, the bounds of an age are too wide to prove that the event is new.
        let sent = starts + 3_000 + self.draw.below(20_000);
        self.writer.with(
            sent,
            "event",
            [sender],
            "name = \"later\", coalesce = false",
        );
        let heals = sent + self.draw.below(30_000);
        self.writer.on(heals, "heal", "all");
        self.writer.expect_event(SPARE, "past", 0);
        self.writer.expect_event(SPARE, "later", 1);
        self.converges_by(heals + SETTLES)
    }

    /// Expects that the cluster has converged at this time, and stays so. Returns the end of the
    /// run.
    fn converges_by(&mut self, at: u64) -> u64 {
        self.writer.expect_by(at, "converged = true");
        self.writer.expect("converged = true");
        at + 10_000
    }

    /// Draws between one and `most` members.
    fn some(&mut self, most: usize) -> Vec<String> {
        let count = 1 + self.draw.index(most);
        let mut names = self.names.clone();
        for _ in 0..names.len() - count {
            names.remove(self.draw.index(names.len()));
        }
        names
    }
}
