//! The limits of all layers.

mod crowds;
mod push_pull;
mod responses;
mod serf;
mod state;
