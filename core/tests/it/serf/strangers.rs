//! Addresses that have gone to an agent of another cluster, or to another member.

use crate::*;

/// Returns a cluster whose nodes have stopped one after the other, so that the last one knows all
/// others as failed.
fn stopped_in_turn(size: usize) -> Cluster {
    let mut cluster = Cluster::new(size, with_snapshot);
    for number in 0..size {
        cluster.snapshots.insert(name(number), Vec::new());
        cluster.start(number, 2);
    }
    cluster.join_all(1..size, 0);
    for number in 0..size {
        cluster.run(60 * SECOND);
        cluster.crash(number);
    }
    cluster
}

#[test]
fn a_restart_does_not_join_a_stranger_at_the_address_of_a_failed_member() {
    let mut cluster = stopped_in_turn(2);
    cluster.start_as(0, 50);
    cluster.start(1, 3);
    cluster.run(600 * SECOND);
    assert_eq!([0, 1].map(|at| cluster.statuses(at).len()), [1, 1]);
}

#[test]
fn a_restart_finds_a_failed_member_at_once_even_if_only_tcp_passes() {
    let mut cluster = stopped_in_turn(2);
    cluster.drop_datagrams_to([0, 1]);
    cluster.snapshots.remove(&name(0));
    cluster.start(0, 3);
    cluster.start(1, 3);
    cluster.run(100 * MILLISECOND);
    assert!(cluster.all_see_all());
}

#[test]
fn agents_that_restart_at_each_others_addresses_reunite() {
    for (size, is_udp_blocked) in
        (2..=8)
            .map(|it| (it, false))
            .chain([(2, true), (3, true), (4, true)])
    {
        for shift in 1..size {
            let mut cluster = stopped_in_turn(size);
            cluster.drop_datagrams_to((0..size).filter(|_| is_udp_blocked));
            (0..size).for_each(|number| cluster.start_as((number + shift) % size, number));
            let limit = if is_udp_blocked { 300 } else { 30 };
            let found = cluster.seconds_until(limit, Cluster::all_see_all);
            assert!(found.is_some(), "{size} nodes, shifted by {shift}");
        }
    }
}

/// Returns a node that has joined nodes 1 and 2 by a name, and lists node 2 as failed.
fn joined_by_name(target: &str, is_retry: bool) -> SingleNode {
    let mut single = SingleNode::new(|config| {
        config.swim.push_pull_interval = Duration::ZERO;
        config.serf.retry_join = retry_join(&[target], 3_600 * SECOND, 0).filter(|_| is_retry);
    });
    if is_retry {
        // The harness has dropped the first lookup.
        let result = Ok([addr(1), addr(2)].into());
        single.give(Stimulus::Resolved {
            id: ResolveId(1),
            result,
        });
    } else {
        single.command(join_through(target));
        single.resolve(Ok(&[addr(1), addr(2)]));
    }
    super::join_pings::answer_pings(&mut single, &[1, 2]);
    for order in [[1, 2], [2, 1]] {
        let id = single.dials()[0].id;
        single.stream(id, StreamEvent::Connected);
        single.receive_state_on(id, view_of(order));
    }
    single.hear(1, &[Message::Dead(accused(2, 1, 1))]);
    single.out.clear();
    single
}

/// Returns `true` if the node starts a push/pull with a stranger at the address of node 2.
fn merges(single: &mut SingleNode, dns: Result<&[SocketAddr], &str>) -> bool {
    for _ in 0..600 {
        single.wait(250 * MILLISECOND);
        let pings = single.out.iter().filter_map(|output| match output {
            Output::Datagram { to, bytes, .. } => Some((*to, unpack(bytes))),
            _ => None,
        });
        let pings = Vec::from_iter(pings);
        single.out.retain(|it| matches!(it, Output::Resolve { .. }));
        for (to, messages) in pings {
            match messages.first() {
                Some(Message::Ping(ping)) if to == addr(1) => single.ack(1, ping.seq),
                Some(Message::Ping(ping)) if ping.node != name(2) => single.ack(2, ping.seq),
                _ => (),
            }
        }
        single.resolve(dns);
        // Streams from before the answers were dropped above, which includes all pings.
        if single.dials().iter().any(|it| it.to == addr(2)) {
            return true;
        }
    }
    false
}

#[test]
fn an_address_that_a_join_target_has_dropped_is_not_contacted() {
    for is_retry in [true, false] {
        assert!(!merges(
            &mut joined_by_name("seeds.test", is_retry),
            Ok(&[addr(1)])
        ));
        assert!(merges(
            &mut joined_by_name("seeds.test", is_retry),
            Ok(&[addr(1), addr(2)])
        ));
        assert!(merges(
            &mut joined_by_name("seeds.test", is_retry),
            Err("i/o timeout")
        ));
    }
}

#[test]
fn a_port_that_a_service_has_dropped_is_not_contacted() {
    let neighbour = SocketAddr::new(addr(2).ip(), 21002);
    for is_retry in [true, false] {
        for second in [addr(2), neighbour] {
            let mut single = joined_by_name("dnssrv+seeds.test", is_retry);
            assert_eq!(
                merges(&mut single, Ok(&[addr(1), second])),
                second == addr(2)
            );
        }
    }
}
