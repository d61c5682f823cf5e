use alloc::vec::Vec;
use core::fmt;

/// The reason why Go rejects a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    /// The pattern exceeds the size limit.
    InternalError,
    /// An unknown `\p{..}` or `[:name:]`, or a range whose end is before its start.
    InvalidCharRange,
    /// An unknown escape sequence.
    InvalidEscape,
    /// `(?P<` or `(?<` without a valid name of letters, digits and underscores, or without the
    /// closing `>`.
    InvalidNamedCapture,
    /// `(?` followed by unknown syntax.
    InvalidPerlOp,
    /// A repetition of a repetition, such as `a**`.
    InvalidRepeatOp,
    /// `{n,m}` with a count above 1000, also if multiplied with enclosing repetitions, or with `m`
    /// below `n`.
    InvalidRepeatSize,
    /// The pattern is not UTF-8.
    InvalidUtf8,
    /// A `[` without a closing bracket.
    MissingBracket,
    /// A `(` without a closing parenthesis.
    MissingParen,
    /// A repetition with nothing before it.
    MissingRepeatArgument,
    /// A backslash at the end of the pattern.
    TrailingBackslash,
    /// A `)` without an opening parenthesis.
    UnexpectedParen,
    /// The pattern is nested more than 1000 levels deep.
    NestingDepth,
}

impl ErrorCode {
    /// Makes the error that quotes this part of the pattern.
    pub(super) fn quoting(self, expression: &[u8]) -> GoRegexError {
        GoRegexError::new(self, expression)
    }

    /// Returns Go's error text. (regexp/syntax/parse.go)
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::InternalError => "regexp/syntax: internal error",
            Self::InvalidCharRange => "invalid character class range",
            Self::InvalidEscape => "invalid escape sequence",
            Self::InvalidNamedCapture => "invalid named capture",
            Self::InvalidPerlOp => "invalid or unsupported Perl syntax",
            Self::InvalidRepeatOp => "invalid nested repetition operator",
            Self::InvalidRepeatSize => "invalid repeat count",
            Self::InvalidUtf8 => "invalid UTF-8",
            Self::MissingBracket => "missing closing ]",
            Self::MissingParen => "missing closing )",
            Self::MissingRepeatArgument => "missing argument to repetition operator",
            Self::TrailingBackslash => "trailing backslash at end of expression",
            Self::UnexpectedParen => "unexpected )",
            Self::NestingDepth => "expression nests too deeply",
        }
    }
}

/// The error for a pattern that Go rejects, with the invalid part of the pattern.
///
/// `Display` writes Go's error text. Bytes that are not valid UTF-8 appear as U+FFFD.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GoRegexError {
    code: ErrorCode,
    expression: Vec<u8>,
}

impl GoRegexError {
    pub(crate) fn new(code: ErrorCode, expression: &[u8]) -> Self {
        Self {
            code,
            expression: expression.to_vec(),
        }
    }

    /// Returns the reason.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        self.code
    }

    /// Returns the part of the pattern that Go quotes, as bytes.
    #[must_use]
    pub fn expression(&self) -> &[u8] {
        &self.expression
    }
}

impl fmt::Display for GoRegexError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let expression = super::decode(&self.expression);
        write!(
            f,
            "error parsing regexp: {}: `{expression}`",
            self.code.text()
        )
    }
}

impl core::error::Error for GoRegexError {}
