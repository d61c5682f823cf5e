//! The limits of all layers.

mod push_pull;
mod responses;
mod serf;
mod state;
