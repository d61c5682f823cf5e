//! The conditions under which a suspect is marked as dead (`swim/verdict.rs`).

use crate::*;

/// Returns a node with live members n1 to n`peers`. It pings a member before it accepts a report of
/// its death.
fn node(peers: usize) -> SingleNode {
    SingleNode::with_peers(peers, |config| config.swim.lifeguard.ask_first = true)
}

#[test]
fn a_verdict_about_a_member_that_answers_is_not_believed() {
    let mut single = node(3);
    for _ in 0..20 {
        // HashiCorp's agents rebroadcast a dead message for seconds.
        single.hear(2, &[Message::Dead(accused(1, 1, 2))]);
        single.live(SECOND / 5, |_| true);
    }
    single.live(60 * SECOND, |_| true);
    assert_eq!(
        single.belief(1),
        Some((SwimState::Suspect, 1)),
        "it has not refuted the accusation, but answers"
    );
    assert!(
        !single
            .events()
            .iter()
            .any(|event| event.starts_with("member-failed"))
    );
}

#[test]
fn a_verdict_about_a_silent_member_counts_after_the_probe_timeout() {
    let mut single = node(3);
    single.hear(2, &[Message::Dead(accused(1, 1, 2))]);
    single.wait(499 * MILLISECOND);
    assert_eq!(single.belief(1), Some((SwimState::Suspect, 1)));
    single.wait(2 * MILLISECOND);
    assert_eq!(single.belief(1), Some((SwimState::Dead, 1)));
}

#[test]
fn a_verdict_about_a_member_that_could_have_refuted_its_suspicion_counts_at_once() {
    let mut single = node(3);
    single.hear(2, &[Message::Suspect(accused(1, 1, 2))]);
    single.wait(500 * MILLISECOND);
    single.hear(2, &[Message::Dead(accused(1, 1, 2))]);
    assert_eq!(single.belief(1), Some((SwimState::Dead, 1)));
}

/// Returns the time from the first suspicion of n1 to its death, or `None` if it survives a minute.
/// n1 answers pings only after `answers_after`.
fn death_of_a_suspect(answers_after: Duration) -> Option<Duration> {
    let mut single = node(3);
    let begun = single.now;
    single.hear(2, &[Message::Suspect(accused(1, 1, 2))]);
    while single.now < begun + 60 * SECOND {
        let answers = single.now >= begun + answers_after;
        single.live(10 * MILLISECOND, |number| answers || number != 1);
        if single.belief(1) == Some((SwimState::Dead, 1)) {
            return Some(single.now.since(begun));
        }
    }
    None
}

#[test]
fn a_suspect_is_asked_before_its_suspicion_ends_and_that_takes_no_time() {
    let death = death_of_a_suspect(60 * SECOND).expect("a silent member dies");
    // n2 and this node suspect n1, which is one confirmation. For 4 members the formula in
    // protocol.md 1.6 gives 11.4 s.
    assert!((11 * SECOND..12 * SECOND).contains(&death), "{death:?}");
    assert_eq!(
        death_of_a_suspect(death - 600 * MILLISECOND),
        None,
        "it answered the last ping"
    );
}

/// Waits for the next probe of n1 and answers it through a helper. Other members answer pings.
fn probe_through_a_helper(single: &mut SingleNode) {
    for _ in 0..10_000 {
        single.wait(MILLISECOND);
        for (to, message) in single.sent() {
            let number = (1..=4)
                .find(|&number| addr(number) == to)
                .expect("a known address");
            match message {
                Message::Ping(ping) if number != 1 => single.ack(number, ping.seq),
                Message::IndirectPing(ask) => {
                    single.ack(number, ask.seq);
                    return single.out.clear();
                }
                _ => (),
            }
        }
    }
    panic!("no probe within ten seconds");
}

/// Waits for the next probe of n1 and refuses its stream ping. Other members answer pings. If
/// `nacks` is set, helpers send nacks.
fn refused_probe(single: &mut SingleNode, nacks: bool) {
    for _ in 0..10_000 {
        single.wait(MILLISECOND);
        let stream = single.dials().pop();
        let mut asked = Vec::new();
        for (to, message) in single.sent() {
            let number = (1..=4)
                .find(|&number| addr(number) == to)
                .expect("a known address");
            match message {
                Message::Ping(ping) if number != 1 => single.ack(number, ping.seq),
                Message::IndirectPing(ask) => asked.push((number, ask.seq)),
                _ => (),
            }
        }
        single.out.clear();
        if let Some(Dial { id, .. }) = stream {
            single.refuse(id);
            asked
                .into_iter()
                .filter(|_| nacks)
                .for_each(|(helper, seq)| single.hear(helper, &[Message::Nack(seq)]));
            return;
        }
    }
    panic!("no probe within ten seconds");
}

#[test]
fn a_process_whose_host_refuses_two_probes_is_dead_if_somebody_else_gets_no_answer_either() {
    for nacks in [true, false] {
        let mut single = node(4);
        refused_probe(&mut single, nacks);
        single.wait(500 * MILLISECOND);
        assert_eq!(
            single.belief(1),
            Some((SwimState::Suspect, 1)),
            "the process may be restarting"
        );
        refused_probe(&mut single, nacks);
        let expected = if nacks {
            SwimState::Dead
        } else {
            SwimState::Suspect
        };
        assert_eq!(single.belief(1), Some((expected, 1)));
    }
}

#[test]
fn refused_probes_prove_nothing_about_a_member_that_did_not_answer_datagrams_before() {
    let mut single = node(4);
    // The member may have announced its stop in a datagram that was lost like the others.
    probe_through_a_helper(&mut single);
    for _ in 0..3 {
        refused_probe(&mut single, true);
        assert_ne!(single.belief(1), Some((SwimState::Dead, 1)));
    }
}

#[test]
fn a_killed_agent_without_the_native_encoding_is_dead_after_refused_probes_too() {
    let mut cluster = Cluster::joined(5, |config| config.wire = Wire::Memberlist);
    cluster.crash(1);
    cluster.run(10 * SECOND);
    let gone = Log::MarkGone(name(1));
    assert!(cluster.observed.logs.iter().any(|it| it.log == gone));
}

#[test]
fn a_suspect_that_has_answered_is_dead_after_two_more_refused_probes_not_after_one() {
    let mut single = node(4);
    single.hear(2, &[Message::Suspect(accused(1, 1, 2))]);
    single.live(10 * MILLISECOND, |_| true);
    for expected in [SwimState::Suspect, SwimState::Dead] {
        refused_probe(&mut single, true);
        assert_eq!(single.belief(1), Some((expected, 1)));
    }
}

#[test]
fn a_member_that_is_cut_off_again_and_again_for_a_moment_makes_nobody_fail() {
    for seconds in [1, 2, 3] {
        let mut cluster = Cluster::joined(9, |_| ());
        for _ in 0..20 {
            cluster.cut(&[7], &[0, 1, 2, 3, 4, 5, 6, 8]);
            cluster.run(seconds * SECOND);
            cluster.heal();
            cluster.run(2 * SECOND);
        }
        assert_eq!(
            cluster.count_events("member-failed"),
            0,
            "cuts of {seconds} s: {:?}",
            cluster.observed.events
        );
    }
}

#[test]
fn a_member_that_was_cut_off_for_two_seconds_makes_nobody_fail() {
    let mut cluster = Cluster::joined(16, |_| ());
    for round in 0..16 {
        let others: Vec<usize> = (0..16).filter(|&number| number != round).collect();
        cluster.cut(&[round], &others);
        cluster.run(2 * SECOND);
        cluster.heal();
        cluster.run(60 * SECOND);
        assert_eq!(
            cluster.count_events("member-failed"),
            0,
            "after n{round} was cut off: {:?}",
            cluster.observed.events
        );
    }
}

#[test]
fn a_killed_process_is_known_to_all_within_seven_seconds() {
    for number in 1..8 {
        let mut cluster = Cluster::joined(8, |_| ());
        cluster.run(number as u32 * 370 * MILLISECOND);
        cluster.crash(number);
        cluster.run(7 * SECOND);
        assert_eq!(
            cluster.count_events("member-failed"),
            7,
            "n{number}: {:?}",
            cluster.observed.events
        );
    }
}

#[test]
fn a_process_that_is_back_within_two_seconds_is_never_reported() {
    let mut cluster = Cluster::joined(8, |_| ());
    for round in 0..21 {
        let number = 1 + round % 7;
        cluster.run(round as u32 * 130 * MILLISECOND);
        cluster.crash(number);
        cluster.run(2 * SECOND);
        cluster.start(number, 2 + round as u64);
        cluster.join(number, 0);
        cluster.run(30 * SECOND);
        assert_eq!(
            cluster.count_events("member-failed"),
            0,
            "round {round}: {:?}",
            cluster.observed.events
        );
    }
}

#[test]
fn a_member_that_restarted_alone_finds_those_who_probe_it() {
    for wait in 0..4 {
        let mut cluster = Cluster::joined(2, |_| ());
        cluster.run(wait * 250 * MILLISECOND);
        cluster.crash(0);
        cluster.run(SECOND);
        // n0 starts without joining anybody, so it can only learn of n1 from its probes.
        cluster.start(0, 2);
        cluster.run(3 * SECOND);
        assert_eq!(
            (cluster.statuses(0).len(), cluster.statuses(1).len()),
            (2, 2),
            "{:?}",
            cluster.observed.events
        );
        assert_eq!(
            cluster.count_events("member-failed"),
            0,
            "{:?}",
            cluster.observed.events
        );
    }
}

#[test]
fn a_member_that_was_silent_for_a_while_is_asked_again_before_a_verdict_counts() {
    let mut single = node(3);
    single.hear(2, &[Message::Suspect(accused(1, 1, 2))]);
    single.live(3 * SECOND, |number| number != 1);
    single.hear(2, &[Message::Dead(accused(1, 1, 2))]);
    single.live(2 * SECOND, |_| true);
    assert_eq!(single.belief(1), Some((SwimState::Suspect, 1)));
}
