//! Looks for event handlers that cannot run, so that the log says so before their first event.
//!
//! The check (`script_file.rs`) runs in a thread, because the file system of a program may hang.

use std::mem;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;

use mio::Waker;

use crate::handlers::event_script::EventScript;
use crate::key_mask::KeyMask;
use villein::internal::os::background::Background;

/// Checks handlers, one list at a time.
pub(crate) struct HandlerCheck {
    /// Returns the problems of a list.
    check: Background<Vec<String>>,
    /// Handlers to check after that.
    next: Vec<EventScript>,
}

impl HandlerCheck {
    pub(crate) const fn new(waker: Arc<Waker>) -> Self {
        Self {
            check: Background::new("handlers", waker),
            next: Vec::new(),
        }
    }

    /// Checks these handlers after the current check. Replaces any list that is still waiting.
    pub(crate) fn request(&mut self, handlers: Vec<EventScript>) {
        self.next = handlers;
        self.start();
    }

    /// Returns the problems that a finished check has found.
    pub(crate) fn take(&mut self) -> Vec<String> {
        let found = self.check.take();
        // The check has ended, with a result or with a panic.
        if found != Err(TryRecvError::Empty) {
            self.start();
        }
        found.unwrap_or_default()
    }

    fn start(&mut self) {
        if self.check.is_busy() || self.next.is_empty() {
            return;
        }
        let handlers = mem::take(&mut self.next);
        #[expect(clippy::disallowed_methods, reason = "runs in a thread of its own")]
        let problem = |handler: &EventScript| {
            let obstacle = KeyMask::default().apply(&handler.obstacle()?);
            let filter = handler.filter();
            Some(format!(
                "The event handler '{filter}' will fail: {obstacle}"
            ))
        };
        // If the thread cannot be started, only the warnings are lost.
        let _ = self
            .check
            .start(move || handlers.iter().filter_map(problem).collect());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::{Events, Poll, Token};

    #[cfg_attr(windows, ignore = "has Unix paths")]
    #[test]
    fn a_list_that_comes_during_a_check_is_checked_after_it() {
        let mut poll = Poll::new().expect("a poll");
        let mut check = HandlerCheck::new(Arc::new(
            Waker::new(poll.registry(), Token(0)).expect("a waker"),
        ));
        for name in ["a", "b"] {
            check.request(EventScript::parse(&format!("user=/nosuch/{name}")).expect("reads"));
        }
        let mut events = Events::with_capacity(1);
        for name in ["a", "b"] {
            let found = loop {
                let found = check.take();
                if !found.is_empty() {
                    break found;
                }
                villein_testing::wait_for_events(&mut poll, &mut events);
            };
            let problem = format!("'/nosuch/{name}' cannot be executed: no such file or directory");
            assert_eq!(
                found,
                [format!("The event handler 'user' will fail: {problem}")]
            );
        }
        assert!(!check.check.is_busy());
    }
}
