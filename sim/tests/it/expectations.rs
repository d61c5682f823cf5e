//! The meaning of expectations. None may be met by accident.

use villein_sim::play::Outcome;

use super::{met, steps};

/// Plays a scenario in which member `a` leaves host `a` and restarts on host `z`, like a
/// rescheduled container.
fn moved(expect: &str) -> Outcome {
    let steps = steps(&[
        ("5s", r#"leave = ["a"]"#),
        ("20s", r#"restart = { nodes = ["z"], as = "a" }"#),
    ]);
    super::play(&format!(
        r#"
        [run]
        until = "40s"
        [cluster]
        nodes = ["a", "b", "c", "z"]
        [[node]]
        name = "z"
        down = true
        [[node]]
        name = ["a", "z"]
        tags = {{ role = "db" }}
        {steps}
        [[expect]]
        {expect}
        "#
    ))
}

/// Checks the report of the only unmet expectation.
fn unmet(outcome: &Outcome, expected: &str, seen: &str) {
    let unmet: Vec<(&str, String)> = outcome
        .unmet
        .iter()
        .map(|unmet| (unmet.expected.as_str(), unmet.seen()))
        .collect();
    assert_eq!(unmet, [(expected, seen.to_owned())], "{:?}", outcome.broken);
}

#[test]
fn a_name_in_an_expectation_is_a_member_wherever_it_runs() {
    met(&moved(r#"sees = { a = "alive", z = "none" }"#));
    unmet(
        &moved(r#"sees = { z = "alive" }"#),
        "to see z alive",
        "b sees z none",
    );
    met(&moved(r#"tags = { a = { role = "db" } }"#));
    unmet(
        &moved(r#"tags = { z = { role = "db" } }"#),
        "to see the tags z: role=db",
        "b does not list z",
    );
    let never = "from = \"19s\"\nnever = { sees = { z = \"alive\" } }";
    assert!(
        moved(never).unmet[0]
            .seen()
            .contains("no process is ever named z")
    );
    let events = |of| {
        format!(
            "from = \"19s\"\nat = \"b\"\nevents = {{ kind = \"member-join\", of = \"{of}\", count = 1 }}"
        )
    };
    met(&moved(&events("a")));
    unmet(
        &moved(&events("z")),
        "exactly 1 member-join of z between 19.00s and 40.00s",
        "0 at b",
    );
}

#[test]
fn events_about_the_node_itself_do_not_count_under_another_name_either() {
    met(&moved(
        "from = \"19s\"\nat = \"z\"\nevents = { kind = \"member-join\", count = 2 }",
    ));
}

#[test]
fn an_expectation_can_say_at_which_host_a_member_is_seen() {
    met(&moved("by = \"5s\"\naddresses = { a = \"a\" }"));
    met(&moved(r#"addresses = { a = "z", b = "b" }"#));
    unmet(
        &moved(r#"addresses = { b = "b", a = "a" }"#),
        "to see b at the address of b, a at the address of a",
        "b sees a at 10.0.0.4 (host z)",
    );
    unmet(
        &moved(r#"addresses = { z = "z" }"#),
        "to see z at the address of z",
        "b does not list z",
    );
}

/// Plays a cluster in which member `a` crashes at 5 s and host `z` never starts.
fn vacuous(expect: &str) -> Outcome {
    let event =
        |name: &str| format!("event = {{ nodes = [\"b\"], name = \"{name}\", coalesce = false }}");
    let (deploy, done) = (event("deploy"), event("done"));
    let steps = steps(&[
        ("2s", &deploy),
        ("3s", &done),
        ("5s", r#"crash = ["a"]"#),
        ("15s", r#"crash = ["b"]"#),
    ]);
    super::play(&format!(
        r#"
        [run]
        until = "20s"
        [cluster]
        nodes = ["a", "b", "z"]
        [[node]]
        name = "z"
        down = true
        {steps}
        [[expect]]
        {expect}
        "#
    ))
}

#[test]
fn what_is_expected_of_nobody_is_not_met() {
    for what in [
        r#"sees = { a = "alive" }"#,
        r#"addresses = { a = "a" }"#,
        "tags = { a = {} }",
        "keys = []",
        "converged = true",
        "from = \"16s\"\nnever_events = [\"member-failed\"]",
        "from = \"16s\"\nnever = { sees = { a = \"failed\" } }",
        "from = \"16s\"\nlogs = { contains = \"no acks received\", count = 0 }",
        "from = \"16s\"\nshutdown = []",
    ] {
        let outcome = vacuous(what);
        let seen: Vec<String> = outcome.unmet.iter().map(|unmet| unmet.seen()).collect();
        assert_eq!(
            seen,
            [if what.starts_with("converged") {
                "no member runs"
            } else {
                "no process runs"
            }],
            "{what}"
        );
    }
}

#[test]
fn what_cannot_happen_at_a_node_is_not_expected_there() {
    for (what, at, seen) in [
        (
            r#"never_events = ["member-failed"]"#,
            "z",
            "no process runs on z",
        ),
        (
            r#"never = { sees = { a = "failed" } }"#,
            "z",
            "no process runs on z",
        ),
        (
            r#"events = { kind = "user", name = "deploy", max = 1 }"#,
            "z",
            "no process runs on z",
        ),
        (
            r#"logs = { contains = "no acks received", count = 0 }"#,
            "z",
            "no process runs on z",
        ),
        (
            r#"replies = { contains = "refused", count = 0 }"#,
            "a",
            "no command is answered on a",
        ),
        ("in_order = true", "z", "z gets fewer than two user events"),
    ] {
        let outcome = vacuous(&format!("by = \"4s\"\nat = [\"{at}\"]\n{what}"));
        let unmet: Vec<String> = outcome.unmet.iter().map(|unmet| unmet.seen()).collect();
        assert_eq!(unmet, [seen], "{what}");
        met(&vacuous(&format!("by = \"4s\"\nat = [\"b\"]\n{what}")));
    }
}

#[test]
fn a_name_of_its_own_goes_before_a_group_in_what_is_seen() {
    met(&vacuous(
        "by = \"15s\"\nsees = { a = \"failed\", z = \"none\", \"*\" = \"alive\" }",
    ));
}

/// In a large cluster the member lists are checked only from time to time.
#[test]
fn what_must_never_be_seen_is_noticed_in_a_large_cluster_too() {
    let outcome = super::play(
        r#"
        [run]
        until = "20s"
        [cluster]
        count = 20
        start = "joined"
        [[step]]
        at = "5s"
        crash = ["n1"]
        [[expect]]
        never = { sees = { n1 = "failed" } }
        "#,
    );
    let at: Vec<u64> = outcome
        .unmet
        .iter()
        .map(|unmet| unmet.at.as_nanos() / 1_000_000_000)
        .collect();
    assert_eq!(at.len(), 1, "{:?}", outcome.timeline);
    assert!((6..18).contains(&at[0]), "{:?}", outcome.unmet);
}

#[test]
fn two_hosts_with_one_name_have_not_converged() {
    let outcome = super::play(
        r#"
        [run]
        until = "60s"
        [cluster]
        nodes = ["a", "z"]
        [[node]]
        name = "z"
        down = true
        [[step]]
        at = "10s"
        restart = { nodes = ["z"], as = "a", join = [] }
        [[step]]
        at = "11s"
        join = { nodes = ["z"], targets = ["a"] }
        [[expect]]
        converged = true
        "#,
    );
    unmet(
        &outcome,
        "all running nodes that reach each other to agree",
        "z sees a at 10.0.0.2:7946, a sees a at 10.0.0.1:7946",
    );
}
