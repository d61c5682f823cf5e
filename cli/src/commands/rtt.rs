//! The `serf rtt` command.

use std::ffi::OsString;
use std::time::Duration;

use clap::Parser;
use serde_json::{Value, json};
use villein::internal::log::text::escape_line;
use villein_core::coordinate::{AXES, Coordinate};

use super::{ClientCommand, Failure};
use crate::go;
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
        let mut names: Vec<Vec<u8>> = operands
            .into_iter()
            .map(OsString::into_encoded_bytes)
            .collect();
        if names.is_empty() || names.len() > 2 {
            return Err(Failure::Misused("One or two node names must be specified"));
        }
        if names.len() == 1 {
            let stats = client.stats()?;
            let own_name = statistic(&stats, "agent", "name").unwrap_or_default();
            names.push(own_name.to_vec());
        }
        let rtt = place(&mut client, &names[0])?.distance(&place(&mut client, &names[1])?);
        output::show(&Estimate { names, rtt }, form)?;
        Ok(())
    }
}

/// Returns the coordinate of a member. Fails if it is unknown or has the wrong number of axes.
fn place(client: &mut Client, name: &[u8]) -> Result<Coordinate, String> {
    let shown = go::quote(name);
    let place = client
        .coordinate(name.to_vec())
        .map_err(|error| format!("Error getting coordinates: {error}"))?
        .ok_or_else(|| format!("Could not find a coordinate for node {shown}"))?;
    let axes = place.vec.len();
    let unfit =
        |_| format!("The coordinate of node {shown} has {axes} axes; estimates need {AXES}");
    Ok(Coordinate {
        vec: place.vec.try_into().map_err(unfit)?,
        error: place.error,
        adjustment: place.adjustment,
        height: place.height,
    })
}

struct Estimate {
    names: Vec<Vec<u8>>,
    rtt: Duration,
}

impl Output for Estimate {
    fn text(&self) -> Vec<u8> {
        let rtt = format!(" rtt: {:.3} ms", self.rtt.as_secs_f64() * 1e3);
        let [from, to] = [&self.names[0], &self.names[1]].map(|name| escape_line(name));
        [b"Estimated ", &from[..], b" <-> ", &to, rtt.as_bytes()].concat()
    }

    fn json(&self) -> Value {
        json!({ "node1": lossy(&self.names[0]), "node2": lossy(&self.names[1]), "rtt_ms": self.rtt.as_secs_f64() * 1e3 })
    }
}
