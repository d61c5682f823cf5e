//! Hostile input to all layers (threat-model.md).

mod gossip;
mod junk;
mod replayed;
mod responses;
