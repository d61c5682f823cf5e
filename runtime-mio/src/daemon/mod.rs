//! Everything that only the `serf` binary needs: its settings, RPC, event handlers, metrics, signals
//! and mDNS. This is no interface for other programs, because it changes without notice.

mod discovery;
pub mod go;
mod handlers;
mod http;
mod limits;
mod mdns;
mod measure;
mod metrics;
pub(crate) mod options;
mod pages;
pub(crate) mod parts;
mod ready;
mod reload;
pub mod rpc;
mod scripts;
pub mod settings;
pub mod shell;
mod signals;
pub mod subprocess;

pub use crate::daemon::handlers::event_script::{EventKind, EventScript};
pub use crate::daemon::handlers::invocation::member_line;
pub use crate::daemon::limits::HANDLER_CONCURRENCY_MAX;
pub use crate::daemon::mdns::MdnsOptions;
pub use crate::daemon::metrics::TelemetryOptions;
pub use crate::daemon::options::{DaemonOptions, LiveOptions, Reload, Reloader};
pub use crate::daemon::rpc::views::member_json;
pub use crate::driver::controls::{Control, Controls, Counters, OnReply, OnUpdate};
pub use crate::driver::options::{Exit, Options, StartError};
pub use crate::driver::program::Feeds;
pub use crate::driver::{Driver, advertised};
pub use crate::files::durable::{replace_shared, written_file};
pub use crate::files::recorder::RecordOptions;
pub use crate::files::{FileOptions, KeptFile};
pub use crate::log::LogFormat;
pub use crate::log::outlet::Sink;
pub use crate::log::syslog::{SYSLOG_PATHS, Syslog, SyslogError};
pub use crate::log::text::{escape_line, escape_lines, is_hidden};
pub use crate::os::address;
pub use crate::os::dns::reread_mdns;
pub use crate::os::errors::os_error;
pub use crate::os::interfaces::DefaultAddress;
pub use crate::os::local_time::rfc3339_now;
pub use crate::os::signals::Signal;
pub use crate::os::sockets::keep_alive;
pub use crate::os::sys;
