//! Large messages: the shared queue of streams, and what HashiCorp's agents get.

use std::assert_matches;

use villein_core::internal::wire::{memberlist, native};
use villein_core::run::{Amount, Run, RunStatus, RunUpdate};

use super::{load, retries, runs};
use crate::*;

fn raised(config: &mut Config) {
    retries::large(config);
    config.serf.user_event_bytes = 9_216;
    config.serf.query_bytes = 9_000;
    config.compress = false;
}

fn settled(size: usize) -> Cluster {
    let mut cluster = Cluster::joined(size, raised);
    cluster.run(60 * SECOND);
    cluster
}

#[test]
fn a_member_with_blocked_tcp_costs_only_its_own_response() {
    let mut cluster = settled(4);
    cluster.drop_connections_to([3]);
    for _ in 0..30 {
        cluster.observed.replies.clear();
        let question = Question {
            ack: false,
            ..question("load")
        };
        cluster.command(0, ask(question));
        cluster.run(MILLISECOND);
        retries::respond(&mut cluster, &[7; 5_000]);
        cluster.run(20 * MILLISECOND);
        assert_eq!(retries::results(&cluster), "n0=5000, n1=5000, n2=5000");
    }
}

#[test]
fn a_member_with_blocked_tcp_delays_no_large_event_of_others() {
    let mut cluster = settled(4);
    cluster.drop_connections_to([3]);
    for _ in 0..100 {
        cluster.command(0, send_event("config", &[b'x'; 2_000]));
    }
    cluster.run(SECOND);
    let all = Vec::from_iter(1..=100);
    assert_eq!([1, 2].map(|it| load::handled(&cluster, it)), [&all[..]; 2]);
}

#[test]
fn a_run_does_not_wait_behind_a_large_event() {
    let mut cluster = runs::cluster(60);
    cluster.set_change(raised);
    cluster.start(0, 2);
    cluster.join(0, 1);
    cluster.run(100 * SECOND);
    cluster.drop_connections_to(2..60);
    cluster.command(0, send_event("config", &[b'x'; 2_000]));
    runs::start(&mut cluster, &[1], |_| ());
    runs::ready(&mut cluster);
    runs::end(&mut cluster, 1, RunStatus::Ok, 5_000);
    cluster.run(20 * MILLISECOND);
    let results = runs::results(&cluster);
    assert!(results.contains("5000"), "{results}");
}

/// Lets a lone node ask n1, which announces a large response. Returns the query and the stream.
fn fetching(timeout: Duration) -> (SingleNode, Query, StreamId) {
    let mut single = SingleNode::with_peers(1, raised);
    let asked = announced(&mut single, timeout, &[1], 5_000);
    let stream = single.dials()[0].id;
    single.stream(stream, StreamEvent::Connected);
    (single, asked, stream)
}

/// The numbers of the variants `Control::Ready` and `Control::Summary` on the wire.
const READY: u8 = 4;

/// Sends a query, for which these members announce responses of this size.
fn announced(single: &mut SingleNode, timeout: Duration, members: &[usize], bytes: usize) -> Query {
    let timeout = Some(timeout);
    single.command(ask(Question {
        timeout,
        ..question("load")
    }));
    let asked = single.sent_query();
    for &member in members {
        announce(single, &asked, member, bytes);
    }
    asked
}

fn announce(single: &mut SingleNode, asked: &Query, member: usize, bytes: usize) {
    let (ltime, id) = (asked.ltime, asked.id);
    let ready = (name(member), READY, QueryKey { ltime, id }, bytes);
    hear_control(single, member, postcard::to_vec(&ready).expect("encodes"));
}

fn hear_control(single: &mut SingleNode, member: usize, payload: Vec<u8>) {
    let carrier = Query {
        origin: addr(member).into(),
        payload: payload.into(),
        ..query(0, 0, "_serf_delivery1")
    };
    single.hear(member, &[query_message(carrier)]);
}

#[test]
fn each_try_of_a_fetch_gets_twice_as_long_to_connect() {
    let mut single = SingleNode::with_peers(1, |config| {
        raised(config);
        config.swim.probe_interval = 600 * SECOND;
    });
    let asked = announced(&mut single, 60 * SECOND, &[1], 5_000);
    for millis in [1_500, 3_000, 6_000, 10_000] {
        let stream = single.dials()[0].id;
        single.wait((millis - 1) * MILLISECOND);
        assert!(!single.aborted().contains(&stream.0), "{millis}");
        single.wait(2 * MILLISECOND);
        assert!(single.aborted().contains(&stream.0), "{millis}");
        single.out.clear();
        announce(&mut single, &asked, 1, 5_000);
    }
}

#[test]
fn a_fetch_does_not_wait_for_those_of_other_queries() {
    let mut single = SingleNode::with_peers(6, raised);
    announced(
        &mut single,
        SECOND,
        &[1, 2, 3, 4, 5, 6],
        limits::RESPONSE_BYTES_MAX,
    );
    assert_eq!(single.dials().len(), limits::FETCHES_MAX);
    for _ in 0..3 {
        announced(&mut single, SECOND, &[1], 2_000);
        assert_eq!(single.dials().len(), 1);
    }
}

#[test]
fn a_request_gets_more_time_while_it_arrives_at_a_minimum_rate() {
    for (bytes, piece, arrives) in [
        (60_000, 9_000, true),
        (60_000, 4_000, false),
        (200_000, 9_000, true),
        (700_000, 9_000, false),
    ] {
        let mut single = SingleNode::with_peers(1, raised);
        let asked = Query {
            payload: vec![7; bytes].into(),
            ..query(1, 1, "load")
        };
        let message = StreamMessage::User(memberlist::query(&asked).into());
        single.accept(500, addr(1));
        for piece in native::seal_stream(&message, OPEN, [0; 12], true).chunks(piece) {
            single.wait(9 * SECOND);
            single.stream(StreamId(1_001), StreamEvent::Bytes(piece));
        }
        assert_eq!(
            !single.aborted().contains(&1_001),
            arrives,
            "{bytes}, {piece}"
        );
    }
}

#[test]
fn a_transfer_lives_as_long_as_it_makes_progress() {
    for (pause, arrives) in [(9, true), (11, false)] {
        let (mut single, asked, stream) = fetching(600 * SECOND);
        let answer = memberlist::response(&response(&asked, 1, &[7; 5_000]));
        let frame = native::seal_stream(&StreamMessage::User(answer.into()), OPEN, [0; 12], false);
        for piece in frame.chunks(1_000) {
            single.live(pause * SECOND, |_| true);
            single.stream(stream, StreamEvent::Bytes(piece));
        }
        let is_response = |reply: &Reply| matches!(reply, Reply::QueryResponse { .. });
        assert_eq!(single.replies().iter().any(is_response), arrives);
    }
}

#[test]
fn a_transfer_ends_with_its_query() {
    let (mut single, _, stream) = fetching(SECOND);
    single.live(SECOND, |_| true);
    assert!(single.aborted().contains(&stream.0));
}

/// Returns a node that lists these many proven HashiCorp's agents, and starts no probes or periodic
/// push/pulls.
fn among_hashicorp(count: usize) -> SingleNode {
    let mut single = SingleNode::new(|config| {
        raised(config);
        config.wire = Wire::Auto;
        config.swim.probe_interval = 3_600 * SECOND;
        config.swim.push_pull_interval = Duration::ZERO;
    });
    for number in 1..=count {
        let mut state = view_of([number]);
        state.nodes[0].alive.meta = Meta::default();
        single.is_told(number, state);
    }
    single.wait(10 * SECOND);
    single.out.clear();
    single
}

/// Connects a stream, and returns what the node writes to it.
fn request(single: &mut SingleNode, stream: StreamId) -> StreamMessage {
    single.stream(stream, StreamEvent::Connected);
    let is_it = |output: &Output| match output {
        Output::Stream {
            id,
            action: StreamAction::Write(frame),
            ..
        } if *id == stream => Some(frame.clone()),
        _ => None,
    };
    let mut pieces = villein_core::internal::wire::Pieces::default();
    pieces.push(&single.out.iter().find_map(is_it).expect("a request"));
    let mut progress = memberlist::Progress::default();
    let message = villein_core::internal::wire::open_stream(&mut pieces, OPEN, true, &mut progress);
    single.stream(stream, StreamEvent::Closed);
    message.expect("it is valid").expect("it is complete")
}

#[test]
fn hashicorps_agents_get_each_large_event_in_one_of_few_push_pulls() {
    let mut single = among_hashicorp(1);
    let mut batches = Vec::new();
    for step in 0..300 {
        if step < 200 {
            single.command(send_event("config", &[b'x'; 4_000]));
        }
        for Dial { id: stream, .. } in single.dials() {
            let StreamMessage::PushPull(state) = request(&mut single, stream) else {
                panic!("the event would stay in its gossip queue");
            };
            batches.push(Vec::from_iter(real_events(&state).map(|at| at.ltime.0)));
        }
        single.wait(100 * MILLISECOND);
    }
    assert_eq!(batches[0], [1]);
    assert!(batches.len() < 15, "{}", batches.len());
    // A push/pull may also carry an event whose round has not begun.
    let mut all = batches.concat();
    assert!(all.len() <= 200 + batches.len());
    all.dedup();
    assert_eq!(all, Vec::from_iter(1..=200));
}

/// Returns the Lamport times of the queries that the node gossips in the next second.
fn gossiped_queries(single: &mut SingleNode) -> BTreeSet<u64> {
    single.wait(SECOND);
    let gossiped = |(_, message)| match message {
        Message::Serf(SerfMessage::Query(query)) if !query.no_broadcast => Some(query.ltime.0),
        _ => None,
    };
    single.sent().into_iter().filter_map(gossiped).collect()
}

#[test]
fn a_large_query_is_not_gossiped_but_its_lamport_time_is() {
    let mut single = among_hashicorp(2);
    single.command(ask(Question {
        payload: [7; 4_000].into(),
        filters: [Filter::Nodes([name(1)].into())].into(),
        ..question("load")
    }));
    let [Dial { id: stream, .. }] = single.dials()[..] else {
        panic!("only n1 is asked");
    };
    let StreamMessage::User(bytes) = request(&mut single, stream) else {
        panic!("a query is a user message");
    };
    let sent = memberlist::decode_serf(&bytes);
    assert_matches!(sent, Ok(SerfMessage::Query(query)) if query.no_broadcast);
    assert_eq!(gossiped_queries(&mut single), [1].into());
}

/// Starts a run with one member at a time on all but the node itself.
fn run_on(single: &mut SingleNode, count: usize) {
    let mut run = Run::new("deploy");
    run.nodes = Some((1..=count).map(name).collect());
    run.batch = Some(Amount::Count(1));
    single.command(Command::Run(Box::new(run)));
}

/// Acks the offer to a member, as HashiCorp's agent does.
fn ack_offer(single: &mut SingleNode, member: usize) {
    // The release of the previous member comes first.
    let offer = single.sent().into_iter().find_map(|(_, sent)| match sent {
        Message::Serf(SerfMessage::Query(query)) if query.ack => Some(query),
        _ => None,
    });
    let ack = QueryResponse {
        ack: true,
        ..response(&offer.expect("an offer"), member, b"")
    };
    single.hear(member, &[Message::Serf(SerfMessage::Response(ack))]);
}

#[test]
fn a_run_on_hashicorps_agents_takes_one_lamport_time_and_gossips_it() {
    let mut single = among_hashicorp(5);
    run_on(&mut single, 5);
    for member in 1..=5 {
        ack_offer(&mut single, member);
        let stream = single.dials()[0].id;
        let StreamMessage::User(bytes) = request(&mut single, stream) else {
            panic!("a query is a user message");
        };
        let Ok(SerfMessage::Query(plain)) = memberlist::decode_serf(&bytes) else {
            panic!("the member gets a plain query");
        };
        single.answer(&plain, member, b"done");
    }
    assert_eq!(single.node.stats().query_time, LamportTime(2));
    assert_eq!(gossiped_queries(&mut single), [1].into());
}

#[test]
fn hashicorps_agent_that_refuses_tcp_has_not_started_the_run() {
    let mut single = among_hashicorp(1);
    run_on(&mut single, 1);
    ack_offer(&mut single, 1);
    single.replies();
    let mut updates = Vec::new();
    while let Some(deadline) = single.node.next_deadline().filter(|_| updates.is_empty()) {
        for Dial { id: stream, .. } in single.dials() {
            single.refuse(stream);
        }
        single.now = deadline;
        single.give(Stimulus::Tick);
        updates.extend(single.replies());
    }
    let Reply::Run(update) = &updates[0] else {
        panic!("{updates:?}");
    };
    assert_matches!(update, RunUpdate::Result(_, it) if it.status == RunStatus::Unreachable);
}

#[test]
fn most_members_with_blocked_tcp_delay_large_events_only_once() {
    let mut cluster = settled(4);
    cluster.drop_connections_to([1, 2]);
    load::burst(&mut cluster, 200, 2_000);
    cluster.run(3 * SECOND);
    assert_eq!(load::handled(&cluster, 3).len(), 200);
}

#[test]
fn many_members_with_blocked_tcp_leave_streams_for_the_others() {
    let mut cluster = settled(40);
    cluster.drop_connections_to(10..40);
    load::burst(&mut cluster, 50, 2_000);
    cluster.run(4 * SECOND);
    assert_eq!(load::handled(&cluster, 1).len(), 50);
}

#[test]
fn a_drain_lasts_until_hashicorps_agents_have_the_large_events() {
    let mut single = among_hashicorp(1);
    single.command(send_event("config", &[b'x'; 4_000]));
    let first = single.dials()[0].id;
    request(&mut single, first);
    single.command(send_event("config", &[b'y'; 4_000]));
    assert_eq!(single.dials(), []);
    single.replies();
    single.command(Command::Stop);
    let second = single.dials()[0].id;
    assert_eq!(single.replies(), []);
    request(&mut single, second);
    single.wait(MILLISECOND);
    assert_eq!(single.replies(), [Reply::Stopping]);
}
