//! Who is a member: turns the verdicts of SWIM and the intents of members into statuses and events.
//!
//! | File | Job |
//! |---|---|
//! | `status.rs` (start here), `coalesce.rs` | The status of each member, and member events |
//! | `leave.rs` | The commands leave, rejoin and force-leave |
//! | `ending.rs` | What a leave or a stop waits for |
//! | `merge.rs` | Repairs lost intents in a push/pull |
//! | `prune.rs`, `reap.rs` | Forget members, on request or after a timeout |
//! | `inherit.rs`, `declared.rs` | Failed members after a start, and a member's own failure |
//! | `releases.rs` | The release of each member, for `serf status` |
//!
//! Probes and suspicions belong to the layer below, in `swim/`.

// Each module imports only from those that follow it. A test checks that.

pub(super) mod ending;

pub(super) mod leave;

mod merge;

pub(super) mod prune;

mod status;

pub(super) mod inherit;

pub(super) mod reap;

pub(super) mod coalesce;

pub(super) mod releases;

pub(super) mod declared;
