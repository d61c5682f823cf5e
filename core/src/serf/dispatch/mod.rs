//! Passes requests and messages between the parts of the Serf layer, which do not know each other.
//!
//! | File | Job |
//! |---|---|
//! | `requests.rs` | Routes the driver's requests |
//! | `delivery.rs` | Connects events, queries and runs with what transports them |
//! | `describe.rs` | Names the messages of all parts, for the simulator's packet trace |

pub(super) mod describe;

mod requests;

pub(super) mod delivery;
