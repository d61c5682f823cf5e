//! State that the SWIM and the Serf layer share: members, broadcasts and timers.

pub(crate) mod broadcasts;
pub(crate) mod ctx;
pub(crate) mod defects;
pub(crate) mod digest;
mod drops;
pub(crate) mod evidence;
pub(crate) mod members;
pub(crate) mod queues;
pub(crate) mod reminders;
pub(crate) mod snapshot_lines;
pub(crate) mod sources;
#[cfg(feature = "record")]
pub(crate) mod stable;
pub(crate) mod timer;
pub(crate) mod timers;
