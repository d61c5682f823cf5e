//! What the report of a failed run says about the cause.

use std::collections::BTreeSet;

use super::{expects, joined, run, steps};

fn explanation(scenario: &str) -> String {
    let (code, text) = run(scenario, "");
    assert_eq!(code, 1, "{text}");
    let (_, rest) = text.split_once("What may explain").expect(&text);
    rest.split("\n\n").next().unwrap().to_owned()
}

#[test]
fn a_healed_cut_is_not_blamed_for_a_wrong_key() {
    let steps = steps(&[
        ("10s", "cut = ['a', 'b']"),
        ("40s", "key = { nodes = 'a', install = 'second' }"),
        ("50s", "key = { nodes = 'a', use = 'second' }"),
        ("70s", "heal = 'all'"),
    ]);
    let scenario = joined(
        "a b",
        "3m",
        &format!("encrypt = true\n{steps}{}", expects(&["converged = true"])),
    );
    let text = explanation(&scenario);
    assert!(
        text.contains("none is active here; cut a | b (line 9) ended at 70.00s"),
        "{text}"
    );
    assert!(text.contains("No installed keys could decrypt"), "{text}");
    let (_, flags) = text.rsplit_once("x.toml ").unwrap();
    let (_, packets) = run(&scenario, flags);
    assert!(
        packets.contains("rejected: No installed keys") && packets.contains("a sees a alive"),
        "{packets}"
    );
}

#[test]
fn only_the_faults_between_the_nodes_are_listed() {
    let steps = steps(&[
        ("1s", "cut = ['a', '*']"),
        ("1s", "disk_full = 'c'"),
        // The verdict precedes a step of its time.
        ("30s", "heal = 'all'"),
    ]);
    let expects = expects(&["by = '30s'\nat = 'b'\nsees = { a = 'alive' }"]);
    let text = explanation(&joined("a b c", "40s", &(steps + &expects)));
    assert!(
        text.contains("cut a | b,c (line 8), active since 1.00s") && !text.contains("disk full"),
        "{text}"
    );
}

#[test]
fn a_missing_response_shows_the_faults_during_its_query() {
    let steps = steps(&[
        ("1s", "pause = 'n7'"),
        (
            "2s",
            "query = { nodes = 'n1', name = 'load', for = 'n2..n12', timeout = '1s' }",
        ),
        ("4s", "resume = 'n7'"),
    ]);
    let expects = expects(&["at = 'n1'\nanswers = { name = 'load', count = 12 }"]);
    let text = explanation(&joined(
        "n1..n12",
        "20s",
        &format!("answers = {{ load = '1' }}\n{steps}{expects}"),
    ));
    for part in [
        "pause n7 (line 9), from 1.00s to 4.00s",
        "10 answers; nothing from n7; its filters exclude n1\n",
        "--from 2s",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn of_several_events_the_missed_one_is_explained() {
    let steps = steps(&[
        (
            "1s",
            "event = { nodes = 'a', name = 'deploy', coalesce = false, payload = 'v{}' }\nevery = '20s'\ntimes = 3",
        ),
        ("15s", "crash = 'c'"),
        ("30s", "restart = 'c'"),
    ]);
    for events in ["payload = 'v2'", "count = 3"] {
        let expects = expects(&[&format!(
            "events = {{ kind = 'user', name = 'deploy', {events} }}"
        )]);
        let text = explanation(&joined("a b c", "50s", &format!("{steps}{expects}")));
        assert!(
            text.contains("from 15.00s to 30.00s") && text.contains("--from 21s"),
            "{text}"
        );
    }
}

#[test]
fn a_member_is_followed_to_its_host_and_to_its_end() {
    let expects = expects(&["at = 'a'\nsees = { c = 'alive' }"]);
    let moved = steps(&[
        ("1s", "crash = 'c'"),
        ("9s", "restart = { nodes = 'z', as = 'c' }"),
        ("20s", "cut = ['z', '*']"),
    ]);
    let text = explanation(&joined("a b c z", "50s", &(moved + &expects)));
    assert!(
        text.contains("z (runs as c since 9.00s)")
            && text.contains("cut z")
            && !text.contains("crash"),
        "{text}"
    );
    let text = explanation(&joined(
        "a c",
        "50s",
        &(steps(&[("9s", "leave = 'c'")]) + &expects),
    ));
    assert!(text.contains("c (not running since 1"), "{text}");
}

#[test]
fn a_process_is_down_for_as_long_as_it_was_in_the_run() {
    let cause = |script: &[(&str, &str)], expect: &str| {
        explanation(&joined(
            "a b c",
            "50s",
            &(steps(script) + &expects(&[expect])),
        ))
    };
    let rolling = "rolling = { nodes = 'c', end = 'crash', down = '8s' }";
    let text = cause(&[("10s", rolling)], "never_events = ['member-failed']");
    assert!(
        text.contains("rolling restart of c (line 8), active since 10.00s"),
        "{text}"
    );
    let text = cause(
        &[("1s", "crash = 'c'"), ("20s", "rolling = 'c'")],
        "sees = { c = 'failed' }",
    );
    assert!(
        text.contains("none is active here; crash c (line 8) ended at 21.00s"),
        "{text}"
    );
    let text = cause(
        &[("1s", "leave = 'c'"), ("20s", "crash = 'c'")],
        "sees = { c = 'alive' }",
    );
    assert!(
        text.contains("leave c (line 8), active") && !text.contains("crash"),
        "{text}"
    );
}

#[test]
fn a_step_that_ends_many_processes_takes_one_line_with_those_that_are_down() {
    let steps = steps(&[
        ("1s", "leave = 'n3..n12'"),
        ("9s", "restart = 'n3'"),
        ("20s", "cut = ['n1', 'n2']"),
        ("21s", "query = { nodes = 'n1', name = 'load' }"),
    ]);
    let expects = expects(&["at = 'n1'\nanswers = { name = 'load', count = 12 }"]);
    let text = explanation(&joined(
        "n1..n12",
        "30s",
        &format!("answers = {{ load = '1' }}\n{steps}{expects}"),
    ));
    assert_eq!(text.matches("leave").count(), 1, "{text}");
    assert!(
        text.contains("leave n[4-12]") && text.contains("cut n1 | n2"),
        "{text}"
    );
}

#[test]
fn a_restart_that_loses_a_key_is_pointed_out() {
    let steps = steps(&[
        ("1s", "key = { nodes = 'a', install = 'second' }"),
        ("3s", "key = { nodes = 'a', use = 'second' }"),
        ("5s", "restart = 'b'"),
    ]);
    let expects = expects(&["sees = { b = 'alive' }"]);
    let text = explanation(&joined(
        "a b",
        "40s",
        &format!("encrypt = true\n{steps}{expects}"),
    ));
    let nodes =
        "a, b (started at 5.00s, without the earlier key changes, as it has no keyring_file)";
    assert!(text.contains(nodes), "{text}");
}

/// Returns the causes of all failures in the timelines of several seeds.
fn causes(scenario: &str) -> BTreeSet<String> {
    let mut causes = BTreeSet::new();
    for seed in 1..=5 {
        let (_, text) = run(scenario, &format!("--seed {seed} --set plays=1"));
        let lines = text
            .lines()
            .filter_map(|it| it.trim().strip_prefix("because of "));
        causes.extend(lines.map(|it| it.split(';').next().unwrap().to_owned()));
    }
    causes
}

#[test]
fn a_certain_cause_outranks_packet_loss() {
    let rotation = steps(&[
        ("1s", "key = { nodes = 'a', install = 'second' }"),
        ("6s", "key = { nodes = 'a', use = 'second' }"),
        ("11s", "key = { nodes = 'a', remove = 'first' }"),
    ]);
    for (keys, fault, cause) in [
        (
            format!("encrypt = true\n{rotation}"),
            "restart = 'c'",
            "different keys",
        ),
        (
            "wire = 'native'".to_owned(),
            "restart = { nodes = 'c', wire = 'memberlist' }",
            "different encodings (wire)",
        ),
        (
            String::new(),
            "cut_one_way = { from = 'c', to = '*' }",
            "cut c -> a,b,c,d,e (line 11)",
        ),
    ] {
        let more = format!("{keys}\n[link]\nloss = '10%'\n{}", steps(&[("20s", fault)]));
        assert_eq!(
            causes(&joined("a b c d e", "50s", &more)),
            [cause.to_owned()].into()
        );
    }
}

#[test]
fn a_step_that_found_its_fault_in_effect_is_not_blamed() {
    for (fault, cause) in [
        ("cut = ['a', '*']", "cut a | b,c (line 8)"),
        ("pause = 'a'", "pause a (line 8)"),
        ("unplug = 'a'", "unplug a (line 8)"),
        (
            "link = { from = 'a', block = 'all' }",
            "link a -> all: udp and tcp blocked (line 8)",
        ),
    ] {
        let scenario = joined("a b c", "30s", &steps(&[("1s", fault), ("2s", fault)]));
        assert_eq!(causes(&scenario), [cause.to_owned()].into());
    }
}

#[test]
fn a_fault_that_has_ended_or_is_elsewhere_does_not_outrank_packet_loss() {
    let loss = "link = { from = 'c', both = true, loss = '100%' }";
    let earlier = steps(&[
        ("10s", "cut = ['c', '*']"),
        ("11.2s", "heal = 'all'"),
        ("14s", loss),
    ]);
    let causes = causes(&joined("a b c", "50s", &earlier));
    assert_eq!(
        causes,
        ["link c <-> all: loss 100% (line 14)".to_owned()].into()
    );

    for fault in ["rolling = 'c'", "move = 'c'"] {
        let scenario = joined("a b c d e", "90s", &steps(&[("5s", fault), ("60s", loss)]));
        let (_, text) = run(&scenario, "--from 60s");
        let mut lines = text.lines().filter(|it| it.contains("because")).peekable();
        assert!(
            lines.peek().is_some() && lines.all(|it| it.contains("of link")),
            "{text}"
        );
    }

    let elsewhere = steps(&[
        ("1s", "key = { nodes = 'a', install = 'second' }"),
        ("4s", "key = { nodes = 'a', use = 'second' }"),
        ("7s", "key = { nodes = 'a', remove = 'first' }"),
        ("10s", "restart = { nodes = 'd', join = [] }"),
        (
            "10s",
            "link = { from = 'c', to = ['a', 'b'], both = true, loss = '100%' }",
        ),
    ]);
    let (_, text) = run(
        &joined("a b c d", "50s", &format!("encrypt = true\n{elsewhere}")),
        "",
    );
    assert!(text.contains("because of link c <-> a,b"), "{text}");
}
