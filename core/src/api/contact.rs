//! Whether a node is in touch with its cluster.

use core::fmt;

use serde::{Deserialize, Serialize};

/// Whether a node is in touch with its cluster, and so whether its member list can be trusted.
///
/// It only informs: members are reported as failed in the same way in every state. It is no lock
/// either. Members that are cut off together answer each other, and stay `Connected`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Contact {
    /// It has join targets other than itself, or members in its snapshot, and has reached none yet.
    Joining,
    /// It has nobody to reach: it is the first member, or all others have left.
    Alone,
    /// Another member has answered within the last three probe intervals.
    Connected,
    /// Other members should be there, but none has answered for three probe intervals. Either this
    /// member's network is down, or its process was stalled, or all the others have failed.
    CutOff,
}

impl Contact {
    /// All states.
    pub const ALL: &[Self] = &[Self::Joining, Self::Alone, Self::Connected, Self::CutOff];

    /// Returns the name that `serf info` shows: `joining`, `alone`, `connected` or `cut-off`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Alone => "alone",
            Self::Connected => "connected",
            Self::CutOff => "cut-off",
        }
    }

    /// Returns what the state means, for the log.
    pub(crate) const fn meaning(self) -> &'static str {
        match self {
            Self::Joining => "no other member has been reached yet",
            Self::Alone => "there is no other member to reach",
            Self::Connected => "other members answer",
            Self::CutOff => "no other member answers, so the member list may be out of date",
        }
    }
}

impl fmt::Display for Contact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
