//! Tests of owners and access lists. They need Linux, where a single thread can change its user.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};
use std::path::Path;

use rustix::fs::{Gid, Mode, OFlags, Uid, XattrFlags};
use rustix::io::Errno;
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};

use super::{KEPT_OF_640, mode};
use crate::files::durable::{AppendFile, Disk, PRIVATE, RealDisk, SHARED, replace, write_like};

/// Returns `true` for root. Otherwise the test is skipped, which is a failure in CI.
fn is_root() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        villein_testing::skip("this test needs root");
    }
    is_root
}

/// Returns an access list: the owner may read and write, user 1234 may read, all others have no
/// access.
fn access_list() -> Vec<u8> {
    const ANY: u32 = u32::MAX;
    let entries: [(u16, u16, u32); 5] = [
        (1, 6, ANY),
        (2, 4, 1234),
        (4, 0, ANY),
        (16, 4, ANY),
        (32, 0, ANY),
    ];
    let bytes = |(tag, may, whom): (u16, u16, u32)| {
        [
            &tag.to_le_bytes()[..],
            &may.to_le_bytes(),
            &whom.to_le_bytes(),
        ]
        .concat()
    };
    [2_u32.to_le_bytes().to_vec()]
        .into_iter()
        .chain(entries.map(bytes))
        .flatten()
        .collect()
}

fn list_of(path: &Path, name: &str) -> Result<Vec<u8>, Errno> {
    let mut list = vec![0; 1 << 10];
    let len = rustix::fs::getxattr(path, name, &mut list[..])?;
    list.truncate(len);
    Ok(list)
}

#[cfg_attr(feature = "posix", ignore = "the portable code copies no access lists")]
#[test]
fn an_old_file_keeps_its_access_list_and_gets_none_that_it_had_not() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("keyring.json");
    let set = |path: &Path, name: &str| {
        rustix::fs::setxattr(path, name, &access_list(), XattrFlags::empty())
    };
    let access = "system.posix_acl_access";
    fs::write(&path, "one").expect("written");
    match set(&path, access) {
        Err(Errno::OPNOTSUPP) => {
            return villein_testing::skip("the file system has no access lists");
        }
        Err(Errno::INVAL) => return villein_testing::skip("this user namespace lacks user 1234"),
        result => result.expect("is set"),
    }
    replace(&mut RealDisk, &path, b"two", PRIVATE).expect("written");
    assert_eq!(
        (mode(&path), list_of(&path, access)),
        (0o640, Ok(access_list())),
        "the group may nothing"
    );
    // Now every new file in this directory inherits the list, restricted by its mode.
    rustix::fs::removexattr(&path, access).expect("is removed");
    set(directory.path(), "system.posix_acl_default").expect("is set");
    replace(&mut RealDisk, &path, b"three", PRIVATE).expect("written");
    assert_eq!(
        (mode(&path), list_of(&path, access)),
        (0o640, Err(Errno::NODATA))
    );
}

#[test]
fn where_a_file_cannot_keep_its_group_no_other_group_gets_what_it_had() {
    // Only root can give a file to a group that it does not belong to.
    if !is_root() {
        return;
    }
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("keyring.json");
    let (user, strange) = (65_534, 65_533);
    chown(directory.path(), Some(user), Some(user)).expect("is root's to do");
    let replaced = |kept: u32| {
        fs::write(&path, "one").expect("written");
        chown(&path, Some(user), Some(strange)).expect("is root's to do");
        fs::set_permissions(&path, fs::Permissions::from_mode(kept)).expect("set");
        // On Linux, user and groups can be set for a single thread.
        let write = || {
            set_thread_groups(&[]).expect("root may");
            set_thread_gid(Gid::from_raw(user)).expect("root may");
            set_thread_uid(Uid::from_raw(user)).expect("root may");
            replace(&mut RealDisk, &path, b"two", PRIVATE).expect("written");
        };
        std::thread::scope(|scope| scope.spawn(write).join()).expect("no panic");
        assert_eq!(fs::metadata(&path).expect("there").gid(), user);
        mode(&path)
    };
    assert_eq!(
        [0o640, 0o660, 0o644, 0o664, 0o600].map(replaced),
        [0o600, 0o600, 0o644, 0o644, 0o600]
    );
}

#[test]
fn the_host_is_asked_to_sync() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("file");
    fs::write(&path, "text").expect("a file");
    // An `O_PATH` descriptor only identifies the file. The system refuses to sync it.
    let file = rustix::fs::open(&path, OFlags::PATH, Mode::empty()).expect("opens");
    let mut file = fs::File::from(file);
    for synced in [RealDisk.sync(&mut file), RealDisk.sync_data(&mut file)] {
        assert_eq!(
            synced.expect_err("is refused").raw_os_error(),
            Some(Errno::BADF.raw_os_error())
        );
    }
}

#[test]
fn a_link_is_followed_only_if_a_trusted_user_made_it() {
    // Only root can create links that belong to other users.
    if !is_root() {
        return;
    }
    let directory = tempfile::tempdir().expect("a directory");
    let [link, target] = ["tags.json", "precious"].map(|name| directory.path().join(name));
    let (agent, stranger) = (65_534, 65_533);
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o1777)).expect("set");
    symlink(&target, &link).expect("linked");
    let write = |owner: u32, directory_owner: u32| {
        fs::write(&target, "old").expect("written");
        chown(&target, Some(agent), None).expect("is root's to do");
        lchown(&link, Some(owner), None).expect("is root's to do");
        chown(directory.path(), Some(directory_owner), None).expect("is root's to do");
        let write = || {
            set_thread_uid(Uid::from_raw(agent)).expect("root may");
            let replaced =
                replace(&mut RealDisk, &link, b"new", PRIVATE).map_err(|error| error.to_string());
            let opened = AppendFile::open(RealDisk, &link, SHARED)
                .map(drop)
                .map_err(|error| error.to_string());
            assert_eq!(replaced, opened);
            replaced
        };
        let result = std::thread::scope(|scope| scope.spawn(write).join()).expect("no panic");
        assert_eq!(
            fs::read(&target).expect("there"),
            if result.is_ok() { b"new" } else { b"old" }
        );
        result
    };
    assert_eq!(
        [write(0, 0), write(agent, 0), write(stranger, stranger)],
        [(); 3].map(Ok)
    );
    let refusal = format!(
        "readlink {}: the link belongs to user {stranger}; only links of root, the agent's user and the directory's \
         owner are followed",
        link.display()
    );
    assert_eq!(write(stranger, 0), Err(refusal));
}

#[cfg_attr(feature = "posix", ignore = "the portable code copies no labels")]
#[test]
fn an_old_file_keeps_its_selinux_label() {
    const LABEL: &[u8] = b"system_u:object_r:net_conf_t:s0\0";
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("hosts");
    fs::write(&path, "old").expect("written");
    if rustix::fs::setxattr(&path, "security.selinux", LABEL, XattrFlags::empty()).is_err() {
        return villein_testing::skip("this user cannot set a label here");
    }
    replace(&mut RealDisk, &path, b"new", SHARED).expect("replaced");
    assert_eq!(list_of(&path, "security.selinux"), Ok(LABEL.to_vec()));
}

#[test]
fn a_copy_is_as_private_as_its_original() {
    for (directory_mode, file_mode, wanted) in [
        (0o755, 0o600, 0o600),
        (0o755, 0o604, 0o604),
        (0o700, 0o644, 0o600),
        (0o750, 0o644, KEPT_OF_640),
        (0o750, 0o640, KEPT_OF_640),
        (0o750, 0o600, 0o600),
    ] {
        let directory = tempfile::tempdir_in("/tmp").expect("a directory");
        let other = tempfile::tempdir().expect("a directory");
        let [original, copy] = [&directory, &other].map(|it| it.path().join("list"));
        fs::write(&original, "old").expect("written");
        for (path, mode) in [(directory.path(), directory_mode), (&original, file_mode)] {
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("a mode");
        }
        write_like(&copy, b"new", Some(&original)).expect("written");
        assert_eq!(mode(&copy), wanted);
    }
}
