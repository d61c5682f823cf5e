//! Checks on the repository that no compiler makes. They run with `cargo test`.

#![cfg(test)]

mod citations;
mod layers;
mod links;
mod mutants;
mod open_enums;
mod public_paths;
mod systems;
mod waits;
