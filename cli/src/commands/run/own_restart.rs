//! Waits for the restart of the asking agent, which cannot report that itself. The rules and the
//! reasons are those that it applies to other members.

use std::time::Duration;

use villein_core::go_text::GoDuration;
use villein_core::{Run, RunStatus};

use crate::commands::stopwatch;
use crate::rpc::{Client, RpcArgs};

const INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct OwnRestart {
    pub(super) rpc: RpcArgs,
    /// The id of the process that has started the handler.
    pub(super) old: Vec<u8>,
    pub(super) wait: Duration,
    pub(super) pause: Duration,
    /// The members that should be alive, this one included. If there are others, the new process
    /// has to find one.
    pub(super) alive: Vec<Vec<u8>>,
}

/// Returns the names of the members that the agent lists as alive.
pub(super) fn alive_members(client: &mut Client) -> Result<Vec<Vec<u8>>, String> {
    let members = client
        .members()
        .map_err(|error| format!("Error: {error}"))?;
    let alive = members.into_iter().filter(|it| it.status == b"alive");
    Ok(alive.map(|it| it.name).collect())
}

/// An agent that answers and is not leaving.
struct Agent {
    process: Vec<u8>,
    has_joined: bool,
}

impl OwnRestart {
    /// Returns the member's status and reason. `has_finished` says that its handler has succeeded.
    #[expect(
        clippy::disallowed_methods,
        reason = "an agent that is down can only be polled"
    )]
    pub(super) fn watch(&self, has_finished: bool) -> (RunStatus, String) {
        let began = stopwatch();
        let new = loop {
            let is_late = began.elapsed() >= self.wait;
            let missing = match self.look() {
                None => "return",
                Some(agent) if agent.process == self.old => "restart",
                Some(agent) if !agent.has_joined => "rejoin the cluster",
                Some(agent) => break agent.process,
            };
            if is_late {
                return (
                    RunStatus::Timeout,
                    format!("it did not {missing} within {}", GoDuration(self.wait)),
                );
            }
            std::thread::sleep(INTERVAL);
        };
        std::thread::sleep(self.pause);
        let (status, reason) = match self.look() {
            None => (RunStatus::Failed, "it went down again during the pause"),
            Some(agent) if agent.process != new => {
                (RunStatus::Failed, "it restarted again during the pause")
            }
            Some(_) if has_finished => (RunStatus::Ok, ""),
            Some(_) => (RunStatus::Ok, "restarted before the handler finished"),
        };
        (status, reason.into())
    }

    fn look(&self) -> Option<Agent> {
        let mut client = Client::connect(&self.rpc).ok()?;
        let all = super::dry_run(&mut client, &Run::new("any")).ok()?;
        Some(Agent {
            process: all.process,
            has_joined: self.alive.len() <= 1 || alive_members(&mut client).ok()?.len() > 1,
        })
    }
}
