//! What the table keeps for agents that start (`serf/membership/inherit.rs`): which members were removed, and
//! which failures this process has not seen itself.

use alloc::collections::BTreeMap;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Member, Table};
use crate::api::event::Status;
use crate::api::why::{Failure, Reason};
use crate::base::time::Time;
use crate::base::types::Name;
use crate::formats::snapshot::Removals;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Past {
    /// The members that have left, were forced to leave or were pruned, and have not returned.
    pub(crate) removals: Removals,
    /// The listed members that this process has never seen alive.
    pub(crate) inherited: BTreeMap<Name, Inherited>,
}

/// A failure that another member has told this node of.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Inherited {
    /// How long the member had been failed at its `status_since`. That time itself cannot be moved
    /// back, because the driver's clock may begin with the process.
    pub(crate) age: Duration,
    pub(crate) reason: Option<Reason>,
    pub(crate) informant: Name,
}

impl Table {
    /// Returns for how long a member had been failed when this node began to list it.
    pub(crate) fn inherited_age(&self, member: &Member) -> Duration {
        match self.past.inherited.get(member.name()) {
            Some(inherited) if member.status == Status::Failed => inherited.age,
            Some(_) | None => Duration::ZERO,
        }
    }

    /// Returns for how long a member has had its status.
    pub(crate) fn status_age(&self, member: &Member, now: Time) -> Duration {
        now.since(member.status_since)
            .saturating_add(self.inherited_age(member))
    }

    /// Returns the inherited failure of a member that is still failed, if its reason is known.
    pub(crate) fn inherited_failure(&self, name: &Name, now: Time) -> Option<Failure> {
        let inherited = self.past.inherited.get(name)?;
        let member = self.named(name).filter(|it| it.status == Status::Failed)?;
        let age = self.status_age(member, now);
        Some(Failure {
            reason: inherited.reason?,
            reporter: inherited.informant.clone(),
            suspected: Duration::ZERO,
            age,
            in_last_hour: u32::from(age <= Duration::from_hours(1)),
        })
    }
}
