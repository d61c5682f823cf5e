//! Scenarios with the keys of earlier releases.

use super::incident::sim;
use super::{assert_output, expects, joined, run, steps, write};

const BECAUSE: &str = "because events coalesce";

/// Returns a scenario with two events of one name, of which each host must handle `count`.
fn two_events(keys: &str, count: u32) -> String {
    let event = format!("event = {{ nodes = 'a', name = 'x', payload = '{{}}', count = 2{keys} }}");
    let wanted = format!("events = {{ kind = 'user', count = {count} }}");
    joined(
        "a b",
        "9s",
        &(steps(&[("1s", &event)]) + &expects(&[&wanted])),
    )
}

fn marked(text: &str, edition: u32) -> String {
    text.replace("[run]\n", &format!("[run]\nedition = {edition}\n"))
}

#[test]
fn the_key_edition_only_stops_implied_coalescing() {
    assert_output(&run(&two_events("", 1), ""), 0, &[]);
    let digest = |text: &str| {
        let (code, output) = run(text, "");
        assert_eq!(code, 0, "{output}");
        output
            .lines()
            .find(|it| it.starts_with("digest"))
            .unwrap()
            .to_owned()
    };
    for edition in [1, 2] {
        let older = marked(&two_events("", 2), edition);
        assert_eq!(digest(&older), digest(&two_events(", coalesce = false", 2)));
        let older = marked(&two_events(", coalesce = true", 1), edition);
        assert_eq!(digest(&older), digest(&two_events("", 1)));
    }
    let output = run(&marked(&two_events("", 2), 3), "");
    assert_output(&output, 2, &["x.toml:2: edition", "delete the key"]);
}

#[test]
fn an_expectation_that_fails_through_implied_coalescing_says_so() {
    for flags in ["", "--seeds 0..2"] {
        let wanted = [BECAUSE, "write coalesce = false in the event step (line 8)"];
        assert_output(&run(&two_events("", 2), flags), 1, &wanted);
    }
    assert_output(
        &run(&two_events("", 3), ""),
        1,
        &["fails for another reason, but"],
    );
    let (code, output) = run(&two_events(", coalesce = true", 2), "");
    assert!(code == 1 && !output.contains(BECAUSE), "{output}");
}

#[test]
fn a_snapshot_that_differs_through_implied_coalescing_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let text = two_events("", 1).replace("count = 1", "min = 1");
    write(&dir, "x.toml", &marked(&text, 1));
    assert_output(&sim(&dir, "run x.toml --snapshot=update"), 0, &[]);
    write(&dir, "x.toml", &text);
    assert_output(&sim(&dir, "run x.toml"), 1, &[BECAUSE]);
}

#[test]
fn retired_keys_are_accepted_and_never_offered() {
    let (code, output) = run(&joined("a", "1s", "events_await_join = true"), "");
    assert!(code == 0 && !output.contains("warning"), "{output}");
    let output = run(&joined("a", "1s", "events_await_join = false"), "");
    assert_output(&output, 0, &["line 6: events_await_join has no effect"]);
    let wrong = joined("a", "1s", "zzz = 1").replace("[run]", "[run]\nzzz = 1");
    let (code, output) = run(&wrong, "");
    assert!(
        code == 2 && !output.contains("edition") && !output.contains("await"),
        "{output}"
    );
}
