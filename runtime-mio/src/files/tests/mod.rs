//! The agent's files on the host's disk, and on one that fails or loses power.

#[cfg(unix)]
mod crashes;
#[cfg(unix)]
mod disk_errors;

use super::writer::Purpose;
use super::*;
use crate::limits::{RECORDS_WAITING_BYTES_MAX, RECORDS_WAITING_MAX};
use mio::{Events, Poll, Token};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

impl Files {
    /// Blocks the disk until the returned value is dropped.
    pub(crate) fn hang(&self) -> SyncSender<()> {
        let (end, ended) = sync_channel(0);
        let (stopped, stops) = sync_channel(0);
        let writer = Arc::clone(&self.store);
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

/// The agent starts with the tag `start`.
fn open(options: FileOptions) -> Result<(Loop, Option<Content>), String> {
    let poll = Poll::new().expect("a poll");
    let waker = Arc::new(Waker::new(poll.registry(), Token(0)).expect("a waker"));
    let tags = Tags::from([("start".into(), Vec::new())]);
    let (files, found) =
        Files::open(options, &[], &tags, waker).map_err(|error| error.to_string())?;
    Ok((Loop { poll, files }, found))
}

fn with_snapshot(path: &Path) -> Loop {
    let options = FileOptions {
        snapshot: Some(path.to_owned()),
        ..FileOptions::default()
    };
    open(options).expect("opens").0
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
            normalize: |text| Some(text.trim_ascii().into()),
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
        lines("clock: 1\n", false),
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
        .keep(PersistId(4), lines("clock: 2\n", false))
        .expect("is taken");
    assert_eq!(one.next(), (PersistId(4), Ok(())));
    let (_, found) = open(options).expect("opens");
    assert_eq!(found.as_deref(), Some(&b"leave\nclock: 1\nclock: 2\n"[..]));
}

/// Stores one tag, whose key becomes the content of a [`tags_file`].
fn write_tag(one: &mut Loop, key: &str) -> Result<(), PersistError> {
    let tags = Tags::from([(key.into(), Vec::new())]);
    one.files.keep(PersistId(0), Persist::Tags(tags))?;
    one.next().1
}

#[test]
fn each_edit_is_copied_once_before_it_is_overwritten() {
    let folder = villein_testing::Folder::new();
    let path = folder.write("tags", "start");
    let mut one = open(tags_file(Path::new(&path))).expect("opens").0;
    let files = || std::fs::read_dir(folder.path("")).expect("exists").count();
    write_tag(&mut one, "one").expect("written");
    folder.write("tags", "  one\n");
    write_tag(&mut one, "two").expect("written");
    assert_eq!((files(), one.files.warnings.len()), (1, 0));

    for edit in ["edit", "other edit", "edit", "three"] {
        folder.write("tags", edit);
        write_tag(&mut one, "three").expect("written");
    }
    let contents = ["tags", "tags.edited-1", "tags.edited-2"].map(|name| folder.read(name));
    assert_eq!(contents, ["three", "edit", "other edit"]);
    assert_eq!((files(), one.files.warnings.len()), (3, 3));
    assert!(one.files.warnings[2].ends_with("tags.edited-1"));
}

#[test]
fn an_edit_during_the_start_is_copied() {
    let folder = villein_testing::Folder::new();
    let path = folder.write("tags", "edit");
    let mut one = open(tags_file(Path::new(&path))).expect("opens").0;
    write_tag(&mut one, "one").expect("written");
    assert_eq!(folder.read("tags.edited-1"), "edit");
}

#[test]
fn a_failed_write_is_no_edit_even_if_the_file_was_then_unreadable() {
    for left_behind in ["start", "refused"] {
        let folder = villein_testing::Folder::new();
        let path = folder.write("tags", "start");
        let path = Path::new(&path);
        let tags = Tags::from([("start".into(), Vec::new())]);
        let mut guard = EditGuard::new(&tags_file(path), &[], &tags);
        let mut warnings = Vec::new();
        let fail = || {
            folder.write("tags", &"x".repeat(SMALL_FILE_BYTES_MAX + 1));
            Err(PersistError("no descriptor".into()))
        };
        let refused = guard.overwrite((Purpose::Tags, path, b"refused"), &mut warnings, fail);
        assert!(refused.is_err());

        folder.write("tags", left_behind);
        let next = guard.overwrite((Purpose::Tags, path, b"next"), &mut warnings, || Ok(()));
        assert_eq!((next, warnings), (Ok(()), Vec::new()));
    }
}

#[test]
fn an_edit_that_cannot_be_copied_is_not_overwritten() {
    let folder = villein_testing::Folder::new();
    let path = folder.write("tags", "start");
    let mut one = open(tags_file(Path::new(&path))).expect("opens").0;
    folder.write("tags", "edit");
    std::fs::create_dir(folder.path("tags.edited-1.new")).expect("created");
    for _ in 0..2 {
        let PersistError(error) = write_tag(&mut one, "one").expect_err("no copy");
        assert!(error.contains("has been edited"), "{error}");
    }
    assert_eq!(folder.read("tags"), "edit");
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
    let (mut one, _) = open(tags_file(&directory.path().join("no").join("tags"))).expect("opens");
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
    let mut one = with_snapshot(&path);
    let writer = Arc::clone(&one.files.store);
    // Holding the lock blocks the disk.
    let disk = writer.lock().expect("no panic");
    for id in 0..RECORDS_WAITING_MAX as u64 {
        assert_eq!(one.files.keep(PersistId(id), lines("a\n", false)), Ok(()));
    }
    let bytes = 2 * RECORDS_WAITING_MAX;
    let refusal = format!("{RECORDS_WAITING_MAX} other records of {bytes} bytes wait for the disk");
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
    let mut one = with_snapshot(&path);
    let writer = Arc::clone(&one.files.store);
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
    let refusal = format!("2 other records of {RECORDS_WAITING_BYTES_MAX} bytes wait for the disk");
    assert_eq!(keep(0), Err(PersistError(refusal)));
    drop(disk);
    assert_eq!([(); 2].map(|()| one.next().1), [Ok(()), Ok(())]);
    assert_eq!(one.files.keep(PersistId(0), lines("a\n", true)), Ok(()));
}

#[test]
fn a_record_is_written_at_once_even_if_its_sync_waits() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("snapshot");
    let mut one = with_snapshot(&path);
    let keep_unsynced = |one: &mut Loop, now| {
        let kept = one
            .files
            .keep_unsynced(PersistId(0), lines("a\n", false), now);
        assert_eq!((kept, one.next().1), (Ok(()), Ok(())));
        one.files.deadline()
    };
    let due = Time::ZERO + SYNC_DELAY_MAX;
    assert_eq!(keep_unsynced(&mut one, Time::ZERO), Some(due));
    assert_eq!(std::fs::read(&path).expect("is there"), b"a\n");
    let later = Time::from_millis(30_000);
    assert_eq!(
        keep_unsynced(&mut one, later),
        Some(due),
        "the oldest counts"
    );
    one.files.poll(later);
    assert!(one.files.worker.is_none());
    one.files.poll(due);
    assert!(one.files.worker.is_some() && one.files.deadline().is_none());

    assert!(keep_unsynced(&mut one, due).is_some());
    one.files.sync_now();
    assert_eq!(keep_unsynced(&mut one, due), None);
    one.files.poll(due);
    assert!(keep_unsynced(&mut one, due).is_some());
    assert_eq!(one.files.finish(|| Duration::from_secs(10)), 0);
    assert_eq!(one.files.deadline(), None);
}

#[test]
fn at_shutdown_all_records_that_wait_for_the_disk_have_one_deadline() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("snapshot");
    let mut one = with_snapshot(&path);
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
