//! Tests with errors at every operation, and with the host's own files. `files/tests/crashes.rs` cuts the
//! power.

mod links;
#[cfg(target_os = "linux")]
mod owners;
pub(crate) mod simulated;

use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;

use rustix::io::Errno;
use villein_core::internal::snapshot::{Line, parse};

use self::simulated::{DIRECTORY, Loss, SimulatedDisk, Trouble};
use super::{AppendFile, Disk, Operation, PRIVATE, RealDisk, SHARED, replace};

const TAGS: &str = "/d/tags.json";
const KEYRING: &str = "/d/keyring.json";
const SNAPSHOT: &str = "/d/snapshot";

/// The mode that a new file inherits from one with mode 640. The group bits may be the mask of an
/// access list, which the portable code cannot copy.
const KEPT_OF_640: u32 = if cfg!(any(target_os = "freebsd", feature = "posix")) {
    0o600
} else {
    0o640
};

/// Returns some records that depend on `draw`.
fn lines(draw: u64) -> Vec<u8> {
    (0..=draw % 4)
        .map(|line| {
            format!(
                "alive: n{line} 127.0.0.1:{}\nclock: {draw}\n",
                draw % 60_000 + line
            )
        })
        .collect::<String>()
        .into()
}

const ERRORS: [Errno; 4] = [Errno::NOSPC, Errno::IO, Errno::ROFS, Errno::ACCESS];

#[test]
fn a_replacement_that_fails_says_where_and_leaves_the_old_content() {
    for errno in ERRORS {
        let mut operations = vec![];
        for stale in [false, true] {
            for at in 0.. {
                let mut disk = SimulatedDisk::new(1, Trouble::None);
                replace(&mut disk, Path::new(TAGS), b"the old content", PRIVATE)
                    .expect("no trouble");
                if stale {
                    disk.create(Path::new("/d/tags.json.new"), PRIVATE)
                        .expect("no trouble");
                }
                disk.expect(Trouble::Between(at, at + 1, errno.raw_os_error()));
                let Err(error) = replace(&mut disk, Path::new(TAGS), b"the new content", PRIVATE)
                else {
                    assert!(
                        disk.operations() <= at,
                        "operation {at} failed and nobody said so"
                    );
                    assert_eq!(disk.read(TAGS), Some(b"the new content".to_vec()));
                    break;
                };
                let told = error.to_string();
                let named = ["/d/tags.json", "/d/tags.json.new", "/d"]
                    .map(Path::new)
                    .contains(&error.path.as_path());
                assert!(
                    named && told.starts_with(&format!("{} /d", error.operation.name())),
                    "{told}"
                );
                assert_eq!(
                    error.source.raw_os_error(),
                    Some(errno.raw_os_error()),
                    "{told}"
                );
                let stands = disk.read(TAGS);
                if error.operation == Operation::SyncDirectory {
                    assert_eq!(stands, Some(b"the new content".to_vec()), "{told}");
                } else {
                    assert_eq!(stands, Some(b"the old content".to_vec()), "{told}");
                }
                let in_the_way = matches!(
                    error.operation,
                    Operation::ReadLink | Operation::Stat | Operation::Open | Operation::Remove
                );
                assert!(
                    disk.names().len() == 1 || stale && in_the_way,
                    "{told}: {:?}",
                    disk.names()
                );
                if !operations.contains(&error.operation) {
                    operations.push(error.operation);
                }
                replace(&mut disk, Path::new(TAGS), b"a later one", PRIVATE)
                    .expect("the trouble is over");
                assert_eq!(
                    (disk.read(TAGS), disk.names().len()),
                    (Some(b"a later one".to_vec()), 1),
                    "{told}"
                );
            }
        }
        assert_eq!(operations.len(), 9, "{operations:?}");
    }
}

#[test]
fn a_file_that_cannot_be_renamed_over_is_written_where_it_is() {
    let failures = |errno: Errno| {
        let mut operations = vec![];
        for at in 0.. {
            let mut disk = SimulatedDisk::new(1, Trouble::None);
            replace(
                &mut disk,
                Path::new(TAGS),
                b"the old and longer content",
                PRIVATE,
            )
            .expect("no trouble");
            disk.expect(Trouble::Between(at, at + 1, errno.raw_os_error()));
            let result = replace(&mut disk, Path::new(TAGS), b"the new content", PRIVATE);
            if disk.operations() <= at {
                break;
            }
            match result {
                Ok(()) => {
                    assert_eq!(
                        (disk.read(TAGS), disk.names().len()),
                        (Some(b"the new content".to_vec()), 1)
                    );
                    assert_eq!(
                        disk.after_power_cut(Loss::All).read(TAGS),
                        Some(b"the new content".to_vec())
                    );
                }
                Err(error) => operations.push(error.operation),
            }
        }
        operations
    };
    let ordinary = failures(Errno::IO);
    assert!(ordinary.contains(&Operation::Rename), "{ordinary:?}");
    // If the directory accepts other files, a later replacement may succeed, so the file is not
    // overwritten in place.
    assert_eq!(
        (failures(Errno::ACCESS), failures(Errno::ROFS)),
        (ordinary.clone(), ordinary.clone())
    );
    let rest: Vec<Operation> = ordinary
        .into_iter()
        .filter(|operation| *operation != Operation::Rename)
        .collect();
    assert_eq!(
        (failures(Errno::BUSY), failures(Errno::PERM)),
        (rest.clone(), rest)
    );
}

#[test]
fn a_disk_that_keeps_failing_never_mixes_old_and_new() {
    for errno in ERRORS {
        for step in 1..40 {
            let mut disk = SimulatedDisk::new(u64::from(step), Trouble::None);
            replace(&mut disk, Path::new(KEYRING), b"old", PRIVATE).expect("no trouble");
            disk.expect(Trouble::Every(step, errno.raw_os_error()));
            let mut stands = b"old".to_vec();
            for attempt in 0..6 {
                let new = format!("the content of attempt {attempt}").into_bytes();
                let result = replace(&mut disk, Path::new(KEYRING), &new, PRIVATE);
                let found = disk.read(KEYRING).expect("never nothing");
                match result {
                    Ok(()) => assert_eq!(found, new),
                    Err(error) if error.operation == Operation::SyncDirectory => {
                        assert_eq!(found, new)
                    }
                    Err(_) => assert_eq!(found, stands),
                }
                stands = found;
            }
        }
    }
}

#[test]
fn records_that_could_not_be_appended_leave_no_half_line() {
    for errno in ERRORS {
        for step in 2..30 {
            let disk = SimulatedDisk::new(u64::from(step), Trouble::None);
            let mut log =
                AppendFile::open(disk.clone(), Path::new(SNAPSHOT), SHARED).expect("no trouble");
            disk.expect(Trouble::Every(step, errno.raw_os_error()));
            let mut kept = vec![];
            for number in 0..30 {
                let added = lines(number);
                match log.append(&added) {
                    Ok(()) => {
                        kept.extend_from_slice(&added);
                        assert_eq!(
                            disk.read(SNAPSHOT).as_ref(),
                            Some(&kept),
                            "what failed before was cut off"
                        );
                        assert_eq!(
                            disk.after_power_cut(Loss::All).read(SNAPSHOT).as_ref(),
                            Some(&kept)
                        );
                    }
                    Err(error) => {
                        assert!(error.path.starts_with("/d"), "{error}");
                        assert!(
                            disk.read(SNAPSHOT).expect("there").starts_with(&kept),
                            "{error}"
                        );
                    }
                }
                assert_eq!(log.len, kept.len() as u64);
            }
            disk.expect(Trouble::None);
            log.append(b"leave\n").expect("the trouble is over");
            kept.extend_from_slice(b"leave\n");
            assert_eq!(disk.read(SNAPSHOT), Some(kept));
        }
    }
}

#[test]
fn a_sync_that_failed_cannot_be_made_up_for_by_the_next() {
    // The simulated disk must behave like Linux: after a failed sync, a second sync reports success
    // without writing the data.
    let mut disk = SimulatedDisk::new(1, Trouble::None);
    let mut file = disk
        .create(Path::new(SNAPSHOT), SHARED)
        .expect("no trouble");
    while disk.read(SNAPSHOT).expect("there").len() < 9 {
        let from = disk.read(SNAPSHOT).expect("there").len();
        disk.write(&mut file, &b"clock: 1\n"[from..])
            .expect("no trouble");
    }
    disk.expect(Trouble::Between(0, 1, Errno::IO.raw_os_error()));
    disk.sync(&mut file).expect_err("trouble");
    disk.sync(&mut file).expect("the trouble is over");
    disk.sync_directory(Path::new(DIRECTORY))
        .expect("the trouble is over");
    assert_eq!(disk.read(SNAPSHOT).as_deref(), Some(&b"clock: 1\n"[..]));
    assert_eq!(
        disk.after_power_cut(Loss::All).read(SNAPSHOT),
        Some(vec![0; 9])
    );
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("there").permissions().mode() & 0o7777
}

#[test]
fn a_new_file_gets_the_mode_asked_for_and_an_old_one_keeps_its_own() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("tags.json");
    replace(&mut RealDisk, &path, b"one", PRIVATE).expect("written");
    assert_eq!(
        (mode(&path), fs::read(&path).expect("there")),
        (0o600, b"one".to_vec())
    );
    for (old, kept) in [(0o640, KEPT_OF_640), (0o604, 0o604), (0o400, 0o400)] {
        fs::set_permissions(&path, fs::Permissions::from_mode(old)).expect("set");
        replace(&mut RealDisk, &path, b"two", PRIVATE).expect("written");
        assert_eq!(
            (mode(&path), fs::read(&path).expect("there")),
            (kept, b"two".to_vec())
        );
    }
    assert_eq!(fs::read_dir(directory.path()).expect("read").count(), 1);
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
#[test]
fn a_device_is_written_to_and_not_replaced() {
    replace(&mut RealDisk, Path::new("/dev/null"), b"gone", PRIVATE).expect("written");
    assert!(
        fs::metadata("/dev/null")
            .expect("there")
            .file_type()
            .is_char_device()
    );
    let mut log = AppendFile::open(RealDisk, Path::new("/dev/null"), SHARED).expect("opened");
    log.append(b"gone\n").expect("written");
    let error = replace(&mut RealDisk, Path::new("/dev/full"), b"gone", PRIVATE).expect_err("full");
    assert_eq!(
        error.to_string(),
        "write /dev/full: no space left on device"
    );
}

#[test]
fn errors_name_the_operation_and_the_path_as_go_does() {
    let directory = tempfile::tempdir().expect("a directory");
    let missing = directory.path().join("missing/tags.json");
    let error = replace(&mut RealDisk, &missing, b"", PRIVATE).expect_err("no directory");
    assert_eq!(
        error.to_string(),
        format!("open {}.new: no such file or directory", missing.display())
    );
    assert_eq!(error.source.kind(), io::ErrorKind::NotFound);
    let error = AppendFile::open(RealDisk, directory.path(), SHARED).expect_err("a directory");
    assert_eq!(
        error.to_string(),
        format!("open {}: is a directory", directory.path().display())
    );
    let error = replace(&mut RealDisk, directory.path(), b"", PRIVATE).expect_err("a directory");
    assert_eq!(
        error.to_string(),
        format!("open {}: is a directory", directory.path().display())
    );
}

#[test]
fn a_file_is_appended_to_where_it_ends() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("snapshot");
    let mut log = AppendFile::open(RealDisk, &path, SHARED).expect("created");
    assert_eq!(log.len, 0);
    log.append(b"clock: 1\n").expect("written");
    drop(log);
    let mut log = AppendFile::open(RealDisk, &path, SHARED).expect("opened");
    assert_eq!(log.len, 9);
    log.append(b"clock: 2\n").expect("written");
    assert_eq!(fs::read(&path).expect("there"), b"clock: 1\nclock: 2\n");
    assert_eq!(mode(&path) & 0o600, 0o600);
    assert_eq!(
        parse(&fs::read(&path).expect("there"), false)
            .book
            .compact()
            .len(),
        parse(b"clock: 2\n", false).book.compact().len()
    );
    let mut line = vec![];
    Line::Leave.write(&mut line).expect("no name in it");
    log.append(&line).expect("written");
    assert!(
        parse(&fs::read(&path).expect("there"), false)
            .book
            .has_left()
    );
}
