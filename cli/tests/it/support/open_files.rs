//! The limit of open files, which all tests share.

use rustix::process::{Resource, getrlimit, setrlimit};

/// Enough for all tests. Older versions of macOS refuse more (`OPEN_MAX`).
const WANTED: u64 = 10_240;

/// Files that are left for the tests that run at the same time.
const RESERVED: u64 = 256;

/// Raises the soft limit to [`WANTED`], or as far as the hard limit allows, and returns it.
pub(crate) fn raise_limit() -> u64 {
    let mut limit = getrlimit(Resource::Nofile);
    let allowed = limit.maximum.unwrap_or(WANTED).min(WANTED);
    if limit.current.is_some_and(|current| current < allowed) {
        limit.current = Some(allowed);
        setrlimit(Resource::Nofile, limit).expect("the soft limit can be raised");
    }
    allowed
}

/// Returns `true` if a test may open this many files. Otherwise reports the test as skipped.
pub(crate) fn can_open(files: u64) -> bool {
    let (limit, needed) = (raise_limit(), files + RESERVED);
    if limit < needed {
        villein_testing::skip(&format!(
            "needs {needed} open files, but the hard limit is {limit}"
        ));
    }
    limit >= needed
}
