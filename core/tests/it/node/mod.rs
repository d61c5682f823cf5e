//! A node as a whole: its contract, checkpoints and recordings.

mod backlog;
mod cluster;
mod contract;
mod duties;
mod moves;
mod record;
pub(super) mod upgrade;
