//! Guesses which key or word was meant by an unknown one.

/// Maximum number of valid words in an error message.
const LISTED_MAX: usize = 40;
/// The largest edit distance of a misspelt word.
const TYPOS_MAX: usize = 2;
/// A shorter word is the beginning of too many others.
const PREFIX_MIN: usize = 4;

/// Valid words, each with those that other tools and everyday language have for the same thing.
const SYNONYMS: &[(&str, &[&str])] = &[
    ("answers", &["response", "responses", "handlers"]),
    ("apart", &["separate", "alone", "isolated"]),
    ("count", &["size", "times"]),
    ("crash", &["kill", "fail", "down", "die"]),
    ("cut", &["partition", "split", "isolate", "disconnect"]),
    ("delay", &["latency", "rtt", "jitter"]),
    ("failed", &["dead", "down"]),
    ("from", &["between"]),
    ("heal", &["reconnect", "recover", "restore", "merge"]),
    ("loss", &["drop"]),
    ("nodes", &["from", "on", "hosts", "members"]),
    ("pause", &["freeze", "suspend"]),
    ("restart", &["start", "boot", "up", "reboot"]),
    ("rolling", &["roll", "rollout", "rollingrestart"]),
    ("retry_max_attempts", &["retry_max", "retries"]),
    ("retry_join", &["retry_max", "retries"]),
    ("sees", &["status", "members", "alive", "failed"]),
    ("shutdown", &["exit", "exits", "exited"]),
    ("stop", &["shutdown", "terminate"]),
    ("until", &["duration", "end"]),
    ("by", &["within", "deadline", "before", "time"]),
    ("at", &["time", "node", "nodes", "on"]),
];

/// Returns the valid word that was probably meant: a synonym, a similar spelling, a longer form, or one
/// that is part of the wrong word, as `key` is of `rotate_key`. Of two such parts, the first one says
/// more, as in `rolling_restart`.
pub(crate) fn meant<'a>(wrong: &str, known: &[&'a str]) -> Option<&'a str> {
    let wrong = wrong.to_lowercase();
    let distances = known
        .iter()
        .map(|word| (strsim::levenshtein(&wrong, &word.to_lowercase()), *word));
    let misspelt = || {
        let (far, word) = distances.clone().min()?;
        (far <= TYPOS_MAX && far < word.len()).then_some(word)
    };
    let find = |wanted: &str| known.iter().copied().find(|word| *word == wanted);
    let synonym = || {
        let mut rows = SYNONYMS.iter();
        rows.find_map(|(word, others)| find(word).filter(|_| others.contains(&&*wrong)))
    };
    let plain = wrong.replace('-', "_");
    let longer = || {
        let is_longer = |word: &str| plain.len() >= PREFIX_MIN && word.starts_with(&plain);
        let (_, word) = distances.clone().filter(|it| is_longer(it.1)).min()?;
        Some(word)
    };
    synonym()
        .or_else(misspelt)
        .or_else(longer)
        .or_else(|| plain.split('_').find_map(find))
}

/// Returns a hint for an error: the word that was probably meant, if there is one, and all valid words
/// unless they are too many.
pub(crate) fn hint<'a>(wrong: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let known = Vec::from_iter(known);
    let list = (known.len() <= LISTED_MAX).then(|| known.join(", "));
    match (meant(wrong, &known), list) {
        (Some(word), Some(list)) => format!("; did you mean \"{word}\"? Expected: {list}"),
        (Some(word), None) => format!("; did you mean \"{word}\"?"),
        (None, Some(list)) => format!("; expected: {list}"),
        (None, None) => "; see `sim help scenario`".to_owned(),
    }
}
