//! The `serf rtt` command.

use std::ffi::OsString;
use std::time::Duration;

use clap::Parser;
use serde_json::{Value, json};
use villein::internal::os::console::escape_line;
use villein_core::diagnosis::Coordinate;
use villein_core::internal::coordinate::AXES;
use villein_core::internal::go::quoted::GoQuoted;

use crate::client::{ClientCommand, Failure};
use crate::error::ErrorMessage;
use crate::output::{self, Output, OutputArgs, lossy};
use crate::rpc::{Client, RpcArgs, statistic};

/// Estimates the round-trip time between two members from their network coordinates. Sends no
/// packets. The second member defaults to the agent's own node.
#[derive(Debug, Parser)]
#[command(about = "Estimates network round trip time between nodes", long_about)]
#[command(override_usage = "serf rtt [options] node1 [node2]")]
#[command(after_help = "serf rtt web1\nserf rtt web1 web2")]
pub(crate) struct Rtt {
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    rpc: RpcArgs,
}

impl ClientCommand for Rtt {
    fn run(self, operands: Vec<OsString>) -> Result<(), Failure> {
        let form = self.output.form()?;
        let mut client = Client::connect(&self.rpc)?;
        let (from, to) = match &operands[..] {
            [from] => {
                let stats = client.stats()?;
                let own_name = statistic(&stats, "agent", "name").unwrap_or_default();
                (from, own_name.to_vec())
            }
            [from, to] => (from, to.as_encoded_bytes().to_vec()),
            _ => {
                return Err(Failure::BadOperands(
                    "One or two node names must be specified",
                ));
            }
        };
        let from = from.as_encoded_bytes().to_vec();
        let rtt = coordinate(&mut client, &from)?.distance(&coordinate(&mut client, &to)?);
        output::show(&Estimate { from, to, rtt }, form)?;
        Ok(())
    }
}

/// Returns the coordinate of a member. Fails if it is unknown or has the wrong number of axes.
fn coordinate(client: &mut Client, name: &[u8]) -> Result<Coordinate, ErrorMessage> {
    let shown = GoQuoted(name);
    let reply = client
        .coordinate(name.to_vec())
        .map_err(|error| error.context("Error getting coordinates"))?
        .ok_or_else(|| format!("Could not find a coordinate for node {shown}"))?;
    let axes = reply.vec.len();
    let unfit =
        |_| format!("The coordinate of node {shown} has {axes} axes; estimates need {AXES}");
    Ok(Coordinate {
        vec: reply.vec.try_into().map_err(unfit)?,
        error: reply.error,
        adjustment: reply.adjustment,
        height: reply.height,
    })
}

struct Estimate {
    from: Vec<u8>,
    to: Vec<u8>,
    rtt: Duration,
}

impl Output for Estimate {
    fn text(&self) -> Vec<u8> {
        let rtt = format!(" rtt: {:.3} ms", self.rtt.as_secs_f64() * 1e3);
        let from = escape_line(&self.from);
        let to = escape_line(&self.to);
        [b"Estimated ", &from[..], b" <-> ", &to, rtt.as_bytes()].concat()
    }

    fn json(&self) -> Value {
        json!({ "node1": lossy(&self.from), "node2": lossy(&self.to), "rtt_ms": self.rtt.as_secs_f64() * 1e3 })
    }
}
