//! The `serf tags` command.

use std::ffi::OsString;

use clap::Parser;
use villein_core::internal::forget_after;
use villein_daemon::rpc_protocol::Request;

use crate::client::{ClientCommand, Failure, tag_map};
use crate::mistakes::Operands;
use crate::output::shown;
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
        Operands::Unexpected("Write -set KEY=VALUE or -delete KEY for each tag");
    const CHANGES: bool = true;

    fn run(self, _operands: Vec<OsString>) -> Result<(), Failure> {
        ui::tolerate_lost_output();
        if self.set.is_empty() && self.delete.is_empty() {
            return Err(Failure::Usage(
                "nothing to change: use -set or -delete".into(),
            ));
        }
        if self
            .delete
            .iter()
            .any(|key| key.to_string_lossy().contains(','))
        {
            ui::warn("-delete takes the key of one tag. Repeat it for several");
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

/// Refuses `-delete KEY=VALUE`, which would succeed and delete nothing. A tags file or another client can set a key
/// with an equals sign, so such a key is deleted if it exists.
fn check_deletions(client: &mut Client, keys: &[OsString]) -> Result<(), Failure> {
    for key in keys.iter().map(|key| key.to_string_lossy()) {
        if let Some((start, _)) = key.split_once('=')
            && statistic(&client.stats()?, "tags", &key).is_none()
        {
            let start = shown(start.as_bytes());
            ui::complain(ui::masked(&format!(
                "Error: -delete takes only the key of a tag, without =VALUE. Write -delete {start}"
            )));
            return Err(Failure::Printed);
        }
    }
    Ok(())
}
