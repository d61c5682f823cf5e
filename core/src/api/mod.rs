//! The interface for programs that run a node: configuration, inputs, outputs, commands, events and
//! log records.
//!
//! `settings/` has the table of protocol parameters.

pub(crate) mod activity;
pub mod command;
pub mod config;
pub(crate) mod contact;
pub mod event;
pub mod fact;
pub mod forget_after;
pub mod io;
pub mod log;
pub(crate) mod measurement;
pub(crate) mod member_details;
pub(crate) mod missed;
pub mod phrases;
pub(crate) mod report;
pub(crate) mod run;
pub mod settings;
pub(crate) mod why;
