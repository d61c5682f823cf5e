//! Suggestions for misspelled words.

/// Returns the known word that was probably meant: one that differs in at most two characters, then
/// the longer or shorter form of the word (`bind` for `bind_addr`), then the only one with the same
/// beginning (`event-handler` for `event-script`).
pub fn nearest<'a>(wrong: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let wrong = wrong.to_ascii_lowercase();
    let distance = |word: &str| strsim::damerau_levenshtein(&wrong, word);
    let mut known = Vec::from_iter(known);
    known.sort_by_cached_key(|&word| (distance(word), word));

    // The distance must also be less than the word's length. Otherwise a two-letter word would
    // match input with which it has nothing in common.
    let closest = *known.first()?;
    if distance(closest) <= 2 && distance(closest) < closest.len() {
        return Some(closest);
    }
    for &word in &known {
        let is_other_form = word.starts_with(&wrong) || wrong.starts_with(word);
        if is_other_form && word.len().min(wrong.len()) >= FORM_BYTES_MIN {
            return Some(word);
        }
    }
    let beginning = first_part(&wrong)?;
    known.retain(|word| first_part(word) == Some(beginning));
    match known[..] {
        [only] => Some(only),
        _ => None,
    }
}

/// Returns the part of a word before its first hyphen or underscore, if it has one.
fn first_part(word: &str) -> Option<&str> {
    word.split_once(['-', '_']).map(|(first, _)| first)
}

/// Minimum length for a match by prefix. Shorter words are a prefix of too many others.
const FORM_BYTES_MIN: usize = 3;

#[cfg(test)]
mod tests {
    use super::nearest;

    #[test]
    fn the_word_that_was_meant_is_found() {
        let known = [
            "bind",
            "encrypt_key",
            "event-handler",
            "log_level",
            "retry_join",
            "retry_interval",
            "disable_a",
            "disable_b",
        ];
        for (wrong, meant) in [
            ("retry_jion", Some("retry_join")),
            ("bind_addr", Some("bind")),
            ("BindAddr", Some("bind")),
            ("encrypt", Some("encrypt_key")),
            ("event-script", Some("event-handler")),
            ("disable_wire", None),
            ("retry_count", None),
            ("xy", None),
            ("", None),
        ] {
            assert_eq!(nearest(wrong, known), meant, "{wrong}");
        }
    }
}
