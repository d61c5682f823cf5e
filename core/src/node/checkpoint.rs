//! Checkpoints: the whole state of a node as bytes.

use alloc::vec::Vec;

use crate::api::config::{Config, ConfigError};
use crate::base::identity::Interner;
use crate::node::Node;
use crate::wire::native::Appended;

/// Version of the checkpoint format. Checkpoints of other versions are refused.
pub(crate) const CHECKPOINT_VERSION: u16 = 31;

/// Bytes that are reserved for a checkpoint: enough for a cluster of about 20 members.
const CHECKPOINT_BYTES: usize = 4096;

/// The reason why a checkpoint cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The bytes are not a checkpoint, or are truncated.
    #[error("the bytes are no checkpoint")]
    Malformed,
    /// The checkpoint has another format version.
    #[error("the checkpoint has format {0}, this build reads {CHECKPOINT_VERSION}")]
    Version(u16),
    /// The changed configuration is invalid.
    #[error("{0}")]
    Config(ConfigError),
}

// The hidden methods are for the simulator and recordings.
impl Node {
    /// Serializes the whole state. The result is secret, because it contains the keys and the
    /// random state.
    #[expect(
        clippy::expect_used,
        reason = "postcard fails only where a length is not known beforehand; all are"
    )]
    pub fn checkpoint(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(CHECKPOINT_BYTES);
        postcard::serialize_with_flavor(&(CHECKPOINT_VERSION, self), Appended(&mut bytes))
            .expect("every length is known");
        bytes
    }

    /// Restores a node from a checkpoint, for example in a new process.
    ///
    /// `entropy` must be fresh bytes from the operating system. With only the random state of the
    /// checkpoint, the node would reuse nonces for new packets, which breaks AES-GCM.
    ///
    /// # Errors
    /// Returns an error if the bytes are not a checkpoint of this format.
    pub fn restore(bytes: &[u8], entropy: &[u8; 32]) -> Result<Self, RestoreError> {
        let mut node = Self::restore_exact(bytes)?;
        node.rng.mix_nonce(entropy);
        Ok(node)
    }

    /// Restores a node that continues exactly like the one that made the checkpoint. It is only for
    /// replays and simulations that send no packets, because it reuses nonces. In all other cases
    /// use [`Node::restore`].
    ///
    /// # Errors
    /// Returns an error if the bytes are not a checkpoint of this format.
    #[doc(hidden)]
    pub fn restore_exact(bytes: &[u8]) -> Result<Self, RestoreError> {
        let mut node = Self::decode(bytes)?;
        node.adopt(Interner::new(node.table.hash_key()));
        Ok(node)
    }

    /// Same as [`Node::restore_exact`], sharing member identities with other nodes of the process.
    ///
    /// # Errors
    /// Returns an error if the bytes are not a checkpoint of this format.
    #[doc(hidden)]
    pub fn restore_exact_in(bytes: &[u8], interner: Interner) -> Result<Self, RestoreError> {
        let mut node = Self::decode(bytes)?;
        node.adopt(interner);
        Ok(node)
    }

    /// Same as [`Node::restore_exact`], but `change` modifies the configuration first. This shows
    /// how the node would have behaved with other settings.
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

    fn decode(bytes: &[u8]) -> Result<Self, RestoreError> {
        let (version, rest) =
            postcard::take_from_bytes::<u16>(bytes).map_err(|_| RestoreError::Malformed)?;
        if version != CHECKPOINT_VERSION {
            return Err(RestoreError::Version(version));
        }
        postcard::from_bytes(rest).map_err(|_| RestoreError::Malformed)
    }

    fn adopt(&mut self, interner: Interner) {
        self.table.rebuild(&interner);
        self.interner = interner;
    }
}
