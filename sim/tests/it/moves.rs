//! The step `move`.

use villein_sim::scenario::Scenario;

use super::{expects, joined, met, play, run, steps};

#[test]
fn members_follow_a_host_there_and_back() {
    let script = steps(&[
        (
            "2s",
            "event = { nodes = 'a', name = 'before', coalesce = false }",
        ),
        ("5s", "move = 'b'"),
        (
            "5s",
            "event = { nodes = 'c', name = 'during', coalesce = false }",
        ),
        ("50s", "move = 'b'"),
    ]) + &expects(&[
        "by = '40s'\naddresses = { b = 'b' }",
        "addresses = { b = 'b' }",
        "converged = true",
        "delivered = true",
    ]);
    let scenario = joined("a b c", "90s", &script);
    let outcome = play(&scenario);
    met(&outcome);
    let faults = &outcome.faults;
    assert_eq!(
        (faults.address_changes, faults.moved, faults.restarts),
        (2, 0, 0)
    );
    let (_, text) = run(&scenario, "");
    for line in [
        "5.00s  move b",
        "a,c: b (10.1.0.2) joined",
        "a,c: b (10.0.0.2) joined",
    ] {
        assert!(text.contains(line), "{line}: {text}");
    }
}

#[test]
fn the_old_address_is_wrong_at_once() {
    let script = steps(&[("5s", "move = 'b'")]) + &expects(&["at = 'a'\naddresses = { b = 'b' }"]);
    let (code, text) = run(&joined("a b", "5001ms", &script), "");
    assert!(code == 1 && text.contains("a sees b at 10.0.0.2"), "{text}");
    assert!(
        text.contains("move b (line 8), active since 5.00s"),
        "{text}"
    );
}

#[test]
fn a_name_in_targets_reaches_a_moved_host_only_with_keep_old() {
    for (keep_old, reply) in [(true, "contacted 1"), (false, "i/o timeout")] {
        let script = steps(&[
            (
                "1s",
                &format!("move = {{ nodes = 'b', keep_old = {keep_old} }}"),
            ),
            ("2s", "join = { nodes = 'a', targets = ['b'] }"),
        ]) + &expects(&[&format!("at = 'a'\nreplies = '{reply}'")]);
        met(&play(
            &joined("a b", "20s", &script).replace("joined", "apart"),
        ));
    }
}

#[test]
fn an_agent_that_is_frozen_or_down_follows_later() {
    for (before, after) in [("pause", "resume"), ("crash", "restart")] {
        let script = steps(&[
            ("2s", &format!("{before} = 'a'")),
            ("3s", "move = 'a'"),
            ("20s", &format!("{after} = 'a'")),
            // Its automatic join must find the first host at the new address.
            ("50s", "restart = 'c'"),
        ]) + &expects(&[
            "addresses = { a = 'a' }",
            "at = 'c'\nreplies = 'contacted 1'",
        ]);
        let (code, text) = run(&joined("a b c", "60s", &script), "--format=snapshot");
        assert!(
            code == 0 && text.contains("a,b,c: a alive at 10.1.0.1"),
            "{text}"
        );
    }
}

#[test]
fn a_move_ends_running_commands_but_keeps_keys_and_tags() {
    let script = steps(&[
        ("1s", "key = { nodes = 'a', install = 'second' }"),
        ("1s", "tags = { nodes = 'a', set = { v = '2' } }"),
        (
            "5s",
            "query = { nodes = 'a', name = 'unanswered', tags = { role = 'late' }, timeout = '30s' }",
        ),
        ("6s", "move = 'a'"),
        ("35s", "tags = { nodes = 'c', set = { role = 'late' } }"),
    ]) + &expects(&["keys = ['first', 'second']", "tags = { a = { v = '2' } }"]);
    let (code, text) = run(
        &joined("a b c", "40s", &format!("encrypt = true\n{script}")),
        "",
    );
    let line = "a: query unanswered: no reply, because the agent has moved";
    assert!(code == 0 && text.contains(line), "{text}");
}

#[test]
fn hosts_that_cannot_move_are_refused() {
    let parse = |more: &str| {
        let script = steps(&[("5s", "move = 'b'")]);
        Scenario::parse("x", &joined("a b", "9s", &format!("{more}\n{script}")))
    };
    for (key, problem) in [
        ("nat = true", "it has \"nat\""),
        ("advertise = '172.17.0.2'", "\"advertise\" keeps"),
        ("like = 'serf-0.9'", "serf-0.9 keeps"),
        ("balancer = '10.1.0.2'", "a balancer has its second address"),
    ] {
        let error = parse(&format!("[[node]]\nname = 'b'\n{key}")).expect_err(key);
        assert!(
            error.line == 11 && error.message().contains(problem),
            "{error}"
        );
    }
    let restart = |like| {
        steps(&[(
            "1s",
            &format!("restart = {{ nodes = 'b', like = '{like}' }}"),
        )])
    };
    assert!(parse(&restart("serf-0.9")).is_err());
    assert!(parse(&format!("like = 'serf-0.9'\n{}", restart("villein"))).is_ok());
}

/// Expects that b keeps running, and that all follow its address and its later tags.
fn assert_followed(nodes: &str, settings: &str, script: &[(&str, &str)]) {
    let script = steps(script)
        + &steps(&[("140s", "tags = { nodes = 'b', set = { v = '2' } }")])
        + &expects(&[
            "shutdown = []",
            "logs = { contains = 'was replaced while', count = 0 }",
            "addresses = { b = 'b' }",
            "converged = true",
            "tags_agree = true",
        ]);
    met(&play(&joined(
        nodes,
        "170s",
        &format!("{settings}\n{script}"),
    )));
}

const KEEP_OLD: &str = "move = { nodes = 'b', keep_old = true }";

#[test]
fn members_follow_a_host_that_keeps_its_old_address() {
    for settings in [
        "",
        "wire = 'memberlist'",
        "[[node]]\nname = 'a'\nlike = 'serf-0.9'",
        "[[link]]\nblock = 'udp'",
        "[[link]]\nclog = '400ms'",
    ] {
        for nodes in ["a b", "a b c d e"] {
            assert_followed(nodes, settings, &[("5s", KEEP_OLD)]);
        }
    }
}

#[test]
fn a_restart_at_the_other_address_of_a_host_is_no_conflict() {
    assert_followed(
        "a b c",
        "",
        &[
            ("5s", "crash = 'b'"),
            ("5100ms", KEEP_OLD),
            ("5200ms", "restart = 'b'"),
        ],
    );
}

#[test]
fn members_follow_a_move_at_the_heal_of_a_cut() {
    assert_followed(
        "a b c",
        "",
        &[
            ("5s", "cut = [['a'], ['b', 'c']]"),
            ("30s", "heal = 'all'"),
            ("30s", KEEP_OLD),
        ],
    );
}

#[test]
fn a_move_is_no_conflict_with_memberlists_settings() {
    for step in ["move = 'b'", KEEP_OLD] {
        assert_followed(
            "a b c",
            "config = { lifeguard = 'upstream' }",
            &[("5s", step)],
        );
    }
}
