//! Announced stops (`swim/stopping.rs`). The clusters have five members, so the suspicion timeout
//! is at least 4 s.

use crate::*;

/// Lets member 1 announce its stop and end.
fn stop(cluster: &mut Cluster) {
    cluster.command(1, Command::Stop);
    cluster.crash(1);
}

/// Starts member 1 again. It joins through member 0.
fn start(cluster: &mut Cluster) {
    cluster.start(1, 2);
    cluster.join(1, 0);
}

fn is_reported(cluster: &Cluster) -> bool {
    cluster.count_events("member-failed n1") > 0
}

/// Kills member 1 after 3 s, and checks that all others report it as soon as in a cluster in which
/// nothing has happened.
#[track_caller]
fn assert_reported_as_usual(mut cluster: Cluster) {
    let [seconds, usual] = [&mut cluster, &mut Cluster::joined(5, |_| ())].map(|cluster| {
        cluster.run(3 * SECOND);
        cluster.crash(1);
        let all_report = |cluster: &Cluster| {
            [0, 2, 3, 4]
                .iter()
                .all(|&at| cluster.status(at, 1) == Some(Status::Failed))
        };
        cluster
            .seconds_until(60, all_report)
            .expect("it is reported")
    });
    // An announced stop takes 2 s longer.
    assert!(seconds <= usual + 1, "{seconds} s instead of {usual} s");
}

#[test]
fn a_member_that_is_stopped_has_the_whole_suspicion_timeout_to_return() {
    for (is_announced, is_expected) in [(true, false), (false, true)] {
        let mut cluster = Cluster::joined(5, |_| ());
        if is_announced {
            stop(&mut cluster)
        } else {
            cluster.crash(1)
        }
        cluster.run(4_800 * MILLISECOND);
        start(&mut cluster);
        cluster.run(10 * SECOND);
        assert_eq!(
            is_reported(&cluster),
            is_expected,
            "announced: {is_announced}"
        );
        assert!(cluster.all_see_all());
    }
}

#[test]
fn one_member_that_receives_the_announcement_informs_the_others() {
    let mut cluster = Cluster::joined(5, |_| ());
    cluster.drop_datagrams_to([0, 2, 3]);
    stop(&mut cluster);
    cluster.run(50 * MILLISECOND);
    cluster.restore_datagrams();
    cluster.run(4_700 * MILLISECOND);
    assert!(!is_reported(&cluster));
}

#[test]
fn a_helper_informs_a_member_that_has_missed_the_announcement() {
    let mut single = SingleNode::with_peers(3, |_| ());
    let announcement = Message::Suspect(accused(1, 0, 1));
    single.hear(1, std::slice::from_ref(&announcement));
    single.hear(
        2,
        &[
            indirect_ping(7, name(1), addr(1)),
            indirect_ping(8, name(3), addr(3)),
        ],
    );
    let informed = single
        .sent()
        .into_iter()
        .filter(|(_, message)| *message == announcement)
        .map(|(to, _)| to);
    assert_eq!(informed.collect::<Vec<_>>(), [addr(2)]);
}

#[test]
fn the_announcement_is_gossiped_again_with_the_suspicion_for_members_that_have_started_since() {
    let mut single = SingleNode::with_peers(3, |_| ());
    let announcement = Message::Suspect(accused(1, 0, 1));
    single.hear(1, std::slice::from_ref(&announcement));
    single.hear(2, &[Message::Suspect(accused(1, 1, 2))]);
    single.wait(300 * MILLISECOND);
    assert!(single.sent().contains(&(addr(3), announcement)));
}

#[test]
fn a_member_that_has_returned_and_dies_is_reported_like_any_other() {
    let mut cluster = Cluster::joined(5, |_| ());
    let incarnation = cluster.node(1).alive().incarnation;
    stop(&mut cluster);
    start(&mut cluster);
    assert_eq!(
        cluster.node(1).alive().incarnation,
        incarnation,
        "only a higher one would end the announcement by itself"
    );
    assert_reported_as_usual(cluster);
}

#[test]
fn a_forged_announcement_does_not_delay_the_report_of_a_failure() {
    let mut cluster = Cluster::joined(5, |_| ());
    let incarnation = cluster.node(1).alive().incarnation.0;
    for at in [0, 2, 3, 4] {
        cluster.inject(
            at,
            &packet(&[Message::Suspect(accused(1, incarnation - 1, 1))]),
        );
    }
    cluster.run(3 * SECOND);
    assert!(
        cluster.node(1).alive().incarnation.0 > incarnation,
        "the member refutes it"
    );
    assert_reported_as_usual(cluster);
}

#[test]
fn agents_that_do_not_know_announcements_ignore_them_as_stale() {
    let mut single = SingleNode::with_peers(3, |_| ());
    single.command(Command::Stop);
    let own = single.node.alive().incarnation;
    let announced: BTreeMap<SocketAddr, Accused> = single
        .sent()
        .into_iter()
        .filter_map(|(to, message)| match message {
            Message::Suspect(accused) => Some((to, accused)),
            _ => None,
        })
        .collect();
    assert_eq!(
        announced.keys().copied().collect::<Vec<_>>(),
        [1, 2, 3].map(addr)
    );
    assert!(announced.values().all(|accused| accused.incarnation < own));
}

#[test]
fn a_node_that_leaves_announces_no_stop() {
    let mut single = SingleNode::with_peers(3, |_| ());
    single.command(Command::Leave);
    single.sent();
    single.command(Command::Stop);
    assert_eq!(single.sent(), []);
}

#[test]
fn each_ping_to_a_member_contains_its_announcement_until_it_is_refuted() {
    let mut single = SingleNode::with_peers(3, |_| ());
    let announcement = Message::Suspect(accused(1, 0, 1));
    single.hear(1, std::slice::from_ref(&announcement));
    // Gossip has stopped by then.
    single.live(10 * SECOND, |_| true);
    assert!(is_in_ping(&mut single, &announcement));
    single.hear(1, &[Message::Alive(alive(1, 2))]);
    assert!(!is_in_ping(&mut single, &announcement));
}

/// Waits for the next ping to member 1. Returns `true` if the message arrives with it.
fn is_in_ping(single: &mut SingleNode, message: &Message) -> bool {
    for _ in 0..1_000 {
        single.wait(10 * MILLISECOND);
        let sent = single.sent();
        for (to, sent) in &sent {
            if let Message::Ping(ping) = sent {
                let number = (1..=3)
                    .find(|&number| addr(number) == *to)
                    .expect("a known address");
                single.ack(number, ping.seq);
            }
        }
        if sent
            .iter()
            .any(|(to, sent)| *to == addr(1) && matches!(sent, Message::Ping(_)))
        {
            return sent.iter().any(|(_, sent)| sent == message);
        }
    }
    panic!("no ping within ten seconds");
}

#[test]
fn a_stop_with_a_newer_incarnation_restarts_the_suspicion() {
    let mut single = SingleNode::with_peers(2, |config| config.swim.lifeguard.ask_first = true);
    single.hear(2, &[Message::Suspect(accused(1, 1, 2))]);
    single.live(3 * SECOND, |number| number == 2);
    // Member 1 has refuted the suspicion with incarnation 2, unnoticed by this node, and stops.
    single.hear(2, &[Message::Suspect(accused(1, 1, 1))]);
    single.live(3 * SECOND, |number| number == 2);
    assert_eq!(single.status(1), Some(Status::Alive));
    single.live(2 * SECOND, |number| number == 2);
    assert_eq!(single.status(1), Some(Status::Failed));
}
