//! The `serf why` command, and the table of links that `serf reachability -matrix` prints.

use std::ffi::OsString;
use std::io::{IsTerminal, stderr, stdout};
use std::net::{IpAddr, SocketAddr};

use clap::Parser;
use serde_json::{Value, json};
use villein_core::phrases::Guess;
use villein_core::{Cause, faults};
use villein_daemon::rpc::protocol::{WhyFinding, WhyReport};

use super::{ClientCommand, Failure};
use crate::output::{self, Form, Output, OutputArgs, lossy, shown};
use crate::rpc::{Client, RpcArgs};
use crate::{table, ui};
use villein_daemon::config::nearest;

/// Has all members test their links for 5 to 12 seconds. For each fault, prints what was observed,
/// the likely causes, and what to check. With a member's name or IP address, prints only its faults,
/// and the evidence. The exit code is 0 without a fault, 2 with one, and 1 if the agent could not be
/// asked. A leave or a planned restart is a note, not a fault.
#[derive(Debug, Parser)]
#[command(about = "Finds the causes of failures in the cluster", long_about)]
#[command(override_usage = "serf why [options] [member]")]
#[command(after_help = "serf why\nserf why web3\nserf why -format=json web3")]
pub(crate) struct Why {
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    rpc: RpcArgs,
}

/// Number of findings with one cause that the text shows. It only names the members of the others.
const SAME_CAUSE_SHOWN: usize = 5;

impl ClientCommand for Why {
    fn run(self, operands: Vec<OsString>) -> Result<(), Failure> {
        if operands.len() > 1 {
            return Err(Failure::Misused(
                "At most one member can be named, and flags must come before it.",
            ));
        }
        let form = self.output.form()?;
        match self.diagnose(operands.into_iter().next(), form) {
            Err(Failure::Said(error)) if form == Form::Json => {
                output::show(&Refusal(error), form)?;
                Err(Failure::Shown)
            }
            result => result,
        }
    }
}

impl Why {
    fn diagnose(&self, member: Option<OsString>, form: Form) -> Result<(), Failure> {
        let member = member.map(OsString::into_encoded_bytes);
        let mut client = Client::connect(&self.rpc)?;
        let member = member.map(|member| find(&mut client, member)).transpose()?;
        let report = test(&mut client, member.clone().unwrap_or_default())?;
        let is_healthy = !report.findings.iter().any(is_fault);
        if let Some(ip) = member
            .as_ref()
            .filter(|_| report.findings.is_empty() && report.evidence.is_empty())
        {
            return Err(format!("No tested member has the address {}, and no packet from there was rejected recently", shown(ip)).into());
        }
        output::show(&Findings { report, member }, form)?;
        if is_healthy {
            Ok(())
        } else {
            Err(Failure::Faults)
        }
    }
}

/// Returns `false` for a planned change or an undecided test. A newer agent's causes are faults.
fn is_fault(finding: &WhyFinding) -> bool {
    let mut others = Cause::ALL.iter().filter(|cause| !cause.is_fault());
    !others.any(|cause| cause.name().as_bytes() == finding.cause)
}

fn is_undecided(finding: &WhyFinding) -> bool {
    finding.cause == Cause::Undecided.name().as_bytes()
}

/// Returns the name, or the IP address without a port. Refuses a name that no member has, before the
/// tests take their time.
fn find(client: &mut Client, name: Vec<u8>) -> Result<Vec<u8>, String> {
    let members = client
        .members()
        .map_err(|error| format!("Error getting members: {error}"))?;
    if members.iter().any(|member| member.name == name) {
        return Ok(name);
    }
    let text = lossy(&name);
    if let Ok(ip) = text
        .parse()
        .or_else(|_| text.parse().map(|addr: SocketAddr| addr.ip()))
    {
        return Ok(IpAddr::to_string(&ip).into_bytes());
    }
    let (name, names) = (
        shown(&name),
        Vec::from_iter(members.iter().map(|member| shown(&member.name))),
    );
    let hint = nearest(&name, names.iter().map(String::as_str))
        .map(|name| format!(" (did you mean '{name}'?)"));
    Err(format!(
        "No member has the name '{name}'{}. 'serf why' alone also finds agents that cannot join",
        hint.unwrap_or_default()
    ))
}

fn test(client: &mut Client, member: Vec<u8>) -> Result<WhyReport, String> {
    if stderr().is_terminal() {
        ui::complain("The members are testing their links, which takes 5 to 12 s...");
    }
    client.why(member)
}

/// The reason why there is no answer.
struct Refusal(String);

impl Output for Refusal {
    fn text(&self) -> Vec<u8> {
        self.0.clone().into_bytes()
    }

    fn json(&self) -> Value {
        json!({ "error": self.0 })
    }
}

struct Findings {
    report: WhyReport,
    member: Option<Vec<u8>>,
}

impl Output for Findings {
    fn text(&self) -> Vec<u8> {
        let WhyReport {
            asked,
            answered,
            findings,
            notes,
            evidence,
            ..
        } = &self.report;
        let mut lines = Vec::new();
        if !findings.iter().any(|it| is_fault(it) || is_undecided(it)) {
            let with = self
                .member
                .as_ref()
                .map(|name| format!(" with {}", shown(name)));
            let with = with.unwrap_or_default();
            let all = if answered == asked {
                "all".to_owned()
            } else {
                answered.to_string()
            };
            lines.push(match asked {
                1 => format!("No fault found{with}, but this agent is the only member."),
                _ => format!(
                    "No fault found{with}: {asked} members were tested, and {all} of them reported on their own links and state."
                ),
            });
        }
        for same in findings.chunk_by(|one, other| one.cause == other.cause) {
            let prefix = match &same[0] {
                it if is_fault(it) => "",
                it if is_undecided(it) => "Not decided: ",
                _ => "Note: ",
            };
            let (first, more) = same.split_at(same.len().min(SAME_CAUSE_SHOWN));
            lines.extend(
                first
                    .iter()
                    .map(|it| format!("{prefix}{}", layout(shown(&it.text)))),
            );
            if let Some(WhyFinding { cause, .. }) = more.first() {
                let members = Vec::from_iter(more.iter().map(|finding| shown(&finding.member)));
                lines.push(format!(
                    "{prefix}The same cause ({}): {}.",
                    shown(cause),
                    faults::hosts(members, usize::MAX)
                ));
            }
        }
        lines.extend(evidence.iter().map(|line| format!("  {}", shown(line))));
        lines.extend(notes.iter().map(|note| format!("Note: {}", shown(note))));
        lines.join("\n").into_bytes()
    }

    fn json(&self) -> Value {
        let finding = |finding: &WhyFinding| {
            json!({
                "cause": lossy(&finding.cause),
                "member": lossy(&finding.member),
                "with": texts(&finding.with),
                "since": lossy(&finding.since),
                "text": lossy(&finding.text),
                "evidence": texts(&finding.evidence),
            })
        };
        let select = |is_wanted: fn(&WhyFinding) -> bool| {
            let wanted = self.report.findings.iter().filter(|it| is_wanted(it));
            wanted.map(finding).collect::<Value>()
        };
        json!({
            "asked": self.report.asked,
            "answered": self.report.answered,
            "findings": select(is_fault),
            "changes": select(|it| !is_fault(it) && !is_undecided(it)),
            "undecided": select(is_undecided),
            "evidence": texts(&self.report.evidence),
            "notes": texts(&self.report.notes),
        })
    }
}

/// Gives each part of a finding its own line in a terminal. Scripts get one line per finding.
fn layout(text: String) -> String {
    if stdout().is_terminal() {
        Guess::break_lines(text)
    } else {
        text
    }
}

fn texts(texts: &[Vec<u8>]) -> Value {
    texts.iter().map(|text| lossy(text)).collect()
}

/// Prints the table of links. Fails if one of them is bad.
pub(super) fn show_matrix(client: &mut Client, form: Form) -> Result<(), Failure> {
    let matrix = Matrix(test(client, Vec::new())?);
    output::show(&matrix, form)?;
    let is_good = matrix
        .cells()
        .all(|cell| matches!(&cell[..], b"ok" | b"-" | b"?"));
    if is_good { Ok(()) } else { Err(Failure::Shown) }
}

struct Matrix(WhyReport);

/// The end of a cell, and its meaning.
const LEGEND: [(&str, &str); 10] = [
    ("lost", "no answer by UDP or TCP"),
    ("no-udp", "only TCP is answered"),
    ("no-tcp", "only UDP is answered"),
    ("refused", "the host refuses connections"),
    (
        "frozen",
        "the host accepts connections, and no answer follows",
    ),
    (
        "other",
        "another name, key, label or program is at the address",
    ),
    ("late", "answers come after the probe timeout"),
    ("%", "share of the pings without an answer"),
    ("mtu", "large pings are lost"),
    ("?", "no report"),
];

impl Matrix {
    fn cells(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.0.matrix.iter().flat_map(|(_, row)| row)
    }
}

impl Output for Matrix {
    fn text(&self) -> Vec<u8> {
        let head = (
            b"from \\ to".to_vec(),
            self.0.matrix.iter().map(|(name, _)| name.clone()).collect(),
        );
        let rows = [&head].into_iter().chain(&self.0.matrix);
        let rows = rows.map(|(name, cells)| [name].into_iter().chain(cells).cloned().collect());
        let mut text = table::columns(&rows.collect::<Vec<_>>());
        for (end, meaning) in LEGEND {
            if self.cells().any(|cell| cell.ends_with(end.as_bytes())) {
                text.extend(format!("\n{end}: {meaning}").bytes());
            }
        }
        for note in &self.0.notes {
            text.extend(format!("\nNote: {}", shown(note)).bytes());
        }
        text
    }

    fn json(&self) -> Value {
        let rows = self.0.matrix.iter();
        json!({
            "members": rows.clone().map(|(name, _)| lossy(name)).collect::<Value>(),
            "links": rows.map(|(_, row)| texts(row)).collect::<Value>(),
            "notes": texts(&self.0.notes),
        })
    }
}
