//! The messages of a diagnosis. Each travels in a [`carrier`].

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::event::Status;
use crate::api::why::{Failure, Trouble};
use crate::base::compact_sort::CompactSort as _;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::types::{GossipAddr, Name};
use crate::diagnosis::survey::{Link, Mark, Own};
use crate::serf::carrier::carrier;
use crate::state::ctx::Ctx;
use crate::state::evidence::{Restarts, UnreadableHost};
use crate::state::members::{Member, Table};
use crate::wire::{Message, Query, Received, SerfMessage, memberlist};

/// The name of the query. Every change of an encoded field needs a new one. [`Part`]s that 0.1.0 does
/// not know follow the note, where it does not read.
const NAME: &[u8] = b"_serf_why1";

/// A hash of a member's name. Names would make notes too large for a link with a small MTU.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Id(#[serde(with = "postcard::fixint::le")] u32);

impl Id {
    pub(super) fn of(name: &Name) -> Self {
        Self(crc32fast::hash(name.as_bytes()))
    }

    /// Returns the member's place in the random order that `salt` selects.
    const fn rank(self, salt: u32) -> u32 {
        (self.0 ^ salt).wrapping_mul(0x9e37_79b1)
    }
}

/// A message from one member to another. A third one forwards it if it is sent there.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Note {
    pub(super) from: Id,
    pub(super) to: Id,
    pub(super) is_forwarded: bool,
    pub(super) body: Body,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Body {
    /// Starts the tests, and asks for their results so far.
    Ask(Call),
    /// Results.
    Report(Vec<Part>),
    /// Precedes a small ping. Gaps in the numbers show losses in this direction. The call reaches
    /// members that the asker does not reach.
    Test(u8, Option<Call>),
    /// Makes a packet or a stream large.
    Padding(#[serde(with = "crate::wire::native::fields::bytes")] Box<[u8]>),
}

/// A piece of a report. Its datagram has about 300 bytes at most, unless names or the label are long.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Part {
    /// The sender's state, and the number of its links once the tests have run long enough.
    Own(Own, Option<usize>),
    UnreadableHost(UnreadableHost),
    /// A failed member and the time since its report. An asker that joined later does not list it.
    Failed(Name, GossipAddr, Duration),
    Links(Vec<(Id, Link)>),
    Trouble(Trouble),
    Restarts(Id, Restarts),
    /// The members to which the sender's links have this mark.
    Marked(Mark, Vec<Id>),
    /// The time since the sender has listed the asker as failed, because that did not answer.
    AskerFailed(Duration),
    /// A possible crash of a member that is back. An asker that has restarted does not remember it.
    Crash(Id, Failure),
}

impl Part {
    const fn is_of_first_release(&self) -> bool {
        matches!(
            self,
            Self::Own(..) | Self::UnreadableHost(_) | Self::Failed(..) | Self::Links(_)
        )
    }
}

/// The request to take part in a diagnosis.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Call {
    pub(super) panel: Panel,
    /// Time since the operator's command.
    pub(super) elapsed: Duration,
}

/// The members that test each other: all, or a sample of a large cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Panel {
    salt: u32,
    /// The lowest rank in the sample.
    rank_min: u32,
    named: Vec<Id>,
}

impl Panel {
    /// Draws a panel. A sample includes this node, `focus`, and the latest members with a fault.
    pub(super) fn draw(ctx: &mut Ctx<'_>, focus: Option<&Name>) -> Self {
        let salt = ctx.rng.next_u32(Purpose::QueryId);
        let mut members: Vec<&Member> = testable(ctx.table).collect();
        if members.len() <= limits::PANEL_MAX {
            return Self::default();
        }
        let mut ranks: Vec<u32> = members
            .iter()
            .map(|member| Id::of(member.name()).rank(salt))
            .collect();
        ranks.compact_sort();
        let lowest = ranks
            .iter()
            .nth_back(limits::PANEL_MAX - limits::PANEL_NAMED_MAX - 1);
        members.retain(|member| !member.is_alive() || member.unanswered > 0);
        members.compact_sort_by_key(|member| core::cmp::Reverse(member.state_since));
        let faulty = members.into_iter().map(Member::name);
        let named = [&ctx.config.name].into_iter().chain(focus).chain(faulty);
        Self {
            salt,
            rank_min: lowest.copied().unwrap_or_default(),
            named: named.take(limits::PANEL_NAMED_MAX).map(Id::of).collect(),
        }
    }

    pub(super) const fn is_sample(&self) -> bool {
        !self.named.is_empty()
    }

    /// Returns the panel's members as a node lists them.
    pub(super) fn members<'a>(&self, table: &'a Table) -> impl Iterator<Item = &'a Member> {
        let is_in = |id: Id| id.rank(self.salt) >= self.rank_min || self.named.contains(&id);
        testable(table)
            .filter(move |member| is_in(Id::of(member.name())))
            .take(limits::PANEL_MAX)
    }
}

/// Returns the members that should run.
pub(super) fn testable(table: &Table) -> impl Iterator<Item = &Member> {
    table
        .listed()
        .filter(|member| member.status != Status::Left)
}

/// Returns the encoded note in a message, or `None` if it has none.
pub(crate) fn payload(message: &SerfMessage) -> Option<&[u8]> {
    let SerfMessage::Query(query) = message else {
        return None;
    };
    (*query.name == *NAME).then_some(&*query.payload)
}

/// Returns the encoded note at the start of a packet.
pub(super) fn first(messages: &[Received]) -> Option<&[u8]> {
    let Message::Serf(message) = &messages.first()?.message else {
        return None;
    };
    payload(message)
}

impl Note {
    pub(super) fn new(ctx: &Ctx<'_>, to: Id, body: Body) -> Self {
        Self {
            from: Id::of(&ctx.config.name),
            to,
            is_forwarded: false,
            body,
        }
    }

    /// Decodes a note. Returns `None` if it is invalid or too long.
    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        let bytes = Some(bytes).filter(|bytes| bytes.len() <= limits::NOTE_BYTES_MAX)?;
        let (mut note, rest): (Self, _) = postcard::take_from_bytes(bytes).ok()?;
        if let Body::Report(parts) = &mut note.body {
            // The parts are read one by one, because a later release may append unknown ones.
            let mut rest = postcard::take_from_bytes::<usize>(rest).map_or(&[][..], |it| it.1);
            while let Ok((part, after)) = postcard::take_from_bytes(rest) {
                parts.push(part);
                rest = after;
            }
        }
        let is_too_long = matches!(&note.body, Body::Ask(call) | Body::Test(_, Some(call))
            if call.panel.named.len() > limits::PANEL_NAMED_MAX);
        (!is_too_long).then_some(note)
    }

    /// Returns the note as a message. `clock` is the time of this node's query clock.
    pub(super) fn message(&self, ctx: &Ctx<'_>, clock: LamportTime) -> Message {
        Message::Serf(SerfMessage::Query(Box::new(self.carrier(ctx, clock))))
    }

    /// Returns the note as a stream carries it.
    pub(super) fn encoded(&self, ctx: &Ctx<'_>, clock: LamportTime) -> Box<[u8]> {
        memberlist::query(&self.carrier(ctx, clock)).into()
    }

    fn carrier(&self, ctx: &Ctx<'_>, clock: LamportTime) -> Query {
        let Body::Report(parts) = &self.body else {
            return carrier(ctx, clock, NAME, self);
        };
        let (first, later): (_, Vec<_>) =
            parts.iter().cloned().partition(Part::is_of_first_release);
        let note = Self {
            body: Body::Report(first),
            ..*self
        };
        carrier(ctx, clock, NAME, &(note, later))
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    #[test]
    fn an_unknown_part_does_not_hide_those_before_it() {
        let id = Id::of(&"a".into());
        let note = Note {
            from: id,
            to: id,
            is_forwarded: false,
            body: Body::Report(Vec::new()),
        };
        let later = (2_usize, Part::AskerFailed(Duration::from_secs(3)), 99_u8);
        let bytes = postcard::to_extend(&(note, later), vec![]).expect("encodes");
        let read = Note::read(&bytes).expect("decodes").body;
        assert!(matches!(read, Body::Report(parts) if matches!(parts[..], [Part::AskerFailed(_)])));
    }
}
