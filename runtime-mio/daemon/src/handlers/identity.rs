//! Identifies a process beyond doubt, so that an agent can find the handlers of its predecessor.
//!
//! A pid alone is not enough, because the system reuses it. Together with the start time it is
//! unique within one boot. Both come from `/proc`, so only Linux can adopt handlers.

use serde::{Deserialize, Serialize};

use crate::sys::{Ending, process, read_proc};

/// Returns the id of this boot, or `None` if processes cannot be identified here.
pub(super) fn boot_id() -> Option<String> {
    // The `/proc` of another PID namespace describes other processes under the same pids.
    let own = read_proc("self/stat")?;
    if own.split(' ').next()?.parse() != Ok(std::process::id()) {
        return None;
    }
    Some(read_proc("sys/kernel/random/boot_id")?.trim().to_owned())
}

/// A process of this boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProcessId {
    pub(super) pid: u32,
    /// The start time, in clock ticks since the boot.
    started: u64,
}

struct Status {
    id: ProcessId,
    /// Set if the process has exited, and only waits to be reaped.
    is_zombie: bool,
    parent: u32,
    group: u32,
}

impl Status {
    fn of(pid: u32) -> Option<Self> {
        Self::parse(pid, &read_proc(&format!("{pid}/stat"))?)
    }

    /// Reads the fields 3 to 5 and 22 of proc_pid_stat(5). The name before them may contain anything.
    fn parse(pid: u32, stat: &str) -> Option<Self> {
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        let is_zombie = matches!(fields.next()?, "Z" | "X");
        let parent = fields.next()?.parse().ok()?;
        let group = fields.next()?.parse().ok()?;
        let started = fields.nth(16)?.parse().ok()?;
        Some(Self {
            id: ProcessId { pid, started },
            is_zombie,
            parent,
            group,
        })
    }
}

impl ProcessId {
    /// Identifies a child that has not been reaped.
    pub(super) fn of(pid: u32) -> Option<Self> {
        Status::of(pid).map(|status| status.id)
    }

    pub(super) fn is_running(self) -> bool {
        Status::of(self.pid).is_some_and(|it| it.id == self && !it.is_zombie)
    }

    /// Returns `true` if the process is this agent, one of its ancestors, or the leader of its group.
    pub(super) fn has_started_this_agent(self) -> bool {
        let own = Status::of(std::process::id());
        let mut lineage = std::iter::successors(own, |it| Status::of(it.parent));
        lineage.any(|it| it.id == self || it.group == self.pid)
    }

    /// Returns `true` while the process or the rest of its group runs. Call it only if they were
    /// seen running a moment ago, because the system may reuse the id of a group once it is empty.
    pub(super) fn has_survivors(self) -> bool {
        let is_reused = Self::of(self.pid).is_some_and(|other| other != self);
        self.is_running() || (!is_reused && process::has_group(self.pid))
    }

    /// Signals the process and its group, if it runs. Returns `true` if that has worked. The process
    /// must lead its group, as every handler with a timeout does.
    pub(super) fn terminate(self) -> bool {
        self.is_running() && process::end_group(self.pid, Ending::Terminate)
    }

    /// Kills what [`Self::terminate`] has left running. Returns `true` if something was still
    /// running and could be signalled.
    pub(super) fn kill(self) -> bool {
        self.has_survivors() && process::end_group(self.pid, Ending::Kill)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_forge_the_fields() {
        let stat = "7 (a) Z 1 (b) S 1 7 7 0 -1 4194304 90 0 0 0 0 0 0 0 20 0 1 0 4242 2654208 224";
        let status = Status::parse(7, stat).expect("it is valid");
        assert_eq!((status.id.started, status.is_zombie), (4242, false));
        assert_eq!((status.parent, status.group), (1, 7));
    }

    #[cfg(all(target_os = "linux", not(feature = "posix")))]
    #[test]
    #[expect(clippy::disallowed_methods, reason = "a test may wait")]
    fn a_process_that_has_only_the_pid_is_not_signalled() {
        use std::os::unix::process::ExitStatusExt as _;

        let mut command = process::shell("exec sleep 600");
        let mut child = process::detach(&mut command).spawn().expect("it starts");
        let id = ProcessId::of(child.id()).expect("it runs");
        let earlier = ProcessId {
            started: id.started - 1,
            ..id
        };
        assert!(!earlier.is_running() && !earlier.has_survivors() && !earlier.terminate());
        assert!(!earlier.kill());
        assert!(id.terminate());
        villein_testing::wait_until(|| !id.is_running());
        assert_eq!(child.wait().expect("it has ended").signal(), Some(15));
    }
}
