//! The queue of event handlers, and its limits.

use std::io;
use std::io::Write as _;
use std::time::Duration;

use mio::{Poll, Token};
use villein_core::{LamportTime, Tags, Time, UserEvent};

use super::invocation::Invocation;
use super::pipes::{OutputPipe, Tail};
use super::process::Ended;
use super::running::ScriptSettings;
use super::*;
use crate::limits::{
    EVENTS_WAITING_BYTES_MAX, EVENTS_WAITING_MAX, OUTPUTS_LEFT_OPEN_MAX, USER_EVENTS_WAITING_MAX,
};

fn user(name: &str, payload: usize) -> Event {
    let payload = vec![b'\n'; payload].into();
    Event::User(UserEvent {
        ltime: LamportTime(1),
        name: name.as_bytes().into(),
        payload,
        coalesce: false,
    })
}

fn make() -> (Handlers, Logger, Vec<EventScript>) {
    let poll = Poll::new().expect("a poll");
    let waker = Arc::new(Waker::new(poll.registry(), Token(0)).expect("a waker"));
    let logger = Logger::new(Box::new(io::sink()), Level::Err);
    (
        Handlers::new(waker, Succession::default()),
        logger,
        EventScript::parse("user:a=x").expect("reads"),
    )
}

fn next(index: usize, line: &str) -> NextScript {
    NextScript {
        index,
        kind: EventKind::User,
        line: line.to_owned(),
    }
}

fn start_script(handlers: &mut Handlers, next: &NextScript, poll: &Poll) {
    let settings = ScriptSettings {
        node: &"n1".into(),
        tags: &Tags::new(),
        limit: None,
        response_bytes: 0,
    };
    handlers
        .start(
            next,
            &settings,
            poll.registry(),
            Time::ZERO,
            &mut Logger::new(Box::new(io::sink()), Level::Err),
        )
        .expect("starts");
}

fn lines(logger: &Logger, part: &str) -> usize {
    logger
        .since(0)
        .filter(|line| line.text.contains(part))
        .count()
}

#[test]
fn an_event_without_a_handler_takes_no_place() {
    let (mut handlers, mut logger, scripts) = make();
    handlers.add(&user("b", 0), &scripts, &mut logger);
    assert!(handlers.waiting.is_empty());
    handlers.add(&user("a", 0), &scripts, &mut logger);
    handlers.add(&user("b", 0), &scripts, &mut logger);
    assert_eq!(handlers.waiting.len(), 1);
}

#[test]
fn a_filter_that_differs_in_case_is_named() {
    let (mut handlers, mut logger, scripts) = make();
    handlers.add(&user("A", 0), &scripts, &mut logger);
    handlers.add(&user("b", 0), &scripts, &mut logger);
    let near = "[WARN] agent: No handler for user-event: A: the filter 'user:a' differs in case";
    assert_eq!(
        (
            lines(&logger, near),
            lines(&logger, "[DEBUG] agent: No handler for user-event: b")
        ),
        (1, 1)
    );
}

#[test]
fn beyond_the_bound_the_newest_events_are_dropped_and_that_is_said() {
    let (mut handlers, mut logger, scripts) = make();
    for _ in 0..USER_EVENTS_WAITING_MAX {
        handlers.add(&user("a", 0), &scripts, &mut logger);
    }
    assert_eq!(
        (handlers.waiting.len(), lines(&logger, "lag behind")),
        (USER_EVENTS_WAITING_MAX, 0)
    );
    for _ in 0..3 {
        handlers.add(&user("a", 0), &scripts, &mut logger);
    }
    assert_eq!(
        (
            handlers.waiting.len(),
            lines(&logger, "lag behind: 32768 events wait")
        ),
        (USER_EVENTS_WAITING_MAX, 1)
    );
    assert_eq!(
        handlers.next_script(&scripts, NonZeroUsize::MIN, |_| false, &mut logger),
        Some(next(0, "x"))
    );
    assert_eq!(lines(&logger, "agent: 3 events were dropped"), 1);
    // While the rate limit forbids the log line, the count is kept.
    let mut said = 0;
    for round in 1..=100 {
        handlers.unlogged_drops += round;
        let before = lines(&logger, "events were dropped");
        handlers.log_dropped(&mut logger);
        let is_said = lines(&logger, "events were dropped") > before;
        assert_eq!(is_said, handlers.unlogged_drops == 0, "{round}");
        said += usize::from(is_said);
    }
    assert!((9..=11).contains(&said), "{said}");
}

#[test]
fn as_many_events_run_as_are_allowed_and_the_next_begins_when_one_is_done() {
    let (mut handlers, mut logger, mut scripts) = make();
    scripts.extend(EventScript::parse("user:a=y").expect("reads"));
    let poll = Poll::new().expect("a poll");
    let two = NonZeroUsize::new(2).expect("is not zero");
    for _ in 0..3 {
        handlers.add(&user("a", 0), &scripts, &mut logger);
    }
    // This line starts no shell and fails at once. The result does not matter here.
    let start = |handlers: &mut Handlers, at| {
        start_script(handlers, &next(at, "argv:/nonexistent"), &poll);
    };
    for at in [0, 1] {
        assert_eq!(
            handlers.next_script(&scripts, two, |_| false, &mut logger),
            Some(next(at, "x"))
        );
        start(&mut handlers, at);
    }
    assert_eq!(
        (
            handlers.next_script(&scripts, two, |_| false, &mut logger),
            handlers.waiting.len()
        ),
        (None, 1)
    );
    // The first script of the second event has ended. Its second script runs before the queued
    // event.
    handlers.active[1].script = None;
    assert_eq!(
        handlers.next_script(&scripts, two, |_| false, &mut logger),
        Some(next(1, "y"))
    );
    start(&mut handlers, 1);
    assert_eq!(
        handlers.next_script(&scripts, two, |_| false, &mut logger),
        None
    );
    handlers.active[0].script = None;
    handlers.active[0].lines.clear();
    assert_eq!(
        handlers.next_script(&scripts, two, |_| false, &mut logger),
        Some(next(1, "x"))
    );
    assert_eq!((handlers.active.len(), handlers.waiting.len()), (2, 0));
}

#[test]
fn no_configuration_handles_more_events_at_the_same_time_than_there_may_be() {
    let _files = villein_testing::lock_many_files();
    let mut ended = Poll::new().expect("a poll");
    let waker = Waker::new(ended.registry(), Token(0)).expect("a waker");
    let mut handlers = Handlers::new(Arc::new(waker), Succession::default());
    let mut logger = Logger::new(Box::new(io::sink()), Level::Err);
    let scripts = EventScript::parse("user:a=argv:/nonexistent").expect("reads");
    let poll = Poll::new().expect("a poll");
    for _ in 0..=HANDLER_CONCURRENCY_MAX {
        handlers.add(&user("a", 0), &scripts, &mut logger);
    }
    while let Some(line) = handlers.next_script(&scripts, NonZeroUsize::MAX, |_| false, &mut logger)
    {
        start_script(&mut handlers, &line, &poll);
        // A script holds three more files until its thread has tried to start the process.
        villein_testing::wait_for_events(&mut ended, &mut mio::Events::with_capacity(1));
    }
    assert_eq!(
        (handlers.active.len(), handlers.waiting.len()),
        (HANDLER_CONCURRENCY_MAX, 1)
    );
}

#[test]
fn outputs_that_are_left_open_are_bounded_and_the_oldest_is_passed_on() {
    let _files = villein_testing::lock_many_files();
    let (mut handlers, mut logger, _) = make();
    let poll = Poll::new().expect("a poll");
    let mut writers = Vec::new();
    let mut leave = |handlers: &mut Handlers, logger: &mut Logger| {
        let (reader, writer) = crate::sys::process::pipe_from_child().expect("a pipe");
        let output =
            OutputPipe::new(writers.len() as u64, reader, poll.registry()).expect("registers");
        writers.push(writer);
        let ended = Ended {
            took: Duration::ZERO,
            problem: None,
            hint: None,
            output: Tail::new(0),
            code: Some(0),
            is_timeout: false,
            errors: None,
            left_open: Vec::new(),
        };
        let cause = Invocation {
            line: "x".to_owned(),
            kind: EventKind::User,
            name: String::new(),
            query: None,
            is_late: false,
        };
        handlers.leave_open(output, &cause, &ended);
        handlers.limit_left_open(poll.registry(), logger);
    };
    for _ in 0..OUTPUTS_LEFT_OPEN_MAX {
        leave(&mut handlers, &mut logger);
    }
    leave(&mut handlers, &mut logger);
    assert_eq!(handlers.left_open.len(), OUTPUTS_LEFT_OPEN_MAX);
    if cfg!(unix) {
        let written = writers[0].write_all(&vec![0; 1 << 20]);
        written.expect("the oldest output is still read");
    }
    let is_open = |handlers: &mut Handlers, pipe| {
        handlers.on_ready(pipe);
        handlers.deadline(Time::ZERO).is_some()
    };
    assert_eq!(
        [0, 1].map(|pipe| is_open(&mut handlers, pipe)),
        [false, true],
        "the first is gone"
    );
}

#[test]
fn events_that_wait_are_bounded_in_bytes_too() {
    let (mut handlers, mut logger, scripts) = make();
    handlers.add(
        &user("a", EVENTS_WAITING_BYTES_MAX - 1),
        &scripts,
        &mut logger,
    );
    handlers.add(&user("a", 0), &scripts, &mut logger);
    assert_eq!((handlers.waiting.len(), handlers.unlogged_drops), (1, 1));
}

fn occurrence(kind: EventKind) -> HandlerEvent {
    let event = HandlerEvent::of(&user("a", 0)).expect("it can have a handler");
    HandlerEvent { kind, ..event }
}

const FAILED: EventKind = EventKind::Members(villein_core::MemberEventKind::Failed);

#[test]
fn member_events_and_queries_overtake_only_a_long_queue() {
    let most = EVENTS_WAITING_MAX;
    for kind in [FAILED, EventKind::Query] {
        for (users, wanted) in [(most - 1, [most - 1, most]), (most, [0, 1])] {
            let mut queue = Queue::default();
            for kind in std::iter::repeat_n(EventKind::User, users).chain([kind; 2]) {
                assert!(queue.push(occurrence(kind)).is_empty());
            }
            assert_eq!(Vec::from_iter(queue.others().map(|(at, _)| at)), wanted);
        }
    }
}

#[test]
fn a_member_event_takes_the_place_of_a_query_in_a_full_queue() {
    let mut queue = Queue::default();
    let mut push = |kind| Vec::from_iter(queue.push(occurrence(kind)).iter().map(|it| it.kind));
    assert!((0..EVENTS_WAITING_MAX).all(|_| push(EventKind::Query).is_empty()));
    assert_eq!(push(EventKind::User), []);
    assert_eq!(push(EventKind::Query), [EventKind::Query]);
    assert!((0..EVENTS_WAITING_MAX).all(|_| push(FAILED) == [EventKind::Query]));
    assert_eq!(push(FAILED), [FAILED]);
}

#[test]
fn a_hurried_event_overtakes_all_but_those_about_its_members() {
    let event = |kind, input: &str| HandlerEvent {
        input: input.as_bytes().into(),
        ..occurrence(kind)
    };
    let mut queue = Queue::default();
    queue.push(event(EventKind::User, "me\t\n"));
    for input in ["db\t\n", "web\t\n", "me\t\nweb\t\n"] {
        queue.push(event(FAILED, input));
    }
    queue.hurry(&event(FAILED, "me\t\nweb\t\n"));
    let inputs = Vec::from_iter(queue.iter().map(|it| String::from_utf8_lossy(&it.input)));
    assert_eq!(inputs, ["web\t\n", "me\t\nweb\t\n", "me\t\n", "db\t\n"]);
}

#[test]
fn a_missed_event_waits_for_the_answer_of_the_core() {
    for may_start in [true, false] {
        let (mut handlers, mut logger, scripts) = make();
        handlers.add(&user("a", 0), &scripts, &mut logger);
        let one = NonZeroUsize::MIN;
        assert_eq!(
            handlers.next_script(&scripts, one, |_| true, &mut logger),
            None
        );
        let [Report::EventReady(id)] = handlers.take_requests()[..] else {
            panic!("the core is asked once");
        };
        // The core has decided, but its answer has not arrived.
        assert_eq!(
            handlers.next_script(&scripts, one, |_| false, &mut logger),
            None
        );
        handlers.on_attempt(id, may_start);
        assert!(handlers.take_answered());
        assert_eq!(
            handlers.next_script(&scripts, one, |_| false, &mut logger),
            may_start.then(|| next(0, "x"))
        );
    }
}
