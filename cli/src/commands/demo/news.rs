//! What the agents of the demo see, read from their logs, and what a step waits for.

use std::fmt;

use villein_core::MemberEventKind;
use villein_core::internal::log::MemberLine;
use villein_daemon::Received;

/// The indexes of the agents.
pub(super) const N1: usize = 0;
pub(super) const N2: usize = 1;
pub(super) const N3: usize = 2;

/// Returns the member name of an agent.
pub(super) fn name(agent: usize) -> String {
    format!("n{}", agent + 1)
}

/// What a log line reports. `Display` has the words that follow the name of the agent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum News<'a> {
    Member {
        kind: MemberEventKind,
        name: &'a str,
    },
    Event(&'a str),
    Query(&'a str),
}

impl<'a> News<'a> {
    /// Returns `None` for a line that the demo does not show.
    pub(super) fn read(line: &'a str) -> Option<Self> {
        let (_time_and_level, text) = line.split_once("] ")?;
        if let Some(MemberLine { kind, name }) = MemberLine::read(text) {
            if kind == MemberEventKind::Reap {
                return None;
            }
            return Some(Self::Member { kind, name });
        }
        Some(match Received::read(text)? {
            Received::UserEvent(name) => Self::Event(name),
            Received::Query(name) => Self::Query(name),
        })
    }

    /// Returns `true` if this is a change of that agent.
    pub(super) fn is_about(self, agent: usize) -> bool {
        matches!(self, Self::Member { name: member, .. } if member == name(agent))
    }
}

impl fmt::Display for News<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member { kind, name } => {
                let change = match kind {
                    MemberEventKind::Join => "join",
                    MemberEventKind::Failed => "fail",
                    MemberEventKind::Leave => "leave",
                    MemberEventKind::Update => "change its tags",
                    MemberEventKind::Reap => "disappear",
                };
                write!(f, "sees {name} {change}")
            }
            Self::Event(name) => write!(f, "receives the event {name}"),
            Self::Query(name) => write!(f, "receives the query {name}"),
        }
    }
}

/// A change of a member that an agent must see before the demo goes on.
#[derive(Clone, Copy)]
pub(super) struct Expected {
    observer: usize,
    member: usize,
    kind: MemberEventKind,
}

pub(super) const fn sees(observer: usize, member: usize, kind: MemberEventKind) -> Expected {
    Expected {
        observer,
        member,
        kind,
    }
}

impl Expected {
    pub(super) fn is_met_by(self, agent: usize, news: News<'_>) -> bool {
        let name = &name(self.member);
        let kind = self.kind;
        agent == self.observer && news == News::Member { kind, name }
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let news = News::Member {
            kind: self.kind,
            name: &name(self.member),
        };
        write!(f, "{} {news}", name(self.observer))
    }
}
