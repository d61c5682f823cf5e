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
    member_window: Option<Window>,
    user_window: Option<Window>,
    members: BTreeMap<Name, (MemberEventKind, MemberInfo)>,
    /// The last kind of event that was emitted about each member.
    emitted: BTreeMap<Name, MemberEventKind>,
    events: Vec<UserEvent>,
}

/// The time in which events are collected.
#[derive(Clone, Copy)]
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
        let own = match event {
            Event::Members { kind, members } => {
                let entry = |info: MemberInfo| (info.name.clone(), (kind, info));
                self.members.extend(members.into_iter().map(entry));
                &mut self.member_window
            }
            Event::User(event) if event.coalesce => {
                self.events.push(event);
                &mut self.user_window
            }
            other => return Some(other),
        };
        let period_end = own.map_or(io.now + times.period, |window| window.period_end);
        let end = period_end.min(io.now + times.quiet);
        *own = Some(Window { period_end, end });
        io.at(end, Timer::Coalesce);
        None
    }

    /// Returns the events of the windows that have ended.
    pub(super) fn flush(&mut self, now: Time) -> Vec<Event> {
        let has_ended = |window: &mut Option<Window>| window.take_if(|it| it.end <= now).is_some();
        let mut events = Vec::new();
        if has_ended(&mut self.member_window) {
            events.extend(self.flush_members());
        }
        if has_ended(&mut self.user_window) {
            events.extend(self.flush_user_events());
        }
        events
    }

    /// Returns the last event about each member.
    fn flush_members(&mut self) -> Vec<Event> {
        let mut kinds: BTreeMap<MemberEventKind, Vec<MemberInfo>> = BTreeMap::new();
        for (name, (kind, info)) in std::mem::take(&mut self.members) {
            let is_update = kind == MemberEventKind::Update;
            // The real agent keeps all entries, but only an update is ever emitted again.
            if is_update {
                self.members.insert(name.clone(), (kind, info.clone()));
            }
            if self.emitted.insert(name, kind) != Some(kind) || is_update {
                kinds.entry(kind).or_default().push(info);
            }
        }
        let event = |(kind, members)| Event::Members { kind, members };
        kinds.into_iter().map(event).collect()
    }

    /// Returns the newest events of each name.
    fn flush_user_events(&mut self) -> Vec<Event> {
        let events = std::mem::take(&mut self.events);
        let is_newest = |event: &&UserEvent| {
            let is_newer =
                |other: &UserEvent| other.name == event.name && other.ltime > event.ltime;
            !events.iter().any(is_newer)
        };
        events
            .iter()
            .filter(is_newest)
            .cloned()
            .map(Event::User)
            .collect()
    }
}
