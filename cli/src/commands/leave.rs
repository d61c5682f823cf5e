//! The `serf leave` command.
//!
//! It stops the agent that it connects to, and takes no name. People type `serf leave web3` all the
//! same, which in Serf stops the local agent. Most of this file refuses such a command line.
//!
//! Flags end at the first operand, as in Go. So in `serf leave web3 -rpc-addr=10.0.0.3:7373`,
//! `-rpc-addr` is an operand too, and the command would stop the agent at the default address. That
//! is refused as well.

use std::ffi::OsString;

use clap::{CommandFactory, Parser};
use villein_daemon::rpc_protocol::{Member, Request};

use crate::client::{ClientCommand, Failure};
use crate::mistakes::meant_flag;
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
    fn run(self, operands: Vec<OsString>) -> Result<(), Failure> {
        ui::tolerate_lost_output();
        let command = Self::command();
        if operands
            .iter()
            .any(|word| meant_flag(&command, &word.to_string_lossy()) == Some("rpc-addr"))
        {
            let error = "Error leaving: -rpc-addr would be ignored, so the wrong agent could stop";
            return Err(Failure::Error(error.into()));
        }
        let mut client = Client::connect(&self.rpc)?;
        if !operands.is_empty() {
            check_target(&mut client, &operands)?;
        }
        client.perform("leaving", &Request::Leave)?;
        ui::print("Graceful leave complete");
        Ok(())
    }
}

/// Fails if an operand names another member. Serf ignores it, and stops the wrong agent (U-141).
fn check_target(client: &mut Client, operands: &[OsString]) -> Result<(), Failure> {
    let members = client
        .members()
        .map_err(|error| error.context("Error leaving"))?;
    let stats = client.stats()?;
    let own = statistic(&stats, "agent", "name").unwrap_or_default();
    let named = |word: &OsString| meant_member(word.as_encoded_bytes(), &members, own);
    let other = operands
        .iter()
        .filter_map(named)
        .find(|member| member.name != own);
    // A word is unclear if it names no member, or if it is this agent's name plus a domain: on the
    // agent `web1`, `web1.example.org` may mean another host that is not a member.
    let is_unclear =
        |word: &OsString| named(word).is_none() || extends(word.as_encoded_bytes(), own);
    let own = shown(own);
    if let Some(other) = other.map(|member| shown(&member.name)) {
        ui::print(format!(
            "Error leaving: this command would stop {own}, not {other}"
        ));
        ui::hint(format!(
            "run 'serf leave' on {other}, or remove it with 'serf force-leave' if it has failed"
        ));
        return Err(Failure::Printed);
    }
    if operands.iter().any(is_unclear) {
        ui::warn(format!(
            "ignoring the arguments. This command stops the agent that it connects to, which is {own}"
        ));
    }
    Ok(())
}

/// Returns the member that a word stands for. Several can match, because names can differ only in
/// case and members can share an IP address. The exact name wins. Next comes the longest name that
/// the word extends by a domain: `web1.eu.example.org` means `web1.eu` rather than `web1`. A
/// remaining tie goes to the agent's `own` name.
fn meant_member<'a>(word: &[u8], members: &'a [Member], own: &[u8]) -> Option<&'a Member> {
    let candidates = members.iter().filter(|member| stands_for(word, member));
    candidates.max_by_key(|member| {
        let name = &member.name;
        let extended_length = if extends(word, name) {
            Some(name.len())
        } else {
            None
        };
        (name == word, extended_length, name == own)
    })
}

/// Returns `true` if a word is the member's name in any case, with or without a domain, or its address.
fn stands_for(word: &[u8], member: &Member) -> bool {
    let address = member.address();
    let host = address.rsplit_once(':').map_or(&*address, |(host, _)| host);
    extends(word, &member.name)
        || extends(&member.name, word)
        || [
            &member.name[..],
            address.as_bytes(),
            host.trim_matches(['[', ']']).as_bytes(),
        ]
        .iter()
        .any(|it| it.eq_ignore_ascii_case(word))
}

/// Returns `true` if `long` is `short` followed by a domain, as `web1.example.org` is for `web1`.
fn extends(long: &[u8], short: &[u8]) -> bool {
    long.get(short.len()) == Some(&b'.') && long[..short.len()].eq_ignore_ascii_case(short)
}
