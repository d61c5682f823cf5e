//! The two encodings, and the keyring.

mod keyring;
mod memberlist_junk;
mod memberlist_peers;
mod memberlist_serf;
mod memberlist_vectors;
mod native;
mod tags;
