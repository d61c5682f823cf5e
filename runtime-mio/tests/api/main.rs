//! Programs that embed agents. They do not need the feature `daemon`.

#![allow(clippy::disallowed_methods, reason = "tests may wait")]

mod original;

use std::sync::mpsc::sync_channel;
use std::time::Duration;

use villein::{
    Agent, Builder, Error, Event, Feed, LogLevel, Member, Profile, Query, Question, Run, RunStatus,
    Status, new_key,
};
use villein_testing::{KEY, wait_until};

fn agent(name: &str) -> Builder {
    Agent::builder(name)
        .bind("127.0.0.1:0")
        .profile(Profile::Local)
}

/// Returns two agents of one cluster, `a` and `b`.
fn pair(change: impl Fn(Builder) -> Builder) -> [Agent; 2] {
    let a = change(agent("a")).start().expect("starts");
    let b = change(agent("b"))
        .join([a.addr().to_string()])
        .start()
        .expect("starts");
    b.joined(Duration::from_secs(10)).wait().expect("a answers");
    assert_eq!([&a, &b].map(|agent| agent.members().len()), [2, 2]);
    [a, b]
}

/// Reads a feed up to the first event that is wanted.
fn find<T>(events: &mut Feed<Event>, mut read: impl FnMut(Event) -> Option<T>) -> T {
    while let Some(event) = events.wait_for(Duration::from_secs(20)) {
        if let Some(found) = read(event) {
            return found;
        }
    }
    panic!("the event does not come");
}

fn status(agent: &Agent, name: &str) -> Option<Status> {
    agent
        .members()
        .into_iter()
        .find(|member| member.name == name)
        .map(|member| member.status)
}

#[test]
fn a_round_trip_is_estimated_once_a_member_has_been_probed() {
    let [a, _b] = pair(|builder| builder);
    wait_until(|| a.round_trip("b").is_some());
    assert!(a.round_trip("b") < Some(Duration::from_secs(1)));
    assert_eq!(a.round_trip("nobody"), None);
}

#[test]
fn a_program_sees_members_come_change_and_go() {
    let [a, b] = pair(|builder| builder.tag("role", "web"));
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
    wait_until(|| a.members()[1].tags.is_empty());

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

    let c = agent("c")
        .join([a.addr().to_string()])
        .crash_on_drop()
        .start()
        .expect("starts");
    wait_until(|| status(&a, "c") == Some(Status::Alive));
    drop(c);
    find(&mut events, |event| {
        matches!(event, Event::Failed(member) if member.name == "c").then_some(())
    });
    a.force_leave("c").wait().expect("is sent");
    assert_eq!(status(&a, "c"), Some(Status::Left));
}

#[test]
fn members_send_events_and_answer_each_others_queries() {
    let [a, b] = pair(|builder| builder.key(KEY));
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
        let answers = a
            .query(question.timeout(Duration::from_secs(1)))
            .wait()
            .expect("is asked");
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

#[test]
fn a_function_that_answers_queries_can_use_the_agent_and_does_not_keep_it_running() {
    let [a, b] = pair(|builder| builder);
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
    drop(b);
    assert!(weak.upgrade().is_none());
    assert_eq!(status(&a, "b"), Some(Status::Left));
}

#[test]
fn a_run_has_a_result_for_each_program() {
    let [a, b] = pair(|builder| builder);
    b.on_query("deploy", |query| format!("deployed {}", query.text()))
        .expect("a thread");
    let run = Run::new("deploy")
        .payload("v42")
        .timeout(Duration::from_secs(2));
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
    assert!(matches!(refused, Err(Error::TooLong(_))));
}

#[test]
fn a_run_can_exclude_members_and_wait_for_a_restart() {
    let [a, b] = pair(|builder| builder);
    b.on_query("reboot", |_| "soon").expect("a thread");
    let run = Run::new("reboot")
        .exclude(["a"])
        .wait_for_restart(Duration::from_secs(1));
    let results = a.run(run).wait().expect("it starts").into_iter();
    let results = Vec::from_iter(results.map(|it| format!("{}: {}", it.member, it.reason)));
    assert_eq!(results, ["b: it did not restart within 1s"]);
}

#[test]
fn only_a_program_with_replay_gets_the_events_before_its_join() {
    let a = agent("a").start().expect("starts");
    a.event("old", "").wait().expect("is sent");
    for (name, replay, first) in [("b", true, "old"), ("c", false, "for c")] {
        let b = agent(name);
        let b = if replay { b.replay() } else { b }.start().expect("starts");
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

#[test]
fn keys_of_all_members_are_replaced() {
    let [a, b] = pair(|builder| builder.key(KEY));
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

#[test]
fn a_program_that_reads_no_events_stays_a_member_and_learns_how_many_it_has_missed() {
    let [a, b] = pair(|builder| builder);
    let events = a.events();
    let sent = 5_000;
    (0..sent).for_each(|number: u32| a.event("e", number.to_string()).wait().expect("is sent"));
    assert_eq!(status(&b, "a"), Some(Status::Alive));
    drop((a, b));
    let (mut read, mut lost) = (0, 0);
    for event in events {
        match event {
            Event::Lost(count) => lost += count,
            _ => read += 1,
        }
    }
    assert!(
        read == 4_096 && lost + read >= u64::from(sent),
        "{read} read, {lost} lost"
    );
}

#[test]
fn mistakes_are_named() {
    let a = agent("a").start().expect("starts");
    let fails = |builder: Builder| builder.start().expect_err("does not start").to_string();
    let taken = Agent::builder("x").bind(a.addr().to_string()).start();
    assert!(
        matches!(&taken, Err(Error::AddressInUse(text)) if text.ends_with("address already in use")),
        "{:?}",
        taken.err()
    );
    assert!(fails(agent("x").key("nonsense!")).starts_with("invalid key: "));
    assert!(fails(agent("x").tag("role", "x".repeat(600))).contains("tags"));
    let bad = fails(agent("x").join(["127.0.0.1:nonsense"]));
    assert!(bad.starts_with("address to join: "), "{bad}");
    let alone = a.joined(Duration::ZERO).wait().expect_err("is alone");
    assert_eq!(alone.to_string(), "no other member has been found");
    let nobody = a
        .join(["127.0.0.1:7946"])
        .wait()
        .expect_err("nobody is there");
    assert!(
        matches!(&nobody, Error::Join(text) if text.ends_with("connection refused")),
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

#[test]
fn a_wrong_key_is_named_even_if_the_own_address_is_among_those_to_join() {
    let a = agent("a").key(KEY).start().expect("starts");
    let addrs = ["127.0.0.1".to_owned(), a.addr().to_string()];
    let b = Agent::builder("b")
        .bind("127.0.0.1")
        .join(addrs)
        .key(new_key().expect("random bytes"));
    let error = b
        .start()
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

#[test]
fn an_agent_whose_name_is_taken_ends_and_names_the_reason() {
    let [a, b] = pair(|builder| builder);
    let twin = agent("b")
        .join([a.addr().to_string()])
        .start()
        .expect("starts");
    let events = [b.events(), twin.events()].map(|events| {
        std::thread::spawn(move || {
            events
                .into_iter()
                .any(|event| matches!(event, Event::NameTaken))
        })
    });
    wait_until(|| events.iter().any(std::thread::JoinHandle::is_finished));
    drop((b, twin));
    let taken = events.map(|thread| thread.join().expect("no panic"));
    assert_eq!(taken.iter().filter(|taken| **taken).count(), 1);
}

#[test]
fn a_program_gets_the_log_line_by_line() {
    let (sender, lines) = sync_channel(1_000);
    let log = move |level, line: &str| sender.send((level, line.to_owned())).expect("is read");
    drop(agent("a").log(log).start().expect("starts"));
    let lines: Vec<_> = lines.iter().collect();
    assert_eq!(
        lines[0],
        (LogLevel::Info, "agent: Serf agent starting".to_owned())
    );
    assert_eq!(
        lines.last(),
        Some(&(LogLevel::Info, "agent: shutdown complete".to_owned()))
    );
}

#[test]
fn a_program_gets_the_events_that_members_remember_and_learns_of_the_rest() {
    let a = agent("a").start().expect("starts");
    let total = 9_000;
    for number in 1..=total {
        a.event("load", format!("{number:<400}"))
            .wait()
            .expect("is sent");
    }
    let folder = villein_testing::Folder::new();
    let snapshot = folder.write("snapshot", "event-clock: 1\n");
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
        match events
            .wait_for(Duration::from_secs(20))
            .expect("more events")
        {
            Event::User(event) => numbers.push(event.text().trim().parse().expect("a number")),
            Event::Missed(it) => missed += it.count,
            Event::Lost(count) => panic!("the feed has dropped {count} events"),
            _ => {}
        }
    }
    // The feed holds fewer events than this.
    let remembered = (4 << 20) / (404 + 128);
    assert!(numbers.ends_with(&Vec::from_iter(total + 1 - remembered..=total)));
    assert_eq!(1 + numbers.len() as u64 + missed, total);
    assert!(missed > 1_000, "{missed}");
}
