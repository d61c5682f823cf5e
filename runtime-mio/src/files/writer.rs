//! Writes records to a disk: appends to the snapshot or replaces a file.
//!
//! The loop converts each record of the core into a [`Job`], and the writing thread performs it with a
//! [`Writer`]. The disk is a type parameter, so that tests can cut its power after any operation.

use std::fmt;
use std::path::{Path, PathBuf};

use villein_core::internal::phrases::Unwritten;
use villein_core::{Persist, PersistError};

use crate::files::durable::{
    AppendFile, Disk, DurableError, PRIVATE, SHARED, replace, replace_secret,
};
use crate::files::{FileOptions, KeptFile};
use crate::os::shortage::Shortage;

/// A write request.
pub(super) enum Job {
    /// Append records to the snapshot.
    Append(Vec<u8>),
    /// Replace the whole snapshot.
    Compact(Box<[u8]>),
    /// Replace a small file: its purpose, path and content.
    Replace(Purpose, PathBuf, Vec<u8>),
}

/// What a small file is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Keyring,
    Tags,
}

impl Purpose {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Keyring => "keyring",
            Self::Tags => "tags",
        }
    }

    /// Words the reason why the file could not be written, for logs and responses.
    pub(super) fn error(self, reason: impl fmt::Display) -> PersistError {
        PersistError(format!("{}: {reason}", Unwritten(self.name())))
    }
}

impl Job {
    /// Returns the number of content bytes.
    pub(super) const fn bytes(&self) -> usize {
        match self {
            Self::Append(lines) => lines.len(),
            Self::Compact(lines) => lines.len(),
            Self::Replace(_, _, content) => content.len(),
        }
    }

    pub(super) const fn is_for_snapshot(&self) -> bool {
        matches!(self, Self::Append(_) | Self::Compact(_))
    }

    /// Converts a record into a job.
    ///
    /// # Errors
    /// Returns an error if the record has no file or the file cannot hold it.
    pub(super) fn of(record: Persist, files: &FileOptions) -> Result<Self, PersistError> {
        let no_file = || PersistError("the agent has no file to keep it in".to_owned());
        match record {
            Persist::Incarnation(_) => Err(no_file()),
            Persist::Snapshot { .. } if files.snapshot.is_none() => Err(no_file()),
            Persist::Snapshot { lines, replace } if replace => Ok(Self::Compact(lines)),
            Persist::Snapshot { lines, .. } => Ok(Self::Append(lines.into())),
            Persist::Keyring(keys) => files
                .keyring
                .as_ref()
                .ok_or_else(no_file)?
                .job(Purpose::Keyring, &keys),
            Persist::Tags(tags) => files
                .tags
                .as_ref()
                .ok_or_else(no_file)?
                .job(Purpose::Tags, &tags),
        }
    }
}

impl<T: ?Sized> KeptFile<T> {
    /// Returns the job that replaces the content of this file. Errors name the file by `purpose`.
    fn job(&self, purpose: Purpose, content: &T) -> Result<Job, PersistError> {
        let bytes = (self.encode)(content).map_err(PersistError)?;
        Ok(Job::Replace(purpose, self.path.clone(), bytes))
    }
}

/// Performs jobs on a disk.
pub(super) struct Writer<D: Disk> {
    disk: D,
    snapshot: Option<Snapshot<D>>,
}

impl<D: Disk + Clone> Writer<D> {
    /// Opens the snapshot for appending, if one is configured. Creates it if it does not exist.
    ///
    /// # Errors
    /// Returns the step that failed.
    pub(super) fn open(disk: D, snapshot: Option<&Path>) -> Result<Self, DurableError> {
        let snapshot = match snapshot {
            Some(path) => Some(Snapshot {
                path: path.to_owned(),
                file: Some(AppendFile::open(disk.clone(), path, SHARED)?),
                is_incomplete: false,
                shortage: None,
            }),
            None => None,
        };
        Ok(Self { disk, snapshot })
    }

    /// Performs a job. The data is on the disk when this returns.
    ///
    /// # Errors
    /// Returns the step that failed, worded for logs and responses.
    pub(super) fn write(&mut self, job: &Job) -> Result<(), PersistError> {
        match (job, &mut self.snapshot) {
            (Job::Append(lines), Some(snapshot)) => {
                snapshot.append(&self.disk, |file| file.append(lines))
            }
            (Job::Compact(lines), Some(snapshot)) => snapshot.compact(&mut self.disk, lines),
            (Job::Append(_) | Job::Compact(_), None) => Ok(()),
            (Job::Replace(purpose, path, content), _) => {
                let replaced = match purpose {
                    Purpose::Keyring => replace_secret(&mut self.disk, path, content),
                    Purpose::Tags => replace(&mut self.disk, path, content, PRIVATE),
                };
                replaced.map_err(|error| purpose.error(error))
            }
        }
    }

    /// Appends to the snapshot. The next append of [`Self::write`] syncs these lines too.
    pub(super) fn append_unsynced(&mut self, lines: &[u8]) -> Result<(), PersistError> {
        match &mut self.snapshot {
            Some(snapshot) => snapshot.append(&self.disk, |file| file.append_unsynced(lines)),
            None => Ok(()),
        }
    }

    /// Returns the shortage that keeps the snapshot from being written, if that is the cause.
    pub(super) fn shortage(&self) -> Option<Shortage> {
        self.snapshot.as_ref()?.shortage.clone()
    }
}

/// The snapshot file.
struct Snapshot<D: Disk> {
    path: PathBuf,
    /// `None` if the file must be opened again.
    file: Option<AppendFile<D>>,
    /// `true` if records are missing, and the file may end with part of one. Nothing is appended
    /// then, because it could merge with that part. The core soon replaces the whole file.
    is_incomplete: bool,
    /// Set if that is the fault of the host's other resources, and not of its disk.
    shortage: Option<Shortage>,
}

impl<D: Disk + Clone> Snapshot<D> {
    fn append(
        &mut self,
        disk: &D,
        write: impl FnOnce(&mut AppendFile<D>) -> Result<(), DurableError>,
    ) -> Result<(), PersistError> {
        if self.is_incomplete {
            return Err(PersistError(format!(
                "an earlier write to {} failed, and the file has not been replaced yet",
                self.path.display()
            )));
        }
        let appended = self.opened(disk).and_then(write);
        self.conclude(appended)
    }

    /// Records the result of a write.
    fn conclude(&mut self, result: Result<(), DurableError>) -> Result<(), PersistError> {
        let error = result.as_ref().err();
        self.is_incomplete = error.is_some();
        self.shortage = error.and_then(|error| Shortage::of(&error.source));
        result.map_err(|error| PersistError(error.to_string()))
    }

    fn opened(&mut self, disk: &D) -> Result<&mut AppendFile<D>, DurableError> {
        match &mut self.file {
            Some(file) => Ok(file),
            none => Ok(none.insert(AppendFile::open(disk.clone(), &self.path, SHARED)?)),
        }
    }

    fn compact(&mut self, disk: &mut D, lines: &[u8]) -> Result<(), PersistError> {
        // Even a failed replacement may have changed which file has this name, so it must be opened
        // again.
        self.file = None;
        let replaced = replace(disk, &self.path, lines, SHARED);
        self.conclude(replaced)
    }
}
