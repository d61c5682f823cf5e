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
use villein_core::io::{Persist, PersistError, PersistId};
use villein_core::keyring::Key;
use villein_core::types::Tags;
use villein_core::{limits, snapshot};

use crate::files::durable::{DurableError, Operation, RealDisk};
use crate::limits::{
    APPENDED_BYTES_MAX, RECORDS_WAITING_BYTES_MAX, RECORDS_WAITING_MAX, SMALL_FILE_BYTES_MAX,
};
use crate::os::errors::{is_access_denied, os_error};
use crate::os::{bounded, threads};

use self::writer::{Job, Writer};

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

#[cfg(all(test, unix))]
mod crashes;
#[cfg(all(test, unix))]
mod disk_errors;

#[cfg(test)]
mod tests {
    use super::*;
    use mio::{Events, Poll, Token};
    use std::thread;

    impl Files {
        /// Blocks the disk until the returned value is dropped.
        pub(crate) fn hang(&self) -> SyncSender<()> {
            let (end, ended) = sync_channel(0);
            let (stopped, stops) = sync_channel(0);
            let writer = Arc::clone(&self.writer);
            thread::spawn(move || {
                let _disk = writer.lock().expect("no panic");
                stopped.send(()).expect("somebody waits");
                let _: Result<(), _> = ended.recv();
            });
            stops.recv().expect("it stops");
            end
        }
    }

    struct Loop {
        poll: Poll,
        files: Files,
    }

    fn open(options: FileOptions) -> Result<(Loop, Option<Content>), String> {
        let poll = Poll::new().expect("a poll");
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).expect("a waker"));
        let (files, found) = Files::open(options, waker).map_err(|error| error.to_string())?;
        Ok((Loop { poll, files }, found))
    }

    impl Loop {
        fn next(&mut self) -> Persisted {
            let mut events = Events::with_capacity(1);
            loop {
                match self.files.take() {
                    Some(result) => return result,
                    None => villein_testing::wait_for_events(&mut self.poll, &mut events),
                }
            }
        }
    }

    fn lines(text: &str, replace: bool) -> Persist {
        Persist::Snapshot {
            lines: text.as_bytes().into(),
            replace,
        }
    }

    fn tags_file(path: &Path) -> FileOptions {
        let encode = |tags: &Tags| Ok(tags.keys().flatten().copied().collect());
        FileOptions {
            tags: Some(KeptFile {
                path: path.into(),
                encode,
            }),
            ..FileOptions::default()
        }
    }

    #[test]
    fn a_snapshot_is_appended_to_and_replaced_in_the_order_asked_for() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("snapshot");
        let options = FileOptions {
            snapshot: Some(path.clone()),
            ..FileOptions::default()
        };
        let (mut one, found) = open(options.clone()).expect("opens");
        assert_eq!((found, path.exists()), (None, true));
        let records = [
            lines("a\n", false),
            lines("b\n", false),
            lines("leave\n", true),
            lines("d\n", false),
        ];
        for (id, record) in (0..).map(PersistId).zip(records) {
            one.files.keep(id, record).expect("is taken");
        }
        assert_eq!(
            [(); 4].map(|()| one.next()),
            [0, 1, 2, 3].map(|id| (PersistId(id), Ok(())))
        );
        assert!(
            one.files.worker.is_none(),
            "the thread has nothing left to do"
        );
        one.files
            .keep(PersistId(4), lines("e\n", false))
            .expect("is taken");
        assert_eq!(one.next(), (PersistId(4), Ok(())));
        let (_, found) = open(options).expect("opens");
        assert_eq!(found.as_deref(), Some(&b"leave\nd\ne\n"[..]));
    }

    #[test]
    fn a_snapshot_that_cannot_be_opened_is_named() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("no").join("snapshot");
        let refusal = open(FileOptions {
            snapshot: Some(path.clone()),
            ..FileOptions::default()
        })
        .err();
        let wanted = "Failed to setup snapshot: failed to open snapshot: open";
        assert_eq!(
            refusal,
            Some(format!(
                "{wanted} {}: no such file or directory",
                path.display()
            ))
        );
    }

    #[test]
    fn what_has_no_file_is_refused_at_once() {
        let (mut one, _) = open(FileOptions::default()).expect("opens");
        for record in [
            Persist::Tags(Tags::new()),
            Persist::Keyring(Vec::new()),
            lines("a\n", false),
        ] {
            let error = one
                .files
                .keep(PersistId(0), record)
                .expect_err("is refused");
            assert_eq!(error.to_string(), "the agent has no file to keep it in");
        }
    }

    #[test]
    fn a_file_that_cannot_be_written_says_so_in_its_answer() {
        let directory = tempfile::tempdir().expect("a directory");
        let tags = Tags::from([(b"a".to_vec(), b"1".to_vec())]);
        let path = directory.path().join("tags");
        let (mut one, _) = open(tags_file(&path)).expect("opens");
        one.files
            .keep(PersistId(7), Persist::Tags(tags.clone()))
            .expect("is taken");
        assert_eq!(one.next(), (PersistId(7), Ok(())));
        assert_eq!(std::fs::read(&path).expect("is there"), b"a");
        let (mut one, _) =
            open(tags_file(&directory.path().join("no").join("tags"))).expect("opens");
        one.files
            .keep(PersistId(8), Persist::Tags(tags))
            .expect("is taken");
        let (id, result) = one.next();
        let error = result.expect_err("is not written").to_string();
        assert!(
            error.starts_with("Failed to write tags file: open ") && id == PersistId(8),
            "{error}"
        );
    }

    #[test]
    fn records_that_wait_for_the_disk_are_bounded() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("snapshot");
        let (mut one, _) = open(FileOptions {
            snapshot: Some(path.clone()),
            ..FileOptions::default()
        })
        .expect("opens");
        let writer = Arc::clone(&one.files.writer);
        // Holding the lock blocks the disk.
        let disk = writer.lock().expect("no panic");
        for id in 0..RECORDS_WAITING_MAX as u64 {
            assert_eq!(one.files.keep(PersistId(id), lines("a\n", false)), Ok(()));
        }
        let bytes = 2 * RECORDS_WAITING_MAX;
        let refusal =
            format!("{RECORDS_WAITING_MAX} other records of {bytes} bytes wait for the disk");
        assert_eq!(
            one.files.keep(PersistId(9_999), lines("b\n", false)),
            Err(PersistError(refusal))
        );
        drop(disk);
        for id in 0..RECORDS_WAITING_MAX as u64 {
            assert_eq!(one.next(), (PersistId(id), Ok(())));
        }
        assert_eq!(
            one.files.keep(PersistId(9_999), lines("c\n", false)),
            Ok(())
        );
        assert_eq!(one.next(), (PersistId(9_999), Ok(())));
        assert!(std::fs::read(&path).expect("is there").ends_with(b"a\nc\n"));
    }

    #[test]
    fn records_that_wait_for_the_disk_are_bounded_in_bytes_too() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("snapshot");
        let (mut one, _) = open(FileOptions {
            snapshot: Some(path),
            ..FileOptions::default()
        })
        .expect("opens");
        let writer = Arc::clone(&one.files.writer);
        let disk = writer.lock().expect("no panic");
        let mut keep = |bytes| {
            let record = Persist::Snapshot {
                lines: vec![b'\n'; bytes].into(),
                replace: true,
            };
            one.files.keep(PersistId(0), record)
        };
        assert_eq!(keep(RECORDS_WAITING_BYTES_MAX - 1), Ok(()));
        assert_eq!(keep(1), Ok(()), "the limit is not reached before");
        let refusal =
            format!("2 other records of {RECORDS_WAITING_BYTES_MAX} bytes wait for the disk");
        assert_eq!(keep(0), Err(PersistError(refusal)));
        drop(disk);
        assert_eq!([(); 2].map(|()| one.next().1), [Ok(()), Ok(())]);
        assert_eq!(one.files.keep(PersistId(0), lines("a\n", true)), Ok(()));
    }

    #[test]
    fn what_is_appended_at_once_is_bounded() {
        let (jobs, queued) = sync_channel(8);
        for (id, text) in [(1, "a"), (2, "b"), (3, "c")] {
            jobs.send((PersistId(id), Job::Append(text.as_bytes().into())))
                .expect("there is room");
        }
        let (mut ids, mut lines) = (vec![PersistId(0)], vec![b'x'; APPENDED_BYTES_MAX - 2]);
        assert!(merge_appends(&queued, &mut ids, &mut lines).is_none());
        assert_eq!(
            (ids.len(), lines.len()),
            (3, APPENDED_BYTES_MAX),
            "the limit is reached"
        );
        let (mut ids, mut lines) = (vec![PersistId(0)], vec![b'x'; APPENDED_BYTES_MAX]);
        assert!(merge_appends(&queued, &mut ids, &mut lines).is_none());
        assert_eq!(
            (ids.len(), queued.try_iter().count()),
            (1, 1),
            "the next record is not taken"
        );
    }

    #[test]
    fn at_shutdown_all_records_that_wait_for_the_disk_have_one_deadline() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("snapshot");
        let options = FileOptions {
            snapshot: Some(path.clone()),
            ..FileOptions::default()
        };
        let (mut one, _) = open(options).expect("opens");
        let disk = one.files.hang();
        for id in 0..3 {
            one.files
                .keep(PersistId(id), lines("a\n", false))
                .expect("is taken");
        }
        assert_eq!(one.files.finish(|| Duration::ZERO), 3, "the time is over");
        drop(disk);
        assert_eq!(one.files.finish(|| Duration::from_secs(10)), 0);
        assert_eq!(std::fs::read(&path).expect("is there"), b"a\na\na\n");
    }
}
