//! The implementation of `sys/` for Linux, macOS and FreeBSD.
//!
//! Besides the files that `../mod.rs` lists, `descriptors.rs` raises the limit of open files,
//! `first_process.rs` takes over the duties of process 1 in a container, and `sock_diag.rs` finds the user
//! of a TCP client on Linux.

pub mod files;
pub mod first_process;
pub(crate) mod process;
pub(crate) mod signals;
pub mod socket_file;

mod descriptors;
#[cfg_attr(all(target_os = "linux", not(feature = "posix")), path = "linux.rs")]
#[cfg_attr(any(not(target_os = "linux"), feature = "posix"), path = "posix.rs")]
mod kernel;
#[cfg(all(target_os = "linux", not(feature = "posix")))]
mod sock_diag;

use std::ffi::OsString;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::ffi::OsStringExt as _;

pub(crate) use descriptors::descriptor_limit;
pub use descriptors::raise_descriptor_limit;
pub use kernel::HAS_SYSTEMD;
pub(crate) use kernel::{bind_multicast, memory_file, tcp_client};
pub use process::{detach, shell_assignment, shell_variable};
use rustix::process::geteuid;
pub use signals::{
    catch_hangup, die_of_broken_pipe, ignores_hangup, on_signal, reset_signals,
    survive_file_size_limit,
};

/// The features that this system lacks, each with the message for its users.
pub const UNSUPPORTED: &[(super::Feature, &str)] = &[];

/// Converts bytes to an argument, a path or a variable.
pub fn os_string(bytes: Vec<u8>) -> OsString {
    OsString::from_vec(bytes)
}

/// Returns `true` for root and for the user of this process.
fn is_trusted_user(uid: u32) -> bool {
    uid == 0 || uid == geteuid().as_raw()
}

/// Returns `true` if file permissions restrict this process, which is not root.
pub(crate) fn is_unprivileged() -> bool {
    !geteuid().is_root()
}

/// Returns the name of this process's user, or its number if `/etc/passwd` lacks it. Returns `None`
/// for root.
pub fn unprivileged_user() -> Option<String> {
    if !is_unprivileged() {
        return None;
    }
    let number = geteuid().as_raw().to_string();
    let users = villein::internal::os::bounded::read_system_file("/etc/passwd".as_ref());
    let mut users = users.lines().map(|line| Vec::from_iter(line.split(':')));
    let own = users.find(|fields| fields.get(2) == Some(&&*number));
    Some(own.map_or(number, |fields| fields[0].to_owned()))
}

/// Returns `true` if standard output goes to systemd's journal. It then has the device and the
/// inode that `JOURNAL_STREAM` names.
pub fn is_output_to_journal() -> bool {
    let Ok(stream) = std::env::var("JOURNAL_STREAM") else {
        return false;
    };
    rustix::fs::fstat(io::stdout())
        .is_ok_and(|stat| stream == format!("{}:{}", stat.st_dev, stat.st_ino))
}

/// Returns a writer for standard output. [`io::stdout`] reports success if it is not writable.
///
/// # Errors
/// Fails if the process has too many open files.
pub fn stdout() -> io::Result<impl io::Write + Send> {
    io::stdout()
        .as_fd()
        .try_clone_to_owned()
        .map(|it| villein::internal::os::stdio::Blocking(std::fs::File::from(it)))
}
