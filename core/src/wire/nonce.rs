//! The nonce of an encrypted message.
//!
//! Two different messages with one nonce reveal the XOR of their plaintexts, and let an observer forge
//! messages until the key is replaced. A random stream alone does not prevent that: a virtual machine that is
//! cloned or reverted resumes with the same stream, and nothing tells the process. So the stream only
//! provides a hash key for each message, and the nonce is a keyed hash of what is sealed.
//!
//! Invariant: two copies of a process repeat a nonce only for the same associated data and plaintext. With
//! the same key, that gives the same packet, which reveals nothing new.

use core::hash::Hasher as _;

use siphasher::sip128::{Hasher128 as _, SipHasher24};

/// Bytes of the nonce of each encrypted message.
pub const NONCE_BYTES: usize = 12;

/// Chooses the nonce of one message.
pub trait NonceSource: Copy {
    /// Returns the nonce with which `plaintext` and `aad` are sealed.
    fn nonce(self, aad: &[u8], plaintext: &[u8]) -> [u8; NONCE_BYTES];
}

/// The secret hash key of one message.
#[derive(Clone, Copy, Default)]
pub(crate) struct NonceKey(pub(crate) [u8; 16]);

impl NonceSource for NonceKey {
    fn nonce(self, aad: &[u8], plaintext: &[u8]) -> [u8; NONCE_BYTES] {
        let mut hasher = SipHasher24::new_with_key(&self.0);
        // Without the length, bytes could move between the two parts and leave the hash the same.
        hasher.write(&(aad.len() as u64).to_le_bytes());
        hasher.write(aad);
        hasher.write(plaintext);
        let [nonce @ .., _, _, _, _] = hasher.finish128().as_bytes();
        nonce
    }
}

/// A given nonce, for a sender that asks the operating system for each one, and for test vectors.
impl NonceSource for [u8; NONCE_BYTES] {
    fn nonce(self, _aad: &[u8], _plaintext: &[u8]) -> Self {
        self
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_nonce_depends_on_the_key_on_both_parts_and_on_their_border() {
        let inputs: [(u8, &[u8], &[u8]); 5] = [
            (1, b"ab", b"c"),
            (2, b"ab", b"c"),
            (1, b"ax", b"c"),
            (1, b"ab", b"x"),
            (1, b"a", b"bc"),
        ];
        let nonces = inputs.map(|(key, aad, plain)| NonceKey([key; 16]).nonce(aad, plain));
        assert_eq!(BTreeSet::from(nonces).len(), inputs.len());
    }
}
