//! Queries that this node may still answer.

use serde::{Deserialize, Serialize};

use super::Origin;
use crate::api::event::QueryKey;
use crate::base::limits;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::base::time::Time;

/// A query that this node may still answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Open {
    pub(super) origin: Origin,
    pub(super) until: Time,
    pub(super) answered: bool,
    /// Set if the application has said that it will not respond.
    pub(super) is_declined: bool,
}

/// The open queries, at most [`limits::QUERIES_OPEN_MAX`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct OpenQueries {
    queries: SortedMap<QueryKey, Open>,
    /// Deadline and key of each query, earliest first.
    ends: SortedSet<(Time, QueryKey)>,
    /// The queries that were answered or declined, oldest first. They only serve polls.
    finished: SortedSet<QueryKey>,
}

impl OpenQueries {
    pub(super) fn get(&self, key: QueryKey) -> Option<&Open> {
        self.queries.get(&key)
    }

    /// Marks a query as answered.
    pub(super) fn set_answered(&mut self, key: QueryKey) {
        if let Some(open) = self.queries.get_mut(&key) {
            open.answered = true;
            self.finished.insert(key);
        }
    }

    /// Marks a query as one that will get no response.
    pub(super) fn set_declined(&mut self, key: QueryKey) {
        if let Some(open) = self.queries.get_mut(&key) {
            open.is_declined = true;
            self.finished.insert(key);
        }
    }

    /// Adds a query. A full table evicts expired queries, then the oldest finished one, and then the
    /// one with the latest deadline, because the asker picks the deadline. Returns `false` if a live query was evicted.
    pub(super) fn insert(&mut self, now: Time, key: QueryKey, origin: Origin, until: Time) -> bool {
        let mut fits = true;
        if self.queries.len() >= limits::QUERIES_OPEN_MAX {
            while self.ends.first().is_some_and(|&(end, _)| end <= now) {
                self.forget_end(false);
            }
        }
        while self.queries.len() >= limits::QUERIES_OPEN_MAX {
            if let Some(&oldest) = self.finished.first() {
                self.forget(oldest);
            } else {
                self.forget_end(true);
                fits = false;
            }
        }
        self.forget(key);
        let open = Open {
            origin,
            until,
            answered: false,
            is_declined: false,
        };
        self.queries.insert(key, open);
        self.ends.insert((until, key));
        fits
    }

    /// Shortens the deadline of a query to `until` if it is later.
    pub(super) fn end_by(&mut self, key: QueryKey, until: Time) {
        if let Some(open) = self.queries.get_mut(&key).filter(|open| open.until > until) {
            self.ends.remove(&(open.until, key));
            open.until = until;
            self.ends.insert((until, key));
        }
    }

    fn forget_end(&mut self, last: bool) {
        let end = if last {
            self.ends.pop_last()
        } else {
            self.ends.pop_first()
        };
        if let Some((_, key)) = end {
            self.forget(key);
        }
    }

    fn forget(&mut self, key: QueryKey) {
        self.finished.remove(&key);
        if let Some(open) = self.queries.remove(&key) {
            self.ends.remove(&(open.until, key));
        }
    }

    /// Checks that the queries and their deadlines match.
    pub(super) fn check(&self) -> Result<(), alloc::string::String> {
        let agree = self
            .ends
            .iter()
            .all(|(end, key)| self.get(*key).is_some_and(|open| open.until == *end));
        if agree
            && self.ends.len() == self.queries.len()
            && self.queries.len() <= limits::QUERIES_OPEN_MAX
        {
            return Ok(());
        }
        Err(alloc::format!(
            "{} queries are open and have {} ends",
            self.queries.len(),
            self.ends.len()
        ))
    }
}
