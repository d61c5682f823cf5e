//! Reports how the event handlers are doing.
//!
//! Slow and failing handlers do their damage silently, so their state is reported in three places:
//!
//! - The core learns while a handler is *stuck*: it has long kept events waiting, or the queue is
//!   long or full. `serf why` and `serf health` show that.
//! - The metrics get the numbers of script executions, failures, and dropped and waiting events.
//! - `serf info` gets the current [`Load`].

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::diagnosis::Cause;
use villein_core::internal::faults::BLOCKED_MAX;
use villein_core::internal::time::About;
use villein_core::{Report, Time};

use crate::context::Context;
use crate::event_filter::EventKind;
use crate::handlers::event_script::EventScript;
use crate::handlers::{Counts, Handlers};
use crate::limits::EVENTS_WAITING_MAX;
use crate::metrics::collect::Metrics;

/// Time after which the core is told again that a handler is stuck.
const CONGESTION_REPEATED: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Health {
    /// Since when events have been waiting without a break.
    waiting_since: Option<Time>,
    /// When the core was last told that a handler is stuck. `None` once it knows that none is.
    stuck_reported_at: Option<Time>,
    /// The command lines whose last run for a member event has failed, each with the event and the
    /// error. What such a script maintains is out of date until it runs again.
    failed: BTreeMap<String, String>,
    /// The values last passed to the metrics. `None` until there are handlers.
    measured: Option<Measured>,
}

#[derive(Clone, Copy, Default)]
struct Measured {
    counts: Counts,
    /// The length of [`Health::failed`].
    failing: usize,
}

/// How busy the handlers are, for `serf info` and `serf health`.
pub(crate) struct Load<'a> {
    /// The command lines that are running.
    pub(crate) running: Vec<&'a str>,
    pub(crate) waiting: usize,
    /// How long one of these scripts has kept other events waiting.
    pub(crate) blocked: Duration,
    pub(crate) is_full: bool,
    /// The command lines whose last run for a member event has failed, with the reason.
    pub(crate) failed: &'a BTreeMap<String, String>,
}

impl Load<'_> {
    /// Describes the trouble if a handler is stuck.
    fn congestion(&self) -> Option<String> {
        let effect = if self.is_full {
            "is running, and the full queue drops events".to_owned()
        } else if self.blocked > BLOCKED_MAX {
            format!("has blocked others for {}", About(self.blocked))
        } else if self.waiting > EVENTS_WAITING_MAX {
            "is running, and the queue is long".to_owned()
        } else {
            return None;
        };
        Some(format!(
            "the handler '{:.60}' {effect} ({} waiting). If it is slow, raise event_handler_concurrency. If it hangs, set event_handler_timeout.",
            self.running.join("; "),
            self.waiting
        ))
    }
}

impl Health {
    /// Records whether events still wait after all scripts that can run have started.
    pub(super) fn track_queue(&mut self, handlers: &Handlers, now: Time) {
        if handlers.counts().waiting == 0 {
            self.waiting_since = None;
        } else {
            self.waiting_since.get_or_insert(now);
        }
    }

    /// Records the result of a script. `problem` is `None` for a success.
    pub(super) fn on_result(&mut self, line: &str, kind: EventKind, problem: Option<&str>) {
        if !matches!(kind, EventKind::Members(_)) {
            return;
        }
        match problem {
            Some(problem) => {
                let why = format!("{}: {problem}", kind.as_str());
                self.failed.insert(line.to_owned(), why);
            }
            None => _ = self.failed.remove(line),
        }
    }

    /// Forgets the failures of handlers that a reload has removed.
    pub(super) fn forget_removed(&mut self, configured: &[EventScript]) {
        self.failed
            .retain(|line, _| configured.iter().any(|it| it.script == *line));
    }

    pub(super) fn load<'a>(&'a self, handlers: &'a Handlers, now: Time) -> Load<'a> {
        // A script blocks others only while it runs and they wait.
        let blocked = match (self.waiting_since, handlers.oldest_start()) {
            (Some(waiting_since), Some(started)) => now.since(waiting_since.max(started)),
            _ => Duration::ZERO,
        };
        Load {
            running: handlers.running_lines(),
            waiting: handlers.counts().waiting,
            blocked,
            is_full: handlers.is_full(),
            failed: &self.failed,
        }
    }

    /// Tells the core repeatedly while a handler is stuck, and once when that is over.
    pub(super) fn report_congestion(&mut self, handlers: &Handlers, context: &mut Context<'_>) {
        if self.waiting_since.is_none() && self.stuck_reported_at.is_none() {
            return;
        }
        let now = context.now;
        let congestion = self.load(handlers, now).congestion();
        self.stuck_reported_at = match (&congestion, self.stuck_reported_at) {
            (Some(_), Some(at)) if now.since(at) < CONGESTION_REPEATED => return,
            (Some(_), _) => Some(now),
            (None, Some(_)) => None,
            (None, None) => return,
        };
        context.report(Report::Trouble(Cause::HandlerStuck, congestion));
    }

    /// Passes on to the metrics what has changed. The first time, it creates all series. An agent
    /// that has never had a handler has none of them.
    pub(super) fn update_metrics(
        &mut self,
        handlers: &Handlers,
        configured: &[EventScript],
        now: Time,
        metrics: &mut Metrics,
    ) {
        let is_first = self.measured.is_none();
        if is_first && configured.is_empty() {
            return;
        }
        let counts = handlers.counts();
        let failing = self.failed.len();
        let old = self.measured.unwrap_or_default();
        self.measured = Some(Measured { counts, failing });
        for (name, increase) in [
            ("agent.handlers.runs", counts.runs - old.counts.runs),
            (
                "agent.handlers.failures",
                counts.failures - old.counts.failures,
            ),
            (
                "agent.handlers.dropped",
                counts.dropped - old.counts.dropped,
            ),
        ] {
            if is_first || increase > 0 {
                metrics.count(now, name, increase);
            }
        }
        if is_first || counts.waiting != old.counts.waiting {
            metrics.gauge(now, "agent.handlers.waiting", counts.waiting);
        }
        if is_first || failing != old.failing {
            metrics.gauge(now, "agent.handlers.failing", failing);
        }
    }
}
