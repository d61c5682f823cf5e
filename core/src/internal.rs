//! What the other packages of this repository need besides the public names: the simulator, the
//! agent, the command line and the fuzzers. It changes without notice.
//!
//! Some of these modules also define names that the root exports. Import those from the root, so
//! that an import shows whether its name is frozen. `dev/tidy/public_paths.rs` checks that.

pub use crate::api::{command, config, event, fact, forget_after, io, log, phrases, settings};
pub use crate::base::{
    coordinate, escape, faults, go, identity, lamport, limits, ranges, scale, shell, text, time,
    types,
};
pub use crate::formats::{go_regex, msgpack, snapshot};
pub use crate::serf::{
    ProcessAnswer, Restart, carried_message, may_exceed_packet, may_fill_lone_packet,
};
pub use crate::wire::{self, keyring};

pub mod node {
    pub use crate::node::*;
}

#[cfg(feature = "record")]
pub mod record {
    pub use crate::record::*;
}

pub mod rotation {
    pub use crate::rotation::*;
}
