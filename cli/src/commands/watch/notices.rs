//! Logs each problem of a member once while it lasts.

use std::collections::{BTreeMap, BTreeSet};

use super::member::Name;
use super::{Level, folded, log};

/// What happens, why, and to whom. It is logged as `WHAT NAMES: REASON`.
pub(super) type Notice = (&'static str, String, Name);

/// Logs those of the `present` notices that are not `logged`, and replaces the latter.
pub(super) fn log_new(logged: &mut BTreeSet<Notice>, present: BTreeSet<Notice>) {
    let mut new = BTreeMap::<_, Vec<_>>::new();
    for (what, reason, name) in present.difference(logged) {
        new.entry((what, reason)).or_default().push(name.clone());
    }
    for ((what, reason), names) in new {
        log(Level::Warn, format!("{what} {}: {reason}", folded(&names)));
    }
    *logged = present;
}
