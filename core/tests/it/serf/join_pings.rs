//! A retry-join with many addresses, or with a command.

use std::assert_matches;

use super::history;
use crate::*;

fn start(targets: &[&str]) -> SingleNode {
    let mut config = config(0, Profile::Lan);
    config.serf.retry_join = retry_join(targets, 600 * SECOND, 0);
    config.sends_from_advertise = true;
    let node = Node::new(config, Seed::simulated(1), Time::ZERO, Saved::default());
    let mut single = SingleNode::running(node.expect("a valid configuration"), Time::ZERO);
    // After a first contact, it would open one more stream to ask for failed members.
    single.node.assume_contact();
    single.wait(MILLISECOND);
    single
}

/// Lets these nodes answer their pings. Returns the targets of all pings.
pub(super) fn answer_pings(single: &mut SingleNode, live: &[usize]) -> Vec<SocketAddr> {
    let mut pinged = Vec::new();
    for (to, message) in single.sent() {
        if let Message::Ping(ping) = message {
            pinged.push(to);
            if let Some(&from) = live.iter().find(|&&it| addr(it).ip() == to.ip()) {
                single.ack(from, ping.seq);
            }
        }
    }
    pinged
}

/// Serves the streams of the next 600 ms, of which only `live` accept any. Returns their addresses.
fn serve(single: &mut SingleNode, live: &[usize]) -> Vec<SocketAddr> {
    let mut dialed = Vec::new();
    for _ in 0..12 {
        for Dial { id, to } in single.exchanges() {
            dialed.push(to);
            match live.iter().find(|&&it| addr(it) == to) {
                Some(&number) => history::answer_one(single, id, &view_of([number])),
                None => single.refuse(id),
            }
        }
        single.wait(50 * MILLISECOND);
        answer_pings(single, live);
    }
    dialed
}

#[test]
fn silent_addresses_are_dialed_after_the_join_and_remain_seeds() {
    let mut single = start(&["10.0.0.1", "seeds", "10.0.0.2"]);
    single.resolve(Ok(&[3, 4].map(addr)));
    assert_eq!(answer_pings(&mut single, &[2, 4]).len(), 4);
    assert_eq!(serve(&mut single, &[2, 4]), [2, 4, 1, 3].map(addr));
    assert!(single.logs().contains(&Log::JoinCompleted(2)));
    single.sent();
    let mut pinged = Vec::new();
    for _ in 0..1_200 {
        single.wait(100 * MILLISECOND);
        pinged.extend(answer_pings(&mut single, &[2, 4]));
    }
    assert_eq!([2, 4].map(|it| single.status(it)), [Some(Status::Alive); 2]);
    assert!(pinged.contains(&addr(1)) && pinged.contains(&addr(3)));
}

#[test]
fn pings_decide_only_the_order() {
    for (answering, order) in [(&[][..], [1, 2, 3]), (&[3], [3, 1, 2])] {
        let mut single = start(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
        answer_pings(&mut single, answering);
        single.wait(500 * MILLISECOND);
        assert_eq!(serve(&mut single, &[1, 2]), order.map(addr));
    }
}

#[test]
fn every_port_of_one_host_is_pinged() {
    let mut single = start(&["dnssrv+seeds"]);
    let ports = (1..=200).map(|port| SocketAddr::new(addr(1).ip(), port));
    single.resolve(Ok(&Vec::from_iter(ports)));
    assert_eq!(answer_pings(&mut single, &[]).len(), 200);
}

#[test]
fn a_slow_command_delays_neither_an_address_nor_an_operator() {
    let mut single = start(&["exec=aws#1", "10.0.0.1"]);
    answer_pings(&mut single, &[1]);
    assert_eq!(serve(&mut single, &[1]), [addr(1)]);
    single.command(join_through("10.0.0.2"));
    assert!(
        single
            .resolve(Ok(&[addr(3)]))
            .contains(&"exec=aws#1".into())
    );
    assert_eq!(serve(&mut single, &[1, 2, 3]), [2, 3].map(addr));
    assert!(single.logs().contains(&Log::Joined(1)));
    assert!(single.logs().contains(&Log::JoinCompleted(2)));
}

#[test]
fn the_exchange_of_a_slow_name_is_with_a_member_that_it_adds() {
    const ALL: [usize; 8] = [1, 2, 3, 4, 5, 6, 7, 8];
    // If that member refuses, another one will do.
    for (live, dialed) in [
        (&ALL[..], vec![addr(8)]),
        (&ALL[..7], vec![addr(8), addr(6)]),
    ] {
        let site = [1, 2, 3, 4, 5, 6, 7].map(|it| addr(it).to_string());
        let mut single = start(&Vec::from_iter(
            site.iter().map(String::as_str).chain(["all"]),
        ));
        single.hear_all(ALL.map(|it| Message::Alive(alive(it, 1))));
        answer_pings(&mut single, &ALL);
        assert_eq!(serve(&mut single, &ALL).len(), 5);
        single.resolve(Ok(&ALL.map(addr)));
        answer_pings(&mut single, &ALL);
        assert_eq!(serve(&mut single, live), dialed);
        assert!(single.logs().contains(&Log::JoinCompleted(6)));
    }
}

#[test]
fn a_join_that_names_a_command_is_refused() {
    for target in [
        "exec=aws#1",
        "n/exec=aws#1:1",
        "dns+exec=aws#1",
        "exec=x hunter2/10.0.0.1",
    ] {
        let mut single = SingleNode::new(|_| ());
        single.command(join_through(target));
        let outputs = format!("{:?}", single.out);
        assert!(
            outputs.contains("can name a command") && !outputs.contains("hunter2"),
            "{outputs}"
        );
        assert!(single.resolve(Ok(&[])).is_empty() && single.exchanges().is_empty());
    }
}

#[test]
fn a_ping_can_be_sent_from_a_spare_socket() {
    let mut single = start(&["10.0.0.1", "10.0.0.2"]);
    let is_probe = |it: &Output| {
        matches!(
            it,
            Output::Datagram {
                activity: Activity::Probe,
                ..
            }
        )
    };
    assert!(!single.out.iter().any(is_probe));
    let (_, first) = &single.sent()[0];
    assert_matches!(first, Message::Ping(ping) if ping.source.is_some());
}

#[test]
fn a_seed_that_appears_late_overtakes_the_dead_ones() {
    for late in [5, 9] {
        let mut single = start(&["seeds"]);
        single.resolve(Ok(&[1, 2, 3, 4, 5].map(addr)));
        single.sent();
        for _ in 0..90 {
            single.resolve(Ok(&[addr(late)]));
            single.wait(100 * MILLISECOND);
            answer_pings(&mut single, &[late]);
            if let Some(&Dial { id, .. }) = single.exchanges().iter().find(|it| it.to == addr(late))
            {
                history::answer_one(&mut single, id, &view_of([late]));
            }
        }
        assert!(single.logs().contains(&Log::JoinCompleted(1)), "{late}");
    }
}

#[test]
fn a_long_attempt_skips_addresses_that_the_name_has_dropped() {
    let mut single = start(&["seeds"]);
    single.resolve(Ok(&[1, 2, 3, 4, 5].map(addr)));
    single.meet(9);
    for _ in 0..200 {
        single.resolve(Ok(&[1, 2, 3, 5].map(addr)));
        single.wait(100 * MILLISECOND);
        answer_pings(&mut single, &[9]);
    }
    let dialed = Vec::from_iter(single.exchanges().iter().map(|it| it.to));
    assert!(dialed.contains(&addr(5)) && !dialed.contains(&addr(4)));
}

#[test]
fn gossip_on_the_ack_is_ignored() {
    // With one target, the first ping is that of an absent seed.
    for targets in [&["10.0.0.1", "10.0.0.2"][..], &["10.0.0.1"]] {
        let mut single = start(targets);
        let mut pings = (0..100).filter_map(|_| {
            single.wait(100 * MILLISECOND);
            single.sent().pop()
        });
        let Some((_, Message::Ping(Ping { seq, .. }))) = pings.next() else {
            panic!("no seed was pinged");
        };
        let gossip = Message::Alive(view_of([3]).nodes[0].alive.clone());
        single.hear(
            1,
            &[
                Message::Ack(Ack {
                    seq,
                    coordinate: None,
                }),
                gossip,
            ],
        );
        assert_eq!(single.status(3), None);
    }
}

#[test]
fn an_agent_at_an_address_that_was_dropped_since_the_last_round_is_not_dialed() {
    for listed in [5, 7] {
        let mut single = start(&["seeds"]);
        single.resolve(Ok(&[1, 2, 3, 4, 5].map(addr)));
        single.meet(9);
        // Stop just before the join pings again.
        single.live(2_450 * MILLISECOND, |number| number == 9);
        single.resolve(Ok(&[1, 2, 3, 4, 5].map(addr)));
        for _ in 0..100 {
            single.wait(100 * MILLISECOND);
            answer_pings(&mut single, &[5, 9]);
            single.resolve(Ok(&[1, 2, 3, 4, listed].map(addr)));
        }
        let is_dialed = single.exchanges().iter().any(|it| it.to == addr(5));
        assert_eq!(is_dialed, listed == 5, "{listed}");
    }
}

#[test]
fn an_address_that_was_dropped_just_before_its_turn_is_not_dialed() {
    // The turn of the third address comes after 8.5 s.
    let mut single = start(&["seeds"]);
    single.meet(9);
    for tick in 0..100 {
        let third = if tick < 64 { 3 } else { 7 };
        single.resolve(Ok(&[1, 2, third, 4].map(addr)));
        single.live(100 * MILLISECOND, |number| number == 9);
    }
    let dialed = Vec::from_iter(single.exchanges().iter().map(|it| it.to));
    assert!(dialed.contains(&addr(4)) && !dialed.contains(&addr(3)));
}

#[test]
fn a_seed_that_starts_after_its_turn_ends_the_attempt_of_a_member() {
    let mut single = start(&["seeds"]);
    single.meet(9);
    for tick in 0..130 {
        single.resolve(Ok(&[1, 2, 3, 4, 5, 6, 7, 8].map(addr)));
        let is_up = tick > 50;
        single.live(100 * MILLISECOND, |it| it == 9 || (it == 1 && is_up));
        for Dial { id, to } in single.exchanges() {
            if to == addr(1) && is_up {
                history::answer_one(&mut single, id, &view_of([1]));
            }
        }
    }
    assert!(single.logs().contains(&Log::JoinCompleted(1)));
}

#[test]
fn only_five_live_members_are_dialed_but_every_island() {
    let mut single = start(&["seeds"]);
    let all = [1, 2, 3, 4, 5, 6, 7, 8];
    single.resolve(Ok(&all.map(addr)));
    answer_pings(&mut single, &all);
    let first = single.exchanges()[0].id;
    history::answer_one(&mut single, first, &view_of([1, 2, 3, 4, 5, 6, 7]));
    assert_eq!(serve(&mut single, &all), [2, 3, 4, 5, 8].map(addr));
}

#[test]
fn an_operator_does_not_wait_for_dead_seeds() {
    let mut single = start(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
    single.wait(SECOND);
    assert_eq!(single.exchanges().len(), 1);
    single.command(join_through("10.0.0.4"));
    assert_eq!(single.exchanges()[0].to, addr(4));
}

#[test]
fn a_name_with_ever_new_addresses_neither_starves_one_nor_prolongs_the_attempt() {
    let mut single = start(&["seeds"]);
    for port in 1..300 {
        let [first, second] = [1, 2].map(|host| SocketAddr::new(addr(host).ip(), port));
        single.resolve(Ok(&[first, second, addr(3)]));
        single.wait(100 * MILLISECOND);
    }
    assert_eq!(single.exchanges()[1].to, addr(3));
    assert!(
        single
            .logs()
            .iter()
            .any(|log| matches!(log, Log::RetryJoinFailed(..)))
    );
}

#[test]
fn the_other_ip_version_is_absent_only_if_a_name_has_nothing_else() {
    let other: SocketAddr = "[fd00::1]:7946".parse().unwrap();
    for (listed, is_absent) in [(&[addr(1), other][..], false), (&[other], true)] {
        let mut single = start(&["10.0.0.1", "seeds"]);
        single.resolve(Ok(listed));
        answer_pings(&mut single, &[1]);
        assert_eq!(serve(&mut single, &[1]), [addr(1), other]);
        let mut pinged = Vec::new();
        for _ in 0..600 {
            single.wait(100 * MILLISECOND);
            pinged.extend(answer_pings(&mut single, &[1]));
        }
        assert_eq!(pinged.contains(&other), is_absent);
    }
}
