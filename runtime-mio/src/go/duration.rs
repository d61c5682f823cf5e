//! Durations in Go's syntax: `300ms`, `1.5h`, `2h45m`.

pub use villein_core::go_duration::parse;

use super::number::ValueError;

/// Parses the value of a duration flag. Like Go's `flag` package, reports no details about an
/// error.
pub fn parse_flag(text: &str) -> Result<i64, ValueError> {
    parse(text).map_err(|_| ValueError::Syntax)
}
