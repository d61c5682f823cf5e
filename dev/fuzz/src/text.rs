//! Patterns, filters and HTTP requests from peers and clients.

use villein_core::internal::go_regex::GoRegex;
use villein_core::internal::limits;
use villein_daemon::http_request;
use villein_daemon::rpc_protocol::StreamFilter;

use crate::measure::within;
use crate::pick::Pick;

/// Maximum heap memory of two patterns and of matching with them, in bytes.
const HELD_MAX: usize = 32 << 20;

/// Matches any value against any pattern, and parses the pattern as a stream filter.
pub(crate) fn filter(bytes: &[u8]) {
    within(HELD_MAX, || matched(bytes));
}

fn matched(bytes: &[u8]) {
    let mut pick = Pick::new(bytes);
    let value = pick.bytes();
    let pattern = pick.rest();
    let _ = StreamFilter::parse(pattern);
    // The limit for a peer's query. The core's tests check that larger programs are rejected.
    let compiled = |pattern: &[u8]| {
        GoRegex::within(pattern, &mut { limits::FILTERS_PROGRAM_BYTES_MAX as usize })
    };
    match (compiled(pattern), compiled(&[b"^", pattern, b"$"].concat())) {
        (Ok(free), Ok(bound)) => assert!(
            !bound.is_match(value) || free.is_match(value),
            "a match of all is a match"
        ),
        (Err(free), _) => _ = free.to_string(),
        (Ok(_), Err(bound)) => _ = bound.to_string(),
    }
}

/// Reads a request that arrives in two pieces.
pub(crate) fn http(bytes: &[u8]) {
    let half = bytes.len() / 2;
    if !http_request::is_complete(&bytes[..half], 0) {
        assert_eq!(
            http_request::is_complete(bytes, half),
            http_request::is_complete(bytes, 0)
        );
    }
    let _ = http_request::Request::parse(bytes);
}
