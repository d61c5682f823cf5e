//! Shared code of the tests of all packages: an RPC client, output and conditions to wait for,
//! processes, temporary files, random numbers, repetitions, hexadecimal text, and keys.

mod client;
mod files;
mod hex;
mod installed;
mod msgpack;
mod process;
mod random;
mod releases;
mod slow_reader;
mod sockets;
mod thorough;
mod wait;

pub use client::Client;
pub use files::{Folder, assert_generated_page};
pub use hex::{try_unhex, unhex};
pub use installed::{has_loopback_aliases, hashicorp_serf, hashicorp_serf_in, installed, skip};
pub use msgpack::{Value, map, text};
pub use process::{cpu_time, is_running};
pub use random::Random;
pub use releases::{changed_files, releases};
pub use slow_reader::{SlowReader, stalled};
pub use sockets::{lock_many_files, settle, wait_for_events};
pub use thorough::{is_thorough, repetitions};
pub use wait::{Output, PATIENCE, poll, poll_progress, side_by_side, untimed, wait_until};

/// Keys of 32 bytes in base64.
pub const KEY: &str = "HvY8ubRZMgafUOWvrOadwOckVa1wN3QWAo46FVKbVN8=";
/// Another key of 32 bytes.
pub const OTHER_KEY: &str = "T9jncgl9mbLus+baTTa7q7nPSUrXwbDi2dhbtqir37s=";
/// A third key of 32 bytes.
pub const THIRD_KEY: &str = "5K9OtfP7efFrNKe5WCQvXvnaXJ5cWP0SvXiwe0kkjM4=";
