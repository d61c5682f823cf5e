//! Passes news to the publisher thread. Senders never wait, and a newer list replaces an unread one.

use std::collections::BTreeSet;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::member::{Member, Name};
use crate::error::ErrorMessage;

/// The shared [`Mail`].
#[derive(Default)]
pub(super) struct Mailbox {
    mail: Mutex<Mail>,
    posted: Condvar,
}

/// What the observer thread (`observer.rs`) and the signal handler tell the publisher thread.
#[derive(Default)]
pub(super) struct Mail {
    /// A new list.
    pub(super) list: Option<Vec<Member>>,
    /// Whether a member has answered the last pings, which makes it a witness (see `roster.rs`).
    pub(super) has_witness: bool,
    /// The members of the list that are not alive.
    pub(super) missing: BTreeSet<Name>,
    /// The message of an error that ends the watcher.
    pub(super) fatal: Option<ErrorMessage>,
    pub(super) must_reload: bool,
    pub(super) must_stop: bool,
}

impl Mail {
    /// Returns `true` if the publisher thread has something to do.
    pub(super) const fn has_news(&self) -> bool {
        self.list.is_some() || self.fatal.is_some() || self.must_reload || self.must_stop
    }
}

impl Mailbox {
    pub(super) fn post(&self, change: impl FnOnce(&mut Mail)) {
        change(&mut self.lock());
        self.posted.notify_one();
    }

    /// Waits until `is_ready`, for at most `timeout`, and takes the news. `has_witness`,
    /// `missing` and `must_stop` are states, and stay set.
    pub(super) fn take(&self, timeout: Duration, is_ready: impl Fn(&Mail) -> bool) -> Mail {
        let waited = self
            .posted
            .wait_timeout_while(self.lock(), timeout, |mail| !is_ready(mail));
        let (mut mail, _) = waited.unwrap_or_else(PoisonError::into_inner);
        Mail {
            list: mail.list.take(),
            fatal: mail.fatal.take(),
            must_reload: std::mem::take(&mut mail.must_reload),
            missing: mail.missing.clone(),
            ..*mail
        }
    }

    pub(super) fn must_stop(&self) -> bool {
        self.lock().must_stop
    }

    pub(super) fn missing(&self) -> BTreeSet<Name> {
        self.lock().missing.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Mail> {
        self.mail.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
