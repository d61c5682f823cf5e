//! The daemon behind `serf agent`: its configuration, RPC, event handlers, metrics, signals and mDNS.
//! This is no interface for other programs, because it changes without notice. To embed an agent, use
//! the package `villein`.
//!
//! The daemon runs the poll loop of `villein` and adds its own *parts* to it. A part is a type that
//! owns its fields and never waits. `parts.rs` has them all, and calls each one in turn. A *turn*
//! is one iteration of the loop.
//!
//! In the comments of this crate, "the driver" is the code in `villein` that runs this loop, and
//! "upstream" is HashiCorp's Serf. `cli.md`, `rpc.md` and ids such as U-69 refer
//! to the documents in `dev/serf/`. A *run* is one `serf run`.
//!
//! | Module | Job |
//! |---|---|
//! | `config/` | Turns the command line and the files into [`Options`] |
//! | `start.rs`, `options.rs` | Starts a [`Daemon`], and defines its options |
//! | `parts.rs`, `source.rs`, `deadline.rs` | Connects the parts with the loop |
//! | `rpc/` | Serves RPC clients. `rpc_protocol/` is also what `serf`'s commands speak |
//! | `handlers/`, `dispatch/` | Selects, queues and runs event handlers, and connects them with the node |
//! | `http/`, `pages.rs` | The monitoring server and its pages |
//! | `measure.rs`, `metrics/` | The metrics, with Serf's names, and their destinations |
//! | `discovery.rs`, `mdns/` | Finds and joins agents on the same network |
//! | `signals.rs`, `reload.rs` | Stops the agent, or reads its configuration again |
//! | `ready.rs` | Decides whether the agent is ready, and tells systemd |
//! | `log/` | JSON logs and the syslog |
//! | `subprocess.rs`, `go/` | Helpers that `serf`'s commands use too |
//! | `sys/` | All code that differs between operating systems |
//! | `limits.rs` | The limits of all parts |

#![deny(clippy::print_stdout)]
// Tests may wait for files and threads.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod config;
mod deadline;
mod dispatch;
pub mod go;
mod handlers;
mod http;
mod limits;
mod log;
mod mdns;
mod metrics;
mod parts;
mod ready;
mod reload;
mod rpc;
pub mod rpc_protocol;
mod signals;
mod source;
mod start;
pub mod subprocess;
pub mod sys;

pub use crate::config::CheckedSettings;
pub use crate::config::options::{DaemonOptions, Options, Reload, Reloader};
pub use crate::handlers::event_script::{EventKind, EventScript};
pub use crate::handlers::invocation::member_line;
pub use crate::handlers::received::Received;
pub use crate::http::request as http_request;
pub use crate::limits::EVENTS_WAITING_MAX;
pub use crate::log::LogFormat;
pub use crate::log::syslog::{Syslog, SyslogError};
pub use crate::mdns::reread_mdns;
pub use crate::ready::notify_ready;
pub use crate::rpc::views::member_json;
pub use crate::signals::SignalSender;
pub use crate::start::{Daemon, StartError};
