//! Quoted strings and durations in Go's notation.

use core::fmt::{self, Write};
use core::time::Duration;

/// Displays bytes in double quotes with Go's escapes. Invalid UTF-8 is written as `\x..`.
pub struct GoQuoted<'a>(pub &'a [u8]);

/// Lets the `Debug` of other types show their bytes as text.
impl fmt::Debug for GoQuoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for GoQuoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        for chunk in self.0.utf8_chunks() {
            for c in chunk.valid().chars() {
                write_escaped(f, c, '"')?;
            }
            for byte in chunk.invalid() {
                write!(f, "\\x{byte:02x}")?;
            }
        }
        f.write_char('"')
    }
}

/// Writes one character of a Go literal whose closing quote is `delimiter`.
///
/// # Errors
/// Returns the errors of `out`.
fn write_escaped(out: &mut impl Write, c: char, delimiter: char) -> fmt::Result {
    match c {
        '\\' => out.write_str("\\\\"),
        '\u{7}' => out.write_str("\\a"),
        '\u{8}' => out.write_str("\\b"),
        '\u{c}' => out.write_str("\\f"),
        '\n' => out.write_str("\\n"),
        '\r' => out.write_str("\\r"),
        '\t' => out.write_str("\\t"),
        '\u{b}' => out.write_str("\\v"),
        c if c == delimiter => write!(out, "\\{c}"),
        c if u32::from(c) < 0x20 || c == '\u{7f}' => write!(out, "\\x{:02x}", u32::from(c)),
        c if c.is_control() || (c.is_whitespace() && c != ' ') => {
            write!(out, "\\u{:04x}", u32::from(c))
        }
        c => out.write_char(c),
    }
}

/// Displays a duration in Go's notation: `2s`, `1m30s`, `300ms`.
pub struct GoDuration(pub Duration);

impl fmt::Display for GoDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = self.0.as_nanos();
        let fraction = |f: &mut fmt::Formatter<'_>, value: u128, unit: u128, suffix: &str| {
            let (whole, rest) = (value / unit, value % unit);
            write!(f, "{whole}")?;
            if rest > 0 {
                let width = unit.ilog10() as usize;
                let digits = alloc::format!("{rest:0width$}");
                write!(f, ".{}", digits.trim_end_matches('0'))?;
            }
            f.write_str(suffix)
        };
        match nanos {
            0 => f.write_str("0s"),
            1..1_000 => write!(f, "{nanos}ns"),
            1_000..1_000_000 => fraction(f, nanos, 1_000, "µs"),
            1_000_000..1_000_000_000 => fraction(f, nanos, 1_000_000, "ms"),
            _ => {
                const MINUTE: u128 = 60_000_000_000;
                let (hours, minutes) = (nanos / MINUTE / 60, nanos / MINUTE % 60);
                if hours > 0 {
                    write!(f, "{hours}h")?;
                }
                if hours > 0 || minutes > 0 {
                    write!(f, "{minutes}m")?;
                }
                fraction(f, nanos % MINUTE, 1_000_000_000, "s")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn quoting_escapes_as_go_does() {
        assert_eq!(
            GoQuoted(b"a\"b\\c\n\x01\xff").to_string(),
            r#""a\"b\\c\n\x01\xff""#
        );
        assert_eq!(
            GoQuoted("é\u{a0}\u{7f}".as_bytes()).to_string(),
            "\"é\\u00a0\\x7f\""
        );
    }

    #[test]
    fn durations_read_as_in_go() {
        for (nanos, want) in [
            (0, "0s"),
            (1_500_000, "1.5ms"),
            (2_000_000_000, "2s"),
            (90_000_000_000, "1m30s"),
            (3_600_000_000_000, "1h0m0s"),
            (1_100_000_000, "1.1s"),
        ] {
            assert_eq!(GoDuration(Duration::from_nanos(nanos)).to_string(), want);
        }
    }
}
