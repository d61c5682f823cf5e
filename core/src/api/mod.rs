//! The interface for programs that run a node: configuration, inputs, outputs, commands, events and
//! log records.
//!
//! `settings/` has the table of protocol parameters. `open.rs` has the requests, notes and options.

pub mod command;
pub mod config;
pub(crate) mod deadline;
pub mod event;
pub mod fact;
pub mod forget_after;
pub mod io;
pub mod log;
pub(crate) mod measurement;
pub(crate) mod open;
pub mod phrases;
pub(crate) mod run;
pub mod settings;
pub(crate) mod why;
