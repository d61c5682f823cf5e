//! The properties of a join that decide whether it skips past user events (`history.rs`).

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(in crate::serf) struct JoinKind {
    pub(in crate::serf) decides: Decides,
    pub(in crate::serf) queued: Queued,
}

/// What decides about past events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::serf) enum Decides {
    /// The `-replay` flag of an operator's command.
    Command { replay: bool },
    /// The node's settings, which concern only its first contact.
    Settings,
}

/// When a join was queued, relative to this node's first contact with its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::serf) enum Queued {
    /// Before the first contact, by an operator or as the first attempt of retry-join. A process
    /// that starts from a snapshot normally delivers the events that it has missed. Only such a
    /// join can make it skip them.
    Initial,
    /// Before the first contact, for any other reason.
    BeforeContact,
    AfterContact,
}
