//! The order and the times of the datagrams that have waited during a stall.

use std::time::Duration;

use villein_core::diagnosis::SwimState;
use villein_core::internal::types::SeqNo;
use villein_core::internal::wire::{Ack, Mark, Message};
use villein_core::{Backlog, Command, Event, Output, Reply, Stimulus};

use crate::harness::{SingleNode, addr, event, packet, query, query_message, unpack};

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

/// Passes in the packets that have arrived during a stall, as a driver must.
fn resume(single: &mut SingleNode, packets: &[Vec<Message>]) {
    let now = single.now + STALL;
    assert!(single.node.was_stalled(now) && !single.node.was_stalled(single.now));
    let mut backlog = Backlog::default();
    let mut later = Vec::new();
    for messages in packets {
        single.now = single.node.before_timers(now);
        let (from, bytes) = (addr(1), &packet(messages));
        let stimulus = Stimulus::Datagram { from, bytes };
        let Some(postponed) = backlog.postpone(&single.node, &stimulus) else {
            single.give(stimulus);
            continue;
        };
        later.push(messages);
        if let Some(answers) = postponed.answers {
            single.report(answers);
        }
    }
    single.now = now;
    single.give(Stimulus::Tick);
    for messages in later {
        single.hear(1, messages);
    }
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
