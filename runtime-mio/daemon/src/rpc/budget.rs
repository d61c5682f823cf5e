//! Limits the time that the regular expressions (*patterns*) of `members-filtered` requests take in
//! one turn of the loop.
//!
//! A client chooses its patterns, and so how long they take to compile and to match. All clients
//! share one budget per turn, counted in bytes of compiled patterns. Once it is spent, requests
//! with patterns wait for the next turn. That turn starts with the client after the one that used
//! up the budget, so that one client cannot keep the others waiting.

use std::time::Duration;

use crate::limits::{PROGRAM_BYTES_PER_TURN, SEARCH_PER_TURN};

#[derive(Default)]
pub(super) struct PatternBudget {
    spent_bytes: usize,
    first_served: u64,
}

impl PatternBudget {
    /// Starts a turn.
    pub(super) const fn renew(&mut self) {
        self.spent_bytes = 0;
    }

    /// Charges the size of a client's compiled patterns.
    pub(super) const fn charge(&mut self, client: u64, bytes: usize) {
        self.spent_bytes = self.spent_bytes.saturating_add(bytes);
        if self.is_spent() {
            self.first_served = client + 1;
        }
    }

    /// Charges the time of a client's search. [`SEARCH_PER_TURN`] costs the whole budget.
    pub(super) fn charge_time(&mut self, client: u64, taken: Duration) {
        let part = taken.as_secs_f64() / SEARCH_PER_TURN.as_secs_f64();
        self.charge(client, (part * PROGRAM_BYTES_PER_TURN as f64) as usize);
    }

    pub(super) const fn is_spent(&self) -> bool {
        self.spent_bytes >= PROGRAM_BYTES_PER_TURN
    }

    /// Returns the client id at which a turn starts.
    pub(super) const fn first_served(&self) -> u64 {
        self.first_served
    }
}
