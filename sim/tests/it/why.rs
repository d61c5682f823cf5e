//! What `serf why` says about particular faults.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use villein_core::internal::fact::{Fact, Observed};
use villein_sim::measure::experiment::why::combined;
use villein_sim::measure::experiment::why::truth::{Moment, refute};
use villein_sim::scenario::{HostId, Scenario};
use villein_sim::testing::World;
use villein_testing::is_thorough;

use crate::{expects, joined, met, play, steps};

/// Asks a member of a cluster of seven at 100 s, and expects each phrase in the reply, unless it starts with `!`.
fn assert_answer(faults: &str, asker: &str, phrases: &[&str]) {
    let why = steps(&[("100s", &format!("why = {asker:?}"))]);
    let expects = phrases.iter().map(|it| {
        let (text, count) = it.strip_prefix('!').map_or((*it, 1), |text| (text, 0));
        format!(
            "[[expect]]\nat = {asker:?}\nreplies = {{ contains = {text:?}, count = {count} }}\n"
        )
    });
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
    let seeds = 0..if is_thorough() { 100 } else { 4 };
    let (report, is_true) = combined::run(seeds, 2, &AtomicBool::new(false), &|_| ());
    assert!(is_true, "{report}");
}

#[test]
fn two_hosts_whose_packets_are_lost_get_the_blame_in_one_finding() {
    let cut = "cut_one_way = { from = \"n1..2\", to = \"n3..7\" }";
    let blames = "at = \"n1\"\nreplies = \"why: [one-way-link] From n1, n2 to n3..7: \"";
    let no_other = "at = \"n1\"\nreplies = { contains = \"host-down\", count = 0 }";
    for at in ["15s", "20s", "30s"] {
        let script = steps(&[("10s", cut), (at, "why = \"n1\"")]);
        let scenario = joined("n1..7", "45s", "") + &script + &expects(&[blames, no_other]);
        met(&play(&scenario));
    }
}

#[test]
fn loss_between_two_sites_blames_the_line() {
    let fault = link(r#"from = "n1..n4", to = "n5..n7", both = true, loss = "15%""#);
    assert_answer(
        &fault,
        "n1",
        &["why: [loss] Between n5..7 and n1..4: ", "causes: a line"],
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
    let facts =
        "Among n4..7: UDP pings from a new source port get no answer, and TCP does not connect.";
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

#[test]
fn loss_between_three_sites_or_to_hashicorp_agents_blames_no_host() {
    let line = |from, to| {
        link(&format!(
            "from = {from:?}, to = {to:?}, both = true, loss = \"20%\""
        ))
    };
    let hashicorp = "[[node]]\nname = \"n6..n7\"\nlike = \"serf-0.9\"\n".to_owned();
    for more in [line("n1..n3", "n4..n5"), hashicorp] {
        assert_answer(
            &(more + &line("n1..n5", "n6..n7")),
            "n1",
            &["causes: a line", "!the interface"],
        );
    }
}

#[test]
fn loss_everywhere_does_not_hide_a_cut() {
    let faults =
        link(r#"loss = "15%""#) + &link(r#"from = "n2", to = "n3", both = true, block = "all""#);
    assert_answer(
        &faults,
        "n1",
        &["[partial-link] Between n2 and n3", "[loss] Between all"],
    );
}

#[test]
fn lost_udp_after_a_graceful_restart_is_a_fault() {
    let block = r#"link = { to = "n3", block = "udp" }"#;
    let faults = steps(&[
        ("50s", r#"stop = "n3""#),
        ("50.1s", block),
        ("50.2s", r#"restart = "n3""#),
    ]);
    assert_answer(&faults, "n1", &["[udp-blocked]", "![undecided]"]);
}

#[test]
fn a_planned_restart_neither_invents_nor_hides_a_crash() {
    let after = |fault, end| {
        steps(&[
            ("10s", fault),
            ("50s", end),
            ("70s", r#"leave = "n2""#),
            ("80s", r#"restart = "n2""#),
        ])
    };
    assert_answer(
        &after(r#"unplug = "n2""#, r#"plug = "n2""#),
        "n1",
        &["![crashed]", "[unknown] n2 failed"],
    );
    assert_answer(
        &after(r#"crash = "n3""#, r#"restart = "n3""#),
        "n2",
        &["[crashed] n3"],
    );
}

#[test]
fn a_member_that_was_cut_off_is_no_witness_of_a_crash() {
    let faults = steps(&[
        ("10s", r#"unplug = "n2""#),
        ("60s", r#"leave = "n3""#),
        ("70s", r#"restart = "n3""#),
        ("80s", r#"plug = "n2""#),
    ]);
    for asker in ["n1", "n3"] {
        assert_answer(&faults, asker, &["![crashed]"]);
    }
}

#[test]
fn an_asker_that_has_forgotten_its_peers_is_cut_off() {
    let cut = steps(&[("5s", "cut = [['n1'], ['n2..7']]")]);
    let faults = format!("[[node]]\nname = 'n1..7'\ntags = {{ forget_after = '10s' }}\n{cut}");
    assert_answer(&faults, "n1", &["[host-down] n1 is cut off"]);
    assert_answer(&faults, "n2", &["!cut off"]);
}

#[test]
fn a_sample_decides_about_the_mtu() {
    let script = steps(&[("1s", "link = { mtu = 1250 }"), ("2s", "why = 'n1'")])
        + &expects(&["at = 'n1'\nreplies = 'why: no fault'"]);
    met(&play(&joined("n1..130", "16s", &script)));
}

#[test]
fn a_wrong_protocol_direction_or_host_is_refuted() {
    let text = "[run]\nuntil = \"9s\"\n[cluster]\ncount = 4\nstart = \"joined\"\n\
        [[link]]\nfrom = \"n1\"\nto = \"n2\"\nblock = \"udp\"\n\
        [[link]]\nfrom = \"n3\"\nto = \"n4\"\nblock = \"all\"\nstateful = true\n\
        [[link]]\nfrom = \"n1\"\nto = \"n4\"\nloss = \"20%\"\n";
    let scenario = Scenario::parse("test", text).unwrap();
    let mut world = World::settled(&scenario, 1, Duration::ZERO);
    let moments = [Moment::of(&world, &scenario)];
    let members = world.node(HostId(0)).expect("it runs").members();
    let holds = |observed, figure, from: &[u32], to: &[u32]| {
        let end = |&it: &u32| {
            let info = &members[it as usize - 1].info;
            (info.name.clone(), info.addr.socket_addr())
        };
        let [from, to] = [from, to].map(|it| it.iter().map(end).collect());
        refute(
            &Fact {
                observed,
                figure,
                from,
                to,
                is_both_ways: false,
            },
            &moments,
        )
        .is_none()
    };
    for (observed, from, to) in [
        (Observed::UdpLost, 1, 2),
        (Observed::UdpArrives, 2, 1),
        (Observed::TcpLost, 3, 4),
        (Observed::TcpWorks, 4, 3),
        (Observed::PacketLoss, 1, 4),
    ] {
        assert!(holds(observed, 0, &[from], &[to]) && !holds(observed, 0, &[to], &[from]));
    }
    assert!(!holds(Observed::TcpLost, 0, &[1], &[2]));
    assert!(!holds(Observed::UdpLost, 0, &[1, 3], &[2]));
    assert!(!holds(Observed::PacketLoss, 90, &[1], &[4]));
    assert!(!holds(Observed::PacketLoss, 10, &[1], &[3]));
    assert!(!holds(Observed::PingLoss, 10, &[1, 2], &[3, 4]));
}

#[test]
fn a_join_target_is_not_called_new_for_want_of_its_report() {
    let blocked = "[[link]]\nfrom = \"n7\"\nboth = true\nblock = \"tcp\"\n";
    let faults = format!("{blocked}{}", newcomer("n1", ""));
    assert_answer(&faults, "n7", &["[tcp-blocked]", "!only just started"]);
}
