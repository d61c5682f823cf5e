//! The `serf event` command.

use std::ffi::OsString;

use clap::Parser;
use villein_core::Contact;
use villein_daemon::rpc_protocol::{Request, Stats};

use crate::client::explain::contact;
use crate::client::{ClientCommand, Failure, name_and_payload};
use crate::mistakes::Operands;
use crate::rpc::{Client, RpcArgs};
use crate::ui;

/// Sends a user event to every member of the cluster. Event handlers get the payload on their
/// standard input.
#[derive(Debug, Parser)]
#[command(about = "Send a custom event through the Serf cluster", long_about)]
#[command(override_usage = "serf event [options] name payload")]
#[command(after_help = "serf event deploy 1.2.3\nserf event -coalesce=false restart web")]
pub(crate) struct Event {
    /// If several events with this name arrive in quick succession, handle only the last
    #[arg(long, default_value_t = true)]
    coalesce: bool,
    #[command(flatten)]
    rpc: RpcArgs,
}

impl ClientCommand for Event {
    const OPERANDS: Operands = Operands::Payload;

    fn changes(_words: &[OsString]) -> bool {
        true
    }

    fn run(self, operands: Vec<OsString>) -> Result<(), Failure> {
        ui::tolerate_lost_output();
        let (name, payload) = name_and_payload(operands, "An event name must be specified.")?;
        let shown = name.to_string_lossy().into_owned();
        let event = Request::Event {
            name: name.into_encoded_bytes(),
            payload: payload.map(OsString::into_encoded_bytes),
            coalesce: self.coalesce,
            awaits_join: true,
        };
        let mut client = Client::connect(&self.rpc)?;
        let stats = client
            .stats_if_allowed()
            .map_err(|error| error.context("Error sending event"))?;
        client.perform("sending event", &event)?;
        ui::print(format!(
            "Event '{shown}' dispatched! Coalescing enabled: {}",
            self.coalesce
        ));
        // The event may have waited for the join. If the agent does not answer now, a stop has ended that wait.
        if stats.is_some_and(|stats| is_joining(&stats))
            && client.try_stats().map_or(true, |stats| is_joining(&stats))
        {
            ui::warn(
                "the agent is still joining, and has reached no other member. Members may skip this event as outdated",
            );
        }
        Ok(())
    }
}

fn is_joining(stats: &Stats) -> bool {
    contact(stats) == Some(Contact::Joining)
}
