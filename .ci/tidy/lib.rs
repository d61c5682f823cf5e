//! Checks on the repository that no compiler makes. They run with `cargo test`.

#![cfg(test)]

mod citations;
mod layers;
mod mutants;
mod phrases;
mod rooms;
mod settings;
mod systems;
mod waits;
