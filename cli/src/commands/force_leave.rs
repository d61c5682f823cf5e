//! The `serf force-leave` command.

use std::ffi::OsString;

use clap::Parser;
use villein_daemon::rpc_protocol::Request;

use crate::client::explain::explain_unknown_names;
use crate::client::{ClientCommand, Failure};
use crate::rpc::{Client, RpcArgs};

/// Changes a failed member to "left", so that the other members rarely try to reconnect to it.
/// A running member rejects this and stays in the cluster, even after an outage.
#[derive(Debug, Parser)]
#[command(
    about = "Forces a member of the cluster to enter the \"left\" state",
    long_about
)]
#[command(override_usage = "serf force-leave [options] name")]
#[command(after_help = "serf force-leave web1\nserf force-leave -prune web1")]
pub(crate) struct ForceLeave {
    /// Also remove the member from the member list, and never try to reconnect to it
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    rpc: RpcArgs,
}

impl ClientCommand for ForceLeave {
    fn changes(_words: &[OsString]) -> bool {
        true
    }

    fn run(self, operands: Vec<OsString>) -> Result<(), Failure> {
        let [name] = &operands[..] else {
            return Err(Failure::BadOperands(
                "A node name must be specified to force leave.",
            ));
        };
        let mut client = Client::connect(&self.rpc)?;
        let node = name.as_encoded_bytes().to_vec();
        // The agent accepts any name, so a typo would go unnoticed.
        if let Ok(members) = client.members() {
            explain_unknown_names(&members, std::slice::from_ref(&node));
        }
        let prune = self.prune;
        Ok(client.perform("force leaving", &Request::ForceLeave { node, prune })?)
    }
}
