//! HashiCorp's encoding, and tags.

mod memberlist_junk;
mod memberlist_peers;
mod memberlist_serf;
mod memberlist_vectors;
mod tags;
