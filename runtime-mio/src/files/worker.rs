//! The thread that writes records, and the loop's end of it.
//!
//! Tasks are performed and answered in their order. Appends that wait together become one write, which is
//! synced if any of them has to be.

use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mio::Waker;
use villein_core::{PersistError, PersistId};

use super::edited::EditGuard;
use super::writer::{Job, Writer};
use crate::files::durable::RealDisk;
use crate::limits::{APPENDED_BYTES_MAX, RECORDS_WAITING_BYTES_MAX, RECORDS_WAITING_MAX};
use crate::os::shortage::Shortage;
use crate::os::threads;

/// Stack size of the writing thread.
const STACK_BYTES: usize = 128 << 10;

/// What outlives each thread.
pub(super) struct Store {
    pub(super) writer: Writer<RealDisk>,
    pub(super) guard: EditGuard,
}

/// A job for the thread.
pub(super) struct Task {
    /// `None` for a sync that belongs to no record.
    id: Option<PersistId>,
    pub(super) job: Job,
    /// Only an append can do without a sync.
    pub(super) is_synced: bool,
}

impl Task {
    pub(super) const fn synced(id: Option<PersistId>, job: Job) -> Self {
        Self {
            id,
            job,
            is_synced: true,
        }
    }

    pub(super) const fn unsynced(id: PersistId, job: Job) -> Self {
        Self {
            id: Some(id),
            job,
            is_synced: false,
        }
    }

    /// Returns a task that syncs what has been appended to the snapshot.
    pub(super) const fn sync() -> Self {
        Self::synced(None, Job::Append(Vec::new()))
    }
}

/// The result of a task.
pub(super) struct Done {
    pub(super) id: Option<PersistId>,
    pub(super) result: Result<(), PersistError>,
    /// The cause, if the snapshot could not be written for lack of something else than a disk.
    pub(super) shortage: Option<Shortage>,
    /// Lines for the log.
    pub(super) warnings: Vec<String>,
}

/// The loop's end of the writing thread. Dropping it ends the thread.
pub(super) struct Worker {
    tasks: SyncSender<Task>,
    results: Receiver<Done>,
    /// Bytes of each pending record, in the order in which results arrive.
    waiting: VecDeque<usize>,
    waiting_bytes: usize,
}

impl Worker {
    pub(super) fn start(store: Arc<Mutex<Store>>, waker: &Arc<Waker>) -> io::Result<Self> {
        let (tasks, queued) = sync_channel(RECORDS_WAITING_MAX);
        let (answers, results) = sync_channel(RECORDS_WAITING_MAX);
        let waker = Arc::clone(waker);
        threads::spawn("files", STACK_BYTES, move || {
            perform_tasks(&store, &queued, &answers, &waker)
        })?;
        Ok(Self {
            tasks,
            results,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
        })
    }

    /// Queues a task, unless too many wait.
    pub(super) fn send(&mut self, task: Task) -> Result<(), PersistError> {
        let (records, bytes) = (self.waiting.len(), self.waiting_bytes);
        if records >= RECORDS_WAITING_MAX || bytes >= RECORDS_WAITING_BYTES_MAX {
            return Err(PersistError(format!(
                "{records} other records of {bytes} bytes wait for the disk"
            )));
        }
        let bytes = task.job.bytes();
        self.tasks
            .try_send(task)
            .map_err(|_| PersistError("the thread that writes has ended".to_owned()))?;
        self.waiting.push_back(bytes);
        self.waiting_bytes += bytes;
        Ok(())
    }

    /// Returns the next result, if one is ready.
    pub(super) fn try_take(&mut self) -> Option<Done> {
        let done = self.results.try_recv().ok()?;
        self.count_result();
        Some(done)
    }

    /// Waits until all tasks are done or no time remains. Returns the number of those that are left.
    #[expect(clippy::disallowed_methods, reason = "runs only at the end")]
    pub(super) fn finish(&mut self, remaining: impl Fn() -> Duration) -> usize {
        while !self.is_idle() && self.results.recv_timeout(remaining()).is_ok() {
            self.count_result();
        }
        self.waiting.len()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    fn count_result(&mut self) {
        self.waiting_bytes -= self.waiting.pop_front().unwrap_or_default();
    }
}

/// Performs the queued tasks until the [`Worker`] is dropped.
#[expect(clippy::disallowed_methods, reason = "runs in the thread that writes")]
fn perform_tasks(
    store: &Mutex<Store>,
    queued: &Receiver<Task>,
    answers: &SyncSender<Done>,
    waker: &Waker,
) {
    let mut next = queued.recv().ok();
    while let Some(mut task) = next.take() {
        let mut ids = vec![task.id];
        next = merge_appends(queued, &mut ids, &mut task);
        let mut store = store.lock().unwrap_or_else(PoisonError::into_inner);
        let Store { writer, guard } = &mut *store;
        let mut warnings = Vec::new();
        let result = match &task.job {
            Job::Append(lines) if !task.is_synced => writer.append_unsynced(lines),
            job @ Job::Replace(purpose, path, content) => {
                guard.overwrite((*purpose, path, content), &mut warnings, || {
                    writer.write(job)
                })
            }
            job => writer.write(job),
        };
        let shortage = writer.shortage().filter(|_| task.job.is_for_snapshot());
        drop(store);
        for id in ids {
            let (result, shortage) = (result.clone(), shortage.clone());
            if answers
                .send(Done {
                    id,
                    result,
                    shortage,
                    warnings: std::mem::take(&mut warnings),
                })
                .is_err()
            {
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

/// If `task` is an append, merges the queued appends into it. Returns the first task of another kind.
fn merge_appends(
    queued: &Receiver<Task>,
    ids: &mut Vec<Option<PersistId>>,
    task: &mut Task,
) -> Option<Task> {
    let Job::Append(lines) = &mut task.job else {
        return None;
    };
    while lines.len() < APPENDED_BYTES_MAX {
        let other = queued.try_recv().ok()?;
        let Job::Append(more) = &other.job else {
            return Some(other);
        };
        ids.push(other.id);
        lines.extend(more);
        task.is_synced |= other.is_synced;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unsynced(bytes: usize) -> Task {
        Task::unsynced(PersistId(0), Job::Append(vec![b'x'; bytes]))
    }

    #[test]
    fn what_is_appended_at_once_is_bounded() {
        let (tasks, queued) = sync_channel(8);
        for _ in 0..3 {
            tasks.send(unsynced(1)).expect("there is room");
        }
        let (mut ids, mut task) = (Vec::new(), unsynced(APPENDED_BYTES_MAX - 2));
        assert!(merge_appends(&queued, &mut ids, &mut task).is_none());
        assert_eq!((ids.len(), task.job.bytes()), (2, APPENDED_BYTES_MAX));
        assert_eq!(queued.try_iter().count(), 1, "the next record is not taken");
    }

    #[test]
    fn merged_appends_are_synced_if_one_of_them_has_to_be() {
        let (tasks, queued) = sync_channel(8);
        let mut task = unsynced(1);
        tasks.send(unsynced(1)).expect("there is room");
        merge_appends(&queued, &mut Vec::new(), &mut task);
        assert!(!task.is_synced);
        for other in [Task::sync(), unsynced(1)] {
            tasks.send(other).expect("there is room");
        }
        merge_appends(&queued, &mut Vec::new(), &mut task);
        assert!(task.is_synced && task.job.bytes() == 3);
    }
}
