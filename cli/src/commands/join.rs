//! The `serf join` command.

use std::ffi::OsString;

use clap::{CommandFactory as _, Parser};
use villein_core::internal::command::JoinErrors;
use villein_daemon::config::target_problem;

use crate::client::{ClientCommand, Failure};
use crate::mistakes::meant_flag;
use crate::rpc::{Client, RpcArgs};
use crate::ui;

/// Makes the agent join a cluster through one or more of its members. It succeeds if any of them
/// responds.
#[derive(Debug, Parser)]
#[command(about = "Tell Serf agent to join cluster", long_about)]
#[command(override_usage = "serf join [options] address ...")]
#[command(after_help = "serf join 10.0.0.1\nserf join -replay 10.0.0.1 10.0.0.2:7000")]
pub(crate) struct Join {
    /// Receive user events from before the join
    #[arg(long)]
    replay: bool,
    #[command(flatten)]
    rpc: RpcArgs,
}

/// Explains the error `EOF`. An agent closes connections that it cannot read.
const CLOSED: &str = "EOF: the agent there closed the connection. It may have another cluster label or encryption key, which \
    its log then names. Or that is not its gossip port (7946 by default).";

impl ClientCommand for Join {
    fn run(self, operands: Vec<OsString>) -> Result<(), Failure> {
        ui::tolerate_lost_output();
        if operands.is_empty() {
            return Err(Failure::BadOperands(
                "At least one address to join must be specified.",
            ));
        }
        let operands = without_token(operands);
        let addresses = operands.iter().map(|word| word.as_encoded_bytes().to_vec());
        let mut client = Client::connect(&self.rpc)?;
        let contacted = match client.join(addresses.collect(), self.replay) {
            Ok(contacted) => contacted,
            Err(error) => {
                explain_targets(&operands);
                let mut error = error.context("Error joining the cluster");
                if JoinErrors::has_closed_stream(&error.text) {
                    error.text = format!("{}\n{CLOSED}", error.text);
                }
                return Err(error.into());
            }
        };
        ui::print(format!(
            "Successfully joined cluster by contacting {contacted} nodes."
        ));
        Ok(())
    }
}

/// Removes the word after a misplaced `-rpc-auth`. The agent would log it, and ask a name server for it.
fn without_token(mut operands: Vec<OsString>) -> Vec<OsString> {
    let command = Join::command();
    let mut is_token = false;
    operands.retain(|word| {
        let word = word.to_string_lossy();
        let is_flag = !word.contains('=') && meant_flag(&command, &word) == Some("rpc-auth");
        !std::mem::replace(&mut is_token, is_flag)
    });
    operands
}

/// Prints a hint for each malformed address. A misplaced flag has had its warning already.
fn explain_targets(operands: &[OsString]) {
    for target in operands.iter().filter_map(|word| word.to_str()) {
        if !target.starts_with('-')
            && let Some(problem) = target_problem(target)
        {
            ui::hint(problem);
        }
    }
}
