//! The line with a command and its reply, in the forms that its readers need.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use villein_core::diagnosis::Finding;
use villein_core::error::JoinError;
use villein_core::{KeyOutcome, Name, Reply};

use crate::describe::words::{
    answer, counted, key_name, key_outcome, name_list, sorted_names, value,
};
use crate::scenario::{Scenario, Series};
use crate::units::{Seconds, join};

/// Acks and responses to a query so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueryTally {
    pub(crate) acks: Vec<String>,
    /// The members by the payload of their response.
    pub(crate) answers: BTreeMap<String, Vec<String>>,
    /// The selected members that have a handler for the query, and have not responded.
    pub(crate) silent: BTreeSet<String>,
    /// The members with such a handler that its filters do not select.
    pub(crate) excluded: Vec<String>,
}

/// How `serf keys -rotate` has ended.
#[derive(Clone, Copy)]
pub(crate) enum RotationEnd {
    Done,
    Failed,
    Interrupted,
}

/// A command with its last reply.
#[derive(Clone, Debug)]
pub(crate) struct ReplyLine {
    /// For the timeline. Users' scenarios match parts of it, so it must not change.
    pub(crate) text: String,
    /// For the folded timeline, if that has a shorter form.
    folded: Option<String>,
    /// A further line for the timeline, with what `text` lacks.
    pub(crate) remark: Option<String>,
    /// For the explanation of a failure: with the members that have failed or not responded.
    pub(crate) evidence: String,
    /// The command, for a snapshot.
    pub(crate) command: String,
    /// The step that gave the command, if the reply can come after further steps.
    pub(crate) step: Option<Series>,
    pub(crate) is_failed_rotation: bool,
    parts: Vec<Part>,
}

/// A part of a reply, such as `2 ok (a,b)`, without durations or diagnostics.
#[derive(Clone, Debug)]
struct Part {
    head: String,
    /// The list in its parentheses, after a space. It may be empty.
    list: String,
}

impl Part {
    fn new(head: String, list: &str) -> Self {
        let list = match list {
            "" => String::new(),
            _ => format!(" ({list})"),
        };
        Self { head, list }
    }
}

fn sentence(parts: &[Part]) -> String {
    join(
        parts.iter().map(|it| format!("{}{}", it.head, it.list)),
        ", ",
    )
}

impl ReplyLine {
    /// Returns a line that is the same in all forms.
    pub(crate) fn plain(command: &str, reply: &str) -> Self {
        let text = format!("{command}: {reply}");
        Self {
            evidence: text.clone(),
            text,
            folded: None,
            remark: None,
            command: command.to_owned(),
            step: None,
            is_failed_rotation: false,
            parts: vec![Part::new(reply.to_owned(), "")],
        }
    }

    /// Returns the line for the folded timeline.
    pub(crate) fn folded(&self) -> &str {
        self.folded.as_ref().unwrap_or(&self.text)
    }

    /// Returns the line for a snapshot.
    pub(crate) fn stable(&self) -> String {
        format!("{}: {}", self.command, sentence(&self.parts))
    }

    /// Returns `true` for the line of the timeline, and for the stable one with any of its lists.
    pub(crate) fn is(&self, text: &str) -> bool {
        let mut rest = text.strip_prefix(&self.command);
        for (index, part) in self.parts.iter().enumerate() {
            let separator = if index == 0 { ": " } else { ", " };
            let after = rest.and_then(|it| it.strip_prefix(separator)?.strip_prefix(&part.head));
            rest = after.map(|it| it.trim_prefix(&part.list));
        }
        rest == Some("") || self.text == text
    }

    /// Describes any reply but the end of a query.
    pub(crate) fn of(command: &str, reply: &Reply) -> Self {
        let mut line = Self::plain(command, &answer(reply));
        // The sentences of findings and errors have durations, and change between releases.
        match reply {
            Reply::Why(diagnosis) if !diagnosis.findings.is_empty() => {
                line.parts = diagnosis.findings.iter().map(finding).collect();
                line.parts
                    .sort_by_cached_key(|it| (it.head.clone(), it.list.clone()));
            }
            Reply::Joined { contacted, errors } if !errors.is_empty() => {
                let targets = Vec::from_iter(errors.iter().map(|error| match error {
                    JoinError::Resolve { target, .. } => target,
                    JoinError::Contact { host, .. } => host,
                }));
                line.parts = vec![
                    Part::new(format!("contacted {contacted}"), ""),
                    Part::new(format!("{} failed", errors.len()), &sorted_names(&targets)),
                ];
            }
            _ => {}
        }
        line
    }

    /// Names the listed keys in a remark, and in the line for a snapshot.
    pub(crate) fn name_keys(&mut self, outcome: &KeyOutcome, names: &BTreeMap<String, &str>) {
        let keys = outcome.keys.iter().map(|(key, count)| {
            let name = key_name(names, key);
            match outcome.primaries.get(key) {
                Some(primaries) => format!("{name} on {count} (primary on {primaries})"),
                None => format!("{name} on {count}"),
            }
        });
        // The keys depend on the seed, and so would their order.
        let keys = join(BTreeSet::from_iter(keys), ", ");
        if !keys.is_empty() {
            self.remark = Some(format!("keys: {keys}"));
        }
        self.parts = vec![Part::new(key_outcome(outcome, &keys), "")];
    }

    /// Names the failed members, if there are any, after a change of keys that can lock them out.
    pub(crate) fn warn_of_lockout(&mut self, failed: &[Name]) {
        if !failed.is_empty() {
            self.remark = Some(format!(
                "warning: failed members have missed this change, and may be unable to rejoin: {}",
                sorted_names(failed)
            ));
        }
    }

    /// Describes a rotation that has ended, and the `absent` hosts that it went on without. A snapshot
    /// leaves out the `text`, which changes between releases.
    pub(crate) fn of_rotation(
        command: &str,
        end: RotationEnd,
        text: &str,
        absent: &BTreeSet<Name>,
    ) -> Self {
        let is_failed_rotation = matches!(end, RotationEnd::Failed);
        let end = match end {
            RotationEnd::Done => "done",
            RotationEnd::Failed => "failed",
            RotationEnd::Interrupted => "interrupted",
        };
        let mut parts = vec![Part::new(end.to_owned(), "")];
        if !absent.is_empty() {
            let names = sorted_names(&Vec::from_iter(absent));
            parts.push(Part::new(format!("{} absent", absent.len()), &names));
        }
        let line = Self::plain(command, &format!("{}: {text}", sentence(&parts)));
        Self {
            is_failed_rotation,
            parts,
            ..line
        }
    }

    /// Describes a query that has ended.
    pub(crate) fn of_query(
        scenario: &Scenario,
        command: &str,
        mut tally: QueryTally,
        took: Duration,
    ) -> Self {
        let (mut singly, mut grouped) = (Vec::new(), Vec::new());
        for (payload, names) in &tally.answers {
            singly.extend(names.iter().map(|name| format!("{name} \"{payload}\"")));
            let payload = value(scenario, payload);
            grouped.push(format!("{} \"{payload}\"", sorted_names(names)));
        }
        singly.sort();
        tally.acks.sort();
        let parts = |acks: &str, answers: &str| {
            vec![
                Part::new(counted(tally.acks.len(), "ack"), acks),
                Part::new(counted(singly.len(), "answer"), answers),
            ]
        };
        let text = sentence(&parts(&name_list(&tally.acks), &name_list(&singly)));
        let mut evidence = format!("{command}: {}", sentence(&parts("", "")));
        let (acked, others): (Vec<_>, Vec<_>) = tally
            .silent
            .iter()
            .partition(|it| tally.acks.binary_search(it).is_ok());
        for (what, names) in [
            ("only an ack from", acked),
            ("nothing from", others),
            ("its filters exclude", tally.excluded.iter().collect()),
        ] {
            if !names.is_empty() {
                evidence += &format!("; {what} {}", sorted_names(&names));
            }
        }
        let mut line = Self {
            evidence,
            parts: parts(&sorted_names(&tally.acks), &grouped.join("; ")),
            ..Self::plain(command, &format!("{text}, over after {}", Seconds(took)))
        };
        line.folded = Some(line.stable());
        if !tally.silent.is_empty() {
            let silent = sorted_names(&Vec::from_iter(&tally.silent));
            line.remark = Some(format!("silent: {silent} ({command})"));
        }
        line
    }

    /// Describes a run or an inquiry that has ended, given its members by their result.
    pub(crate) fn of_members(command: &str, members: &BTreeMap<impl Display, Vec<String>>) -> Self {
        let parts = |list: fn(&[String]) -> String| {
            let part = |(status, names): (_, &Vec<String>)| {
                Part::new(format!("{} {status}", names.len()), &list(names))
            };
            Vec::from_iter(members.iter().map(part))
        };
        let mut line = Self::plain(command, &sentence(&parts(name_list)));
        line.parts = parts(sorted_names);
        line.evidence = line.stable();
        line
    }
}

fn finding(finding: &Finding) -> Part {
    let head = format!("[{}] {}", finding.cause.name(), finding.member);
    Part::new(head, &sorted_names(&finding.with))
}
