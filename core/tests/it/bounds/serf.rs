//! Limits on the memory for events, queries, keys and tags: at the limit, one item beyond it, and
//! normal operation afterwards.

use villein_core::KeyOutcome;
use villein_core::internal::msgpack::{Dialect, Writer};
use villein_core::internal::wire::{memberlist, tags};

use crate::*;

const HOUR: Duration = Duration::from_hours(1);

fn event(ltime: u64, name: usize, bytes: usize) -> Message {
    let name = format!("e{name}").into_bytes().into();
    let payload = vec![b'x'; bytes].into();
    Message::Serf(SerfMessage::Event(UserEvent {
        ltime: LamportTime(ltime),
        name,
        payload,
        coalesce: true,
    }))
}

fn query(ltime: u64, id: usize, name: &str, payload: &[u8]) -> Message {
    query_message(Query {
        payload: payload.into(),
        ..harness::query(ltime, id as u32, name)
    })
}

fn question(filters: Vec<Filter>) -> Question {
    Question {
        filters,
        timeout: Some(60 * SECOND),
        ..harness::question("q")
    }
}

/// User events or queries per Lamport time. With the maximum number of remembered times, this is
/// exactly the limit of remembered items.
const AT_A_TIME: usize = 16;

#[test]
fn one_more_user_event_than_can_be_remembered_costs_the_oldest_time_and_that_is_not_news_again() {
    let mut single = SingleNode::new(|_| ());
    let times = 1..=(limits::EVENTS_SEEN_MAX / AT_A_TIME) as u64;
    let (first, last) = (*times.start(), *times.end());
    assert!(
        last <= limits::SEEN_TIMES,
        "the window of times is not what is tested"
    );
    single
        .hear_all(times.flat_map(|time| (0..AT_A_TIME).map(move |number| event(time, number, 0))));
    single.wait(300 * MILLISECOND);
    assert_eq!(
        (single.events().len(), single.drops("user event memory")),
        (limits::EVENTS_SEEN_MAX, 0)
    );
    let before = single.node.stats().dropped;
    single.hear(1, &[event(last, AT_A_TIME, 0)]);
    assert_eq!(
        (single.events().len(), single.drops("user event memory")),
        (1, 1)
    );
    // The additional drop is the broadcast that did not fit into the full queue.
    assert_eq!(single.node.stats().dropped - before, AT_A_TIME as u64 + 1);
    single.hear(
        1,
        &[
            event(first, 0, 0),
            event(first, AT_A_TIME, 0),
            event(first + 1, 0, 0),
            event(last, 0, 0),
        ],
    );
    assert_eq!(
        single.events(),
        [""; 0],
        "neither what was forgotten nor what is known is news"
    );
    single.hear(1, &[event(last + 1, 0, 0)]);
    assert_eq!(single.events(), [format!("user {} e0 ", last + 1)]);
    single.works_on();
}

#[test]
fn one_more_byte_of_user_events_than_can_be_remembered_costs_the_oldest_time() {
    let mut single = SingleNode::new(|_| ());
    let size = limits::EVENTS_SEEN_BYTES_MAX / 512;
    // The name takes two bytes.
    (1..=512).for_each(|time| single.hear(1, &[event(time, 1, size - 2)]));
    assert_eq!(
        (single.events().len(), single.drops("user event memory")),
        (512, 0)
    );
    single.wait(MILLISECOND);
    single.hear(1, &[event(512, 22, 0)]);
    assert_eq!(
        (single.events().len(), single.drops("user event memory")),
        (1, 0),
        "no event is lost, so there is no warning"
    );
    single.hear(1, &[event(1, 2, 0)]);
    single.hear(1, &[event(1, 1, size - 2), event(2, 1, size - 2)]);
    assert_eq!(single.events(), [""; 0]);
    single.works_on();
}

#[test]
fn one_more_query_than_can_be_remembered_costs_the_oldest_time_and_that_is_not_news_again() {
    let mut single = SingleNode::new(|_| ());
    let last = (limits::QUERIES_SEEN_MAX / AT_A_TIME) as u64;
    single.hear_all(
        (1..=last).flat_map(|time| (0..AT_A_TIME).map(move |id| query(time, id, "q", b""))),
    );
    assert_eq!(
        (single.events().len(), single.drops("query memory")),
        (limits::QUERIES_SEEN_MAX, 0)
    );
    single.hear(1, &[query(last, AT_A_TIME, "q", b"")]);
    assert_eq!(
        (single.events().len(), single.drops("query memory")),
        (1, 1)
    );
    single.hear(
        1,
        &[
            query(1, 0, "q", b""),
            query(1, AT_A_TIME, "q", b""),
            query(2, 0, "q", b""),
        ],
    );
    assert_eq!(
        single.events(),
        [""; 0],
        "neither what was forgotten nor what is known is news"
    );
    single.hear(1, &[query(last + 1, 0, "q", b"")]);
    assert_eq!(single.events(), [format!("query {} q", last + 1)]);
    single.works_on();
}

#[test]
fn full_queues_of_events_and_queries_are_said_and_keep_their_bounds() {
    let most = limits::EVENTS_QUEUED_MAX;
    let message = |kind: usize, number: usize| {
        let time = (number / AT_A_TIME + 1) as u64;
        if kind == 0 {
            event(time, number, 0)
        } else {
            query(time, number, "_serf_ping", b"")
        }
    };
    for (kind, queue) in ["event queue", "query queue"].into_iter().enumerate() {
        let mut single = SingleNode::new(|_| ());
        single.hear_all((0..most).map(|number| message(kind, number)));
        let depths = |single: &SingleNode| {
            [
                single.node.stats().event_queue,
                single.node.stats().query_queue,
            ]
        };
        assert_eq!((depths(&single)[kind], single.drops(queue)), (most, 0));
        single.hear(1, &[message(kind, most)]);
        assert_eq!(
            (depths(&single)[kind], depths(&single)[1 - kind]),
            (most, 0)
        );
        assert_eq!((single.drops(queue), single.node.stats().dropped), (1, 1));
        single.hear(1, &[Message::Alive(alive(1, 1))]);
        assert!(single.gossips(&message(kind, 0)), "the oldest is passed on");
        single.works_on();
    }
}

/// Returns the length of a message in memberlist encoding, to which the length limits apply.
fn encoded_len(message: &Message) -> usize {
    let mut bytes = Vec::new();
    memberlist::encode(message, &mut bytes);
    bytes.len()
}

#[test]
fn a_message_that_no_packet_has_room_for_is_not_queued_and_holds_nobody_up() {
    let mut single = SingleNode::with_peers(1, |config| config.swim.probe_interval = 600 * SECOND);
    // After this time no other message is gossiped.
    single.wait(10 * SECOND);
    single.out.clear();
    let most =
        limits::SERF_PACKET_BYTES - memberlist::packet_overhead(OPEN) - memberlist::PART_OVERHEAD;
    let payload = most - encoded_len(&event(1, 10, 1_000)) + 1_000;
    let fits = event(1, 99, payload);
    // The search for a message that fits stops after this many misfits.
    let too_long: Vec<Message> = (0..limits::MISFITS_MAX)
        .map(|id| event(1, 100 + id, payload))
        .collect();
    assert_eq!(
        (encoded_len(&fits), encoded_len(&too_long[0])),
        (most, most + 1)
    );
    single.hear_all(too_long.clone());
    assert_eq!(
        (single.events().len(), single.node.stats().event_queue),
        (too_long.len(), 0),
        "delivered, not queued"
    );
    let warnings = single
        .logs()
        .iter()
        .filter(|log| matches!(log, Log::EventTooLong(..)))
        .count();
    assert_eq!(
        (warnings, single.node.stats().dropped),
        (0, 0),
        "their sender passes them to all members"
    );
    single.hear(1, std::slice::from_ref(&fits));
    assert!(single.gossips(&fits));
    single.works_on();
}

fn respond(time: u64, id: usize) -> Command {
    let id = QueryId(u32::try_from(id).expect("a small id"));
    Command::Respond {
        query: QueryKey {
            ltime: LamportTime(time),
            id,
        },
        payload: b"yes".as_slice().into(),
    }
}

/// Returns a query with the given timeout.
fn waiting(time: u64, id: usize, timeout: Duration) -> Message {
    query_message(Query {
        timeout,
        ..harness::query(time, id as u32, "q")
    })
}

#[test]
fn one_more_open_query_than_the_bound_costs_the_one_that_would_wait_longest() {
    let mut single = SingleNode::new(|_| ());
    let most = limits::QUERIES_OPEN_MAX;
    let mut queries: Vec<Message> = (0..most).map(|id| query(1, id, "q", b"")).collect();
    queries[7] = waiting(1, 7, 4 * SECOND);
    single.hear_all(queries);
    assert_eq!(
        (single.events().len(), single.node.stats().dropped),
        (most, 0)
    );
    single.hear(1, &[query(1, most, "q", b"")]);
    assert_eq!(
        (single.drops("open queries"), single.node.stats().dropped),
        (1, 1)
    );
    single.command(respond(1, 7));
    single.command(respond(1, most));
    assert_eq!(
        single.replies(),
        [Reply::Failed(CommandError::UnknownQuery), Reply::Responded]
    );
    single.wait(3 * SECOND + MILLISECOND);
    single.hear(1, &[query(1, most + 1, "q", b"")]);
    single.command(respond(1, most + 1));
    assert_eq!(
        single.replies(),
        [Reply::Responded],
        "those whose time is over make room"
    );
    assert_eq!(single.node.stats().dropped, 1);
    single.works_on();
}

#[test]
fn queries_that_wait_for_a_year_keep_nobody_from_an_answer() {
    let mut single = SingleNode::new(|_| ());
    let most = limits::QUERIES_OPEN_MAX;
    single.hear_all((0..most).map(|id| waiting(1, id, Duration::MAX)));
    single.wait(HOUR);
    single.hear(1, &[query(2, 0, "q", b"")]);
    // Queries that arrive between a query and its response do not evict it either.
    single.hear_all((0..most).map(|id| waiting(3, id, Duration::MAX)));
    single.command(respond(2, 0));
    assert_eq!(single.replies(), [Reply::Responded]);
    single.works_on();
}

#[test]
fn one_more_query_of_our_own_than_the_bound_is_refused() {
    let mut single = SingleNode::with_peers(1, |_| ());
    let most = limits::QUERIES_RUNNING_MAX - limits::QUERIES_RESERVED;
    (0..most).for_each(|_| single.command(ask(question(Vec::new()))));
    let started = single
        .replies()
        .into_iter()
        .filter(|reply| *reply == Reply::QueryStarted)
        .count();
    assert_eq!((started, single.drops("open queries")), (most, 0));
    let before = single.node.stats();
    single.command(ask(question(Vec::new())));
    assert_eq!(single.replies(), [Reply::Failed(CommandError::Busy)]);
    let after = single.node.stats();
    assert_eq!(
        (after.query_time, after.query_queue),
        (before.query_time, before.query_queue),
        "it was not asked"
    );
    single.command(Command::Key(KeyRequest::List));
    assert_eq!(
        single.replies(),
        [],
        "the cluster's own have places of their own"
    );
    single.wait(61 * SECOND);
    let done = single
        .replies()
        .into_iter()
        .filter(|reply| *reply == Reply::QueryDone)
        .count();
    assert_eq!(done, most);
    single.command(ask(question(Vec::new())));
    assert!(
        single.replies().contains(&Reply::QueryStarted),
        "queries that end make room"
    );
    single.works_on();
}

#[test]
fn a_query_of_more_filters_than_the_bound_is_refused() {
    let filters = |count: usize| vec![Filter::Nodes([name(0)].into()); count];
    let mut single = SingleNode::new(|config| config.serf.query_bytes = limits::QUERY_BYTES_MAX);
    single.command(ask(question(filters(limits::FILTERS_MAX))));
    assert_eq!(single.replies().first(), Some(&Reply::QueryStarted));
    single.command(ask(question(filters(limits::FILTERS_MAX + 1))));
    assert_eq!(single.replies(), [Reply::Failed(CommandError::Busy)]);
    single.works_on();
}

#[test]
fn a_name_beyond_the_bound_that_is_made_to_leave_is_not_kept() {
    let mut single = SingleNode::new(|_| ());
    let leave = |bytes: usize| Command::ForceLeave {
        node: Name::new(vec![b'x'; bytes]),
        prune: false,
    };
    let before = single.node.checkpoint_exact().len();
    single.command(leave(limits::NAME_BYTES_MAX));
    let kept = single.node.checkpoint_exact().len();
    assert!(
        kept > before + limits::NAME_BYTES_MAX,
        "it may be somebody's who comes"
    );
    assert_eq!(single.drops("names of members to leave"), 0);
    single.command(leave(limits::NAME_BYTES_MAX + 1));
    assert_eq!(
        (single.replies(), single.drops("names of members to leave")),
        (vec![Reply::ForceLeft; 2], 1)
    );
    assert!(single.node.checkpoint_exact().len() < kept + limits::NAME_BYTES_MAX);
    single.works_on();
}

#[test]
fn an_event_about_a_member_of_many_tags_holds_its_metadata_as_it_came() {
    let all: Tags = (0..120_u16)
        .map(|tag| (tag.to_be_bytes().to_vec(), Vec::new()))
        .collect();
    let meta = tags::encode(&all);
    assert!(meta.as_bytes().len() <= limits::META_BYTES_ACCEPTED);
    let mut single = SingleNode::new(|config| config.wire = Wire::Auto);
    let nodes = vec![NodeState {
        alive: Alive {
            meta: meta.clone(),
            ..alive(1, 1)
        },
        state: SwimState::Alive,
    }];
    single.is_told(
        1,
        PushPull {
            join: false,
            nodes,
            serf: SerfState::default(),
            unreadable: 0,
        },
    );
    let joined = single.out.iter().find_map(|output| match output {
        Output::Event(event) => match &**event {
            Event::Members { members, .. } => members.first(),
            _ => None,
        },
        _ => None,
    });
    let joined = joined.expect("the member joins");
    assert_eq!((&joined.meta, joined.tags()), (&meta, all));
    assert!(
        size_of_val(joined) <= 96,
        "{} bytes beside the metadata",
        size_of_val(joined)
    );
}

#[test]
#[ignore = "run by .ci/stress"]
fn slow_a_query_with_which_more_names_are_awaited_than_the_bound_ends_at_its_time() {
    const MEMBERS: usize = 2_048;
    let quiet =
        |config: &mut Config| (config.swim.gossip_nodes, config.swim.probe_interval) = (0, HOUR);
    let mut single = SingleNode::with_peers(MEMBERS - 1, quiet);
    let early = |single: &SingleNode| single.drops("early ends of queries");
    (0..limits::AWAITED_MAX / MEMBERS).for_each(|_| single.command(ask(question(Vec::new()))));
    assert_eq!(early(&single), 0);
    single.command(ask(question(Vec::new())));
    assert_eq!(early(&single), 1);
    assert!(
        single
            .replies()
            .iter()
            .all(|reply| !matches!(reply, Reply::Failed(_))),
        "it is asked all the same"
    );
    single.wait(61 * SECOND);
    let done = single
        .replies()
        .into_iter()
        .filter(|reply| *reply == Reply::QueryDone)
        .count();
    assert_eq!(done, limits::AWAITED_MAX / MEMBERS + 1);
    single.command(ask(question(Vec::new())));
    assert_eq!(early(&single), 1, "those that are over wait for nobody");
    single.works_on();
}

#[test]
fn a_query_whose_members_take_too_long_to_find_ends_at_its_time() {
    let meta = signed(&[(b"long".to_vec(), vec![b'a'; 400])].into());
    let asked = |pattern: &[u8], members: usize| {
        let mut single = SingleNode::new(|_| ());
        for number in 1..=members {
            single.hear(
                number,
                &[Message::Alive(Alive {
                    meta: meta.clone(),
                    ..alive(number, 1)
                })],
            );
        }
        single.command(ask(question(vec![Filter::Tag {
            key: b"long".as_slice().into(),
            pattern: pattern.into(),
        }])));
        assert_eq!(single.replies().first(), Some(&Reply::QueryStarted));
        let dropped = single.drops("early ends of queries");
        single.works_on();
        dropped
    };
    let slow = b"(a?){300}(a?){300}z?$";
    assert_eq!(
        (asked(b"a", 60), asked(slow, 5), asked(slow, 60)),
        (0, 0, 1)
    );
}

/// Returns the payload of a response to a key query (gossip-wire.md 6.7).
fn key_answer(keys: &[String]) -> Box<[u8]> {
    let mut writer = Writer::append_to(Dialect::Gossip, [8].into());
    writer.map(4).text("Keys").array(keys.len());
    keys.iter().for_each(|key| _ = writer.text(key));
    writer
        .text("Message")
        .text("")
        .text("PrimaryKey")
        .text(&keys[0])
        .text("Result")
        .boolean(true);
    writer.finish().into()
}

/// Starts a key operation among `members` other members. Returns the node and its query.
fn key_operation(members: usize, request: KeyRequest) -> (SingleNode, Query) {
    let mut single = SingleNode::with_peers(members, |_| ());
    single.command(Command::Key(request));
    single.wait(450 * MILLISECOND);
    let query = single.sent_query();
    (single, query)
}

fn outcome(single: &mut SingleNode) -> KeyOutcome {
    match single.replies().as_slice() {
        [Reply::Keys(outcome)] => (**outcome).clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn one_more_key_operation_than_can_wait_is_refused() {
    let (mut single, query) = key_operation(1, KeyRequest::List);
    (1..limits::KEY_REQUESTS_MAX).for_each(|_| single.command(Command::Key(KeyRequest::List)));
    assert_eq!(
        (single.replies(), single.node.stats().query_queue),
        (vec![], 1),
        "one at a time"
    );
    single.command(Command::Key(KeyRequest::List));
    assert_eq!(single.replies(), [Reply::Failed(CommandError::Busy)]);
    single.answer(&query, 1, &key_answer(&["key".into()]));
    assert_eq!(outcome(&mut single).responses, 2);
    single.command(Command::Key(KeyRequest::List));
    assert_eq!(single.replies(), [], "an operation that ends makes room");
    single.works_on();
}

#[test]
fn different_keys_of_a_cluster_beyond_the_bound_are_not_listed() {
    let most = limits::KEYS_LISTED_MAX;
    let members = most / limits::KEYS_MAX + 1;
    let (mut single, query) = key_operation(members, KeyRequest::List);
    for number in 1..members {
        // Each list has one key more than a keyring can hold. The last key is ignored.
        let keys: Vec<String> = (0..=limits::KEYS_MAX)
            .map(|key| format!("key {number} {key}"))
            .collect();
        single.answer(&query, number, &key_answer(&keys));
    }
    assert_eq!(
        (single.drops("list of keys"), single.node.stats().dropped),
        (0, 0)
    );
    let (known, new) = (format!("key 1 {}", limits::KEYS_MAX - 1), "new".into());
    single.answer(&query, members, &key_answer(&[known.clone(), new]));
    assert_eq!(
        (single.drops("list of keys"), single.node.stats().dropped),
        (1, 1)
    );
    let KeyOutcome {
        keys, primaries, ..
    } = outcome(&mut single);
    assert_eq!(
        (keys.len(), keys.get(&known), keys.get("new")),
        (most, Some(&2), None)
    );
    assert_eq!(primaries.len(), members);
    single.works_on();
}

#[test]
fn keys_of_a_status_beyond_the_bound_are_not_shown() {
    let members = limits::KEYS_SHOWN_MAX / limits::KEYS_MAX + 1;
    let (mut single, query) = key_operation(members, KeyRequest::Status);
    let keys: Vec<String> = (0..limits::KEYS_MAX)
        .map(|key| format!("key {key}"))
        .collect();
    (1..members).for_each(|number| single.answer(&query, number, &key_answer(&keys)));
    assert_eq!(single.drops("list of keys"), 0);
    single.answer(&query, members, &key_answer(&keys[..1]));
    assert_eq!(single.drops("list of keys"), 1);
    let KeyOutcome {
        rings, responses, ..
    } = outcome(&mut single);
    // The member whose keys are not shown has responded all the same.
    assert_eq!(
        (rings.len(), responses as usize),
        (members - 1, members + 1)
    );
    assert!(rings.values().all(|ring| ring.len() == limits::KEYS_MAX));
    single.works_on();
}

#[test]
fn texts_of_key_answers_beyond_the_bound_are_not_kept() {
    const TEXT: usize = 1_000;
    let most = limits::KEY_MESSAGES_BYTES_MAX / TEXT;
    let (mut single, query) = key_operation(most + 1, KeyRequest::List);
    let mut refusal = Writer::append_to(Dialect::Gossip, [8].into());
    refusal
        .map(2)
        .text("Message")
        .text("x".repeat(TEXT))
        .text("Result")
        .boolean(false);
    let refusal = refusal.finish();
    (1..=most).for_each(|number| single.answer(&query, number, &refusal));
    assert_eq!(single.drops("messages about keys"), 0);
    single.answer(&query, most + 1, &refusal);
    assert_eq!(single.drops("messages about keys"), 1);
    let KeyOutcome {
        messages, errors, ..
    } = outcome(&mut single);
    assert_eq!(
        (messages.len(), errors as usize),
        (most + 1, most + 2),
        "our own is among them"
    );
    single.works_on();
}

#[test]
fn what_is_too_long_for_a_key_is_not_shown_as_one() {
    let (mut single, query) = key_operation(1, KeyRequest::Status);
    single.answer(
        &query,
        1,
        &key_answer(&["a".repeat(44), "b".repeat(45), String::new()]),
    );
    assert_eq!(
        outcome(&mut single).rings,
        [(name(1), vec!["a".repeat(44)])].into()
    );
}

fn key_bytes(number: usize) -> [u8; 32] {
    let mut key = [7; 32];
    key[..8].copy_from_slice(&number.to_be_bytes());
    key
}

/// Delivers an encrypted request to install a key.
fn hear_install(single: &mut SingleNode, id: usize, number: usize) {
    let mut writer = Writer::append_to(Dialect::Gossip, [7].into());
    writer.map(1).text("Key").blob(&key_bytes(number));
    let bytes = sealed(
        &[query(1, id, "_serf_install-key", &writer.finish())],
        &key_bytes(0),
    );
    single.give(Stimulus::Datagram {
        from: addr(1),
        bytes: &bytes,
    });
}

#[test]
fn one_more_key_change_than_can_wait_for_the_disk_is_refused_and_does_not_happen() {
    let mut single = SingleNode::new(|config| {
        config.keys = vec![key(&key_bytes(0))];
        config.serf.keyring_file = true;
    });
    single.meet(1);
    (0..limits::PERSISTS_MAX).for_each(|id| hear_install(&mut single, id, 1));
    let persists = single.persists();
    assert_eq!(
        (persists.len(), single.node.keys().count()),
        (limits::PERSISTS_MAX, 2)
    );
    single.out.clear();
    hear_install(&mut single, limits::PERSISTS_MAX, 2);
    let refusal = format!("serf: Failed to install key: {}", CommandError::Busy);
    assert!(
        single.logs().iter().any(|log| format!("{log}") == refusal),
        "{:?}",
        single.logs()
    );
    assert_eq!((single.persists(), single.node.keys().count()), (vec![], 2));
    single.command(Command::SetTags {
        set: tags(&[("a", "b")]),
        delete: Vec::new(),
    });
    single.wait(SECOND);
    assert_eq!(
        single.replies(),
        [Reply::TagsSet],
        "there is no file of tags to wait for"
    );
    let (first, _) = persists[0];
    single.persisted(first, Ok(()));
    hear_install(&mut single, limits::PERSISTS_MAX + 1, 2);
    let persists = single.persists();
    let [(_, Persist::Keyring(keys))] = persists.as_slice() else {
        panic!("{persists:?}")
    };
    assert_eq!(
        (keys.len(), single.node.keys().count()),
        (3, 3),
        "a record that is kept makes room"
    );
}

#[test]
fn one_more_tag_change_than_can_wait_for_the_disk_is_refused() {
    let mut single = SingleNode::new(|config| config.serf.tags_file = true);
    let set = |number: usize| {
        let (key, value) = (
            format!("k{}", number % 16).into_bytes(),
            format!("{number}").into_bytes(),
        );
        Command::SetTags {
            set: Tags::from([(key, value)]),
            delete: Vec::new(),
        }
    };
    (0..limits::PERSISTS_MAX).for_each(|number| single.command(set(number)));
    assert_eq!(single.replies(), []);
    single.give(Stimulus::Command {
        id: RequestId(9),
        command: set(limits::PERSISTS_MAX),
    });
    assert_eq!(single.replies(), [Reply::Failed(CommandError::Busy)]);
    let mut kept: BTreeMap<PersistId, Persist> = BTreeMap::new();
    while let [(id, record)] = single.persists().as_slice() {
        kept.insert(*id, record.clone());
        single.persisted(*id, Ok(()));
    }
    assert_eq!(
        (kept.len(), single.replies().len()),
        (limits::PERSISTS_MAX, limits::PERSISTS_MAX)
    );
    let Some((_, Persist::Tags(last))) = kept.pop_last() else {
        panic!("{kept:?}")
    };
    assert_eq!((last.len(), single.node.tags()), (16, last));
    single.works_on();
}

#[test]
fn a_full_window_of_coalesced_user_events_is_flushed() {
    let mut single = SingleNode::new(|config| {
        config.serf.coalesce = Some(Coalesce {
            period: HOUR,
            quiet: HOUR,
        })
    });
    let most = limits::COALESCED_EVENTS_MAX;
    let event = |number: usize| event((number / AT_A_TIME + 1) as u64, number, 0);
    single.hear_all((1..most).map(event));
    single.wait(200 * MILLISECOND);
    assert_eq!(single.events(), [""; 0]);
    single.hear(1, &[event(0)]);
    assert_eq!(single.events().len(), most);
    single.hear(1, &[event(most)]);
    assert_eq!(single.events(), [""; 0], "the next window has begun");
    single.wait(HOUR);
    // The node's own join event is coalesced, too.
    assert_eq!(
        single.events(),
        [
            "member-join n0".to_owned(),
            format!("user {} e{most} ", 1 + most / AT_A_TIME)
        ]
    );
    single.works_on();
}
