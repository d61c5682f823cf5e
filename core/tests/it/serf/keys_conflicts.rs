//! Key operations, name conflicts, tag changes and pruning (protocol.md 2.4, 2.9, 2.12).

use std::assert_matches;

use villein_core::KeyOutcome;

use crate::*;

const OLD: [u8; 16] = [1; 16];
const NEW: [u8; 32] = [2; 32];

fn outcome(cluster: &mut Cluster, number: usize, request: KeyRequest) -> KeyOutcome {
    let id = cluster.command(number, Command::Key(request));
    cluster.run(5 * SECOND);
    match cluster.observed.last_replies.get(&(number, id)) {
        Some(Reply::Keys(outcome)) => (**outcome).clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_key_is_rotated_through_a_whole_cluster() {
    let mut cluster = Cluster::joined(4, |config| config.keys = vec![key(&OLD)]);
    for request in [
        KeyRequest::Install(NEW.into()),
        KeyRequest::Use(NEW.into()),
        KeyRequest::Remove(OLD.into()),
    ] {
        let outcome = outcome(&mut cluster, 1, request.clone());
        assert_eq!(
            (outcome.error(), outcome.nodes, outcome.responses),
            (None, 4, 4),
            "{request:?}"
        );
    }
    let listed = outcome(&mut cluster, 2, KeyRequest::List);
    let new = key(&NEW).to_base64();
    assert_eq!(
        (listed.keys, listed.primaries),
        ([(new.clone(), 4)].into(), [(new, 4)].into())
    );
    for number in 0..4 {
        assert_eq!(
            cluster.node(number).keys().cloned().collect::<Vec<_>>(),
            [key(&NEW)]
        );
    }
}

#[test]
fn a_status_says_who_has_which_keys_and_who_is_silent() {
    let mut cluster = Cluster::joined(3, |config| config.keys = vec![key(&OLD)]);
    outcome(&mut cluster, 1, KeyRequest::Install(NEW.into()));
    let [old, new] = [&OLD[..], &NEW].map(|bytes| key(bytes).to_base64());
    let status = outcome(&mut cluster, 2, KeyRequest::Status);
    let both = || vec![old.clone(), new.clone()];
    assert_eq!(
        status.rings,
        [0, 1, 2].map(|number| (name(number), both())).into()
    );
    outcome(&mut cluster, 1, KeyRequest::Use(NEW.into()));
    cluster.crash(0);
    let status = outcome(&mut cluster, 2, KeyRequest::Status);
    assert_eq!(
        (status.error().as_deref(), status.missing.as_slice()),
        (Some("2/3 nodes reported success"), &[name(0)][..])
    );
    let turned = || vec![new.clone(), old.clone()];
    assert_eq!(
        status.rings,
        [1, 2].map(|number| (name(number), turned())).into(),
        "the primary one first"
    );
    let listed = outcome(&mut cluster, 2, KeyRequest::List);
    assert_eq!(listed.rings, [].into(), "nobody asked");
}

#[test]
fn each_message_that_is_sealed_counts_against_the_key() {
    let mut cluster = Cluster::joined(2, |config| config.keys = vec![key(&OLD)]);
    let before = cluster.node(0).stats().sealed;
    cluster.run(10 * SECOND);
    let after = cluster.node(0).stats().sealed;
    assert!(
        before > 0 && after >= before + 10,
        "a ping or an answer a second: {before}, {after}"
    );
    outcome(&mut cluster, 0, KeyRequest::Install(NEW.into()));
    outcome(&mut cluster, 0, KeyRequest::Use(NEW.into()));
    assert!(
        cluster.node(0).stats().sealed < after,
        "the new key is counted from its first message"
    );
    let mut open = Cluster::joined(2, |_| ());
    open.run(10 * SECOND);
    assert_eq!(open.node(0).stats().sealed, 0);
}

#[test]
fn what_members_cannot_do_is_counted_and_said_in_upstreams_words() {
    let mut cluster = Cluster::joined(3, |config| config.keys = vec![key(&OLD)]);
    for (request, text) in [
        (
            KeyRequest::Install(b"short".as_slice().into()),
            "key size must be 16, 24 or 32 bytes",
        ),
        (
            KeyRequest::Use(NEW.into()),
            "Requested key is not in the keyring",
        ),
        (
            KeyRequest::Remove(OLD.into()),
            "Removing the primary key is not allowed",
        ),
    ] {
        let outcome = outcome(&mut cluster, 0, request);
        assert_eq!(
            outcome.error().as_deref(),
            Some("3/3 nodes reported failure")
        );
        let said: Vec<&str> = outcome.messages.values().map(String::as_str).collect();
        assert_eq!(said, [text; 3]);
    }
    let absent = outcome(&mut cluster, 0, KeyRequest::Remove(NEW.into()));
    assert_eq!(
        absent.error(),
        None,
        "removing what is not there is no error"
    );
}

/// Takes the log lines of one node about queries. Consecutive equal lines count once.
fn query_lines(cluster: &mut Cluster, number: usize) -> Vec<String> {
    let mut lines: Vec<String> = cluster
        .observed
        .logs
        .extract_if(.., |it| it.node == number)
        .map(|it| format!("[{}] {}", it.log.level(), it.log))
        .filter(|line| !line.contains("memberlist: ") && !line.contains("Name conflict for"))
        // Upstream does not log what a query has changed.
        .filter(|line| !line.contains("the key with the fingerprint"))
        .collect();
    lines.dedup();
    lines
}

/// The expected lines were logged by two upstream agents, version 0.9.4.
#[test]
fn key_queries_are_logged_as_upstream_logs_them() {
    let mut cluster = Cluster::joined(2, |config| config.keys = vec![key(&OLD)]);
    let unknown = KeyRequest::Use([9; 16].into());
    for (request, name, failure) in [
        (KeyRequest::Install(NEW.into()), "install-key", None),
        (KeyRequest::Use(NEW.into()), "use-key", None),
        (KeyRequest::Remove(OLD.into()), "remove-key", None),
        (KeyRequest::List, "list-keys", None),
        (
            KeyRequest::Remove(NEW.into()),
            "remove-key",
            Some("remove key: Removing the primary key is not allowed"),
        ),
        (
            unknown,
            "use-key",
            Some("change primary key: Requested key is not in the keyring"),
        ),
    ] {
        cluster.observed.logs.clear();
        outcome(&mut cluster, 0, request);
        let heard = format!("[DEBUG] serf: messageQueryType: _serf_{name}");
        let mut done = vec![format!("[INFO] serf: Received {name} query")];
        done.extend(failure.map(|why| format!("[ERR] serf: Failed to {why}")));
        let answers =
            ["n0", "n1"].map(|from| format!("[DEBUG] serf: messageQueryResponseType: {from}"));
        let asking = [done.clone(), answers.to_vec(), vec![heard.clone()]].concat();
        assert_eq!(query_lines(&mut cluster, 0), asking);
        assert_eq!(
            query_lines(&mut cluster, 1),
            [vec![heard.clone()], done, vec![heard]].concat()
        );
    }
}

/// The expected lines were logged by upstream agents, version 0.9.4.
#[test]
fn what_is_wrong_with_a_key_query_is_logged_as_upstream_logs_it() {
    let mut cluster = Cluster::joined(1, |_| ());
    for (request, why) in [
        (
            KeyRequest::Install(NEW.into()),
            "No keyring to modify (encryption not enabled)",
        ),
        (
            KeyRequest::Use(NEW.into()),
            "No keyring to modify (encryption not enabled)",
        ),
        (
            KeyRequest::Remove(NEW.into()),
            "No keyring to modify (encryption not enabled)",
        ),
        (
            KeyRequest::List,
            "Keyring is empty (encryption not enabled)",
        ),
    ] {
        cluster.observed.logs.clear();
        let outcome = outcome(&mut cluster, 0, request);
        assert_eq!(
            outcome.error().as_deref(),
            Some("1/1 nodes reported failure")
        );
        assert_eq!(outcome.messages, [(name(0), why.to_owned())].into());
        let lines = [
            format!("[ERR] serf: {why}"),
            "[DEBUG] serf: messageQueryResponseType: n0".to_owned(),
        ];
        assert_eq!(query_lines(&mut cluster, 0), lines);
    }
    let mut single = SingleNode::new(|_| ());
    let question = |id, name, payload: &[u8]| {
        query_message(Query {
            no_broadcast: true,
            payload: payload.into(),
            ..query(1, id, name)
        })
    };
    single.hear(
        1,
        &[
            question(1, "_serf_install-key", b"no request"),
            question(2, "_serf_conflict", b"n7"),
        ],
    );
    single.hear(1, &[question(3, "_serf_list-keys", b"")]);
    let lines: Vec<String> = single
        .logs()
        .iter()
        .map(|log| format!("[{}] {log}", log.level()))
        .collect();
    assert_eq!(
        lines,
        [
            "[DEBUG] serf: messageQueryType: _serf_install-key",
            "[ERR] serf: Failed to decode key request: it is no map with a key",
            "[DEBUG] serf: messageQueryType: _serf_conflict",
            "[DEBUG] serf: Got conflict resolution query for 'n7'",
            "[DEBUG] serf: messageQueryType: _serf_list-keys",
            "[ERR] serf: Keyring is empty (encryption not enabled)",
        ]
    );
    let answers = single
        .sent()
        .into_iter()
        .filter(|(_, sent)| matches!(sent, Message::Serf(SerfMessage::Response(_))));
    assert_eq!(answers.count(), 3, "each is answered");
}

#[test]
fn u26_who_has_not_answered_at_half_time_is_asked_again() {
    let mut cluster = Cluster::joined(3, |config| config.keys = vec![key(&OLD)]);
    cluster.cut(&[2], &[0, 1]);
    let id = cluster.command(0, Command::Key(KeyRequest::Install(NEW.into())));
    // Long enough for the broadcast to end, but too short for the failure detector.
    cluster.run(1_500 * MILLISECOND);
    cluster.heal();
    cluster.run(3 * SECOND);
    let Some(Reply::Keys(outcome)) = cluster.observed.last_replies.get(&(0, id)) else {
        panic!("an outcome")
    };
    assert_eq!((outcome.error(), outcome.responses), (None, 3));
}

#[test]
fn a_key_change_is_answered_once_it_is_in_the_file() {
    let mut single = SingleNode::new(|config| {
        config.keys = vec![key(&OLD)];
        config.serf.keyring_file = true;
    });
    single.command(Command::Key(KeyRequest::Install(NEW.into())));
    let persists = single.persists();
    let [(id, Persist::Keyring(keys))] = persists.as_slice() else {
        panic!("{persists:?}")
    };
    assert_eq!(*keys, [key(&OLD), key(&NEW)]);
    assert!(single.replies().is_empty(), "not before it is durable");
    single.persisted(*id, Err(PersistError("disk full".into())));
    let replies = single.replies();
    let [Reply::Keys(outcome)] = replies.as_slice() else {
        panic!("{replies:?}")
    };
    assert_eq!(
        outcome.messages.get(&name(0)).map(String::as_str),
        Some("disk full")
    );
    assert!(
        single
            .logs()
            .contains(&Log::TaskFailed("write keyring file", "disk full".into()))
    );
}

#[test]
fn only_a_switch_waits_until_it_is_saved() {
    let mut single = SingleNode::new(|config| {
        config.keys = vec![key(&OLD)];
        config.serf.keyring_file = true;
    });
    let keys = |single: &SingleNode| Vec::from_iter(single.node.keys().cloned());
    let [old, new] = [key(&OLD), key(&NEW)];
    let both = vec![old.clone(), new.clone()];
    let switched = vec![new.clone(), old];
    let only_new = vec![new];
    for (request, unsaved, saved) in [
        (KeyRequest::Install(NEW.into()), &both, &both),
        (KeyRequest::Use(NEW.into()), &both, &switched),
        (KeyRequest::Remove(OLD.into()), &only_new, &only_new),
    ] {
        for (result, wanted) in [(Err(PersistError("full".into())), unsaved), (Ok(()), saved)] {
            single.command(Command::Key(request.clone()));
            assert_eq!(&keys(&single), unsaved);
            let (id, record) = single.persists().remove(0);
            assert_eq!(record, Persist::Keyring(saved.clone()));
            single.persisted(id, result);
            assert_eq!(&keys(&single), wanted);
        }
    }
}

#[test]
fn only_a_status_tells_who_has_no_keyring_file() {
    for (has_file, is_embedded, request, wanted) in [
        (false, false, KeyRequest::Status, Some("no keyring file")),
        (false, true, KeyRequest::Status, Some("embedded agent")),
        (true, false, KeyRequest::Status, None),
        (false, false, KeyRequest::List, None),
    ] {
        let mut single = SingleNode::unstarted(|config| {
            config.is_standalone = !is_embedded;
            config.keys = vec![key(&OLD)];
            config.serf.keyring_file = has_file;
        });
        single.command(Command::Key(request));
        let [Reply::Keys(outcome)] = &single.replies()[..] else {
            panic!("no outcome")
        };
        assert_eq!(outcome.messages.get(&name(0)).map(String::as_str), wanted);
    }
}

#[test]
fn a_list_that_is_too_long_is_cut_and_says_so() {
    let mut single =
        SingleNode::new(|config| config.keys = (0..40).map(|number| key(&[number; 32])).collect());
    single.command(Command::Key(KeyRequest::List));
    let replies = single.replies();
    let [Reply::Keys(outcome)] = replies.as_slice() else {
        panic!("{replies:?}")
    };
    assert_eq!(outcome.error(), None);
    let message = outcome
        .messages
        .get(&name(0))
        .map(String::as_str)
        .expect("a warning");
    assert_eq!(
        message,
        format!(
            "truncated key list response, showing first {} of 40 keys",
            outcome.keys.len()
        )
    );
    assert!((15..25).contains(&outcome.keys.len()), "{message}");
}

#[test]
fn key_operations_of_one_node_run_one_after_another() {
    let mut cluster = Cluster::joined(3, |config| config.keys = vec![key(&OLD)]);
    let install = cluster.command(0, Command::Key(KeyRequest::Install(NEW.into())));
    let adopt = cluster.command(0, Command::Key(KeyRequest::Use(NEW.into())));
    cluster.run(8 * SECOND);
    for id in [install, adopt] {
        let Some(Reply::Keys(outcome)) = cluster.observed.last_replies.get(&(0, id)) else {
            panic!("an outcome")
        };
        assert_eq!(outcome.error(), None);
    }
}

#[test]
fn of_two_nodes_with_one_name_the_one_that_most_members_know_stays() {
    let mut cluster = Cluster::new(4, |config| {
        if config.name == name(3) {
            config.name = name(0);
        }
    });
    cluster.join_all(1..3, 0);
    cluster.run(2 * SECOND);
    cluster.join(3, 1);
    cluster.run(20 * SECOND);
    assert!(
        cluster.events(3).contains(&"shutdown NameConflict"),
        "{:?}",
        cluster.events(3)
    );
    assert_eq!(cluster.count_events("shutdown"), 1, "the others stay");
}

#[test]
fn u27_where_nobody_can_say_whose_the_name_is_both_stay() {
    let mut cluster = Cluster::new(2, |config| config.name = name(0));
    cluster.join(1, 0);
    cluster.run(30 * SECOND);
    assert_eq!(
        cluster.count_events("shutdown"),
        0,
        "{:?}",
        cluster.observed.events
    );
}

#[test]
fn without_resolution_a_conflict_is_only_logged() {
    let mut single = SingleNode::new(|config| config.serf.resolve_conflicts = false);
    single.hear(
        1,
        &[
            Message::Alive(alive(1, 1)),
            Message::Alive(Alive {
                addr: addr(66).into(),
                ..alive(0, 9)
            }),
        ],
    );
    single.wait(10 * SECOND);
    assert!(
        single
            .logs()
            .contains(&Log::OwnNameConflict(GossipAddr::from(addr(66)), false))
    );
    assert_eq!(
        single.node.stats().query_time,
        LamportTime(1),
        "nobody is asked"
    );
}

#[test]
fn an_even_vote_about_a_name_stops_nobody() {
    // Two nodes have the name n0. Each has joined with one other member, which has not received the
    // second n0.
    let mut cluster = Cluster::new(4, |config| {
        if config.name == name(2) {
            config.name = name(0);
        }
    });
    cluster.join(1, 0);
    cluster.join(3, 2);
    cluster.run(5 * SECOND);
    cluster.join(1, 3);
    cluster.run(60 * SECOND);
    let votes: Vec<&Log> = cluster
        .observed
        .logs
        .iter()
        .map(|it| &it.log)
        .filter(|log| matches!(log, Log::ConflictUndecided(..)))
        .collect();
    assert!(votes.contains(&&Log::ConflictUndecided(1, 2)), "{votes:?}");
    assert_eq!(
        cluster.count_events("shutdown"),
        0,
        "{:?}",
        cluster.observed.events
    );
}

#[test]
fn push_pulls_of_an_old_conflict_do_not_decide_a_new_vote() {
    let mut single = SingleNode::with_peers(3, |_| ());
    let rival = |number| Alive {
        addr: addr(number).into(),
        ..alive(0, 1)
    };
    // One of three hosts lists our name elsewhere, which is no majority.
    let mut state = view_of([1, 0]);
    state.nodes[1].alive = rival(8);
    single.command(join_through(&format!("{}", addr(1))));
    let stream = single.dials().pop().expect("a push/pull").id;
    single.stream(stream, StreamEvent::Connected);
    single.receive_state_on(stream, state);
    single.live(300 * SECOND, |_| true);
    assert!(single.logs().contains(&Log::ConflictUndecided(0, 1)));

    // Later, that host is the only other one, and its ballot in a new conflict is lost.
    single.hear_all([2, 3].map(|number| Message::Dead(accused(number, 1, number))));
    single.out.clear();
    single.hear(1, &[Message::Alive(rival(9))]);
    single.live(20 * SECOND, |_| true);
    let logs = single.logs();
    assert!(logs.contains(&Log::ConflictUndecided(0, 0)), "{logs:?}");
    assert!(!single.events().contains(&"shutdown NameConflict".into()));
}

#[test]
fn a_conflict_is_testified_by_everyone_but_the_bearer() {
    let mut single = SingleNode::with_peers(2, |_| ());
    single.sent();
    let ask = |ltime, about: &str| {
        query_message(Query {
            no_broadcast: true,
            payload: about.as_bytes().into(),
            ..query(ltime, 1, "_serf_conflict")
        })
    };
    single.hear(1, &[ask(2, "n0"), ask(3, "n2"), ask(4, "stranger")]);
    let payload_of = |(_, message)| match message {
        Message::Serf(SerfMessage::Response(response)) => Some(response.payload),
        _ => None,
    };
    let answers: Vec<Box<[u8]>> = single.sent().into_iter().filter_map(payload_of).collect();
    let [known, unknown] = answers.as_slice() else {
        panic!("{answers:?}")
    };
    assert_eq!(known.get(..2), Some(&[6, 0x8b][..]), "a member record");
    assert_eq!(**unknown, [6, 0xc0]);
}

#[test]
fn a_tag_change_reaches_everybody_and_is_answered_when_it_is_out() {
    let mut cluster = Cluster::joined(4, |config| {
        config.tags = tags(&[("role", "web"), ("old", "1")])
    });
    let set = tags(&[("role", "db"), ("both", "set")]);
    let id = cluster.command(
        2,
        Command::SetTags {
            set,
            delete: vec![b"old".to_vec(), b"both".to_vec()],
        },
    );
    assert_eq!(
        cluster.observed.last_replies.get(&(2, id)),
        None,
        "the word is not out yet"
    );
    cluster.run(3 * SECOND);
    assert_eq!(
        cluster.observed.last_replies.get(&(2, id)),
        Some(&Reply::TagsSet)
    );
    for number in 0..4 {
        let seen = cluster
            .node(number)
            .member(&name(2))
            .map(|member| member.info.tags());
        assert_eq!(
            seen,
            Some(tags(&[("both", "set"), ("role", "db")])),
            "at node {number}"
        );
        assert_eq!(
            cluster
                .events(number)
                .iter()
                .filter(|line| **line == "member-update n2")
                .count(),
            1
        );
    }
    let id = cluster.command(
        2,
        Command::ReplaceTags(tags(&[("both", "set"), ("role", "db")])),
    );
    cluster.run(SECOND);
    assert_eq!(
        cluster.observed.last_replies.get(&(2, id)),
        Some(&Reply::TagsSet)
    );
    assert_eq!(
        cluster
            .events(0)
            .iter()
            .filter(|line| line.starts_with("member-update"))
            .count(),
        1,
        "no noise"
    );
}

#[test]
fn a_change_of_tags_builds_on_the_one_before_it_even_while_that_is_being_kept() {
    let mut single = SingleNode::new(|config| config.serf.tags_file = true);
    let set = |pairs: &[(&str, &str)], delete: &[&str]| Command::SetTags {
        set: tags(pairs),
        delete: delete.iter().map(|key| key.as_bytes().to_vec()).collect(),
    };
    let changes = [
        set(&[("a", "1")], &[]),
        set(&[("b", "2")], &[]),
        set(&[("long", &"x".repeat(600))], &[]),
        set(&[("lost", "3")], &[]),
        set(&[("c", "4")], &["a"]),
    ];
    changes
        .into_iter()
        .for_each(|change| single.command(change));
    let full = || Err(PersistError("disk full".into()));
    let want: [(&[(&str, &str)], _, usize); 4] = [
        (&[("a", "1")], Ok(()), 1),
        // The change that is too long fails without delaying the next one.
        (&[("a", "1"), ("b", "2")], Ok(()), 2),
        (&[("a", "1"), ("b", "2"), ("lost", "3")], full(), 1),
        (&[("b", "2"), ("c", "4")], Ok(()), 1),
    ];
    for (pairs, result, answers) in want {
        let persists = single.persists();
        let [(id, Persist::Tags(kept))] = persists.as_slice() else {
            panic!("one at a time: {persists:?}")
        };
        assert_eq!(*kept, tags(pairs));
        single.persisted(*id, result);
        assert_eq!(single.replies().len(), answers, "{pairs:?}");
    }
    assert_eq!(single.node.tags(), tags(&[("b", "2"), ("c", "4")]));
    assert!(single.persists().is_empty());
}

#[test]
fn tags_that_are_too_long_change_nothing_and_say_what_each_takes() {
    let mut single = SingleNode::new(|config| {
        config.tags = tags(&[("role", "web")]);
        config.serf.tags_file = true;
    });
    single.command(Command::SetTags {
        set: tags(&[("long", &"x".repeat(500)), ("a", "b")]),
        delete: Vec::new(),
    });
    let replies = single.replies();
    let [Reply::Failed(error @ CommandError::TagsTooLong(_))] = replies.as_slice() else {
        panic!("{replies:?}")
    };
    let text =
        "Encoded length of tags exceeds limit of 512 bytes: they take 523 (long 508, role 9, a 4)";
    assert_eq!(format!("{error}"), text);
    assert!(
        single.persists().is_empty(),
        "nothing of it reaches the file"
    );
    assert_eq!(single.node.tags(), tags(&[("role", "web")]));
}

#[test]
fn a_tag_change_happens_once_it_is_kept() {
    let mut single = SingleNode::new(|config| config.serf.tags_file = true);
    let set = tags(&[("role", "db")]);
    for (result, after) in [
        (Err(PersistError("disk full".into())), &Tags::new()),
        (Ok(()), &set),
    ] {
        single.command(Command::SetTags {
            set: set.clone(),
            delete: Vec::new(),
        });
        let persists = single.persists();
        let [(id, Persist::Tags(kept))] = persists.as_slice() else {
            panic!("{persists:?}")
        };
        assert_eq!(*kept, set);
        assert!(
            single.replies().is_empty() && single.node.tags().is_empty(),
            "not before it is durable"
        );
        single.persisted(*id, result);
        assert_eq!(
            (single.replies() == [Reply::TagsSet], single.node.tags()),
            (!after.is_empty(), after.clone())
        );
    }
}

#[test]
fn only_results_of_checks_apply_without_being_kept() {
    let mut single = SingleNode::new(|config| config.serf.tags_file = true);
    let failing = tags(&[("check.web", "failing")]);
    for set in [
        failing.clone(),
        tags(&[("check.web", "passing"), ("role", "db")]),
    ] {
        let delete = Vec::new();
        single.command(Command::SetTags { set, delete });
        let (id, _) = single.persists().pop().expect("a write");
        single.persisted(id, Err(PersistError("disk full".into())));
        assert_matches!(single.replies()[..], [Reply::Failed(_)]);
        assert_eq!(single.node.tags(), failing);
    }
}

#[test]
fn a_failed_member_that_is_pruned_is_gone_everywhere_until_it_comes_back() {
    let mut cluster = Cluster::joined(4, |_| ());
    cluster.crash(3);
    cluster.run(15 * SECOND);
    let id = cluster.command(
        0,
        Command::ForceLeave {
            node: name(3),
            prune: true,
        },
    );
    cluster.run(3 * SECOND);
    assert_eq!(
        cluster.observed.last_replies.get(&(0, id)),
        Some(&Reply::ForceLeft)
    );
    // Neither push/pulls nor outdated messages may bring the member back.
    cluster.run(120 * SECOND);
    cluster.inject(1, &packet(&[join(3, 2), Message::Alive(alive(3, 1))]));
    cluster.run(60 * SECOND);
    cluster.assert_status(0..3, 3, None);
    assert_eq!(
        cluster.count_events("member-reap n3"),
        3,
        "one at each member"
    );
    cluster.start(3, 99);
    cluster.join(3, 0);
    cluster.run(5 * SECOND);
    cluster.assert_status(0..4, 3, Some(Status::Alive));
}

#[test]
fn u21_a_live_member_survives_a_prune() {
    let mut cluster = Cluster::joined(3, |_| ());
    cluster.command(
        0,
        Command::ForceLeave {
            node: name(2),
            prune: true,
        },
    );
    cluster.run(60 * SECOND);
    cluster.assert_status(0..3, 2, Some(Status::Alive));
}
