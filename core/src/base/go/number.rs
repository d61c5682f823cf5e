//! Parses and formats numbers and booleans like Go's `strconv`, `flag` and `fmt` packages.

use alloc::format;
use alloc::string::{String, ToString};
use core::fmt;

/// Error for an invalid flag value. `Display` is the end of Go's message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueError {
    /// The text does not have the form of the flag's type.
    Syntax,
    /// The number is out of range.
    Range,
}

impl fmt::Display for ValueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Syntax => "parse error",
            Self::Range => "value out of range",
        })
    }
}

impl core::error::Error for ValueError {}

/// Parses a boolean. Accepts exactly the twelve spellings of `strconv.ParseBool`.
pub fn parse_bool(text: &str) -> Result<bool, ValueError> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(ValueError::Syntax),
    }
}

/// Parses an integer: decimal, with the prefix `0x`, `0o` or `0b`, or octal with a leading zero.
/// Underscores are allowed between digits.
pub fn parse_int(text: &str) -> Result<i64, ValueError> {
    let negative = text.starts_with('-');
    let unsigned = text.trim_prefix(['-', '+']);
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
        [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
        [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
        [b'0', _, ..] => (8, &unsigned[1..]),
        _ => (10, unsigned),
    };
    // An underscore must be between digits, or between a base prefix and a digit. A leading zero is
    // a base prefix.
    let bare = radix == 10 && digits.starts_with('_');
    if digits.is_empty() || bare || digits.ends_with('_') || digits.contains("__") {
        return Err(ValueError::Syntax);
    }
    let mut magnitude: i128 = 0;
    for c in digits.chars().filter(|c| *c != '_') {
        let digit = c.to_digit(radix).ok_or(ValueError::Syntax)?;
        magnitude = magnitude
            .saturating_mul(i128::from(radix))
            .saturating_add(i128::from(digit));
    }
    i64::try_from(if negative { -magnitude } else { magnitude }).map_err(|_| ValueError::Range)
}

/// Formats a float like Go's `%v`: shortest digits, with an exponent below 1e-4 and from 1e6 on.
pub fn show_float(number: f64) -> String {
    let scientific = format!("{number:e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific;
    };
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if (-4..6).contains(&exponent) {
        return number.to_string();
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{mantissa}e{sign}{:02}", exponent.abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_take_the_prefixes_of_go_literals() {
        for (text, value) in [
            ("5", 5),
            ("-5", -5),
            ("+7", 7),
            ("0x1F", 31),
            ("0o17", 15),
            ("017", 15),
            ("0b101", 5),
            ("1_000", 1000),
        ] {
            assert_eq!(parse_int(text), Ok(value), "{text}");
        }
        for text in [
            "", "-", "x", "0x", "1.5", "08", "_1", "1_", "1__0", "é5", "5 ",
        ] {
            assert_eq!(parse_int(text), Err(ValueError::Syntax), "{text}");
        }
        assert_eq!(parse_int("9223372036854775808"), Err(ValueError::Range));
        assert_eq!(parse_int("-9223372036854775808"), Ok(i64::MIN));
        assert_eq!(parse_int(&"9".repeat(60)), Err(ValueError::Range));
    }

    #[test]
    fn booleans_have_twelve_spellings_and_no_more() {
        assert_eq!(parse_bool("T"), Ok(true));
        assert_eq!(parse_bool("False"), Ok(false));
        for text in ["yes", "tRUE", "", "2"] {
            assert_eq!(parse_bool(text), Err(ValueError::Syntax), "{text}");
        }
    }

    #[test]
    fn floats_are_written_as_go_writes_them() {
        for (number, text) in [
            (1.0, "1"),
            (999_999.0, "999999"),
            (1_000_000.0, "1e+06"),
            (1_234_567.5, "1.2345675e+06"),
            (1e30, "1e+30"),
            (0.0001, "0.0001"),
            (0.00001, "1e-05"),
            (-0.0, "-0"),
            (-1.5, "-1.5"),
        ] {
            assert_eq!(show_float(number), text);
        }
    }
}
