//! `sim run --suggest`.

use crate::{joined, run, steps};

const SUGGEST: &str = "--suggest --seeds 0..20";

#[test]
fn suggestions_hold_for_other_seeds_and_catch_slower_probes() {
    let faults = [
        ("5s", "crash = { nodes = 'e', power = true }"),
        ("6s", "event = { nodes = 'a', name = 'x' }"),
        ("30s", "restart = 'e'"),
    ];
    let text = joined("a b c d e", "45s", &steps(&faults));
    let (code, expects) = run(&text, SUGGEST);
    assert!(
        code == 0 && expects.contains(r#"e = "failed""#),
        "{expects}"
    );
    assert!(
        expects.ends_with("by = \"40s\"\nsees = { \"*\" = \"alive\" }\n"),
        "{expects}"
    );
    let text = text + &expects;
    assert_eq!(run(&text, "--seeds 100..120").0, 0);
    assert_eq!(run(&text, "--set probe_interval=5s").0, 1);
}

#[test]
fn the_advised_wait_is_enough() {
    let scenario = |heal| {
        joined(
            "a b c d",
            "150s",
            &steps(&[("1s", "cut = ['a', '*']"), (heal, "heal = 'all'")]),
        )
    };
    let (code, text) = run(&scenario("30s"), SUGGEST);
    assert!(
        code == 1 && text.contains("\"heal all\" at 30s comes too early"),
        "{text}"
    );
    let (code, text) = run(&scenario(text.split_whitespace().last().unwrap()), SUGGEST);
    assert_eq!((code, text.matches("[[expect]]").count()), (0, 3), "{text}");
}

#[test]
fn a_failure_is_timed_although_the_member_is_forgotten_later() {
    let text = joined("a b c", "90s", &steps(&[("1s", "crash = 'c'")]));
    let (_, expects) = run(&text, &format!("{SUGGEST} --set reconnect_timeout=30s"));
    assert!(expects.contains(r#"c = "failed""#), "{expects}");
}

#[test]
fn a_quiet_or_huge_cluster_gets_no_suggestion() {
    for (nodes, code, wanted) in [
        ("a b", 1, "nothing to suggest"),
        ("n1..n201", 2, "up to 200 nodes"),
    ] {
        let result = run(&joined(nodes, "5s", ""), SUGGEST);
        assert!(result.0 == code && result.1.contains(wanted), "{result:?}");
    }
}

#[test]
fn a_deadline_waits_for_processes_that_exit_and_quiet_steps_are_named() {
    let text = joined("a b c d", "30s", &steps(&[("1s", "leave = ['c', 'd']")]));
    let expects = run(&text, SUGGEST).1;
    assert_eq!(run(&format!("{text}{expects}"), "").0, 0, "{expects}");
    let (code, output) = run(&(text + &steps(&[("29s", "crash = 'b'")])), SUGGEST);
    assert!(
        code == 0 && output.contains("\"crash b\" at 29s changes no view"),
        "{output}"
    );
}
