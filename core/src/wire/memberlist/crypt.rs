//! Encryption (gossip-wire.md 1.2): `version nonce ciphertext tag`. We encrypt with version 1 and
//! decrypt versions 0 and 1.

use alloc::vec::Vec;

use crate::wire::keyring::{NONCE_BYTES, TAG_BYTES};
use crate::wire::nonce::NonceSource;
use crate::wire::{Budget, Envelope, WireError};

/// Version 0: the plaintext is padded to whole blocks.
const PADDED: u8 = 0;
/// Version 1: the plaintext is not padded.
const VERSION: u8 = 1;
const BLOCK: usize = 16;

/// Bytes of version and nonce.
pub(super) const HEAD_BYTES: usize = 1 + NONCE_BYTES;
/// Bytes that encryption adds.
pub(super) const SEAL_BYTES: usize = HEAD_BYTES + TAG_BYTES;

/// Encrypts the plaintext in `out`, which starts [`HEAD_BYTES`] after `head_at`. The bytes between
/// are reserved for version and nonce.
pub(super) fn seal(
    out: &mut Vec<u8>,
    head_at: usize,
    envelope: Envelope<'_>,
    aad: &[u8],
    nonce: impl NonceSource,
) {
    let plain_at = head_at.saturating_add(HEAD_BYTES);
    let Some((head, plain)) = out.split_at_mut_checked(plain_at) else {
        return;
    };
    let Some(cipher) = envelope.keyring.sealer() else {
        return;
    };
    let (nonce, tag) = cipher.seal(nonce, aad, plain);
    if let Some((version, place)) = head.get_mut(head_at..).and_then(<[u8]>::split_first_mut) {
        *version = VERSION;
        place.copy_from_slice(&nonce);
    }
    out.extend_from_slice(&tag);
}

/// Decrypts `bytes` into `out` with the first key that works.
pub(super) fn open(
    bytes: &[u8],
    envelope: Envelope<'_>,
    aad: &[u8],
    out: &mut Vec<u8>,
    budget: &mut Budget,
) -> Result<(), WireError> {
    let (&version, behind) = bytes.split_first().ok_or(WireError::Truncated)?;
    if version > VERSION {
        return Err(WireError::NotEncrypted);
    }
    let (nonce, behind) = behind
        .split_first_chunk::<NONCE_BYTES>()
        .ok_or(WireError::Truncated)?;
    let (sealed, tag) = behind
        .split_last_chunk::<TAG_BYTES>()
        .ok_or(WireError::Truncated)?;
    // A padded plaintext has at least one block.
    if version == PADDED && sealed.len() < BLOCK {
        return Err(WireError::Truncated);
    }
    // Each wrong key costs a pass over the whole ciphertext.
    budget.spend(
        sealed
            .len()
            .saturating_mul(envelope.keyring.keys().len().saturating_add(2)),
    )?;
    budget.allocate(sealed.len())?;
    out.clear();
    out.extend_from_slice(sealed);
    if !envelope.keyring.open(nonce, aad, out, tag) {
        return Err(WireError::NoKey);
    }
    if version == PADDED {
        let pad = out.last().copied().map_or(0, usize::from);
        if !(1..=BLOCK).contains(&pad) || pad > out.len() {
            return Err(WireError::Malformed);
        }
        out.truncate(out.len().saturating_sub(pad));
    }
    Ok(())
}
