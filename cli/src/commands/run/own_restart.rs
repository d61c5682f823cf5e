//! With `-wait-for-restart`, waits for the restart of the asking agent: the one that this command
//! is connected to, and that cannot report its own restart. The core's [`Restart`] decides, as it
//! does for other members, from answers that are polled over RPC.
//!
//! Each poll is a new connection with a dry run. Its reply has the id of the agent's process, which
//! shows a restart, and the runs whose handlers that process has inherited from the old one.

use std::time::{Duration, Instant};

use villein_core::internal::limits::HANDLER_KILL_DELAY;
use villein_core::internal::{ProcessAnswer, Restart};
use villein_core::run::{Run, RunResult};
use villein_core::{Status, Time};
use villein_daemon::rpc_protocol::RunSelection;
use villein_daemon::rpc_protocol::texts::KnownError;

use crate::client::stopwatch;
use crate::rpc::{Client, RpcArgs, RpcError};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The wait for the asking agent.
pub(super) struct OwnRestart {
    rpc: RpcArgs,
    run_id: Vec<u8>,
    /// The value of `-wait-for-restart`.
    wait: Duration,
    /// The members that should be alive, this one included. If there are others, the new process
    /// has to find one.
    pub(super) alive: Vec<Vec<u8>>,
    /// The origin of the times of `restart`.
    began: Instant,
    /// The id of the process that has accepted the run.
    old_process: u64,
    restart: Restart,
}

/// Returns the names of the members that the agent lists as alive.
pub(super) fn alive_members(client: &mut Client) -> Result<Vec<Vec<u8>>, RpcError> {
    let mut members = client.members()?;
    members.retain(|member| member.read_status() == Status::Alive);
    Ok(members.into_iter().map(|member| member.name).collect())
}

/// Whether the agent has announced an orderly stop, and if so, whether its handlers had ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    Unannounced,
    DuringHandlers,
    AfterHandlers,
}

/// What the wait has to report.
pub(super) enum News {
    /// The agent has restarted before its handlers ended.
    Interrupted,
    Result(RunResult),
}

/// The state of the agent at one poll.
enum Agent {
    Down,
    Leaving,
    /// It has not found its cluster.
    Alone,
    Member(ProcessAnswer),
}

/// Returns what a selection says about the agent's process and the run with this id.
fn answer(selection: &RunSelection, run_id: &[u8]) -> ProcessAnswer {
    let id = String::from_utf8_lossy(&selection.process);
    let run = selection.inherited.iter().find(|it| it.id == run_id);
    ProcessAnswer {
        id: u64::from_str_radix(&id, 16).unwrap_or_default(),
        run: run.and_then(|it| it.read_run()),
    }
}

impl OwnRestart {
    /// Remembers the process that has accepted the run.
    pub(super) fn new(
        rpc: RpcArgs,
        run: &Run,
        selection: &RunSelection,
        alive: Vec<Vec<u8>>,
    ) -> Self {
        let old = answer(selection, &selection.id);
        let restart = Restart::new(Time::ZERO, run, &old);
        Self {
            rpc,
            run_id: selection.id.clone(),
            wait: run.wait_for_restart.unwrap_or_default(),
            alive,
            began: stopwatch(),
            old_process: old.id,
            restart,
        }
    }

    fn now(&self) -> Time {
        Time::ZERO + self.began.elapsed()
    }

    /// Begins the wait. Without a result, the handlers may run for the `remaining` time of their
    /// timeout.
    pub(super) fn begin(&mut self, handlers: Option<RunResult>, remaining: Duration, stop: Stop) {
        let now = self.now();
        if stop != Stop::Unannounced {
            self.restart.on_announced_end(now);
        }
        match handlers {
            Some(result) => self
                .restart
                .begin_after(now, result, stop == Stop::DuringHandlers),
            None => {
                let busy_until = now + remaining + HANDLER_KILL_DELAY;
                self.restart.begin_without_result(now, busy_until);
            }
        }
    }

    /// Returns the member's result, and calls `on_interrupted` if it restarts before its handlers end.
    #[expect(
        clippy::disallowed_methods,
        reason = "an agent that is down can only be polled"
    )]
    pub(super) fn watch(mut self, on_interrupted: impl Fn()) -> RunResult {
        let mut deadline = self.now() + self.wait;
        loop {
            let now = self.now();
            let agent = self.poll();
            // The old process still answers if only the connection was lost.
            if let Agent::Member(answer) = &agent
                && answer.id != self.old_process
            {
                let was_interrupted = self.restart.is_interrupted();
                if let Some(result) = self.restart.on_answer(self.now(), answer) {
                    return result;
                }
                if self.restart.is_interrupted() && !was_interrupted {
                    on_interrupted();
                }
                if self.restart.has_returned() {
                    deadline = self.now() + self.wait;
                }
            }
            match agent {
                Agent::Leaving if self.restart.is_pausing() => return self.restart.stayed_down(),
                Agent::Leaving if now < deadline => self.restart.on_announced_end(now),
                _ if now < deadline => (),
                Agent::Down | Agent::Leaving => return self.restart.stayed_down(),
                Agent::Alone => return self.restart.missed("rejoin the cluster"),
                Agent::Member(_) => return self.restart.stayed_up(),
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn poll(&self) -> Agent {
        let Ok(mut client) = Client::connect(&self.rpc) else {
            return Agent::Down;
        };
        let selection = match super::dry_run(&mut client, &Run::new("any")) {
            Ok(selection) => selection,
            Err(error) if error.known() == Some(KnownError::AskerIsNoMember) => {
                return Agent::Leaving;
            }
            Err(_) => return Agent::Down,
        };
        match alive_members(&mut client) {
            Ok(alive) if alive.len() <= 1 && self.alive.len() > 1 => Agent::Alone,
            Ok(_) => Agent::Member(answer(&selection, &self.run_id)),
            Err(_) => Agent::Down,
        }
    }
}
