//! The probe cycle, its relays and the health score (protocol.md 1.4, 1.5).

use villein_core::config::{Lifeguard, NackTiming};
use villein_core::diagnosis::Coordinate;

use crate::*;

/// Returns a node that knows n1 to n`peers` and has just sent its first ping. Also returns the
/// target's number and the ping's sequence number.
fn probing(peers: usize, change: impl FnOnce(&mut Config)) -> (SingleNode, usize, SeqNo) {
    let mut single = SingleNode::with_peers(peers, change);
    let (target, seq) = next_ping(&mut single);
    (single, target, seq)
}

/// Waits for the node's next ping. Returns the target's number and the ping's sequence number.
fn next_ping(single: &mut SingleNode) -> (usize, SeqNo) {
    for _ in 0..3_000 {
        single.wait(MILLISECOND);
        for (to, message) in single.sent() {
            if let Message::Ping(ping) = message {
                let target = (0..10)
                    .find(|&number| addr(number) == to)
                    .expect("a known address");
                return (target, ping.seq);
            }
        }
    }
    panic!("no ping within three seconds");
}

#[test]
fn a_ping_that_is_answered_ends_the_probe() {
    let (mut single, target, seq) = probing(1, |_| ());
    single.ack(target, seq);
    single.wait(500 * MILLISECOND);
    assert_eq!(single.belief(1), Some((SwimState::Alive, 1)));
    assert!(!single.logs().contains(&Log::PingFailed(name(1))));
}

#[test]
fn every_member_is_probed_once_per_pass() {
    let (mut single, first, seq) = probing(5, |_| ());
    let mut seen = Vec::from([first]);
    single.ack(first, seq);
    for _ in 1..10 {
        let (target, seq) = next_ping(&mut single);
        single.ack(target, seq);
        seen.push(target);
    }
    for pass in seen.chunks(5).skip(1) {
        let mut pass = pass.to_vec();
        pass.sort();
        assert_eq!(pass, [1, 2, 3, 4, 5], "all probes: {seen:?}");
    }
}

#[test]
fn an_unanswered_ping_asks_helpers_and_the_stream_then_suspects() {
    let (mut single, target, seq) = probing(4, |_| ());
    single.wait(501 * MILLISECOND);
    let is_asked = |message: &Message| match message {
        Message::IndirectPing(ask) => ask.seq == seq && ask.node == name(target) && ask.nack,
        _ => false,
    };
    assert_eq!(
        single
            .sent()
            .iter()
            .filter(|(_, message)| is_asked(message))
            .count(),
        3
    );
    assert!(
        single.dials().iter().any(|it| it.to == addr(target)),
        "the stream ping runs beside the helpers"
    );
    single.wait(500 * MILLISECOND);
    assert_eq!(single.belief(target), Some((SwimState::Suspect, 1)));
    assert!(single.logs().contains(&Log::Suspect(name(target))));
}

/// Returns the health score after a failed probe in which `nacks` helpers sent a nack.
fn score_after_a_failure(peers: usize, nacks: usize, change: impl FnOnce(&mut Config)) -> u8 {
    let (mut single, target, seq) = probing(peers, change);
    single.wait(501 * MILLISECOND);
    let helpers = (1..=peers).filter(|&helper| helper != target).take(nacks);
    helpers.for_each(|helper| single.hear(helper, &[Message::Nack(seq)]));
    single.wait(500 * MILLISECOND);
    assert_eq!(single.belief(target), Some((SwimState::Suspect, 1)));
    single.node.stats().health_score
}

#[test]
fn u01_missing_nacks_count_one_each_and_no_helper_counts_one() {
    assert_eq!(score_after_a_failure(4, 3, |_| ()), 0);
    assert_eq!(score_after_a_failure(4, 1, |_| ()), 2);
    assert_eq!(score_after_a_failure(1, 0, |_| ()), 1);
    assert_eq!(
        score_after_a_failure(4, 0, |config| config.swim.lifeguard = Lifeguard::UPSTREAM),
        3
    );
    assert_eq!(
        score_after_a_failure(4, 0, |config| config.swim.lifeguard.awareness = false),
        0,
        "switched off"
    );
}

#[test]
fn a_node_that_is_alone_reports_no_poor_health() {
    let (mut single, target, _) = probing(1, |_| ());
    single.wait(SECOND);
    assert_eq!(single.node.stats().health_score, 1);
    single.wait(60 * SECOND);
    assert_eq!(
        (single.status(target), single.node.stats().health_score),
        (Some(Status::Failed), 0)
    );
}

/// Requests an indirect ping of n2 on behalf of n1. Returns the sequence number of the node's ping
/// to n2.
fn ask(single: &mut SingleNode) -> SeqNo {
    let (node, target) = (name(2), GossipAddr::from(addr(2)));
    single.hear(
        1,
        &[Message::IndirectPing(IndirectPing {
            seq: SeqNo(77),
            node,
            target,
            nack: true,
            source: None,
        })],
    );
    let sent = single.sent();
    let ping = sent.iter().find_map(|(to, message)| match message {
        Message::Ping(ping) if *to == addr(2) => Some(ping.seq),
        _ => None,
    });
    ping.expect("a ping on behalf of n1")
}

#[test]
fn u01_a_helper_sends_its_nack_in_time_and_passes_the_ack_on_before_or_after_it() {
    let forwarded = (
        addr(1),
        Message::Ack(Ack {
            seq: SeqNo(77),
            coordinate: None,
        }),
    );
    for (nacks, delay) in [
        (Lifeguard::OURS.nacks, 400),
        (NackTiming::OfTimeout { permille: 1000 }, 500),
    ] {
        let mut single = SingleNode::new(|config| config.swim.lifeguard.nacks = nacks);
        let seq = ask(&mut single);
        single.ack(2, seq);
        assert!(single.sent().contains(&forwarded));
        let seq = ask(&mut single);
        single.wait((delay - 1) * MILLISECOND);
        assert!(single.sent().is_empty());
        single.wait(MILLISECOND);
        assert_eq!(
            single.sent().first(),
            Some(&(addr(1), Message::Nack(SeqNo(77))))
        );
        single.wait((600 - delay) * MILLISECOND);
        single.ack(2, seq);
        assert!(
            single.sent().contains(&forwarded),
            "it still counts for the originator"
        );
    }
}

#[test]
fn a_ping_for_another_name_is_not_answered() {
    let mut single = SingleNode::new(|_| ());
    single.hear(
        1,
        &[Message::Ping(Ping {
            seq: SeqNo(5),
            node: name(9),
            source: None,
        })],
    );
    assert!(single.sent().is_empty());
    single.hear(
        1,
        &[Message::Ping(Ping {
            seq: SeqNo(5),
            node: name(0),
            source: Some(reply_to(3)),
        })],
    );
    let ack = Message::Ack(Ack {
        seq: SeqNo(5),
        coordinate: Some(Coordinate::start()),
    });
    assert_eq!(
        single.sent().first(),
        Some(&(addr(1), ack)),
        "to where it came from"
    );
}

#[test]
fn buddy_a_suspect_is_told_of_its_suspicion_with_the_ping() {
    let told = |change: fn(&mut Config)| {
        let (mut single, ..) = probing(1, change);
        single.hear(2, &[Message::Suspect(accused(1, 1, 2))]);
        single.wait(1_500 * MILLISECOND);
        single
            .sent()
            .contains(&(addr(1), Message::Suspect(accused(1, 1, 0))))
    };
    assert!(told(|_| ()));
    assert!(!told(|config| config.swim.lifeguard.buddy = false));
}

#[test]
fn a_stale_probe_does_not_suspect_who_has_spoken_meanwhile() {
    let (mut single, ..) = probing(1, |_| ());
    single.hear(1, &[Message::Alive(alive(1, 2))]);
    single.wait(1_001 * MILLISECOND);
    assert_eq!(single.belief(1), Some((SwimState::Alive, 2)));
}

#[test]
fn a_ping_that_cannot_be_sent_asks_the_helpers_at_once() {
    let (mut single, target, _) = probing(4, |_| ());
    single.give(Stimulus::SendFailed {
        to: addr(target),
        activity: Activity::Probe,
    });
    assert_eq!(
        single
            .sent()
            .iter()
            .filter(|(_, message)| matches!(message, Message::IndirectPing(_)))
            .count(),
        3
    );
}

#[test]
fn while_the_probe_is_stalled_its_timers_are_not_due_and_the_others_are() {
    let (mut single, target, _) = probing(4, |_| ());
    single.give(Stimulus::Stalled {
        activity: Activity::Probe,
    });
    single.hear(5, &[Message::Alive(alive(5, 1))]);
    single.wait(5 * SECOND);
    assert_eq!(single.belief(target), Some((SwimState::Alive, 1)));
    assert!(
        single
            .sent()
            .iter()
            .any(|(_, message)| matches!(message, Message::Alive(_))),
        "gossip goes on"
    );
    single.give(Stimulus::Resumed {
        activity: Activity::Probe,
    });
    assert_eq!(
        single.belief(target),
        Some((SwimState::Suspect, 1)),
        "the expired deadline counts at once"
    );
}

#[test]
fn a_repeated_ping_costs_what_waits_to_be_gossiped_nothing() {
    let mut single = SingleNode::with_peers(2, |config| config.swim.gossip_interval = 600 * SECOND);
    single.meet(1);
    single.command(send_event("deploy", b""));
    single.sent();
    let mut ask = |source| {
        single.hear(
            9,
            &[Message::Ping(Ping {
                seq: SeqNo(7),
                node: name(0),
                source,
            })],
        );
        let sent = single.sent();
        let (to, _) = sent[0];
        (to, sent.len() - 1)
    };
    for _ in 0..50 {
        assert_eq!(ask(None), (addr(9), 0), "a stranger is told nothing");
        assert_eq!(ask(Some(reply_to(9))), (addr(9), 0));
        // A replayed ping of a member. The ack goes to that member, each time with the queued
        // gossip.
        let (to, waiting) = ask(Some(reply_to(1)));
        assert_eq!((to, waiting >= 3), (addr(1), true), "{waiting} messages");
    }
    assert_eq!(single.node.stats().event_queue, 1);
}

#[test]
fn an_ack_of_an_earlier_life_answers_no_probe() {
    // Recorded acks with the sequence numbers 0 to 199. One of them would match if each run began
    // to count at 0.
    let mut single = SingleNode::with_peers(1, |_| ());
    for second in 1..=120 {
        let tape: Vec<Message> = (0..200)
            .map(|seq| {
                Message::Ack(Ack {
                    seq: SeqNo(seq),
                    coordinate: None,
                })
            })
            .collect();
        tape.chunks(100).for_each(|acks| single.hear(9, acks));
        single.wait(SECOND);
        if single
            .belief(1)
            .is_some_and(|(state, _)| state == SwimState::Dead)
        {
            assert!(second > 3, "it takes a suspicion");
            return;
        }
    }
    panic!(
        "a member that never answered is still alive: {:?}",
        single.belief(1)
    );
}

/// Answers each of the next pings after `delay`, with a coordinate.
fn answer_late(single: &mut SingleNode, pings: usize, delay: Duration) {
    for _ in 0..pings {
        let (target, seq) = next_ping(single);
        single.wait(delay);
        single.out.clear();
        let coordinate = Some(Coordinate::start());
        single.hear(target, &[Message::Ack(Ack { seq, coordinate })]);
    }
}

#[test]
fn late_acks_measure_the_round_trip() {
    // The second delay outlasts the probe.
    for delay in [600 * MILLISECOND, 1_200 * MILLISECOND] {
        let mut single = SingleNode::with_peers(1, |_| ());
        answer_late(&mut single, 2, delay);
        assert!(single.node.coordinate(&name(1)).is_some());
        let late = single.node.late_acks().expect("late acks");
        assert_eq!(late.members, [name(1)]);
        assert!(late.round_trip.abs_diff(delay) < 5 * MILLISECOND);
    }
}

#[test]
fn one_late_ack_does_not_move_the_coordinate() {
    let mut single = SingleNode::with_peers(1, |_| ());
    answer_late(&mut single, 1, 900 * MILLISECOND);
    assert!(single.node.coordinate(&name(1)).is_none());
    assert_eq!(single.node.late_acks(), None);
}

#[test]
fn a_late_ack_without_a_coordinate_counts_as_a_direct_answer() {
    let mut single = SingleNode::with_peers(1, |config| config.serf.coordinates = false);
    for _ in 0..40 {
        let (target, seq) = next_ping(&mut single);
        single.wait(600 * MILLISECOND);
        single.ack(target, seq);
    }
    assert_eq!(
        single.node.reach(),
        villein_core::diagnosis::Reach::default()
    );
    assert!(single.node.late_acks().is_some());
}
