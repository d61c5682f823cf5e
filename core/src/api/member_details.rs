//! What a node knows about a member besides its entry in the list.

use alloc::string::String;
use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Serialize};

/// What [`Node::details`](crate::Node::details) knows about a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberDetails {
    /// For how long it has had its status, or `None` if that began before this node joined. For a
    /// member that is alive and has told it, this is at most the age of its process.
    pub status_age: Option<Duration>,
    /// Its release when it was last asked, unless it has evidently restarted since and is now gone.
    pub release: Option<Release>,
    /// Set if a further [`Report::AskReleases`](crate::Report::AskReleases) may bring a newer result.
    pub is_pending: bool,
}

/// The software that a member runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Release {
    /// Villein with this version.
    Villein(String),
    /// HashiCorp's Serf.
    Serf,
}

impl fmt::Display for Release {
    /// Writes the version, or `serf`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Villein(version) => version,
            Self::Serf => "serf",
        })
    }
}
