//! Combines events that follow each other closely (protocol.md 2.11).
//!
//! The first event opens a window, which ends after a quiet time without events, or after a fixed
//! period at the latest. Only the last event about each member and the newest user events of each
//! name are then emitted.
//!
//! Part of the simulator's model of HashiCorp's agent (`mod.rs`).

use std::collections::BTreeMap;

use villein_core::{Event, MemberEventKind, MemberInfo, Name, Time, UserEvent};

use super::io::{Io, Timer};

#[derive(Default)]
pub(super) struct Coalescer {
    window: Option<Window>,
    members: BTreeMap<Name, (MemberEventKind, MemberInfo)>,
    /// The last kind of event that was emitted about each member.
    emitted: BTreeMap<Name, MemberEventKind>,
    events: Vec<UserEvent>,
}

/// The time in which events are collected.
struct Window {
    /// The latest end, however many events come.
    period_end: Time,
    /// The end if no more events come.
    end: Time,
}

impl Coalescer {
    /// Keeps an event for later. Returns it if it must be emitted at once.
    pub(super) fn take(&mut self, io: &mut Io, event: Event) -> Option<Event> {
        let Some(times) = io.config.serf.coalesce else {
            return Some(event);
        };
        match event {
            Event::Members { kind, members } => {
                let entry = |info: MemberInfo| (info.name.clone(), (kind, info));
                self.members.extend(members.into_iter().map(entry));
            }
            Event::User(event) if event.coalesce => self.events.push(event),
            other => return Some(other),
        }
        let period_end = match &self.window {
            Some(window) => window.period_end,
            None => io.now + times.period,
        };
        let end = period_end.min(io.now + times.quiet);
        self.window = Some(Window { period_end, end });
        io.at(end, Timer::Coalesce);
        None
    }

    /// Returns the events of a window that has ended: the last about each member, and the newest
    /// of each name.
    pub(super) fn flush(&mut self, now: Time) -> Vec<Event> {
        if self.window.take_if(|window| window.end <= now).is_none() {
            return Vec::new();
        }
        let mut kinds: BTreeMap<MemberEventKind, Vec<MemberInfo>> = BTreeMap::new();
        for (name, (kind, info)) in std::mem::take(&mut self.members) {
            if self.emitted.insert(name, kind) != Some(kind) || kind == MemberEventKind::Update {
                kinds.entry(kind).or_default().push(info);
            }
        }
        let events = std::mem::take(&mut self.events);
        let is_newest = |event: &&UserEvent| {
            let is_newer =
                |other: &UserEvent| other.name == event.name && other.ltime > event.ltime;
            !events.iter().any(is_newer)
        };
        let members = |(kind, members)| Event::Members { kind, members };
        let newest = events.iter().filter(is_newest).cloned().map(Event::User);
        kinds.into_iter().map(members).chain(newest).collect()
    }
}
