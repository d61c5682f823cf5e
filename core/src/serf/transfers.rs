//! One queue for all streams that carry a large event, query, response, payload or output.
//!
//! Streams are few, and a peer may be slow, frozen or behind a firewall that drops TCP. So the
//! queue has to keep one owner, and one peer, from taking the streams of the others.
//!
//! Invariants:
//! - Owners take turns, and the transfers of one owner to one member start in order.
//! - An owner has at most one stream per member, and some streams are reserved for owners with few.
//! - Members whose last transfer was slow share a third of the streams. That also lowers the number
//!   of streams that compete for a narrow link.
//! - A transfer ends when its owner no longer wants it, or when it makes no progress
//!   (`swim/stream.rs`). It has no total time limit.
//! - The owner builds the request only once the stream is connected, so that time spent in this
//!   queue is not charged to the peer.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::event::QueryKey;
use crate::api::io::StreamId;
use crate::api::run::RunId;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::sorted::SortedSet;
use crate::base::time::Time;
use crate::base::types::Name;
use crate::state::ctx::Ctx;
use crate::swim::Streams;

/// The time from which a transfer counts as slow. It allows for a lost segment.
pub(super) const SLOW: Duration = Duration::from_millis(1_500);

/// Maximum streams to one member, and to all slow members together.
const SHARE: usize = limits::TRANSFERS_MAX / 3;
/// Maximum streams to one slow member.
const SLOW_MEMBER_MAX: usize = 2;
/// An owner with fewer streams than this may take reserved ones.
const FEW: usize = 4;

/// The purpose of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Job {
    /// Sends this node's user event with this Lamport time.
    Event(LamportTime),
    /// Fetches user events that this node has missed.
    Repair,
    /// Sends one of our queries. With the id of a process, it is a repeat for that process.
    Query(QueryKey, Option<u64>),
    /// Fetches the response to one of our queries.
    Fetch(QueryKey),
    /// Sends the payload of one of our runs, or fetches its output.
    Run(RunId),
}

impl Job {
    /// All events have one owner, so that each member gets them in order.
    fn has_owner_of(self, other: Self) -> bool {
        self == other || matches!((self, other), (Self::Event(_), Self::Event(_)))
    }
}

/// A stream that an owner needs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Transfer {
    pub(super) job: Job,
    pub(super) member: Name,
    /// The expected size of the answer.
    bytes: usize,
    /// When its stream was opened.
    opened: Time,
    is_reserved: bool,
}

/// What an owner says about one of its transfers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    Now,
    /// The reader of the results is behind. Open streams continue, but no others start.
    Later,
    Never,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Transfers {
    /// The waiting transfers of each owner. No queue is empty, and the first has the next turn.
    queues: VecDeque<VecDeque<Transfer>>,
    open: Vec<(StreamId, Transfer)>,
    /// The members whose last transfer took [`SLOW`]. They are forgotten when no transfer is left.
    slow: SortedSet<Name>,
}

impl Transfers {
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.open.is_empty()
    }

    /// Queues a transfer whose answer will have about this many bytes. The owner bounds their
    /// number.
    pub(super) fn add(&mut self, job: Job, member: Name, bytes: usize) {
        let transfer = Transfer {
            job,
            member,
            bytes,
            opened: Time::ZERO,
            is_reserved: false,
        };
        match self.queue_of(job).and_then(|at| self.queues.get_mut(at)) {
            Some(queue) => queue.push_back(transfer),
            None => self.queues.push_back([transfer].into()),
        }
    }

    fn queue_of(&self, job: Job) -> Option<usize> {
        let mut firsts = self.queues.iter().map(VecDeque::front);
        firsts.position(|first| first.is_some_and(|it| it.job.has_owner_of(job)))
    }

    /// Returns the members for which a job has no stream yet.
    pub(super) fn waiting(&self, job: Job) -> impl Iterator<Item = &Name> {
        let queue = self.queue_of(job).and_then(|at| self.queues.get(at));
        let transfers = queue.into_iter().flatten().filter(move |it| it.job == job);
        transfers.map(|it| &it.member)
    }

    /// Returns the number of members that wait for an event, without those that have stalled.
    pub(super) fn count_responsive(&self, now: Time, event: Job) -> usize {
        let open = || self.open.iter().map(|(_, it)| it);
        let is_stalled = |it: &Transfer| it.job.has_owner_of(event) && now.since(it.opened) >= SLOW;
        let stalled = Vec::from_iter(open().filter(|it| is_stalled(it)).map(|it| &it.member));
        let is_responsive = |name: &&Name| !self.slow.contains(name) && !stalled.contains(name);
        self.waiting(event).filter(is_responsive).count()
    }

    /// Returns `true` if a job has a waiting or open transfer to this member.
    pub(super) fn has(&self, job: Job, member: &Name) -> bool {
        let mut open = self.open.iter().map(|(_, it)| it);
        open.any(|it| it.job == job && it.member == *member)
            || self.waiting(job).any(|name| name == member)
    }

    /// Returns the number of waiting and open transfers of user events.
    pub(super) fn count_events(&self) -> usize {
        let open = self.open.iter().map(|(_, it)| it);
        let all = open.chain(self.queues.iter().flatten());
        all.filter(|it| matches!(it.job, Job::Event(_))).count()
    }

    /// Drops the oldest waiting transfers of the owner of `job` beyond `most`. Returns their number.
    pub(super) fn shorten(&mut self, job: Job, most: usize) -> usize {
        let Some(queue) = self.queue_of(job).and_then(|at| self.queues.get_mut(at)) else {
            return 0;
        };
        queue.drain(..queue.len().saturating_sub(most.max(1))).len()
    }

    /// Returns the transfer on a stream.
    pub(super) fn on_stream(&self, stream: StreamId) -> Option<&Transfer> {
        let mut open = self.open.iter();
        open.find(|(id, _)| *id == stream).map(|(_, it)| it)
    }

    /// Removes the transfers whose stream has ended or is no longer needed, and returns them.
    pub(super) fn take_ended(
        &mut self,
        ctx: &mut Ctx<'_>,
        streams: &mut Streams,
        need: impl Fn(&Transfer) -> Need,
    ) -> Vec<Transfer> {
        let ended = self.open.extract_if(.., |(id, transfer)| {
            if need(transfer) == Need::Never {
                streams.abort(ctx, *id);
            }
            !streams.is_open(*id)
        });
        let ended = Vec::from_iter(ended.map(|(_, transfer)| transfer));
        for transfer in &ended {
            if ctx.now.since(transfer.opened) >= SLOW {
                self.slow.insert(transfer.member.clone());
            } else {
                self.slow.remove(&transfer.member);
            }
        }
        if self.is_empty() || self.slow.len() > ctx.table.known() {
            self.slow.clear();
        }
        ended
    }

    /// Opens streams while there is room. Returns the transfers that were dropped instead, because
    /// they are no longer needed or their member is not live.
    pub(super) fn start(
        &mut self,
        ctx: &mut Ctx<'_>,
        streams: &mut Streams,
        need: impl Fn(&Transfer) -> Need,
    ) -> Vec<Transfer> {
        let mut dropped = Vec::new();
        // The number of owners in a row that could not use their turn.
        let mut passed = 0;
        while passed < self.queues.len()
            && streams.has_spare()
            && let Some(mut queue) = self.queues.pop_front()
        {
            let next = self.next_of(&queue, &need);
            passed = if next.is_some() {
                0
            } else {
                passed.saturating_add(1)
            };
            if let Some(mut transfer) = next.and_then(|at| queue.remove(at)) {
                let member = ctx.table.named(&transfer.member);
                let to = member.filter(|it| it.is_live() && need(&transfer) == Need::Now);
                let to = to.map(|it| it.socket_addr());
                match to.and_then(|to| streams.open_transfer(ctx, to)) {
                    Some(id) => {
                        transfer.opened = ctx.now;
                        transfer.is_reserved = !self.has_room(&transfer);
                        self.open.push((id, transfer));
                    }
                    None => dropped.push(transfer),
                }
            }
            if !queue.is_empty() {
                self.queues.push_back(queue);
            }
        }
        dropped
    }

    /// Returns the position of the first transfer in a queue that can be started or dropped.
    fn next_of(
        &self,
        queue: &VecDeque<Transfer>,
        need: impl Fn(&Transfer) -> Need,
    ) -> Option<usize> {
        let owner = queue.front()?.job;
        let may_reserve = self.count_open(|it| it.is_reserved) < limits::TRANSFERS_RESERVED
            && self.count_open(|it| it.job.has_owner_of(owner)) < FEW;
        let has_slow_room = self.count_open(|it| self.slow.contains(&it.member)) < SHARE;
        for (at, transfer) in queue.iter().enumerate() {
            match need(transfer) {
                Need::Never => return Some(at),
                Need::Now if may_reserve || self.has_room(transfer) => (),
                Need::Now | Need::Later => return None,
            }
            let most = match self.slow.contains(&transfer.member) {
                false => SHARE,
                true if has_slow_room => SLOW_MEMBER_MAX,
                true => continue,
            };
            let is_to_member = |it: &Transfer| it.member == transfer.member;
            if self.count_open(is_to_member) < most
                && self.count_open(|it| it.job.has_owner_of(owner) && is_to_member(it)) == 0
            {
                return Some(at);
            }
        }
        None
    }

    /// Returns `true` if a transfer needs no reserved stream.
    fn has_room(&self, transfer: &Transfer) -> bool {
        let sizes = self.open.iter().map(|(_, it)| it.bytes);
        let expected = sizes.fold(0, usize::saturating_add);
        self.open.len() < limits::TRANSFERS_MAX
            && (transfer.bytes == 0 || expected < limits::TRANSFER_BYTES_MAX)
    }

    fn count_open(&self, counts: impl Fn(&Transfer) -> bool) -> usize {
        self.open.iter().filter(|(_, it)| counts(it)).count()
    }
}
