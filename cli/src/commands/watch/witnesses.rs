//! Chooses the members to ping, and remembers since when they have answered.
//!
//! A *witness* is a member on another host whose answer proves that the agent is not cut off (see
//! `roster.rs`). Rounds of pings follow each other while the roster asks for them. A *streak* is a
//! series of rounds in each of which somebody has answered.

use std::time::Duration;

use villein_core::Time;
use villein_core::internal::limits::PING_TIMEOUT_MAX;

use super::member::Name;

/// Members that one round pings.
const ROUND_SIZE: usize = 3;
/// Time between the starts of two rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// A longer time between two rounds ends a streak, because this process or its agent was frozen.
const ROUND_GAP_MAX: Duration = PING_TIMEOUT_MAX.saturating_add(Duration::from_secs(2));

/// The state of the rounds of pings.
pub(super) struct Witnesses {
    /// The members that would be witnesses if they answered, sorted.
    candidates: Vec<Name>,
    /// Counts the candidates that were drawn, starting at the seed.
    draws: usize,
    /// Those who answered the last round. They are asked again, so that a streak does not depend on
    /// luck while many candidates are dead.
    answered: Vec<Name>,
    last_round: Option<Time>,
    is_round_open: bool,
    streak: Option<Streak>,
}

/// The starts of the first and the last round of a streak.
#[derive(Clone, Copy)]
pub(super) struct Streak {
    pub(super) first: Time,
    pub(super) last: Time,
}

impl Witnesses {
    /// `seed` decides which candidates are asked first.
    pub(super) const fn new(seed: usize) -> Self {
        Self {
            candidates: Vec::new(),
            draws: seed,
            answered: Vec::new(),
            last_round: None,
            is_round_open: false,
            streak: None,
        }
    }

    pub(super) fn set_candidates(&mut self, mut candidates: Vec<Name>) {
        candidates.sort();
        self.answered
            .retain(|name| candidates.binary_search(name).is_ok());
        self.candidates = candidates;
    }

    pub(super) const fn streak(&self) -> Option<Streak> {
        self.streak
    }

    pub(super) const fn end_streak(&mut self) {
        self.streak = None;
    }

    pub(super) const fn has_candidates(&self) -> bool {
        !self.candidates.is_empty()
    }

    /// Returns when the next round may start, or `None` if one is open or there is nobody to ask.
    pub(super) fn next_round(&self) -> Option<Time> {
        if !self.has_candidates() || self.is_round_open {
            return None;
        }
        match self.last_round {
            Some(last) => Some(last + ROUND_INTERVAL),
            None => Some(Time::ZERO),
        }
    }

    /// Starts a round, and returns the members to ping.
    pub(super) fn start_round(&mut self, now: Time) -> Vec<Name> {
        self.last_round = Some(now);
        self.is_round_open = true;
        let mut names = std::mem::take(&mut self.answered);
        while names.len() < ROUND_SIZE.min(self.candidates.len()) {
            // Neighbouring names often fail together, so draw from each third of the list in turn.
            self.draws = self.draws.wrapping_add(1);
            let len = self.candidates.len();
            let third = self.draws % ROUND_SIZE * len / ROUND_SIZE;
            let name = &self.candidates[(third + self.draws / ROUND_SIZE) % len];
            if !names.contains(name) {
                names.push(name.clone());
            }
        }
        names
    }

    /// Ends the round that was started last.
    pub(super) fn end_round(&mut self, answered: Vec<Name>) {
        self.is_round_open = false;
        self.answered = answered;
        let Some(round) = self.last_round.filter(|_| !self.answered.is_empty()) else {
            return self.end_streak();
        };
        let first = match self.streak {
            Some(streak) if round.since(streak.last) <= ROUND_GAP_MAX => streak.first,
            _ => round,
        };
        self.streak = Some(Streak { first, last: round });
    }
}
