//! The shortcuts with which a run finds the times at which its expectations come true.

use villein_core::Time;
use villein_sim::play::play_timed;
use villein_sim::scenario::Scenario;
use villein_sim::testing::World;
use villein_testing::repetitions;

use super::{expects, joined, steps};

/// Runs a scenario, and compares the shortcuts with full tests ten times a second.
fn compare(scenario: &Scenario) {
    let mut world = World::checked(scenario, scenario.seed);
    let end = world.now() + scenario.until.since(Time::ZERO);
    while world.now() < end {
        world.poll_expectations();
    }
    assert_eq!(world.broken(), None);
}

#[test]
fn skipped_tests_would_have_had_the_same_result() {
    let mut text =
        "[run]\nuntil = '90s'\n[cluster]\ncount = 5\n[[node]]\nname = 'n5'\nlike = 'serf-0.9'\n"
            .to_owned();
    for (at, action) in [
        (5, "cut = ['n1..n2', '*']"),
        (25, "heal = 'all'"),
        (45, "tags = { nodes = 'n2', set = { a = 'b' } }"),
        (50, "crash = 'n3'"),
        (65, "restart = 'n3'"),
        (75, "leave = { nodes = 'n1', stay = true }"),
    ] {
        text += &format!("[[step]]\nat = '{at}s'\n{action}\n");
    }
    for what in [
        "converged = true",
        "tags_agree = true",
        "sees = { '*' = 'alive' }",
    ] {
        text += &format!("[[expect]]\n{what}\n");
    }
    let scenario = Scenario::parse("test.toml", &text).expect("a scenario");
    compare(&scenario);
    let outcome = play_timed(&scenario, 1).expect("no panic");
    assert!(outcome.reached[0].is_some() && outcome.reached[2].is_none());
}

#[test]
fn settled_events_are_never_missed_in_random_scenarios() {
    for seed in repetitions(2, 0..12) {
        let text = villein_sim::search::random::scenario(seed);
        compare(&Scenario::parse(&format!("seed {seed}"), &text).expect("a scenario"));
    }
}

#[test]
fn a_host_that_returns_misses_the_events_of_its_absence_until_it_has_them() {
    for (away, back) in [
        ("crash = 'c'", "restart = 'c'"),
        ("pause = 'c'", "resume = 'c'"),
        ("cut = ['c', '*']", "heal = 'all'"),
    ] {
        let script = steps(&[
            (
                "1s",
                "event = { nodes = 'a', name = 'before', coalesce = false }",
            ),
            ("5s", away),
            // That is more than a push/pull carries, so the host is back before it has them all.
            (
                "50s",
                "event = { nodes = 'a', name = 'e', coalesce = false, count = 600 }",
            ),
            ("60s", "link = { delay = '150ms' }"),
            ("60s", back),
        ]);
        let text = joined("a b c", "100s", "snapshot = true\nreplay = true")
            + &script
            + &expects(&["delivered = true"]);
        let scenario = Scenario::parse(away, &text).expect("a scenario");
        compare(&scenario);
        let reached = play_timed(&scenario, 1).expect("no panic").reached[0];
        assert!(
            reached > Some(Time::from_millis(60_000)),
            "{away}: {reached:?}"
        );
    }
}
