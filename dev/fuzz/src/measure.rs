//! Limits the memory that parsers use.

/// Runs `act` and checks that it holds at most `most` bytes of heap memory at any time.
///
/// # Panics
/// If it holds more.
pub(crate) fn within<T>(most: usize, act: impl FnOnce() -> T) -> T {
    let mut result = None;
    let used = allocation_counter::measure(|| result = Some(act()));
    assert!(
        used.bytes_max <= most as u64,
        "{} bytes are held at one time, at most {most} may be",
        used.bytes_max
    );
    result.expect("it was done")
}
