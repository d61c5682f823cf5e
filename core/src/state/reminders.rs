//! Limits how often a lasting problem is logged.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::limits;
use crate::base::sorted::SortedMap;
use crate::base::time::Time;

/// Interval after which a problem is logged again.
const REMINDER: Duration = Duration::from_secs(24 * 3600);

/// The sources of lasting problems. Each is logged once a day, and when its cause changes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Reminders<S: Ord + Clone, C>(SortedMap<S, (Time, C)>);

impl<S: Ord + Clone, C> Default for Reminders<S, C> {
    fn default() -> Self {
        Self(SortedMap::new())
    }
}

impl<S: Ord + Clone, C: PartialEq + Clone> Reminders<S, C> {
    /// Returns `true` if the source should be logged now, and records that it was.
    pub(crate) fn is_news(&mut self, now: Time, source: &S, cause: &C) -> bool {
        if self
            .0
            .get(source)
            .is_some_and(|(logged, known)| now.since(*logged) < REMINDER && known == cause)
        {
            return false;
        }
        if self.0.len() >= limits::REMINDERS_MAX {
            let oldest = self
                .0
                .iter()
                .min_by_key(|&(_, &(logged, _))| logged)
                .map(|(source, _)| source.clone());
            oldest.and_then(|source| self.0.remove(&source));
        }
        self.0.insert(source.clone(), (now, cause.clone()));
        true
    }
}
