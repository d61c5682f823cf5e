//! Complete queries: lost queries and responses, restarts, and responses that need a stream.

use crate::*;

/// Returns a cluster of three in which node 0 has asked, while `deaf` received no datagrams.
fn asked(deaf: &[usize], change: fn(&mut Config)) -> Cluster {
    let mut cluster = Cluster::joined(3, change);
    cluster.drop_datagrams_to(deaf.iter().copied());
    let timeout = Some(8 * SECOND);
    cluster.command(
        0,
        ask(Question {
            timeout,
            ..question("load")
        }),
    );
    cluster.run(MILLISECOND);
    cluster
}

/// Lets each node respond to the queries that it has got since the last call. Returns those nodes.
pub(super) fn respond(cluster: &mut Cluster, payload: &[u8]) -> Vec<usize> {
    let queries = std::mem::take(&mut cluster.observed.queries);
    for &QueryRecord { node, query } in &queries {
        let payload = payload.into();
        cluster.command(node, Command::Respond { query, payload });
    }
    queries.into_iter().map(|it| it.node).collect()
}

/// Returns the sorted acks, and the responses with their lengths.
pub(super) fn results(cluster: &Cluster) -> String {
    let line = |it: &ReplyRecord| match &it.reply {
        Reply::QueryAck { from } => Some(format!("ack {from}")),
        Reply::QueryResponse { from, payload } => Some(format!("{from}={}", payload.len())),
        _ => None,
    };
    let mut lines = Vec::from_iter(cluster.observed.replies.iter().filter_map(line));
    lines.sort();
    lines.join(", ")
}

pub(super) fn large(config: &mut Config) {
    config.serf.query_response_bytes = limits::RESPONSE_BYTES_MAX;
}

#[test]
fn lost_acks_and_responses_are_sent_again() {
    let mut cluster = asked(&[0], |_| ());
    assert_eq!(respond(&mut cluster, b"1").len(), 3);
    cluster.run(SECOND);
    assert_eq!(results(&cluster), "ack n0, n0=1");
    cluster.restore_datagrams();
    cluster.run(SECOND);
    assert_eq!(
        results(&cluster),
        "ack n0, ack n1, ack n2, n0=1, n1=1, n2=1"
    );
    assert_eq!(cluster.count_events("query"), 3);
}

#[test]
fn a_lost_query_is_repeated() {
    let mut cluster = asked(&[2], |_| ());
    // Gossip has ended by then.
    cluster.run(2 * SECOND);
    assert_eq!(respond(&mut cluster, b"1"), [0, 1]);
    cluster.restore_datagrams();
    cluster.run(SECOND);
    assert_eq!(respond(&mut cluster, b"1"), [2]);
    cluster.run(SECOND);
    assert_eq!(
        results(&cluster),
        "ack n0, ack n1, ack n2, n0=1, n1=1, n2=1"
    );
}

#[test]
fn a_restarted_agent_does_not_run_a_query_again() {
    for millis in [0, 100, 1_000, 4_000] {
        let mut cluster = asked(&[], |_| ());
        cluster.run(millis * MILLISECOND);
        cluster.start(2, 2);
        cluster.run(300 * MILLISECOND);
        cluster.join(2, 1);
        cluster.run(10 * SECOND);
        assert_eq!(cluster.count_events("query"), 3, "after {millis} ms");
    }
}

#[test]
fn polls_end_when_no_response_will_come() {
    let packets = |declines: bool| {
        let mut cluster = asked(&[], |_| ());
        let queries = cluster.observed.queries.clone();
        for record in queries.into_iter().filter(|_| declines) {
            let node = cluster.nodes[record.node].as_mut().expect("it runs");
            let (at, stimulus) = (cluster.now, Stimulus::Report(Report::Decline(record.query)));
            assert_eq!(node.handle(Input { at, stimulus }), []);
        }
        cluster.run(8 * SECOND);
        cluster.observed.packets
    };
    assert!(packets(true) + 30 < packets(false));
}

#[test]
fn a_query_ends_when_each_member_has_responded_or_declined() {
    let mut cluster = asked(&[], |_| ());
    let query = cluster.observed.queries[0].query;
    for node in [0, 1] {
        let node = cluster.nodes[node].as_mut().expect("it runs");
        let (at, stimulus) = (cluster.now, Stimulus::Report(Report::Decline(query)));
        assert_eq!(node.handle(Input { at, stimulus }), []);
    }
    cluster.run(3 * SECOND);
    let payload = b"late".as_slice().into();
    cluster.command(2, Command::Respond { query, payload });
    cluster.run(10 * MILLISECOND);
    assert_eq!(results(&cluster), "ack n0, ack n1, ack n2, n2=4");
    assert!(
        cluster.nodes[0]
            .as_ref()
            .expect("it runs")
            .timer(Timer::QueryRetry)
            .is_none()
    );
}

#[test]
fn a_member_that_was_unknown_at_the_start_is_awaited_once_it_acks() {
    let mut node = SingleNode::with_peers(1, |_| ());
    node.command(ask(question("load")));
    let query = node.sent_query();
    let ack = |from| {
        let ack = QueryResponse {
            ack: true,
            ..response(&query, from, b"")
        };
        Message::Serf(SerfMessage::Response(ack))
    };
    node.hear(7, &[ack(7)]);
    node.hear(1, &[ack(1)]);
    node.answer(&query, 1, b"x");
    let key = QueryKey {
        ltime: query.ltime,
        id: query.id,
    };
    node.command(Command::Respond {
        query: key,
        payload: [].into(),
    });
    assert!(!node.replies().contains(&Reply::QueryDone));
    node.answer(&query, 7, b"x");
    assert_eq!(node.replies().last(), Some(&Reply::QueryDone));
}

#[test]
fn a_large_response_is_fetched() {
    let mut cluster = asked(&[], large);
    respond(&mut cluster, &vec![7; 1 << 20]);
    cluster.run(50 * MILLISECOND);
    let wanted = "ack n0, ack n1, ack n2, n0=1048576, n1=1048576, n2=1048576";
    assert_eq!(results(&cluster), wanted);
}

#[test]
fn relays_rescue_a_large_response() {
    let one_way: fn(&mut Cluster) = |cluster| cluster.drop_datagrams_one_way(1, [0]);
    let both_ways: fn(&mut Cluster) = |cluster| {
        cluster.drop_datagrams_one_way(1, [0]);
        cluster.drop_datagrams_one_way(0, [1]);
    };
    let without_tcp: fn(&mut Cluster) = |cluster| cluster.cut(&[0], &[1]);
    let rows = [
        (one_way, 65_507, 2_700),
        (one_way, 1_500, 1_390),
        (one_way, 1_500, 2_700),
        (one_way, 1_500, 1 << 20),
        (both_ways, 1_500, 2_700),
        (both_ways, 1_500, 1 << 20),
        (without_tcp, 65_507, 60_000),
    ];
    for (row, (fault, mtu, bytes)) in rows.into_iter().enumerate() {
        for relay_factor in [0, 2] {
            let mut cluster = Cluster::joined(4, |config| {
                large(config);
                config.compress = false;
            });
            cluster.run(10 * SECOND);
            fault(&mut cluster);
            cluster.drop_datagrams_above(mtu);
            let question = Question {
                ack: false,
                relay_factor,
                ..question("load")
            };
            cluster.command(0, ask(question));
            cluster.run(SECOND);
            assert_eq!(respond(&mut cluster, &vec![7; bytes]).len(), 4);
            cluster.run(SECOND);
            let members = (0..4).filter(|&member| member != 1 || relay_factor > 0);
            let wanted = Vec::from_iter(members.map(|member| format!("n{member}={bytes}")));
            assert_eq!(results(&cluster), wanted.join(", "), "row {row}");
        }
    }
}

#[test]
fn large_responses_wait_for_a_slow_reader() {
    let mut cluster = asked(&[], large);
    let started = cluster.observed.replies.last();
    let id = started.expect("the query has started").id;
    let report = |cluster: &mut Cluster, report| {
        cluster.report(0, report);
        cluster.run(SECOND);
    };
    report(&mut cluster, Report::PauseResponses(id));
    respond(&mut cluster, &[7; 5_000]);
    cluster.run(2 * SECOND);
    assert_eq!(results(&cluster), "ack n0, ack n1, ack n2, n0=5000");
    report(&mut cluster, Report::ResumeResponses(id));
    assert!(results(&cluster).ends_with("n1=5000, n2=5000"));
}

#[test]
fn replayed_polls_get_few_small_answers() {
    let mut cluster = asked(&[0], large);
    respond(&mut cluster, &vec![7; 1 << 20]);
    cluster.observed.tape.clear();
    cluster.run(150 * MILLISECOND);
    let is_poll = |message: &Message| matches!(message, Message::Serf(SerfMessage::Query(query)) if query.no_broadcast);
    let poll = cluster.observed.tape.iter().find_map(|it| match &it.said {
        Said::Datagram(bytes) if it.to == 1 && unpack(bytes).iter().any(is_poll) => {
            Some(bytes.clone())
        }
        _ => None,
    });
    let poll = poll.expect("the asker polls");
    cluster.observed.lost.clear();
    for _ in 0..2_000 {
        cluster.inject(1, &poll);
    }
    // The asker is deaf, so the answers are counted as lost. None goes to the attacker's address.
    let Traffic { packets, bytes } = cluster.observed.lost[&addr(0)];
    assert_eq!(cluster.observed.lost.len(), 1);
    assert!(
        packets <= 2 * limits::CONTROLS_PER_SECOND_MAX as usize,
        "{packets}"
    );
    assert!(bytes < packets * 100, "{bytes}");
}

#[test]
fn the_oldest_cached_responses_make_room() {
    let mut cluster = Cluster::joined(2, large);
    let count = limits::RESPONSES_CACHED_BYTES_MAX / limits::RESPONSE_BYTES_MAX + 1;
    let ids =
        Vec::from_iter((0..count).map(|_| RequestId(cluster.command(0, ask(question("load"))))));
    for &id in &ids {
        cluster.report(0, Report::PauseResponses(id));
    }
    cluster.run(10 * MILLISECOND);
    cluster.observed.queries.retain(|it| it.node == 1);
    respond(&mut cluster, &vec![7; limits::RESPONSE_BYTES_MAX]);
    for &id in &ids {
        cluster.report(0, Report::ResumeResponses(id));
    }
    cluster.run(SECOND);
    let responses = cluster
        .observed
        .replies
        .iter()
        .filter(|it| matches!(it.reply, Reply::QueryResponse { .. }));
    let answered = BTreeSet::from_iter(responses.map(|it| it.id));
    assert_eq!(Vec::from_iter(answered), ids[1..]);
}

#[test]
fn a_replayed_fetch_gets_a_response_only_a_few_times() {
    let mut cluster = asked(&[], large);
    cluster.observed.tape.clear();
    respond(&mut cluster, &[7; 5_000]);
    cluster.run(10 * MILLISECOND);
    assert_eq!(
        cluster.replay_stream(1, 20).len() + 1,
        usize::from(limits::FETCHES_PER_RESPONSE_MAX)
    );
}
