//! Integration tests of the built `serf` binary. They need signals and a POSIX shell, so on Windows
//! `.ci/cross` tests the binary instead.

#![cfg(unix)]

/// Returns addresses that no other test has, or skips the test if the host has only 127.0.0.1.
macro_rules! net {
    () => {
        match crate::process::Net::new() {
            Some(net) => net,
            None => return,
        }
    };
}

// Tests start in alphabetical order, and this module has the longest ones.
mod address;
mod adoption;
mod agent;
mod agents;
mod attacker;
mod attacks;
mod client;
mod commands;
mod compared;
mod contact;
mod container;
mod demo;
mod discovery;
mod disk;
mod escapes;
mod events;
mod fake_agent;
mod fake_members;
mod floods;
mod handler_order;
mod interface;
mod interop;
mod interop_serf;
mod kept;
mod keys;
mod killed;
mod memory;
mod metrics;
mod mistakes;
mod mixed;
mod mixed_changes;
mod monitor;
mod monitoring;
mod namespaces;
mod open_files;
mod play;
mod process;
mod program;
mod recorded;
mod releases;
mod requests;
mod rollouts;
mod rotation;
mod rpc_access;
mod runs;
mod serf;
mod signals;
mod start;
mod status;
mod surroundings;
mod transcripts;
mod upgrade;
mod watch;
mod why;
mod xray;
mod xray_rules;
