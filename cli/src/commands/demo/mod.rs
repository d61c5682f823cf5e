//! The `serf demo` command.
//!
//! This file is the script: each step acts on one agent, and waits until the others have seen it.
//! `cluster.rs` runs the agents, and `news.rs` reads from their logs what they see.

mod cluster;
mod news;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::Parser;
use villein::internal::os::console::quote;
use villein_core::MemberEventKind::{Failed, Join, Leave};
use villein_daemon::sys::shell_assignment;

use self::cluster::{Cluster, Stop};
use self::news::{N1, N2, N3, sees};
use super::agent;
use crate::client::{ClientCommand, Failure, run_client};
use crate::ui;

/// Starts three agents on this computer, and prints what each one sees while one of them is killed,
/// returns and leaves. It also runs a handler on all of them. It needs neither configuration nor
/// root, and stops the agents when it exits.
#[derive(Debug, Parser)]
#[command(
    about = "Shows how a cluster of three agents notices a failure",
    long_about
)]
#[command(override_usage = "serf demo [options]")]
#[command(after_help = "serf demo\nserf demo -keep")]
pub(crate) struct Demo {
    /// Keep the agents running for other commands, until Ctrl-C
    #[arg(long)]
    keep: bool,
}

/// First argument of the processes that the demo starts: `serf demo agent` takes the flags of `serf
/// agent`.
const AGENT: &str = "agent";

/// Runs the command, or one of its agents.
pub(crate) fn run(words: &[OsString]) -> ExitCode {
    match words.split_first() {
        Some((first, words)) if first == AGENT => {
            // The demo holds the other end of standard input, so the agent ends with it.
            std::thread::spawn(|| {
                let _ = std::io::copy(
                    &mut villein::internal::os::stdio::stdin(),
                    &mut std::io::sink(),
                );
                std::process::exit(1);
            });
            agent::run_command(words)
        }
        _ => run_client::<Demo>(words),
    }
}

impl ClientCommand for Demo {
    fn run(self, operands: Vec<OsString>) -> Result<(), Failure> {
        if !operands.is_empty() {
            return Err(Failure::BadOperands(
                "The demo takes no arguments. To keep the agents running, write -keep.",
            ));
        }
        run_steps(self.keep).map_err(|stop| match stop {
            Stop::Interrupted => Failure::Printed,
            Stop::Failed(why) => format!("\nThe demo has failed: {why}").into(),
        })
    }
}

/// Runs all steps. The agents end when the cluster is dropped.
fn run_steps(keep: bool) -> Result<(), Stop> {
    ui::print("Three agents run on this computer, as if each had a host of its own.\n");
    let mut cluster = Cluster::new()?;
    cluster.step("n1 starts, then n2 and n3, which know only the address of n1.");
    cluster.start(N1)?;
    cluster.until(&[sees(N1, N1, Join)])?;
    cluster.start(N2)?;
    cluster.start(N3)?;
    cluster.until(&[
        sees(N1, N2, Join),
        sees(N1, N3, Join),
        sees(N2, N1, Join),
        sees(N2, N3, Join),
        sees(N3, N1, Join),
        sees(N3, N2, Join),
    ])?;
    cluster.step("n3 is killed (kill -9), like a program that crashes.");
    cluster.kill(N3)?;
    cluster.until(&[sees(N1, N3, Failed), sees(N2, N3, Failed)])?;
    cluster.step("`serf run hello` starts a handler on each member, and reports:");
    cluster.run("hello")?;
    cluster.step("n3 starts again.");
    cluster.start(N3)?;
    cluster.until(&[
        sees(N1, N3, Join),
        sees(N2, N3, Join),
        sees(N3, N1, Join),
        sees(N3, N2, Join),
    ])?;
    if keep {
        cluster.step("The agents run until you press Ctrl-C. Commands for another terminal:");
        ui::print(commands(&cluster.rpc_addr(N1)));
        return cluster.watch();
    }
    cluster.step("n3 leaves (serf leave). The others do not report that as a failure.");
    cluster.leave(N3)?;
    cluster.until(&[sees(N1, N3, Leave), sees(N2, N3, Leave)])?;
    cluster.step("The demo stops n1 and n2. With -keep, all three keep running.");
    Ok(())
}

/// Returns commands that a user can try, as they have to be typed in any directory.
fn commands(rpc_addr: &str) -> String {
    let typed = std::env::args().next().unwrap_or_default();
    let path = std::env::current_exe()
        .ok()
        .filter(|_| Path::new(&typed).components().count() > 1);
    let serf = path.map_or(typed, |path| quote(path.as_os_str().as_encoded_bytes()));
    let select = shell_assignment("SERF_RPC_ADDR", rpc_addr);
    format!(
        "
    {select}
    {serf} members
    {serf} event deploy v2
    {serf} query hello
    {serf} run hello
"
    )
}
