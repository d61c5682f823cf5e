//! A query that has ended is no longer sent.

use crate::*;

fn ask_with_timeout(single: &mut SingleNode, timeout: Duration) {
    single.command(ask(Question {
        timeout: Some(timeout),
        ..question("restart")
    }));
}

/// Takes the sent messages, and returns the number of different `restart` queries among them.
fn sent_queries(single: &mut SingleNode) -> usize {
    let times = single.sent().into_iter().filter_map(|(_, it)| match it {
        Message::Serf(SerfMessage::Query(query)) if *query.name == *b"restart" => Some(query.ltime),
        _ => None,
    });
    BTreeSet::from_iter(times).len()
}

#[test]
fn a_queued_query_lasts_for_its_own_or_the_default_timeout() {
    for (timeout, alone, count) in [
        (MILLISECOND, 2 * SECOND, 1),
        (MILLISECOND, 4 * SECOND, 0),
        (20 * SECOND, 19 * SECOND, 1),
        (20 * SECOND, 21 * SECOND, 0),
    ] {
        let mut single = SingleNode::new(|_| ());
        ask_with_timeout(&mut single, timeout);
        single.wait(alone);
        single.meet(1);
        single.wait(SECOND);
        assert_eq!(sent_queries(&mut single), count, "{timeout:?} {alone:?}");
    }
}

#[test]
fn a_queued_query_expires_during_a_pause() {
    for (pause, count) in [(SECOND, 1), (60 * SECOND, 0)] {
        let mut single = SingleNode::gossiping(|_| ());
        ask_with_timeout(&mut single, SECOND);
        single.now = single.now + pause;
        let (from, bytes) = (addr(1), &packet(&[ping(7)]));
        single.give_waiting(Stimulus::Datagram { from, bytes });
        single.give(Stimulus::Tick);
        assert_eq!(sent_queries(&mut single), count);
    }
}

#[test]
fn a_direct_send_expires_during_a_pause() {
    let mut single = SingleNode::new(|_| ());
    single.meet(1);
    for _ in 0..200 {
        ask_with_timeout(&mut single, SECOND);
    }
    ask_with_timeout(&mut single, 90 * SECOND);
    assert!(sent_queries(&mut single) < 200);
    single.now = single.now + 60 * SECOND;
    ask_with_timeout(&mut single, SECOND);
    single.wait(SECOND);
    assert_eq!(sent_queries(&mut single), 2);
}

#[test]
fn a_query_does_not_expire_behind_other_gossip() {
    let mut single = SingleNode::gossiping(|it| it.swim.probe_interval = 600 * SECOND);
    // A packet has room for one of them, so they need 10 s.
    for _ in 0..50 {
        single.command(ask(Question {
            payload: [0; 800].into(),
            ..question("restart")
        }));
    }
    single.wait(15 * SECOND);
    assert_eq!(sent_queries(&mut single), 50);
}

#[test]
fn a_burst_of_queries_expires_while_its_sender_is_cut_off() {
    let mut cluster = Cluster::joined(8, |_| ());
    cluster.cut(&[0], &[1, 2, 3, 4, 5, 6, 7]);
    for _ in 0..100 {
        let question = Question {
            payload: [0; 800].into(),
            ..question("restart")
        };
        cluster.command(0, ask(question));
    }
    cluster.run(8 * SECOND);
    let own = cluster.observed.queries.len();
    cluster.heal();
    cluster.run(10 * SECOND);
    assert_eq!((own, cluster.observed.queries.len()), (100, 100));
}
