//! The further groups whose past events a process with a snapshot may skip.
//!
//! If the first attempt of a retry-join finds another group after the first contact, the agent skips
//! events from before its start for one stream timeout ("Join targets that lead to separate groups" in
//! docs/reference/events.md). The outputs show neither which stream is a dial nor when the late dials
//! end. So the excuse is kept narrow: it covers only the events that newly found members hold, and only
//! dials within a stream timeout of the attempt's end. A later heal still owes its events.

use std::collections::BTreeSet;
use std::time::Duration;

use villein_core::{Name, Time};

/// What one process has found after its first contact.
#[derive(Default)]
pub(super) struct FurtherGroups {
    /// The other members in its snapshot.
    former: BTreeSet<Name>,
    /// The members that it has added since its first contact, by a push/pull or by gossip.
    found: BTreeSet<Name>,
    attempt: FirstAttempt,
    /// When a dial has last shown the events of a further group.
    shown_at: Option<Time>,
}

#[derive(Clone, Copy, Default)]
enum FirstAttempt {
    #[default]
    Running,
    Succeeded(Time),
    Failed,
}

impl FurtherGroups {
    pub(super) fn new(former: BTreeSet<Name>) -> Self {
        Self {
            former,
            ..Self::default()
        }
    }

    pub(super) const fn found(&self) -> &BTreeSet<Name> {
        &self.found
    }

    pub(super) fn on_added(&mut self, members: &[&Name]) {
        self.found.extend(members.iter().copied().cloned());
    }

    /// Records the end of the first attempt.
    pub(super) const fn on_attempt_end(&mut self, now: Time, has_failed: bool) {
        if has_failed {
            self.attempt = FirstAttempt::Failed;
            self.shown_at = None;
        } else {
            self.attempt = FirstAttempt::Succeeded(now);
        }
    }

    /// Returns `true` if a stream of this process may be a dial of the first attempt.
    pub(super) fn may_dial(&self, now: Time, stream_timeout: Duration) -> bool {
        match self.attempt {
            FirstAttempt::Running => true,
            FirstAttempt::Succeeded(at) => now.since(at) <= stream_timeout,
            FirstAttempt::Failed => false,
        }
    }

    /// Returns `true` if a dial that has added these members has reached a further group.
    ///
    /// A process is *blank* if its own group has had no events. It cannot have missed any of them, so
    /// it also takes the members that its snapshot or gossip has named for a further group.
    pub(super) fn is_further_group(&self, added: &[&Name], is_blank: bool) -> bool {
        is_blank || (!added.is_empty() && !added.iter().any(|it| self.former.contains(*it)))
    }

    /// Records that a dial has shown the past events of a further group.
    pub(super) const fn on_shown(&mut self, now: Time) {
        self.shown_at = Some(now);
    }

    /// Returns `true` while the process skips the events from before its start.
    pub(super) fn skips_past(&self, now: Time, stream_timeout: Duration) -> bool {
        self.shown_at
            .is_some_and(|at| now.since(at) <= stream_timeout)
    }
}
