//! Hexadecimal text, in which captures and corpora store their bytes.

/// Decodes hexadecimal digits. Returns `None` if there are other characters or half a byte.
pub fn try_unhex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| (byte as char).to_digit(16);
    let pair = |pair: &[u8]| Some((digit(pair[0])? << 4 | digit(*pair.get(1)?)?) as u8);
    text.as_bytes().chunks(2).map(pair).collect()
}

/// Same as [`try_unhex`], but fails the test if the text is invalid.
#[track_caller]
pub fn unhex(text: &str) -> Vec<u8> {
    try_unhex(text).expect("pairs of hexadecimal digits")
}
