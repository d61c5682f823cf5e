//! The `serf leave` command.
//!
//! It stops the agent that it connects to. People type `serf leave web3` all the same, which in Serf stops the
//! local agent (U-141). So any operand but that agent's name is refused.

use std::ffi::OsString;

use clap::Parser;
use villein_daemon::rpc_protocol::Request;

use crate::client::{ClientCommand, Failure};
use crate::output::shown;
use crate::rpc::{Client, RpcArgs, statistic};
use crate::ui;

/// Makes the agent leave its cluster and exit. The other members see it as "left", not as "failed".
/// To remove another member that has failed, use 'serf force-leave'.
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
    fn changes(_words: &[OsString]) -> bool {
        true
    }

    fn run(self, operands: Vec<OsString>) -> Result<(), Failure> {
        ui::tolerate_lost_output();
        let mut client = Client::connect(&self.rpc)?;
        if !operands.is_empty() {
            check_target(&mut client, &operands)?;
        }
        client.perform("leaving", &Request::Leave)?;
        ui::print("Graceful leave complete");
        Ok(())
    }
}

/// Fails unless each operand is the agent's own name.
fn check_target(client: &mut Client, operands: &[OsString]) -> Result<(), Failure> {
    let stats = client.stats()?;
    let own = statistic(&stats, "agent", "name").unwrap_or_default();
    let mut words = operands.iter().map(|word| word.as_encoded_bytes());
    let Some(other) = words.find(|word| *word != own) else {
        return Ok(());
    };
    let own = shown(own);
    let other = if other.is_empty() {
        "''".to_owned()
    } else {
        shown(other)
    };
    ui::print(ui::masked(&format!(
        "Error leaving: this command would stop {own}, not {other}"
    )));
    ui::hint(
        "run 'serf leave' without arguments on the host that should leave, or pass its -rpc-addr. If it \
         has failed, remove it with 'serf force-leave'",
    );
    Err(Failure::Printed)
}
