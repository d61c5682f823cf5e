//! Digests (protocol.md 1.10): nodes with equal digests skip the push/pull. Every difference that a
//! push/pull would transfer changes the digest.

use std::assert_matches;

use villein_core::internal::wire::{Clocks, Digest, memberlist, native};

use crate::*;

fn frame(message: &StreamMessage, dialler: bool) -> Box<[u8]> {
    native::seal_stream(message, OPEN, [0; 12], dialler)
}

/// Takes the messages written to the stream since the last call, and the action with which the node
/// closed it.
fn said(single: &mut SingleNode, id: StreamId) -> (Vec<StreamMessage>, Option<StreamAction>) {
    let (mut messages, mut end) = (Vec::new(), None);
    for output in single.out.extract_if(
        ..,
        |output| matches!(output, Output::Stream { id: other, .. } if *other == id),
    ) {
        let Output::Stream { action, .. } = output else {
            unreachable!("only streams were taken")
        };
        match action {
            StreamAction::Write(mut bytes) => {
                let opened = native::open_stream(&mut bytes, OPEN, id.is_ours());
                messages.push(
                    opened
                        .expect("a frame of our own")
                        .expect("the whole frame"),
                );
            }
            StreamAction::Finish | StreamAction::Abort => end = Some(action),
            StreamAction::Connect(_) => (),
        }
    }
    (messages, end)
}

const NOTHING: Digest = Digest {
    clocks: Clocks {
        members: LamportTime(0),
        events: LamportTime(0),
        queries: LamportTime(0),
    },
    members: 0,
    events_since: LamportTime(0),
    events: 0,
};

/// Sends a digest on the new inbound stream `id` and returns the node's digest. The stream stays
/// open.
fn ask(single: &mut SingleNode, id: StreamId, digest: Digest) -> Digest {
    single.stream(id, StreamEvent::Accepted { from: addr(1) });
    single.stream(
        id,
        StreamEvent::Bytes(&frame(&StreamMessage::Digest(digest), true)),
    );
    let (messages, end) = said(single, id);
    let ([StreamMessage::Digest(digest)], None) = (&messages[..], end) else {
        panic!("answered {messages:?}")
    };
    *digest
}

/// Returns the node's digest. The stream for this request is closed afterwards.
fn digest(single: &mut SingleNode) -> Digest {
    let id = StreamId(99);
    let digest = ask(single, id, NOTHING);
    single.stream(id, StreamEvent::Closed);
    assert_eq!(said(single, id), (vec![], Some(StreamAction::Abort)));
    digest
}

/// Returns a node that has received these members. It sends no probes, so the members stay alive.
fn knowing(members: &[Alive]) -> SingleNode {
    let mut single = SingleNode::new(|config| config.swim.probe_interval = limits::DURATION_MAX);
    members
        .iter()
        .for_each(|member| single.hear(1, &[Message::Alive(member.clone())]));
    single
}

/// Waits for the node's own push/pull and connects its stream. Returns the stream and the digest
/// that the node sends first.
fn begin(single: &mut SingleNode) -> (StreamId, Digest) {
    single.dials();
    let id = (0..200).find_map(|_| {
        single.wait(SECOND);
        single.dials().first().map(|it| it.id)
    });
    let id = id.expect("a push/pull begins");
    single.stream(id, StreamEvent::Connected);
    let (messages, end) = said(single, id);
    let ([StreamMessage::Digest(digest)], None) = (&messages[..], end) else {
        panic!("began with {messages:?}")
    };
    (id, *digest)
}

fn answer(single: &mut SingleNode, id: StreamId, message: &StreamMessage) {
    single.stream(id, StreamEvent::Bytes(&frame(message, false)));
}

/// Agents of two releases compare their digests, so the hash must not change.
#[test]
fn the_digest_of_members_has_these_bytes() {
    let members = digest(&mut knowing(&[alive(1, 3)])).members;
    insta::assert_snapshot!("digest-of-members", format!("{members:016x}"));
}

#[test]
fn whatever_a_push_pull_would_tell_changes_the_digest() {
    let members = [alive(1, 1), alive(2, 1), alive(3, 1)];
    let tagged = Alive {
        meta: signed(&tags(&[("role", "db")])),
        ..alive(2, 2)
    };
    let changes = [
        ("an incarnation", Message::Alive(alive(2, 2))),
        ("tags", Message::Alive(tagged)),
        ("a new member", Message::Alive(alive(4, 1))),
        ("a suspicion", Message::Suspect(accused(3, 1, 2))),
        ("a failure", Message::Dead(accused(3, 1, 2))),
        ("a going on purpose", Message::Dead(accused(3, 1, 3))),
        ("the time of a status", join(2, 5)),
        ("an event", event(7, "x")),
    ]
    .map(|(what, change)| (what, vec![change]));
    // Only a member that left may return at another address.
    let moved = Message::Alive(Alive {
        addr: alive(9, 1).addr,
        ..alive(2, 2)
    });
    let moves = ("an address", vec![Message::Dead(accused(2, 1, 2)), moved]);
    let before = digest(&mut knowing(&members));
    let mut seen = vec![(before.members, before.events)];
    for (what, change) in changes.into_iter().chain([moves]) {
        let mut single = knowing(&members);
        assert_eq!(digest(&mut single), before, "before {what}");
        single.hear(1, &change);
        let after = digest(&mut single);
        assert!(
            !seen.contains(&(after.members, after.events)),
            "{what} makes no difference"
        );
        seen.push((after.members, after.events));
    }
}

#[test]
fn the_order_in_which_members_and_events_came_makes_no_difference() {
    let mut one = knowing(&[alive(1, 1), alive(2, 1), alive(3, 4)]);
    one.hear(1, &[event(7, "a"), event(7, "b")]);
    let mut other = knowing(&[alive(3, 4), alive(1, 1), alive(2, 1)]);
    other.hear(1, &[event(7, "b"), event(7, "a")]);
    assert_eq!(digest(&mut one), digest(&mut other));
}

#[test]
fn forgotten_members_do_not_change_the_digest() {
    let change = |config: &mut Config| config.serf.tombstone_timeout = 10 * SECOND;
    let mut single = SingleNode::with_peers(1, change);
    let alone = SingleNode::new(change).node.members().len();
    single.hear(1, &[Message::Dead(accused(1, 1, 1))]);
    single.wait(400 * SECOND);
    assert_eq!(
        (single.node.members().len(), single.node.entries()),
        (alone, 2),
        "only the entry is left"
    );
    assert_eq!(
        digest(&mut single).members,
        digest(&mut SingleNode::new(change)).members
    );
}

#[test]
fn who_agrees_ends_the_exchange_with_the_digest_and_takes_the_clocks() {
    let mut single = knowing(&[alive(1, 1)]);
    let (id, ours) = begin(&mut single);
    let clocks = Clocks {
        members: LamportTime(40),
        events: LamportTime(50),
        queries: LamportTime(60),
    };
    answer(
        &mut single,
        id,
        &StreamMessage::Digest(Digest { clocks, ..ours }),
    );
    assert_eq!(said(&mut single, id), (vec![], Some(StreamAction::Finish)));
    let stats = single.node.stats();
    assert_eq!(
        (stats.member_time.0, stats.event_time.0, stats.query_time.0),
        (40, 50, 60)
    );
    assert!(
        single.node.timer(Timer::PushPull).is_some(),
        "the next one is due"
    );
}

#[test]
fn who_disagrees_is_told_all_and_answers_with_all() {
    for change in [
        |digest: Digest| Digest {
            members: !digest.members,
            ..digest
        },
        |digest: Digest| Digest {
            events: !digest.events,
            ..digest
        },
    ] {
        let mut single = knowing(&[alive(1, 1)]);
        let (id, ours) = begin(&mut single);
        answer(&mut single, id, &StreamMessage::Digest(change(ours)));
        let (words, end) = said(&mut single, id);
        let [StreamMessage::PushPull(state)] = &words[..] else {
            panic!("went on with {words:?}")
        };
        assert_eq!((state.nodes.len(), end), (2, None));
        let theirs = PushPull {
            join: false,
            ..view_of([1, 5])
        };
        answer(&mut single, id, &StreamMessage::PushPull(theirs));
        assert_eq!(said(&mut single, id), (vec![], Some(StreamAction::Finish)));
        assert_eq!(single.belief(5), Some((SwimState::Alive, 1)));
    }
}

#[test]
fn who_was_asked_for_its_digest_takes_a_state_on_the_same_stream_and_answers_it() {
    let (mut single, id) = (knowing(&[alive(1, 1)]), StreamId(7));
    ask(&mut single, id, NOTHING);
    let theirs = PushPull {
        join: false,
        ..view_of([1, 5])
    };
    single.stream(
        id,
        StreamEvent::Bytes(&frame(&StreamMessage::PushPull(theirs), true)),
    );
    let (words, end) = said(&mut single, id);
    let [StreamMessage::PushPull(state)] = &words[..] else {
        panic!("answered {words:?}")
    };
    assert_eq!((state.nodes.len(), end), (3, Some(StreamAction::Finish)));
}

#[test]
fn there_is_one_digest_of_each_side() {
    let (mut single, id) = (knowing(&[alive(1, 1)]), StreamId(7));
    ask(&mut single, id, NOTHING);
    let again = frame(&StreamMessage::Digest(NOTHING), true);
    single.stream(id, StreamEvent::Bytes(&again));
    let (words, end) = said(&mut single, id);
    assert!(matches!(&words[..], [StreamMessage::Error(_)]), "{words:?}");
    assert_eq!(end, Some(StreamAction::Finish));
    let (id, ours) = begin(&mut single);
    let unlike = StreamMessage::Digest(Digest {
        members: !ours.members,
        ..ours
    });
    answer(&mut single, id, &unlike);
    said(&mut single, id);
    answer(&mut single, id, &unlike);
    assert_eq!(said(&mut single, id), (vec![], Some(StreamAction::Abort)));
}

#[test]
fn a_join_is_told_all_at_once_and_takes_no_digest() {
    let mut single = knowing(&[]);
    single.command(join_through("10.0.0.1"));
    let id = StreamId(2);
    single.stream(id, StreamEvent::Connected);
    let (messages, _) = said(&mut single, id);
    assert_matches!(&messages[..], [StreamMessage::PushPull(_)]);
    answer(&mut single, id, &StreamMessage::Digest(NOTHING));
    assert_eq!(said(&mut single, id), (vec![], Some(StreamAction::Abort)));
}

#[test]
fn of_events_only_those_count_that_both_sides_want() {
    let (mut old, mut new) = (knowing(&[alive(1, 1)]), knowing(&[alive(1, 1)]));
    old.hear(1, &[event(3, "x"), event(8, "x")]);
    new.hear(1, &[event(8, "x")]);
    assert_ne!(digest(&mut old).events, digest(&mut new).events);
    let since = Digest {
        events_since: LamportTime(4),
        ..NOTHING
    };
    let [old, new] = [&mut old, &mut new].map(|single| ask(single, StreamId(7), since));
    assert_eq!(old, new);
    assert_eq!(old.events_since, LamportTime(4));
}

#[test]
fn members_that_agree_exchange_digests_and_who_joins_without_the_past_agrees_too() {
    let mut cluster = Cluster::joined(4, |_| ());
    cluster.command(0, send_event("past", b""));
    cluster.run(5 * SECOND);
    cluster.add(0);
    cluster.run(120 * SECOND);
    let (begun, before) = (exchanges(&cluster), cluster.observed.full_states);
    cluster.run(600 * SECOND);
    assert!(exchanges(&cluster) >= begun + 5 * 5, "push/pulls go on");
    assert_eq!(
        cluster.observed.full_states, before,
        "nobody has anything to tell"
    );
}

fn exchanges(cluster: &Cluster) -> usize {
    cluster
        .observed
        .logs
        .iter()
        .filter(|it| matches!(it.log, Log::PushPullStart(..)))
        .count()
}

/// Returns the time until the node's next push/pull, in seconds.
fn due(single: &SingleNode) -> f64 {
    let at = single.node.timer(Timer::PushPull).expect("is due");
    at.since(single.now).as_secs_f64()
}

#[test]
fn who_has_found_others_compares_after_seconds_and_then_at_its_own_time_in_the_interval() {
    let mut single = knowing(&[alive(1, 1)]);
    assert!((3.0..=6.0).contains(&due(&single)), "{}", due(&single));
    let (id, ours) = begin(&mut single);
    answer(&mut single, id, &StreamMessage::Digest(ours));
    assert!((30.0..=60.0).contains(&due(&single)), "{}", due(&single));
    single.hear(1, &[Message::Alive(alive(2, 1))]);
    let (id, _) = begin(&mut single);
    single.stream(id, StreamEvent::Closed);
    assert!(due(&single) <= 30.0, "{}", due(&single));
}

#[test]
fn who_sees_a_failed_member_return_compares_after_seconds() {
    let mut single = knowing(&[alive(1, 1), alive(2, 1)]);
    let (id, ours) = begin(&mut single);
    answer(&mut single, id, &StreamMessage::Digest(ours));
    single.hear(1, &[Message::Dead(accused(2, 1, 1))]);
    assert!(due(&single) >= 30.0, "{}", due(&single));
    single.hear(1, &[Message::Alive(alive(2, 2))]);
    assert!((3.0..=6.0).contains(&due(&single)), "{}", due(&single));
}

#[test]
fn where_everything_would_have_to_be_told_the_first_push_pull_waits_for_its_time() {
    let mut single = SingleNode::new(|config| config.wire = Wire::Memberlist);
    let (id, state) = (StreamId(7), StreamMessage::PushPull(view_of([1])));
    let bytes = memberlist::seal_stream(&state, OPEN, [0; 12], true, false);
    single.stream(id, StreamEvent::Accepted { from: addr(1) });
    single.stream(id, StreamEvent::Bytes(&bytes));
    assert!((30.0..=60.0).contains(&due(&single)), "{}", due(&single));
}

/// Returns the number of Lamport times with events in the one state that the node has written.
fn events_said(single: &mut SingleNode, id: StreamId) -> usize {
    match &said(single, id).0[..] {
        [StreamMessage::PushPull(state)] => real_events(state).count(),
        messages => panic!("{messages:?}"),
    }
}

#[test]
fn both_states_leave_out_the_events_if_only_the_members_differ() {
    for (difference, events) in [(0, 0), (1, 1)] {
        let mut single = knowing(&[alive(1, 1)]);
        single.hear(1, &[event(1, "deploy")]);
        let (outbound, mut theirs) = begin(&mut single);
        theirs.members ^= 1;
        theirs.events ^= difference;
        let answer = frame(&StreamMessage::Digest(theirs), false);
        single.stream(outbound, StreamEvent::Bytes(&answer));
        assert_eq!(events_said(&mut single, outbound), events);

        let inbound = StreamId(99);
        ask(&mut single, inbound, theirs);
        single.receive_state_on(inbound, view_of([1]));
        assert_eq!(events_said(&mut single, inbound), events);
    }
}
