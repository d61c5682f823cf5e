//! Turns an incident from the recordings of real agents into a scenario, its *rehearsal*. The
//! faults become steps, and the failure reports become expectations. The scenario is then run with
//! several seeds, to see how often the simulator reproduces the incident.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use villein_core::config::Wire;
use villein_core::internal::faults::rounded;
use villein_core::internal::settings::{Tunable, Value};
use villein_core::{Command, Config, Profile, Time};

use super::fault::{Fault, FaultKind};
use super::merge::{median, within};
use super::{FailureReport, Incident, day};
use crate::play::{Verdict, play_caught};
use crate::replay::observations::Observation;
use crate::scenario::{HostId, Scenario};
use crate::units::{Length, MILLISECOND, SECOND, Seconds, TimeExt, join};

/// Time by which a simulated report may come before and after the real ones.
const EARLY: Duration = Duration::from_secs(15);
const LATE: Duration = Duration::from_secs(20);
/// Members that start within this time of the beginning are part of the cluster from the beginning.
const FORMING: Duration = Duration::from_secs(5);
/// Maximum number of seeds that are tried, and of simulated node-seconds for all of them.
const SEEDS_MAX: u64 = 20;
const NODE_SECONDS_MAX: u64 = 2_000_000;

/// The scenario of an incident.
#[derive(Clone, Debug)]
pub struct Rehearsal {
    /// The scenario's file. Its seed is the first one that repeats the reports, if there is one.
    pub text: String,
    /// Number of seeds that were played. A long scenario of many members gets none.
    pub tried: u64,
    /// Number of them in which the recorded agents report the same members at about the same times.
    pub repeated: u64,
}

/// A `[[step]]` of the scenario.
struct StepText {
    /// Its Unix time in the real incident.
    at: Time,
    /// The comment above it.
    comment: String,
    /// Its action in TOML, such as `crash = ["a"]`.
    verb: String,
}

impl Incident<'_> {
    /// Writes the scenario, and plays it with several seeds.
    ///
    /// # Errors
    /// The simulator does not accept the cluster.
    pub fn rehearsal(&self) -> Result<Rehearsal, String> {
        let (expectations, last) = self.expectations();
        let until = self.relative(Time::MAX).max(last).max(Time::ZERO + SECOND);
        let body = [self.cluster(), self.steps(), expectations].concat();
        let text = |seed| {
            let title = quoted(&format!("the incident of {}", day::period(&self.window)));
            format!(
                "# Made by `sim replay` from recordings. The steps are the faults that they show, and the expectations\n\
                 # are the reports of the real agents. So a run that is `ok` has failed in the same way.\n\
                 [run]\ntitle = {title}\nseed = {seed}\nuntil = {}\n{body}",
                time(until)
            )
        };
        let scenario =
            Scenario::parse("the scenario", &text(1)).map_err(|error| error.to_string())?;
        let tried = (NODE_SECONDS_MAX
            / (scenario.nodes.len() as u64 * until.since_start().as_secs()))
        .min(SEEDS_MAX);
        let repeats = |&seed: &u64| {
            play_caught(&scenario, seed, false)
                .is_some_and(|outcome| outcome.verdict == Verdict::AsExpected)
        };
        let seeds = Vec::from_iter((1..=tried).filter(repeats));
        Ok(Rehearsal {
            text: text(seeds.first().copied().unwrap_or(1)),
            tried,
            repeated: seeds.len() as u64,
        })
    }

    fn nodes(&self, hosts: &[HostId]) -> String {
        format!(
            "[{}]",
            join(
                hosts.iter().map(|&host| quoted(self.merged.name(host))),
                ", "
            )
        )
    }

    /// Returns the time from which a member runs if it does not at the beginning, which may be never.
    fn start(&self, host: HostId) -> Option<Time> {
        let fault = &self.faults[self.outages.at(host, self.window.start)?];
        let is_up = matches!(fault.kind, FaultKind::Frozen | FaultKind::Unreachable);
        Some(fault.span().end).filter(|&end| !is_up && end > self.window.start + FORMING)
    }

    /// Returns the members with their settings, and the usual delay of the links.
    fn cluster(&self) -> String {
        let merged = &self.merged;
        let first = merged.witnesses[0].replayed.node.config();
        let profile = Profile::ALL
            .into_iter()
            .min_by_key(|&profile| changes(first, |row| row.default(profile)).len());
        let profile = profile.unwrap_or(Profile::Lan);
        let all = Vec::from_iter(merged.hosts());
        let encrypt = !first.keys.is_empty() || merged.witnesses[0].replayed.node.stats().encrypted;
        let mut text = format!(
            "\n[cluster]\nnodes = {}\nstart = \"joined\"\nprofile = \"{profile}\"\nwire = \"auto\"\nencrypt = {encrypt}\n{}",
            self.nodes(&all),
            config(&changes(first, |row| row.default(profile)))
        );
        let members = merged
            .witnesses
            .iter()
            .flat_map(|witness| witness.replayed.node.members());
        let foreign = BTreeSet::from_iter(
            members
                .filter(|member| !member.native)
                .filter_map(|member| merged.host(&member.info.name)),
        );
        for host in all {
            let mut keys = String::from(if self.start(host).is_some() {
                "down = true\n"
            } else {
                ""
            });
            match merged
                .processes(host)
                .last()
                .map(|witness| witness.replayed.node.config())
            {
                Some(own) => {
                    keys += if own.wire == Wire::Memberlist {
                        "wire = \"memberlist\"\n"
                    } else {
                        ""
                    };
                    keys += &config(&changes(own, |row| row.value(&first.swim, &first.serf)));
                }
                None if foreign.contains(&host) => {
                    keys += "wire = \"memberlist\"\nconfig = { lifeguard = \"upstream\" }\n"
                }
                None => {}
            }
            if !keys.is_empty() {
                text += &format!("\n[[node]]\nname = {}\n{keys}", self.nodes(&[host]));
            }
        }
        text + &format!("\n[link]\ndelay = \"{}\"\n", self.delay())
    }

    /// Returns half of the median round trip.
    fn delay(&self) -> Length {
        let packets = self.merged.packets.values().flatten();
        let trips = packets.filter_map(|ping| Some(ping.answered?.since(ping.at)));
        Length((median(trips.collect()).unwrap_or_default() / 2).max(MILLISECOND / 10))
    }

    fn steps(&self) -> String {
        let mut steps: Vec<StepText> = Vec::new();
        for host in self.merged.hosts() {
            if let Some(at) = self.start(host) {
                steps.push(StepText {
                    at,
                    comment: format!("{} started", self.merged.name(host)),
                    verb: format!("restart = {}", self.nodes(&[host])),
                });
            }
        }
        for fault in self.faults() {
            // A host that is down from the beginning has its `restart` from the loop above.
            let is_old = fault.to.is_empty() && self.start(fault.from[0]) == Some(fault.span().end);
            let (begin, end) = self.verbs(fault);
            for Range { start, end: until } in fault
                .times
                .iter()
                .filter(|time| !is_old && time.end > self.window.start)
            {
                steps.push(StepText {
                    at: *start,
                    comment: fault.headline(&self.merged),
                    verb: begin.clone(),
                });
                steps.push(StepText {
                    at: *until,
                    comment: "over".to_owned(),
                    verb: end.clone(),
                });
            }
        }
        for &(at, host, observation) in
            within(&self.merged.observations, &self.window, |&(at, ..)| at)
        {
            if let Observation::Command(command) = observation
                && let Command::ForceLeave { node, prune } = &**command
                && let Some(target) = self.merged.host(node)
            {
                let nodes = self.nodes(&[host]);
                let target = quoted(self.merged.name(target));
                let verb = format!(
                    "force_leave = {{ nodes = {nodes}, target = {target}, prune = {prune} }}"
                );
                steps.push(StepText {
                    at,
                    comment: "an operator's command".to_owned(),
                    verb,
                });
            }
        }
        steps.retain(|step| step.at < self.window.end);
        steps.sort_by_key(|step| step.at);
        let step = |StepText { at, comment, verb }| {
            let at = self.relative(at);
            format!(
                "\n# {}: {comment}\n[[step]]\nat = {}\n{verb}\n",
                self.clock().show(at),
                time(at)
            )
        };
        steps.into_iter().map(step).collect()
    }

    /// Returns the senders and the receivers of a fault. If a cut has led to a report, no member had a
    /// way around it. So those without a recording are on the side of the reporter.
    fn sides(&self, fault: &Fault) -> [Vec<HostId>; 2] {
        let mut sides = [fault.from.clone(), fault.to.clone()];
        if let Some(report) = self
            .caused_by(fault)
            .next()
            .filter(|_| fault.kind == FaultKind::Cut)
        {
            let known = [
                &fault.from[..],
                &fault.to,
                &self.merged.recorded(&self.window),
            ]
            .concat();
            let others = self.merged.hosts().filter(|host| !known.contains(host));
            sides[usize::from(fault.to.contains(&report.by))].extend(others);
        }
        sides
    }

    /// Returns the steps that begin and end a fault.
    fn verbs(&self, fault: &Fault) -> (String, String) {
        let [from, to] = self.sides(fault).map(|hosts| self.nodes(&hosts));
        let restart = format!("restart = {from}");
        let link = |begin: String, end: &str| {
            let rule = |keys| {
                format!(
                    "link = {{ from = {from}, to = {to}, both = {}, {keys} }}",
                    fault.both
                )
            };
            (rule(&*begin), rule(end))
        };
        match fault.kind {
            FaultKind::Absent | FaultKind::Killed | FaultKind::Displaced => {
                (format!("crash = {from}"), restart)
            }
            FaultKind::Stopped => (format!("stop = {from}"), restart),
            FaultKind::Left => (format!("leave = {from}"), restart),
            FaultKind::PoweredOff => (
                format!("crash = {{ nodes = {from}, power = true }}"),
                restart,
            ),
            FaultKind::Frozen => (format!("pause = {from}"), format!("resume = {from}")),
            FaultKind::Unreachable => {
                let others = self.nodes(&Vec::from_iter(
                    self.merged
                        .hosts()
                        .filter(|host| !fault.from.contains(host)),
                ));
                (
                    format!("cut = [{from}, {others}]"),
                    format!("heal = [{from}, {others}]"),
                )
            }
            FaultKind::Cut | FaultKind::Unreadable => {
                let begin = if fault.both {
                    format!("cut = [{from}, {to}]")
                } else {
                    format!("cut_one_way = {{ from = {from}, to = {to} }}")
                };
                (begin, format!("heal = [{from}, {to}]"))
            }
            FaultKind::UdpBlocked => link("block = \"udp\"".to_owned(), "block = \"none\""),
            FaultKind::Mtu(bytes) => link(format!("mtu = {bytes}"), "mtu = \"none\""),
            FaultKind::Loss(percent) => {
                link(format!("loss = \"{}%\"", rounded(percent)), "loss = \"0%\"")
            }
            FaultKind::Slow(trip) => link(
                format!("delay = \"{}\"", Length(trip / 2)),
                &format!("delay = \"{}\"", self.delay()),
            ),
        }
    }

    /// Returns the expectations, and the time of the last one.
    fn expectations(&self) -> (String, Time) {
        let mut text = String::new();
        let mut last = Time::ZERO;
        let mut spared = Vec::new();
        for member in self.merged.hosts() {
            let reports =
                Vec::from_iter(self.reports().iter().filter(|report| report.of == member));
            if reports.is_empty() {
                spared.push(member);
            }
            // A member that is down from the beginning is not listed in the simulation.
            let is_listed =
                |report: &&&FailureReport| self.start(member).is_none_or(|start| start < report.at);
            let reports = Vec::from_iter(reports.iter().filter(is_listed));
            for burst in reports.chunk_by(|one, next| next.at.since(one.at) <= EARLY + LATE) {
                let from = self.relative(burst[0].at);
                let by = self.relative(burst[burst.len() - 1].at) + LATE;
                let reporters =
                    Vec::from_iter(BTreeSet::from_iter(burst.iter().map(|report| report.by)));
                last = last.max(by);
                text += &format!(
                    "\n# {}: {} failed\n[[expect]]\nfrom = {}\nby = {}\nat = {}\nevents = {{ kind = \"member-failed\", of = {} }}\n",
                    self.clock().show(from),
                    self.merged.name(member),
                    time(from.earlier_by(EARLY)),
                    time(by),
                    self.nodes(&reporters),
                    self.nodes(&[member]),
                );
            }
        }
        let recorded = self.merged.recorded(&self.window);
        let by = self.relative(Time::MAX);
        if !spared.is_empty() && !recorded.is_empty() && by.since_start() >= SECOND {
            text += &format!(
                "\n# No other member was reported.\n[[expect]]\nby = {}\nat = {}\nevents = {{ kind = \"member-failed\", of = {}, count = 0 }}\n",
                time(by),
                self.nodes(&recorded),
                self.nodes(&spared),
            );
        }
        (text, last)
    }
}

/// Returns the settings of a configuration that differ from the `usual` ones.
fn changes(config: &Config, usual: impl Fn(&Tunable) -> Value) -> Vec<String> {
    let change = |row: &Tunable| {
        let value = match Some(row.value(&config.swim, &config.serf))
            .filter(|&value| value != usual(row))?
        {
            Value::Time(length) => format!("\"{}\"", Length(length)),
            Value::Unset => return None,
            value => value.to_string(),
        };
        Some(format!("{} = {value}", row.name))
    };
    Tunable::all().filter_map(change).collect()
}

fn config(changes: &[String]) -> String {
    match changes {
        [] => String::new(),
        _ => format!("config = {{ {} }}\n", changes.join(", ")),
    }
}

/// Returns a text as TOML writes it. JSON has the same escapes.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn time(at: Time) -> String {
    format!("\"{}\"", Seconds::at(at))
}
