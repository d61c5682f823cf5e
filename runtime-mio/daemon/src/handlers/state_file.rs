//! The file beside the snapshot in which an agent tells its successor about handlers and runs.
//!
//! A handler is lost if the agent crashes before it is recorded, and thousands may start in a row.
//! So the file is overwritten in place, which takes microseconds, instead of being replaced
//! durably. A power cut also ends all handlers, and a damaged file is treated like none.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use villein::internal::files::durable::PRIVATE;
use villein::internal::log::Logger;
use villein::internal::os::errors::os_error;
use villein::internal::os::threads::{self, Watched};
use villein_core::run::{InheritedRun, RunId};

use crate::handlers::identity::ProcessId;
use crate::limits::HANDLER_STATE_BYTES_MAX;
use crate::sys::files;

/// Stack size of the writing thread.
const STACK_BYTES: usize = 128 << 10;

/// The content of the file, which is one line of JSON.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct State {
    /// The boot to which the processes and their limits belong.
    pub(super) boot_id: String,
    /// Set by an orderly stop. A crash leaves the state of the running agent behind.
    pub(super) has_stopped: bool,
    pub(super) handlers: Vec<Handler>,
    /// The latest runs. Their `is_orderly` only says whether earlier agents stopped without
    /// crashing. For the agent that wrote this file, the reader combines it with `has_stopped`.
    pub(super) runs: Vec<InheritedRun>,
}

/// A handler that is running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Handler {
    pub(super) process: ProcessId,
    /// Its event, in the syntax of the configuration.
    pub(super) filter: String,
    pub(super) line: String,
    pub(super) run: Option<RunId>,
    /// `None` for a handler without a timeout, until it is adopted.
    pub(super) limit: Option<Limit>,
    /// Unset if a release without `exit_codes.rs` has started it. Its run may then succeed without a code, or no
    /// upgrade from that release could complete.
    #[serde(default)]
    pub(super) needs_code: bool,
}

/// When a handler stops occupying its queue, as time since the boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Limit {
    /// It times out, and is ended.
    Timeout(Duration),
    /// It has no timeout, and is left running.
    Release(Duration),
}

/// Writes the latest state, in a thread that exists only while there is something to write.
pub(super) struct StateFile {
    path: Arc<Path>,
    mailbox: Arc<Watched<Mailbox>>,
}

/// What the loop and the writing thread share.
#[derive(Default)]
struct Mailbox {
    /// The state that waits to be written.
    next: Option<Vec<u8>>,
    is_writing: bool,
    /// Set once a write has reached the disk. Otherwise a power cut could bring back the
    /// predecessor's `has_stopped`, and this agent would seem to have stopped gracefully.
    has_synced: bool,
    is_failing: bool,
    /// The first error since the last success, until it is logged.
    error: Option<io::Error>,
}

/// Returns the path of the file that belongs to a snapshot.
pub(crate) fn state_path(snapshot: &Path) -> PathBuf {
    let mut path = snapshot.as_os_str().to_owned();
    path.push(".handlers");
    path.into()
}

impl StateFile {
    /// Returns the file for a snapshot, or `None` if that is a device such as `/dev/null`.
    #[expect(clippy::disallowed_methods, reason = "runs only at the start")]
    pub(super) fn beside(snapshot: &Path) -> Option<Self> {
        if !snapshot.is_file() {
            return None;
        }
        Some(Self {
            path: state_path(snapshot).into(),
            mailbox: Arc::default(),
        })
    }

    /// Reads the state of the previous agent.
    pub(super) fn read(&self, logger: &mut Logger) -> State {
        read(&self.path).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                let path = self.path.display();
                let error = os_error(&error);
                logger.warn(format_args!(
                    "agent: Ignoring {path}, so handlers of the previous agent are not adopted: {error}"
                ));
            }
            State::default()
        })
    }

    /// Writes a state in the background, instead of any that still waits.
    pub(super) fn write(&self, state: &State) {
        let mut bytes = serde_json::to_vec(state).unwrap_or_default();
        bytes.push(b'\n');
        let mut mailbox = self.mailbox.lock();
        mailbox.next = Some(bytes);
        if !mailbox.is_writing {
            let path = Arc::clone(&self.path);
            let shared = Arc::clone(&self.mailbox);
            match threads::spawn("handlers", STACK_BYTES, move || drain(&path, &shared)) {
                Ok(_) => mailbox.is_writing = true,
                Err(error) => mailbox.on_result(Err(error)),
            }
        }
    }

    pub(super) fn log_error(&self, logger: &mut Logger) {
        if let Some(error) = self.mailbox.lock().error.take() {
            let path = self.path.display();
            let error = os_error(&error);
            logger.warn(format_args!(
                "agent: Failed to write {path}, so the next agent cannot adopt running handlers: {error}"
            ));
        }
    }

    /// Waits for the last write, for `timeout` at most.
    #[expect(clippy::disallowed_methods, reason = "runs only at the end")]
    pub(super) fn finish(&self, timeout: Duration) {
        drop(self.mailbox.wait(timeout, |mailbox| !mailbox.is_writing));
    }
}

impl Mailbox {
    fn on_result(&mut self, result: io::Result<()>) {
        let was_failing = std::mem::replace(&mut self.is_failing, result.is_err());
        match result {
            Ok(()) => self.has_synced = true,
            Err(error) if !was_failing => self.error = Some(error),
            Err(_) => (),
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "runs only at the start")]
fn read(path: &Path) -> io::Result<State> {
    let mut bytes = Vec::new();
    let file = files::open_own(path)?;
    file.take(HANDLER_STATE_BYTES_MAX).read_to_end(&mut bytes)?;
    // Read only the first line. If an agent was killed between writing and truncating the file, the
    // tail of an older, longer state follows it.
    let line = bytes.split(|&byte| byte == b'\n').next();
    serde_json::from_slice(line.unwrap_or_default()).map_err(|_| io::Error::other("it is damaged"))
}

/// Writes until the mailbox is empty.
fn drain(path: &Path, shared: &Watched<Mailbox>) {
    let mut mailbox = shared.lock();
    while let Some(bytes) = mailbox.next.take() {
        let must_sync = !mailbox.has_synced;
        drop(mailbox);
        let result = overwrite(path, &bytes, must_sync);
        mailbox = shared.lock();
        mailbox.on_result(result);
    }
    mailbox.is_writing = false;
    shared.notify();
}

#[expect(clippy::disallowed_methods, reason = "runs in the writing thread")]
fn overwrite(path: &Path, bytes: &[u8], must_sync: bool) -> io::Result<()> {
    let mut file: File = files::open_own(path).or_else(|_| {
        // If a file of another user cannot be removed, creating ours reports that.
        _ = fs::remove_file(path);
        files::create(path, PRIVATE)
    })?;
    file.write_all(bytes)?;
    file.set_len(bytes.len() as u64)?;
    if must_sync { file.sync_data() } else { Ok(()) }
}
