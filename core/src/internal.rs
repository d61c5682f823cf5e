//! What the other packages of this repository need besides the public names: the simulator, the
//! agent, the command line and the fuzzers. It changes without notice.

pub use crate::api::{command, config, event, fact, forget_after, io, log, phrases, settings};
#[cfg(feature = "saved-text")]
pub use crate::base::saved_text;
pub use crate::base::{
    coordinate, escape, faults, go, identity, lamport, limits, ranges, scale, shell, text, time,
    types,
};
pub use crate::formats::{go_regex, msgpack, snapshot};
pub use crate::serf::{
    ProcessAnswer, Restart, carried_message, may_exceed_packet, may_fill_lone_packet,
};
pub use crate::state::timer::Timer;
pub use crate::wire::keyring;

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

pub mod wire {
    pub use crate::wire::*;
}
