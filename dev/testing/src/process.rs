//! What the system tells about a process that a test has started.

use std::fs;
use std::process::Command;
use std::time::Duration;

/// The unit of the times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

/// Returns `true` if the process with this pid, as a script prints it, has not exited. One that was killed
/// may stay as a zombie if nobody waits for it.
#[track_caller]
pub fn is_running(pid: &str) -> bool {
    let pid: u32 = pid.trim().parse().expect("a pid");
    // A minimal Linux has no `ps`.
    let state = if cfg!(target_os = "linux") {
        stat_after_name(pid).into_bytes()
    } else {
        let pid = pid.to_string();
        let ps = Command::new("ps")
            .args(["-o", "stat=", "-p", &pid])
            .output();
        ps.expect("ps starts").stdout
    };
    let letter = state.trim_ascii().first();
    letter.is_some_and(|&letter| letter != b'Z')
}

/// Returns the CPU time of a process, or zero if the system does not tell.
pub fn cpu_time(pid: u32) -> Duration {
    let fields = stat_after_name(pid);
    let user_and_system = fields.split(' ').skip(11).take(2);
    TICK * user_and_system.flat_map(str::parse::<u32>).sum()
}

/// Returns the fields of `/proc/PID/stat` from the state on, or nothing if there is no such file.
fn stat_after_name(pid: u32) -> String {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let (_, fields) = stat.rsplit_once(") ").unwrap_or_default();
    fields.to_owned()
}
