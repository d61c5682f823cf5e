//! The `serf leave` command.

use std::ffi::OsString;

use clap::Parser;
use villein::daemon::rpc::protocol::Request;

use super::{ClientCommand, Failure};
use crate::rpc::{Client, RpcArgs};
use crate::ui;

/// Makes the agent leave its cluster and exit. The other members see it as "left", not as "failed".
///
/// With the Debian package, the service starts again at the next boot. 'systemctl disable serf'
/// prevents that.
#[derive(Debug, Parser)]
#[command(
    about = "Gracefully leaves the Serf cluster and shuts down",
    long_about
)]
#[command(override_usage = "serf leave")]
#[command(after_help = "serf leave\nserf leave -rpc-addr=10.0.0.1:7373")]
pub(crate) struct Leave {
    #[command(flatten)]
    rpc: RpcArgs,
}

impl ClientCommand for Leave {
    fn run(self, _operands: Vec<OsString>) -> Result<(), Failure> {
        Client::connect(&self.rpc)?.perform("leaving", &Request::Leave)?;
        ui::print("Graceful leave complete");
        Ok(())
    }
}
