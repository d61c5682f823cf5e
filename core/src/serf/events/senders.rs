//! Notices that a member's events may not have been arriving, although the Lamport times show no gap.
//!
//! While both sides of a partition send, they use the same times, and neither sees a gap when it
//! heals. The newest events of the other side would then overtake the missed ones. So if there is a
//! sign of a partition, an event from a source that was silent waits until this node has fetched from
//! that source (`hold.rs`). The signs are:
//! - The source counts as failed or suspect, or has just returned.
//! - A steady stream has broken off. This finds partitions that the failure detector misses.
//! - This process is cut off, or has just restarted or was paused and so knows no streams.
//!
//! With fewer than [`HOLD_GAP`] events on this side, the other side's events leave a gap anyway.

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::time::Time;
use crate::base::types::GossipAddr;
use crate::serf::events::hold::HOLD_GAP;
use crate::state::ctx::Ctx;

/// The most addresses whose streams are followed, and the most guesses within [`SIGN_LASTS`].
const STREAMS_MAX: usize = 8;
/// A stream has broken off after this much silence.
const SILENCE: Duration = Duration::from_secs(1);
/// A stream is steady after this time and [`HOLD_GAP`] events. A single burst is not.
const STEADY_AFTER: Duration = Duration::from_secs(2);
/// The failure detector notices a partition that lasts longer than this.
const SIGN_LASTS: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Senders {
    streams: Vec<Stream>,
    /// The number of new events so far.
    events: u64,
    /// That number at the last guess for an absent member.
    events_at_guess: u64,
    /// Until this time, the process counts as just restarted.
    restarted_until: Time,
    /// When the latest other guesses were made. With many senders, they would never end.
    guessed_at: Vec<Time>,
}

/// The new events that have come from one address without a break.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Stream {
    source: GossipAddr,
    events: u64,
    first_at: Time,
    last_at: Time,
    /// [`Senders::events`] at `last_at`.
    total_at_last: u64,
}

impl Stream {
    fn is_steady(&self) -> bool {
        self.events >= HOLD_GAP && self.last_at.since(self.first_at) >= STEADY_AFTER
    }
}

impl Senders {
    /// Records that a process that catches up has its first contact, or gets an event before that.
    pub(super) fn on_restart(&mut self, now: Time) {
        self.restarted_until = now + SIGN_LASTS;
    }

    pub(super) const fn count_event(&mut self) {
        self.events = self.events.saturating_add(1);
    }

    /// Returns `true` if events have to wait for a member that was absent.
    pub(super) const fn on_absent_member(&mut self) -> bool {
        let is_due = self.events.saturating_sub(self.events_at_guess) >= HOLD_GAP;
        if is_due {
            self.events_at_guess = self.events;
        }
        is_due
    }

    /// Records a new event in a datagram. Returns `true` if it has to wait for a fetch from `source`.
    /// `is_apart` is set while this node is cut off, or before its first contact.
    pub(super) fn on_datagram(
        &mut self,
        ctx: &Ctx<'_>,
        source: GossipAddr,
        is_apart: bool,
    ) -> bool {
        let (now, total) = (ctx.now, self.events);
        if let Some(stream) = self.streams.iter_mut().find(|it| it.source == source)
            && now.since(stream.last_at) < SILENCE
        {
            stream.events = stream.events.saturating_add(1);
            stream.last_at = now;
            stream.total_at_last = total;
            return false;
        }
        let is_broken = |it: &Stream| {
            let is_recent = (SILENCE..SIGN_LASTS).contains(&now.since(it.last_at));
            it.is_steady() && is_recent && total.saturating_sub(it.total_at_last) >= HOLD_GAP
        };
        let was_away = now < self.restarted_until || ctx.evidence.pauses(now, SIGN_LASTS).is_some();
        let is_catching_up = is_apart && now < self.restarted_until;
        let has_sign = self.streams.iter().any(is_broken)
            || is_catching_up
            || ((was_away || is_apart) && total >= HOLD_GAP);
        self.begin_stream(now, source);
        self.guessed_at.retain(|&at| now.since(at) < SIGN_LASTS);
        // An unknown address is usually a member's spare socket, from which nothing can be fetched.
        // Only a process that has just restarted may not know the member yet.
        let may_be_member = ctx.table.at(source).next().is_some() || now < self.restarted_until;
        if has_sign && may_be_member && self.guessed_at.len() < STREAMS_MAX {
            self.guessed_at.push(now);
            return true;
        }
        ctx.table.at(source).any(|(_, it)| !it.is_alive()) && self.on_absent_member()
    }

    fn begin_stream(&mut self, now: Time, source: GossipAddr) {
        self.streams.retain(|it| it.source != source);
        if self.streams.len() >= STREAMS_MAX {
            let is_useful = |it: &Stream| it.is_steady() && now.since(it.last_at) < SIGN_LASTS;
            self.streams
                .sort_by_key(|it| Reverse((is_useful(it), it.last_at)));
            self.streams.pop();
        }
        self.streams.push(Stream {
            source,
            events: 1,
            first_at: now,
            last_at: now,
            total_at_last: self.events,
        });
    }
}
