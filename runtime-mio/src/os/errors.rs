//! Words system errors as Go does, and handles those that only mean "try again".

use std::io::{self, ErrorKind};

use crate::os::sys;

/// The number of "permission denied" on Linux.
const EACCES: i32 = 13;

/// Returns Go's text for a system error, for example `address already in use`.
pub fn os_error(error: &io::Error) -> String {
    let text = match error.kind() {
        // Timeouts that Rust's standard library measures have no error number.
        ErrorKind::TimedOut if error.raw_os_error().is_none() => "i/o timeout",
        // Some systems have other words for these.
        ErrorKind::TimedOut => "connection timed out",
        ErrorKind::ConnectionRefused => "connection refused",
        ErrorKind::NotFound if error.raw_os_error().is_some() => "no such file or directory",
        ErrorKind::AddrInUse => "address already in use",
        ErrorKind::AddrNotAvailable => "cannot assign requested address",
        ErrorKind::HostUnreachable => "no route to host",
        ErrorKind::NetworkUnreachable => "network is unreachable",
        _ => {
            // The C library's text, such as `Not a directory (os error 20)`, differs from Go's only
            // by the capital and the number.
            let text = error.to_string();
            return lower_first(text.split(" (os error").next().unwrap_or(&text));
        }
    };
    text.to_owned()
}

/// Returns `true` if the permissions of a file or directory exclude this user. Errors of the same
/// kind also come from checks that a change of owner would not satisfy, such as an immutable file.
pub fn is_access_denied(error: &io::Error) -> bool {
    sys::linux_errno(error) == EACCES
}

/// Returns the text with its first letter in lower case.
pub(crate) fn lower_first(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |first| {
        first.to_lowercase().chain(chars).collect()
    })
}

/// Reads or writes without blocking, again after a signal. Returns `None` if the socket or pipe is
/// not ready.
pub fn attempt(mut call: impl FnMut() -> io::Result<usize>) -> io::Result<Option<usize>> {
    loop {
        match call() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            done => return done.map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg_attr(not(target_os = "linux"), ignore = "has Linux's error numbers")]
    #[test]
    fn system_errors_are_worded_as_in_go() {
        let texts =
            [20, 110, 111, 113].map(|number| os_error(&io::Error::from_raw_os_error(number)));
        assert_eq!(
            texts,
            [
                "not a directory",
                "connection timed out",
                "connection refused",
                "no route to host"
            ]
        );
        assert_eq!(os_error(&ErrorKind::TimedOut.into()), "i/o timeout");
    }
}
