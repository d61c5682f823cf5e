//! Things that some hosts lack: programs such as HashiCorp's Serf, and loopback addresses.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::Command;

/// Returns `true` if `CI` is `true`, so that no test may be skipped for lack of a program or of root.
pub fn is_full_run() -> bool {
    std::env::var_os("CI").is_some_and(|ci| ci == "true")
}

/// Returns a program from the `PATH`, or `None` if it is not installed. Panics instead in a
/// full run.
pub fn installed(name: &str) -> Option<PathBuf> {
    required(name, candidates(name, &path()).next())
}

/// Same as [`installed`] for HashiCorp's Serf. Villein has the same name, and comes first in the
/// `PATH` after `cargo install`.
pub fn hashicorp_serf() -> Option<PathBuf> {
    required("HashiCorp's serf", hashicorp_serf_in(&path()))
}

/// Returns the first `serf` in the folders of `path` that says it is a Serf agent, but not Villein.
pub fn hashicorp_serf_in(path: &OsStr) -> Option<PathBuf> {
    candidates("serf", path).find(|program| {
        let output = Command::new(program).arg("version").output();
        output.is_ok_and(|output| {
            let text = String::from_utf8_lossy(&output.stdout);
            text.contains("Agent Protocol:") && !text.contains("villein")
        })
    })
}

fn path() -> OsString {
    std::env::var_os("PATH").unwrap_or_default()
}

fn candidates(name: &str, path: &OsStr) -> impl Iterator<Item = PathBuf> {
    let files = std::env::split_paths(path).map(move |folder| folder.join(name));
    files.filter(|file| file.is_file())
}

fn required(name: &str, found: Option<PathBuf>) -> Option<PathBuf> {
    if found.is_none() {
        assert!(!is_full_run(), "{name} is not installed");
        println!("skipped: {name} is not installed");
    }
    found
}

/// Returns `true` if all of 127.0.0.0/8 is local, as on Linux. Otherwise prints that the test is
/// skipped.
pub fn has_loopback_aliases() -> bool {
    let has = std::net::UdpSocket::bind("127.1.2.3:0").is_ok();
    if !has {
        println!("skipped: the only loopback address of this host is 127.0.0.1");
    }
    has
}
