//! What survives the end of a process.
//!
//! `snapshot.rs` writes the file from which a restarted agent finds its cluster. `stable.rs` saves and
//! loads the state that a node keeps across an upgrade or a change of its address.

#[cfg(feature = "record")]
pub(crate) mod stable;

pub(super) mod snapshot;
