//! The checksums of probes, and the repairs that they start.

use villein_core::internal::wire::{Budget, Checksum, Clocks, Digest, Envelope, Incoming, Mark};

use crate::*;

/// A digest after which the node sends its full state.
const OTHER_DIGEST: Digest = Digest {
    clocks: Clocks {
        members: LamportTime(1),
        events: LamportTime(1),
        queries: LamportTime(1),
    },
    members: 0,
    events_since: LamportTime(0),
    events: 0,
};

/// How the peer treats the push/pulls of the node.
#[derive(Clone, Copy)]
enum Peer {
    Refuses,
    HasNothingNew,
    HasNewIncarnation,
    /// It cannot reach the node, so it has always declared it dead again. It also changes its own entry.
    ListsNodeAsDead,
    /// It has a new incarnation, and the node changes its own tags while it waits for the answer.
    AnswersAfterTagChange,
}

/// Takes the members with which the node has begun a repair since the last call.
fn repaired_with(single: &mut SingleNode) -> Vec<Name> {
    let mut names = Vec::new();
    single.out.retain(|output| match output {
        Output::Log(log) if let Log::Repairing(name) = &**log => {
            names.push(name.clone());
            false
        }
        _ => true,
    });
    names
}

/// Lets node `from` ping once per second for five minutes. Returns the number of repairs.
fn repairs(mut single: SingleNode, from: usize, peer: Peer, checksum: fn(u32) -> u32) -> usize {
    let mut count = 0;
    for second in 0..300 {
        let checksum = Mark::Checksum(Checksum::new(checksum(second))).encoded();
        single.hear(from, &[ping(7), checksum]);
        count += repaired_with(&mut single).len();
        for _ in 0..10 {
            single.wait(100 * MILLISECOND);
            for Dial { id, .. } in single.exchanges() {
                let mut state = view_of([1]);
                match peer {
                    Peer::Refuses => {
                        single.refuse(id);
                        continue;
                    }
                    Peer::HasNothingNew => (),
                    Peer::HasNewIncarnation => state.nodes[0].alive = alive(1, second + 2),
                    Peer::AnswersAfterTagChange => {
                        single.command(Command::SetTags {
                            set: tags(&[("second", &second.to_string())]),
                            delete: [].into(),
                        });
                        state.nodes[0].alive = alive(1, second + 2);
                    }
                    Peer::ListsNodeAsDead => {
                        let mut own = view_of([0]).nodes.swap_remove(0);
                        own.alive.incarnation = Incarnation(2 * second + 2);
                        own.state = SwimState::Dead;
                        state.nodes.push(own);
                        state.nodes[0].alive = alive(1, second + 2);
                    }
                }
                single.stream(id, StreamEvent::Connected);
                single.receive_frame(id, &StreamMessage::Digest(OTHER_DIGEST));
                single.receive_state_on(id, state);
            }
            for (_, message) in single.sent() {
                if let Message::Ping(ping) = message {
                    single.ack(1, ping.seq);
                }
            }
        }
    }
    count
}

fn with_peer() -> SingleNode {
    SingleNode::with_peers(1, |_| ())
}

#[test]
fn repairs_slow_down_while_they_fail_or_change_nothing() {
    // Three at once, and then one per 10 s or per 30 s.
    assert_eq!(repairs(with_peer(), 1, Peer::HasNewIncarnation, |_| 1), 32);
    assert_eq!(repairs(with_peer(), 1, Peer::HasNothingNew, |_| 1), 12);
    assert_eq!(repairs(with_peer(), 1, Peer::Refuses, |_| 1), 12);
}

#[test]
fn repairs_that_make_the_node_refute_become_rare() {
    assert_eq!(repairs(with_peer(), 1, Peer::ListsNodeAsDead, |_| 1), 3);
}

#[test]
fn a_tag_change_during_a_repair_is_no_refutation() {
    assert_eq!(
        repairs(with_peer(), 1, Peer::AnswersAfterTagChange, |_| 1),
        32
    );
}

#[test]
fn a_changing_difference_starts_no_repair() {
    assert_eq!(
        repairs(with_peer(), 1, Peer::HasNothingNew, |second| second << 8),
        0
    );
}

#[test]
fn a_changing_query_clock_hides_no_difference_of_the_members() {
    assert_eq!(
        repairs(with_peer(), 1, Peer::Refuses, |second| second % 256),
        12
    );
}

#[test]
fn the_checksum_of_an_unknown_sender_starts_no_repair() {
    assert_eq!(repairs(with_peer(), 9, Peer::Refuses, |_| 1), 0);
}

#[test]
fn there_is_no_repair_without_push_pulls() {
    let single = SingleNode::with_peers(1, |it| it.swim.push_pull_interval = Duration::ZERO);
    assert_eq!(repairs(single, 1, Peer::HasNothingNew, |_| 1), 0);
}

#[test]
fn a_distrustful_node_repairs_only_with_a_proven_member() {
    let mut single = SingleNode::with_peers(60, |_| ());
    single.meet(1);
    single.live(20 * SECOND, |number| number == 1);
    single.hear(61, &[Message::Alive(alive(61, 1))]);
    let mut peers = Vec::new();
    for _ in 0..30 {
        single.hear(61, &[ping(7), Mark::Checksum(Checksum::new(1)).encoded()]);
        peers.extend(repaired_with(&mut single));
        single.live(100 * MILLISECOND, |number| number == 1);
    }
    peers.dedup();
    assert_eq!(peers, [name(1)]);
}

fn checksum_in(bytes: &[u8]) -> Option<Checksum> {
    let keyring = Keyring::new(Vec::new());
    let envelope = Envelope {
        keyring: &keyring,
        label: &[],
    };
    let mut incoming = Incoming::default();
    incoming
        .open(bytes, envelope, &mut Budget::datagram(bytes.len()))
        .expect("a valid packet");
    match incoming.mark? {
        Mark::Checksum(checksum) => Some(checksum),
        Mark::Direct => None,
    }
}

fn sent_checksums(single: &mut SingleNode) -> Vec<Checksum> {
    let checksums = single.out.drain(..).filter_map(|output| match output {
        Output::Datagram { bytes, .. } => checksum_in(&bytes),
        _ => None,
    });
    checksums.collect()
}

#[test]
fn an_ack_has_a_checksum_only_if_the_ping_has_another_one() {
    let mut single = with_peer();
    single.hear(1, &[ping(7), Mark::Checksum(Checksum::new(1)).encoded()]);
    let ours = sent_checksums(&mut single)[0];
    single.hear(1, &[ping(8), Mark::Checksum(ours).encoded()]);
    single.hear(1, &[ping(9)]);
    assert_eq!(sent_checksums(&mut single), []);
}

#[test]
fn only_villein_agents_are_probed_with_a_checksum() {
    for (meta, count) in [(signed(&tags(&[])), 1), (Meta::default(), 0)] {
        let mut single = SingleNode::new(|it| it.wire = Wire::Auto);
        single.hear(
            1,
            &[Message::Alive(Alive {
                meta,
                ..alive(1, 1)
            })],
        );
        single.wait(2 * SECOND);
        assert_eq!(sent_checksums(&mut single).len(), count);
    }
}

#[test]
fn only_a_nack_behind_a_ping_or_an_ack_is_a_checksum() {
    for bits in [0, 5] {
        let bytes = packet(&[ping(7), Message::Nack(SeqNo(bits))]);
        assert_eq!(unpack(&bytes), [ping(7)]);
        assert_eq!(checksum_in(&bytes), Some(Checksum::new(bits)));
    }
    let with_gossip = [Message::Nack(SeqNo(5)), Message::Alive(alive(1, 1))];
    assert_eq!(unpack(&packet(&with_gossip)), with_gossip);
}

#[test]
fn the_hashes_of_a_checksum_never_change() {
    let member = Checksum::of_member(&"web1".into(), Incarnation(3));
    assert_eq!(member.to_string(), "c1e5500");
    assert_eq!(
        Checksum::of_clock(LamportTime(0x109)).to_string(),
        "0000009"
    );
}
