//! The faults and the clock of the simulated cluster.

use std::assert_matches;
use std::time::Duration;

use tokio::time::sleep;
use villein::testing::Cluster;
use villein::{Agent, Contact, Error, Event, Query, Question, Run, Status};

use crate::{drain, secs, status};

fn three(seed: u64) -> (Cluster, [Agent; 3]) {
    let cluster = Cluster::new(seed);
    let start = |name| cluster.start(Agent::builder(name).join(["a"])).unwrap();
    let agents = ["a", "b", "c"].map(start);
    cluster.run_for(secs(5));
    (cluster, agents)
}

fn ask(agent: &Agent, member: &str, name: &str) -> Option<String> {
    let answer = agent
        .query(Question::new(name).to([member]))
        .wait()
        .unwrap()
        .wait();
    answer.map(|it| it.text().into())
}

fn every_fault(seed: u64) -> String {
    let (cluster, [_a, b, _c]) = three(seed);
    let steps: [&dyn Fn(); 11] = [
        &|| cluster.delay(secs(1) / 200, secs(1) / 20),
        &|| cluster.loss(0.07),
        &|| cluster.cut(&["a", "b"], &["c"]),
        &|| cluster.heal(),
        &|| cluster.cut_one_way(&["a"], &["b", "c"]),
        &|| cluster.heal(),
        &|| cluster.pause("b"),
        &|| cluster.resume("b"),
        &|| drop(b.set_tag("role", "db")),
        &|| cluster.crash("c"),
        &|| b.stop(),
    ];
    for step in steps {
        step();
        cluster.run_for(secs(40));
    }
    let _c = cluster.start(Agent::builder("c").join(["a"])).unwrap();
    cluster.run_for(secs(5));
    cluster.timeline()
}

/// The snapshot compares processes, build profiles and systems.
#[test]
fn a_seed_determines_the_timeline() {
    insta::assert_snapshot!(every_fault(1));
    assert_ne!(every_fault(1), every_fault(2));
}

#[test]
fn a_program_learns_that_it_was_cut_off_and_declared_failed() {
    let faults: [[fn(&Cluster); 2]; 2] = [
        [|it| it.cut(&["a", "b"], &["c"]), Cluster::heal],
        [|it| it.pause("c"), |it| it.resume("c")],
    ];
    for [begin, end] in faults {
        let (cluster, agents) = three(1);
        let mut feeds = agents.each_ref().map(Agent::events);
        begin(&cluster);
        cluster.run_for(secs(60));
        end(&cluster);
        cluster.run_for(secs(60));
        let [a, b, c] = feeds.each_mut().map(|feed| {
            let about_itself = drain(feed).into_iter().filter_map(|event| match event {
                Event::Contact(contact) => Some(Some(contact)),
                Event::DeclaredFailed => Some(None),
                _ => None,
            });
            Vec::from_iter(about_itself)
        });
        assert_eq!((a, b), (vec![], vec![]));
        let contacts = Vec::from_iter(c.iter().flatten());
        assert_eq!(contacts, [&Contact::CutOff, &Contact::Connected]);
        assert_eq!(c.iter().filter(|it| it.is_none()).count(), 1);
    }
}

#[test]
fn a_one_way_cut_blocks_one_direction() {
    let (cluster, [a, b, _c]) = three(1);
    let mut feeds = [&a, &b].map(Agent::events);
    cluster.cut_one_way(&["a"], &["b", "c"]);
    drop((a.event("from a", ""), b.event("from b", "")));
    cluster.run_for(secs(1));
    let count = |feed| {
        drain(feed)
            .iter()
            .filter(|it| matches!(it, Event::User(_)))
            .count()
    };
    assert_eq!(feeds.each_mut().map(count), [2, 1]);
}

#[test]
fn packets_are_delayed_and_lost() {
    let (cluster, [a, b, _c]) = three(1);
    b.on_query("ping", |_| "pong").unwrap();
    cluster.delay(secs(1) / 20, secs(1) / 20);
    assert!(ask(&a, "b", "ping").is_some());
    assert_eq!(cluster.elapsed(), secs(5) + secs(1) / 10);
    cluster.loss(1.0);
    assert_eq!(ask(&a, "b", "ping"), None);
}

#[test]
fn connections_survive_loss_and_a_short_cut() {
    for seed in 0..10 {
        let (cluster, [a, b, _c]) = three(seed);
        cluster.cut(&["a"], &["b"]);
        let join = a.join(["b"]);
        cluster.run_for(secs(1));
        cluster.heal();
        assert_eq!(join.wait(), Ok(1));

        cluster.loss(0.2);
        cluster.delay(Duration::ZERO, secs(1) / 10);
        b.on_query("echo", |query| query.payload.repeat(2)).unwrap();
        let run = Run::new("echo").to(["b"]).payload([7; 20_000]);
        assert_eq!(
            a.run(run).wait().unwrap().wait().unwrap().stdout.len(),
            40_000
        );
    }
}

#[test]
fn a_paused_agent_can_be_read_and_catches_up() {
    let (cluster, [a, b, _c]) = three(1);
    cluster.pause("b");
    let tagged = b.set_tag("role", "db");
    cluster.run_for(secs(60));
    assert_eq!(
        [status(&a, "b"), status(&b, "a")],
        [Status::Failed, Status::Alive].map(Some)
    );
    assert!(b.members()[1].tags.is_empty());
    cluster.resume("b");
    tagged.wait().unwrap();
    cluster.run_for(secs(5));
    assert!(a.members()[1].is_alive() && a.members()[1].tags["role"] == "db");
}

#[test]
fn a_query_that_has_waited_in_a_pause_is_answered() {
    let (cluster, [a, b, _c]) = three(1);
    b.on_query("load", |_| "low").unwrap();
    cluster.pause("b");
    cluster.run_for(secs(3));
    let question = Question::new("load").to(["b"]).timeout(secs(1));
    let mut answers = a.query(question).wait().unwrap();
    cluster.run_for(secs(1) / 2);
    cluster.resume("b");
    assert!(answers.wait().is_some());
}

#[test]
fn an_event_at_the_start_waits_for_the_join() {
    let (cluster, [a, _b, _c]) = three(1);
    // A new member's first Lamport times are then too old for the others.
    for number in 0..600 {
        a.event("earlier", number.to_string()).wait().unwrap();
    }
    cluster.run_for(secs(20));
    let mut events = a.events();
    let d = cluster.start(Agent::builder("d").join(["a"])).unwrap();
    d.event("booted", "").wait().unwrap();
    assert_eq!(d.members().len(), 4);
    let is_booted = |event: &Event| matches!(event, Event::User(it) if it.name == "booted");
    assert!(std::iter::from_fn(|| events.wait_for(secs(1))).any(|it| is_booted(&it)));
}

#[test]
fn a_crash_or_restart_ends_the_old_agent() {
    let (cluster, [a, b, c]) = three(1);
    let events = b.events();
    cluster.crash("b");
    assert_eq!(events.into_iter().count(), 3);
    assert!(cluster.start(Agent::builder("c").key("nonsense!")).is_err());
    assert_eq!(c.members().len(), 3);
    let new = cluster.start(Agent::builder("c").join(["a"])).unwrap();
    assert_eq!(new.addr(), c.addr());
    for old in [b, c] {
        assert_eq!(old.event("late", "").wait(), Err(Error::Ended));
    }
    cluster.run_for(secs(10));
    assert_eq!(
        [status(&a, "b"), status(&a, "c")],
        [Status::Failed, Status::Alive].map(Some)
    );
}

#[test]
fn a_drop_leaves_without_advancing_the_clock() {
    let (cluster, [a, b, _c]) = three(1);
    drop(b);
    assert_eq!(cluster.elapsed(), secs(5));
    cluster.run_for(secs(5));
    assert_eq!(status(&a, "b"), Some(Status::Left));
}

#[test]
fn events_beyond_the_memory_of_the_cluster_are_reported_as_missed() {
    let (cluster, [a, _b, c]) = three(1);
    let mut events = c.events();
    cluster.cut(&["a", "b"], &["c"]);
    cluster.run_for(secs(60));
    (0..600).for_each(|it| a.event("e", it.to_string()).wait().unwrap());
    cluster.run_for(secs(900));
    cluster.heal();
    cluster.run_for(secs(60));
    let events = drain(&mut events);
    let received = events
        .iter()
        .filter(|it| matches!(it, Event::User(_)))
        .count();
    assert!(events.iter().any(|it| matches!(it, Event::Missed(_))));
    assert_eq!(received as u64 + c.stats().missed_events, 600);
}

#[test]
fn a_burst_of_requests_is_refused_and_counted() {
    let (_, [a, _b, _c]) = three(1);
    let mut burst = Vec::from_iter((0..1_025).map(|_| a.event("e", "")));
    assert_eq!(burst.pop().unwrap().wait(), Err(Error::Busy));
    assert_eq!(a.stats().refused_requests, 1);
}

#[test]
fn hosts_have_the_addresses_of_their_builders() {
    let cluster = Cluster::new(1);
    let builders = [
        Agent::builder("a").bind("10.0.0.2"),
        Agent::builder("b").bind("0.0.0.0:9000"),
        Agent::builder("c").bind("localhost:0"),
        Agent::builder("d").advertise("192.0.2.1:30000"),
    ];
    let agents = builders.map(|it| cluster.start(it).unwrap());
    let addrs = agents.each_ref().map(|it| it.addr().to_string());
    assert_eq!(
        addrs,
        [
            "10.0.0.2:7946",
            "10.0.0.3:9000",
            "127.0.0.1:49152",
            "192.0.2.1:30000"
        ]
    );
    assert_eq!(agents[0].join(["b:9000", "C", "d"]).wait(), Ok(3));
    let error = agents[0].join(["b", "e"]).wait().unwrap_err().to_string();
    assert!(
        error.contains("refused") && error.contains("e: no such host"),
        "{error}"
    );
    cluster.run_for(secs(60));
    assert!(!cluster.timeline().contains("failed"));
}

#[test]
#[cfg(feature = "record")]
fn a_recording_is_refused() {
    let started = Cluster::new(1).start(Agent::builder("a").record("recording"));
    assert_matches!(started, Err(Error::Start(text)) if text.contains("cannot record"));
}

#[test]
#[should_panic(expected = r#"unknown host "d": the cluster has ["a", "b", "c"]"#)]
fn an_unknown_host_is_a_panic() {
    three(1).0.cut(&["a"], &["d"]);
}

#[test]
#[should_panic(expected = "nothing in one hour of simulated time")]
fn an_endless_wait_is_a_panic() {
    let (_, [a, _b, _c]) = three(1);
    a.events().into_iter().for_each(drop);
}

#[test]
#[should_panic(expected = "a second thread waits")]
fn a_wait_in_another_thread_is_a_panic() {
    let (_, [a, _b, _c]) = three(1);
    let thread = std::thread::spawn(move || a.leave().wait());
    std::panic::resume_unwind(thread.join().unwrap_err());
}

#[tokio::test(start_paused = true)]
async fn the_cluster_follows_the_clock_of_the_runtime() {
    let (cluster, origin) = (Cluster::new(1), tokio::time::Instant::now());
    tokio::spawn(cluster.clone().drive(sleep));
    let a = cluster.start(Agent::builder("a")).unwrap();
    for (pause, slack) in [(0, 2), (1_003, 10), (400_007, 100)] {
        sleep(Duration::from_millis(pause)).await;
        let began = tokio::time::Instant::now();
        a.joined(secs(60)).await.unwrap_err();
        let waited = began.elapsed().as_millis();
        assert!((60_000..=60_000 + slack).contains(&waited), "{waited}");
        assert!(cluster.elapsed().abs_diff(origin.elapsed()).as_millis() <= 1);
    }
}

async fn panic_in_a_handler() -> (Cluster, Agent) {
    let (cluster, [a, b, _c]) = three(1);
    tokio::spawn(cluster.clone().drive(sleep));
    b.on_query("x", |_: &Query| -> String { panic!("a bug") })
        .unwrap();
    a.query("x");
    sleep(secs(1)).await;
    (cluster, a)
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "after a panic: a bug")]
async fn a_panic_in_a_handler_fails_the_next_read() {
    let (_cluster, a) = panic_in_a_handler().await;
    unreachable!("{:?}", a.members());
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "after a panic: a bug")]
async fn a_panic_in_a_handler_fails_the_next_request() {
    let (_cluster, a) = panic_in_a_handler().await;
    unreachable!("{:?}", a.event("e", "").await);
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "after a panic: a bug")]
async fn a_panic_in_a_handler_fails_a_test_without_further_calls() {
    let (_cluster, a) = panic_in_a_handler().await;
    tokio::spawn(async move { (sleep(secs(60)).await, a) });
}

#[test]
#[should_panic(expected = "the simulated time cannot advance")]
fn an_endless_loop_in_a_handler_is_a_panic() {
    let (cluster, [a, _b, _c]) = three(1);
    let weak = a.downgrade();
    let retry = move |_: &Query| {
        while weak
            .upgrade()
            .unwrap()
            .query(Question::new("x").payload([0; 2_000]))
            .wait()
            .is_err()
        {}
        ""
    };
    a.on_query("retry", retry).unwrap();
    a.query("retry");
    cluster.run_for(secs(1));
}

#[test]
fn a_read_between_requests_does_not_change_the_run() {
    let [with, without] = [true, false].map(|reads| {
        let (cluster, [a, b, c]) = three(1);
        let mut events = b.events();
        c.event("first", "");
        reads.then(|| a.members());
        a.event("second", "");
        cluster.run_for(secs(1));
        format!("{:?}", drain(&mut events))
    });
    assert_eq!(with, without);
}

#[test]
fn joined_succeeds_if_its_last_attempt_does() {
    let cluster = Cluster::new(1);
    let b = cluster.start(Agent::builder("b").join(["a"])).unwrap();
    cluster.run_for(secs(21));
    let _a = cluster.start(Agent::builder("a")).unwrap();
    assert_eq!(b.joined(Duration::ZERO).wait(), Ok(()));
}
