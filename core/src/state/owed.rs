//! Notices a driver that forgets to answer a lookup or a write.
//!
//! The node has no timeouts for those: a join waits for its lookup, and a leave or a change of tags or keys for
//! its write. Without the answer they hang, and nothing would tell the driver's author why.
//!
//! # Invariants
//!
//! - An overdue answer is only logged. It is still accepted when it comes.
//! - Each kind is logged once in the life of a node, and is not watched afterwards.
//! - The time of a pause does not count, because the answer may have waited in the driver meanwhile.

use alloc::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::api::io::{PersistId, ResolveId};
use crate::api::log::Log;
use crate::base::limits;
use crate::base::time::Time;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;

/// An output that needs an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Owed {
    Lookup(ResolveId),
    Write(PersistId),
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct OwedAnswers {
    /// The unanswered outputs with their times, oldest first.
    watched: VecDeque<(Owed, Time)>,
    has_logged_lookup: bool,
    has_logged_write: bool,
}

impl OwedAnswers {
    const fn has_logged(&mut self, owed: Owed) -> &mut bool {
        match owed {
            Owed::Lookup(_) => &mut self.has_logged_lookup,
            Owed::Write(_) => &mut self.has_logged_write,
        }
    }
}

impl Ctx<'_> {
    /// Begins to wait for the answer to an output.
    pub(crate) fn await_answer(&mut self, owed: Owed) {
        let answers = &mut self.queues.owed;
        if !*answers.has_logged(owed) && answers.watched.len() < limits::ANSWERS_WATCHED_MAX {
            answers.watched.push_back((owed, self.now));
            self.arm_if_idle(Timer::Answers, self.now + limits::ANSWER_OVERDUE);
        }
    }

    /// Handles the driver's answer.
    pub(crate) fn on_answer(&mut self, owed: Owed) {
        let watched = &mut self.queues.owed.watched;
        watched.retain(|&(it, _)| it != owed);
        if watched.is_empty() {
            self.timers.disarm(Timer::Answers);
        }
    }

    /// Logs the overdue answers, and arms the timer for the next one.
    pub(crate) fn check_answers(&mut self) {
        while let Some(&(owed, since)) = self.queues.owed.watched.front() {
            let left = limits::ANSWER_OVERDUE.saturating_sub(self.running_time(since));
            if !left.is_zero() {
                return self.arm_in(Timer::Answers, left);
            }
            self.queues.owed.watched.pop_front();
            if !core::mem::replace(self.queues.owed.has_logged(owed), true) {
                self.log(match owed {
                    Owed::Lookup(id) => Log::LookupUnanswered(id, limits::ANSWER_OVERDUE),
                    Owed::Write(id) => Log::WriteUnanswered(id, limits::ANSWER_OVERDUE),
                });
            }
        }
    }
}
