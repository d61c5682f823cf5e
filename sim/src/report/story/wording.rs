//! Describes a group of occurrences in the form `observers: members verb`.

use std::ops::RangeInclusive;
use std::time::Duration;

use villein_core::Time;
use villein_core::internal::ranges::{consecutive, natural_order};

use super::Style;
use super::fold::{Coverage, Group};
use crate::describe::words::{
    all_names, counted, first_two, member_change, nodes, one_line, shortened_event,
};
use crate::results::story::Kind;
use crate::scenario::Scenario;
use crate::units::{Seconds, join};

/// Where a line need not be exact, a list with more characters than this becomes a count.
const LIST_CHARS_MAX: usize = 48;
/// This many numbered events in a row become a range, and a line lists this many events or ranges.
const RUN_MIN: usize = 3;
const RUNS_MAX: usize = 4;
/// Maximum number of causes below a line.
const CAUSES_MAX: usize = 4;
/// A line that covers more time than this says when it ends. Otherwise a rolling restart would look
/// like an outage of all nodes at once.
const BRIEF: Duration = Duration::from_secs(5);

/// Returns the observers.
pub(super) fn who(scenario: &Scenario, kind: Kind, group: &Group<'_>, style: Style) -> String {
    if kind == Kind::Turn {
        return String::new();
    }
    let mut names = Vec::from_iter(group.hosts.keys().map(|&host| scenario.name(host)));
    names.sort_by_cached_key(|it| natural_order(it.as_bytes()));
    let is_minor = matches!(kind, Kind::Suspicion | Kind::Refutation);
    if style == Style::Timeline && (is_minor || group.coverage == Coverage::Some) {
        names_or_count(&names, "node")
    } else {
        nodes(scenario, &names)
    }
}

/// Returns what the observers saw. Only the events of a snapshot can take several lines.
pub(super) fn what(
    scenario: &Scenario,
    kind: Kind,
    group: &Group<'_>,
    style: Style,
) -> Vec<String> {
    let mut subjects = Vec::from_iter(group.subjects.keys().copied());
    subjects.sort_by_cached_key(|it| natural_order(it.as_bytes()));
    let texts = match kind {
        Kind::Member(change) => vec![members(scenario, group, &subjects, member_change(change))],
        Kind::Suspicion => vec![members(scenario, group, &subjects, "suspected")],
        Kind::Received => events(scenario, group, &subjects, style),
        Kind::FailedJoin => {
            let attempts = counted(*group.times.end(), "attempt");
            return vec![format!("{attempts} {}", subjects[0])];
        }
        Kind::Log => vec![one_line(subjects[0])],
        Kind::Reply | Kind::StableReply | Kind::Shutdown | Kind::Refutation | Kind::Turn => {
            vec![subjects[0].to_owned()]
        }
    };
    let mut ending = match (kind, style) {
        _ if !group.is_repeated() => String::new(),
        (Kind::Member(_), Style::Snapshot) => " (repeatedly)".to_owned(),
        _ => format!(" ({} times)", range(&group.times)),
    };
    let is_cut = kind == Kind::Received
        && style == Style::Timeline
        && consecutive(&subjects, RUN_MIN).len() > RUNS_MAX;
    if is_cut || (group.coverage == Coverage::Some && kind != Kind::Suspicion) {
        ending += "; --timeline=full shows which";
    }
    texts.into_iter().map(|text| text + &ending).collect()
}

fn members(scenario: &Scenario, group: &Group<'_>, names: &[&str], verb: &str) -> String {
    match group.coverage {
        Coverage::All => format!("{} {verb}", nodes(scenario, names)),
        Coverage::Others => format!("{} {verb} (except itself)", nodes(scenario, names)),
        Coverage::Some => format!(
            "{} of {} {verb}",
            share(group),
            names_or_count(names, "member")
        ),
    }
}

fn events(scenario: &Scenario, group: &Group<'_>, texts: &[&str], style: Style) -> Vec<String> {
    let mut runs = consecutive(texts, RUN_MIN);
    let mut first = 0;
    for run in &mut runs {
        if let Some(short) = shortened_event(scenario, texts[first]) {
            run.text = match run.count - 1 {
                0 => short,
                more => format!("{short} and {more} more"),
            };
        }
        first += run.count;
    }
    if style == Style::Snapshot {
        return runs.into_iter().map(|run| run.text).collect();
    }
    let list = if runs.len() > RUNS_MAX {
        let shorten =
            |text: &&str| shortened_event(scenario, text).unwrap_or_else(|| (*text).into());
        let shortened = Vec::from_iter(texts.iter().map(shorten));
        first_two(&Vec::from_iter(shortened.iter().map(String::as_str)))
    } else {
        join(runs.iter().map(|run| &run.text), ", ")
    };
    match group.coverage {
        Coverage::Some => vec![format!("{} of {list}", share(group))],
        Coverage::All | Coverage::Others => vec![list],
    }
}

/// Returns the remarks below a line that begins at `first`: the faults behind failures, or its end.
pub(super) fn causes(kind: Kind, group: &Group<'_>, first: Time) -> Vec<String> {
    let is_minor = matches!(kind, Kind::Suspicion | Kind::Refutation | Kind::FailedJoin);
    if group.causes.is_empty() && !is_minor && group.last.since(first) > BRIEF {
        return vec![format!("the last at {}", Seconds::at(group.last))];
    }
    let mut causes = Vec::from_iter(&group.causes);
    causes.sort_by_key(|&(_, last)| last);
    let first = Seconds::at(first).to_string();
    let mut lines = Vec::new();
    for &(cause, &last) in causes.iter().take(CAUSES_MAX) {
        lines.push(match Seconds::at(last).to_string() {
            last if last == first => format!("because {cause}"),
            last => format!("because {cause}; the last at {last}"),
        });
    }
    if causes.len() > CAUSES_MAX {
        let more = counted(causes.len() - CAUSES_MAX, "more cause");
        lines.push(format!("… {more}; --timeline=full shows them"));
    }
    lines
}

/// Returns how many of the subjects an observer saw.
fn share(group: &Group<'_>) -> String {
    let counts = || group.hosts.values().copied();
    range(&(counts().min().unwrap_or(0)..=counts().max().unwrap_or(0)))
}

fn range(numbers: &RangeInclusive<usize>) -> String {
    match (numbers.start(), numbers.end()) {
        (least, most) if least == most => most.to_string(),
        (least, most) => format!("{least} to {most}"),
    }
}

fn names_or_count(names: &[&str], noun: &str) -> String {
    match all_names(names) {
        list if names.len() > 3 && list.chars().count() > LIST_CHARS_MAX => {
            counted(names.len(), noun)
        }
        list => list,
    }
}
