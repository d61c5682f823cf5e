//! Explains the syntax errors of text that was pasted from a web page or a chat.

/// Returns the problem in a line that is not valid TOML, if pasting has caused it.
pub(super) fn problem(line: &str) -> Option<String> {
    if ["```", "~~~"]
        .iter()
        .any(|fence| line.trim_start().starts_with(fence))
    {
        return Some("this line is a Markdown code fence; remove it".to_owned());
    }
    // Strings and comments may contain any character.
    let mut quote = None;
    let mut is_escaped = false;
    for (column, char) in (1..).zip(line.chars()) {
        match (quote, char) {
            _ if is_escaped => is_escaped = false,
            (Some('"'), '\\') => is_escaped = true,
            (Some(open), _) => quote = (char != open).then_some(open),
            (None, '"' | '\'') => quote = Some(char),
            (None, '#') => break,
            (None, _) => {
                if let Some((name, fix)) = lookalike(char) {
                    let code = u32::from(char);
                    return Some(format!("{name} (U+{code:04X}) in column {column}; {fix}"));
                }
            }
        }
    }
    None
}

/// Returns the name of a character that looks like valid TOML, and the fix.
fn lookalike(char: char) -> Option<(&'static str, &'static str)> {
    let space = "replace it with an ordinary space";
    Some(match char {
        '\u{a0}' | '\u{202f}' => ("no-break space", space),
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
            ("invisible character", "remove it")
        }
        '\u{2018}'..='\u{201f}' => ("typographic quote", "replace it with \""),
        '\u{2010}'..='\u{2015}' | '\u{2212}' => ("typographic dash", "replace it with -"),
        _ if char.is_whitespace() && !char.is_ascii() => ("Unicode space", space),
        _ => return None,
    })
}
