//! The rules that keep `serf xray` harmless (`commands/xray/mod.rs`), and its findings in
//! beliefs that real agents hold only for moments.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;
use villein_core::Incarnation;
use villein_core::config::Versions;
use villein_core::diagnosis::SwimState;
use villein_core::internal::wire::{NodeState, StreamMessage};
use villein_testing::wait_until;

use crate::commands::xray::{findings, look};
use crate::support::fake_members::{Does, FakeMembers, push_pull};
use crate::support::open_files::can_open;
use crate::support::process::Process;
use crate::support::serf::{command, serf};

/// Starts members that have the same list, after `change`.
fn agreeing(count: usize, change: impl FnOnce(&mut Vec<NodeState>)) -> FakeMembers {
    FakeMembers::start(count, &[], |mut list| {
        change(&mut list);
        vec![Does::list(list); count]
    })
}

#[test]
fn each_member_gets_two_pings_and_one_empty_list_each_in_one_write_and_no_udp() {
    let members = agreeing(3, |_| {});
    let udp = members.udp(1);
    assert_eq!(look(&[&members.seed(), &members.seed()])["answered"], 3);
    for number in 0..3 {
        let [StreamMessage::Ping(ping), list, StreamMessage::Ping(named)] =
            &members.requests(number)[..]
        else {
            panic!("{:?}", members.requests(number));
        };
        assert_eq!((ping.node.as_bytes(), list), (&[][..], &push_pull(vec![])));
        assert_eq!(named.node.to_string(), format!("n{number}"));
    }
    assert!(udp.recv(&mut [0; 1_500]).is_err());
}

#[test]
fn a_member_that_is_too_old_or_answers_no_ping_gets_no_list() {
    let members = FakeMembers::start(3, &[], |mut list| {
        list[1].alive.versions = Versions([1, 3, 2, 2, 5, 4]);
        vec![Does::list(list.clone()), Does::list(list), Does::Nothing]
    });
    let reply = look(&["-timeout=1s", &members.seed()]);
    assert_eq!(findings(&reply), "frozen n2, silent n1");
    assert_eq!(reply["members"]["n1"]["answer"], "too-old");
    assert_eq!(members.requests(1), []);
    let is_ping = |request| matches!(request, StreamMessage::Ping(_));
    assert!(members.requests(2).into_iter().all(is_ping));
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
#[test]
fn eight_members_are_asked_at_one_time() {
    let members = FakeMembers::start(20, &[], |list| {
        [vec![Does::list(list)], vec![Does::Nothing; 19]].concat()
    });
    let xray = Process::spawn(&mut command(&["xray", "-timeout=1h", &members.seed()]));
    wait_until(|| members.asked() > 8);
    let threads = std::fs::read_dir(format!("/proc/{}/task", xray.id())).expect("it runs");
    assert_eq!((members.asked(), threads.count()), (1 + 8, 1 + 8));
}

#[test]
fn only_the_addresses_of_members_that_have_not_left_are_asked() {
    let members = agreeing(4, |list| {
        list[2].state = SwimState::Left;
        list.pop();
    });
    assert_eq!(look(&[&members.seed()])["agree"], true);
    assert_eq!(members.asked(), 2);
    let range = serf(&["xray", "127.0.0.0/30"]);
    assert_eq!(range.code, Some(1));
    assert!(range.stdout.contains("not a URL or a range"), "{range}");
}

#[test]
#[ignore = "run by .ci/run; needs /proc"]
fn slow_a_thousand_members_fit_into_64_mb() {
    if !can_open(2 * 1_000) {
        return;
    }
    let members = agreeing(1_000, |_| {});
    let xray = Process::spawn(&mut command(&[
        "xray",
        "-watch=1h",
        "-timeout=1m",
        &members.seed(),
    ]));
    xray.let_work(|| !xray.output.text().is_empty());
    xray.output.wait_for("all agree, 1000 alive");
    let status = std::fs::read_to_string(format!("/proc/{}/status", xray.id())).expect("it runs");
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let peak = peak.and_then(|text| text.trim_end_matches("kB").trim().parse::<u64>().ok());
    println!("{}{peak:?} kB", xray.end_by(Signal::INT, 0));
    assert!(peak.is_some_and(|kb| kb < 64_000), "{peak:?}");
}

#[test]
fn above_the_budget_a_sample_and_the_accused_are_asked_and_the_first_line_says_so() {
    if !can_open(2 * 200) {
        return;
    }
    let members = agreeing(200, |list| list[150].state = SwimState::Suspect);
    let run = serf(&["xray", "-budget=50kB", &members.seed()]);
    let sample = format!("200 members, a sample of {} asked", members.asked());
    assert!(run.stdout.starts_with(&sample), "{run}");
    assert!((3..10).contains(&members.asked()), "{run}");
    assert!(run.stdout.contains("DISPUTED n150: answers, but"), "{run}");
}

#[test]
fn an_answer_that_is_too_long_or_not_memberlists_is_refused() {
    // The heads of a push/pull with 2 GiB of state, and of an answer by HTTP.
    let long = b"\x06\x83\xa4Join\xc2\xa5Nodes\x00\xacUserStateLen\xce\x7f\xff\xff\xff";
    for (bytes, words) in [
        (&long[..], "gives an unreadable answer: "),
        (b"HTTP/1.1 400 Bad Request\r\n", "in another protocol"),
    ] {
        let members = FakeMembers::start(1, &[], |_| vec![Does::Answer(Arc::from(bytes))]);
        let run = serf(&["xray", &members.seed()]);
        assert_eq!((run.code, run.stdout.lines().count()), (Some(1), 1));
        assert!(run.stdout.contains(words), "{run}");
    }
}

#[test]
fn the_streams_to_dskit_begin_with_its_byte() {
    let members = FakeMembers::start(2, &[2], |list| vec![Does::list(list); 2]);
    assert_eq!(look(&["-as=Loki", &members.seed()])["answered"], 2);
    let run = serf(&["xray", &members.seed()]);
    assert!(run.stdout.contains("-as=dskit for Loki"), "{run}");
}

#[test]
fn disputes_old_incarnations_second_addresses_and_versions_are_named() {
    let members = FakeMembers::start(6, &[], |mut list| {
        list[4].alive.versions = Versions([6, 6, 6, 2, 5, 4]);
        let mut lists = vec![list; 6];
        lists[0][1].state = SwimState::Suspect;
        lists[2][2].alive.incarnation = Incarnation(7);
        lists[0][3].alive.addr = lists[0][5].alive.addr;
        lists.into_iter().map(Does::list).collect()
    });
    let reply = look(&[&members.seed()]);
    assert_eq!(findings(&reply), "disputed n1, late n2, twice n3, old n4");
    assert_eq!(reply["differ"]["n0"], json!({ "suspect@1": ["n1"] }));
    let text = serf(&["xray", &members.seed()]).stdout;
    let text = text
        .replace(&members.addrs[3].to_string(), "ADDRESS3")
        .replace(&members.addrs[5].to_string(), "ADDRESS5");
    insta::assert_snapshot!("xray_findings", text.split_once('\n').expect("a line").1);
}

#[test]
fn a_split_has_its_sides_and_names_stay_text() {
    let members = FakeMembers::start(12, &[], |mut list| {
        list[11].alive.node = "<b>\x1b[2J".into();
        let side = |is_small: bool| {
            let mut list = list.clone();
            let other = if is_small { 0..9 } else { 9..12 };
            list[other]
                .iter_mut()
                .for_each(|entry| entry.state = SwimState::Suspect);
            list.retain(|entry| !is_small || entry.state == SwimState::Alive);
            Does::list(list)
        };
        (0..12).map(|number| side(number >= 9)).collect()
    });
    let page = tempfile::NamedTempFile::new().expect("a file");
    let flag = format!("-report={}", page.path().display());
    let run = serf(&["xray", &flag, &members.seed()]);
    assert_eq!(run.code, Some(2));
    insta::assert_snapshot!("xray_split", run.stdout.split_once('\n').expect("a line").1);
    let html = std::fs::read_to_string(page.path()).expect("is written");
    assert!(html.contains("2 sides") && !html.contains("<b>\\"));
}

#[test]
fn the_failed_name_of_a_restarted_process_is_no_finding_without_serf() {
    let members = FakeMembers::start(2, &[], |mut list| {
        let mut old = list[1].clone();
        (old.alive.node, old.state) = ("old".into(), SwimState::Dead);
        list.push(old);
        vec![Does::list(list); 2]
    });
    let reply = look(&[&members.seed()]);
    assert_eq!(reply["members"]["old"]["belief"], "failed");
    assert_eq!(findings(&reply), "");
}

#[test]
fn a_server_that_is_listed_as_left_is_asked_and_missed() {
    let as_servers = |list: &mut Vec<NodeState>| {
        let tags = [("role", "consul"), ("dc", "dc1"), ("expect", "3")];
        let tags = tags.map(|(key, value)| (key.into(), value.into())).into();
        for server in &mut list[..3] {
            server.alive.meta = villein_core::internal::wire::tags::encode(&tags);
        }
    };
    assert_eq!(look(&[&agreeing(4, as_servers).seed()])["agree"], true);
    let cut_off = FakeMembers::start(4, &[], |mut list| {
        as_servers(&mut list);
        let alone = Does::list(vec![list[2].clone()]);
        list[2].state = SwimState::Left;
        let mut all = vec![Does::list(list); 4];
        all[2] = alone;
        all
    });
    assert_eq!(
        findings(&look(&[&cut_off.seed()])),
        "split null, servers null"
    );
    let forgotten = agreeing(4, |list| {
        as_servers(list);
        list.remove(2);
    });
    let run = serf(&["xray", &forgotten.seed()]);
    let line = "SERVERS  datacenter dc1 expects 3 servers, and has only n0..1\n";
    assert!(run.code == Some(2) && run.stdout.contains(line), "{run}");
}

#[test]
fn a_late_nack_shows_a_lost_link_and_no_answer_leaves_it_undecided() {
    let members = agreeing(3, |_| {});
    // Each answers for the links to n0 and n1. Only n0 says anything about the link to n2, late.
    for number in 0..3 {
        members.answer_indirect_pings(number, move |target| match (number, target) {
            (0, "n2") => Some((Duration::from_secs(3), false)),
            (_, "n2") => None,
            _ => Some((Duration::ZERO, true)),
        });
    }
    let reply = look(&["-links", &members.seed()]);
    assert_eq!(findings(&reply), "link n0, link n1");
    let text = |place: usize| reply["findings"][place]["text"].to_string();
    assert!(text(0).contains("pings to n2 get no answer"), "{reply}");
    assert!(text(1).contains("did not say whether"), "{reply}");
}

#[test]
fn a_member_that_stops_during_the_test_of_links_has_no_lost_links() {
    let mut stopping = None;
    let members = agreeing(2, |list| {
        stopping = Some(agreeing(1, |own| {
            own[0].alive.node = "n2".into();
            list.append(own);
            own.clone_from(list);
        }));
    });
    let stopping = Mutex::new(stopping);
    members.answer_indirect_pings(0, move |target| {
        drop(stopping.lock().expect("no panic").take());
        Some((Duration::ZERO, target != "n2"))
    });
    members.answer_indirect_pings(1, |target| Some((Duration::ZERO, target != "n2")));
    let reply = look(&["-links", &members.seed()]);
    assert_eq!(findings(&reply), "gone n2");
    assert!(
        reply["notes"].to_string().contains("links of n2"),
        "{reply}"
    );
}

#[test]
fn a_link_that_works_by_the_end_of_the_test_is_not_lost() {
    let (members, pings) = (agreeing(2, |_| {}), AtomicUsize::new(0));
    members.answer_indirect_pings(0, move |_| {
        Some((Duration::ZERO, pings.fetch_add(1, Ordering::Relaxed) >= 2))
    });
    members.answer_indirect_pings(1, |_| Some((Duration::ZERO, true)));
    assert_eq!(findings(&look(&["-links", &members.seed()])), "");
}
