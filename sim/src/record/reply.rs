//! The line with a command and its reply, in the forms that its readers need.

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::{Finding, Reply, RunStatus};

use crate::record::words::{answer, counted, name_list, sorted_names};
use crate::units::{Seconds, join};

/// Acks and responses to a query so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueryTally {
    pub(crate) acks: Vec<String>,
    /// The members by the payload of their response.
    pub(crate) answers: BTreeMap<String, Vec<String>>,
}

/// A command with its last reply.
#[derive(Clone, Debug)]
pub(crate) struct ReplyLine {
    /// For the timeline. Users' scenarios match parts of it, so it must not change.
    pub(crate) text: String,
    /// For a snapshot: with all names, and without durations.
    pub(crate) stable: String,
    /// With counts, but without their lists of names.
    pub(crate) brief: String,
}

impl ReplyLine {
    /// Returns a line that is the same in all forms.
    pub(crate) fn plain(command: &str, reply: &str) -> Self {
        Self::new(command, reply, reply, reply)
    }

    fn new(command: &str, text: &str, stable: &str, brief: &str) -> Self {
        let [text, stable, brief] = [text, stable, brief].map(|it| format!("{command}: {it}"));
        Self {
            text,
            stable,
            brief,
        }
    }

    /// Returns `true` if one of its forms is exactly this text.
    pub(crate) fn is(&self, text: &str) -> bool {
        self.text == text || self.stable == text || self.brief == text
    }

    /// Describes any reply but the end of a query.
    pub(crate) fn of(command: &str, reply: &Reply) -> Self {
        let text = answer(reply);
        match reply {
            // The sentences of a finding have durations, and change between releases.
            Reply::Why(diagnosis) if !diagnosis.findings.is_empty() => {
                let mut findings = Vec::from_iter(diagnosis.findings.iter().map(finding));
                findings.sort();
                let findings = findings.join(", ");
                Self::new(command, &text, &findings, &findings)
            }
            _ => Self::plain(command, &text),
        }
    }

    /// Describes a query that has ended.
    pub(crate) fn of_query(command: &str, mut tally: QueryTally, took: Duration) -> Self {
        let (mut singly, mut grouped) = (Vec::new(), Vec::new());
        for (payload, names) in &tally.answers {
            singly.extend(names.iter().map(|name| format!("{name} \"{payload}\"")));
            grouped.push(format!("{} \"{payload}\"", sorted_names(names)));
        }
        singly.sort();
        tally.acks.sort();
        let summary = |acks: &str, answers: &str| {
            let acks = with_list(counted(tally.acks.len(), "ack"), acks);
            let answers = with_list(counted(singly.len(), "answer"), answers);
            format!("{acks}, {answers}")
        };
        let text = summary(&name_list(&tally.acks), &name_list(&singly));
        Self::new(
            command,
            &format!("{text}, over after {}", Seconds(took)),
            &summary(&sorted_names(&tally.acks), &grouped.join("; ")),
            &summary("", ""),
        )
    }

    /// Describes a run that has ended, given its members by their status.
    pub(crate) fn of_run(command: &str, members: &BTreeMap<RunStatus, Vec<String>>) -> Self {
        let summary = |list: fn(&[String]) -> String| {
            let groups = members.iter();
            join(
                groups.map(|(status, names)| {
                    with_list(format!("{} {status}", names.len()), &list(names))
                }),
                ", ",
            )
        };
        Self::new(
            command,
            &summary(name_list),
            &summary(sorted_names),
            &summary(|_| String::new()),
        )
    }
}

fn with_list(count: String, list: &str) -> String {
    match list {
        "" => count,
        _ => format!("{count} ({list})"),
    }
}

fn finding(finding: &Finding) -> String {
    let text = format!("[{}] {}", finding.cause.name(), finding.member);
    match &finding.with[..] {
        [] => text,
        others => format!("{text} with {}", sorted_names(others)),
    }
}
