//! User events and queries (protocol.md 2.7, 2.8, 2.9).

use villein_core::internal::wire::{EventsAt, Fired};

use super::history;
use crate::*;

/// Runs the cluster for `duration`. The nodes in `answering` respond to each query event with their
/// number.
fn answer_queries(cluster: &mut Cluster, duration: Duration, answering: &[usize]) {
    let mut answered = BTreeSet::new();
    for _ in 0..duration.as_millis() / 10 {
        cluster.run(10 * MILLISECOND);
        for QueryRecord { node, query } in cluster.observed.queries.clone() {
            if answering.contains(&node) && answered.insert((node, query)) {
                let payload = format!("from {node}").into_bytes().into();
                cluster.command(node, Command::Respond { query, payload });
            }
        }
    }
}

/// Returns a cluster of two joined nodes. The third node is not running.
fn with_latecomer() -> Cluster {
    let mut cluster = Cluster::new(3, |_| ());
    cluster.crash(2);
    cluster.join(1, 0);
    cluster.run(2 * SECOND);
    cluster
}

fn replies(cluster: &Cluster, number: usize, id: u64) -> Vec<String> {
    let of_query = cluster
        .observed
        .replies
        .iter()
        .filter(|it| it.node == number && it.id == RequestId(id));
    let show = |reply: &Reply| match reply {
        Reply::QueryStarted => "started".into(),
        Reply::QueryAck { from } => format!("ack {from}"),
        Reply::QueryResponse { from, payload } => {
            format!("{from}: {}", String::from_utf8_lossy(payload))
        }
        Reply::QueryDone => "done".into(),
        other => format!("{other:?}"),
    };
    of_query.map(|it| show(&it.reply)).collect()
}

fn user_events(cluster: &Cluster, number: usize) -> Vec<&str> {
    cluster
        .events(number)
        .into_iter()
        .filter(|line| line.starts_with("user"))
        .collect()
}

fn join_with_replay(cluster: &mut Cluster, number: usize, target: usize) {
    let targets = vec![addr(target).to_string().as_str().into()];
    cluster.command(
        number,
        Command::Join {
            targets,
            replay: true,
        },
    );
}

#[test]
fn an_event_reaches_every_member_exactly_once() {
    let mut cluster = Cluster::joined(12, |_| ());
    let id = cluster.command(3, send_event("deploy", b"v2"));
    cluster.run(40 * SECOND);
    assert_eq!(
        cluster.observed.last_replies.get(&(3, id)),
        Some(&Reply::EventSent)
    );
    for number in 0..12 {
        assert_eq!(
            user_events(&cluster, number),
            ["user 1 deploy v2"],
            "at node {number}, push/pulls included"
        );
    }
}

#[test]
fn events_that_are_too_long_are_refused_in_upstreams_words() {
    let mut single = SingleNode::with_peers(1, |_| ());
    [512, 490, 470]
        .into_iter()
        .for_each(|bytes| single.command(send_event("e", &vec![0; bytes])));
    let replies = single.replies();
    let [
        Reply::Failed(long),
        Reply::Failed(encoded),
        Reply::EventSent,
    ] = &replies[..]
    else {
        panic!("{replies:?}")
    };
    assert_eq!(
        long.to_string(),
        "user event exceeds configured limit of 512 bytes before encoding"
    );
    assert_eq!(
        encoded.to_string(),
        "encoded user event exceeds configured limit of 512 bytes after encoding"
    );
}

#[test]
fn an_event_is_a_duplicate_by_time_name_and_payload_alone() {
    let mut single = SingleNode::with_peers(1, |_| ());
    single.hear(
        1,
        &[event(5, "a"), event(5, "a"), event(5, "b"), event(6, "a")],
    );
    assert_eq!(single.events(), ["user 5 a ", "user 5 b ", "user 6 a "]);
    assert_eq!(
        single.node.stats().event_queue,
        3,
        "news is passed on, and nothing else"
    );
}

#[test]
fn an_event_older_than_the_window_is_handled_but_not_gossiped() {
    let mut single =
        SingleNode::with_peers(1, |config| config.swim.push_pull_interval = Duration::ZERO);
    single.hear(
        1,
        &[
            event(1_000, "new"),
            event(488, "too old"),
            event(489, "just in"),
        ],
    );
    assert_eq!(history::handled(&mut single), [1_000, 488, 489]);
    assert_eq!(single.node.stats().event_queue, 2);
    assert_eq!(single.node.stats().event_time, LamportTime(1_001));
}

#[test]
fn events_of_a_push_pull_come_out_in_lamport_order() {
    let mut cluster = with_latecomer();
    for number in [0, 1, 0, 1, 1, 0] {
        cluster.command(number, send_event(&format!("from {number}"), b""));
        cluster.run(2 * SECOND);
    }
    cluster.start(2, 77);
    join_with_replay(&mut cluster, 2, 0);
    cluster.run(2 * SECOND);
    let want = [
        "user 1 from 0 ",
        "user 2 from 1 ",
        "user 3 from 0 ",
        "user 4 from 1 ",
        "user 5 from 1 ",
        "user 6 from 0 ",
    ];
    assert_eq!(user_events(&cluster, 2), want);
}

#[test]
fn a_join_without_replay_hears_nothing_of_the_past_then_or_later() {
    let mut cluster = with_latecomer();
    cluster.command(0, send_event("old", b""));
    cluster.run(2 * SECOND);
    cluster.start(2, 77);
    cluster.join(2, 0);
    cluster.run(2 * SECOND);
    join_with_replay(&mut cluster, 2, 1);
    cluster.command(1, send_event("new", b""));
    cluster.run(40 * SECOND);
    assert_eq!(user_events(&cluster, 2), ["user 2 new "]);
}

#[test]
fn u35_who_is_joined_while_it_joins_still_hears_the_past_of_those_who_join_it() {
    let mut single = SingleNode::with_peers(1, |_| ());
    single.command(join_through("10.0.0.9"));
    assert!(
        single
            .out
            .iter()
            .any(|output| matches!(output, Output::Stream { .. })),
        "the join is under way"
    );
    // The join of another node carries an event. Only the node's own push/pull may suppress old
    // events.
    let past = EventsAt {
        ltime: LamportTime(8),
        events: vec![Fired {
            name: (*b"past").into(),
            payload: [].into(),
        }],
    };
    let serf = SerfState {
        event_ltime: LamportTime(9),
        events: vec![past],
        ..SerfState::default()
    };
    single.is_told(
        1,
        PushPull {
            serf,
            ..view_of([1])
        },
    );
    assert_eq!(single.events(), ["user 8 past "]);
}

#[test]
fn a_query_or_event_that_no_packet_has_room_for_is_sent_with_a_warning() {
    let mut single = SingleNode::gossiping(|config| {
        config.serf.query_bytes = 9_000;
        config.serf.user_event_bytes = 9_000;
    });
    for (length, warnings) in [(1_200, 0), (1_500, 2)] {
        single.out.clear();
        single.command(send_event("deploy", &vec![b'x'; length]));
        single.command(ask(Question {
            payload: vec![b'x'; length].into(),
            ..question("load")
        }));
        assert!(
            single
                .replies()
                .starts_with(&[Reply::EventSent, Reply::QueryStarted])
        );
        let warned = single
            .logs()
            .iter()
            .filter(|log| log.level() == Level::Warn)
            .map(ToString::to_string)
            .collect::<Vec<_>>();
        assert_eq!(warned.len(), warnings, "{warned:?}");
        assert!(
            warned
                .iter()
                .all(|line| line.contains("deploy") || line.contains("load")),
            "{warned:?}"
        );
    }
}

#[test]
fn of_coalesced_events_the_latest_of_each_name_comes_out_after_the_quiet_time() {
    let mut single =
        SingleNode::with_peers(1, |config| config.serf.coalesce = Some(Coalesce::AGENT));
    single.wait(3 * SECOND);
    single.events();
    for (name, payload) in [("a", "1"), ("a", "2"), ("b", "1"), ("a", "3")] {
        let (name, payload) = (name.as_bytes().into(), payload.as_bytes().into());
        single.command(Command::UserEvent {
            name,
            payload,
            coalesce: true,
        });
    }
    single.command(send_event("at once", b""));
    assert_eq!(single.events(), ["user 5 at once "]);
    single.wait(SECOND);
    assert_eq!(single.events(), ["user 3 b 1", "user 4 a 3"]);
}

/// Sends a query to five members, of which those in `answering` respond. Returns the replies and
/// the time until the last one.
fn query_five(answering: &[usize]) -> (Vec<String>, Duration) {
    let mut cluster = Cluster::joined(5, |_| ());
    let begun = cluster.now;
    let id = cluster.command(0, ask(question("who")));
    answer_queries(&mut cluster, 4 * SECOND, answering);
    let done = cluster
        .observed
        .replies
        .iter()
        .find(|it| it.reply == Reply::QueryDone)
        .expect("it ends")
        .at;
    (replies(&cluster, 0, id), done.since(begun))
}

#[test]
fn a_query_is_acked_and_answered_by_each_member_once_and_ends_when_all_have() {
    let (mut heard, time) = query_five(&[0, 1, 2, 3, 4]);
    assert_eq!(
        (heard.remove(0), heard.pop()),
        ("started".into(), Some("done".into()))
    );
    heard.sort();
    let mut want: Vec<String> = (0..5)
        .flat_map(|n| [format!("ack n{n}"), format!("n{n}: from {n}")])
        .collect();
    want.sort();
    assert_eq!(heard, want);
    assert!(time < 2 * SECOND, "it ends before its 3.2 s: {time:?}");
}

#[test]
fn a_query_that_somebody_does_not_answer_ends_at_its_time() {
    let (heard, time) = query_five(&[0, 1, 2, 3]);
    // The time is the gossip interval x 16 x ceil(log10(n + 1)).
    assert_eq!((heard.len(), time), (11, 3_200 * MILLISECOND));
}

#[test]
fn only_those_who_match_every_filter_ack_and_hand_the_query_out() {
    let mut cluster = Cluster::joined(4, |config| {
        let role: &[u8] = if config.name == name(2) {
            b"web"
        } else {
            b"db"
        };
        config.tags.insert(b"role".to_vec(), role.to_vec());
    });
    let filters = vec![
        Filter::Nodes(vec![name(1), name(2), name(3)]),
        tag_filter("role", b"e"),
    ];
    let id = cluster.command(
        0,
        ask(Question {
            filters,
            ..question("who")
        }),
    );
    answer_queries(&mut cluster, SECOND, &[0, 1, 2, 3]);
    assert_eq!(
        replies(&cluster, 0, id),
        ["started", "ack n2", "n2: from 2", "done"]
    );
    for number in [1, 3] {
        assert_eq!(
            cluster.node(number).stats().query_time,
            LamportTime(2),
            "it was passed on by node {number}"
        );
    }
}

fn tag_filter(key: &str, pattern: &[u8]) -> Filter {
    Filter::Tag {
        key: key.as_bytes().into(),
        pattern: pattern.into(),
    }
}

/// Delivers a new query with these filters. Returns the number of its events, 0 or 1, and of all
/// refused queries so far.
fn hear_filtered(single: &mut SingleNode, filters: Vec<Filter>) -> (usize, usize) {
    let ltime = single.node.stats().query_time.0;
    single.hear(
        1,
        &[query_message(Query {
            filters,
            ..query(ltime, 1, "q")
        })],
    );
    let logs = single.logs();
    let invalid = logs.iter().filter(|log| matches!(log, Log::BadFilter(..)));
    let refused = invalid.count() + single.node.stats().dropped as usize;
    (single.events().len(), refused)
}

#[test]
fn a_pattern_that_cannot_be_compiled_matches_nobody_and_is_logged() {
    let mut single = SingleNode::with_peers(1, |_| ());
    assert_eq!(
        hear_filtered(&mut single, vec![tag_filter("role", b"(")]),
        (0, 1)
    );
    let text =
        "serf: failed to compile filter regex ((): error parsing regexp: missing closing ): `(`";
    assert!(
        single.logs().iter().any(|log| log.to_string() == text),
        "{:?}",
        single.logs()
    );
    hear_filtered(&mut single, vec![tag_filter("role", &[b'('; 30_000])]);
    assert!(single.logs().iter().all(|log| log.to_string().len() < 600));
}

/// Returns a function that waits for some milliseconds, and delivers a query with this many filters on a
/// tag. Each filter ends in a new alternative that is never reached, unless its pattern is plain text.
fn new_patterns<'a>(
    single: &'a mut SingleNode,
    tag: &'a str,
) -> impl FnMut(u32, &str, usize) -> (usize, usize) {
    let mut number = 0;
    move |wait, pattern, count| {
        single.wait(wait * MILLISECOND);
        let filters = (0..count).map(|_| {
            number += 1;
            match pattern.contains(['|', '?']) {
                true => tag_filter(tag, format!("{pattern}|{number}").as_bytes()),
                false => tag_filter(tag, pattern.as_bytes()),
            }
        });
        hear_filtered(single, filters.collect())
    }
}

#[test]
fn the_patterns_of_queries_compile_to_so_much_in_a_second() {
    let mut single = SingleNode::with_peers(1, |_| ());
    let mut heard = new_patterns(&mut single, "role");
    let (heavy, light, text) = (&format!("{}|", ".{1000}".repeat(60)), "web|db|", "");
    assert_eq!(heard(0, heavy, 1), (1, 0));
    assert_eq!(
        heard(0, heavy, 1),
        (0, 1),
        "each takes more than half of what there is in a second"
    );
    assert_eq!(heard(0, heavy, 100), (0, 2));
    assert_eq!(heard(0, light, 1), (0, 3), "nothing is left");
    assert_eq!(
        heard(0, text, limits::FILTERS_MAX),
        (1, 3),
        "plain text needs no pattern"
    );
    assert_eq!(heard(500, heavy, 1), (0, 4));
    assert_eq!(heard(1_000, light, 3), (1, 4));
    assert_eq!(heard(1_000, heavy, 1), (1, 4));
    assert_eq!(
        heard(1_000, heavy, 2),
        (0, 5),
        "queries of one packet and filters of one query are alike"
    );
    drop(heard);
    let line =
        "serf: work per second for the patterns of queries exceeds limit (1048576), dropping";
    let warnings = single
        .logs()
        .into_iter()
        .filter(|it| it.level() >= Level::Warn);
    let warnings = Vec::from_iter(warnings.map(|it| it.to_string()));
    assert_eq!(warnings, [line; 2]);
}

#[test]
fn a_pattern_is_matched_against_a_long_tag_as_far_as_the_allowance_goes() {
    const LONG: usize = 400;
    let mut single = SingleNode::with_peers(1, |config| {
        config.tags.insert(b"long".to_vec(), vec![b'a'; LONG]);
    });
    let mut heard = new_patterns(&mut single, "long");
    // Matching is slow, because each byte of the tag can match at each position of the pattern.
    let (slow, light) = ("(a?){100}z?$", "a");
    assert_eq!(heard(0, light, 3), (1, 0));
    assert_eq!(
        heard(0, "(a?){1000}z?$", 1),
        (0, 1),
        "it compiles to a twentieth of what there is in a second"
    );
    assert_eq!(heard(1_000, slow, 2), (1, 1));
    assert_eq!(
        heard(0, slow, limits::FILTERS_MAX),
        (0, 2),
        "what there is in a second is used up"
    );
    assert_eq!(heard(1_000, slow, 2), (1, 2));
}

#[test]
fn each_member_of_a_crowd_may_have_its_own_pattern() {
    let mut single = SingleNode::with_peers(1, |config| config.tags = tags(&[("role", "db")]));
    for number in 0..500 {
        let filter = tag_filter("role", format!("^(db|shard-{number})$").as_bytes());
        assert_eq!(hear_filtered(&mut single, vec![filter]), (1, 0), "{number}");
    }
}

#[test]
fn a_repeated_pattern_that_fails_leaves_the_budget_to_others() {
    for bad in [vec![b'('; 100], ".{1000}".repeat(200).into_bytes()] {
        let mut single = SingleNode::with_peers(1, |_| ());
        hear_filtered(&mut single, vec![tag_filter("role", &bad)]);
        single.wait(SECOND);
        for _ in 0..300 {
            hear_filtered(&mut single, vec![tag_filter("role", &bad)]);
        }
        let heard = hear_filtered(&mut single, vec![tag_filter("role", b"web|")]);
        assert_eq!(heard, (1, 301));
    }
}

#[test]
fn a_repeated_pattern_is_free_and_follows_the_tags() {
    let mut single = SingleNode::with_peers(1, |config| {
        config.tags = tags(&[("role", "postgres-primary")]);
    });
    let postgres = || vec![tag_filter("role", b"postgres-.*")];
    for number in 0..1_000 {
        assert_eq!(hear_filtered(&mut single, postgres()).0, 1, "{number}");
        // A flood of other patterns uses up the budget, but does not displace this one.
        hear_filtered(
            &mut single,
            vec![tag_filter("role", format!("{number}.{{100}}").as_bytes())],
        );
    }
    single.command(Command::ReplaceTags(tags(&[("role", "web")])));
    single.wait(SECOND);
    single.events();
    assert_eq!(hear_filtered(&mut single, postgres()).0, 0);
}

#[test]
fn what_stands_behind_a_filter_that_does_not_match_is_not_looked_at() {
    let mut single = SingleNode::with_peers(1, |_| ());
    assert_eq!(
        hear_filtered(
            &mut single,
            vec![Filter::Nodes(vec![name(7)]), tag_filter("role", b"(")]
        ),
        (0, 0)
    );
}

#[test]
fn a_query_is_told_from_others_by_time_and_id_and_answered_at_most_once_in_time() {
    let mut single = SingleNode::with_peers(1, |_| ());
    single.hear(
        1,
        &[
            query_message(query(3, 1, "q")),
            query_message(query(3, 1, "q")),
            query_message(query(3, 2, "q")),
        ],
    );
    assert_eq!(single.events(), ["query 3 q", "query 3 q"]);
    let key = |id| QueryKey {
        ltime: LamportTime(3),
        id: QueryId(id),
    };
    let respond = |id, len| Command::Respond {
        query: key(id),
        payload: vec![0; len].into(),
    };
    [(1, 1_000), (1, 900), (1, 1), (9, 1)]
        .into_iter()
        .for_each(|(id, len)| single.command(respond(id, len)));
    single.wait(4 * SECOND);
    [2, 1]
        .into_iter()
        .for_each(|id| single.command(respond(id, 1)));
    let failed = Reply::Failed;
    assert_eq!(
        single.replies(),
        [
            failed(CommandError::ResponseTooLong { limit: 1_024 }),
            Reply::Responded,
            failed(CommandError::AlreadyResponded { is_over: false }),
            failed(CommandError::UnknownQuery),
            failed(CommandError::PastDeadline),
            failed(CommandError::AlreadyResponded { is_over: true }),
        ]
    );
}

#[test]
fn a_word_is_relayed_by_as_many_members_as_asked_for_but_not_by_who_asks() {
    let mut single = SingleNode::with_peers(6, |_| ());
    single.hear(
        1,
        &[query_message(Query {
            relay_factor: 3,
            ack: true,
            ..query(3, 1, "q")
        })],
    );
    let sent = single.sent();
    let relays: Vec<_> = sent
        .iter()
        .filter(|(_, sent)| matches!(sent, Message::Serf(SerfMessage::Relay(_))))
        .collect();
    let direct = sent
        .iter()
        .filter(|(_, sent)| matches!(sent, Message::Serf(SerfMessage::Response(_))));
    assert_eq!(direct.map(|(to, _)| *to).collect::<Vec<_>>(), [addr(1)]);
    let helpers: BTreeSet<_> = relays.iter().map(|(to, _)| *to).collect();
    assert_eq!(
        (relays.len(), helpers.len(), helpers.contains(&addr(1))),
        (3, 3, false)
    );
}

#[test]
fn a_relayed_word_goes_on_to_a_known_member_and_to_nobody_else() {
    let mut single = SingleNode::with_peers(1, |_| ());
    let response = response(&query(3, 1, "q"), 2, b"");
    let relay = |to: usize| {
        let relay = Relay {
            to: GossipAddr::from(addr(to)),
            node: name(1),
            response: response.clone(),
        };
        Message::Serf(SerfMessage::Relay(relay))
    };
    single.hear(2, &[relay(1), relay(66)]);
    let sent = single.sent();
    assert_eq!(
        sent,
        [(
            addr(1),
            Message::Serf(SerfMessage::Response(response.clone()))
        )]
    );
    assert!(
        single
            .logs()
            .contains(&Log::RelayRefused(name(1), GossipAddr::from(addr(66))))
    );
}

#[test]
fn names_of_the_clusters_own_queries_are_refused_but_for_the_ping() {
    let mut single = SingleNode::with_peers(1, |_| ());
    single.command(ask(question("_serf_list-keys")));
    single.command(ask(Question {
        payload: Box::from(*b"x"),
        ..question("_serf_ping")
    }));
    single.command(ask(question("_serf_ping")));
    let replies = single.replies();
    let refused = Reply::Failed(CommandError::ReservedQuery);
    assert_eq!(
        replies[..3],
        [refused.clone(), refused, Reply::QueryStarted]
    );
    assert!(single.events().is_empty(), "nobody is shown them");
    single.hear(1, &[query_message(query(40, 4, "_serf_nonsense"))]);
    assert!(
        single.events().is_empty()
            && single
                .logs()
                .iter()
                .any(|log| matches!(log, Log::UnknownInternalQuery(_)))
    );
}

#[test]
fn an_old_serf_protocol_has_no_queries() {
    let mut single = SingleNode::new(|config| config.versions.0[5] = 3);
    single.command(ask(question("q")));
    assert_eq!(single.replies(), [Reply::Failed(CommandError::Unsupported)]);
}

#[test]
fn u24_two_queries_of_one_moment_have_collectors_of_their_own() {
    let mut cluster = Cluster::joined(3, |_| ());
    let one = cluster.command(0, ask(question("one")));
    let two = cluster.command(0, ask(question("two")));
    answer_queries(&mut cluster, SECOND, &[0, 1, 2]);
    for id in [one, two] {
        assert_eq!(
            replies(&cluster, 0, id).len(),
            8,
            "{:?}",
            replies(&cluster, 0, id)
        );
    }
}

#[test]
fn a_query_that_is_ended_has_its_end_and_its_place_is_free() {
    let mut single = SingleNode::with_peers(1, |_| ());
    let question = |ack| Question {
        timeout: Some(Duration::from_hours(24)),
        ack,
        ..question("q")
    };
    let most = limits::QUERIES_RUNNING_MAX - limits::QUERIES_RESERVED;
    for id in 1..=most as u64 {
        single.give(Stimulus::Command {
            id: RequestId(id),
            command: ask(question(false)),
        });
    }
    single.replies();
    let shown = single.out.iter().rev().find_map(|output| match output {
        Output::Event(event) => match &**event {
            Event::Query(event) => Some(event.key),
            _ => None,
        },
        _ => None,
    });
    let key = shown.expect("it is shown to us, too");
    single.give(Stimulus::Command {
        id: RequestId(5_000),
        command: ask(question(false)),
    });
    assert_eq!(single.replies(), [Reply::Failed(CommandError::Busy)]);
    single.report(Report::Abandon(RequestId(most as u64)));
    assert_eq!(single.replies(), [Reply::QueryDone]);
    single.wait(61 * SECOND);
    single.command(Command::Respond {
        query: key,
        payload: b"late".as_slice().into(),
    });
    assert_eq!(
        single.replies(),
        [Reply::Failed(CommandError::PastDeadline)],
        "nobody waits for it"
    );
    single.answer(&query(key.ltime.0, key.id.0, "q"), 1, b"");
    single.report(Report::Abandon(RequestId(most as u64)));
    assert_eq!(single.replies(), [], "it is over");
    single.give(Stimulus::Command {
        id: RequestId(5_003),
        command: ask(question(false)),
    });
    assert_eq!(single.replies(), [Reply::QueryStarted]);
}

#[test]
fn a_negative_timeout_ends_at_once() {
    let mut single = SingleNode::with_peers(1, |_| ());
    single.command(ask(Question {
        timeout: Some(Duration::ZERO),
        ack: false,
        ..question("q")
    }));
    single.wait(Duration::from_nanos(1));
    assert_eq!(single.replies(), [Reply::QueryStarted, Reply::QueryDone]);
    assert_eq!(single.events(), ["query 1 q"]);
}

#[test]
fn a_word_is_not_used_up_on_members_that_are_gone() {
    let heard = |gone: &[usize]| {
        let mut single = SingleNode::with_peers(4, |config| config.swim.retransmit_mult = 2);
        gone.iter()
            .for_each(|&number| single.hear(9, &[Message::Dead(accused(number, 1, 9))]));
        single.command(send_event("deploy", b"to all"));
        // Short enough that no other member becomes suspect.
        single.wait(SECOND);
        let is_event = |message: &Message| matches!(message, Message::Serf(SerfMessage::Event(_)));
        let mut to = [0; 5];
        for (addr_of, _) in single
            .sent()
            .iter()
            .filter(|(_, message)| is_event(message))
        {
            let number = (1..=4)
                .find(|&number| addr(number) == *addr_of)
                .expect("a member");
            to[number] += 1;
        }
        to
    };
    let counts = heard(&[2, 3, 4]);
    assert!(counts[1] >= 2, "{counts:?}");
    // Without live members the event is sent only a few times and does not stay in the queue.
    let counts = heard(&[1, 2, 3, 4]);
    assert!(counts.iter().sum::<u32>() <= 5, "{counts:?}");
}
