//! Draws the steps of a scenario on the time axis of the HTML report. A fault with a duration is a
//! *bar* from the step that begins it to the one that ends it, and any other step is a *mark*.
//!
//! A fault can end piece by piece: after `pause = ["a", "b"]`, each node may be resumed separately.
//! So an open bar keeps the [`Part`]s that have not ended. The same bars tell which faults were
//! active when an expectation failed.

use std::collections::{BTreeMap, BTreeSet};

use villein_core::{Activity, Command, Time};
use villein_page::Bar;

use crate::describe::words;
use crate::scenario::{
    HostFault, HostId, Lasting, Link, LinkProperty, LinkRule, Route, Scenario, Uplink, UplinkRule,
    Verb, across, one_way,
};
use crate::units::{MILLISECOND, TimeExt};

/// Maximum number of bars and marks.
const BARS_MAX: usize = 4_000;

/// A row of the time axis.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    Host(HostFault),
    Stall,
    Cut,
    Link,
    Uplink,
    Clock,
    Forged,
    Dns,
    Asked,
    Settings,
    FailedRotation,
    Members,
}

impl Lane {
    /// Returns the name that `charts.js` knows.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Host(HostFault::Down) => "crash",
            Self::Host(HostFault::Paused) => "pause",
            Self::Host(HostFault::Unplugged) => "unplug",
            Self::Host(HostFault::SlowCpu) => "cpu",
            Self::Host(HostFault::Disk) => "disk",
            Self::Stall => "stall",
            Self::Cut => "cut",
            Self::Link => "link",
            Self::Uplink => "uplink",
            Self::Clock => "clock",
            Self::Forged => "forged",
            Self::Dns => "dns",
            Self::Asked => "asked",
            Self::Settings => "settings",
            Self::FailedRotation => "rotation",
            Self::Members => "members",
        }
    }
}

/// A fault in progress.
struct OpenBar {
    lane: Lane,
    from: Time,
    line: Option<usize>,
    text: String,
    /// The parts that have not ended.
    parts: BTreeSet<Part>,
}

/// A part of a fault that can end separately.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    /// A node, and the index of its activity if that is stalled.
    Node(HostId, Option<usize>),
    Link(Route),
    Property(LinkProperty, Route),
    /// The uplink of a host.
    Uplink(HostId),
}

impl Part {
    const fn node(self) -> Option<HostId> {
        match self {
            Self::Node(host, _) => Some(host),
            Self::Link(..) | Self::Property(..) | Self::Uplink(_) => None,
        }
    }

    fn is_on(self, nodes: &[HostId]) -> bool {
        self.node().is_some_and(|host| nodes.contains(&host))
    }
}

/// Returns the bars and marks of all steps up to `end` (in milliseconds), and the number of those
/// that exceed the limit.
pub(super) fn bars(scenario: &Scenario, end: u64) -> (Vec<Bar>, usize) {
    let end = Time::from_millis(end);
    let mut drawn = Drawn::up_to(scenario, end + MILLISECOND, samples(scenario), &|_| true);
    // A rate is a fault only while it fills the queue, which `uplinks.rs` draws. A step remains as a mark.
    let is_initial = |item: &Item| scenario.uplinks.iter().any(|it| Some(it.line) == item.line);
    drawn.retain(|item| item.lane != Lane::Uplink || !is_initial(item));
    for item in drawn.iter_mut().filter(|it| it.lane == Lane::Uplink) {
        item.until = None;
    }
    let bar = |item: Item| Bar {
        lane: item.lane.name(),
        from: item.from.whole_millis(),
        until: item.until.map(|until| until.min(end).whole_millis()),
        text: item.text,
    };
    let left_out = drawn.len().saturating_sub(BARS_MAX);
    (
        drawn.into_iter().take(BARS_MAX).map(bar).collect(),
        left_out,
    )
}

/// A fault with its line, and the time for which it affects certain nodes.
pub(super) struct Fault {
    pub(super) from: Time,
    /// [`Time::MAX`] if no step ends it.
    pub(super) until: Time,
    pub(super) text: String,
}

/// How closely a fault must concern some nodes.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    /// It is on one of them, or on a link between two.
    Between,
    /// It is on any host, or on a link of one of them.
    Around,
}

/// Returns the faults that concern `hosts` at any time, except for those of `outages.rs`.
pub(super) fn faults(scenario: &Scenario, hosts: &[HostId], scope: Scope) -> Vec<Fault> {
    let has = |host| hosts.contains(&host);
    let concerns = |part| match (part, scope) {
        (Part::Node(host, _) | Part::Uplink(host), Scope::Between) => has(host),
        (Part::Node(..) | Part::Uplink(_), Scope::Around) => true,
        (Part::Link(route) | Part::Property(_, route), Scope::Between) => {
            has(route.from) && has(route.to)
        }
        (Part::Link(route) | Part::Property(_, route), Scope::Around) => {
            has(route.from) || has(route.to)
        }
    };
    let fault = |item: Item| {
        let text = match item.line {
            Some(line) => format!("{} (line {line})", item.text),
            None => format!("{} (in [link])", item.text),
        };
        Some(Fault {
            from: item.from,
            until: item.until?,
            text,
        })
    };
    let samples = [&samples(scenario), hosts].concat();
    let items = Drawn::up_to(scenario, Time::MAX, samples, &concerns);
    let items = items
        .into_iter()
        .filter(|it| it.lane != Lane::Host(HostFault::Down));
    items.filter_map(fault).collect()
}

/// A bar, or without an end, a mark.
struct Item {
    lane: Lane,
    from: Time,
    until: Option<Time>,
    line: Option<usize>,
    text: String,
}

struct Drawn<'a> {
    scenario: &'a Scenario,
    samples: Vec<HostId>,
    /// Selects the parts that are followed.
    is_wanted: &'a dyn Fn(Part) -> bool,
    /// The time and the line of the current step.
    now: Time,
    line: Option<usize>,
    bars: Vec<Item>,
    open: Vec<OpenBar>,
    /// The current uplinks, by their first host.
    uplinks: BTreeMap<HostId, Uplink>,
}

impl<'a> Drawn<'a> {
    /// Draws the steps before `end`, which ends all bars. Returns the items by their beginning.
    fn up_to(
        scenario: &'a Scenario,
        end: Time,
        samples: Vec<HostId>,
        is_wanted: &'a dyn Fn(Part) -> bool,
    ) -> Vec<Item> {
        let mut drawn = Self {
            scenario,
            samples,
            is_wanted,
            now: Time::ZERO,
            line: None,
            bars: Vec::new(),
            open: Vec::new(),
            uplinks: BTreeMap::new(),
        };
        for rule in scenario.link.faulty_rule().iter().chain(&scenario.rules) {
            let text = words::short_verb(scenario, &Verb::Link(rule.clone()));
            let parts = drawn.parts(rule);
            drawn.open(Lane::Link, text, parts);
        }
        for rule in &scenario.uplinks {
            drawn.line = Some(rule.line);
            drawn.uplink(rule);
        }
        for step in scenario.steps.iter().take_while(|step| step.at < end) {
            (drawn.now, drawn.line) = (step.at, Some(step.line));
            drawn.step(&step.verb);
        }
        drawn.now = end;
        drawn.close(|_, _| true);
        drawn.bars.sort_by_key(|bar| bar.from);
        drawn.bars
    }

    fn step(&mut self, verb: &Verb) {
        let text = words::short_verb(self.scenario, verb);
        if let Some(lasting) = verb.lasting() {
            self.host_fault(lasting);
        }
        match verb {
            Verb::Cut { groups, .. } => self.open(Lane::Cut, text, across(groups).map(Part::Link)),
            Verb::CutOneWay { from, to } => {
                self.open(Lane::Cut, text, one_way(from, to).map(Part::Link))
            }
            Verb::Heal(None) => self.close(|lane, _| lane == Lane::Cut),
            Verb::Heal(Some(groups)) => self.end(across(groups).map(Part::Link)),
            Verb::Restart { nodes, disk, .. } => {
                self.close(|lane, part| {
                    lane == Lane::Host(HostFault::Disk) && !disk && part.is_on(nodes)
                });
                self.mark(Lane::Host(HostFault::Down), text);
            }
            Verb::Crash { .. }
            | Verb::Pause(_)
            | Verb::Resume(_)
            | Verb::Unplug(_)
            | Verb::Plug(_)
            | Verb::Cpu { .. }
            | Verb::Disk { .. } => {}
            Verb::Clock { .. } | Verb::WallClock { .. } => self.mark(Lane::Clock, text),
            Verb::Forge { .. } => self.mark(Lane::Forged, text),
            Verb::Stall { nodes, activities } => {
                let text = format!("stall ({})", words::activity_names(activities));
                self.open(Lane::Stall, text, stalls(nodes, activities));
            }
            Verb::Unstall { nodes, activities } => self.end(stalls(nodes, activities)),
            Verb::Link(rule) => self.link(rule, text),
            Verb::Uplink(rule) => self.uplink(rule),
            Verb::Rolling(_) => self.mark(Lane::Host(HostFault::Down), text),
            Verb::Dns(_) => self.mark(Lane::Dns, text),
            Verb::Event { .. } | Verb::Run { .. } | Verb::Ask { .. } => {
                self.mark(Lane::Asked, text)
            }
            Verb::Key { .. } => self.mark(Lane::Settings, text),
            Verb::Leave { .. } => self.mark(Lane::Members, text),
            Verb::Move { nodes, .. } => {
                self.close(|lane, part| lane == Lane::Members && part.is_on(nodes));
                let parts = nodes.iter().map(|&host| Part::Node(host, None));
                self.open(Lane::Members, "move".to_owned(), parts);
            }
            Verb::Command { command, .. } => match command {
                Command::Stop => {}
                Command::Query(_) => self.mark(Lane::Asked, text),
                Command::SetTags { .. } => self.mark(Lane::Settings, text),
                _ => self.mark(Lane::Members, text),
            },
        }
    }

    /// Draws the beginning or the end of a fault of hosts.
    fn host_fault(
        &mut self,
        Lasting {
            fault,
            nodes,
            begins,
        }: Lasting<'_>,
    ) {
        // A new fault of a disk or a processor replaces the old one.
        let ends_own = begins.is_none() || matches!(fault, HostFault::Disk | HostFault::SlowCpu);
        let ends = |lane| match lane {
            Lane::Host(open) if open == fault => ends_own,
            // The end of a process also ends what happened to it.
            Lane::Host(HostFault::Paused) | Lane::Stall => fault == HostFault::Down,
            _ => false,
        };
        self.close(|lane, part| ends(lane) && part.is_on(nodes));
        if let Some(text) = begins {
            let parts = nodes.iter().map(|&host| Part::Node(host, None));
            self.open(Lane::Host(fault), text, parts);
        }
    }

    /// Draws a link rule. Its bar lasts until later rules have set each of its properties on each of
    /// its links. A rule that only ends faults, or restores the links of the start, is a mark.
    fn link(&mut self, rule: &LinkRule, text: String) {
        self.end(self.parts(rule));
        let differs = |route| {
            let mut first = self.scenario.link;
            for rule in &self.scenario.rules {
                if rule.covers(route) {
                    rule.apply(&mut first);
                }
            }
            let mut now = first;
            rule.apply(&mut now);
            now != first
        };
        let mut alone = Link::PERFECT;
        rule.apply(&mut alone);
        if alone != Link::PERFECT && self.links(rule).any(differs) {
            self.open(Lane::Link, text, self.parts(rule));
        } else {
            self.mark(Lane::Link, text);
        }
    }

    /// Draws a rule about an uplink. Its bar lasts until the next one. A rule that leaves no rate is a
    /// mark.
    fn uplink(&mut self, rule: &UplinkRule) {
        let text = words::short_verb(self.scenario, &Verb::Uplink(rule.clone()));
        let parts = || rule.nodes.iter().copied().map(Part::Uplink);
        self.end(parts());
        let mut has_rate = false;
        for nodes in rule.groups() {
            let uplink = self.uplinks.entry(nodes[0]).or_insert(Uplink::UNLIMITED);
            *uplink = rule.applied_to(*uplink);
            has_rate |= uplink.has_rate();
        }
        if has_rate {
            self.open(Lane::Uplink, text, parts());
        } else {
            self.mark(Lane::Uplink, text);
        }
    }

    fn links(&self, rule: &LinkRule) -> impl Iterator<Item = Route> {
        one_way(&self.samples, &self.samples).filter(|&route| rule.covers(route))
    }

    /// Returns each property that a rule sets, on each of its links.
    fn parts(&self, rule: &LinkRule) -> Vec<Part> {
        let parts = |route| {
            rule.properties()
                .map(move |property| Part::Property(property, route))
        };
        self.links(rule).flat_map(parts).collect()
    }

    fn mark(&mut self, lane: Lane, text: String) {
        self.bars.push(Item {
            lane,
            line: self.line,
            from: self.now,
            until: None,
            text,
        });
    }

    fn open(&mut self, lane: Lane, text: String, parts: impl IntoIterator<Item = Part>) {
        self.open.push(OpenBar {
            lane,
            from: self.now,
            text,
            line: self.line,
            parts: parts
                .into_iter()
                .filter(|&it| (self.is_wanted)(it))
                .collect(),
        });
    }

    /// Ends exactly these parts.
    fn end(&mut self, parts: impl IntoIterator<Item = Part>) {
        let parts = BTreeSet::from_iter(parts.into_iter().filter(|&it| (self.is_wanted)(it)));
        self.close(|_, part| parts.contains(&part));
    }

    /// Ends the parts that match, given their lane. Nodes that end now get a bar of their own,
    /// which names them. Any other bar is drawn when no part is left.
    fn close(&mut self, ends: impl Fn(Lane, Part) -> bool) {
        for bar in &mut self.open {
            let ended: Vec<_> = bar
                .parts
                .extract_if(.., |part| ends(bar.lane, *part))
                .collect();
            let mut hosts: Vec<HostId> = ended.iter().filter_map(|part| part.node()).collect();
            hosts.dedup();
            let text = match hosts[..] {
                [] if ended.is_empty() || !bar.parts.is_empty() => continue,
                [] => bar.text.clone(),
                _ => format!(
                    "{} {}",
                    bar.text,
                    words::hosts_or_count(self.scenario, &hosts)
                ),
            };
            self.bars.push(Item {
                lane: bar.lane,
                line: bar.line,
                from: bar.from,
                until: Some(self.now),
                text,
            });
        }
        self.open.retain(|bar| !bar.parts.is_empty());
    }
}

/// Groups the hosts that all link rules treat alike, and returns two of each group. The links
/// between these stand for all links, so that not every pair of hosts has to be followed.
fn samples(scenario: &Scenario) -> Vec<HostId> {
    let lists = scenario
        .link_rules()
        .flat_map(|rule| [&rule.from, &rule.to])
        .flatten();
    let lists = BTreeSet::from_iter(lists);
    let mut groups: BTreeMap<Vec<bool>, usize> = BTreeMap::new();
    let is_sample = |host: &HostId| {
        let count = groups
            .entry(lists.iter().map(|list| list.contains(host)).collect())
            .or_default();
        *count += 1;
        *count <= 2
    };
    scenario.hosts().filter(is_sample).collect()
}

/// Returns each of the activities at each of the nodes.
fn stalls(nodes: &[HostId], activities: &[Activity]) -> impl Iterator<Item = Part> {
    nodes.iter().flat_map(|&host| {
        let part = move |activity: &Activity| Part::Node(host, Some(activity.index()));
        activities.iter().map(part)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(steps: &str, want: &[(&str, u64, Option<u64>, &str)]) {
        let text =
            format!("[run]\nuntil = \"60s\"\n[cluster]\nnodes = [\"a\", \"b\", \"c\"]\n{steps}");
        let scenario =
            Scenario::parse("test.toml", &text).unwrap_or_else(|error| panic!("{error}"));
        let (bars, left_out) = bars(&scenario, 60_000);
        let bars: Vec<_> = bars
            .iter()
            .map(|bar| (bar.lane, bar.from, bar.until, bar.text.as_str()))
            .collect();
        assert_eq!((bars.as_slice(), left_out), (want, 0));
    }

    fn step(second: u64, verb: &str) -> String {
        format!("[[step]]\nat = \"{second}s\"\n{verb}\n")
    }

    #[test]
    fn a_cut_lasts_until_its_last_pair_is_healed() {
        let cut = step(5, r#"cut = [["a"], ["b", "c"]]"#);
        let heal = step(10, r#"heal = [["a"], ["b"]]"#);
        check(
            &format!("{cut}{heal}"),
            &[("cut", 5_000, Some(60_000), "cut a | b,c")],
        );
        let rest = step(20, r#"heal = [["a"], ["c"]]"#);
        check(
            &format!("{cut}{heal}{rest}"),
            &[("cut", 5_000, Some(20_000), "cut a | b,c")],
        );
    }

    #[test]
    fn loss_from_the_start_has_a_bar() {
        let steps = step(9, r#"link = { loss = "0%" }"#);
        check(
            &format!("[link]\nloss = \"15%\"\n{steps}"),
            &[
                ("link", 0, Some(9_000), "link all -> all: loss 15%"),
                ("link", 9_000, None, "link all -> all: loss 0%"),
            ],
        );
    }

    #[test]
    fn a_heal_ends_no_unplug_and_a_plug_no_cut() {
        let begin = step(5, r#"cut = [["a"], ["b", "c"]]"#) + &step(6, r#"unplug = ["a"]"#);
        check(
            &[begin.clone(), step(7, r#"heal = "all""#)].concat(),
            &[
                ("cut", 5_000, Some(7_000), "cut a | b,c"),
                ("unplug", 6_000, Some(60_000), "unplug a"),
            ],
        );
        check(
            &[begin, step(7, r#"plug = ["a"]"#)].concat(),
            &[
                ("cut", 5_000, Some(60_000), "cut a | b,c"),
                ("unplug", 6_000, Some(7_000), "unplug a"),
            ],
        );
    }

    #[test]
    fn nodes_that_come_back_at_two_times_have_two_bars() {
        let crash = step(5, r#"crash = ["a", "b"]"#);
        let one = step(10, r#"restart = ["a"]"#);
        let other = step(20, r#"restart = ["b"]"#);
        check(
            &format!("{crash}{one}{other}"),
            &[
                ("crash", 5_000, Some(10_000), "crash a"),
                ("crash", 5_000, Some(20_000), "crash b"),
                ("crash", 10_000, None, "restart a"),
                ("crash", 20_000, None, "restart b"),
            ],
        );
    }

    #[test]
    fn a_process_that_ends_ends_its_pause_and_its_stall() {
        let stall = step(1, r#"stall = { nodes = ["a"], activities = ["probe"] }"#);
        let pause = step(2, r#"pause = ["a"]"#);
        let crash = step(3, r#"crash = { nodes = ["a"], power = true }"#);
        check(
            &format!("{stall}{pause}{crash}"),
            &[
                ("stall", 1_000, Some(3_000), "stall (probe) a"),
                ("pause", 2_000, Some(3_000), "pause a"),
                ("crash", 3_000, Some(60_000), "power off a"),
            ],
        );
    }

    #[test]
    fn a_rule_about_links_lasts_until_later_ones_have_replaced_all_of_it() {
        let steps = [
            step(
                5,
                r#"link = { from = ["b", "c"], to = "a", block = "udp", loss = "0.5%" }"#,
            ),
            step(7, r#"link = { block = "none" }"#),
            step(9, r#"link = { to = "a", loss = "1%" }"#),
        ];
        check(
            &steps.concat(),
            &[
                (
                    "link",
                    5_000,
                    Some(9_000),
                    "link b,c -> a: loss 0.5%, udp blocked",
                ),
                ("link", 7_000, None, "link all -> all: nothing blocked"),
                ("link", 9_000, Some(60_000), "link all -> a: loss 1%"),
            ],
        );
    }
}
