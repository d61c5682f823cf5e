//! Cuts text to a limit.

/// Returns the longest start of `text` that has at most `bytes` bytes and splits no character.
pub fn prefix(text: &str, bytes: usize) -> &str {
    text.split_at(text.floor_char_boundary(bytes)).0
}
