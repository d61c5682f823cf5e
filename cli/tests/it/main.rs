//! Integration tests of the built `serf` binary. They need signals and a POSIX shell, so on Windows
//! `.ci/cross` tests the binary instead.

#![cfg(unix)]

/// Returns addresses that no other test has, or skips the test if the host has only 127.0.0.1.
macro_rules! net {
    () => {
        match crate::support::process::Net::new() {
            Some(net) => net,
            None => return,
        }
    };
}

mod agent;
mod cluster;
mod commands;
mod compatibility;
mod hosts;
mod security;
mod support;
