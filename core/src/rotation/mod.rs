//! The procedure of `serf keys -rotate`: replaces all keys by a new one, in steps that can be repeated.
//!
//! It is a client of a node, and not a part of one. The command line drives it over RPC, and the
//! simulator with the commands of its nodes.
//!
//! | File | Job |
//! |---|---|
//! | `procedure.rs` | The state machine |
//! | `history.rs` | What each member has confirmed, and the signs of a rival rotation |
//! | `report.rs` | What the operator is told |
//! | `roster.rs` | Which members are alive, and how the others have gone |
//! | `status.rs` | The keys of each member at one time |

// Each module imports only from those that follow it. A test checks that.

mod procedure;

mod history;

mod report;

mod roster;

mod status;

pub use procedure::{Action, Input, Request, Rotation, Timing};
pub use report::{Failure, Notice, Risk, Rotated, Sign, Step};
pub use status::{Answer, KeyReply, KeyStatus, KeyText, Leftover, fingerprint};
