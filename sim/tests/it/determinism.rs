//! Determinism: one seed always gives the same history.

use villein_sim::play::{Plays, Verdict, play_once, play_pair, play_twice};
use villein_sim::scenario::Scenario;

#[test]
fn one_seed_gives_one_digest_and_another_seed_another() {
    let scenario = super::load("crash-restart");
    let [one, other] = [1, 2].map(|seed| {
        let outcome = play_twice(&scenario, seed);
        assert!(
            outcome.faults.restores > 0,
            "no node was replaced by its checkpoint"
        );
        assert!(
            !matches!(outcome.verdict, Verdict::Differs { .. }),
            "seed {seed}: {:?}",
            outcome.verdict
        );
        outcome.digest
    });
    assert_ne!(one, other);
}

#[test]
fn a_clock_that_drifts_changes_the_history_and_not_the_outcome() {
    let text = |drift: i32| {
        format!(
            r#"
            [run]
            until = "30s"
            [cluster]
            nodes = ["a", "b", "c"]
            start = "joined"
            [[node]]
            name = "b"
            drift_ppm = {drift}
            [[expect]]
            converged = true
            "#
        )
    };
    let (plain, fast) = (super::play(&text(0)), super::play(&text(5_000)));
    assert_eq!(
        (&plain.verdict, &fast.verdict),
        (&Verdict::AsExpected, &Verdict::AsExpected)
    );
    assert_ne!(plain.digest, fast.digest);
}

#[test]
fn every_node_is_replaced_by_its_checkpoint_even_in_a_short_run() {
    let scenario = Scenario::parse(
        "test.toml",
        r#"
        [run]
        until = "8s"
        [cluster]
        count = 40
        "#,
    );
    let outcome = play_twice(&scenario.expect("a scenario"), 1);
    super::met(&outcome);
    assert!(outcome.faults.restores >= 40, "{}", outcome.faults.restores);
}

#[test]
fn the_output_of_several_files_does_not_depend_on_the_threads() {
    let dir = tempfile::tempdir().unwrap();
    for (name, count) in [("a", 20), ("b", 2), ("c", 0), ("d", 3)] {
        let text = format!("[run]\nuntil = '20s'\n[cluster]\ncount = {count}\n");
        crate::write(&dir, &format!("{name}.toml"), &text);
    }
    for option in ["--format=text", "--format=json", "--snapshot=check"] {
        let [one, many] =
            [1, 4].map(|jobs| crate::incident::sim(&dir, &format!("run . {option} --jobs={jobs}")));
        assert!(one.1.contains("d.toml"), "{}", one.1);
        assert_eq!(one, many);
    }
}

#[test]
fn only_a_second_play_restores_often() {
    let text = "[run]\nuntil = \"60s\"\n[cluster]\ncount = 4\n";
    let scenario = Scenario::parse("test.toml", text).expect("a scenario");
    let quick = play_once(&scenario, 1);
    let usual = play_twice(&scenario, 1);
    assert_eq!(quick.digest, usual.digest);
    assert!((1..usual.faults.restores / 4).contains(&quick.faults.restores));
}

#[test]
fn two_plays_that_differ_are_told_apart_and_the_first_difference_is_shown() {
    let text = "[run]\nuntil = \"9s\"\n[cluster]\nnodes = [\"a\", \"b\"]\n";
    let scenario = Scenario::parse("test.toml", text).expect("a scenario");
    let outcome = play_pair(&scenario, [1, 2], Plays::SideBySide);
    let Verdict::Differs {
        first: Some((one, other)),
        ..
    } = &outcome.verdict
    else {
        panic!("two seeds came to the same: {:?}", outcome.verdict);
    };
    assert_ne!(one, other);
    assert_eq!(outcome.verdict.exit_code(), 3);
    assert!(villein_sim::report::text(&scenario, &outcome).contains("\n  first run:  "));
}
