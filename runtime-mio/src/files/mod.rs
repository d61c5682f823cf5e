//! The agent's files: snapshot, keyring and tags (cli.md 3.8 and 3.9), and recordings.
//!
//! The core asks for a record to be persisted, and waits for the result before it announces a change.
//! A disk can hang, so a thread writes the records, and wakes the loop when a result is there. It
//! exists only while records are pending. They are written and answered in order, and appends that
//! wait together share one sync. If too many wait, the next one fails at once.
//!
//! `writer.rs` turns a record into a write. `durable/` replaces or appends so that a power cut leaves
//! the old or the new content. `recorder/` has a thread of its own.

pub mod durable;
#[cfg(feature = "record")]
pub mod recorder;
mod writer;

use std::collections::VecDeque;
use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mio::Waker;
use villein_core::internal::{limits, snapshot};
use villein_core::{Key, Persist, PersistError, PersistId, Tags};

use self::writer::{Job, Writer};
use crate::files::durable::{DurableError, Operation, RealDisk};
use crate::limits::{
    APPENDED_BYTES_MAX, RECORDS_WAITING_BYTES_MAX, RECORDS_WAITING_MAX, SMALL_FILE_BYTES_MAX,
};
use crate::os::errors::{is_access_denied, os_error};
use crate::os::{bounded, threads};

/// Stack size of the writing thread.
const STACK_BYTES: usize = 128 << 10;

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

/// A small file that is written as a whole.
#[derive(Debug)]
pub struct KeptFile<T: ?Sized> {
    /// Path of the file.
    pub path: PathBuf,
    /// Encodes the content. Returns a complete error message if the file cannot hold it.
    pub encode: fn(&T) -> Result<Vec<u8>, String>,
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
    writer: Arc<Mutex<Writer<RealDisk>>>,
    waker: Arc<Waker>,
    worker: Option<Worker>,
}

/// The loop's end of the writing thread. Dropping it ends the thread.
struct Worker {
    jobs: SyncSender<(PersistId, Job)>,
    results: Receiver<Persisted>,
    /// Bytes of each pending record, in the order in which results arrive.
    waiting: VecDeque<usize>,
    waiting_bytes: usize,
}

impl Files {
    /// Reads the snapshot and opens it for appending.
    ///
    /// # Errors
    /// Returns upstream's error message, with the path, if the snapshot cannot be read or written.
    pub(crate) fn open(
        options: FileOptions,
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
        let files = Self {
            options,
            writer: Arc::new(Mutex::new(writer)),
            waker,
            worker: None,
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
        let worker = match &mut self.worker {
            Some(worker) => worker,
            none => {
                let started = Worker::start(Arc::clone(&self.writer), &self.waker);
                none.insert(started.map_err(|error| {
                    PersistError(format!("no thread to write: {}", os_error(&error)))
                })?)
            }
        };
        let records = worker.waiting.len();
        let bytes = worker.waiting_bytes;
        if records >= RECORDS_WAITING_MAX || bytes >= RECORDS_WAITING_BYTES_MAX {
            return Err(PersistError(format!(
                "{records} other records of {bytes} bytes wait for the disk"
            )));
        }
        let bytes = job.bytes();
        worker
            .jobs
            .try_send((id, job))
            .map_err(|_| PersistError("the thread that writes has ended".to_owned()))?;
        worker.waiting.push_back(bytes);
        worker.waiting_bytes += bytes;
        Ok(())
    }

    /// Returns the next result, if one is ready.
    pub(crate) fn take(&mut self) -> Option<Persisted> {
        let result = self.worker.as_ref()?.results.try_recv().ok()?;
        self.count_result();
        Some(result)
    }

    /// Waits at shutdown until all records are written or no time remains. Returns the number of
    /// unwritten records.
    #[expect(clippy::disallowed_methods, reason = "runs only at the end")]
    pub(crate) fn finish(&mut self, remaining: impl Fn() -> Duration) -> usize {
        while let Some(worker) = &self.worker {
            if worker.results.recv_timeout(remaining()).is_err() {
                return worker.waiting.len();
            }
            self.count_result();
        }
        0
    }

    /// Counts the oldest record as answered. The thread ends after the last one.
    fn count_result(&mut self) {
        let Some(worker) = &mut self.worker else {
            return;
        };
        worker.waiting_bytes -= worker.waiting.pop_front().unwrap_or_default();
        if worker.waiting.is_empty() {
            self.worker = None;
        }
    }
}

impl Worker {
    fn start(writer: Arc<Mutex<Writer<RealDisk>>>, waker: &Arc<Waker>) -> io::Result<Self> {
        let (jobs, queued) = sync_channel(RECORDS_WAITING_MAX);
        let (answers, results) = sync_channel(RECORDS_WAITING_MAX);
        let waker = Arc::clone(waker);
        threads::spawn("files", STACK_BYTES, move || {
            write_jobs(&writer, &queued, &answers, &waker)
        })?;
        Ok(Self {
            jobs,
            results,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
        })
    }
}

/// Performs the queued jobs until the [`Worker`] is dropped.
#[expect(clippy::disallowed_methods, reason = "runs in the thread that writes")]
fn write_jobs(
    writer: &Mutex<Writer<RealDisk>>,
    queued: &Receiver<(PersistId, Job)>,
    answers: &SyncSender<Persisted>,
    waker: &Waker,
) {
    let mut next = queued.recv().ok();
    while let Some((id, mut job)) = next.take() {
        let mut ids = vec![id];
        if let Job::Append(lines) = &mut job {
            next = merge_appends(queued, &mut ids, lines);
        }
        let result = writer
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .write(&job);
        for id in ids {
            if answers.send((id, result.clone())).is_err() {
                return;
            }
        }
        if waker.wake().is_err() {
            return;
        }
        if next.is_none() {
            next = queued.recv().ok();
        }
    }
}

/// Merges queued appends into the current one. Returns the first job of another kind.
fn merge_appends(
    queued: &Receiver<(PersistId, Job)>,
    ids: &mut Vec<PersistId>,
    lines: &mut Vec<u8>,
) -> Option<(PersistId, Job)> {
    while lines.len() < APPENDED_BYTES_MAX {
        match queued.try_recv().ok()? {
            (id, Job::Append(more)) => {
                ids.push(id);
                lines.extend(more);
            }
            other => return Some(other),
        }
    }
    None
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
