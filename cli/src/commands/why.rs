//! The `serf why` command, and the table of links that `serf reachability -matrix` prints.
//!
//! The agent has the members test their links, and words the findings itself (`findings/` in the
//! core). This file resolves the operand, sorts the findings by [`Severity`], and formats them.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{IsTerminal, stderr, stdout};
use std::net::{IpAddr, SocketAddr};

use clap::Parser;
use serde_json::{Value, json};
use villein_core::Contact;
use villein_core::diagnosis::Cause;
use villein_core::internal::faults;
use villein_core::internal::phrases::{Guess, LinkCell};
use villein_daemon::config::nearest;
use villein_daemon::rpc_protocol::{WhyFinding, WhyReport};

use crate::client::explain::{contact, warn_about_contact};
use crate::client::{ClientCommand, Failure};
use crate::error::ErrorMessage;
use crate::output::{self, Form, Output, OutputArgs, lossy, shown};
use crate::rpc::{Client, RpcArgs};
use crate::{table, ui};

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

/// Number of findings with the same cause that are printed in full. For further ones, only the
/// members are named.
const SAME_CAUSE_SHOWN: usize = 5;

impl ClientCommand for Why {
    fn run(self, operands: Vec<OsString>) -> Result<(), Failure> {
        if operands.len() > 1 {
            return Err(Failure::BadOperands(
                "At most one member can be named, and flags must come before it.",
            ));
        }
        let form = self.output.form()?;
        match self.diagnose(operands.into_iter().next(), form) {
            Err(Failure::Error(error)) if form == Form::Json => {
                output::show(&Refusal(error.text), form)?;
                Err(Failure::Printed)
            }
            result => result,
        }
    }
}

impl Why {
    fn diagnose(&self, member: Option<OsString>, form: Form) -> Result<(), Failure> {
        let mut client = Client::connect(&self.rpc)?;
        let member = match member {
            Some(word) => Some(find(&mut client, word.into_encoded_bytes())?),
            None => None,
        };
        // A finding about the only peer does not show that the fault may be on this side.
        if client
            .try_stats()
            .is_ok_and(|it| contact(&it) == Some(Contact::CutOff))
        {
            warn_about_contact(Some(Contact::CutOff));
        }
        let report = test(&mut client, member.clone().unwrap_or_default())?;
        let is_healthy = with_verdict(&report, Severity::Fault).next().is_none();
        if let Some(ip) = &member
            && report.findings.is_empty()
            && report.evidence.is_empty()
        {
            let ip = shown(ip);
            let error = format!(
                "No tested member has the address {ip}, and no packet from there was rejected recently"
            );
            return Err(error.into());
        }
        output::show(&Findings { report, member }, form)?;
        if is_healthy {
            Ok(())
        } else {
            Err(Failure::Faults)
        }
    }
}

/// What a finding means for the health of the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Severity {
    Fault,
    /// The test has not shown whether there is a fault.
    Undecided,
    /// A planned change, such as a leave.
    Change,
}

impl Severity {
    fn of(finding: &WhyFinding) -> Self {
        let mut causes = Cause::ALL.iter().copied();
        let cause = causes.find(|cause| cause.name().as_bytes() == finding.cause);
        // A cause that only a newer agent knows counts as a fault.
        if cause.is_none_or(Cause::is_fault) {
            Self::Fault
        } else if cause == Some(Cause::Undecided) {
            Self::Undecided
        } else {
            Self::Change
        }
    }
}

fn with_verdict(report: &WhyReport, verdict: Severity) -> impl Iterator<Item = &WhyFinding> {
    report
        .findings
        .iter()
        .filter(move |finding| Severity::of(finding) == verdict)
}

/// Returns the name, or the IP address without a port. Refuses a name that no member has, before the
/// tests take their time.
fn find(client: &mut Client, name: Vec<u8>) -> Result<Vec<u8>, ErrorMessage> {
    let members = client
        .members()
        .map_err(|error| error.context("Error getting members"))?;
    if members.iter().any(|member| member.name == name) {
        return Ok(name);
    }
    let text = lossy(&name);
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(ip.to_string().into_bytes());
    }
    if let Ok(addr) = text.parse::<SocketAddr>() {
        return Ok(addr.ip().to_string().into_bytes());
    }
    let name = shown(&name);
    let names = Vec::from_iter(members.iter().map(|member| shown(&member.name)));
    let suggestion = match nearest(&name, names.iter().map(String::as_str)) {
        Some(similar) => format!(" (did you mean '{similar}'?)"),
        None => String::new(),
    };
    let error = format!(
        "No member has the name '{name}'{suggestion}. 'serf why' alone also finds agents that cannot join"
    );
    Err(error.into())
}

/// Runs the test of links. An empty `member` asks for all findings.
fn test(client: &mut Client, member: Vec<u8>) -> Result<WhyReport, ErrorMessage> {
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
    /// The name or IP address that was asked about.
    member: Option<Vec<u8>>,
}

impl Findings {
    fn no_fault_line(&self) -> String {
        let WhyReport {
            asked, answered, ..
        } = self.report;
        let with = match &self.member {
            Some(name) => format!(" with {}", shown(name)),
            None => String::new(),
        };
        if asked == 1 {
            return format!("No fault found{with}, but this agent is the only member.");
        }
        let all = if answered == asked {
            "all".to_owned()
        } else {
            answered.to_string()
        };
        format!(
            "No fault found{with}: {asked} members were tested, and {all} of them reported on their own links and state."
        )
    }
}

impl Output for Findings {
    fn text(&self) -> Vec<u8> {
        let WhyReport {
            findings,
            notes,
            evidence,
            ..
        } = &self.report;
        let mut lines = Vec::new();
        if findings
            .iter()
            .all(|it| Severity::of(it) == Severity::Change)
        {
            lines.push(self.no_fault_line());
        }
        for same in findings.chunk_by(|one, other| one.cause == other.cause) {
            let prefix = match Severity::of(&same[0]) {
                Severity::Fault => "",
                Severity::Undecided => "Not decided: ",
                Severity::Change => "Note: ",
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
        let select = |verdict| Value::from_iter(with_verdict(&self.report, verdict).map(finding));
        json!({
            "asked": self.report.asked,
            "answered": self.report.answered,
            "findings": select(Severity::Fault),
            "changes": select(Severity::Change),
            "undecided": select(Severity::Undecided),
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
    let is_good = matrix.cells().all(|cell| {
        matches!(
            cell,
            Some(LinkCell::Ok | LinkCell::Own | LinkCell::Unreported)
        )
    });
    if is_good {
        Ok(())
    } else {
        Err(Failure::Printed)
    }
}

/// A row for each member that has pinged, and a column for each that was pinged.
struct Matrix(WhyReport);

impl Matrix {
    /// Returns all cells, with `None` for those that only a newer agent knows.
    fn cells(&self) -> impl Iterator<Item = Option<LinkCell>> {
        let texts = self.0.matrix.iter().flat_map(|(_, row)| row);
        texts.map(|text| LinkCell::read(&lossy(text)))
    }

    /// Returns a line for each kind of cell that needs an explanation.
    fn legend(&self) -> Vec<String> {
        let cells = BTreeSet::from_iter(self.cells().flatten());
        let mut lines = Vec::from_iter(cells.into_iter().filter_map(explanation));
        // All percentages have the same line.
        lines.dedup();
        lines
    }
}

fn explanation(cell: LinkCell) -> Option<String> {
    let meaning = match cell {
        LinkCell::Lost => "no answer by UDP or TCP",
        LinkCell::NoUdp => "only TCP is answered",
        LinkCell::NoTcp => "only UDP is answered",
        LinkCell::Refused => "the host refuses connections",
        LinkCell::Frozen => "the host accepts connections, and no answer follows",
        LinkCell::Other => "another name, key, label or program is at the address",
        LinkCell::Late => "answers come after the probe timeout",
        LinkCell::Lossy(_) => return Some("%: share of the pings without an answer".to_owned()),
        LinkCell::Mtu => "large pings are lost",
        LinkCell::Unreported => "no report",
        LinkCell::Own | LinkCell::Ok => return None,
    };
    Some(format!("{cell}: {meaning}"))
}

impl Output for Matrix {
    fn text(&self) -> Vec<u8> {
        let mut head = vec![b"from \\ to".to_vec()];
        let mut rows = Vec::new();
        for (name, cells) in &self.0.matrix {
            head.push(name.clone());
            rows.push([std::slice::from_ref(name), cells].concat());
        }
        rows.insert(0, head);
        let mut text = table::columns(&rows);
        for line in self.legend() {
            text.extend(format!("\n{line}").bytes());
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
