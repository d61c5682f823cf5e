//! Serves the program that embeds an agent: takes its requests, and passes on replies and events.
//!
//! There is no I/O here, so the real and the simulated driver share all of it. Whatever needs the
//! driver is returned as an `Action`.

use std::collections::BTreeMap;

use villein_core::{
    Command, Event, Node, Output, Reply, Report, RequestId, Stimulus, StreamAction, StreamEvent,
    Time,
};

use crate::driver::controls::{
    Backend, Control, Controls, Counters, NextCall, Observer, OnReply, OnUpdate,
};
use crate::limits::CONTROLS_MAX;

/// The ids below this one are left to the driver's own commands.
const FIRST_ID: u64 = 1 << 62;

/// The program's readers of events. None of these functions may wait.
pub trait Feeds: Send {
    /// Returns `true` if a user event or query would reach a reader.
    fn wants(&self, event: &Event) -> bool;

    /// Passes on an event of the cluster.
    fn on_event(&self, event: &Event, controls: &Controls);
}

/// Something that the driver has to do for the program.
pub(crate) enum Action {
    Command(RequestId, Box<Command>),
    Warn(String),
    /// Leave the cluster, then stop. This comes at most once.
    Leave,
    Kill,
}

/// The function that gets the results of a request.
enum Waiter {
    Command(OnReply),
    Run(OnUpdate),
}

/// The driver's side of an agent's interface. Dropping it fails all pending and later requests.
pub(crate) struct Program {
    controls: Controls,
    feeds: Option<Box<dyn Feeds>>,
    waiters: BTreeMap<RequestId, Waiter>,
    next_id: u64,
    observers: Vec<Box<dyn Observer>>,
    /// The revision of the member table at the observers' last call.
    observed_revision: u64,
    /// When an observer has to be called even without a change.
    observe_at: Time,
    is_leaving: bool,
    counters: Counters,
}

impl Program {
    pub(crate) fn new(backend: Backend, feeds: Option<Box<dyn Feeds>>) -> Self {
        Self {
            controls: Controls::new(backend),
            feeds,
            waiters: BTreeMap::new(),
            next_id: FIRST_ID,
            observers: Vec::new(),
            observed_revision: 0,
            observe_at: Time::MAX,
            is_leaving: false,
            counters: Counters::default(),
        }
    }

    pub(crate) const fn controls(&self) -> &Controls {
        &self.controls
    }

    /// Handles a message of the program. Returns what is left for the driver to do.
    pub(crate) fn on_control(&mut self, control: Control, node: &Node) -> Option<Action> {
        match control {
            Control::Command(command, on_reply) => {
                let id = self.new_id();
                self.waiters.insert(id, Waiter::Command(on_reply));
                Some(Action::Command(id, command))
            }
            Control::Run(run, on_update) => {
                let id = self.new_id();
                self.waiters.insert(id, Waiter::Run(on_update));
                Some(Action::Command(id, Box::new(Command::Run(run))))
            }
            Control::Inspect(inspect) => {
                inspect(node, self.counters);
                None
            }
            Control::Observe(observer) => {
                self.observers.push(observer);
                self.observe_at = Time::ZERO;
                None
            }
            Control::Warn(text) => Some(Action::Warn(text)),
            Control::Leave if self.is_leaving => None,
            Control::Leave => {
                self.is_leaving = true;
                Some(Action::Leave)
            }
            Control::Kill => Some(Action::Kill),
        }
    }

    /// Returns a warning if requests were refused since the last call.
    pub(crate) fn take_refusal_warning(&mut self) -> Option<String> {
        let refused = self.controls.take_refused();
        self.counters.refused_requests += refused;
        if refused == 0 {
            return None;
        }
        Some(format!(
            "agent: Refused {refused} requests of the program, because {CONTROLS_MAX} were waiting. Wait for their results"
        ))
    }

    /// Passes on a reply. Returns a report that ends a run if nobody reads its results.
    pub(crate) fn on_reply(&mut self, id: RequestId, reply: Reply) -> Option<Report> {
        let is_last = reply.is_last();
        let mut is_abandoned = false;
        match (self.waiters.get_mut(&id)?, reply) {
            (Waiter::Run(on_update), Reply::Run(update)) => is_abandoned = !on_update(update),
            (Waiter::Run(_), _) => {}
            (Waiter::Command(on_reply), reply) => on_reply(reply),
        }
        if is_last || is_abandoned {
            self.waiters.remove(&id);
        }
        is_abandoned.then_some(Report::Abandon(id))
    }

    pub(crate) fn wants(&self, event: &Event) -> bool {
        self.feeds.as_ref().is_some_and(|feeds| feeds.wants(event))
    }

    pub(crate) fn on_event(&mut self, event: &Event) {
        if let Event::Missed(missed) = event {
            self.counters.missed_events = self.counters.missed_events.saturating_add(missed.count);
        }
        if let Some(feeds) = &self.feeds {
            feeds.on_event(event, &self.controls);
        }
    }

    pub(crate) const fn count_input(&mut self, stimulus: &Stimulus<'_>) {
        if let Stimulus::Datagram { bytes, .. }
        | Stimulus::Stream {
            event: StreamEvent::Bytes(bytes),
            ..
        } = stimulus
        {
            self.counters.bytes_received += bytes.len() as u64;
        }
    }

    pub(crate) fn count_output(&mut self, output: &Output) {
        if let Output::Datagram { bytes, .. }
        | Output::Stream {
            action: StreamAction::Write(bytes),
            ..
        } = output
        {
            self.counters.bytes_sent += bytes.len() as u64;
        }
    }

    /// Calls the observers if they are due, and returns whether there were any. A driver does this
    /// in every turn, because a member can start to leave without an event.
    pub(crate) fn observe(&mut self, node: &Node, now: Time) -> bool {
        if self.observers.is_empty() {
            return false;
        }
        let has_changed = self.observed_revision != node.revision();
        if !has_changed && now < self.observe_at {
            return false;
        }
        self.observed_revision = node.revision();
        self.observe_at = Time::MAX;
        self.observers.retain_mut(|observer| {
            let next = observer.observe(node, now);
            if let NextCall::OnChangeOrAt(at) = next {
                self.observe_at = self.observe_at.min(at);
            }
            next != NextCall::Never
        });
        true
    }

    /// Returns when [`Self::observe`] is due if nothing happens before.
    pub(crate) const fn deadline(&self) -> Time {
        self.observe_at
    }

    const fn new_id(&mut self) -> RequestId {
        self.next_id += 1;
        RequestId(self.next_id)
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.controls.close();
    }
}
