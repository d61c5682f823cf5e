//! The members that peers report as left, and that this node does not list.
//!
//! A push/pull adds only live members to the table. So an agent that starts does not list the hosts that
//! left before, and a key rotation through it would lock them out unnamed (`node/absentees.rs`).
//!
//! Invariants:
//! - A later report neither renews a leave nor undoes a prune, because peers repeat both for a while.
//! - At [`limits::REMOVALS_MAX`] entries, new names are ignored. Those of the join come first.

use alloc::collections::BTreeMap;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::Name;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Leavers(BTreeMap<Name, Leaver>);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Leaver {
    /// Only its name was reported.
    Earlier,
    /// The peer still had it in SWIM's list, so it had only just left.
    Recent {
        reported_at: Time,
        forget_after: Option<Duration>,
    },
    Pruned,
}

impl Leavers {
    pub(crate) fn record(&mut self, name: &Name, report: Leaver) {
        let is_new = match (self.0.get(name), report) {
            (None, _) => self.0.len() < limits::REMOVALS_MAX,
            (Some(Leaver::Earlier), Leaver::Recent { .. }) | (Some(_), Leaver::Pruned) => true,
            (Some(_), Leaver::Earlier | Leaver::Recent { .. }) => false,
        };
        if is_new {
            self.0.insert(name.clone(), report);
        }
    }

    pub(crate) fn on_return(&mut self, name: &Name) {
        self.0.remove(name);
    }

    pub(crate) fn get(&self, name: &Name) -> Option<Leaver> {
        self.0.get(name).copied()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Name, Leaver)> {
        self.0.iter().map(|(name, leaver)| (name, *leaver))
    }
}

impl Leaver {
    /// Returns about when the member has left, if that is known.
    pub(crate) const fn left_at(self) -> Option<Time> {
        match self {
            Self::Recent { reported_at, .. } => Some(reported_at),
            Self::Earlier | Self::Pruned => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use super::*;

    #[test]
    fn a_later_report_neither_renews_a_leave_nor_undoes_a_prune() {
        let (name, mut leavers) = (Name::new("a"), Leavers::default());
        let recent = |seconds| Leaver::Recent {
            reported_at: Time::ZERO + Duration::from_secs(seconds),
            forget_after: None,
        };
        for report in [Leaver::Earlier, recent(1), recent(2), Leaver::Earlier] {
            leavers.record(&name, report);
        }
        assert_eq!(leavers.get(&name).unwrap().left_at(), recent(1).left_at());
        for report in [Leaver::Pruned, Leaver::Earlier, recent(3)] {
            leavers.record(&name, report);
        }
        assert_matches!(leavers.get(&name), Some(Leaver::Pruned));
    }
}
