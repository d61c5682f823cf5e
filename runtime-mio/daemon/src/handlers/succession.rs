//! Handlers that outlive their agent: records ours for the next agent, and adopts those of the
//! previous one.
//!
//! If nobody knew of such a handler, it would escape its timeout and the limits on concurrency, and
//! could undo the work of a newer one. An adopted handler is not our child, so its end is found by
//! polling. Its exit code is known only if it has left that in a file (`exit_codes.rs`).
//!
//! Invariants:
//! - A process is adopted only if `identity.rs` proves that it is the handler itself. If it exits
//!   before its timeout, its background processes are neither awaited nor signalled.
//! - A handler that has started this agent is never signalled, and occupies no queue. It may last as long as the
//!   agent, and its timeout would end both. It is only watched, for the result of its run.
//! - A handler keeps its limit through any number of restarts, and then frees its place in any case.
//! - The core is told that a run is `Running` only while its handler is adopted.

use std::path::Path;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::time::Duration;

use villein::internal::log::Logger;
use villein::internal::os::sys::time_with_sleep;
use villein::internal::os::threads;
use villein_core::internal::go::duration::GoDuration;
use villein_core::internal::limits::HANDLER_KILL_DELAY;
use villein_core::run::{InheritedHandlers, InheritedRun, RunId, RunResult, RunStatus};
use villein_core::{Report, Time};

use crate::handlers::exit_codes::ExitCodes;
use crate::handlers::identity::boot_id;
use crate::handlers::process::STACK_BYTES;
use crate::handlers::state_file::{Handler, Limit, State, StateFile};
use crate::limits::{ADOPTED_WAIT_MAX, RUNS_RECORDED_MAX};

/// Interval of the checks on adopted handlers.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What an agent has taken over from its predecessor, and passes on to its successor. The default
/// value has no state file and does neither. It is used without a snapshot file or without `/proc`.
#[derive(Default)]
pub(crate) struct Succession {
    file: Option<StateFile>,
    exit_codes: Option<ExitCodes>,
    boot_id: String,
    adopted: Vec<Adopted>,
    /// The runs that have ended or are adopted, oldest first.
    runs: Vec<InheritedRun>,
    /// Set if the file is out of date.
    is_dirty: bool,
    /// When the adopted handlers were first and last checked.
    first_poll: Option<Time>,
    last_poll: Time,
    /// Requests that tell the core about inherited runs.
    requests: Vec<Report>,
}

struct Adopted {
    handler: Handler,
    /// Set if it has started this agent.
    is_only_watched: bool,
    /// When SIGKILL follows, as time since the boot. Set once the handler has timed out.
    kill_at: Option<Duration>,
    /// Receives the exit code from the thread that reads it. Set once the handler has ended.
    code: Option<Receiver<Option<i32>>>,
}

/// Why an adopted handler no longer occupies its queue.
#[derive(Clone, Copy)]
enum Fate {
    /// It has ended by itself, and may have left its exit code.
    Ended(Option<i32>),
    TimedOut,
    /// It has timed out, but has started this agent.
    Outlasted,
    /// It has timed out, but runs as another user.
    Unstoppable,
    /// It has no timeout, and has kept its place for [`ADOPTED_WAIT_MAX`].
    Released,
}

/// Returns the time since the boot, which all agents of a host agree on.
pub(super) fn uptime() -> Duration {
    time_with_sleep().unwrap_or_default()
}

/// Returns `true` if the run ends with this handler.
fn is_awaiting(run: &InheritedRun, handler: &Handler) -> bool {
    handler.run == Some(run.id) && run.handlers == InheritedHandlers::Running
}

/// Returns the request that tells the core of an inherited run.
fn inherited(run: &InheritedRun) -> Report {
    Report::RunInherited(Box::new(run.clone()))
}

impl Succession {
    /// Adopts the handlers that the previous agent has recorded beside its snapshot.
    pub(crate) fn open(snapshot: Option<&Path>, logger: &mut Logger) -> Self {
        let Some(file) = snapshot.and_then(StateFile::beside) else {
            return Self::default();
        };
        let Some(boot_id) = boot_id() else {
            return Self::default();
        };
        let state = file.read(logger);
        let is_same_boot = state.boot_id == boot_id;
        let mut succession = Self {
            file: Some(file),
            exit_codes: snapshot.and_then(ExitCodes::beside),
            boot_id,
            is_dirty: !state.runs.is_empty(),
            runs: state.runs,
            ..Self::default()
        };
        // A run is orderly only while no agent has crashed since its start.
        for run in &mut succession.runs {
            run.is_orderly &= state.has_stopped;
        }
        for handler in state.handlers {
            if !is_same_boot || !handler.process.is_running() {
                let file = succession.exit_codes.as_ref();
                let code = handler.run.and_then(|run| file?.read(run));
                if is_same_boot || code.is_some() {
                    succession.end_inherited_run(&handler, Fate::Ended(code));
                }
            } else if !handler.process.has_started_this_agent() {
                succession.adopt(handler, logger);
            } else if handler.run.is_some() {
                succession.adopted.push(Adopted::new(handler, true));
            }
        }
        if !is_same_boot {
            for run in &mut succession.runs {
                run.handlers.on_reboot();
            }
        }
        succession.requests = succession.runs.iter().map(inherited).collect();
        succession
    }

    fn adopt(&mut self, mut handler: Handler, logger: &mut Logger) {
        let line = &handler.line;
        let pid = handler.process.pid;
        logger.info(format_args!(
            "agent: Adopted script '{line}' (pid {pid}), which an earlier agent has started"
        ));
        let release = Limit::Release(uptime() + ADOPTED_WAIT_MAX);
        handler.limit = handler.limit.or(Some(release));
        self.is_dirty = true;
        self.adopted.push(Adopted::new(handler, false));
    }

    pub(super) fn exit_codes(&self) -> Option<ExitCodes> {
        self.exit_codes.clone()
    }

    /// Returns the adopted handlers that occupy a queue.
    pub(super) fn adopted(&self) -> impl Iterator<Item = &Handler> {
        let occupying = self.adopted.iter().filter(|it| !it.is_only_watched);
        occupying.map(|it| &it.handler)
    }

    /// Returns since when this agent has had its adopted handlers.
    pub(super) const fn adopted_at(&self) -> Option<Time> {
        self.first_poll
    }

    /// Checks on the adopted handlers, and ends those that have timed out. Returns `true` if a place
    /// in a queue has become free.
    pub(super) fn poll(&mut self, now: Time, logger: &mut Logger) -> bool {
        if let Some(file) = &self.file {
            file.log_error(logger);
        }
        if self.deadline().is_none_or(|at| now < at) {
            return false;
        }
        self.first_poll.get_or_insert(now);
        self.last_poll = now;
        let before = self.adopted.len();
        for mut adopted in std::mem::take(&mut self.adopted) {
            match adopted.poll(self.exit_codes.as_ref()) {
                Some(fate) => self.end(&adopted.handler, fate, logger),
                None => self.adopted.push(adopted),
            }
        }
        self.adopted.len() < before
    }

    /// Returns when [`Self::poll`] has work.
    pub(super) fn deadline(&self) -> Option<Time> {
        if self.adopted.is_empty() {
            return None;
        }
        Some(self.last_poll + POLL_INTERVAL)
    }

    fn end(&mut self, handler: &Handler, fate: Fate, logger: &mut Logger) {
        let line = &handler.line;
        match fate {
            Fate::Ended(Some(code)) => logger.info(format_args!(
                "agent: Adopted script '{line}' has ended with exit code {code}"
            )),
            Fate::Ended(None) => logger.info(format_args!(
                "agent: Adopted script '{line}' has ended. Its exit code is unknown"
            )),
            Fate::Outlasted => logger.warn(format_args!(
                "agent: Script '{line}' has timed out, but is not ended, because it has started this agent"
            )),
            Fate::TimedOut => logger.error(format_args!(
                "agent: Adopted script '{line}' has timed out, and was ended"
            )),
            Fate::Unstoppable => logger.error(format_args!(
                "agent: Adopted script '{line}' (pid {}) has timed out, but this user cannot end it. It no longer delays other handlers",
                handler.process.pid
            )),
            Fate::Released => logger.warn(format_args!(
                "agent: Adopted script '{line}' still runs after {}, and no longer delays other handlers. Set event_handler_timeout to end such scripts",
                GoDuration(ADOPTED_WAIT_MAX)
            )),
        }
        self.is_dirty = true;
        self.end_inherited_run(handler, fate);
    }

    /// Ends the run of a handler that an earlier agent has started, if it has one.
    fn end_inherited_run(&mut self, handler: &Handler, fate: Fate) {
        let Some(run) = self.runs.iter_mut().find(|run| is_awaiting(run, handler)) else {
            return;
        };
        let finished = |status, reason: &str, exit_code| {
            InheritedHandlers::Finished(RunResult {
                exit_code,
                ..RunResult::new(status, reason)
            })
        };
        run.handlers = match fate {
            Fate::Ended(Some(0)) => finished(RunStatus::Ok, "", Some(0)),
            Fate::Ended(Some(code)) => {
                finished(RunStatus::Failed, &format!("exit {code}"), Some(code))
            }
            Fate::Ended(None) if handler.needs_code => {
                finished(RunStatus::Unknown, "the handler left no exit code", None)
            }
            Fate::Ended(None) => InheritedHandlers::Ended,
            Fate::TimedOut => finished(RunStatus::Timeout, "", None),
            Fate::Outlasted | Fate::Unstoppable | Fate::Released => {
                finished(RunStatus::Timeout, "the handler still runs", None)
            }
        };
        self.requests.push(inherited(run));
    }

    /// Records the result of one of this agent's runs, in case it does not reach the member that
    /// asked for the run.
    pub(super) fn on_run_end(&mut self, id: RunId, result: &RunResult) {
        let mut summary = RunResult::new(result.status, result.reason.clone());
        summary.exit_code = result.exit_code;
        let handlers = InheritedHandlers::Finished(summary);
        self.runs.push(InheritedRun::new(id, true, handlers));
        self.is_dirty = true;
    }

    /// Records that one of this agent's handlers has got its process.
    pub(super) const fn on_start(&mut self) {
        self.is_dirty = true;
    }

    pub(super) fn take_requests(&mut self) -> Vec<Report> {
        std::mem::take(&mut self.requests)
    }

    /// Writes the file if it is out of date. `own` has this agent's running handlers.
    pub(super) fn save(&mut self, own: impl Iterator<Item = Handler>) {
        if std::mem::take(&mut self.is_dirty) {
            self.write(own.collect(), false);
        }
    }

    /// Kills the adopted handlers that have timed out, and records the orderly stop.
    pub(super) fn stop(&mut self, own: Vec<Handler>, logger: &mut Logger) {
        let overdue = self.adopted.extract_if(.., |it| it.kill_at.is_some());
        for adopted in Vec::from_iter(overdue) {
            self.end(&adopted.handler, adopted.kill(), logger);
        }
        if !(own.is_empty() && self.adopted.is_empty() && self.runs.is_empty()) {
            self.write(own, true);
        }
        // Nothing may overwrite the record of the stop.
        self.is_dirty = false;
    }

    /// Forgets the oldest runs beyond the limit, except those that are still running.
    fn forget_old_runs(&mut self) {
        let mut excess = self.runs.len().saturating_sub(RUNS_RECORDED_MAX);
        self.runs.retain(|run| {
            let is_dropped = excess > 0 && run.handlers != InheritedHandlers::Running;
            excess -= usize::from(is_dropped);
            !is_dropped
        });
    }

    fn write(&mut self, own: Vec<Handler>, has_stopped: bool) {
        self.forget_old_runs();
        let Some(file) = &self.file else { return };
        let mut runs = self.runs.clone();
        for id in own.iter().filter_map(|handler| handler.run) {
            // If a run had more handlers to start, the shutdown has already recorded its result.
            if self.runs.iter().all(|run| run.id != id) {
                runs.push(InheritedRun::new(id, true, InheritedHandlers::Running));
            }
        }
        file.write(&State {
            boot_id: self.boot_id.clone(),
            has_stopped,
            runs,
            handlers: self
                .adopted
                .iter()
                .map(|it| it.handler.clone())
                .chain(own)
                .collect(),
        });
    }

    /// Waits until the file is written, for `timeout` at most.
    pub(super) fn finish(&self, timeout: Duration) {
        if let Some(file) = &self.file {
            file.finish(timeout);
        }
    }
}

impl Adopted {
    const fn new(handler: Handler, is_only_watched: bool) -> Self {
        Self {
            handler,
            is_only_watched,
            kill_at: None,
            code: None,
        }
    }

    fn kill(&self) -> Fate {
        let process = self.handler.process;
        if !process.kill() && process.is_running() {
            return Fate::Unstoppable;
        }
        Fate::TimedOut
    }

    /// Returns the fate of a handler that has ended, once a thread has looked for its exit code.
    fn poll_code(&mut self, file: Option<&ExitCodes>) -> Option<Fate> {
        let (Some(run), Some(file)) = (self.handler.run, file) else {
            return Some(Fate::Ended(None));
        };
        match self.code.as_ref().map(Receiver::try_recv) {
            Some(Ok(code)) => return Some(Fate::Ended(code)),
            Some(Err(TryRecvError::Empty)) => (),
            // If the thread cannot start, the next poll tries again.
            Some(Err(TryRecvError::Disconnected)) | None => {
                let (sender, receiver) = sync_channel(1);
                let file = file.clone();
                self.code = Some(receiver);
                _ = threads::spawn("exit code", STACK_BYTES, move || {
                    _ = sender.try_send(file.read(run))
                });
            }
        }
        None
    }

    fn poll(&mut self, exit_codes: Option<&ExitCodes>) -> Option<Fate> {
        let process = self.handler.process;
        let now = uptime();
        if let Some(kill_at) = self.kill_at {
            // The shell dies at once, while the script that it has started may be cleaning up.
            if now < kill_at && process.has_survivors() {
                return None;
            }
            return Some(self.kill());
        }
        if !process.is_running() {
            return self.poll_code(exit_codes);
        }
        match self.handler.limit? {
            Limit::Timeout(at) if now >= at && self.is_only_watched => Some(Fate::Outlasted),
            Limit::Timeout(at) if now >= at => {
                process.terminate();
                self.kill_at = Some(now + HANDLER_KILL_DELAY);
                None
            }
            Limit::Release(at) if now >= at => Some(Fate::Released),
            Limit::Timeout(_) | Limit::Release(_) => None,
        }
    }
}

#[cfg(all(test, target_os = "linux", not(feature = "posix")))]
#[expect(clippy::disallowed_methods, reason = "a test may wait")]
mod tests {
    use std::assert_matches;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt as _;
    use std::process::Child;

    use villein_core::Level;
    use villein_testing::Folder;

    use super::*;
    use crate::handlers::identity::ProcessId;
    use crate::sys::process::{detach, shell};

    /// A host on which an earlier agent has left a process running.
    struct Host {
        folder: Folder,
        logger: Logger,
        child: Child,
        /// The process that [`Self::record`] names.
        pid: u32,
    }

    impl Host {
        fn new() -> Self {
            let folder = Folder::new();
            folder.write("snapshot", "");
            let child = detach(&mut shell("exec sleep 600")).spawn();
            let child = child.expect("it starts");
            Self {
                pid: child.id(),
                folder,
                logger: Logger::new(Box::new(std::io::sink()), Level::Err),
                child,
            }
        }

        /// Writes the file of an agent that has stopped during run 7. It shows the stored format.
        fn record(&self, boot_id: &str, limit: &str, mode: u32) {
            let process = serde_json::to_string(&ProcessId::of(self.pid)).expect("JSON");
            let handler = format!(
                r#"{{"process":{process},"filter":"query:x","line":"x","run":7,"limit":{limit}}}"#
            );
            let runs = r#"[{"id":7,"is_orderly":true,"handlers":"Running"}]"#;
            let state = format!(
                r#"{{"boot_id":"{boot_id}","has_stopped":true,"handlers":[{handler}],"runs":{runs}}}"#
            );
            // The file is overwritten in place, so the tail of an older state may follow.
            let path = self.folder.write("snapshot.handlers", &(state + "\nrest"));
            fs::set_permissions(path, Permissions::from_mode(mode)).expect("it is ours");
        }

        fn open(&mut self) -> Succession {
            let snapshot = self.folder.path("snapshot");
            Succession::open(Some(Path::new(&snapshot)), &mut self.logger)
        }

        fn has_logged(&self, text: &str) -> bool {
            self.logger.since(0).any(|line| line.text.contains(text))
        }
    }

    impl Drop for Host {
        fn drop(&mut self) {
            _ = self.child.kill();
            _ = self.child.wait();
        }
    }

    const OVERDUE: &str = r#"{"Timeout":{"secs":0,"nanos":0}}"#;

    fn this_boot() -> String {
        boot_id().expect("Linux has one")
    }

    #[test]
    fn a_process_of_another_boot_is_not_adopted() {
        let mut host = Host::new();
        host.record("another", OVERDUE, 0o600);
        let succession = host.open();
        let ended = InheritedRun::new(RunId(7), true, InheritedHandlers::Ended);
        assert_eq!(
            (succession.adopted.len(), succession.runs),
            (0, vec![ended])
        );
    }

    #[test]
    fn a_handler_that_has_ended_needs_its_code_unless_it_is_excused() {
        let this = this_boot();
        let needs_code = r#"null,"needs_code":true"#;
        for (boot, limit, code, wanted) in [
            (&*this, needs_code, "0", "ok"),
            (&this, needs_code, "3", "failed, exit 3"),
            (&this, needs_code, "143", "failed, exit 143"),
            (
                &this,
                needs_code,
                "",
                "unknown, the handler left no exit code",
            ),
            (&this, "null", "", "Ended"),
            ("another", needs_code, "3", "failed, exit 3"),
            ("another", needs_code, "143", "Ended"),
            ("another", needs_code, "", "Ended"),
        ] {
            let mut host = Host::new();
            host.record(boot, limit, 0o600);
            let codes = host
                .folder
                .write("snapshot.exits", &format!("{} {code}\n", RunId(7)));
            fs::set_permissions(codes, Permissions::from_mode(0o600)).expect("it is ours");
            host.child.kill().expect("it is ours");
            host.child.wait().expect("it ends");
            let found = match &host.open().runs[0].handlers {
                InheritedHandlers::Finished(result) => result.to_string(),
                other => format!("{other:?}"),
            };
            assert_eq!(found, wanted, "{boot} {code}");
        }
    }

    #[test]
    fn a_file_that_others_can_write_or_that_is_damaged_is_ignored() {
        for (limit, mode) in [(OVERDUE, 0o666), ("\0\0", 0o600)] {
            let mut host = Host::new();
            host.record(&this_boot(), limit, mode);
            assert_eq!(host.open().adopted.len(), 0);
            assert!(host.has_logged("are not adopted"));
        }
    }

    #[test]
    fn a_handler_without_a_timeout_is_released_in_time_and_left_running() {
        let mut host = Host::new();
        host.record(&this_boot(), "null", 0o600);
        let mut first = host.open();
        let limit = first.adopted[0].handler.limit;
        assert_matches!(limit, Some(Limit::Release(at)) if at <= uptime() + ADOPTED_WAIT_MAX);
        first.save([].into_iter());
        first.finish(villein_testing::PATIENCE);
        let mut second = host.open();
        assert_eq!(second.adopted[0].handler.limit, limit);
        assert!(!second.runs[0].is_orderly, "the first one has crashed");
        assert!(!second.poll(Time::ZERO + POLL_INTERVAL, &mut host.logger));
        second.adopted[0].handler.limit = Some(Limit::Release(uptime()));
        assert!(second.poll(Time::ZERO + 2 * POLL_INTERVAL, &mut host.logger));
        assert_matches!(host.child.try_wait(), Ok(None));
    }

    #[test]
    fn a_handler_that_has_started_this_agent_is_only_watched() {
        let mut host = Host::new();
        for pid in [std::process::id(), std::os::unix::process::parent_id()] {
            host.pid = pid;
            host.record(&this_boot(), OVERDUE, 0o600);
            let mut succession = host.open();
            assert_eq!(succession.adopted().count(), 0);
            assert_eq!(succession.runs[0].handlers, InheritedHandlers::Running);
            // A signal would end this test.
            assert!(succession.poll(Time::ZERO + POLL_INTERVAL, &mut host.logger));
        }
    }

    #[test]
    fn only_the_latest_results_are_kept_beside_adopted_runs() {
        let mut host = Host::new();
        host.record(&this_boot(), "null", 0o600);
        let mut succession = host.open();
        for id in 100..200 {
            succession.on_run_end(RunId(id), &RunResult::new(RunStatus::Ok, ""));
        }
        succession.stop(Vec::new(), &mut host.logger);
        succession.finish(villein_testing::PATIENCE);
        let ids = Vec::from_iter(host.open().runs.iter().map(|run| run.id.0));
        assert_eq!(
            (ids.len(), ids[0], ids.last()),
            (RUNS_RECORDED_MAX, 7, Some(&199))
        );
    }
}
