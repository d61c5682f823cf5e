//! What `serf why` says about particular faults.

use std::sync::atomic::AtomicBool;

use villein_sim::measure::experiment::why::combined;

use crate::{met, play, steps};

/// Asks a member of a cluster of seven at 100 s, and expects each phrase in the reply.
fn assert_answer(faults: &str, asker: &str, phrases: &[&str]) {
    let why = steps(&[("100s", &format!("why = {asker:?}"))]);
    let expects = phrases
        .iter()
        .map(|it| format!("[[expect]]\nat = {asker:?}\nreplies = {it:?}\n"));
    let expects = Vec::from_iter(expects).concat();
    met(&play(&format!(
        "[run]\nuntil = \"115s\"\n[cluster]\ncount = 7\nstart = \"joined\"\n{faults}{why}{expects}"
    )));
}

fn link(keys: &str) -> String {
    steps(&[("95s", &format!("link = {{ {keys} }}"))])
}

/// Starts n7 at 10 s, with a join target and other keys.
fn newcomer(target: &str, keys: &str) -> String {
    format!(
        "[[node]]\nname = \"n7\"\ndown = true\nretry_join = {{ targets = [{target:?}] }}\n{keys}\n"
    ) + &steps(&[("10s", r#"restart = "n7""#)])
}

#[test]
fn overlapping_faults_give_no_false_fact() {
    let (report, is_true) = combined::run(0..100, 2, &AtomicBool::new(false), &|_| ());
    assert!(is_true, "{report}");
}

#[test]
fn loss_between_two_sites_blames_the_line() {
    let fault = link(r#"from = "n1..n4", to = "n5..n7", both = true, loss = "15%""#);
    assert_answer(
        &fault,
        "n1",
        &[
            "why: [loss] Between n5, n6, n7 and n1, n2, n3, n4: ",
            "causes: a line",
        ],
    );
}

#[test]
fn tcp_is_judged_in_the_direction_of_the_fault() {
    let fault = link(r#"from = ["n4", "n5"], to = "n3", block = "udp", refuse = "100%""#);
    let facts = "[one-way-link] From n4, n5 to n3: no UDP arrives, and TCP connections are refused. \
                 From n3 to n4, n5: UDP arrives, and TCP works. Likely";
    assert_answer(&fault, "n1", &[facts]);
}

#[test]
fn a_stateful_firewall_names_both_ends() {
    let fault = link(r#"from = "n4..n7", to = "n4..n7", block = "all", stateful = true"#);
    let facts = "Among n4, n5, n6, n7: UDP pings from a new source port get no answer, and TCP does not connect.";
    assert_answer(&fault, "n1", &[facts, "causes: a stateful firewall"]);
}

#[test]
fn the_evidence_decides_which_cause_comes_first() {
    let restart = steps(&[("80s", r#"restart = "n3""#)]);
    for (fault, cause) in [
        (link(r#"to = "n3", block = "udp""#), "causes: a firewall"),
        (
            restart + &link(r#"to = "n3", block = "udp""#),
            "causes: stale NAT",
        ),
        (link(r#"to = "n3", reset = "100%""#), "causes: a proxy"),
        (
            link(r#"to = "n3", block = "udp", stateful = true, refuse = "100%""#),
            "causes: a NAT",
        ),
    ] {
        assert_answer(&fault, "n1", &[cause]);
    }
}

#[test]
fn a_lone_agent_learns_why_it_cannot_join() {
    assert_answer(
        &newcomer("seed.example", ""),
        "n7",
        &["[join-failing] n7 is alone", "seed.example"],
    );
    let blocked = newcomer("n1", "[[link]]\nfrom = \"n7\"\nblock = \"all\"");
    assert_answer(
        &blocked,
        "n7",
        &["n7 cannot join 10.0.0.1:7946", "causes: a firewall"],
    );
}

#[test]
fn a_seed_that_rejects_the_join_is_a_fault() {
    let other_cluster = "[[node]]\nname = \"n6\"\ndown = true\nlabel = \"other\"";
    let later = steps(&[
        ("1s", r#"restart = "n6""#),
        ("11s", r#"join = { nodes = ["n1"], targets = ["n7"] }"#),
    ]);
    assert_answer(
        &(newcomer("n6", other_cluster) + &later),
        "n1",
        &["[join-failing] n7"],
    );
}

#[test]
fn a_past_partition_names_the_whole_side() {
    let cut = r#"cut = [["n5", "n6"], ["n1", "n2", "n3", "n4", "n7"]]"#;
    let faults = steps(&[("10s", cut), ("70s", r#"heal = "all""#)]);
    assert_answer(&faults, "n1", &["n5, n6 failed together"]);
    assert_answer(&faults, "n5", &["this host and n6 were cut off together"]);
}
