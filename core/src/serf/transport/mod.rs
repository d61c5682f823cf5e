//! How the messages of the Serf layer travel, besides the gossip queues in `state/`.
//!
//! | File | Job |
//! |---|---|
//! | `direct/` | The fan-out: sends this node's events and queries to each member |
//! | `transfers.rs` | Schedules the streams for messages that exceed a datagram |
//! | `uplink.rs` | Limits the payloads of runs to what this node's link can carry |
//! | `control.rs`, `carrier.rs` | Messages that only Villein agents understand |
//! | `waits.rs` | Replies to a command once its broadcast has ended |

// Each module imports only from those that follow it. A test checks that.

pub(super) mod direct;

pub(super) mod transfers;

mod uplink;

pub(crate) mod control;

pub(super) mod carrier;

pub(super) mod waits;
