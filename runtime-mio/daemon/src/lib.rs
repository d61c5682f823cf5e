//! The daemon behind `serf agent`: its configuration, RPC, event handlers, metrics, signals and mDNS.
//! This is no interface for other programs, because it changes without notice. To embed an agent, use
//! the package `villein`.
//!
//! The daemon runs the poll loop of `villein` and adds its own *parts* to it. A part is a type that
//! owns its fields and never waits. `parts.rs` has them all, and calls each one in turn. A *turn*
//! is one iteration of the loop.
//!
//! In the comments of this crate, "the driver" is the code in `villein` that runs this loop, and
//! "upstream" is HashiCorp's Serf. `cli.md` and ids such as U-69 refer
//! to the documents in `dev/serf/`, and `rpc.md` is in `docs/reference/`. A *run* is one `serf run`.

#![deny(clippy::print_stdout)]
// Tests may wait for files and threads.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

// The modules stand in layers: each imports only from those that follow it. A test checks that.
//
// start             Starts a `Daemon`.
// parts             Connects the parts with the loop.
// signals           Decides what a signal does.
// reload            Reads the configuration again.
// edits             Tells an edit of the keyring or tags file from the agent's own writes.
// http              The monitoring server and its pages.
// ready             Decides whether the agent is ready, and tells systemd.
// rpc               Serves RPC clients.
// handler_dispatch  Passes the node's events to the handlers, and their results back.
// metrics           The metrics, with Serf's names, and their destinations.
// config            Turns the command line and the files into `Options`.
// mdns              Finds and joins agents on the same network.
// context           What a part gets from the loop, and the tickets of its commands.
// seed_command      Runs the commands among the retry-join targets.
// subprocess        Runs a process to its end, off the loop.
// handlers          Selects, queues and runs event handlers.
// key_mask          Hides misplaced keys in messages.
// log               JSON logs and the syslog.
// error             The errors of a start.
// rpc_protocol      The messages of RPC, which `serf`'s commands use too.
// event_filter      The filters that handlers and RPC streams share.
// json              Reads and writes JSON as Go does.
// source            Numbers sockets and pipes for the loop.
// deadline          Combines the deadlines of parts.
// sys               All code that differs between operating systems.
// limits            The limits of all parts.

mod start;

mod parts;

mod signals;

mod reload;

mod edits;

mod http;

mod ready;

mod rpc;

mod handler_dispatch;

mod metrics;

pub mod config;

mod mdns;

mod context;

mod seed_command;

pub mod subprocess;

mod handlers;

mod key_mask;

mod log;

mod error;

pub mod rpc_protocol;

mod event_filter;

pub mod json;

mod source;

mod deadline;

pub mod sys;

mod limits;

pub use crate::config::CheckedSettings;
pub use crate::config::options::{DaemonOptions, Options, Reload, Reloader};
pub use crate::error::StartError;
pub use crate::event_filter::EventKind;
pub use crate::handlers::event_script::{EventScript, InvalidFilter};
pub use crate::handlers::invocation::member_line;
pub use crate::handlers::received::Received;
pub use crate::http::request as http_request;
pub use crate::limits::EVENTS_WAITING_MAX;
pub use crate::log::LogFormat;
pub use crate::log::syslog::{Syslog, SyslogError};
pub use crate::mdns::reread_mdns;
pub use crate::ready::notify_ready;
pub use crate::rpc::listing::member_json;
pub use crate::signals::SignalSender;
pub use crate::start::Daemon;
