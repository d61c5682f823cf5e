//! Tries a script again if it cannot start for lack of processes, descriptors or memory.
//!
//! Such a shortage often lasts only seconds, and a script that has not started has had no effect, so
//! repeating it is safe. Its event stays active meanwhile, which keeps the order of the events.
//!
//! Invariants:
//! - Only the script that could not start is repeated, and never one for a query or a run, whose asker
//!   does not wait.
//! - One shortage delays the queue by at most [`HANDLER_RETRIES_FOR`], however many events wait. It is over
//!   when a script starts, or when none has failed for that long.
//! - Nothing waits once the agent leaves or stops.
//! - A user event for which a script is given up is reported as missed, once.
//! - It does not count as handled while its first script waits, so a crash or a stop leaves it to the next
//!   agent. If that one catches up, the event is not missed.

use std::mem;

use villein::internal::log::Logger;
use villein::internal::os::shortage::Shortage;
use villein_core::diagnosis::Cause;
use villein_core::{LamportTime, Report, Time};

use crate::event_filter::EventKind;
use crate::handlers::active_event::ActiveEvent;
use crate::limits::{HANDLER_RETRIES_FOR, HANDLER_RETRY_INTERVAL};

/// The exit codes of a shell that cannot start a command: that of dash and BusyBox, and those of bash.
const CANNOT_FORK: [i32; 3] = [2, 128, 254];

/// The state of the retries that all events share.
#[derive(Default)]
pub(super) struct Retries {
    failures: Option<Failures>,
    /// Set once the agent leaves or stops.
    pub(super) is_stopped: bool,
    /// Set if the next agent gets the user events that this one has not recorded as handled.
    pub(super) next_catches_up: bool,
    /// Set while the core has been told of a shortage, but not of its end.
    is_reported: bool,
    /// The latest news for the core.
    pub(super) report: Option<Report>,
    /// The user events that a script has been given up for.
    pub(super) missed: Vec<LamportTime>,
}

/// The failed starts of one shortage.
#[derive(Clone, Copy)]
struct Failures {
    first: Time,
    last: Time,
}

/// The retries of one active event.
#[derive(Default)]
pub(super) struct Retry {
    /// The time of the next attempt, while the event waits for it.
    pub(super) at: Option<Time>,
    /// Set from a script's first failed start until it ends or is given up.
    pub(super) is_repeating: bool,
    is_missed: bool,
}

impl Retries {
    /// Handles a script that could not start. Returns `true` if it will be tried again.
    pub(super) fn on_failure(
        &mut self,
        active: &mut ActiveEvent,
        line: &str,
        shortage: &Shortage,
        now: Time,
        logger: &mut Logger,
    ) -> bool {
        self.report = Some(shortage.report("event handlers cannot start"));
        self.is_reported = true;
        if active.event.kind == EventKind::Query {
            return false;
        }
        let current = self
            .failures
            .filter(|it| now.since(it.last) < HANDLER_RETRIES_FOR);
        let first = current.map_or(now, |it| it.first);
        self.failures = Some(Failures { first, last: now });
        if self.is_stopped || now.since(first) >= HANDLER_RETRIES_FOR {
            self.give_up(active);
            return false;
        }
        if !mem::replace(&mut active.retry.is_repeating, true) {
            logger.warn(format_args!(
                "agent: Script '{line}' cannot start, and is tried again each second: {shortage}"
            ));
        }
        active.retry.at = Some(now + HANDLER_RETRY_INTERVAL);
        active.lines.push_front(line.to_owned());
        true
    }

    /// Handles a script whose process has started.
    pub(super) fn on_start(&mut self, retry: &Retry, line: &str, logger: &mut Logger) {
        self.failures = None;
        if mem::take(&mut self.is_reported) {
            self.report = Some(Report::Trouble(Cause::Shortage, None));
        }
        if retry.is_repeating {
            logger.info(format_args!("agent: Script '{line}' has started"));
        }
    }

    /// Handles the end of a script. One that has started on the last free process fails as soon as its shell
    /// needs another. It may have had an effect by then, so it is only reported.
    pub(super) fn on_end(&mut self, active: &mut ActiveEvent, code: Option<i32>) {
        if active.retry.is_repeating && code.is_some_and(|it| CANNOT_FORK.contains(&it)) {
            self.give_up(active);
        }
        active.retry.is_repeating = false;
    }

    /// Ends an event's wait if that is due. Returns `true` if so.
    pub(super) fn resume(&self, retry: &mut Retry, now: Time) -> bool {
        let due = retry.at.take_if(|at| *at <= now || self.is_stopped);
        due.is_some()
    }

    /// Gives up the script that could not start.
    pub(super) fn give_up(&mut self, active: &mut ActiveEvent) {
        active.retry.is_repeating = false;
        if self.next_catches_up && active.unrecorded.is_some() {
            // If another of its scripts started now, the next agent would skip this one too.
            return active.lines.clear();
        }
        if active.event.kind == EventKind::User && !mem::replace(&mut active.retry.is_missed, true)
        {
            self.missed.push(LamportTime(active.event.ltime));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::io;

    use villein_core::{Event, Level, UserEvent};

    use super::*;
    use crate::handlers::invocation::HandlerEvent;

    fn event(kind: EventKind, ltime: u64) -> ActiveEvent {
        let user = Event::User(UserEvent {
            ltime: LamportTime(ltime),
            name: [].into(),
            payload: [].into(),
            coalesce: false,
        });
        let mut event = HandlerEvent::of(&user).expect("it has handlers");
        event.kind = kind;
        ActiveEvent {
            event,
            unrecorded: None,
            lines: VecDeque::new(),
            script: None,
            retry: Retry::default(),
            run: None,
        }
    }

    /// Lets a start fail at this second. Returns `true` if it is tried again.
    fn fail(retries: &mut Retries, active: &mut ActiveEvent, second: u64) -> bool {
        let too_many_files = io::Error::from_raw_os_error(if cfg!(windows) { 10_024 } else { 24 });
        let shortage = Shortage::of(&too_many_files).expect("is one");
        let mut logger = Logger::new(Box::new(io::sink()), Level::Err);
        retries.on_failure(
            active,
            "x",
            &shortage,
            Time::from_millis(second * 1_000),
            &mut logger,
        )
    }

    #[test]
    fn one_shortage_gets_one_minute_for_all_events() {
        let mut retries = Retries::default();
        let [mut first, mut second, mut third] = [1, 2, 3].map(|it| event(EventKind::User, it));
        assert!((0..60).all(|at| fail(&mut retries, &mut first, at)));
        assert!(!fail(&mut retries, &mut first, 60));
        assert!(!fail(&mut retries, &mut first, 60), "its next handler");
        assert!(!fail(&mut retries, &mut second, 100));
        assert_eq!(retries.missed, [1, 2].map(LamportTime));
        assert!(fail(&mut retries, &mut third, 160), "another shortage");
    }

    #[test]
    fn a_start_ends_the_shortage() {
        let (mut retries, mut active) = (Retries::default(), event(EventKind::User, 1));
        assert!(fail(&mut retries, &mut active, 0) && fail(&mut retries, &mut active, 50));
        let mut logger = Logger::new(Box::new(io::sink()), Level::Err);
        retries.on_start(&active.retry, "x", &mut logger);
        assert!(fail(&mut retries, &mut active, 70));
    }

    #[test]
    fn a_repeated_script_whose_shell_cannot_fork_is_reported() {
        let mut retries = Retries::default();
        for (ltime, is_repeated, code) in [(1, true, 2), (2, true, 1), (3, false, 2)] {
            let mut active = event(EventKind::User, ltime);
            assert!(!is_repeated || fail(&mut retries, &mut active, 0));
            retries.on_end(&mut active, Some(code));
        }
        assert_eq!(retries.missed, [LamportTime(1)]);
    }

    #[test]
    fn the_handler_of_a_query_is_not_tried_again() {
        let (mut retries, mut query) = (Retries::default(), event(EventKind::Query, 1));
        assert!(!fail(&mut retries, &mut query, 0));
        assert!(query.lines.is_empty() && retries.missed.is_empty());
    }
}
