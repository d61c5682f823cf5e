//! Checkpoints: the whole state of a node as bytes.
//!
//! A checkpoint has three parts in postcard: the format version, the [`StableState`] as a byte
//! string, and the whole [`Node`]. A build with the same version reads the last part and continues
//! exactly. All other builds read the stable part, so a change of internal fields only needs a new
//! version and no migration.
//!
//! [`Node::restore_exact`] continues exactly like the original, which the simulator tests at random
//! points of every run. Programs use [`Node::restore`], which takes fresh entropy, because an exact
//! copy would draw the same nonces for runs as the original.

mod format31;
mod moved;
mod stable;

use alloc::vec::Vec;

use serde::Serialize;
use zeroize::Zeroizing;

use crate::api::config::{Config, ConfigError};
use crate::base::identity::Interner;
use crate::node::Node;
use crate::state::stable::StableState;

/// Version of the encoding of [`Node`].
pub const CHECKPOINT_VERSION: u16 = 74;

/// Bytes that are reserved for a checkpoint: enough for a cluster of about 20 members.
const CHECKPOINT_BYTES: usize = 4096;

/// The reason why a checkpoint cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The bytes are not a checkpoint, or are truncated.
    #[error("the bytes are no checkpoint")]
    Malformed,
    /// The checkpoint has a format that this build cannot read, such as that of an early build of
    /// 0.1.0 (commit 908f827).
    #[error("the checkpoint has format {0}, this build reads {CHECKPOINT_VERSION}")]
    Version(u16),
    /// The configuration is invalid.
    #[error("{0}")]
    Config(ConfigError),
}

// The hidden methods are for the simulator and recordings.
impl Node {
    /// Serializes the whole state. The result is secret, because it contains the keys and the
    /// random state.
    pub fn checkpoint(&self) -> Vec<u8> {
        let stable = Zeroizing::new(encode(&stable::save(self)));
        encode(&(CHECKPOINT_VERSION, stable.as_slice(), self))
    }

    /// Same as [`Node::checkpoint`] without the part for other releases.
    #[doc(hidden)]
    pub fn checkpoint_exact(&self) -> Vec<u8> {
        encode(&(CHECKPOINT_VERSION, b"".as_slice(), self))
    }

    /// Restores a node from a checkpoint of any release, for example in a new process. The times of
    /// its inputs continue from those before the checkpoint.
    ///
    /// `entropy` must be fresh bytes from the operating system. With only the random state of the
    /// checkpoint, the node would draw the same nonces for runs as the original.
    /// Runs in progress are dropped, so that two copies cannot both start a handler.
    ///
    /// From a checkpoint of another release, the node keeps its configuration, keys, incarnation,
    /// tags, members and Lamport clocks, the events and queries that it has seen, and the events
    /// that wait to be coalesced. It drops what was in flight: probes, suspicions, streams and
    /// queued gossip. Commands that were running get no reply, and a leave that was running counts
    /// as complete. Network coordinates are measured again.
    ///
    /// # Errors
    /// Returns an error if the bytes are not a checkpoint, or are one of an early build of 0.1.0
    /// (before commit 939eb02).
    pub fn restore(bytes: &[u8], entropy: &[u8; 32]) -> Result<Self, RestoreError> {
        let (version, rest) = split_version(bytes)?;
        let state: Option<(StableState, &[u8])> = match version {
            CHECKPOINT_VERSION => {
                let mut node = Self::restore_exact(bytes)?;
                node.rng.mix_nonce(entropy);
                node.serf.runs.forget_all();
                return Ok(node);
            }
            ..format31::VERSION => return Err(RestoreError::Version(version)),
            format31::VERSION => format31::read(rest).map(|state| (state, &[][..])),
            _ => postcard::from_bytes(rest)
                .and_then(postcard::take_from_bytes)
                .ok(),
        };
        let (state, more) = state.ok_or(if version > CHECKPOINT_VERSION {
            RestoreError::Version(version)
        } else {
            RestoreError::Malformed
        })?;
        stable::load(state, more, entropy).map_err(RestoreError::Config)
    }

    /// Restores a node that continues exactly like the one that made the checkpoint. It is only for
    /// replays and simulations that send no packets, because it reuses the nonces of runs. In all other
    /// cases use [`Node::restore`].
    ///
    /// # Errors
    /// Returns an error if the bytes are not a checkpoint of this format.
    #[doc(hidden)]
    pub fn restore_exact(bytes: &[u8]) -> Result<Self, RestoreError> {
        decode(bytes, None)
    }

    /// Same as [`Node::restore_exact`], sharing member identities with other nodes of the process.
    ///
    /// # Errors
    /// Returns an error if the bytes are not a checkpoint of this format.
    #[doc(hidden)]
    pub fn restore_exact_in(bytes: &[u8], interner: Interner) -> Result<Self, RestoreError> {
        decode(bytes, Some(interner))
    }

    /// Same as [`Node::restore_exact`], but `change` modifies the configuration first. This shows
    /// how the node would have behaved with other settings. Retry-join has a copy of its settings,
    /// which does not change.
    ///
    /// # Errors
    /// Returns an error if the bytes are not a checkpoint of this format, or the configuration is
    /// invalid.
    #[doc(hidden)]
    pub fn restore_exact_with(
        bytes: &[u8],
        change: impl FnOnce(&mut Config),
    ) -> Result<Self, RestoreError> {
        let mut node = Self::restore_exact(bytes)?;
        change(&mut node.config);
        node.config.validate().map_err(RestoreError::Config)?;
        Ok(node)
    }
}

/// Decodes the last part of a checkpoint. Without an `interner`, the node gets its own.
fn decode(bytes: &[u8], interner: Option<Interner>) -> Result<Node, RestoreError> {
    let (version, rest) = split_version(bytes)?;
    if version != CHECKPOINT_VERSION {
        return Err(RestoreError::Version(version));
    }
    let (_stable, mut node): (&[u8], Node) =
        postcard::from_bytes(rest).map_err(|_| RestoreError::Malformed)?;
    node.interner = interner.unwrap_or_else(|| Interner::new(node.table.hash_key()));
    node.table.rebuild(&node.interner);
    Ok(node)
}

fn split_version(bytes: &[u8]) -> Result<(u16, &[u8]), RestoreError> {
    postcard::take_from_bytes(bytes).map_err(|_| RestoreError::Malformed)
}

#[expect(
    clippy::expect_used,
    reason = "postcard fails only where a length is not known beforehand; all are"
)]
fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(CHECKPOINT_BYTES);
    postcard::to_extend(value, &mut bytes).expect("every length is known");
    bytes
}
