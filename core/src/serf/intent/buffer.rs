//! The intents that could not be applied, by the name of their member.
//!
//! Most entries of a large cluster are *placeholders*: the last Lamport times of members that have departed,
//! from a push/pull or a reap. One only keeps an outdated intent from counting as new (U-21), and a cluster
//! can list more departed members than the buffer holds. A lost intent is worse, because its member would
//! later count as failed instead of left.
//!
//! # Invariants
//!
//! - There are at most [`limits::INTENTS_BUFFERED_MAX`] entries.
//! - An intent is refused only if no entry is a placeholder.
//! - The placeholder with the lowest Lamport time goes first, because gossip about it has most likely ended.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::Name;

/// An intent that has not been applied. Either its member is not listed, or it is a leave that a
/// push/pull has reported for a member that this node sees as `Alive` (`membership/merge.rs`).
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(in crate::serf) struct BufferedIntent {
    pub(in crate::serf) kind: IntentKind,
    pub(in crate::serf) ltime: LamportTime,
    pub(in crate::serf) arrived: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::serf) enum IntentKind {
    Join,
    Leave,
    /// It has the effect of a join.
    Placeholder,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::serf) struct IntentBuffer {
    entries: BTreeMap<Name, BufferedIntent>,
    /// The entries of that kind, in the order in which they are displaced.
    placeholders: BTreeSet<(LamportTime, Name)>,
}

impl IntentBuffer {
    pub(in crate::serf) fn get(&self, name: &Name) -> Option<&BufferedIntent> {
        self.entries.get(name)
    }

    /// Adds or replaces the entry of a name. Returns `false` if there is no room for it.
    pub(in crate::serf) fn insert(&mut self, name: &Name, intent: BufferedIntent) -> bool {
        self.remove(name);
        if self.entries.len() >= limits::INTENTS_BUFFERED_MAX {
            let Some((ltime, displaced)) = self.placeholders.first().cloned() else {
                return false;
            };
            if intent.kind == IntentKind::Placeholder && intent.ltime <= ltime {
                return false;
            }
            self.remove(&displaced);
        }
        if intent.kind == IntentKind::Placeholder {
            self.placeholders.insert((intent.ltime, name.clone()));
        }
        self.entries.insert(name.clone(), intent);
        true
    }

    pub(in crate::serf) fn remove(&mut self, name: &Name) {
        if let Some((name, intent)) = self.entries.remove_entry(name) {
            self.placeholders.remove(&(intent.ltime, name));
        }
    }

    /// Removes the entries that are older than `timeout`.
    pub(in crate::serf) fn expire(&mut self, now: Time, timeout: Duration) {
        self.entries
            .retain(|_, intent| now.since(intent.arrived) <= timeout);
        self.placeholders
            .retain(|(_, name)| self.entries.contains_key(name));
    }

    /// Returns when the oldest entry arrived.
    pub(in crate::serf) fn oldest(&self) -> Option<Time> {
        self.entries.values().map(|intent| intent.arrived).min()
    }
}
