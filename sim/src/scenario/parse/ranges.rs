//! Ranges of numbered names in the cluster's `nodes`, such as `web1..web6`.

/// Returns the names of a range, or `None` if `word` is not one. Its ends may differ only in one
/// number, which keeps its leading zeros.
pub(super) fn expand(word: &str) -> Option<impl Iterator<Item = String>> {
    let (first, last) = word.split_once("..")?;
    let is_digit = |char: char| char.is_ascii_digit();
    let starts = first
        .match_indices(is_digit)
        .map(|(at, _)| first.split_at(at));
    starts
        .filter(|(prefix, _)| !prefix.ends_with(is_digit))
        .find_map(|(prefix, rest)| {
            let suffix = rest.trim_start_matches(is_digit);
            let width = rest.len() - suffix.len();
            let from: u32 = rest[..width].parse().ok()?;
            let to: u32 = last
                .strip_prefix(prefix)?
                .strip_suffix(suffix)?
                .parse()
                .ok()?;
            let name = move |number: u32| {
                let number = number.to_string();
                let zeros = "0".repeat(width.saturating_sub(number.len()));
                format!("{prefix}{zeros}{number}{suffix}")
            };
            (from <= to && name(to) == last).then(|| (from..=to).map(name))
        })
}

#[cfg(test)]
mod tests {
    use super::expand;

    #[test]
    fn one_number_counts_up() {
        for (word, names) in [
            ("n9..n11", "n9 n10 n11"),
            ("n08..n10", "n08 n09 n10"),
            ("dc1-ü1.z2..dc1-ü2.z2", "dc1-ü1.z2 dc1-ü2.z2"),
            ("n1..n1", "n1"),
        ] {
            assert_eq!(Vec::from_iter(expand(word).expect(word)).join(" "), names);
        }
        for word in ["n1", "a..c", "n3..n1", "a1..b3", "n1..3", "n1..n03", ".."] {
            assert!(expand(word).is_none(), "{word}");
        }
    }
}
