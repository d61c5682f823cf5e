//! Finds the bracket that a TOML text does not close.
//!
//! A list or an inline table can span lines. So the parser notices a missing bracket only in a later
//! line, which is correct and often looks like another mistake.

use std::ops::Range;

use toml_parser::Source;
use toml_parser::lexer::{Token, TokenKind};

/// Returns the place and the problem of what is not closed, if that explains a syntax error at the
/// position `error` in a later line. In its own line, the parser's message is better.
pub(super) fn unclosed(text: &str, error: usize) -> Option<(Range<usize>, &'static str)> {
    let token = first_unclosed(text)?;
    let problem = match token.kind() {
        TokenKind::LeftSquareBracket => "a [ in this line is not closed; add the missing ]",
        TokenKind::LeftCurlyBracket => "a { in this line is not closed; add the missing }",
        _ => "a string in this line is not closed; add the missing quote",
    };
    let span = span(token);
    let is_earlier = text.get(span.start..error)?.contains('\n');
    is_earlier.then_some((span, problem))
}

/// Returns a bracket without its counterpart, or a string that has swallowed the rest of its line.
fn first_unclosed(text: &str) -> Option<Token> {
    let mut open: Vec<Token> = Vec::new();
    for token in Source::new(text).lex() {
        let opener = match token.kind() {
            TokenKind::LeftSquareBracket | TokenKind::LeftCurlyBracket => {
                open.push(token);
                continue;
            }
            TokenKind::RightSquareBracket => TokenKind::LeftSquareBracket,
            TokenKind::RightCurlyBracket => TokenKind::LeftCurlyBracket,
            TokenKind::BasicString | TokenKind::LiteralString if is_cut_off(&text[span(token)]) => {
                return Some(token);
            }
            _ => continue,
        };
        if open.last()?.kind() != opener {
            break;
        }
        open.pop();
    }
    open.pop()
}

fn span(token: Token) -> Range<usize> {
    token.span().start()..token.span().end()
}

fn is_cut_off(string: &str) -> bool {
    let mut chars = string.chars();
    chars.next() != chars.next_back()
}
