//! The safety rule that a healthy, reachable member is never reported as failed, and is never
//! missing from a member list. `world/reach.rs` decides for how long a member has been healthy and
//! reachable.

use std::time::Duration;

use villein_core::Name;

use super::{Broken, Checkers, require};

/// The number of probe intervals without a fault after which neither of two nodes may report the
/// other as failed.
pub const UNDISTURBED_PROBES: u32 = 3;

/// The same, if they reach each other only through a third member.
const UNDISTURBED_PROBES_OF_OTHERS: u32 = 20;

/// The number of probe intervals without a fault after which each of two nodes must list the other
/// as alive, at its address.
pub const PRESENT_PROBES: u32 = 30;

/// How long two processes have run without a fault, with datagrams passing in both directions.
#[derive(Clone, Copy, Debug)]
pub struct Reach {
    /// Between the two.
    pub directly: Duration,
    /// Between each of them and some third member.
    pub through_others: Duration,
}

impl Checkers {
    /// Checks a report that a member has failed. `probe_interval` is that of the reporting node.
    pub fn failed(
        &self,
        name: &Name,
        reach: Reach,
        probe_interval: Duration,
    ) -> Result<(), Broken> {
        let allowed = probe_interval.saturating_mul(UNDISTURBED_PROBES);
        require(
            reach.directly < allowed,
            "a healthy, reachable member does not fail",
            || {
                format!(
                    "{name} is reported as failed after more than {allowed:?} without a fault between the two"
                )
            },
        )?;
        let allowed = probe_interval.saturating_mul(UNDISTURBED_PROBES_OF_OTHERS);
        require(
            reach.through_others < allowed,
            "a member that others reach does not fail",
            || {
                format!(
                    "{name} is reported as failed, although a third member has reached both for more than {allowed:?}"
                )
            },
        )
    }
}
