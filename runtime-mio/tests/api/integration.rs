//! What a service needs around its agent: early events, panics, typed errors, `serde` and `tracing`.

use std::collections::HashSet;
use std::fmt::Debug;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use villein::testing::Cluster;
use villein::{
    Builder, Error, Event, JoinErrorKind, Member, Profile, Query, Question, Status, new_key,
};
use villein_testing::KEY;

use crate::{Net, agent, drain, secs};

crate::on_both_drivers! {
    replayed_events_wait_for_the_first_feed,
    a_backlog_that_overflows_reports_its_loss,
    without_replay_a_feed_begins_at_its_call,
    a_query_to_nobody_ends_at_once,
    a_failed_join_has_a_kind,
    tags_change_together_and_keep_their_bytes,
    clones_of_a_builder_share_their_log,
    members_and_events_are_serialized,
    log_lines_go_to_tracing,
}

fn names(events: Vec<Event>) -> Vec<String> {
    let name = |event| match event {
        Event::User(event) => Some(event.name),
        _ => None,
    };
    events.into_iter().filter_map(name).collect()
}

fn replayed_events_wait_for_the_first_feed(net: &Net) {
    let a = net.start(agent("a")).unwrap();
    a.event("pause", "3").wait().unwrap();
    let b = agent("b").join([a.addr()]).replay();
    let b = net.start(b).unwrap();
    b.on_query("load", |_| "1").unwrap();
    b.joined(secs(10)).wait().unwrap();
    b.event("own", "").wait().unwrap();
    net.wait_until(|| b.round_trip("a").is_some());
    let (mut first, mut received) = (b.events(), Vec::new());
    net.wait_until(|| {
        received.extend(names(drain(&mut first)));
        received.len() >= 2
    });
    assert_eq!(received, ["pause", "own"]);
    assert!(names(drain(&mut b.events())).is_empty());
}

fn a_backlog_that_overflows_reports_its_loss(net: &Net) {
    let a = agent("a").replay().setting("user_event_size_limit", 4_096);
    let a = net.start(a).unwrap();
    for _ in 0..10_000 {
        a.event("e", [0; 2_000]).wait().unwrap();
    }
    assert_eq!(a.stats().lost_events, 0, "nobody may ever ask for them");
    let (mut events, mut read, mut lost) = (a.events(), 0, 0);
    net.wait_until(|| {
        for event in drain(&mut events) {
            match event {
                Event::User(_) => read += 1,
                Event::Lost(count) => lost += count,
                _ => {}
            }
        }
        read + lost == 10_000
    });
    assert!(lost > 0 && a.stats().lost_events == lost, "{lost}");
}

fn without_replay_a_feed_begins_at_its_call(net: &Net) {
    let a = net.start(agent("a")).unwrap();
    a.event("before", "").wait().unwrap();
    let mut events = a.events();
    a.event("after", "").wait().unwrap();
    a.members();
    assert_eq!(names(drain(&mut events)), ["after"]);
}

fn with_log(net: &Net, builder: Builder) -> (villein::Agent, impl Fn() -> String) {
    let text = Arc::new(Mutex::new(String::new()));
    let written = Arc::clone(&text);
    let builder = builder.log(move |_, line| written.lock().unwrap().push_str(line));
    let read = move || text.lock().unwrap().clone();
    (net.start(builder).unwrap(), read)
}

// A simulated cluster fails the test instead: see `a_panic_in_a_handler_fails_the_next_read`.
#[test]
fn a_real_agent_logs_a_panic_and_answers_the_next_query() {
    let (a, log) = with_log(&Net::Real, agent("a"));
    let answer = |query: &Query| {
        assert!(query.payload.is_empty(), "a bug");
        "ok"
    };
    a.on_query("kick", answer).unwrap();
    a.query(Question::new("kick").payload("x")).wait().unwrap();
    let answer = a.query("kick").wait().unwrap().wait();
    assert_eq!(answer.unwrap().text(), "ok");
    Net::Real.wait_until(|| log().contains("The function for query 'kick' panicked: a bug"));
}

#[test]
fn a_real_agent_keeps_logging_after_a_panic() {
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    let log = move |_, _: &str| assert!(counted.fetch_add(1, Ordering::SeqCst) > 0, "a bug");
    let a = agent("a").log(log).start().unwrap();
    Net::Real.wait_until(|| calls.load(Ordering::SeqCst) > 0);
    let before = calls.load(Ordering::SeqCst);
    a.event("too long", [0; 600]).wait().unwrap_err();
    Net::Real.wait_until(|| calls.load(Ordering::SeqCst) > before);
}

#[test]
fn a_fake_channel_can_follow_the_cuts() {
    let cluster = Cluster::new(1);
    let _agents = ["a", "b"].map(|name| cluster.start(agent(name)).unwrap());
    cluster.cut_one_way(&["a"], &["b"]);
    assert!(!cluster.can_reach("a", "b") && cluster.can_reach("b", "a"));
    cluster.heal();
    assert!(cluster.can_reach("a", "b"));
}

fn a_query_to_nobody_ends_at_once(net: &Net) {
    let a = net.start(agent("a")).unwrap();
    let nobody = Question::new("load").to([""; 0]).timeout(secs(3_600));
    assert!(a.query(nobody).wait().unwrap().is_over());
}

fn a_failed_join_has_a_kind(net: &Net) {
    // Windows reports a refused connection after 2 s, and the profile `local` waits for only 1 s.
    let base = agent("x").profile(Profile::Lan);
    let a = net.start(base.clone().name("a").key(KEY)).unwrap();
    let (member, nobody) = (a.addr().to_string(), "127.0.0.1:1".to_owned());
    let kind_of = |error: Error| match error {
        Error::Join(error) => error.kind(),
        other => panic!("{other}"),
    };
    let kind = |builder: Builder, addrs: &[&String]| {
        let b = net.start(builder.join(addrs).crash_on_drop()).unwrap();
        kind_of(b.joined(Duration::ZERO).wait().unwrap_err())
    };
    assert_eq!(kind(base.clone(), &[]), JoinErrorKind::NoOtherMember);
    assert_eq!(kind(base.clone(), &[&nobody]), JoinErrorKind::Unreachable);
    assert_eq!(kind(base.clone(), &[&member]), JoinErrorKind::WrongKey);
    let other_key = base.clone().key(new_key().unwrap());
    assert_eq!(
        kind(other_key, &[&nobody, &member]),
        JoinErrorKind::WrongKey
    );
    let other_label = base.clone().key(KEY).label("other");
    assert_eq!(kind(other_label, &[&member]), JoinErrorKind::Rejected);

    let b = net.start(base.key(KEY)).unwrap();
    let malformed = b.join(["127.0.0.1:x"]).wait().unwrap_err();
    assert_eq!(kind_of(malformed), JoinErrorKind::Unresolved);
    assert_eq!(b.join([&nobody, &member]).wait(), Ok(1));
}

fn tags_change_together_and_keep_their_bytes(net: &Net) {
    let [a, b] = net.pair(|builder| builder.tag("role", "web"));
    let mut events = a.events();
    let tags = [("host", &b"new"[..]), ("id", &[0xff, 0])];
    b.set_tags(tags).wait().unwrap();
    let member = loop {
        if let Event::Updated(member) = events.wait().unwrap() {
            break member;
        }
    };
    assert_eq!(member.tag_bytes("host"), Some(&b"new"[..]));
    assert_eq!(member.tag_bytes("id"), Some(&[0xff, 0][..]));
    assert_eq!(
        (&*member.tags["role"], member.tag_bytes("x")),
        ("web", None)
    );
}

fn clones_of_a_builder_share_their_log(net: &Net) {
    let starts = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&starts);
    let base = agent("").bind(std::net::SocketAddr::from(([127, 0, 0, 1], 0)));
    let base = base.log(move |_, line| {
        counted.fetch_add(line.contains("agent starting").into(), Ordering::SeqCst);
    });
    let [a, b] = ["a", "b"].map(|name| net.start(base.clone().name(name)).unwrap());
    assert_eq!(b.join([a.addr()]).wait(), Ok(1));
    net.wait_until(|| starts.load(Ordering::SeqCst) == 2);
}

fn members_and_events_are_serialized(net: &Net) {
    let a = net.start(agent("a").tag("role", "web")).unwrap();
    let mut member = Member::new("a", a.addr());
    member.tags.insert("role".into(), "web".into());
    assert_eq!(
        HashSet::from_iter(a.members()),
        HashSet::from([member.clone()])
    );
    let event = a.events().wait().unwrap();
    assert_eq!(event, Event::Joined(member.clone()));
    let json = serde_json::to_value(&event).unwrap();
    assert_eq!(json["joined"]["status"], Status::Alive.to_string());
    assert_eq!(json["joined"]["addr"], a.addr().to_string());
    let read: Member = serde_json::from_value(json["joined"].clone()).unwrap();
    assert_eq!(read, member);
}

#[test]
fn a_profile_is_parsed() {
    assert_eq!(" WAN".parse(), Ok(Profile::Wan));
    let error = "moon".parse::<Profile>().unwrap_err().to_string();
    assert!(error.ends_with("lan, wan, local"), "{error}");
}

/// The events about the agents of one test, each as its level, its target and its fields.
static TRACED: Mutex<String> = Mutex::new(String::new());

struct Collector;

impl tracing::Subscriber for Collector {
    fn event(&self, event: &tracing::Event<'_>) {
        let metadata = event.metadata();
        let mut line = format!("{} {}", metadata.level(), metadata.target());
        event.record(&mut |field: &Field, value: &dyn Debug| {
            line += &format!(" {field}={value:?}");
        });
        if line.contains("traced") {
            TRACED.lock().unwrap().push_str(&line);
        }
    }

    fn enabled(&self, _: &tracing::Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

fn log_lines_go_to_tracing(net: &Net) {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| tracing::subscriber::set_global_default(Collector).unwrap());
    let name = format!("traced-{}", matches!(net, Net::Real));
    let _a = net.start(agent(&name)).unwrap();
    let wanted = format!("INFO villein message=agent: Serf agent starting member={name:?}");
    net.wait_until(|| TRACED.lock().unwrap().contains(&wanted));
}
