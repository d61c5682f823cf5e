//! Passes requests and messages between the parts of the Serf layer. A part may use only those that
//! follow it in `serf/mod.rs`, so this module also carries whatever goes in the other direction.
//!
//! | File | Job |
//! |---|---|
//! | `reports.rs` | Routes the driver's reports |
//! | `delivery.rs` | Connects events, queries and runs with what transports them |
//! | `describe.rs` | Names the messages of all parts, for the simulator's packet trace |

pub(super) mod describe;

mod reports;

pub(super) mod delivery;
