//! Limits on the responses that a node sends and relays for others: at the limit, one beyond it,
//! and normal operation afterwards.

use crate::*;

/// Returns an internal query that requests an ack. It causes no event.
fn query(id: usize, node: Name, origin: SocketAddr, relay_factor: u8) -> Message {
    let query = harness::query(1, id as u32, "_serf_ping");
    query_message(Query {
        node,
        origin: origin.into(),
        ack: true,
        no_broadcast: true,
        relay_factor,
        ..query
    })
}

/// Returns a node that has `others` other members and does not gossip.
fn among(others: usize) -> SingleNode {
    let mut single = SingleNode::new(|config| config.swim.gossip_nodes = 0);
    (1..=others).for_each(|number| single.meet(number));
    single.out.clear();
    single
}

/// Takes the sent messages. Returns the number of relayed responses and the destinations of the
/// direct ones.
fn words(single: &mut SingleNode) -> (usize, Vec<SocketAddr>) {
    let (mut relayed, mut direct) = (0, Vec::new());
    for (to, message) in single.sent() {
        match message {
            Message::Serf(SerfMessage::Relay(_)) => relayed += 1,
            Message::Serf(SerfMessage::Response(_)) => direct.push(to),
            _ => (),
        }
    }
    (relayed, direct)
}

#[test]
fn beyond_so_many_relayed_words_a_second_only_the_direct_ones_are_sent() {
    const HELPERS: usize = 64;
    let mut single = among(HELPERS + 8);
    let most = limits::RELAYED_PER_SECOND_MAX as usize;
    let full = most / HELPERS;
    let ask = |id: usize| query(id, name(1), addr(1), 64);
    (0..full).for_each(|id| single.hear(1, &[ask(id)]));
    let (relayed, direct) = words(&mut single);
    assert_eq!(
        (relayed, direct.len(), single.drops("relayed answers")),
        (most, full, 0)
    );
    single.hear(1, &[ask(full)]);
    assert_eq!(
        words(&mut single),
        (0, [addr(1)].into()),
        "the direct word always goes"
    );
    assert_eq!(
        (single.drops("relayed answers"), single.node.stats().dropped),
        (1, HELPERS as u64)
    );
    single.wait(SECOND / u32::try_from(full).expect("few"));
    words(&mut single);
    single.hear(1, &[ask(full + 1)]);
    let (relayed, _) = words(&mut single);
    assert_eq!(relayed, HELPERS, "the allowance refills with time");
    single.works_on();
}

#[test]
fn a_search_for_helpers_that_finds_too_few_is_charged_for_all_who_were_looked_at() {
    const MEMBERS: usize = 640;
    let mut single = SingleNode::new(|config| config.swim.gossip_nodes = 0);
    let old = Versions([1, 4, 4, 2, 5, 5]);
    (1..MEMBERS).for_each(|number| {
        single.hear(
            1,
            &[Message::Alive(Alive {
                versions: old,
                ..alive(number, 1)
            })],
        )
    });
    single.meet(1);
    single.out.clear();
    let searches = limits::RELAYED_PER_SECOND_MAX as usize / (MEMBERS / 64);
    (0..=searches).for_each(|id| single.hear(1, &[query(id, name(1), addr(1), 1)]));
    assert_eq!(
        single.drops("relayed answers"),
        0,
        "nobody here understands relays"
    );
    single.hear(1, &[query(searches + 1, name(1), addr(1), 1)]);
    assert_eq!(single.drops("relayed answers"), 1);
    assert_eq!(
        words(&mut single),
        (0, [addr(1)].repeat(searches + 2)),
        "the direct word always goes"
    );
    single.works_on();
}

#[test]
fn an_address_that_is_no_members_gets_so_many_words_a_second_and_no_relays_beyond() {
    let mut single = among(8);
    let most = limits::UNPROVEN_RESPONSES_PER_SECOND_MAX as usize;
    let nobody = SocketAddr::from(([192, 0, 2, 1], 53));
    (0..most).for_each(|id| single.hear(1, &[query(id, name(66), nobody, 2)]));
    let (relayed, direct) = words(&mut single);
    assert_eq!(
        (relayed, direct),
        (2 * most, [nobody].repeat(most)),
        "who asks may not be known yet"
    );
    single.hear(
        1,
        &[
            query(most, name(66), nobody, 2),
            query(most + 1, name(1), nobody, 2),
        ],
    );
    assert_eq!(
        words(&mut single),
        (0, Vec::new()),
        "a member's name is not enough"
    );
    assert_eq!(
        (
            single.drops("responses to unproven addresses"),
            single.node.stats().dropped
        ),
        (1, 2)
    );
    single.hear(1, &[query(most + 2, name(1), addr(1), 0)]);
    assert_eq!(
        words(&mut single),
        (0, [addr(1)].into()),
        "a member is answered all the same"
    );
    single.wait(SECOND);
    words(&mut single);
    single.hear(1, &[query(most + 3, name(66), nobody, 0)]);
    assert_eq!(words(&mut single), (0, [nobody].into()));
    single.works_on();
}

#[test]
fn so_many_words_a_second_are_passed_on_to_an_address_without_a_name_and_all_to_a_named_member() {
    let mut single = among(8);
    let most = limits::NAMELESS_RELAYS_PER_SECOND_MAX as usize;
    let relay = |node: Name, to: SocketAddr| {
        let response = response(&harness::query(1, 1, "q"), 2, b"");
        Message::Serf(SerfMessage::Relay(Relay {
            to: to.into(),
            node,
            response,
        }))
    };
    (0..most).for_each(|_| single.hear(1, &[relay(Name::from(""), addr(3))]));
    assert_eq!(words(&mut single), (0, [addr(3)].repeat(most)));
    single.hear(
        1,
        &[relay(Name::from(""), addr(3)), relay(name(4), addr(4))],
    );
    assert_eq!(words(&mut single), (0, [addr(4)].into()));
    assert_eq!(
        (
            single.drops("relays without a name"),
            single.node.stats().dropped
        ),
        (1, 1)
    );
    single.wait(SECOND);
    words(&mut single);
    single.hear(1, &[relay(Name::from(""), addr(3))]);
    assert_eq!(words(&mut single), (0, [addr(3)].into()));
    single.works_on();
}
