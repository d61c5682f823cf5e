//! The interface for programs that run a node: configuration, inputs, outputs, commands, events and
//! log records.

pub mod command;
pub mod config;
pub(crate) mod deadline;
pub mod event;
pub mod fact;
pub mod io;
pub mod log;
pub(crate) mod measurement;
pub(crate) mod open;
pub mod phrases;
pub(crate) mod run;
pub mod settings;
pub(crate) mod why;
