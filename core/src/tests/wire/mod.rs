//! The native encoding, the keyring, and the listing for snapshots of bytes.

mod keyring;
pub(crate) mod listing;
mod native;
