//! The limit of open files, which is higher for the agent than for its event handlers.

use std::io;
use std::os::fd::RawFd;
use std::process::{Child, Command};

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::limits::DESCRIPTORS_KEPT;
use villein::internal::os::threads::Watched;

static LIMIT: Watched<Limit> = Watched::new(Limit {
    given: None,
    starting: 0,
    retrying: 0,
});

struct Limit {
    /// Limit before [`raise_descriptor_limit`].
    given: Option<Rlimit>,
    /// Number of processes that are starting.
    starting: usize,
    /// Number of retries in [`retry_with_raised_limit`]. The limit is not lowered during them.
    retrying: usize,
}

/// Raises the limit of open files of this process to the maximum, as Go does for its programs,
/// because each connection needs a descriptor. Event handlers get the old limit, because `select`
/// fails above 1,024 files, and some programs close every descriptor that they could have.
pub fn raise_descriptor_limit() {
    let given = getrlimit(Resource::Nofile);
    LIMIT.lock().given = Some(given);
    raise(given);
}

/// If this fails, the agent continues with the current limit.
fn raise(limit: Rlimit) {
    /// `OPEN_MAX` of macOS, whose hard limit is "unlimited". Older versions refuse that value, and
    /// on newer ones a handler that inherits it would never finish closing its descriptors.
    const FALLBACK: u64 = 10_240;
    let set = |current| setrlimit(Resource::Nofile, Rlimit { current, ..limit });
    if limit.maximum.is_none() || set(limit.maximum).is_err() {
        let _ = set(limit.current.map(|current| current.max(FALLBACK)));
    }
}

/// Returns the number of files that this process may have open. `None` means no limit.
pub(crate) fn descriptor_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Starts a process with the limit of open files that the agent had before raising it. `newest` is
/// a descriptor that was just opened, whose number hints at how many are in use.
///
/// A child inherits the limit, so the agent lowers its own while it spawns. Open files are not
/// affected. It keeps the raised limit if it has nearly as many files open as the lower one allows.
#[expect(clippy::disallowed_methods, reason = "runs in the thread of a script")]
pub(super) fn spawn(command: &mut Command, newest: RawFd) -> io::Result<Child> {
    {
        let mut limit = LIMIT.lock();
        limit.starting += 1;
        if let Some(given) = limit.given.filter(|given| given.current != given.maximum) {
            // A concurrent spawn may have lowered the limit. Raise it again if descriptors are
            // running short.
            if limit.retrying == 0 && given.current.is_some_and(|most| has_room(newest, most)) {
                let _ = setrlimit(Resource::Nofile, given);
            } else {
                raise(given);
            }
        }
    }
    let child = retry_with_raised_limit(|| command.spawn());
    let mut limit = LIMIT.lock();
    limit.starting -= 1;
    if limit.starting == 0 {
        limit.given.into_iter().for_each(raise);
    }
    child
}

/// Calls `open`, and again with the raised limit if it ran into the limit. A burst of connections
/// can use up the descriptors while [`spawn`] has lowered it, which must not cost a handler its event.
pub(super) fn retry_with_raised_limit<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let result = open();
    let errno = result.as_ref().err().and_then(Errno::from_io_error);
    // `posix_spawn` rejects a descriptor above the limit with `EBADF`.
    if !matches!(errno, Some(Errno::MFILE | Errno::BADF)) {
        return result;
    }
    {
        let mut limit = LIMIT.lock();
        limit.retrying += 1;
        limit.given.into_iter().for_each(raise);
    }
    let result = open();
    LIMIT.lock().retrying -= 1;
    result
}

/// Returns `true` if the agent can go on opening files under the limit `most`.
#[expect(clippy::disallowed_methods, reason = "runs in the thread of a script")]
fn has_room(newest: RawFd, most: u64) -> bool {
    let is_low = |count: u64| count + DESCRIPTORS_KEPT.min(most / 2) < most;
    if !u64::try_from(newest).is_ok_and(is_low) {
        return false;
    }
    // `newest` may be a low number that was reused while many higher ones are open. So count the
    // entries of `/dev/fd`, if the host has it.
    match std::fs::read_dir("/dev/fd") {
        Ok(open) => is_low(open.count() as u64),
        Err(error) => Errno::from_io_error(&error) != Some(Errno::MFILE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::process::{duplicate, pipe_from_child, pipe_to_child, shell};

    #[test]
    #[expect(clippy::disallowed_methods, reason = "a test may wait")]
    fn a_handler_starts_after_the_lowered_limit_was_used_up() {
        // The limit would affect other tests, so this one runs again in its own process.
        if descriptor_limit() != Some(32) {
            let mut again = shell("ulimit -S -n 32 && exec \"$0\" lowered_limit_was_used_up");
            let output = again.arg(std::env::current_exe().unwrap()).output();
            let text = String::from_utf8(output.unwrap().stdout).unwrap();
            return assert!(text.contains(" 1 passed"), "{text}");
        }
        let given = getrlimit(Resource::Nofile);
        let lower = || setrlimit(Resource::Nofile, given).unwrap();
        raise_descriptor_limit();
        let _burst = Vec::from_iter((0..16).map(|_| io::pipe().unwrap()));
        lower();
        pipe_to_child().unwrap();
        lower();
        let (_reader, stdout) = pipe_from_child().unwrap();
        lower();
        let mut handler = shell("true");
        handler.stderr(duplicate(&stdout).unwrap());
        lower();
        let mut child = retry_with_raised_limit(|| handler.spawn()).unwrap();
        assert!(child.wait().unwrap().success());
    }
}
