//! The API of `Agent` and `Builder`.

use std::assert_matches;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use villein::{
    Agent, Builder, Contact, Error, Event, Feed, LogLevel, Member, Query, Question, Run, RunStatus,
    Status, new_key,
};
use villein_testing::{Folder, KEY, PATIENCE};

use crate::{Net, agent, drain, secs, status};

crate::on_both_drivers! {
    a_round_trip_is_estimated_once_a_member_has_been_probed,
    a_program_sees_members_come_change_and_go,
    a_program_follows_its_contact_and_sees_a_suspicion,
    a_restarted_program_lists_a_failed_member_without_an_event,
    members_send_events_and_answer_each_others_queries,
    a_function_that_answers_queries_can_use_the_agent_and_does_not_keep_it_running,
    a_run_has_a_result_for_each_program,
    a_run_can_exclude_members_and_wait_for_a_restart,
    only_a_program_with_replay_gets_the_events_before_its_join,
    keys_of_all_members_are_replaced,
    a_program_that_reads_no_events_stays_a_member_and_learns_how_many_it_has_missed,
    mistakes_are_named,
    a_wrong_key_is_named_even_if_the_own_address_is_among_those_to_join,
    an_agent_whose_name_is_taken_ends_and_names_the_reason,
    a_program_gets_the_log_line_by_line,
    a_query_handler_can_wait_for_its_own_agent,
    a_retry_loop_without_a_pause_makes_progress,
    a_flood_of_user_events_displaces_no_other_event,
    a_watch_has_only_the_latest_list,
    stats_count_members_and_traffic,
    after_a_shutdown_the_port_is_free,
    a_snapshot_finds_the_cluster_after_a_restart,
    settings_change_limits_and_switches,
    invalid_settings_are_explained,
    an_advertised_address_without_a_port_gets_the_chosen_one,
    whatever_is_too_long_is_logged,
}

/// Reads a feed up to the first event that is wanted.
fn find<T>(events: &mut Feed<Event>, mut read: impl FnMut(Event) -> Option<T>) -> T {
    while let Some(event) = events.wait_for(PATIENCE) {
        if let Some(found) = read(event) {
            return found;
        }
    }
    panic!("the event does not come");
}

/// Starts an agent, and returns its warnings too.
fn with_warnings(net: &Net, builder: Builder) -> (Agent, impl Fn() -> String) {
    let text = Arc::new(Mutex::new(String::new()));
    let written = Arc::clone(&text);
    let builder = builder.log(move |level, line| {
        if level == LogLevel::Warn {
            written.lock().unwrap().push_str(line);
        }
    });
    (net.start(builder).unwrap(), move || {
        text.lock().unwrap().clone()
    })
}

fn a_round_trip_is_estimated_once_a_member_has_been_probed(net: &Net) {
    let [a, _b] = net.pair(|builder| builder);
    net.wait_until(|| a.round_trip("b").is_some());
    assert!(a.round_trip("b") < Some(Duration::from_secs(1)));
    assert_eq!(a.round_trip("nobody"), None);
}

fn a_program_sees_members_come_change_and_go(net: &Net) {
    let [a, b] = net.pair(|builder| builder.tag("role", "web"));
    let mut events = a.events();
    let joined = |event| {
        if let Event::Joined(member) = event {
            Some(member)
        } else {
            None
        }
    };
    let mut found: Vec<Member> = [(); 2].map(|()| find(&mut events, joined)).into();
    found.sort_by(|one, other| one.name.cmp(&other.name));
    assert_eq!(found, a.members(), "those that are there come first");
    assert_eq!(
        (&*found[1].name, found[1].addr, &*found[1].tags["role"]),
        ("b", b.addr(), "web")
    );

    b.set_tag("role", "db").wait().expect("is set");
    let updated = find(&mut events, |event| {
        if let Event::Updated(member) = event {
            Some(member)
        } else {
            None
        }
    });
    assert_eq!(updated.tags["role"], "db");
    b.remove_tag("role").wait().expect("is removed");
    net.wait_until(|| a.members()[1].tags.is_empty());

    b.leave().wait().expect("leaves");
    find(&mut events, |event| {
        matches!(event, Event::Left(member) if member.name == "b").then_some(())
    });
    b.rejoin().wait().expect("comes back");
    b.join([a.addr().to_string()]).wait().expect("joins");
    find(&mut events, |event| {
        matches!(event, Event::Joined(member) if member.name == "b").then_some(())
    });
    drop(b);
    find(&mut events, |event| {
        matches!(event, Event::Left(member) if member.name == "b").then_some(())
    });

    let c = net
        .start(agent("c").join([a.addr().to_string()]).crash_on_drop())
        .expect("starts");
    net.wait_until(|| status(&a, "c") == Some(Status::Alive));
    drop(c);
    find(&mut events, |event| {
        matches!(event, Event::Failed(member) if member.name == "c").then_some(())
    });
    a.force_leave("c").wait().expect("is sent");
    assert_eq!(status(&a, "c"), Some(Status::Left));
}

fn a_program_follows_its_contact_and_sees_a_suspicion(net: &Net) {
    let a = net.start(agent("a")).expect("starts");
    assert_eq!(a.contact(), Contact::Alone);
    let (mut events, mut lists) = (a.events(), a.watch_members());
    let mut next_contact = || {
        find(&mut events, |event| match event {
            Event::Contact(contact) => Some(contact),
            _ => None,
        })
    };
    let b = agent("b").join([a.addr().to_string()]).crash_on_drop();
    let b = net.start(b).expect("starts");
    assert_eq!(next_contact(), Contact::Connected);
    drop(b);
    let mut lists = std::iter::from_fn(|| lists.wait_for(PATIENCE));
    let suspect = lists.find_map(|list| list.into_iter().find(Member::is_suspected));
    let suspect = suspect.expect("a list has a suspect");
    assert!(suspect.name == "b" && suspect.is_alive());
    let mut trusted = suspect.clone();
    trusted.set_suspected(false);
    assert_eq!(suspect, trusted);
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    assert_eq!(hasher.hash_one(&suspect), hasher.hash_one(&trusted));
    trusted.status = Status::Failed;
    assert_ne!(suspect, trusted);
    assert_eq!(next_contact(), Contact::CutOff);
    net.wait_until(|| status(&a, "b") == Some(Status::Failed));
    assert!(!a.members().iter().any(Member::is_suspected));
    a.force_leave("b").wait().expect("is sent");
    assert_eq!(
        (next_contact(), a.contact()),
        (Contact::Alone, Contact::Alone)
    );

    let c = net.start(agent("c").join(["127.0.0.1:1"])).expect("starts");
    assert_eq!(c.contact(), Contact::Joining);
}

fn a_restarted_program_lists_a_failed_member_without_an_event(net: &Net) {
    let [a, b] = net.pair(Builder::crash_on_drop);
    drop(b);
    net.wait_until(|| status(&a, "b") == Some(Status::Failed));
    let c = net.start(agent("c")).expect("starts");
    let mut events = c.events();
    c.join([a.addr().to_string()]).wait().expect("joins");
    net.wait_until(|| status(&c, "b") == Some(Status::Failed));
    let is_about_b =
        |event: &Event| matches!(event, Event::Joined(it) | Event::Failed(it) if it.name == "b");
    assert!(!drain(&mut events).iter().any(is_about_b));
}

fn members_send_events_and_answer_each_others_queries(net: &Net) {
    let [a, b] = net.pair(|builder| builder.key(KEY));
    let mut events = b.events();
    a.event("deploy", "v2").wait().expect("is sent");
    let event = find(&mut events, |event| {
        if let Event::User(event) = event {
            Some(event)
        } else {
            None
        }
    });
    assert_eq!((&*event.name, &*event.text()), ("deploy", "v2"));

    b.on_query("load", |query| [b"of ", &query.payload[..]].concat())
        .expect("a thread");
    let ask = |question: Question| {
        let answers = a.query(question.timeout(secs(5))).wait().expect("is asked");
        answers
            .into_iter()
            .map(|answer| format!("{}: {}", answer.from, answer.text()))
            .collect::<Vec<_>>()
    };
    assert_eq!(ask(Question::new("load").payload("today")), ["b: of today"]);
    assert_eq!(ask(Question::new("load").to(["a"])), [""; 0]);
    assert_eq!(ask(Question::new("load").to_tag("role", "db")), [""; 0]);

    let query = find(&mut events, |event| {
        if let Event::Query(query) = event {
            Some(query)
        } else {
            None
        }
    });
    assert_eq!(
        (&*query.from, &*query.name, &*query.text()),
        ("a", "load", "today")
    );
    let error = query
        .try_answer("again")
        .wait()
        .expect_err("it is answered already");
    assert!(matches!(error, Error::Refused(_)), "{error}");
}

fn a_function_that_answers_queries_can_use_the_agent_and_does_not_keep_it_running(net: &Net) {
    let [a, b] = net.pair(|builder| builder);
    let weak = b.downgrade();
    let count = move |_: &Query| {
        weak.upgrade()
            .map_or(0, |agent| agent.members().len())
            .to_string()
    };
    b.on_query("count", count).expect("a thread");
    let answer = a
        .query("count".to_owned())
        .wait()
        .expect("is asked")
        .wait()
        .expect("b answers");
    assert_eq!((&*answer.from, &*answer.text()), ("b", "2"));
    let weak = b.downgrade();
    net.drop(b);
    assert!(weak.upgrade().is_none());
    assert_eq!(status(&a, "b"), Some(Status::Left));
}

fn a_run_has_a_result_for_each_program(net: &Net) {
    let [a, b] = net.pair(|builder| builder);
    b.on_query("deploy", |query| format!("deployed {}", query.text()))
        .expect("a thread");
    let run = Run::new("deploy").payload("v42").timeout(secs(5));
    let results = a.run(run).wait().expect("it starts").into_iter();
    let results = Vec::from_iter(results.map(|it| (it.member, it.status, it.stdout)));
    let ok = ("b".into(), RunStatus::Ok, b"deployed v42".to_vec());
    assert_eq!(results, [ok, ("a".into(), RunStatus::Unknown, Vec::new())]);
    let refused = a.run(Run::new("deploy").to(["c"])).wait().map(drop);
    assert_eq!(
        refused,
        Err(Error::Refused("no member is named 'c'".into()))
    );
    let refused = a.run(Run::new("deploy").payload([0; 65_537])).wait();
    assert_matches!(refused, Err(Error::TooLong(_)));
}

fn a_run_can_exclude_members_and_wait_for_a_restart(net: &Net) {
    let [a, b] = net.pair(|builder| builder);
    b.on_query("reboot", |_| "soon").expect("a thread");
    let run = Run::new("reboot")
        .exclude(["a"])
        .wait_for_restart(Duration::from_secs(1));
    let results = a.run(run).wait().expect("it starts").into_iter();
    let results = Vec::from_iter(results.map(|it| format!("{}: {}", it.member, it.reason)));
    assert_eq!(results, ["b: it did not restart within 1s"]);
}

fn only_a_program_with_replay_gets_the_events_before_its_join(net: &Net) {
    let a = net.start(agent("a")).expect("starts");
    a.event("old", "").wait().expect("is sent");
    for (name, replay, first) in [("b", true, "old"), ("c", false, "for c")] {
        let b = agent(name);
        let b = net
            .start(if replay { b.replay() } else { b })
            .expect("starts");
        let mut events = b.events();
        b.join([a.addr().to_string()]).wait().expect("a answers");
        a.event(format!("for {name}"), "").wait().expect("is sent");
        let name = |event| {
            if let Event::User(event) = event {
                Some(event.name)
            } else {
                None
            }
        };
        assert_eq!(find(&mut events, name), first);
    }
}

fn keys_of_all_members_are_replaced(net: &Net) {
    let [a, b] = net.pair(|builder| builder.key(KEY));
    let new = new_key().expect("random bytes");
    a.keys().install(&new).wait().expect("all have it");
    a.keys().use_key(&new).wait().expect("all use it");
    a.keys()
        .remove(KEY)
        .wait()
        .expect("all have removed the old one");
    let report = b.keys().list().wait().expect("all answer");
    assert_eq!((report.members, report.keys, report.used), {
        let only = [(new, 2)];
        (2, only.clone().into(), only.into())
    });
    let error = a
        .keys()
        .remove("nonsense!")
        .wait()
        .expect_err("it is no key");
    assert!(error.to_string().starts_with("invalid key: "), "{error}");
}

fn a_program_that_reads_no_events_stays_a_member_and_learns_how_many_it_has_missed(net: &Net) {
    // Each event counts for 1 KiB.
    let [a, b] = net.pair(|builder| builder.setting("user_event_size_limit", "1000"));
    let events = a.events();
    let sent = 5_000;
    (0..sent).for_each(|number: u32| {
        a.event("e", format!("{number:0895}"))
            .wait()
            .expect("is sent")
    });
    assert_eq!(status(&b, "a"), Some(Status::Alive));
    drop((a, b));
    let (mut read, mut lost) = (0, 0);
    for event in events {
        match event {
            Event::Lost(count) => lost += count,
            Event::User(_) => read += 1,
            _ => {}
        }
    }
    assert!(
        read == 4_096 && lost + read == u64::from(sent),
        "{read} read, {lost} lost"
    );
}

fn mistakes_are_named(net: &Net) {
    // Windows reports a refused connection after 2 s, and the profile `local` waits for only 1 s.
    let a = net
        .start(agent("a").profile(villein::Profile::Lan))
        .expect("starts");
    let fails = |builder: Builder| net.start(builder).expect_err("does not start").to_string();
    let taken = net.start(Agent::builder("x").bind(a.addr().to_string()));
    assert!(
        matches!(&taken, Err(Error::AddressInUse(text)) if text.ends_with("address already in use")),
        "{:?}",
        taken.err()
    );
    assert!(fails(agent("x").key("nonsense!")).starts_with("invalid key: "));
    assert!(fails(agent("x").tag("role", "x".repeat(600))).contains("tags"));
    assert!(net.start(agent("x").advertise(":9000")).is_err());
    let bad = fails(agent("x").join(["127.0.0.1:nonsense"]));
    assert!(bad.starts_with("address to join: "), "{bad}");
    let alone = a.joined(Duration::ZERO).wait().expect_err("is alone");
    assert_eq!(alone.to_string(), "no other member has been found");
    let nobody = a.join(["127.0.0.1:1"]).wait().expect_err("nobody is there");
    assert!(
        matches!(&nobody, Error::Join(error) if error.to_string().ends_with("connection refused")),
        "{nobody}"
    );
    let pattern = a
        .query(Question::new("load").to_tag("role", "("))
        .wait()
        .expect_err("is invalid");
    assert_eq!(
        pattern.to_string(),
        "error parsing regexp: missing closing ): `(`"
    );
    let too_long = a.event("x", [0; 600]).wait().expect_err("is too long");
    assert_eq!(
        too_long,
        Error::TooLong(
            "user event exceeds configured limit of 512 bytes before encoding".to_owned()
        )
    );
}

fn a_wrong_key_is_named_even_if_the_own_address_is_among_those_to_join(net: &Net) {
    let a = net.start(agent("a").key(KEY)).expect("starts");
    let addrs = ["127.0.0.1".to_owned(), a.addr().to_string()];
    let b = Agent::builder("b")
        .bind("127.0.0.1:0")
        .join(addrs)
        .key(new_key().expect("random bytes"));
    let error = net
        .start(b)
        .expect("starts")
        .joined(Duration::ZERO)
        .wait()
        .expect_err("it cannot read the answer");
    assert!(
        error
            .to_string()
            .contains("No installed keys could decrypt the message"),
        "{error}"
    );
}

fn an_agent_whose_name_is_taken_ends_and_names_the_reason(net: &Net) {
    let [a, b] = net.pair(|builder| builder);
    let twin = agent("b").join([a.addr().to_string()]);
    let twin = match net {
        Net::Real => twin.start(),
        Net::Simulated(cluster) => cluster.start_on("other", twin),
    };
    let twin = twin.expect("starts");
    let (mut feeds, mut events) = ([b.events(), twin.events()], Vec::new());
    net.wait_until(|| {
        events.extend(feeds.iter_mut().flat_map(drain));
        feeds.iter().any(Feed::is_over)
    });
    drop((b, twin));
    events.extend(feeds.into_iter().flatten());
    let taken = events.iter().filter(|it| matches!(it, Event::NameTaken));
    assert_eq!(taken.count(), 1);
}

fn a_program_gets_the_log_line_by_line(net: &Net) {
    let (sender, lines) = sync_channel(1_000);
    let log = move |level, line: &str| sender.send((level, line.to_owned())).expect("is read");
    net.drop(net.start(agent("a").log(log)).expect("starts"));
    let lines: Vec<_> = lines.try_iter().collect();
    assert_eq!(
        lines[0],
        (LogLevel::Info, "agent: Serf agent starting".to_owned())
    );
    assert_eq!(
        lines.last(),
        Some(&(LogLevel::Info, "agent: shutdown complete".to_owned()))
    );
}

fn a_query_handler_can_wait_for_its_own_agent(net: &Net) {
    let [a, b] = net.pair(|builder| builder);
    let weak = b.downgrade();
    let send = move |_: &Query| format!("{:?}", weak.upgrade().unwrap().event("e", "").wait());
    b.on_query("send", send).unwrap();
    let answers = a.query(Question::new("send").timeout(secs(20))).wait();
    assert_eq!(answers.unwrap().wait().unwrap().text(), "Ok(())");
}

fn a_retry_loop_without_a_pause_makes_progress(net: &Net) {
    let a = net.start(agent("a")).unwrap();
    let b = net.start(agent("b").join([a.addr().to_string()])).unwrap();
    for agent in [&a, &b] {
        agent.on_query("vote", |_| "yes").unwrap();
    }
    let votes = || {
        a.query("vote")
            .wait()
            .map_or(0, |it| it.into_iter().count())
    };
    assert!((0..100_000).any(|_| votes() == 2));
}

#[test]
fn a_real_query_handler_can_wait_for_another_member() {
    ask_from_a_handler(&Net::Real);
}

#[test]
#[should_panic(expected = "cannot wait for the simulated network")]
fn a_simulated_query_handler_cannot_wait_for_another_member() {
    ask_from_a_handler(&Net::Simulated(crate::Cluster::new(1)));
}

fn ask_from_a_handler(net: &Net) {
    let [a, b] = net.pair(|builder| builder);
    let ask = |agent: &Agent, name| {
        let answers = agent.query(Question::new(name).timeout(secs(20))).wait();
        answers.unwrap().wait().unwrap().payload
    };
    let weak = b.downgrade();
    b.on_query("outer", move |_| ask(&weak.upgrade().unwrap(), "inner"))
        .unwrap();
    a.on_query("inner", |_| "from a").unwrap();
    assert_eq!(ask(&a, "outer"), b"from a");
}

fn a_flood_of_user_events_displaces_no_other_event(net: &Net) {
    let [a, b] = net.pair(|builder| builder.setting("user_event_size_limit", "1000"));
    let mut events = a.events();
    (0..4_100).for_each(|_| a.event("flood", [0; 900]).wait().unwrap());
    a.query("question").wait().unwrap();
    net.drop(b);
    net.wait_until(|| status(&a, "b") == Some(Status::Left));
    let stats = a.stats();
    let mut events = drain(&mut events);
    assert_eq!(stats.lost_events, 4);
    assert_eq!(stats.unread_events, events.len() - 1, "all but `Lost`");
    if matches!(net, Net::Real) {
        // On a slow host, the flood can delay the acks of three probes.
        events.retain(|it| !matches!(it, Event::Contact(Contact::CutOff | Contact::Connected)));
    }
    let events = events.split_off(2 + 4_096);
    assert!(
        matches!(
            events[..],
            [
                Event::Lost(4),
                Event::Query(_),
                Event::Left(_),
                Event::Contact(Contact::Alone)
            ]
        ),
        "{events:?}"
    );
}

fn a_watch_has_only_the_latest_list(net: &Net) {
    let [a, b] = net.pair(|builder| builder);
    let (mut slow, mut quick) = (a.watch_members(), a.watch_members());
    assert_eq!(quick.wait(), Some(a.members()));
    net.wait_until(|| a.round_trip("b").is_some());
    assert_eq!(drain(&mut quick).len(), 0, "a probe is no change");
    for role in ["web", "db"] {
        b.set_tag("role", role).wait().unwrap();
        assert_eq!(quick.wait().unwrap()[1].tags["role"], role);
    }
    assert_eq!(drain(&mut slow), [a.members()]);
    b.stop();
    while quick.wait().unwrap()[1].status != Status::Left {}
    a.shutdown().wait().unwrap();
    assert_eq!(slow.into_iter().count(), 1);
    assert_eq!(a.watch_members().wait(), None);
}

fn stats_count_members_and_traffic(net: &Net) {
    let [a, b] = net.pair(|builder| builder);
    let before = a.stats();
    net.drop(b);
    net.wait_until(|| a.stats().left == 1);
    let after = a.stats();
    assert_eq!((before.left, after.members, after.failed), (0, 2, 0));
    assert!(before.bytes_sent > 0 && after.bytes_received > before.bytes_received);
}

fn after_a_shutdown_the_port_is_free(net: &Net) {
    let [a, b] = net.pair(|builder| builder);
    let both = [b.shutdown(), b.shutdown()];
    assert_eq!(both.map(|it| it.wait()), [Ok(()), Ok(())]);
    net.start(agent("c").bind(b.addr().to_string())).unwrap();
    assert_eq!(status(&a, "b"), Some(Status::Left));
    assert_eq!(b.shutdown().wait(), Ok(()));
}

fn a_snapshot_finds_the_cluster_after_a_restart(net: &Net) {
    let folder = Folder::new();
    let path = folder.write("snapshot", "");
    let a = net.start(agent("a")).unwrap();
    for join in [Some(a.addr().to_string()), None] {
        let b = net.start(agent("b").snapshot(&path).join(join)).unwrap();
        b.joined(PATIENCE).wait().unwrap();
        b.shutdown().wait().unwrap();
    }
}

fn settings_change_limits_and_switches(net: &Net) {
    let [a, b] = net.pair(|builder| {
        builder
            .setting("user_event_size_limit", 2_000)
            .setting("Query_Response_Size_Limit", "9000")
            .setting("gossip.probe_interval", "1.5s")
            .setting("push_pull_interval", "-1s")
            .setting("disable_runs", true)
            .setting("disable_coordinates", true)
    });
    a.event("large", [0; 1_500]).wait().unwrap();
    b.on_query("large", |_| [0; 8_000]).unwrap();
    let answers = a.query(Question::new("large").timeout(secs(20))).wait();
    assert_eq!(answers.unwrap().wait().unwrap().payload.len(), 8_000);
    let result = a.run(Run::new("large").to(["b"])).wait().unwrap().wait();
    assert_ne!(result.unwrap().status, RunStatus::Ok);
    assert_eq!(a.round_trip("a"), None);
}

fn invalid_settings_are_explained(net: &Net) {
    for (name, value, wanted) in [
        ("rpc_addr", "off", "The settings are: "),
        ("probe_interval", "5", "such as \"500ms\""),
        (
            "probe_interval",
            "100ms",
            "must be below the probe interval",
        ),
        ("push_pull_interval", "0s", "\"-1s\" for off"),
        ("probe_interval", "0s", "above zero"),
        ("reconnect_timeout", "-1s", "above zero"),
        ("retry_interval", "10ms", "at least \"1s\""),
        ("suspicion_mult", "65", "from 1 to 64"),
        ("query_size_limit", "-1", "from 1 to"),
        ("disable_runs", "yes", "true or false"),
    ] {
        let error = net.start(agent("a").setting(name, value)).unwrap_err();
        assert!(
            matches!(&error, Error::Start(text) if text.contains(wanted)),
            "{error}"
        );
    }
}

fn an_advertised_address_without_a_port_gets_the_chosen_one(net: &Net) {
    let [a, b] = net.pair(|builder| builder.advertise("127.0.0.1"));
    assert_ne!(a.addr(), b.addr());
    b.shutdown().wait().unwrap();

    let fixed = agent("c").bind(b.addr().to_string()).advertise("127.0.0.1");
    let (c, warnings) = with_warnings(net, fixed);
    assert_eq!(c.addr().port(), 7946);
    net.wait_until(|| warnings().contains(&format!("listening on port {}", b.addr().port())));
}

fn whatever_is_too_long_is_logged(net: &Net) {
    let (a, warnings) = with_warnings(net, agent("a"));
    a.on_query("load", |_| [0; 2_000]).unwrap();
    drop((
        a.query("load"),
        a.event("deploy", [0; 600]),
        a.set_tag("role", [b'x'; 600]),
    ));
    for wanted in [
        "query 'load': response exceeds",
        "event 'deploy'",
        "tag 'role'",
    ] {
        net.wait_until(|| warnings().contains(wanted));
    }
}

/// Only for real agents, because it prepares a file.
#[test]
fn a_program_gets_the_events_that_members_remember_and_learns_of_the_rest() {
    let a = agent("a").start().expect("starts");
    let total = 9_000;
    for number in 1..=total {
        a.event("load", format!("{number:<400}"))
            .wait()
            .expect("is sent");
    }
    let folder = Folder::new();
    let snapshot = folder.write("snapshot", "alive: b 127.0.0.1:1\nevent-clock: 1\n");
    let b = agent("b")
        .snapshot(snapshot)
        .replay()
        .start()
        .expect("starts");
    let mut events = b.events();
    b.join([a.addr().to_string()]).wait().expect("a answers");
    // The first event is in the snapshot. A few after it may still come by gossip.
    let (mut numbers, mut missed) = (Vec::<u64>::new(), 0);
    while 1 + numbers.len() as u64 + missed < total {
        match events.wait_for(PATIENCE).expect("more events") {
            Event::User(event) => numbers.push(event.text().trim().parse().expect("a number")),
            Event::Missed(it) => missed += it.count,
            Event::Lost(count) => panic!("the feed has dropped {count} events"),
            _ => {}
        }
    }
    // The feed holds fewer events than this.
    let remembered = (4 << 20) / (404 + 128);
    let runs = numbers.chunk_by(|one, next| one + 1 == *next);
    let runs = Vec::from_iter(runs.map(|run| run[0]..=run[run.len() - 1]));
    assert!(
        numbers.ends_with(&Vec::from_iter(total + 1 - remembered..=total)),
        "{runs:?}"
    );
    assert_eq!(1 + numbers.len() as u64 + missed, total);
    assert!(missed > 1_000, "{missed}");
}
