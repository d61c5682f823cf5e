//! Things that some hosts lack: programs such as HashiCorp's Serf, and loopback addresses.

use std::path::{Path, PathBuf};

/// Returns `true` if `CI` is `true`, so that no test may be skipped for lack of a program or of root.
pub fn is_full_run() -> bool {
    std::env::var_os("CI").is_some_and(|ci| ci == "true")
}

/// Returns a program from the `PATH`, or `None` if it is not installed. Panics instead in a
/// full run. `ours` is a folder with a program of the same name.
pub fn installed(name: &str, ours: Option<&Path>) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path)
        .filter(|folder| Some(folder.as_path()) != ours)
        .map(|folder| folder.join(name))
        .find(|candidate| candidate.is_file());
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
