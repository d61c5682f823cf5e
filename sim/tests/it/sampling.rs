//! Clusters whose member lists are sampled get the same verdicts as small ones.

use super::{expects, joined, met, play_with, steps};

fn passes(keys: &str, script: &[(&str, &str)]) {
    let scenario = joined("n1..n20", "80s", &format!("{keys}\n{}", steps(script)));
    met(&play_with(&scenario, &[]));
}

#[test]
fn members_are_forgotten_after_short_timeouts() {
    let script = [("5s", "crash = 'n2'"), ("9s", "leave = 'n3'")];
    passes(
        "config = { reconnect_timeout = '20s', tombstone_timeout = '20s' }",
        &script,
    );
    passes(
        "[[node]]\nname = '*'\ntags = { forget_after = '20s' }",
        &script,
    );
}

#[test]
fn a_member_is_forgotten_and_returns_between_two_scans() {
    passes(
        "persist = false\nconfig = { tombstone_timeout = '1s', reap_interval = '1s', tombstone = '1s' }",
        &[
            ("2s", "tags = { nodes = 'n2..n9', set = { v = '1' } }"),
            ("10s", "leave = 'n2..n9'\nevery = '20s'\ntimes = 3"),
            ("16s", "restart = 'n2..n9'\nevery = '20s'\ntimes = 3"),
        ],
    );
}

#[test]
fn coalesced_events_may_lag_behind_a_flapping_member() {
    let script = [
        ("5s", "crash = 'n2..n5'\nevery = '15s'\ntimes = 4"),
        ("12s", "restart = 'n2..n5'\nevery = '15s'\ntimes = 4"),
    ];
    passes("config = { coalesce = true }", &script);
    passes(
        "config = { coalesce = { period = '40s', quiet = '30s' } }",
        &script,
    );
}

#[test]
fn a_brief_forbidden_status_is_seen() {
    for (status, script) in [
        ("leaving", &[("5s", "leave = 'n2'")][..]),
        ("left", &[("5s", "leave = 'n2'"), ("8s", "restart = 'n2'")]),
    ] {
        let never = Vec::from_iter(
            (3..=20)
                .map(|node| format!("at = 'n{node}'\nnever = {{ sees = {{ n2 = '{status}' }} }}")),
        );
        let never = expects(&Vec::from_iter(never.iter().map(String::as_str)));
        let keys = "config = { coalesce = { period = '10s', quiet = '10s' } }";
        let scenario = joined(
            "n1..n20",
            "30s",
            &format!("{keys}\n{}{never}", steps(script)),
        );
        let outcome = play_with(&scenario, &[]);
        assert_eq!((outcome.met, outcome.broken), (0, None), "{status}");
    }
}

#[test]
fn a_forgotten_member_that_gossip_misses_is_found_by_its_pings() {
    let keys = "profile = 'local'\nconfig = { reconnect_timeout = '10s', reap_interval = '1s', push_pull_interval = '1h', retransmit_mult = 1 }";
    let script = steps(&[("5s", "unplug = 'n5'"), ("25s", "plug = 'n5'")]);
    let expect = expects(&["sees = { n5 = 'alive' }"]);
    let scenario = joined("n1..n20", "120s", &format!("{keys}\n{script}{expect}"));
    for seed in 1..=4 {
        met(&play_with(&scenario, &[&format!("seed={seed}")]));
    }
}
