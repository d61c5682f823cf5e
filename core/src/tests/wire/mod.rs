//! The native encoding, and the keyring.

mod keyring;
mod native;
