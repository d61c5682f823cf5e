//! What the uplinks of a run have carried.

use crate::scenario::HostId;

/// The traffic of one uplink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UplinkUsage {
    /// The hosts behind it.
    pub(crate) nodes: Vec<HostId>,
    pub(crate) up: Carried,
    pub(crate) down: Carried,
}

/// The traffic of one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Carried {
    /// The bytes that have passed, with the headers of IP, UDP and TCP.
    pub(crate) bytes: u64,
    /// The packets that did not fit into the queue.
    pub(crate) dropped: usize,
}
