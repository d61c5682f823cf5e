//! Cuts text to a limit.

/// Returns the longest start of `text` that has at most `bytes` bytes and splits no character.
pub fn prefix(text: &str, bytes: usize) -> &str {
    let mut starts = (0..=bytes.min(text.len())).rev();
    starts.find_map(|end| text.get(..end)).unwrap_or_default()
}
