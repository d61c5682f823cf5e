//! The order and the times of the datagrams that have waited during a stall.

use villein_core::internal::wire::Mark;

use crate::*;

const STALL: Duration = Duration::from_secs(60);

/// Returns a node that has just pinged its only peer, and the ack that it waits for.
fn probing() -> (SingleNode, Message) {
    let mut single = SingleNode::with_peers(1, |_| ());
    loop {
        single.wait(Duration::from_millis(10));
        for (_, message) in single.sent() {
            if let Message::Ping(ping) = message {
                let ack = Ack {
                    seq: ping.seq,
                    coordinate: None,
                };
                return (single, Message::Ack(ack));
            }
        }
    }
}

fn hear_late(single: &mut SingleNode, messages: &[Message]) {
    let (from, bytes) = (addr(1), &packet(messages));
    single.give_waiting(Stimulus::Datagram { from, bytes });
}

/// Passes in the packets that have arrived during a stall, as a driver must.
fn resume(single: &mut SingleNode, packets: &[Vec<Message>]) {
    single.now = single.now + STALL;
    packets
        .iter()
        .for_each(|messages| hear_late(single, messages));
    single.give(Stimulus::Tick);
}

fn events(single: &SingleNode) -> impl Iterator<Item = &Event> {
    single.out.iter().filter_map(|output| match output {
        Output::Event(event) => Some(&**event),
        _ => None,
    })
}

#[test]
fn an_event_does_not_overtake_others_with_the_ack_in_its_packet() {
    let (mut single, ack) = probing();
    let packets = [
        vec![query_message(query(1, 1, "load"))],
        vec![event(1, "stop")],
        vec![Mark::Direct.encoded(), event(2, "update")],
        vec![ack, event(3, "start")],
    ];
    resume(&mut single, &packets);
    let times = events(&single).filter_map(|event| match event {
        Event::User(event) => Some(event.ltime.0),
        _ => None,
    });
    assert_eq!(Vec::from_iter(times), [1, 2, 3]);
    assert_eq!(single.belief(1), Some((SwimState::Alive, 1)));
}

#[test]
fn a_query_can_be_answered_despite_the_ack_in_its_packet() {
    let (mut single, ack) = probing();
    resume(
        &mut single,
        &[vec![ack, query_message(query(1, 1, "load"))]],
    );
    let keys = Vec::from_iter(events(&single).filter_map(|event| match event {
        Event::Query(query) => Some(query.key),
        _ => None,
    }));
    assert_eq!(keys.len(), 1);
    single.command(Command::Respond {
        query: keys[0],
        payload: [].into(),
    });
    assert_eq!(single.replies(), [Reply::Responded]);
    assert_eq!(single.belief(1), Some((SwimState::Alive, 1)));
}

#[test]
fn a_probe_fails_in_a_stall_without_its_ack() {
    let (mut single, _) = probing();
    resume(&mut single, &[vec![query_message(query(1, 1, "load"))]]);
    assert_eq!(single.belief(1), Some((SwimState::Suspect, 1)));
}

#[test]
fn the_direct_mark_has_the_bytes_of_a_nack() {
    let nack = Message::Nack(SeqNo(0));
    assert_eq!(Mark::Direct.encoded(), nack);
    assert_eq!(
        unpack(&packet(&[nack, event(1, "stop")])),
        [event(1, "stop")]
    );
}

#[test]
fn a_postponed_query_keeps_the_deadline_due_and_survives_a_checkpoint_and_a_move() {
    let (mut single, _) = probing();
    single.now = single.now + STALL;
    hear_late(&mut single, &[query_message(query(1, 1, "load"))]);
    assert_eq!(single.events(), [""; 0]);
    let restored = Node::restore(&single.node.checkpoint(), &[9; 32]).unwrap();
    let moved = single
        .node
        .moved(single.now, addr(9).into(), &[9; 32], &mut Vec::new());
    for node in [restored, moved.unwrap()] {
        assert!(node.next_deadline().is_some_and(|at| at <= single.now));
        let mut copy = SingleNode::running(node, single.now);
        copy.give(Stimulus::Tick);
        assert!(copy.events().contains(&"query 1 load".to_owned()));
        assert!(copy.node.next_deadline().is_some_and(|at| at > single.now));
    }
}

#[test]
fn a_command_follows_the_postponed_inputs() {
    let (mut single, ack) = probing();
    single.now = single.now + STALL;
    hear_late(&mut single, &[query_message(query(1, 1, "load"))]);
    hear_late(&mut single, &[ack, event(1, "theirs")]);
    single.command(send_event("ours", b""));
    assert_eq!(
        single.events(),
        ["query 1 load", "user 1 theirs ", "user 2 ours "]
    );
}

#[test]
fn the_postponed_inputs_are_bounded_even_without_a_tick() {
    let (mut single, _) = probing();
    single.now = single.now + STALL;
    let messages = [query_message(query(1, 1, &"x".repeat(1_000)))];
    for _ in 0..=limits::POSTPONED_BYTES_MAX / packet(&messages).len() {
        hear_late(&mut single, &messages);
    }
    assert!(
        single
            .node
            .next_deadline()
            .is_some_and(|at| at > single.now)
    );
}

#[test]
fn junk_is_not_postponed() {
    let (mut single, _) = probing();
    single.now = single.now + STALL;
    hear_late(&mut single, &[query_message(query(1, 1, "load"))]);
    let (from, bytes) = (addr(1), &[0xff; 20]);
    single.give_waiting(Stimulus::Datagram { from, bytes });
    assert_eq!(single.node.stats().rejected, 1);
    assert!(single.node.unusable().is_some());
}
