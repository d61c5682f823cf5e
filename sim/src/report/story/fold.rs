//! Merges the occurrences of one kind within one phase: first the observers that saw the same thing,
//! then the things that the same observers saw.
//!
//! Invariants:
//! - Each occurrence is in exactly one [`Group`].
//! - A group's [`Coverage`] and its number of `times` hold for each of its observers.
//! - In the timeline, member events that first occur in different rounds of a repeated fault never
//!   share an exact group, because its one time would be wrong for some of them.
//! - A repeated event never shares a group with a single one, so that no flap is hidden.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use villein_core::Time;

use super::Style;
use crate::results::story::{Kind, Occurrence, Story, Topic};
use crate::scenario::HostId;

/// Fewer members that all see each other are easier to read with a line each.
const MUTUAL_MIN: usize = 3;

/// Occurrences that one line describes.
pub(super) struct Group<'a> {
    /// The observers, each with the number of subjects that it saw.
    pub(super) hosts: BTreeMap<HostId, usize>,
    /// One topic for each text.
    pub(super) subjects: BTreeMap<&'a str, &'a Topic>,
    pub(super) coverage: Coverage,
    /// How often an observer saw a subject.
    pub(super) times: RangeInclusive<usize>,
    /// The index of the first occurrence in the phase.
    pub(super) first: usize,
    /// The round of the first one, if rounds are kept apart.
    round: usize,
    /// The time of the last one.
    pub(super) last: Time,
    /// The faults behind failures, each with its last occurrence.
    pub(super) causes: BTreeMap<&'a str, Time>,
}

/// Which of a group's subjects each observer saw.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Coverage {
    All,
    /// All but itself.
    Others,
    /// Only the numbers are known.
    Some,
}

impl<'a> Group<'a> {
    /// Returns the group of one node's occurrences of one subject, given their indices.
    fn of(story: &'a Story, phase: &[Occurrence], indices: &[usize]) -> Self {
        let first = &phase[indices[0]];
        let topic = story.topic(first);
        let cause = |&index: &usize| {
            let occurrence = &phase[index];
            Some((story.topic(occurrence).cause.as_deref()?, occurrence.at))
        };
        Self {
            hosts: [(first.host, 1)].into(),
            subjects: [(topic.text.as_str(), topic)].into(),
            coverage: Coverage::All,
            times: indices.len()..=indices.len(),
            first: indices[0],
            round: 0,
            last: phase[indices[indices.len() - 1]].at,
            causes: indices.iter().filter_map(cause).collect(),
        }
    }

    fn merged(mut self, other: Self) -> Self {
        for (host, subjects) in other.hosts {
            *self.hosts.entry(host).or_default() += subjects;
        }
        self.subjects.extend(other.subjects);
        self.times =
            *self.times.start().min(other.times.start())..=*self.times.end().max(other.times.end());
        self.first = self.first.min(other.first);
        self.last = self.last.max(other.last);
        for (cause, at) in other.causes {
            let last = self.causes.entry(cause).or_insert(at);
            *last = at.max(*last);
        }
        self
    }

    pub(super) fn is_repeated(&self) -> bool {
        *self.times.end() > 1
    }

    /// Returns a number that groups must have in common to be merged.
    fn class(&self, kind: Kind) -> usize {
        match kind {
            // These repeat by chance, and no handler gets them.
            Kind::Suspicion | Kind::Refutation => 0,
            Kind::Member(_) => self.is_repeated().into(),
            _ => *self.times.end(),
        }
    }

    fn observers(&self) -> BTreeSet<HostId> {
        self.hosts.keys().copied().collect()
    }

    fn overlaps(&self, other: &Self) -> bool {
        other.hosts.keys().any(|it| self.hosts.contains_key(it))
            || other
                .subjects
                .keys()
                .any(|it| self.subjects.contains_key(it))
    }
}

/// Merges the groups that have the same key.
fn merge_by<'a, K: Ord>(
    groups: impl IntoIterator<Item = Group<'a>>,
    key: impl Fn(&Group<'a>) -> K,
) -> Vec<Group<'a>> {
    let mut by_key = BTreeMap::<K, Group<'a>>::new();
    for group in groups {
        let key = key(&group);
        let merged = match by_key.remove(&key) {
            Some(known) => known.merged(group),
            None => group,
        };
        by_key.insert(key, merged);
    }
    by_key.into_values().collect()
}

/// Returns the exact groups of one kind. `hosts` has the hosts by their names.
pub(super) fn fold<'a>(
    story: &'a Story,
    phase: &[Occurrence],
    kind: Kind,
    hosts: &BTreeMap<&str, HostId>,
    style: Style,
) -> Vec<Group<'a>> {
    let of_kind = (0..phase.len()).filter(|&index| story.topic(&phase[index]).kind == kind);
    // These are read for their order.
    if matches!(kind, Kind::Log | Kind::Turn) {
        return of_kind
            .map(|index| Group::of(story, phase, &[index]))
            .collect();
    }
    let mut by_subject = BTreeMap::<&str, Vec<usize>>::new();
    for index in of_kind {
        let subject = &story.topic(&phase[index]).text;
        by_subject.entry(subject).or_default().push(index);
    }
    let groups = by_subject.into_values().flat_map(|mut indices| {
        indices.sort_by_key(|&index| phase[index].host);
        let by_host = indices.chunk_by(|&one, &other| phase[one].host == phase[other].host);
        let mut groups = Vec::from_iter(by_host.map(|it| Group::of(story, phase, it)));
        if style == Style::Timeline && matches!(kind, Kind::Member(_)) {
            for group in &mut groups {
                group.round = story.round(phase[group.first].at);
            }
        }
        merge_by(groups, |it| (it.class(kind), it.round))
    });
    let groups = Vec::from_iter(groups);
    // The events of one member at two addresses are read for their order.
    let mut subjects = BTreeMap::<_, BTreeSet<_>>::new();
    for (&text, topic) in groups.iter().flat_map(|it| &it.subjects) {
        subjects.entry(&topic.member).or_default().insert(text);
    }
    let address = |it: &Group<'a>| {
        let (&text, topic) = it.subjects.first_key_value()?;
        let has_several = topic.member.is_some() && subjects[&topic.member].len() > 1;
        (style == Style::Timeline && has_several).then_some(text)
    };
    let key = |it: &Group<'a>| (it.class(kind), it.round, address(it), it.observers());
    match kind {
        Kind::Member(_) | Kind::Suspicion => merge_mutual(merge_by(groups, key), kind, hosts),
        Kind::Received => merge_by(groups, key),
        _ => groups,
    }
}

/// Merges the members whose observers differ only because no node reports itself. Without this, a
/// cluster that forms would take a line for each member.
fn merge_mutual<'a>(
    groups: Vec<Group<'a>>,
    kind: Kind,
    hosts: &BTreeMap<&str, HostId>,
) -> Vec<Group<'a>> {
    let mut result = Vec::new();
    let mut candidates = BTreeMap::<_, Vec<Group<'a>>>::new();
    for group in groups {
        let mut observers = group.observers();
        if let [subject] = Vec::from_iter(group.subjects.keys())[..]
            && let Some(&own) = hosts.get(subject)
            && observers.insert(own)
        {
            let key = (group.class(kind), group.round, observers);
            candidates.entry(key).or_default().push(group);
        } else {
            result.push(group);
        }
    }
    for groups in candidates.into_values() {
        if groups.len() < MUTUAL_MIN {
            result.extend(groups);
        } else if let Some(merged) = groups.into_iter().reduce(Group::merged) {
            result.push(Group {
                coverage: Coverage::Others,
                ..merged
            });
        }
    }
    result
}

/// Reduces groups to at most `most`, which is 2 or more, by counting the subjects instead of naming
/// them. Groups with nothing in common, like the sides of a partition, stay apart if they fit.
pub(super) fn summarize(groups: Vec<Group<'_>>, kind: Kind, most: usize) -> Vec<Group<'_>> {
    if groups.len() <= most {
        return groups;
    }
    let class = |it: &Group<'_>| it.class(kind) > 0 && it.is_repeated();
    let mut summaries: Vec<Group<'_>> = Vec::new();
    for mut group in groups {
        while let Some(index) = summaries
            .iter()
            .position(|it| class(it) == class(&group) && it.overlaps(&group))
        {
            group = summaries.swap_remove(index).merged(group);
            group.coverage = Coverage::Some;
        }
        summaries.push(group);
    }
    if summaries.len() > most {
        summaries = merge_by(summaries, class);
        summaries
            .iter_mut()
            .for_each(|it| it.coverage = Coverage::Some);
    }
    for group in &mut summaries {
        if group.hosts.values().all(|&saw| saw == group.subjects.len()) {
            group.coverage = Coverage::All;
        }
    }
    summaries
}
