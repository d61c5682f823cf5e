//! The writer of the snapshot file, from which a restarted agent learns its former peers and its
//! Lamport clocks (protocol.md 2.13).
//!
//! Part of the simulator's model of HashiCorp's agent (`mod.rs`).

use std::time::Duration;

use villein_core::internal::snapshot::Line;
use villein_core::{Event, LamportTime, MemberEventKind, Persist, PersistId, Time};

use super::io::{Io, Timer};

/// Minimum time between two writes, and the interval at which the member clock is looked at.
const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Snapshot {
    /// `true` for a process that stands for one that has run for a while. Its first lines are then
    /// flushed at the next tick, as they would have been long ago.
    is_old: bool,
    /// Lines that are not written yet. Only a later line writes them, so a kill can lose them.
    buffer: Vec<u8>,
    written: Time,
    clock: LamportTime,
    has_left: bool,
}

impl Snapshot {
    pub(super) fn new(is_old: bool) -> Self {
        Self {
            is_old,
            ..Self::default()
        }
    }

    fn append(&mut self, io: &mut Io, line: &Line) {
        line.write(&mut self.buffer);
        if io.now.since(self.written) > INTERVAL {
            self.flush(io);
        }
    }

    pub(super) fn flush(&mut self, io: &mut Io) -> PersistId {
        self.written = io.now;
        let lines = std::mem::take(&mut self.buffer).into();
        io.persist(Persist::Snapshot {
            lines,
            replace: false,
        })
    }

    pub(super) fn on_event(&mut self, io: &mut Io, event: &Event) {
        let line = match event {
            _ if self.has_left => return,
            Event::Members { kind, members } => match (kind, members[0].clone()) {
                (MemberEventKind::Join, member) => Line::Alive(member.name, member.addr),
                (MemberEventKind::Leave | MemberEventKind::Failed, member) => {
                    Line::NotAlive(member.name)
                }
                _ => return,
            },
            Event::User(event) => Line::EventClock(event.ltime),
            Event::Query(query) => Line::QueryClock(query.key.ltime),
            _ => return,
        };
        self.append(io, &line);
    }

    /// Records the Lamport clock of member events. `now` is the next time that it would use, so the
    /// file gets the one before.
    pub(super) fn on_clock(&mut self, io: &mut Io, now: LamportTime) {
        let last = LamportTime(now.0 - 1);
        if last > self.clock {
            self.clock = last;
            self.append(io, &Line::Clock(last));
        }
        if !self.buffer.is_empty() && std::mem::take(&mut self.is_old) {
            self.flush(io);
        }
        io.after(INTERVAL, Timer::Clock);
    }

    pub(super) fn on_leave(&mut self, io: &mut Io) {
        self.has_left = true;
        Line::Leave.write(&mut self.buffer);
        self.flush(io);
    }
}
