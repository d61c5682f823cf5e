//! Direct sends of events and queries: speed, order, batching and budgets.

use crate::*;

/// Takes the user events that the node has sent, as their receivers and Lamport times.
fn sent_events(single: &mut SingleNode) -> Vec<(SocketAddr, u64)> {
    let event = |(to, message)| match message {
        Message::Serf(SerfMessage::Event(event)) => Some((to, event.ltime.0)),
        _ => None,
    };
    single.sent().into_iter().filter_map(event).collect()
}

/// Returns a node whose gossip does not interfere, and which lists members at these addresses.
fn listing(addrs: impl Iterator<Item = SocketAddr>) -> SingleNode {
    let mut single = SingleNode::new(|config| {
        config.swim.gossip_interval = 3_600 * SECOND;
        config.swim.probe_interval = 3_600 * SECOND;
    });
    single.hear_all(addrs.zip(1..).map(|(addr, number)| {
        Message::Alive(Alive {
            addr: addr.into(),
            ..alive(number, 1)
        })
    }));
    single.out.clear();
    single
}

#[test]
fn an_event_reaches_all_members_in_one_hop() {
    let mut cluster = Cluster::joined(20, |_| ());
    // The sender has just joined, so it has proven almost nobody.
    cluster.add(0);
    cluster.run(5 * MILLISECOND);
    cluster.command(20, send_event("deploy", b"v2"));
    cluster.run(MILLISECOND);
    assert_eq!(cluster.count_events("user 1 deploy v2"), 21);
    cluster.run(10 * SECOND);
    assert_eq!(cluster.count_events("user 1 deploy v2"), 21);
}

#[test]
fn a_burst_shares_packets_and_keeps_its_order() {
    let mut cluster = Cluster::joined(5, |_| ());
    let before = cluster.observed.packets;
    for _ in 0..100 {
        cluster.command(0, send_event("tick", b""));
    }
    cluster.run(10 * MILLISECOND);
    assert!(
        cluster.observed.packets - before < 40,
        "{}",
        cluster.observed.packets - before
    );
    let wanted = Vec::from_iter((1..=100).map(|ltime| format!("user {ltime} tick ")));
    for number in 0..5 {
        let mut events = cluster.events(number);
        events.retain(|event| event.starts_with("user"));
        assert_eq!(events, wanted);
    }
}

#[test]
fn an_event_larger_than_a_datagram_arrives_at_once() {
    let mut cluster = Cluster::joined(8, |config| config.serf.user_event_bytes = 9_216);
    cluster.command(0, send_event("large", &[b'x'; 8_000]));
    cluster.run(20 * MILLISECOND);
    assert_eq!(cluster.count_events("user 1 large"), 8);
}

#[test]
fn datagrams_to_a_large_cluster_are_paced() {
    let mut single = listing((1..=300).map(addr));
    single.command(send_event("deploy", b""));
    assert_eq!(sent_events(&mut single).len(), limits::DIRECT_PER_STEP);
    single.wait(10 * MILLISECOND);
    assert_eq!(
        sent_events(&mut single).len(),
        300 - limits::DIRECT_PER_STEP
    );
}

#[test]
fn invented_members_do_not_multiply_the_traffic_to_one_host() {
    let victim = |port| SocketAddr::new(addr(999).ip(), port);
    let mut single = listing((1..=300).map(victim));
    for _ in 0..9 {
        single.command(send_event("deploy", b""));
        single.wait(100 * MILLISECOND);
    }
    let sent = sent_events(&mut single).len();
    assert_eq!(sent, limits::DIRECT_UNPROVEN_PER_HOST_MAX);
}

#[test]
fn unproven_hosts_share_a_total_budget() {
    let mut single = listing((1..=1_000).map(addr));
    let mut sent = 0;
    for _ in 0..24 {
        single.command(ask(question("load")));
        single.wait(40 * MILLISECOND);
        sent += single.sent().len();
    }
    assert_eq!(sent, limits::DIRECT_UNPROVEN_PER_SECOND_MAX);
}

#[test]
fn only_an_operators_own_messages_are_sent_directly() {
    let mut single = listing((1..=20).map(addr));
    single.hear(
        1,
        &[event(1, "foreign"), query_message(query(1, 1, "load"))],
    );
    single.wait(50 * MILLISECOND);
    assert_eq!(single.sent(), []);
    single.command(Command::Key(KeyRequest::List));
    assert_eq!(single.sent().len(), 20);
}

#[test]
fn direct_sends_can_be_turned_off() {
    let mut single = SingleNode::gossiping(|_| ());
    single.command(send_event("deploy", b""));
    assert_eq!(sent_events(&mut single), []);
    single.wait(SECOND);
    assert!(sent_events(&mut single).contains(&(addr(1), 1)));
}
