//! The `serf monitor` command.

mod literal;

use std::ffi::OsString;

use clap::Parser;
use villein_core::internal::msgpack::Value;
use villein_daemon::rpc_protocol::Request;

use self::literal::literal;
use crate::client::{ClientCommand, Failure, exit_on_interrupt};
use crate::mistakes::Operands;
use crate::rpc::{Client, RpcArgs, StreamRecord};
use crate::ui;

/// Prints the agent's recent log lines, then streams new lines and events. The log level is
/// independent of the agent's own.
#[derive(Debug, Parser)]
#[command(about = "Stream logs from a Serf agent", long_about)]
#[command(override_usage = "serf monitor [options]")]
#[command(after_help = "serf monitor\nserf monitor -log-level=debug")]
pub(crate) struct Monitor {
    /// Minimum log level: trace, debug, info, warn or err
    #[arg(long, value_name = "LEVEL", default_value = "INFO")]
    log_level: OsString,
    #[command(flatten)]
    rpc: RpcArgs,
}

/// Message for a closed connection. The empty line separates it from the log.
const AGENT_GONE: &str = "\nRemote side ended the monitor! This usually means that the\nremote side has exited or crashed.";

impl ClientCommand for Monitor {
    const OPERANDS: Operands = Operands::Ignored("");

    fn run(self, _operands: Vec<OsString>) -> Result<(), Failure> {
        let mut client = Client::connect(&self.rpc)?;
        // An interrupt is the normal way to end this command, so the exit code is 0.
        exit_on_interrupt(0)?;
        client.perform("starting stream", &Request::Stream { kind: "*".into() })?;
        client
            .monitor(self.log_level.into_encoded_bytes())
            .map_err(|error| error.context("Error starting monitor"))?;
        while let Some(record) = client.next_record() {
            match record {
                StreamRecord::Log(line) => ui::print(line),
                StreamRecord::Event(fields) => ui::print(event_block(&fields)),
            }
            if ui::has_lost_output() {
                return Err(Failure::Printed);
            }
        }
        Err(Failure::Error(AGENT_GONE.into()))
    }
}

/// Formats an event with one line for each field, as a name and a Go literal.
fn event_block(fields: &[(Value, Value)]) -> String {
    let name = |name: &Value| match name {
        Value::Text(name) => String::from_utf8_lossy(name).into_owned(),
        other => literal(other),
    };
    let mut lines: Vec<String> = fields
        .iter()
        .map(|(field, value)| format!("\n\t{}: {}", name(field), literal(value)))
        .collect();
    lines.sort();
    format!("Event Info:{}", lines.concat())
}
