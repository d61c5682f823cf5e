//! The `serf reachability` command.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::Duration;

use clap::Parser;
use serde_json::{Value, json};
use villein::internal::os::console::escape_line;
use villein_core::Status;
use villein_daemon::rpc_protocol as rpc;
use villein_daemon::sys::Signal;

use super::why;
use crate::client::{ClientCommand, Failure, stopwatch};
use crate::mistakes::Operands;
use crate::output::{self, Form, Output, OutputArgs, lossy};
use crate::rpc::{Client, QueryRecord, RpcArgs};
use crate::ui;

/// Sends a query to all members, and compares the acknowledgements with the list of live members.
#[derive(Debug, Parser)]
#[command(about = "Test network reachability", long_about)]
#[command(override_usage = "serf reachability [options]")]
#[command(after_help = "serf reachability\nserf reachability -verbose\nserf reachability -matrix")]
pub(crate) struct Reachability {
    #[command(flatten)]
    output: OutputArgs,
    /// Have all members ping each other, and print a table of links
    #[arg(long)]
    matrix: bool,
    /// Print each acknowledgement and the total time
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    rpc: RpcArgs,
}

const TOO_MANY_ACKS: &str =
    "This could mean Serf is detecting false-failures due to a misconfiguration or network issue.";
const TOO_FEW_ACKS: &str = "This could mean Serf gossip packets are being lost due to a misconfiguration or network issue.";
const TIPS: &str = "
Troubleshooting tips:
* Ensure that the bind addr:port is accessible by all other nodes
* If an advertise address is set, ensure it routes to the bind address
* Check that no nodes are behind a NAT
* If nodes are behind firewalls or iptables, check that Serf traffic is permitted (UDP and TCP)
* Verify networking equipment is functional";

impl ClientCommand for Reachability {
    const OPERANDS: Operands = Operands::Ignored("This command tests all members");

    fn run(self, _operands: Vec<OsString>) -> Result<(), Failure> {
        let form = self.output.form()?;
        let mut client = Client::connect(&self.rpc)?;
        if self.matrix {
            return why::show_matrix(&mut client, form);
        }
        let members = client
            .members()
            .map_err(|error| error.context("Error getting members"))?;
        let total = members.len();
        let live: BTreeSet<Vec<u8>> = members
            .into_iter()
            .filter(|member| member.read_status() == Status::Alive)
            .map(|member| member.name)
            .collect();
        exit_when_interrupted()?;
        // Every agent acknowledges this query, and passes it to no handler.
        let query = rpc::Query {
            is_done_at_once: true,
            request_ack: true,
            name: b"_serf_ping".to_vec(),
            ..rpc::Query::default()
        };
        let start = stopwatch();
        client.query(query)?;
        let alive = live.len();
        form.progress(format!("Total members: {total}, live members: {alive}"));
        form.progress("Starting reachability test...");
        let mut test = Test {
            total,
            live,
            is_verbose: self.verbose,
            ..Test::default()
        };
        while let Some(record) = client
            .next_query_record()
            .map_err(|error| Failure::lost_agent(&error))?
        {
            if let QueryRecord::Ack { from } = record {
                test.last_ack = start.elapsed();
                test.on_ack(from, form);
            }
        }
        test.took = start.elapsed();
        output::show(&test, form)?;
        let passes = test.acks == alive && test.duplicates.is_empty();
        if passes {
            Ok(())
        } else {
            Err(Failure::Printed)
        }
    }
}

/// Installs a handler that prints a message and exits when the command is interrupted.
fn exit_when_interrupted() -> Result<(), String> {
    crate::client::on_signal(&[Signal::Interrupt], || {
        ui::print("Test interrupted");
        std::process::exit(1);
    })
}

/// Results of a test: the live members and those that have responded.
#[derive(Default)]
struct Test {
    /// The number of members with any status.
    total: usize,
    live: BTreeSet<Vec<u8>>,
    is_verbose: bool,
    /// The number of acks, including duplicates.
    acks: usize,
    answered: BTreeSet<Vec<u8>>,
    /// The members that have acknowledged more than once.
    duplicates: BTreeSet<Vec<u8>>,
    took: Duration,
    /// The time from the start to the last ack.
    last_ack: Duration,
}

impl Test {
    fn on_ack(&mut self, from: Vec<u8>, form: Form) {
        self.acks += 1;
        if self.is_verbose {
            form.progress([b"\tAck from '", &escape_line(&from)[..], b"'"].concat());
        }
        if let Some(from) = self.answered.replace(from) {
            form.progress([b"Duplicate response from '", &escape_line(&from)[..], b"'"].concat());
            form.progress(
                "Duplicate responses means there is a misconfiguration. Verify that node names are unique.",
            );
            self.duplicates.insert(from);
        }
    }
}

impl Output for Test {
    fn text(&self) -> Vec<u8> {
        let mut text = Vec::new();
        if self.is_verbose {
            let took = self.took.as_secs_f64();
            let last = self.last_ack.as_secs_f64();
            let line = format!("Query time: {took:.2} sec, time to last response: {last:.2} sec\n");
            text.extend(line.bytes());
        }
        let (heading, names, meaning) = match self.acks.cmp(&self.live.len()) {
            std::cmp::Ordering::Equal => {
                text.extend(b"Successfully contacted all live nodes");
                return text;
            }
            std::cmp::Ordering::Greater => (
                "Received more acks than live nodes! Acks from non-live nodes:",
                self.answered.difference(&self.live),
                TOO_MANY_ACKS,
            ),
            std::cmp::Ordering::Less => (
                "Received less acks than live nodes! Missing acks from:",
                self.live.difference(&self.answered),
                TOO_FEW_ACKS,
            ),
        };
        text.extend(heading.as_bytes());
        for name in names {
            text.extend([b"\n\t", &escape_line(name)[..]].concat());
        }
        text.extend([b"\n", meaning.as_bytes(), b"\n", TIPS.as_bytes()].concat());
        text
    }

    fn json(&self) -> Value {
        let names = |names: &mut dyn Iterator<Item = &Vec<u8>>| {
            names.map(|name| lossy(name)).collect::<Vec<String>>()
        };
        json!({
            "members": self.total,
            "live": self.live.len(),
            "acks": names(&mut self.answered.iter()),
            "missing": names(&mut self.live.difference(&self.answered)),
            "unexpected": names(&mut self.answered.difference(&self.live)),
            "duplicates": names(&mut self.duplicates.iter()),
            "query_ms": self.took.as_millis(),
            "last_response_ms": self.last_ack.as_millis(),
        })
    }
}
