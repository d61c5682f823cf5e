//! Folds the story of a run into lines. The text report, the snapshot and the page all show these.
//!
//! Steps divide a run into *phases*. Within a phase, `fold.rs` merges the occurrences of each kind, and
//! `wording.rs` describes the result. Limits apply to each kind in each phase, so a step is never
//! dropped, and a flood of one kind hides no other.
//!
//! Only the first performance of a repeated step begins a phase. If repeated faults take turns, like
//! a cut and its heal, the timeline gives them one heading and one phase. Otherwise the failures of
//! all later cuts would seem to follow from the heal.

mod fold;
mod wording;

use std::collections::{BTreeMap, BTreeSet};

use villein_core::internal::ranges::natural_order;
use villein_core::{MemberEventKind, Time};

use self::fold::{Group, fold, summarize};
use crate::results::story::{Kind, Occurrence, PerformedStep, Story};
use crate::scenario::{HostId, Scenario};
use crate::units::Seconds;

/// The kinds that a snapshot has, in its order.
const IN_SNAPSHOT: [Kind; 8] = [
    Kind::Member(MemberEventKind::Failed),
    Kind::Member(MemberEventKind::Leave),
    Kind::Member(MemberEventKind::Reap),
    Kind::Member(MemberEventKind::Join),
    Kind::Member(MemberEventKind::Update),
    Kind::Received,
    Kind::StableReply,
    Kind::Shutdown,
];

/// The reader of the lines.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// For people: in the order of time, and short.
    Timeline,
    /// For comparison: complete, in a fixed order, and without what depends on timing.
    Snapshot,
}

/// A line of the folded story.
#[derive(Default)]
pub(super) struct Line {
    /// The time of its first occurrence.
    pub(super) at: Time,
    /// `None` for a step.
    pub(super) kind: Option<Kind>,
    /// The observers and the members. Those of the first occurrence come first.
    pub(super) hosts: Vec<HostId>,
    pub(super) members: Vec<HostId>,
    /// The observers as text. Empty if there are none.
    pub(super) who: String,
    pub(super) what: String,
    pub(super) causes: Vec<String>,
    pub(super) is_failed_rotation: bool,
}

impl Line {
    /// Returns the line without its time and its causes.
    pub(super) fn text(&self) -> String {
        match self.who.as_str() {
            "" => self.what.clone(),
            who => format!("{who}: {}", self.what),
        }
    }
}

/// Returns the lines of a story. A new phase also begins at the time `divide`, so that the lines
/// before a failure say nothing about what followed it.
pub(super) fn lines(
    scenario: &Scenario,
    story: &Story,
    style: Style,
    divide: Option<Time>,
) -> Vec<Line> {
    let folder = Folder {
        scenario,
        story,
        style,
        hosts: scenario.names().zip(scenario.hosts()).collect(),
    };
    let divided = |occurrences: &[Occurrence]| {
        let before = occurrences.partition_point(|it| divide.is_some_and(|at| it.at < at));
        let (before, after) = occurrences.split_at(before);
        folder.phase(before).into_iter().chain(folder.phase(after))
    };
    let mut lines = Vec::<Line>::new();
    let mut start = 0;
    // The heading of repeated faults: the index of its last line, and the time of their last step.
    let mut heading: Option<(usize, Time)> = None;
    for step in &story.steps {
        let is_repeated_fault = style == Style::Timeline && step.times > 1 && !step.is_traffic;
        if let Some((index, last)) = heading.filter(|it| is_repeated_fault && step.at < it.1) {
            let mut line = step_line(step);
            line.what = format!("and from {}: {}", Seconds::at(line.at), line.what);
            line.at = lines[index].at;
            lines.insert(index + 1, line);
            heading = Some((index + 1, last.max(step.last)));
            continue;
        }
        lines.extend(divided(&story.occurrences[start..step.position]));
        if is_repeated_fault {
            heading = Some((lines.len(), step.last));
        }
        lines.push(step_line(step));
        start = step.position;
    }
    lines.extend(divided(&story.occurrences[start..]));
    lines
}

fn step_line(step: &PerformedStep) -> Line {
    let mut what = step.text.clone();
    if step.times > 1 {
        what += &format!(
            " ({} times, every {})",
            step.times,
            Seconds(step.series.every).exact()
        );
    }
    Line {
        at: step.at,
        what,
        ..Line::default()
    }
}

/// What the timeline does with too many lines of one kind in one phase.
enum Limit {
    /// The kind has only a few different texts, or belongs to a step.
    None,
    /// Above this number, it counts the subjects.
    Summarize(usize),
    /// It shows this many, and counts the others with this ending.
    Cut(usize, &'static str),
}

impl Limit {
    const fn of(kind: Kind) -> Self {
        match kind {
            Kind::Suspicion => Self::Summarize(2),
            Kind::Member(_) | Kind::Received => Self::Summarize(8),
            Kind::Shutdown | Kind::Refutation | Kind::Turn => Self::None,
            Kind::FailedJoin => Self::Cut(10, "about joins; --logs shows them"),
            Kind::Log => Self::Cut(200, "of logs; --timeline=full shows them"),
            Kind::Reply | Kind::StableReply => {
                Self::Cut(15, "with replies; --timeline=full shows them")
            }
        }
    }
}

struct Folder<'a> {
    scenario: &'a Scenario,
    story: &'a Story,
    style: Style,
    hosts: BTreeMap<&'a str, HostId>,
}

impl Folder<'_> {
    fn phase(&self, phase: &[Occurrence]) -> Vec<Line> {
        match self.style {
            Style::Timeline => self.for_timeline(phase),
            Style::Snapshot => self.for_snapshot(phase),
        }
    }

    fn for_snapshot(&self, phase: &[Occurrence]) -> Vec<Line> {
        let mut all = Vec::new();
        for kind in IN_SNAPSHOT {
            let groups = fold(self.story, phase, kind, &self.hosts, self.style);
            let mut lines =
                Vec::from_iter(groups.iter().flat_map(|it| self.lines(phase, kind, it)));
            lines.sort_by_cached_key(|line| natural_order(line.text().as_bytes()));
            all.extend(lines);
        }
        all
    }

    fn for_timeline(&self, phase: &[Occurrence]) -> Vec<Line> {
        let mut kinds = BTreeSet::new();
        kinds.extend(phase.iter().map(|it| self.story.topic(it).kind));
        kinds.remove(&Kind::StableReply);
        let mut by_index = BTreeMap::new();
        for kind in kinds {
            let mut groups = fold(self.story, phase, kind, &self.hosts, self.style);
            groups.sort_by_key(|group| group.first);
            match Limit::of(kind) {
                Limit::Summarize(most) => groups = summarize(groups, kind, most),
                // A note in the place of one line would save nothing.
                Limit::Cut(most, ending) if groups.len() > most + 1 => {
                    let rest = groups.split_off(most);
                    let note = Line {
                        at: phase[rest[0].first].at,
                        kind: Some(kind),
                        what: format!("… {} more lines {ending}", rest.len()),
                        ..Line::default()
                    };
                    by_index.insert(rest[0].first, vec![note]);
                }
                Limit::Cut(..) | Limit::None => {}
            }
            by_index.extend(
                groups
                    .iter()
                    .map(|it| (it.first, self.lines(phase, kind, it))),
            );
        }
        by_index.into_values().flatten().collect()
    }

    fn lines(&self, phase: &[Occurrence], kind: Kind, group: &Group<'_>) -> Vec<Line> {
        let first = &phase[group.first];
        let mut hosts = Vec::from_iter(group.hosts.keys().copied());
        hosts.sort_by_key(|&host| host != first.host);
        let mut topics = Vec::from_iter(group.subjects.values());
        topics.sort_by_key(|it| it.text != self.story.topic(first).text);
        let members = topics
            .iter()
            .filter_map(|it| self.hosts.get(it.member.as_deref()?));
        let line = |what| Line {
            at: first.at,
            kind: Some(kind),
            hosts: hosts.clone(),
            members: members.clone().copied().collect(),
            who: wording::who(self.scenario, kind, group, self.style),
            what,
            causes: wording::causes(kind, group, first.at),
            is_failed_rotation: topics.iter().any(|it| it.is_failed_rotation),
        };
        wording::what(self.scenario, kind, group, self.style)
            .into_iter()
            .map(line)
            .collect()
    }
}
