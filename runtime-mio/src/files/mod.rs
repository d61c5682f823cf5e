//! The agent's files: snapshot, keyring and tags (cli.md 3.8 and 3.9), and recordings.
//!
//! The core asks for a record to be persisted, and waits for the result before it announces a change.
//! A disk can hang, so a thread writes the records, and wakes the loop when a result is there. It
//! exists only while records are pending. They are written and answered in order, and appends that
//! wait together share one sync. If too many wait, the next one fails at once.
//!
//! Each event and query adds a line to the snapshot of every member, and a flush for each would wear out an
//! SD card. So the driver can let a record wait for its sync, for at most [`SYNC_DELAY_MAX`]. It is still
//! written at once, so only a power cut can lose it. Any later sync of the snapshot covers it.
//!
//! `worker.rs` is the thread. `writer.rs` turns a record into a write. `durable/` replaces or appends so that a power cut leaves
//! the old or the new content. `edited.rs` saves what somebody else has written. `recorder/` has a thread of its own.

pub mod durable;
mod edited;
#[cfg(feature = "record")]
pub mod recorder;
mod worker;
mod writer;

use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mio::Waker;
use villein_core::internal::{limits, snapshot};
use villein_core::{Key, Persist, PersistError, PersistId, Tags, Time};

use self::edited::EditGuard;
use self::worker::{Done, Store, Task, Worker};
use self::writer::{Job, Writer};
use crate::files::durable::{DurableError, Operation, RealDisk};
use crate::limits::{SMALL_FILE_BYTES_MAX, SYNC_DELAY_MAX};
use crate::os::bounded;
use crate::os::errors::{is_access_denied, os_error};
use crate::os::shortage::Shortage;

/// Time before the next attempt to queue a sync.
const SYNC_AGAIN: Duration = Duration::from_secs(1);

/// The reason why the snapshot cannot be opened. `Display` writes upstream's message.
#[derive(Debug)]
pub struct SnapshotError(DurableError);

impl SnapshotError {
    /// Returns `true` if the file has other content than a snapshot.
    pub fn is_foreign_file(&self) -> bool {
        is_no_snapshot(&self.0.source)
    }

    /// Returns `true` if the agent's user lacks a permission.
    pub fn is_access_denied(&self) -> bool {
        is_access_denied(&self.0.source)
    }
}

impl fmt::Display for SnapshotError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Failed to setup snapshot: failed to open snapshot: {}",
            self.0
        )
    }
}

/// The files that an agent keeps. Initial keys and tags are part of the configuration; only the
/// snapshot is read here.
#[derive(Clone, Debug, Default)]
pub struct FileOptions {
    /// The snapshot of members and clocks for the next start. Created if missing.
    pub snapshot: Option<PathBuf>,
    /// The keyring file, written when the keys change.
    pub keyring: Option<KeptFile<[Key]>>,
    /// The tags file, written when the tags change.
    pub tags: Option<KeptFile<Tags>>,
}

/// See [`KeptFile::normalize`].
pub type Normalize = fn(&[u8]) -> Option<Vec<u8>>;

/// A small file that is written as a whole.
#[derive(Debug)]
pub struct KeptFile<T: ?Sized> {
    /// Path of the file.
    pub path: PathBuf,
    /// Encodes the content. Returns a complete error message if the file cannot hold it.
    pub encode: fn(&T) -> Result<Vec<u8>, String>,
    /// Converts a valid content to the form that `encode` gives it, so that formatting is no edit.
    pub normalize: Normalize,
}

impl<T: ?Sized> KeptFile<T> {
    /// Returns `true` if every user of the host can read the file.
    #[expect(clippy::disallowed_methods, reason = "runs only at the start")]
    pub(crate) fn is_public(&self) -> bool {
        crate::os::sys::files::is_public(&self.path)
    }
}

impl<T: ?Sized> Clone for KeptFile<T> {
    fn clone(&self) -> Self {
        Self {
            path: self.path.clone(),
            encode: self.encode,
            normalize: self.normalize,
        }
    }
}

/// Content of a file.
type Content = Box<[u8]>;
/// Result of writing a record.
pub(crate) type Persisted = (PersistId, Result<(), PersistError>);

/// Writes records in a thread that exists only while there is something to write.
pub(crate) struct Files {
    options: FileOptions,
    store: Arc<Mutex<Store>>,
    waker: Arc<Waker>,
    worker: Option<Worker>,
    /// Set while the snapshot has lines for which no sync is queued.
    sync_by: Option<Time>,
    /// Set from [`Self::sync_now`] until the next [`Self::poll`].
    is_urgent: bool,
    /// The error of a sync that belongs to no record, until it is logged.
    pub(crate) sync_error: Option<PersistError>,
    /// Set if the last record of the snapshot has failed for this reason, until the core is told.
    pub(crate) shortage: Option<Shortage>,
    /// Warnings about edited files, until they are logged.
    pub(crate) warnings: Vec<String>,
}

impl Files {
    /// Reads the snapshot and opens it for appending. `keys` and `tags` are those that the agent starts with.
    ///
    /// # Errors
    /// Returns upstream's error message, with the path, if the snapshot cannot be read or written.
    pub(crate) fn open(
        options: FileOptions,
        keys: &[Key],
        tags: &Tags,
        waker: Arc<Waker>,
    ) -> Result<(Self, Option<Content>), SnapshotError> {
        let found = match &options.snapshot {
            Some(path) => read_snapshot(path).map_err(|source| {
                SnapshotError(DurableError {
                    operation: Operation::Open,
                    path: path.clone(),
                    source,
                })
            })?,
            None => None,
        };
        let writer = Writer::open(RealDisk, options.snapshot.as_deref()).map_err(SnapshotError)?;
        let guard = EditGuard::new(&options, keys, tags);
        let files = Self {
            options,
            store: Arc::new(Mutex::new(Store { writer, guard })),
            waker,
            worker: None,
            sync_by: None,
            is_urgent: false,
            sync_error: None,
            shortage: None,
            warnings: Vec::new(),
        };
        Ok((files, found))
    }

    pub(crate) fn snapshot(&self) -> Option<&Path> {
        self.options.snapshot.as_deref()
    }

    /// Queues a record for writing. The waker wakes the poll loop when the result is ready.
    ///
    /// # Errors
    /// Returns an error if the record has no file, cannot be encoded, or if the queue is full or no
    /// thread can be started.
    pub(crate) fn keep(&mut self, id: PersistId, record: Persist) -> Result<(), PersistError> {
        let job = Job::of(record, &self.options)?;
        self.queue(Task::synced(Some(id), job))
    }

    /// Like [`Self::keep`], for lines of the snapshot whose sync may wait.
    pub(crate) fn keep_unsynced(
        &mut self,
        id: PersistId,
        record: Persist,
        now: Time,
    ) -> Result<(), PersistError> {
        if self.is_urgent {
            return self.keep(id, record);
        }
        let job = Job::of(record, &self.options)?;
        self.queue(Task::unsynced(id, job))?;
        self.sync_by.get_or_insert(now + SYNC_DELAY_MAX);
        Ok(())
    }

    /// Syncs all lines of the snapshot up to the next [`Self::poll`] without delay.
    pub(crate) const fn sync_now(&mut self) {
        self.is_urgent = true;
    }

    /// Starts a delayed sync if it is due.
    pub(crate) fn poll(&mut self, now: Time) {
        let is_urgent = mem::take(&mut self.is_urgent);
        if self.sync_by.is_some_and(|at| is_urgent || at <= now)
            && self.queue(Task::sync()).is_err()
        {
            self.sync_by = Some(now + SYNC_AGAIN);
        }
    }

    /// Returns when [`Self::poll`] is due.
    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.sync_by
    }

    fn queue(&mut self, task: Task) -> Result<(), PersistError> {
        let worker = match &mut self.worker {
            Some(worker) => worker,
            none => match Worker::start(Arc::clone(&self.store), &self.waker) {
                Ok(worker) => none.insert(worker),
                Err(error) => {
                    if task.job.is_for_snapshot() {
                        self.shortage = Shortage::of_spawn(&error);
                    }
                    let problem = format!("no thread to write: {}", os_error(&error));
                    return Err(PersistError(problem));
                }
            },
        };
        let syncs_snapshot = task.is_synced && task.job.is_for_snapshot();
        worker.send(task)?;
        if syncs_snapshot {
            self.sync_by = None;
        }
        Ok(())
    }

    /// Returns the next result, if one is ready.
    pub(crate) fn take(&mut self) -> Option<Persisted> {
        loop {
            let Done {
                id,
                result,
                shortage,
                warnings,
            } = self.worker.as_mut()?.try_take()?;
            self.warnings.extend(warnings);
            self.worker.take_if(|worker| worker.is_idle());
            self.shortage = shortage.or_else(|| self.shortage.take());
            match id {
                Some(id) => return Some((id, result)),
                // The next record fails too, which makes the core replace the file.
                None => self.sync_error = result.err(),
            }
        }
    }

    /// Waits at shutdown until all records are on the disk or no time remains. Returns the number of
    /// unwritten records.
    pub(crate) fn finish(&mut self, remaining: impl Fn() -> Duration) -> usize {
        self.poll(Time::MAX);
        let unwritten = self.worker.as_mut().map_or(0, |it| it.finish(remaining));
        self.worker.take_if(|worker| worker.is_idle());
        unwritten
    }
}

/// Returns `true` if [`read_snapshot`] has refused a file for its content or size.
pub fn is_no_snapshot(error: &io::Error) -> bool {
    [ErrorKind::InvalidData, ErrorKind::FileTooLarge].contains(&error.kind())
}

/// Reads a snapshot. Returns `None` if it does not exist.
///
/// # Errors
/// Returns [`ErrorKind::InvalidData`] for a file of another kind, which the agent must not overwrite.
#[expect(clippy::disallowed_methods, reason = "runs only at the start")]
pub fn read_snapshot(path: &Path) -> io::Result<Option<Content>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let bytes_max = match file.metadata()?.is_file() {
        true => limits::SNAPSHOT_BYTES_MAX,
        false => SMALL_FILE_BYTES_MAX,
    };
    let bytes = bounded::read_if(&file, bytes_max, |start| !snapshot::is_foreign(start))?;
    if snapshot::is_foreign(&bytes) {
        let problem = "this file is not a snapshot, and would be overwritten";
        return Err(io::Error::new(ErrorKind::InvalidData, problem));
    }
    Ok(Some(bytes.into()))
}

#[cfg(test)]
mod tests;
