//! The *story* of a run: its steps, and who saw what between them. `report/story/` folds it into the
//! timeline of the text report, the snapshot and the page.
//!
//! A fold must know all of a run, and a large cluster has millions of member events. Most are the
//! same event at another node, so each text is stored once, as a [`Topic`].

use std::collections::BTreeMap;

use villein_core::{MemberEventKind, Time};

use crate::describe::words::shutdown;
use crate::results::timeline::Entry;
use crate::scenario::{HostId, Series};

/// The kind of a [`Topic`], which says what its text is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// A member event. The text is the member, with its address if that is of interest.
    Member(MemberEventKind),
    /// A user event or a query.
    Received,
    /// A command with its reply, as expectations match it.
    Reply,
    /// The same reply for a snapshot: uncut, and without durations.
    StableReply,
    Shutdown,
    /// The node's own probe has made it suspect this member.
    Suspicion,
    Refutation,
    /// An attempt to join. The text is the end of the sentence "1 attempt …".
    FailedJoin,
    Log,
    /// A part of a rolling restart. Unlike a step, it has a time that depends on the run.
    Turn,
}

/// Something that nodes can see or do.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Topic {
    pub(crate) kind: Kind,
    pub(crate) text: String,
    /// The name of the member that it is about.
    pub(crate) member: Option<String>,
    /// The fault behind a failure.
    pub(crate) cause: Option<String>,
    /// The step in whose phase it belongs, whenever it occurs.
    pub(crate) step: Option<Series>,
    /// Set for the reply of a rotation that has failed, which a page marks.
    pub(crate) is_failed_rotation: bool,
}

impl Topic {
    pub(crate) fn new(kind: Kind, text: impl Into<String>) -> Self {
        Self {
            kind,
            text: text.into(),
            member: None,
            cause: None,
            step: None,
            is_failed_rotation: false,
        }
    }

    /// Returns the node and the topic of an entry, unless it is a step.
    pub(crate) fn of(entry: &Entry) -> Option<(HostId, Self)> {
        Some(match entry {
            Entry::Step { .. } => return None,
            Entry::Member {
                host,
                kind,
                name,
                place,
                cause,
            } => {
                let topic = Self {
                    kind: Kind::Member(*kind),
                    text: place.as_ref().map_or(name, |place| &place.label).clone(),
                    member: Some(name.clone()),
                    cause: cause.as_ref().map(|cause| cause.summary.clone()),
                    step: None,
                    is_failed_rotation: false,
                };
                (*host, topic)
            }
            Entry::Received { host, text } => (*host, Self::new(Kind::Received, text)),
            Entry::Reply { host, text } | Entry::Remark { host, text } => {
                (*host, Self::new(Kind::Reply, text))
            }
            Entry::Log { host, text } => (*host, Self::new(Kind::Log, text)),
            Entry::Shutdown { host, reason } => {
                let text = format!("shuts down ({})", shutdown(*reason));
                (*host, Self::new(Kind::Shutdown, text))
            }
        })
    }
}

/// One occurrence of a topic at one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Occurrence {
    pub(crate) at: Time,
    pub(crate) host: HostId,
    topic: u32,
}

/// A step that has been performed.
#[derive(Clone, Debug)]
pub(crate) struct PerformedStep {
    pub(crate) at: Time,
    pub(crate) text: String,
    pub(crate) series: Series,
    /// How often it was performed. Only the first time begins a phase.
    pub(crate) times: usize,
    /// The time at which it was last performed.
    pub(crate) last: Time,
    /// `true` if it neither disturbs nor repairs the cluster.
    pub(crate) is_traffic: bool,
    /// The number of occurrences before it.
    pub(crate) position: usize,
}

/// Steps and occurrences, each in the order of their times.
#[derive(Clone, Debug, Default)]
pub(crate) struct Story {
    pub(crate) steps: Vec<PerformedStep>,
    step_indices: BTreeMap<Series, usize>,
    pub(crate) occurrences: Vec<Occurrence>,
    /// The times at which a step that is no traffic was repeated. Each begins a *round*.
    rounds: Vec<Time>,
    topics: Vec<Topic>,
    topic_numbers: BTreeMap<Topic, u32>,
}

impl Story {
    pub(crate) fn add(&mut self, at: Time, host: HostId, topic: Topic) {
        let own = topic
            .step
            .and_then(|step| self.steps.iter().position(|it| it.series == step));
        let later = own.map_or(&mut [][..], |own| &mut self.steps[own + 1..]);
        // At the end of its phase, it takes the time of that end, which keeps the order.
        let (position, at) = later.first().map_or((self.occurrences.len(), at), |next| {
            (next.position, next.at)
        });
        later.iter_mut().for_each(|step| step.position += 1);
        let topic = *self.topic_numbers.entry(topic).or_insert_with_key(|topic| {
            self.topics.push(topic.clone());
            self.topics.len() as u32 - 1
        });
        self.occurrences
            .insert(position, Occurrence { at, host, topic });
    }

    pub(crate) fn add_step(&mut self, at: Time, text: &str, series: Series, is_traffic: bool) {
        let index = *self.step_indices.entry(series).or_insert(self.steps.len());
        match self.steps.get_mut(index) {
            Some(first) => {
                first.times += 1;
                first.last = at;
                self.rounds.extend((!is_traffic).then_some(at));
            }
            None => self.steps.push(PerformedStep {
                at,
                text: text.to_owned(),
                series,
                times: 1,
                last: at,
                is_traffic,
                position: self.occurrences.len(),
            }),
        }
    }

    /// Returns the number of the round that a time is in.
    pub(crate) fn round(&self, at: Time) -> usize {
        self.rounds.partition_point(|&begin| begin <= at)
    }

    pub(crate) fn topic(&self, occurrence: &Occurrence) -> &Topic {
        &self.topics[occurrence.topic as usize]
    }
}
