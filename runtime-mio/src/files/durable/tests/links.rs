//! Tests with symbolic links.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use rustix::io::Errno;

use crate::files::durable::{AppendFile, Operation, PRIVATE, RealDisk, SHARED, replace};

#[test]
fn what_a_link_points_to_is_replaced_and_not_the_link() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name);
    fs::create_dir(path("elsewhere")).expect("created");
    symlink("second", path("first")).expect("linked");
    symlink("elsewhere/target", path("second")).expect("linked");
    // At first the link target does not exist; it is created.
    for content in [&b"one"[..], b"two"] {
        replace(&mut RealDisk, &path("first"), content, PRIVATE).expect("written");
        assert_eq!(fs::read(path("elsewhere/target")).expect("there"), content);
        assert_eq!(
            fs::read_link(path("first")).expect("a link"),
            Path::new("second")
        );
        assert_eq!(fs::read_dir(path("elsewhere")).expect("read").count(), 1);
    }
    let mut log = AppendFile::open(RealDisk, &path("first"), SHARED).expect("opened");
    log.append(b"three").expect("written");
    assert_eq!(log.path, path("elsewhere/target"));
    assert_eq!(
        fs::read(path("elsewhere/target")).expect("there"),
        b"twothree"
    );

    symlink("loop", path("loop")).expect("linked");
    let error = replace(&mut RealDisk, &path("loop"), b"", PRIVATE).expect_err("endless");
    assert_eq!(error.operation, Operation::ReadLink);
    assert_eq!(
        error.source.raw_os_error(),
        Some(Errno::LOOP.raw_os_error())
    );
}
