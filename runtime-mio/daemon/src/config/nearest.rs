//! Suggestions for misspelled words.

/// Returns the known word that was probably meant: one that differs in at most two characters, then
/// the longer or shorter form of the word (`bind` for `bind_addr`), then the only one with the same
/// beginning (`event-handler` for `event-script`).
pub fn nearest<'a>(wrong: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let wrong = wrong.to_ascii_lowercase();
    let mut known: Vec<(usize, &str)> = known
        .into_iter()
        .map(|word| (strsim::damerau_levenshtein(&wrong, word), word))
        .collect();
    known.sort();
    let (far, word) = *known.first()?;
    if far <= 2 && far < word.len() {
        return Some(word);
    }
    let is_form = |word: &str| word.starts_with(&wrong) || wrong.starts_with(word);
    let form = known
        .iter()
        .find(|(_, word)| word.len().min(wrong.len()) >= FORM_BYTES_MIN && is_form(word));
    let first = |word: &str| word.find(['-', '_']).map(|end| word[..end].to_owned());
    let mut alike = known
        .iter()
        .filter(|(_, word)| first(word).is_some() && first(word) == first(&wrong));
    let only = alike.next().filter(|_| alike.next().is_none());
    form.or(only).map(|(_, word)| *word)
}

/// Shorter words begin too many others.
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
