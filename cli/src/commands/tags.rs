//! The `serf tags` command.

use std::ffi::OsString;

use clap::Parser;
use villein_core::internal::forget_after;
use villein_daemon::rpc_protocol::Request;

use crate::client::{ClientCommand, Failure, tag_map};
use crate::mistakes::Operands;
use crate::rpc::{Client, RpcArgs, statistic};
use crate::ui;

/// Changes the agent's tags. Tags are deleted first, and then set.
#[derive(Debug, Parser)]
#[command(about = "Modify tags of a running Serf agent", long_about)]
#[command(override_usage = "serf tags [options] ...")]
#[command(after_help = "serf tags -set role=web -set dc=east\nserf tags -delete role")]
pub(crate) struct Tags {
    /// Set a tag; the value may be empty
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<OsString>,
    /// Delete a tag
    #[arg(long, value_name = "KEY")]
    delete: Vec<OsString>,
    #[command(flatten)]
    rpc: RpcArgs,
}

impl ClientCommand for Tags {
    const OPERANDS: Operands =
        Operands::Ignored("Write -set KEY=VALUE or -delete KEY for each tag");

    fn changes(_words: &[OsString]) -> bool {
        true
    }

    fn run(self, _operands: Vec<OsString>) -> Result<(), Failure> {
        ui::tolerate_lost_output();
        if self.set.is_empty() && self.delete.is_empty() {
            return Err(Failure::Usage(
                "nothing to change: use -set or -delete".into(),
            ));
        }
        let mut client = Client::connect(&self.rpc)?;
        check_deletions(&mut client, &self.delete)?;
        let tags = tag_map(self.set)?;
        if let Some(value) = tags.get(forget_after::TAG)
            && forget_after::parse(value).is_none()
        {
            ui::warn(forget_after::Invalid(value).to_string());
        }
        let tags = tags.into_iter().collect();
        let delete = self
            .delete
            .into_iter()
            .map(OsString::into_encoded_bytes)
            .collect();
        client.perform("setting tags", &Request::Tags { tags, delete })?;
        ui::print("Successfully updated agent tags");
        Ok(())
    }
}

/// Refuses `-delete KEY=VALUE`, a list of keys and an empty key, which would succeed and delete nothing. A tags
/// file or another client can set such a key, so it is deleted if it exists.
fn check_deletions(client: &mut Client, keys: &[OsString]) -> Result<(), Failure> {
    for key in keys.iter().map(|key| key.to_string_lossy()) {
        if (key.is_empty() || key.contains(['=', ',']))
            && statistic(&client.stats()?, "tags", &key).is_none()
        {
            ui::complain(
                "Error: -delete takes only the key of one tag, without =VALUE. Repeat it for several",
            );
            return Err(Failure::Printed);
        }
    }
    Ok(())
}
