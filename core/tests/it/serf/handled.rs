//! The snapshot's record of handled user events, and the events that a restart repeats or keeps.

use villein_core::internal::snapshot::parse;
use villein_core::{EventId, Loss};

use super::history::{handled, state, write_all};
use crate::*;

/// A process with the snapshot file that it writes.
struct Host {
    single: SingleNode,
    file: String,
    writes: usize,
}

impl Host {
    /// Starts a process whose driver says when handlers start, and lets a member contact it.
    fn start(file: &str) -> Self {
        let mut config = config(0, Profile::Lan);
        config.serf.coalesce = Some(Coalesce::AGENT);
        config.serf.snapshot = Some(SnapshotConfig {
            rejoin_after_leave: true,
        });
        let saved = Saved {
            snapshot: Some(file.as_bytes().into()),
            ..Saved::default()
        };
        config.delivery.replay = true;
        config.delivery.reports_handled = true;
        let node = Node::new(config, Seed::simulated(1), Time::ZERO, saved);
        let mut single = SingleNode::running(node.expect("a valid configuration"), Time::ZERO);
        single.is_told(1, state(0, &[1, 0]));
        let (file, writes) = (file.to_owned(), 0);
        Self {
            single,
            file,
            writes,
        }
    }

    fn hear(&mut self, events: &[UserEvent]) {
        let message = |event: &UserEvent| Message::Serf(SerfMessage::Event(event.clone()));
        self.single.hear_all(events.iter().map(message));
    }

    fn start_handlers(&mut self, events: &[UserEvent]) {
        self.single.report(Report::EventsHandled(
            events.iter().map(EventId::of).collect(),
        ));
    }

    fn run(&mut self, duration: Duration) {
        self.single.live(duration, |_| true);
        for (id, record) in self.single.persists() {
            if let Persist::Snapshot { lines, replace } = record {
                self.writes += 1;
                self.file.retain(|_| !replace);
                self.file += &String::from_utf8_lossy(&lines);
            }
            self.single.persisted(id, Ok(()));
        }
    }
}

fn plain(ltime: u64, name: &str) -> UserEvent {
    UserEvent {
        ltime: LamportTime(ltime),
        name: name.as_bytes().into(),
        payload: [].into(),
        coalesce: false,
    }
}

fn coalescing(ltime: u64, name: &str) -> UserEvent {
    UserEvent {
        coalesce: true,
        ..plain(ltime, name)
    }
}

/// Returns the Lamport times of the `events` that a process with this snapshot delivers.
fn after_restart(file: &str, events: &[UserEvent]) -> Vec<u64> {
    let mut host = Host::start(file);
    host.hear(events);
    host.run(4 * SECOND);
    handled(&mut host.single)
}

/// Returns the snapshot of a process that has received `events`, and started handlers for some.
fn snapshot_after(events: &[UserEvent], started: &[UserEvent]) -> String {
    let mut host = Host::start("");
    host.hear(events);
    host.run(2 * SECOND);
    host.start_handlers(started);
    host.run(SECOND);
    host.file
}

#[test]
fn a_restart_delivers_exactly_the_events_whose_handlers_had_not_started() {
    let events = [
        plain(1, "a"),
        plain(2, "a"),
        plain(2, "b"),
        plain(3, "a"),
        plain(1, "b"),
    ];
    let file = snapshot_after(&events[..4], &[0, 1, 3].map(|it| events[it].clone()));
    assert_eq!(after_restart(&file, &events), [1, 2], "{file}");
    let compacted = parse(file.as_bytes(), true).book.compact();
    assert_eq!(
        after_restart(&String::from_utf8_lossy(&compacted), &events),
        [1, 2]
    );
}

#[test]
fn the_record_is_void_once_an_older_program_has_handled_an_event() {
    let events = [plain(1, "a"), plain(2, "a"), plain(3, "a"), plain(4, "a")];
    let file = snapshot_after(&events[1..2], &events[1..2]);
    assert!(file.contains("\nevent-clock: 2\n"), "{file}");
    assert_eq!(
        after_restart(&(file.clone() + "event-clock: 2\n"), &events),
        [1, 3, 4]
    );
    assert_eq!(after_restart(&(file + "event-clock: 3\n"), &events), [4]);
}

#[test]
fn a_file_that_is_cut_anywhere_loses_no_event() {
    let events = [plain(1, "a"), plain(2, "a"), plain(2, "b")];
    let file = snapshot_after(&events, &events[1..2]);
    for end in (0..=file.len()).step_by(7) {
        let delivered = after_restart(&file[..end], &[events[0].clone(), events[2].clone()]);
        assert_eq!(delivered, [1, 2], "{}", &file[..end]);
    }
}

#[test]
fn a_late_coalescing_event_is_still_skipped_after_a_restart() {
    let newer = [coalescing(2, "deploy")];
    let file = snapshot_after(&newer, &newer);
    assert_eq!(after_restart(&file, &[coalescing(1, "deploy")]), [0; 0]);
}

#[test]
fn a_stream_causes_four_writes_per_second_and_a_stop_completes_the_record() {
    let mut host = Host::start("");
    host.run(SECOND);
    host.writes = 0;
    let events = Vec::from_iter((1..=200).map(|ltime| plain(ltime, "a")));
    for event in events.chunks(1) {
        host.hear(event);
        host.start_handlers(event);
        host.run(10 * MILLISECOND);
    }
    assert_eq!(host.writes, 9);
    let last = [plain(201, "a")];
    host.hear(&last);
    host.start_handlers(&last);
    host.single.command(Command::Stop);
    host.run(Duration::ZERO);
    assert_eq!(
        after_restart(&host.file, &[&events[..], &last].concat()),
        [0; 0]
    );
}

#[test]
fn a_plain_event_lets_the_waiting_one_of_its_name_go_first() {
    let events = [coalescing(1, "deploy"), plain(2, "deploy")];
    assert_eq!(after_restart("", &events), [1, 2]);
    // Both wait in the log before either is delivered.
    let mut host = Host::start("");
    host.single.report(Report::PauseEvents);
    host.hear(&events);
    host.run(limits::EVENTS_PAUSE_MAX + SECOND);
    assert_eq!(handled(&mut host.single), [1, 2]);
    assert_eq!(
        after_restart("", &[plain(2, "deploy"), coalescing(1, "deploy")]),
        [2]
    );
}

/// Starts a process that has missed two events, and gets them from a member.
fn catching_up(file: &str) -> Host {
    let mut host = Host::start(file);
    host.single.is_told(1, state(2, &[1, 0]));
    assert_eq!(handled(&mut host.single), [1, 2]);
    host
}

/// Returns the snapshot of a host that has been a member, and has seen no event.
fn member_snapshot() -> String {
    snapshot_after(&[], &[])
}

fn missed(ltime: u64) -> EventId {
    EventId::of(&plain(ltime, "deploy"))
}

impl Host {
    /// Completes all writes. Returns `true` if the handlers of this missed event may then start.
    fn may_start(&mut self, ltime: u64) -> bool {
        write_all(&mut self.single, &mut self.file);
        !self.single.node.needs_attempt(missed(ltime))
    }

    /// Returns the loss for which the node has withdrawn the first missed event.
    fn withdrawal(&self) -> Option<Loss> {
        let withdrawn = Output::Attempt {
            event: missed(1),
            may_start: false,
        };
        let mut later = self.single.out.iter().skip_while(|it| **it != withdrawn);
        later.find_map(|output| match output {
            Output::Event(event) if let Event::Missed(it) = **event => Some(it.loss),
            _ => None,
        })
    }
}

#[test]
fn a_missed_event_waits_for_its_record_and_for_the_start_of_the_one_before() {
    let mut host = catching_up(&member_snapshot());
    assert!(!host.may_start(1));
    host.single.report(Report::EventReady(missed(1)));
    assert!(host.single.node.needs_attempt(missed(1)));
    assert!(host.may_start(1));
    host.single.report(Report::EventReady(missed(2)));
    assert!(!host.may_start(2));
    host.start_handlers(&[plain(1, "deploy")]);
    assert!(host.may_start(2));
}

#[test]
fn a_missed_event_is_tried_by_two_processes_and_then_reported() {
    let mut file = member_snapshot();
    for wanted in [None, None, Some(Loss::Crashed)] {
        let mut host = catching_up(&file);
        host.single.report(Report::EventReady(missed(1)));
        assert_eq!(host.withdrawal(), wanted);
        write_all(&mut host.single, &mut host.file);
        let compacted = parse(host.file.as_bytes(), true).book.compact();
        file = String::from_utf8_lossy(&compacted).into_owned();
    }
}

#[test]
fn an_orderly_stop_takes_the_attempt_back() {
    let mut file = member_snapshot();
    for _ in 0..4 {
        let mut host = catching_up(&file);
        host.single.report(Report::EventReady(missed(1)));
        assert_eq!(host.withdrawal(), None);
        assert!(host.may_start(1));
        host.single.report(Report::Exiting);
        write_all(&mut host.single, &mut host.file);
        file = host.file;
    }
}

#[test]
fn a_missed_event_is_withdrawn_if_the_disk_is_full_or_hangs() {
    let mut host = catching_up(&member_snapshot());
    host.single.report(Report::EventReady(missed(1)));
    while let Some((id, _)) = host.single.persists().pop() {
        host.single.persisted(id, Err(PersistError("full".into())));
    }
    assert_eq!(host.withdrawal(), Some(Loss::Unrecorded));

    let mut host = catching_up(&member_snapshot());
    host.single.report(Report::EventReady(missed(1)));
    host.single.live(59 * SECOND, |_| true);
    assert!(host.single.node.needs_attempt(missed(1)));
    host.single.live(2 * SECOND, |_| true);
    assert!(!host.single.node.needs_attempt(missed(1)));
}
