//! A member's contact with its cluster under faults of networks and processes, and the failed
//! members that it learns after a restart.

use villein_core::MemberEventKind;
use villein_sim::play::{Outcome, play_once};
use villein_sim::results::timeline::Entry;
use villein_sim::scenario::Scenario;

use crate::{expects, joined, met, play, steps};

const CUT_OFF: &str = "Contact changed to cut-off";
const DECLARED: &str = "had declared this one failed";

fn numbered(count: usize, until: &str, more: &str) -> Scenario {
    let run = format!("[run]\nuntil = {until:?}\nlogs = true\n");
    let text = format!("{run}[cluster]\ncount = {count}\nstart = \"joined\"\n{more}");
    Scenario::parse("test.toml", &text).unwrap_or_else(|error| panic!("{error}"))
}

fn first(outcome: &Outcome, is_wanted: impl Fn(&Entry) -> bool) -> Option<u64> {
    let mut entries = outcome.timeline.entries().iter();
    entries
        .find(|(_, it)| is_wanted(it))
        .map(|(at, _)| at.as_nanos())
}

fn cut_off_at(outcome: &Outcome) -> Option<u64> {
    first(
        outcome,
        |it| matches!(it, Entry::Log { text, .. } if text.contains(CUT_OFF)),
    )
}

/// Returns in how many seeds a member that loses all its links knows it before another reports it.
fn knows_first(count: usize, seeds: u64) -> u64 {
    let cut = format!("cut = [\"n1\", \"n2..n{count}\"]");
    let is_in_time = |&seed: &u64| {
        let fault = [&*cut, "unplug = \"n1\""][seed as usize % 2];
        let at = format!("{}ms", 5_000 + seed * 7 % 1_000);
        let more = format!("[link]\ndelay = \"1ms..5ms\"\n{}", steps(&[(&at, fault)]));
        let outcome = play_once(&numbered(count, "30s", &more), seed);
        let is_report = |it: &Entry| matches!(it, Entry::Member { kind: MemberEventKind::Failed, name, .. } if name == "n1");
        let reported = first(&outcome, is_report).expect("it is reported");
        cut_off_at(&outcome).is_some_and(|at| at < reported)
    };
    (0..seeds).filter(is_in_time).count() as u64
}

fn assert_loss_cuts_nobody_off(count: usize, until: &str) {
    let lossy = "[link]\ndelay = \"1ms..5ms\"\nloss = \"10%\"";
    let outcome = play_once(&numbered(count, until, lossy), 1);
    met(&outcome);
    assert_eq!(cut_off_at(&outcome), None, "{count} members");
}

#[test]
fn a_member_knows_that_it_is_cut_off_before_it_is_reported() {
    assert_eq!([3, 10].map(|count| knows_first(count, 10)), [10; 2]);
}

#[test]
fn packet_loss_cuts_nobody_off() {
    for count in [2, 5] {
        assert_loss_cuts_nobody_off(count, "20m");
    }
}

#[test]
#[ignore = "run by .ci/stress"]
fn slow_contact_is_right_in_many_seeds_and_for_a_day() {
    for count in [3, 10, 100] {
        let in_time = knows_first(count, 1_000);
        println!("{count} members: cut off first in {in_time} of 1,000 seeds");
        assert!(in_time >= 990);
    }
    for count in [2, 3, 10] {
        assert_loss_cuts_nobody_off(count, "24h");
    }
}

fn logs(at: &str, text: &str, count: u32) -> String {
    format!("at = {at:?}\nlogs = {{ contains = {text:?}, count = {count} }}")
}

#[test]
fn a_member_that_was_stalled_or_cut_off_learns_once_that_it_was_declared_failed() {
    for (peers, begin, end) in [
        ("villein", "pause = \"n1\"", "resume = \"n1\""),
        ("villein", "unplug = \"n1\"", "plug = \"n1\""),
        ("serf-0.9", "pause = \"n1\"", "resume = \"n1\""),
    ] {
        let nodes = format!("[[node]]\nname = \"n2..n5\"\nlike = {peers:?}\n");
        met(&play(&format!(
            "{}{}{}",
            joined("n1..n5", "120s", &nodes),
            steps(&[("5s", begin), ("25s", end)]),
            expects(&[
                &logs("n1", DECLARED, 1),
                &logs("n1", CUT_OFF, 1),
                &logs("n1", "Contact changed to connected", 1),
                &logs("n2..n5", DECLARED, 0),
                &logs("n2..n5", CUT_OFF, 0),
            ])
        )));
    }
}

#[test]
fn restarts_of_every_kind_keep_the_failed_members_and_their_expiry() {
    for end in ["stop", "leave", "crash"] {
        for disk in ["kept", "lost"] {
            let rolling = format!(
                "rolling = {{ nodes = \"n1..n6\", end = {end:?}, disk = {disk:?}, join = \"n1..n6\" }}"
            );
            let more = "snapshot = true\nconfig = { reconnect_timeout = \"4m\" }";
            met(&play(&format!(
                "{}{}{}",
                joined("n1..n8", "275s", more),
                steps(&[("5s", "crash = \"n7..n8\""), ("60s", &rolling)]),
                expects(&[
                    "by = \"245s\"\nsees = { \"n7..n8\" = \"failed\" }",
                    "sees = { \"n7..n8\" = \"none\" }",
                    "from = \"60s\"\nevents = { kind = \"member-failed\", of = \"n7..n8\", count = 0 }",
                    "events = { kind = \"member-reap\", of = \"n7..n8\", count = 0 }",
                ])
            )));
        }
    }
}

#[test]
fn a_snapshot_keeps_a_removal_that_the_only_informant_has_missed() {
    for prune in [false, true] {
        let remove =
            format!("force_leave = {{ nodes = \"a\", target = \"down\", prune = {prune} }}");
        met(&play(&format!(
            "{}{}{}",
            joined("a b down", "240s", "snapshot = true"),
            steps(&[
                ("5s", "crash = \"down\""),
                ("30s", "cut = [\"a\", \"b\"]"),
                ("31s", &remove),
                ("90s", "stop = \"a\""),
                ("95s", "heal = \"all\""),
                ("100s", "restart = { nodes = \"a\", join = \"b\" }"),
            ]),
            expects(&[
                "at = \"b\"\nby = \"99s\"\nsees = { down = \"failed\" }",
                "at = \"a\"\nfrom = \"40s\"\nnever = { sees = { down = \"failed\" } }",
                "from = \"200s\"\nnever = { sees = { down = \"failed\" } }",
            ])
        )));
    }
}

#[test]
fn a_removal_in_an_old_snapshot_does_not_clear_a_later_failure() {
    for prune in [false, true] {
        let remove = format!("force_leave = {{ nodes = \"b\", target = \"x\", prune = {prune} }}");
        met(&play(&format!(
            "{}{}{}",
            joined("a b c x", "600s", "snapshot = true"),
            steps(&[
                ("5s", "crash = \"x\""),
                ("20s", &remove),
                ("30s", "stop = \"a\""),
                ("32s", "restart = { nodes = \"b\", join = \"c\" }"),
                ("36s", "restart = { nodes = \"c\", join = \"b\" }"),
                ("400s", "restart = { nodes = \"x\", join = [] }"),
                ("450s", "crash = \"x\""),
                ("480s", "restart = { nodes = \"a\", join = \"b\" }"),
            ]),
            expects(&["sees = { x = \"failed\" }"])
        )));
    }
}

#[test]
fn a_new_member_learns_the_failed_ones_from_villein_peers_behind_a_hashicorp_seed() {
    let nodes =
        "[[node]]\nname = \"seed\"\nlike = \"serf-0.9\"\n[[node]]\nname = \"new\"\ndown = true";
    met(&play(&format!(
        "{}{}{}",
        joined("seed a down new", "65s", nodes),
        steps(&[
            ("5s", "crash = \"down\""),
            ("60s", "restart = { nodes = \"new\", join = \"seed\" }"),
        ]),
        expects(&["sees = { down = \"failed\", \"*\" = \"alive\" }"])
    )));
}
