//! Integration tests of agents on loopback addresses: clusters, RPC, handlers, files, starts and
//! exits. They need a POSIX shell and Unix sockets.

#![cfg(unix)]
#![allow(clippy::disallowed_methods, reason = "tests may wait")]

mod cluster;
mod ending;
mod files;
mod handler_warnings;
mod handlers;
mod queries;
mod recording;
mod reload;
mod rpc;
mod start;
mod support;
mod syslog;
mod telemetry;
