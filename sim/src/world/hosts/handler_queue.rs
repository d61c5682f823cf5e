//! The queue in which the events and runs of a process wait for their handlers, like that of
//! `runtime-mio/daemon/src/handlers/`. `../dispatch.rs` fills it, and starts the handlers.
//!
//! A query occupies a place while its handler runs, and a run from its turn until it ends or is
//! withdrawn. Other handlers take no time, but they too wait for a free place.

use std::collections::{BTreeSet, VecDeque};

use villein_core::run::RunId;
use villein_core::{Event, EventId, Time, UserEvent};

use crate::scenario::Concurrency;

/// Something that needs a handler.
pub(crate) enum Job {
    Event(Event),
    Run(RunId),
}

/// A job with the true time of its arrival.
pub(crate) struct Waiting {
    pub(crate) job: Job,
    pub(crate) since: Time,
}

pub(crate) struct HandlerQueue {
    limits: Concurrency,
    waiting: VecDeque<Waiting>,
    /// Used only if runs have a limit of their own.
    waiting_runs: VecDeque<Waiting>,
    active_queries: usize,
    active_runs: BTreeSet<RunId>,
    /// The user events whose handlers have started, until the core is told.
    pub(crate) handled: Vec<EventId>,
    /// The missed user event at the head of the queue, while the core records its attempt.
    pub(crate) ready: Option<EventId>,
}

impl HandlerQueue {
    pub(super) const fn new(limits: Concurrency) -> Self {
        Self {
            limits,
            waiting: VecDeque::new(),
            waiting_runs: VecDeque::new(),
            active_queries: 0,
            active_runs: BTreeSet::new(),
            handled: Vec::new(),
            ready: None,
        }
    }

    pub(crate) fn push(&mut self, job: Job, now: Time) {
        let queue = match job {
            Job::Run(_) if self.limits.runs > 0 => &mut self.waiting_runs,
            Job::Run(_) | Job::Event(_) => &mut self.waiting,
        };
        queue.push_back(Waiting { job, since: now });
    }

    /// Takes the next job for which a place is free.
    pub(crate) fn pop(&mut self) -> Option<Waiting> {
        let runs = self.active_runs.len();
        if runs < self.limits.runs && !self.waiting_runs.is_empty() {
            return self.waiting_runs.pop_front();
        }
        let taken = self.active_queries + if self.limits.runs == 0 { runs } else { 0 };
        self.waiting.pop_front_if(|_| taken < self.limits.events)
    }

    /// Undoes [`Self::pop`] for an event.
    pub(crate) fn put_back(&mut self, next: Waiting) {
        self.waiting.push_front(next);
    }

    /// Removes a waiting user event.
    pub(crate) fn withdraw(&mut self, id: EventId) -> Option<Job> {
        let is_it =
            |it: &Waiting| matches!(&it.job, Job::Event(Event::User(it)) if EventId::of(it) == id);
        let at = self.waiting.iter().position(is_it)?;
        Some(self.waiting.remove(at)?.job)
    }

    pub(crate) const fn begin_query(&mut self) {
        self.active_queries += 1;
    }

    pub(crate) const fn end_query(&mut self) {
        self.active_queries -= 1;
    }

    pub(crate) fn begin_run(&mut self, id: RunId) {
        self.active_runs.insert(id);
    }

    /// Removes a run, whether it is active or waits.
    pub(crate) fn end_run(&mut self, id: RunId) {
        if !self.active_runs.remove(&id) {
            for queue in [&mut self.waiting, &mut self.waiting_runs] {
                queue.retain(|it| !matches!(it.job, Job::Run(run) if run == id));
            }
        }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.active_queries > 0 || !self.active_runs.is_empty() || !self.waiting.is_empty()
    }

    /// Returns the true time since which the next event has waited.
    pub(crate) fn blocked_since(&self) -> Option<Time> {
        self.waiting.front().map(|it| it.since)
    }

    /// Returns the user event that has waited longest.
    pub(crate) fn next_user_event(&self) -> Option<&UserEvent> {
        self.waiting.iter().find_map(|it| match &it.job {
            Job::Event(Event::User(event)) => Some(event),
            Job::Event(_) | Job::Run(_) => None,
        })
    }

    pub(crate) fn waiting_events(&self) -> impl Iterator<Item = &Event> {
        self.waiting.iter().filter_map(|it| match &it.job {
            Job::Event(event) => Some(event),
            Job::Run(_) => None,
        })
    }
}
