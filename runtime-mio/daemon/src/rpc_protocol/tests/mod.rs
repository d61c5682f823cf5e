//! Tests of the RPC protocol, mostly with connections that were captured from HashiCorp's Serf.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    clippy::cast_possible_truncation,
    reason = "tests may panic"
)]

mod client;
mod junk;
mod msgpack;
mod replies;
mod rules;
mod server;
mod session;
mod vectors;
