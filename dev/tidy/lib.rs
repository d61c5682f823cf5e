//! Checks on the repository that no compiler makes. They run with `cargo test`.

#![cfg(test)]

mod citations;
mod layers;
mod links;
mod mutants;
mod systems;
mod waits;
