//! How often a test repeats its check.
//!
//! `cargo test` proves each behaviour once, so that nobody waits long for it. With
//! `VILLEIN_TESTS=thorough`, which `.ci/run` sets, the same tests also repeat their checks with more
//! seeds and sizes. CI runs only that form, so it must include all that the quick form does.

use std::sync::LazyLock;

/// Returns `true` if tests must run all their repetitions.
pub fn is_thorough() -> bool {
    static IS_THOROUGH: LazyLock<bool> = LazyLock::new(|| {
        let value = std::env::var_os("VILLEIN_TESTS").unwrap_or_default();
        assert!(
            value.is_empty() || value == "thorough",
            "VILLEIN_TESTS must be \"thorough\" or empty, not {value:?}"
        );
        !value.is_empty()
    });
    *IS_THOROUGH
}

/// Returns the first `quick` cases, or all of them in a thorough run.
pub fn repetitions<T>(quick: usize, cases: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    let count = if is_thorough() { usize::MAX } else { quick };
    cases.into_iter().take(count)
}
