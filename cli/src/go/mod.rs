//! Behaviour of Go's standard library that is visible to users of upstream: quoting,
//! and the texts of JSON and network errors.

pub(crate) mod literal;
pub(crate) mod net;

use villein_core::go_text::GoQuoted;

pub(crate) use villein::internal::os::errors::os_error;
pub(crate) use villein_daemon::go::{duration, json, number};

/// Quotes text like Go's `%q`: double quotes, Go's escapes, and `\x..` for invalid UTF-8.
pub(crate) fn quote(text: &[u8]) -> String {
    GoQuoted(text).to_string()
}
