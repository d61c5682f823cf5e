//! Every kind of fault occurs, and the report warns if a configured fault did not.

use villein_sim::faults::Faults;
use villein_sim::play::{Outcome, Verdict};

use super::{met, steps};

/// Plays five nodes for 40 s, with the link settings `link` and the additional text `more`.
fn play(link: &str, more: &str) -> Outcome {
    super::play(&format!(
        r#"
        [run]
        until = "40s"
        [cluster]
        nodes = ["a", "b", "c", "d", "e"]
        start = "joined"
        config = {{ push_pull_interval = "5s" }}
        [link]
        delay = "1ms..5ms"
        {link}
        {more}
        "#
    ))
}

/// Plays a run in which each of these faults must happen.
fn check<const N: usize>(link: &str, more: &str, counts: fn(&Faults) -> [u64; N]) {
    let outcome = play(link, more);
    assert_eq!(
        outcome.verdict,
        Verdict::AsExpected,
        "{link}{more}: {:?}, {:?}",
        outcome.unmet,
        outcome.broken
    );
    assert!(
        !counts(&outcome.faults).contains(&0),
        "{link}{more}: it never happened: {:?}",
        outcome.faults
    );
    assert_eq!(super::warnings(&outcome), [""; 0], "{link}{more}");
}

#[test]
fn each_fault_of_a_link_fires() {
    let lossy = ["loss", "duplicate", "reorder", "corrupt", "truncate"]
        .map(|key| format!("{key} = \"5%\"\n"));
    check(&lossy.concat(), "", |faults| {
        let Faults {
            lost,
            resent,
            duplicated,
            reordered,
            corrupted,
            truncated,
            ..
        } = *faults;
        [lost, resent, duplicated, reordered, corrupted, truncated]
    });
    check("mtu = 40", "", |faults| [faults.oversized]);
    check("clog = \"300ms\"\nrefuse = \"50%\"", "", |faults| {
        [faults.clogged, faults.refused]
    });
    check(r#"reset = "30%""#, "", |faults| [faults.resets]);
}

#[test]
fn each_fault_of_a_step_fires() {
    let first = [
        ("5s", r#"cut = [["a"], ["b", "c"]]"#),
        ("9s", r#"clock = { nodes = ["b"], forward = "1h" }"#),
        ("15s", r#"heal = "all""#),
        ("20s", r#"crash = ["d"]"#),
        ("30s", r#"restart = ["d"]"#),
    ];
    check("", &steps(&first), |faults| {
        [
            faults.cut,
            faults.clock_steps,
            faults.undeliverable,
            faults.refused,
            faults.restarts,
        ]
    });
    check(
        "",
        &steps(&[("5s", r#"cut_one_way = { from = ["a"], to = ["b"] }"#)]),
        |faults| [faults.cut],
    );
    let power = ("5s", r#"crash = { nodes = ["a"], power = true }"#);
    check("", &steps(&[power]), |faults| {
        [faults.timeouts + faults.resent]
    });
    let block = |kind| {
        steps(&[(
            "5s",
            &format!("link = {{ from = [\"a\"], both = true, block = \"{kind}\" }}"),
        )])
    };
    check("", &block("udp"), |faults| [faults.udp_blocked]);
    check("", &block("tcp"), |faults| [faults.tcp_blocked]);
    let forge = ("5s", r#"forge = { nodes = ["a"], count = 50 }"#);
    let stall = ("20s", r#"stall = { nodes = ["b"], activities = "probe" }"#);
    check("", &steps(&[forge, stall]), |faults| {
        [faults.forged, faults.stalled]
    });
}

/// The socket buffer of a frozen process holds a few thousand small packets.
#[test]
fn what_finds_no_room_in_a_frozen_process_is_dropped() {
    let steps = steps(&[
        ("5s", r#"pause = ["a"]"#),
        ("6s", r#"forge = { nodes = ["a"], count = 9000 }"#),
    ]);
    check("", &steps, |faults| [faults.overflowed]);
}

fn check_disk(more: &str, count: fn(&Faults) -> u64) {
    let outcome = super::play(&format!(
        "[run]\nuntil = \"40s\"\n[cluster]\nnodes = [\"a\", \"b\", \"c\"]\nsnapshot = true\n{more}"
    ));
    assert_eq!(
        outcome.verdict,
        Verdict::AsExpected,
        "{more}: {:?}, {:?}",
        outcome.unmet,
        outcome.broken
    );
    assert!(
        count(&outcome.faults) > 0,
        "{more}: it never happened: {:?}",
        outcome.faults
    );
}

#[test]
fn disks_are_slow_and_lose_what_is_on_its_way() {
    let slow = ("0s", r#"disk_slow = { nodes = "*", by = "30s" }"#);
    check_disk(&steps(&[slow]), |faults| faults.slow_writes);
    check_disk(&steps(&[slow, ("5s", r#"crash = ["b"]"#)]), |faults| {
        faults.lost_writes
    });
    let back = steps(&[
        slow,
        ("5s", r#"crash = { nodes = ["b"], power = true }"#),
        ("9s", r#"restart = ["b"]"#),
    ]);
    check_disk(
        &(back + "[[expect]]\nsees = { \"*\" = \"alive\" }\n"),
        |faults| faults.torn_writes,
    );
}

#[test]
fn a_name_may_be_unknown_or_lead_nowhere() {
    let named = |answer: &str| {
        super::play(&format!(
            "[run]\nuntil = \"20s\"\n[cluster]\nnodes = [\"a\", \"b\"]\nretry_join = {{ targets = [\"seeds.example\"], interval = \
             \"5s\" }}\n[[step]]\nat = \"0s\"\ndns = {{ \"seeds.example\" = {answer} }}\n"
        ))
    };
    assert!(named("[]").faults.unresolved > 0);
    assert!(named("\"server misbehaving\"").faults.unresolved > 0);
    assert!(named("[\"10.0.0.200\"]").faults.misresolved > 0);
}

#[test]
fn a_member_can_move_to_another_host_or_its_host_take_another_name() {
    let play = |before, after| {
        let steps = steps(&[("5s", before), ("20s", after)]);
        let outcome = super::play(&format!(
            "[run]\nuntil = \"60s\"\n[cluster]\nnodes = [\"a\", \"b\", \"c\", \"z\"]\n[[node]]\nname = \"z\"\ndown = true\n{steps}\n\
             [[expect]]\nconverged = true\n"
        ));
        met(&outcome);
        outcome.faults
    };
    assert_eq!(
        play(
            r#"leave = ["b"]"#,
            r#"restart = { nodes = ["z"], as = "b" }"#
        )
        .moved,
        1
    );
    assert_eq!(
        play(
            r#"crash = ["b"]"#,
            r#"restart = { nodes = ["b"], as = "z" }"#
        )
        .renamed,
        1
    );
}

#[test]
fn a_cluster_that_starts_joined_can_have_a_spare_host() {
    met(&super::play(
        r#"
        [run]
        until = "20s"
        [cluster]
        nodes = ["a", "b", "spare"]
        start = "joined"
        [[node]]
        name = "spare"
        down = true
        [[step]]
        at = "10s"
        restart = ["spare"]
        [[expect]]
        by = "9s"
        at = ["a", "b"]
        sees = { a = "alive", b = "alive", spare = "none" }
        [[expect]]
        at = ["a", "b", "spare"]
        sees = { "*" = "alive" }
        "#,
    ));
}

#[test]
fn a_frozen_process_reads_what_waited_before_it_blames_anybody() {
    let expects = r#"
        [[expect]]
        from = "5s"
        at = ["a"]
        never_events = ["member-failed"]
        [[expect]]
        at = ["a"]
        logs = { contains = "has failed, no acks received", count = 0 }
        [[expect]]
        converged = true
        "#;
    let outcome = play(
        "",
        &(steps(&[("5s", r#"pause = ["a"]"#), ("8s", r#"resume = ["a"]"#)]) + expects),
    );
    met(&outcome);
    assert_eq!(outcome.faults.pauses, 1);
}

#[test]
fn a_node_whose_activities_are_stalled_for_long_is_found_failed_and_comes_back() {
    let expects = r#"
        [[expect]]
        by = "20s"
        at = ["b", "c", "d", "e"]
        sees = { a = "failed" }
        [[expect]]
        by = "40s"
        converged = true
        "#;
    let outcome = play(
        "",
        &(steps(&[("5s", r#"stall = ["a"]"#), ("20s", r#"unstall = ["a"]"#)]) + expects),
    );
    met(&outcome);
    assert!(outcome.faults.stalled > 0);
}

#[test]
fn a_fault_that_never_fires_is_warned_of() {
    let outcome = play(
        "",
        &steps(&[(
            "39s",
            r#"link = { from = ["a"], to = ["b"], reset = "0.0001%" }"#,
        )]),
    );
    assert_eq!(
        super::warnings(&outcome),
        ["warning: the scenario asks for reset, but it never happened"]
    );
}

/// Checks that `e` is still alone after some steps, because an event reaches only the others.
fn check_e_is_alone(before: &[(&str, &str)]) {
    let event = (
        "8s",
        r#"event = { nodes = ["a"], name = "deploy", coalesce = false }"#,
    );
    let steps = steps(&[before, &[event]].concat());
    let heard = |at: &str, count| {
        format!(
            "[[expect]]\nat = {at}\nevents = {{ kind = \"user\", name = \"deploy\", count = {count} }}\n"
        )
    };
    met(&play(
        "",
        &(steps
            + &heard(r#"["e"]"#, 0)
            + &heard(r#"["a", "b", "c", "d"]"#, 1)
            + "[[expect]]\nat = 'a..d'\nsees = { '*' = 'alive', e = 'failed' }"),
    ));
}

#[test]
fn a_heal_plugs_no_host_in() {
    let cut = r#"cut = [["a"], ["e"]]"#;
    check_e_is_alone(&[
        ("5s", r#"unplug = ["e"]"#),
        ("5s", cut),
        ("6s", r#"heal = "all""#),
        ("6s", cut),
        ("7s", r#"heal = [["a", "b"], ["c", "d", "e"]]"#),
    ]);
}

#[test]
fn a_plug_ends_no_cut() {
    let cut = ("5s", r#"cut = [["e"], ["a", "b", "c", "d"]]"#);
    check_e_is_alone(&[cut, ("6s", r#"unplug = ["e"]"#), ("7s", r#"plug = ["e"]"#)]);
}

#[test]
fn in_a_cluster_of_two_the_host_that_cannot_send_blames_itself() {
    let steps = steps(&[("10s", r#"unplug = "n1""#), ("20s", r#"why = "n1""#)]);
    let expect = "[[expect]]\nat = \"n1\"\nreplies = \"[host-down] n1 reaches none of n2\"\n";
    met(&super::play(&format!(
        "[run]\nuntil = \"40s\"\n[cluster]\ncount = 2\n{steps}{expect}"
    )));
}
