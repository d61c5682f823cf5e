//! Combines the times at which parts want to be called again.

use villein_core::Time;

/// Returns the earliest of several deadlines. `None` stands for no deadline.
pub(crate) fn earliest(deadlines: impl IntoIterator<Item = Option<Time>>) -> Option<Time> {
    deadlines.into_iter().flatten().min()
}
