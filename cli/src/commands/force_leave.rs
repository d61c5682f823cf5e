//! The `serf force-leave` command.

use std::ffi::OsString;

use clap::Parser;
use villein_daemon::rpc::protocol::Request;

use super::{ClientCommand, Failure, explain_strangers};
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
    fn run(self, mut operands: Vec<OsString>) -> Result<(), Failure> {
        let (Some(name), true) = (operands.pop(), operands.is_empty()) else {
            return Err(Failure::Misused(
                "A node name must be specified to force leave.",
            ));
        };
        let mut client = Client::connect(&self.rpc)?;
        let (node, prune) = (name.into_encoded_bytes(), self.prune);
        explain_strangers(&mut client, std::slice::from_ref(&node));
        Ok(client.perform("force leaving", &Request::ForceLeave { node, prune })?)
    }
}
