//! Records what the reports tell: the timeline's entries, and the story with its steps, suspicions,
//! refutations and attempts to join.
//!
//! The story of the text report has only what `--node`, `--from` and `--to` select. That of the page
//! has everything, because the page has its own filters.

use std::collections::BTreeMap;
use std::fmt::Display;

use villein_core::error::JoinError;
use villein_core::internal::log::Accusation;
use villein_core::{Incarnation, Level, Log, MemberEventKind, Name, Time};

use super::Observer;
use crate::describe::reply::ReplyLine;
use crate::describe::words;
use crate::results::story::{Kind, Story, Topic};
use crate::results::timeline::{Entry, Timeline};
use crate::scenario::{HostId, Scenario, Series, Verb, addr};
use crate::world::schedule::Schedule;
use crate::world::state::WorldState;

/// The records that only a run with a report needs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Narration {
    pub(crate) story: Story,
    /// All warnings and replies, which can explain an unmet expectation.
    pub(crate) evidence: Story,
    pub(crate) processes: Vec<ProcessChange>,
    /// The incarnation with which each node last suspected each member.
    suspected: BTreeMap<(HostId, Name), Incarnation>,
}

/// The start or the end of a process.
#[derive(Clone, Debug)]
pub(crate) struct ProcessChange {
    pub(crate) at: Time,
    pub(crate) host: HostId,
    /// The name of the process that starts.
    pub(crate) name: Option<Name>,
}

impl Observer<'_> {
    /// Records the story from now on.
    pub(crate) fn narrate(&mut self) {
        self.narration = Some(Narration::default());
        if self.scenario.selection.is_unfolded {
            self.timeline = Timeline::with_room(usize::MAX);
        }
    }

    pub(crate) const fn narrates(&self) -> bool {
        self.narration.is_some()
    }

    /// Adds a timeline entry other than a step.
    pub(super) fn record(&mut self, schedule: &Schedule, entry: Entry) {
        self.record_as(schedule, entry, None);
    }

    /// Adds such an entry. In the story, the folded form of its `reply` takes the place of its text.
    fn record_as(&mut self, schedule: &Schedule, entry: Entry, reply: Option<&ReplyLine>) {
        let now = schedule.scenario_time();
        // A member that was forgotten can return with the same incarnation.
        if let Some(narration) = &mut self.narration
            && let Entry::Member {
                host,
                kind: MemberEventKind::Join,
                name,
                ..
            } = &entry
        {
            narration.suspected.remove(&(*host, name.as_str().into()));
        }
        let is_shown =
            self.scenario.selection.has(now) && entry.is_shown(self.scenario, &self.guests);
        if self.narration.is_some()
            && let Some((host, mut topic)) = Topic::of(&entry)
        {
            if let Some(reply) = reply {
                reply.folded().clone_into(&mut topic.text);
                topic.is_failed_rotation = reply.is_failed_rotation;
            }
            self.add_to_stories(schedule, host, topic, is_shown);
        }
        if let Some(history) = &mut self.history {
            history.record(now, entry.clone());
        }
        if is_shown {
            if let Some(entries) = &mut self.entries {
                entries(now, &entry);
            }
            self.timeline.add(now, entry);
        }
    }

    fn add_to_stories(&mut self, schedule: &Schedule, host: HostId, topic: Topic, is_shown: bool) {
        let now = schedule.scenario_time();
        if let Some(history) = &mut self.history {
            history.story.add(now, host, topic.clone());
        }
        if is_shown && let Some(narration) = &mut self.narration {
            narration.story.add(now, host, topic);
        }
    }

    /// Adds a topic that has no timeline entry.
    fn add_topic(&mut self, schedule: &Schedule, host: HostId, topic: Topic) {
        let selection = &self.scenario.selection;
        let is_involved = |one: HostId| {
            one == host
                || self.guests.get(&host) == Some(&one)
                || topic.member.as_deref() == Some(self.scenario.name(one))
        };
        let is_shown = selection.has(schedule.scenario_time()) && selection.has_any(is_involved);
        self.add_to_stories(schedule, host, topic, is_shown);
    }

    /// Records a step, or a part of a rolling restart, which has no `series`.
    pub(crate) fn on_step(&mut self, schedule: &Schedule, verb: &Verb, series: Option<Series>) {
        let now = schedule.scenario_time();
        let text = words::verb(self.scenario, verb);
        let is_shown = self.scenario.selection.has(now);
        let of_page = self.history.as_mut().map(|it| &mut it.story);
        let of_text = self
            .narration
            .as_mut()
            .filter(|_| is_shown)
            .map(|it| &mut it.story);
        for story in of_page.into_iter().chain(of_text) {
            match series {
                Some(series) => story.add_step(now, &text, series, verb.is_traffic()),
                None => story.add(now, verb.nodes()[0], Topic::new(Kind::Turn, &text)),
            }
        }
        if let Some(history) = &mut self.history {
            history.record(now, Entry::Step { text: text.clone() });
        }
        if is_shown {
            if let Some(entries) = &mut self.entries {
                let text = words::abbreviated_verb(self.scenario, verb);
                entries(now, &Entry::Step { text });
            }
            self.timeline.add(now, Entry::Step { text });
        }
    }

    /// Records a reply for the reports, but not for the expectations.
    pub(crate) fn record_reply(&mut self, schedule: &Schedule, host: HostId, line: ReplyLine) {
        if let Some(narration) = &mut self.narration {
            let topic = Topic::new(Kind::Reply, &line.evidence);
            narration
                .evidence
                .add(schedule.scenario_time(), host, topic);
            let stable = Topic {
                step: line.step,
                ..Topic::new(Kind::StableReply, line.stable())
            };
            self.add_topic(schedule, host, stable);
        }
        let text = line.text.clone();
        self.record_as(schedule, Entry::Reply { host, text }, Some(&line));
        if let Some(text) = line.remark {
            self.record_remark(schedule, host, text);
        }
    }

    /// Adds a line to the timeline that neither expectations nor snapshots see.
    pub(crate) fn record_remark(&mut self, schedule: &Schedule, host: HostId, text: String) {
        self.record(schedule, Entry::Remark { host, text });
    }

    /// Keeps the start of a process with this name as evidence, or without one, the end.
    pub(super) fn keep_process(&mut self, schedule: &Schedule, host: HostId, name: Option<&Name>) {
        if let Some(narration) = &mut self.narration {
            let (at, name) = (schedule.scenario_time(), name.cloned());
            narration.processes.push(ProcessChange { at, host, name });
        }
    }

    /// Keeps a log line as evidence, if it is a warning or an error.
    pub(super) fn keep_warning(
        &mut self,
        schedule: &Schedule,
        host: HostId,
        level: Level,
        line: &dyn Display,
    ) {
        if level >= Level::Warn
            && let Some(narration) = &mut self.narration
        {
            let topic = Topic::new(Kind::Log, format!("[{level}] {line}"));
            narration
                .evidence
                .add(schedule.scenario_time(), host, topic);
        }
    }

    /// Adds what only a log record tells to the story.
    pub(super) fn narrate_log(&mut self, world: WorldState<'_>, host: HostId, log: &Log) {
        let Some(narration) = &mut self.narration else {
            return;
        };
        let retries = self.scenario.nodes[host.index()].serf.retry_join.is_some();
        let failed_joins = |errors: &[JoinError]| {
            errors
                .iter()
                .map(|it| failed_join(world.scenario, it))
                .collect()
        };
        let topics = match log {
            Log::Suspect(name) => {
                let Some(member) = world.hosts[host].node().and_then(|it| it.member(name)) else {
                    return;
                };
                // Each failed probe is logged, but a new suspicion needs a refutation first.
                let before = narration
                    .suspected
                    .insert((host, name.clone()), member.incarnation);
                if before == Some(member.incarnation) {
                    return;
                }
                vec![Topic {
                    member: Some(name.to_string()),
                    ..Topic::new(Kind::Suspicion, name.to_string())
                }]
            }
            Log::Refute(Accusation::Suspect, _) => {
                vec![Topic::new(Kind::Refutation, "refuted a suspicion")]
            }
            Log::Refute(Accusation::Dead, _) => {
                vec![Topic::new(Kind::Refutation, "refuted a failure report")]
            }
            // Without a retry-join, the attempt is a command, and its reply has the errors.
            Log::JoinTargetFailed(error) if retries => failed_joins(std::slice::from_ref(error)),
            Log::RetryJoinFailed(errors, _) if self.is_model[host.index()] => failed_joins(errors),
            Log::SnapshotRejoinFailed(_) => {
                vec![Topic::new(
                    Kind::FailedJoin,
                    "to join the members in its snapshot failed",
                )]
            }
            _ => Vec::new(),
        };
        for topic in topics {
            self.add_topic(world.schedule, host, topic);
        }
        // Refutations are routine, and the story or a reply has the errors of joins.
        if !matches!(
            log,
            Log::Refute(..) | Log::JoinFailed(_) | Log::JoinTargetFailed(_)
        ) {
            self.keep_warning(world.schedule, host, log.level(), log);
        }
    }
}

fn failed_join(scenario: &Scenario, error: &JoinError) -> Topic {
    let (target, reason) = match error {
        JoinError::Resolve { target, reason } => (target.as_str(), reason.clone()),
        JoinError::Contact { host: ip, reason } => {
            let host = scenario.hosts().find(|&it| Ok(addr(it).ip()) == ip.parse());
            (
                host.map_or(ip.as_str(), |it| scenario.name(it)),
                reason.to_string(),
            )
        }
    };
    // Go's errors begin with the operation and the target, as in "dial tcp 10.0.0.1:7946: ".
    let reason = match reason.rsplit_once(": ") {
        Some((before, cause)) if before.starts_with("dial ") || before.starts_with("lookup ") => {
            cause
        }
        _ => &reason,
    };
    Topic::new(
        Kind::FailedJoin,
        format!("to join {target} failed: {reason}"),
    )
}
