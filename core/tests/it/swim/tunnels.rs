//! Paths with a small MTU, and members that can't be reached.

use crate::*;

fn large(config: &mut Config) {
    (config.serf.user_event_bytes, config.serf.query_bytes) = (9_216, 9_216);
}

#[test]
fn events_and_queries_of_every_size_pass_an_mtu_of_1280_at_once() {
    let mut cluster = Cluster::joined(4, large);
    cluster.drop_datagrams_above(1_232);
    for (count, size) in (1..).zip((1_000..1_500).step_by(20)) {
        let payload = vec![b'x'; size];
        cluster.command(0, send_event("sized", &payload));
        cluster.command(
            1,
            ask(Question {
                payload: payload.into(),
                ..question("sized")
            }),
        );
        cluster.run(50 * MILLISECOND);
        let arrived = (
            cluster.count_events("user "),
            cluster.observed.queries.len(),
        );
        assert_eq!(arrived, (4 * count, 4 * count), "{size}");
        cluster.run(SECOND);
    }
}

#[test]
fn a_message_that_fills_a_packet_of_serf_is_gossiped_alone() {
    let payload = [b'x'; 1_250];
    let query = Question {
        payload: payload.into(),
        ..question("long")
    };
    for command in [send_event("long", &payload), ask(query)] {
        let mut single = SingleNode::with_peers(1, large);
        single.command(command);
        single.wait(SECOND);
        let long = single.out.iter().filter_map(|output| match output {
            Output::Datagram { bytes, .. } if bytes.len() > limits::PACKET_BYTES => {
                Some(unpack(bytes).len())
            }
            _ => None,
        });
        assert_eq!(BTreeSet::from_iter(long), [1].into());
        single.wait(10 * SECOND);
        let stats = single.node.stats();
        assert_eq!((stats.event_queue, stats.query_queue), (0, 0));
    }
}

#[test]
fn a_member_that_nobody_reaches_is_failed_most_of_the_time() {
    let mut cluster = Cluster::joined(5, |_| ());
    // Only the connections that it opens itself work.
    cluster.drop_datagrams_to([4]);
    cluster.drop_connections_to([4]);
    cluster.run(60 * SECOND);
    let is_failed = |_: &u32| {
        cluster.run(SECOND);
        cluster.status(0, 4) == Some(Status::Failed)
    };
    let failed = (0..300).filter(is_failed).count();
    assert!(failed > 180, "{failed} of 300 s");
}

#[test]
fn events_that_are_discarded_for_lack_of_a_join_are_counted() {
    let mut single = SingleNode::starting(|_| (), Saved::default());
    single.hear(1, &[event(1, "one"), event(2, "two")]);
    single.wait(3 * SECOND - MILLISECOND);
    single.now = single.now + MILLISECOND;
    single.give(Stimulus::Tick);
    assert!(single.has_logged(&Log::Discarded(2)));
}
