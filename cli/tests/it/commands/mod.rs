//! The client commands.

mod basics;
mod client;
mod demo;
mod lost_agent;
mod lost_output;
mod mistakes;
mod monitor;
mod program;
mod requests;
mod rollouts;
mod runs;
mod status;
mod watch;
mod why;
mod xray;
mod xray_rules;
