//! Passes the events and runs of a node to its handlers, as the daemon's `handler_dispatch/` does.
//!
//! Each node has the handlers in its `answers`, and one for all events that takes no time. A slow
//! handler keeps the others waiting (`hosts/handler_queue.rs`), and the end of the process drops
//! them.
//!
//! Invariant: the safety rules see an event when the node reports it. The timeline and the
//! expectations see it when its handler starts, if it ever does.

use std::mem;
use std::time::Duration;

use villein_core::run::{RunId, RunOffer, RunResult, RunStatus, RunStep};
use villein_core::{
    Command, Contact, Event, EventId, QueryEvent, QueryKey, Report, Stimulus, UserEvent,
};

use crate::scenario::HostId;
use crate::world::hosts::{Inbound, Job, Waiting};
use crate::world::schedule::ProcessEvent;
use crate::world::{Invocation, World};

impl World<'_> {
    /// Checks an event that a node reports, and queues it for its handlers.
    pub(super) fn on_node_event(&mut self, host: HostId, event: Event) {
        self.observe(|observer, world| observer.on_event(world, host, &event));
        match event {
            Event::Shutdown(_) => self.on_shutdown(host),
            Event::Contact(Contact::CutOff) => self.on_cut_off(host),
            Event::Contact(_)
            | Event::Missed(_)
            | Event::DeclaredFailed
            | Event::InheritedReaped(_) => {}
            Event::Members { .. } | Event::User(_) | Event::Query(_) => {
                if self.hosts[host].is_shutting_down() {
                    self.observer.on_dropped(host, &event);
                } else {
                    self.enqueue(host, Job::Event(event));
                }
            }
        }
    }

    /// Queues, starts or removes a run.
    pub(super) fn on_run(&mut self, host: HostId, step: RunStep, offer: &RunOffer) {
        match step {
            RunStep::Offered => self.on_run_offered(host, offer),
            RunStep::Withdrawn => self.end_run(host, offer.id),
            RunStep::Confirmed if self.hosts[host].is_stopping() => {}
            RunStep::Confirmed => {
                let started =
                    self.runs
                        .start_handler(host, offer, &mut self.hosts, &mut self.schedule);
                self.observer.check(&self.schedule, host, started);
            }
        }
    }

    /// Queues a run, or declines it.
    fn on_run_offered(&mut self, host: HostId, offer: &RunOffer) {
        let result = if self.hosts[host].is_shutting_down() {
            RunResult::new(RunStatus::Unreachable, "the agent is stopping")
        } else if self.scenario.answer(host, &offer.name).is_none() {
            RunResult::new(RunStatus::NoHandler, "")
        } else {
            return self.enqueue(host, Job::Run(offer.id));
        };
        self.report_next(host, Report::RunEnded(offer.id, Box::new(result)));
    }

    /// Frees the place of a run that has ended or was withdrawn.
    pub(super) fn end_run(&mut self, host: HostId, id: RunId) {
        if let Some(queue) = self.hosts[host].handlers_mut() {
            queue.end_run(id);
            self.start_handlers(host);
        }
    }

    fn enqueue(&mut self, host: HostId, job: Job) {
        if let Some(queue) = self.hosts[host].handlers_mut() {
            queue.push(job, self.schedule.now());
            self.start_handlers(host);
        }
    }

    /// Starts the handlers whose turn it is.
    pub(super) fn start_handlers(&mut self, host: HostId) {
        let state = &self.hosts[host];
        if !state.runs() || state.is_stopping() {
            return;
        }
        let leaves_user_events = self.leaves_user_events(host);
        while let Some(queue) = self.hosts[host].handlers_mut()
            && let Some(next) = queue.pop()
        {
            if let Job::Event(event @ Event::User(user)) = &next.job {
                if leaves_user_events {
                    self.observer.on_dropped(host, event);
                    continue;
                }
                let id = EventId::of(user);
                // Other outputs of the same input can precede the core's answer.
                let is_asked = queue.ready == Some(id);
                if is_asked
                    || self.hosts[host]
                        .core()
                        .is_some_and(|it| it.needs_attempt(id))
                {
                    return self.await_attempt(host, id, next);
                }
            }
            self.start_handler(host, next.job, self.now().since(next.since));
        }
    }

    /// Keeps a missed event at the head of the queue until the core has recorded its attempt.
    fn await_attempt(&mut self, host: HostId, id: EventId, next: Waiting) {
        if let Some(queue) = self.hosts[host].handlers_mut() {
            queue.put_back(next);
            if queue.ready.replace(id) != Some(id) {
                self.report_next(host, Report::EventReady(id));
            }
        }
    }

    /// Takes the core's answer about a missed event, and drops that event unless it `may_start`.
    pub(super) fn on_attempt(&mut self, host: HostId, id: EventId, may_start: bool) {
        if let Some(queue) = self.hosts[host].handlers_mut() {
            queue.ready = None;
            if !may_start && let Some(Job::Event(event)) = queue.withdraw(id) {
                self.observer.on_withdrawn(host, &event);
            }
            self.start_handlers(host);
        }
    }

    fn start_handler(&mut self, host: HostId, job: Job, waited: Duration) {
        match job {
            Job::Run(id) => {
                if let Some(queue) = self.hosts[host].handlers_mut() {
                    queue.begin_run(id);
                }
                self.report_next(host, Report::RunReady(id));
            }
            Job::Event(event) => {
                self.observe(|observer, world| observer.on_handled(world, host, &event, waited));
                match event {
                    Event::Query(query) => self.start_query_handler(host, &query),
                    Event::User(event) => self.note_handled(host, &event),
                    _ => {}
                }
            }
        }
    }

    /// Remembers to tell the core that the next process must not get a user event.
    fn note_handled(&mut self, host: HostId, event: &UserEvent) {
        if self.scenario.nodes[host.index()].serf.snapshot.is_some()
            && let Some(queue) = self.hosts[host].handlers_mut()
        {
            if queue.handled.is_empty() {
                self.schedule
                    .push_for(host, Duration::ZERO, ProcessEvent::ReportHandled);
            }
            queue.handled.push(EventId::of(event));
        }
    }

    /// Tells the core of those events. That overtakes any backlog, which a stop would discard.
    pub(super) fn report_handled(&mut self, host: HostId) {
        if let Some(queue) = self.hosts[host].handlers_mut()
            && !queue.handled.is_empty()
        {
            let handled = mem::take(&mut queue.handled);
            self.report_now(host, Report::EventsHandled(handled));
        }
    }

    fn start_query_handler(&mut self, host: HostId, query: &QueryEvent) {
        let Some(answer) = self.scenario.answer(host, &query.name) else {
            return self.report_next(host, Report::Decline(query.key));
        };
        if let Some(queue) = self.hosts[host].handlers_mut() {
            queue.begin_query();
        }
        let response = (answer.exit == 0).then(|| {
            let respond = Command::Respond {
                query: query.key,
                payload: answer.payload.as_bytes().into(),
            };
            let name = String::from_utf8_lossy(&query.name);
            Box::new(Invocation::new(format!("answer to {name}"), respond))
        });
        let after = self.hosts.handler_time(answer);
        if self.hosts.records_handlers(host) {
            let now = self.now();
            let recorded = &mut self.hosts[host].recorded_queries;
            recorded.retain(|&end| end > now);
            recorded.push(now + after);
        }
        self.schedule
            .push_for(host, after, ProcessEvent::QueryHandled(query.key, response));
    }

    /// Handles the end of a query's handler. One that has failed has no response.
    pub(super) fn on_query_handled(
        &mut self,
        host: HostId,
        query: QueryKey,
        response: Option<Box<Invocation>>,
    ) {
        if let Some(response) = response {
            self.command(host, *response);
        }
        self.report_next(host, Report::Decline(query));
        self.end_query(host);
    }

    /// Frees the place of a query's handler.
    pub(super) fn end_query(&mut self, host: HostId) {
        if let Some(queue) = self.hosts[host].handlers_mut() {
            queue.end_query();
            self.start_handlers(host);
        }
    }

    /// Lets the query handlers that have outlived their agent keep their places in a new one.
    pub(super) fn adopt_query_handlers(&mut self, host: HostId) {
        let (now, state) = (self.now(), &mut self.hosts[host]);
        let ends = state.recorded_queries.clone();
        if state.core().is_some()
            && let Some(queue) = state.handlers_mut()
        {
            for end in ends.into_iter().filter(|&end| end > now) {
                queue.begin_query();
                self.schedule
                    .push_for(host, end.since(now), ProcessEvent::AdoptedQueryEnded);
            }
        }
    }

    /// Shows the observer the waiting events that a process drops when it ends.
    pub(super) fn report_dropped_events(&mut self, host: HostId) {
        if let Some(queue) = self.hosts[host].handlers() {
            for event in queue.waiting_events() {
                self.observer.on_dropped(host, event);
            }
        }
    }

    /// Passes a report to a node once its current outputs have been performed.
    pub(super) fn report_next(&mut self, host: HostId, report: Report) {
        self.schedule
            .arrive(host, Duration::ZERO, Inbound::from_driver(report));
    }

    /// Passes a report to a node ahead of its backlog.
    pub(super) fn report_now(&mut self, host: HostId, report: Report) {
        let at = self.hosts[host].local(self.now());
        self.input(host, at, Stimulus::Report(report));
    }
}
