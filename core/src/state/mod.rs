//! State that the SWIM and the Serf layer share: members, broadcasts and timers.
//!
//! | Job | Files |
//! |---|---|
//! | Lending the state to a layer for one input | `ctx/` |
//! | The member table | `members/`, `defects.rs` |
//! | Queueing gossip, and filling packets with it | `broadcasts/`, `queues.rs`, `query_queue.rs`, `ctx/send.rs` |
//! | The timers of both layers, and their order | `timer.rs`, `timers.rs` |
//! | Rate limits per address | `address_budget.rs`, `sources.rs` |
//! | How long an answer takes | `round_trips.rs` |
//! | Past faults, for `serf why` | `evidence.rs` |
//! | Answers that the driver owes | `owed.rs` |
//! | Members that left before this node joined | `leavers.rs` |
//! | What survives a restart or an upgrade | `snapshot_lines.rs`, `stable.rs` |
//!
//! A timer with nothing to do is not armed, so a single idle node never wakes up.

pub(crate) mod address_budget;
pub(crate) mod broadcasts;
pub(crate) mod ctx;
pub(crate) mod defects;
pub(crate) mod digest;
mod drops;
pub(crate) mod evidence;
pub(crate) mod leavers;
pub(crate) mod members;
pub(crate) mod owed;
pub(crate) mod query_queue;
pub(crate) mod queues;
pub(crate) mod reminders;
pub(crate) mod round_trips;
pub(crate) mod snapshot_lines;
pub(crate) mod sources;
#[cfg(feature = "record")]
pub(crate) mod stable;
pub(crate) mod timer;
pub(crate) mod timers;
