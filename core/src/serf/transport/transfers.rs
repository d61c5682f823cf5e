//! Schedules *transfers*: the streams that carry a large event, query, response, payload or output.
//!
//! Serf sends events, queries and responses only in datagrams. Villein also uses streams, but it
//! can keep only a few open, and a member may be slow, frozen or behind a firewall that drops TCP.
//! The streams are therefore shared out, so that no single member or *owner* can occupy them all.
//! An owner is what a transfer is made for. All [`Job::Event`] jobs together count as one owner,
//! and every other [`Job`] is a separate owner.
//!
//! ```text
//! add -> waiting --start--> open --take_ended--> ended
//!           '--> dropped: not needed, member not live, or queue too long
//! ```
//!
//! Invariants:
//! - Owners take turns. An owner has at most one stream per member, and its transfers to one member
//!   start in order.
//! - Open streams are limited to [`limits::TRANSFERS_MAX`], and their expected answers to about
//!   [`limits::TRANSFER_BYTES_MAX`]. Up to [`limits::TRANSFERS_RESERVED`] further streams are
//!   reserved for owners that have fewer than [`FEW`].
//! - A member has at most [`SHARE`] streams.
//! - A member is *slow* if its last transfer took at least [`SLOW`]. It then gets no further stream
//!   if it already has [`SLOW_MEMBER_MAX`], or if all slow members together have [`SHARE`]. These
//!   limits also lower the number of streams that compete for a narrow link.
//! - The payloads of runs to distant members start a few at a time ([`Uplink`]).
//! - Only a member that has answered since the last try gets more time to connect
//!   ([`Transfers::add_again`]), so a dead one keeps its stream no longer than at the first try.
//!   For a run, its round trip must also be long, because of its distance or a queue.
//! - A transfer has no total time limit. It is aborted when its owner no longer needs it, or when
//!   it makes no progress (`swim/stream.rs`).
//! - The owner builds the request only once the stream is connected, so that the wait in this queue
//!   does not use up the member's time.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::uplink::Uplink;
use crate::api::event::QueryKey;
use crate::api::io::StreamId;
use crate::api::run::RunId;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::time::Time;
use crate::base::types::{Name, Slot};
use crate::state::ctx::Ctx;
use crate::state::round_trips::{LOCAL, with_margin};
use crate::swim::{Streams, Swim};

/// A transfer that takes this long is slow. The value allows for a lost TCP segment.
pub(in crate::serf) const SLOW: Duration = Duration::from_millis(1_500);

/// From this round trip, a handshake that has to be repeated may not fit into the usual time to connect.
const LONG_ROUND_TRIP: Duration = Duration::from_millis(250);

/// Maximum streams to one member, and to all slow members together.
const SHARE: usize = limits::TRANSFERS_MAX / 3;
/// Maximum streams to one slow member.
const SLOW_MEMBER_MAX: usize = 2;
/// An owner may take a reserved stream while it has fewer streams than this.
const FEW: usize = 4;
/// The uplink is measured with pings to this many of the members whose streams are next.
const WATCHED_MEMBERS: usize = 4;
/// The time between two looks at the uplink, while streams of runs may be filling it.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);

/// The purpose of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::serf) enum Job {
    /// Sends this node's user event with this Lamport time.
    Event(LamportTime),
    /// Fetches user events that this node has missed.
    Repair,
    /// Sends one of our queries. With a process id, repeats the query for that process only.
    Query { key: QueryKey, process: Option<u64> },
    /// Fetches the response to one of our queries.
    Fetch(QueryKey),
    /// Sends the payload of one of our runs, or fetches its output.
    Run(RunId),
    /// Fetches a page of a member's failed members.
    Inherit,
}

impl Job {
    /// All events have one owner, so that each member gets them in order.
    fn has_same_owner(self, other: Self) -> bool {
        self == other || matches!((self, other), (Self::Event(_), Self::Event(_)))
    }
}

/// A stream that an owner needs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::serf) struct Transfer {
    pub(in crate::serf) job: Job,
    pub(in crate::serf) member: Name,
    /// The expected size of the answer.
    bytes: usize,
    /// When the stream was opened. Zero while the transfer waits.
    opened: Time,
    /// Set if the stream is one of the [`limits::TRANSFERS_RESERVED`].
    is_reserved: bool,
    /// The number of earlier transfers of the job to this member.
    earlier_tries: u8,
    /// The round trip to its member when the stream was opened, or the time to connect if that was shorter.
    round_trip: Duration,
    /// For a run, the round trip to its member before the first stream to that member.
    pub(in crate::serf) idle_round_trip: Duration,
    /// When the stream connected, if it has.
    pub(in crate::serf) connected: Option<Time>,
}

impl Transfer {
    pub(in crate::serf) const fn new(
        job: Job,
        member: Name,
        bytes: usize,
        earlier_tries: u8,
    ) -> Self {
        Self {
            job,
            member,
            bytes,
            opened: Time::ZERO,
            is_reserved: false,
            earlier_tries,
            round_trip: Duration::ZERO,
            idle_round_trip: Duration::ZERO,
            connected: None,
        }
    }

    const fn is_of_run(&self) -> bool {
        matches!(self.job, Job::Run(_))
    }

    const fn is_payload(&self) -> bool {
        self.is_of_run() && self.bytes == 0
    }

    fn is_distant_payload(&self) -> bool {
        self.is_payload() && self.is_of_distant_run()
    }

    fn is_of_distant_run(&self) -> bool {
        self.is_of_run() && self.round_trip >= LOCAL
    }

    /// Returns the time from which a ping without delay shows that the stream causes no queue. By then it has
    /// had the time to build one up, or it is late to connect.
    fn testable_from(&self) -> Time {
        match self.connected {
            Some(at) => at + self.round_trip,
            None => self.opened + with_margin(self.round_trip),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Open {
    stream: StreamId,
    transfer: Transfer,
}

/// Whether an owner still needs one of its transfers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::serf) enum Need {
    Now,
    /// The reader of the results is behind. Open streams continue, but no others start.
    Later,
    /// A waiting transfer is dropped, and an open stream is aborted.
    Never,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::serf) struct Transfers {
    /// The waiting transfers of each owner. No queue is empty, and the first has the next turn.
    queues: VecDeque<VecDeque<Transfer>>,
    open: Vec<Open>,
    /// The members whose last transfer took at least [`SLOW`]. Cleared when no transfer is left.
    slow: BTreeSet<Name>,
    uplink: Uplink,
}

impl Transfers {
    pub(in crate::serf) fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.open.is_empty()
    }

    /// Queues a transfer. `bytes` is the expected size of the answer. The queue has no limit of its
    /// own, so each owner has to bound its transfers.
    pub(in crate::serf) fn add(&mut self, job: Job, member: Name, bytes: usize) {
        self.add_again(job, member, bytes, 0);
    }

    /// Like [`Self::add`], for a member that has answered since the last of some `earlier_tries`. Those
    /// may have timed out on a slow link, so this one gets more time to connect.
    pub(in crate::serf) fn add_again(
        &mut self,
        job: Job,
        member: Name,
        bytes: usize,
        earlier_tries: u8,
    ) {
        self.push(Transfer::new(job, member, bytes, earlier_tries));
    }

    pub(in crate::serf) fn push(&mut self, transfer: Transfer) {
        let job = transfer.job;
        match self.queue_of(job).and_then(|at| self.queues.get_mut(at)) {
            Some(queue) => queue.push_back(transfer),
            None => self.queues.push_back([transfer].into()),
        }
    }

    /// Returns the position in `queues` of the owner of `job`.
    fn queue_of(&self, job: Job) -> Option<usize> {
        let mut firsts = self.queues.iter().map(VecDeque::front);
        firsts.position(|first| first.is_some_and(|it| it.job.has_same_owner(job)))
    }

    /// Returns the members for which a job has no stream yet.
    pub(in crate::serf) fn waiting(&self, job: Job) -> impl Iterator<Item = &Name> {
        let queue = self.queue_of(job).and_then(|at| self.queues.get(at));
        let transfers = queue.into_iter().flatten().filter(move |it| it.job == job);
        transfers.map(|it| &it.member)
    }

    /// Counts the members that wait for a stream for `event`. Leaves out slow members, and members
    /// whose open transfer of an event has already taken [`SLOW`].
    pub(in crate::serf) fn count_responsive(&self, now: Time, event: Job) -> usize {
        let is_stalled =
            |it: &Transfer| it.job.has_same_owner(event) && now.since(it.opened) >= SLOW;
        let stalled = Vec::from_iter(
            self.open_transfers()
                .filter(|it| is_stalled(it))
                .map(|it| &it.member),
        );
        let is_responsive = |name: &&Name| !self.slow.contains(name) && !stalled.contains(name);
        self.waiting(event).filter(is_responsive).count()
    }

    /// Returns `true` if a job has a waiting or open transfer to this member.
    pub(in crate::serf) fn has(&self, job: Job, member: &Name) -> bool {
        let mut open = self.open_transfers();
        open.any(|it| it.job == job && it.member == *member)
            || self.waiting(job).any(|name| name == member)
    }

    /// Returns the number of waiting and open transfers of user events.
    pub(in crate::serf) fn count_events(&self) -> usize {
        let open = self.open_transfers();
        let all = open.chain(self.queues.iter().flatten());
        all.filter(|it| matches!(it.job, Job::Event(_))).count()
    }

    /// Drops the oldest waiting transfers of the owner of `job`, so that at most `keep` remain.
    /// Returns how many were dropped.
    pub(in crate::serf) fn shorten(&mut self, job: Job, keep: usize) -> usize {
        let Some(queue) = self.queue_of(job).and_then(|at| self.queues.get_mut(at)) else {
            return 0;
        };
        // Keep at least one transfer, because a queue's first transfer identifies its owner.
        queue.drain(..queue.len().saturating_sub(keep.max(1))).len()
    }

    /// Records that a stream has connected, and returns its transfer.
    pub(in crate::serf) fn on_connected(
        &mut self,
        now: Time,
        stream: StreamId,
    ) -> Option<&Transfer> {
        let open = self.open.iter_mut().find(|it| it.stream == stream)?;
        let transfer = &mut open.transfer;
        transfer.connected = Some(now);
        transfer.round_trip = transfer.round_trip.min(now.since(transfer.opened));
        Some(transfer)
    }

    /// Returns when an ack last showed a queue that the streams of runs may have caused.
    pub(in crate::serf) const fn last_delay(&self) -> Option<Time> {
        self.uplink.delayed_at()
    }

    fn may_fill_uplink(&self, transfer: &Transfer) -> bool {
        transfer.is_of_distant_run() && !self.uplink.was_clear_since(transfer.testable_from())
    }

    /// Removes the transfers whose stream has ended or is no longer needed, and returns them.
    pub(in crate::serf) fn take_ended(
        &mut self,
        ctx: &mut Ctx<'_>,
        streams: &mut Streams,
        need: impl Fn(&Transfer) -> Need,
    ) -> Vec<Transfer> {
        let ended = self.open.extract_if(.., |open| {
            if need(&open.transfer) == Need::Never {
                streams.abort(ctx, open.stream);
            }
            !streams.is_open(open.stream)
        });
        let ended = Vec::from_iter(ended.map(|open| open.transfer));
        for transfer in &ended {
            if ctx.now.since(transfer.opened) >= SLOW {
                self.slow.insert(transfer.member.clone());
            } else {
                self.slow.remove(&transfer.member);
            }
            if transfer.is_distant_payload() {
                self.uplink.on_payload_ended();
            }
        }
        let is_idle = self.is_empty();
        if is_idle {
            self.uplink.on_idle();
        }
        // Forget the slow members when no transfer is left. Under constant load that never happens,
        // and the names of former members would pile up. So also clear the set when it has more
        // names than there are known members.
        if is_idle || self.slow.len() > ctx.table.known() {
            self.slow.clear();
        }
        ended
    }

    /// Opens streams while there is room. Returns the transfers that were dropped instead, because
    /// they are no longer needed or their member is not live.
    pub(in crate::serf) fn start(
        &mut self,
        ctx: &mut Ctx<'_>,
        streams: &mut Streams,
        need: impl Fn(&Transfer) -> Need,
    ) -> Vec<Transfer> {
        self.read_last_ack(ctx);
        let mut dropped = Vec::new();
        // The number of owners in a row that could not use their turn.
        let mut passed = 0;
        while passed < self.queues.len()
            && streams.has_spare()
            && let Some(mut queue) = self.queues.pop_front()
        {
            if let Some(at) = self.next_of(ctx, &queue, &need)
                && let Some(mut transfer) = queue.remove(at)
            {
                passed = 0;
                if need(&transfer) == Need::Now
                    && let Some(stream) = connect(ctx, streams, &mut transfer)
                {
                    transfer.is_reserved = !self.has_room(&transfer);
                    self.open.push(Open { stream, transfer });
                } else {
                    dropped.push(transfer);
                }
            } else {
                passed = passed.saturating_add(1);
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
        ctx: &Ctx<'_>,
        queue: &VecDeque<Transfer>,
        need: impl Fn(&Transfer) -> Need,
    ) -> Option<usize> {
        let owner = queue.front()?.job;
        let may_reserve = self.count_open(|it| it.is_reserved) < limits::TRANSFERS_RESERVED
            && self.count_open(|it| it.job.has_same_owner(owner)) < FEW;
        let has_slow_room = self.count_open(|it| self.slow.contains(&it.member)) < SHARE;
        let is_uplink_full = matches!(owner, Job::Run(_)) && !self.has_payload_room();
        for (at, transfer) in queue.iter().enumerate() {
            match need(transfer) {
                Need::Never => return Some(at),
                Need::Now if may_reserve || self.has_room(transfer) => (),
                // There is no room, or the owner's transfers have to wait. The owner skips this
                // turn.
                Need::Now | Need::Later => return None,
            }
            // A member at its limit is skipped, so that it does not hold up the members behind it.
            let is_slow = self.slow.contains(&transfer.member);
            let must_wait =
                is_uplink_full && transfer.is_payload() && distant_member(ctx, transfer).is_some();
            if (is_slow && !has_slow_room) || must_wait {
                continue;
            }
            let member_max = if is_slow { SLOW_MEMBER_MAX } else { SHARE };
            let is_to_member = |it: &Transfer| it.member == transfer.member;
            if self.count_open(is_to_member) < member_max
                && self.count_open(|it| it.job.has_same_owner(owner) && is_to_member(it)) == 0
            {
                return Some(at);
            }
        }
        None
    }

    /// Measures a round trip if a stream of a run may be filling the uplink. Returns when to call this again.
    pub(super) fn watch_uplink(&self, ctx: &mut Ctx<'_>, swim: &mut Swim) -> Option<Time> {
        let filling = self.open_transfers().filter(|it| self.may_fill_uplink(it));
        // A ping directly behind the first bytes shows a queue before the run loses its patience.
        let first = filling
            .map(|it| it.connected.unwrap_or_else(|| it.testable_from()))
            .min()?;
        if first > ctx.now {
            return Some(first);
        }
        if swim.shared.may_measure(ctx.now)
            && let Some(slot) = self.draw_watched(ctx)
        {
            swim.shared.measure(ctx, slot);
        }
        Some(ctx.now + WATCH_INTERVAL)
    }

    /// Draws a member to ping. Waiting members come first, because those with an open stream may be frozen.
    fn draw_watched(&self, ctx: &mut Ctx<'_>) -> Option<Slot> {
        let distant = self.of_runs().filter_map(|it| distant_member(ctx, it));
        let watched = Vec::from_iter(distant.take(WATCHED_MEMBERS));
        if watched.is_empty() {
            return None;
        }
        let index = ctx.rng.index(Purpose::Relay, watched.len());
        watched.get(index).copied()
    }

    /// Passes a new sample on to the uplink, if its member has a transfer of a run.
    fn read_last_ack(&mut self, ctx: &Ctx<'_>) {
        if let Some(last) = ctx.round_trips.last_distant()
            && let Some(sample) = self.uplink.take_if_new(last)
            && let Some(member) = ctx.table.find(sample.member)
            && let Some(idle) = self.idle_round_trip_to(member.name())
        {
            self.uplink.on_sample(sample, idle);
        }
    }

    fn idle_round_trip_to(&self, member: &Name) -> Option<Duration> {
        let transfers = self.of_runs().filter(|it| it.member == *member);
        transfers.map(|it| it.idle_round_trip).min()
    }

    /// Returns the waiting transfers of runs, and then the open ones.
    fn of_runs(&self) -> impl Iterator<Item = &Transfer> {
        let all = self.queues.iter().flatten().chain(self.open_transfers());
        all.filter(|it| it.is_of_run())
    }

    /// Returns `true` if another payload of a run may be sent to a distant member.
    fn has_payload_room(&self) -> bool {
        let filling = self.count_open(|it| it.is_distant_payload() && self.may_fill_uplink(it));
        let harmless = self.count_open(|it| it.is_distant_payload() && !self.may_fill_uplink(it));
        filling < self.uplink.payloads_max(harmless)
    }

    /// Returns `true` if a transfer needs no reserved stream.
    fn has_room(&self, transfer: &Transfer) -> bool {
        let sizes = self.open_transfers().map(|it| it.bytes);
        let expected = sizes.fold(0, usize::saturating_add);
        // The limit on bytes holds back only transfers that expect a large answer.
        self.open.len() < limits::TRANSFERS_MAX
            && (transfer.bytes == 0 || expected < limits::TRANSFER_BYTES_MAX)
    }

    fn count_open(&self, counts: impl Fn(&Transfer) -> bool) -> usize {
        self.open_transfers().filter(|it| counts(it)).count()
    }

    fn open_transfers(&self) -> impl Iterator<Item = &Transfer> {
        self.open.iter().map(|it| &it.transfer)
    }
}

/// Returns the member of a transfer, if the link to it may be narrow.
fn distant_member(ctx: &Ctx<'_>, transfer: &Transfer) -> Option<Slot> {
    let slot = ctx.table.slot(&transfer.member)?;
    (ctx.round_trips.assuming_distant(slot) >= LOCAL).then_some(slot)
}

/// Opens the stream of a transfer, if its member is live.
fn connect(ctx: &mut Ctx<'_>, streams: &mut Streams, transfer: &mut Transfer) -> Option<StreamId> {
    let slot = ctx.table.slot(&transfer.member)?;
    let to = ctx
        .table
        .find(slot)
        .filter(|it| it.is_live())?
        .socket_addr();
    let round_trip = ctx.round_trips.to(slot);
    // A run ends only after all its tries. If acks are quick, the link is not why they have failed, and more
    // time would only delay the result for a member behind a firewall.
    let earlier_tries = if transfer.is_of_run() && round_trip < LONG_ROUND_TRIP {
        0
    } else {
        transfer.earlier_tries
    };
    let stream = streams.open_transfer(ctx, to, round_trip, earlier_tries)?;
    transfer.opened = ctx.now;
    transfer.round_trip = ctx.round_trips.assuming_distant(slot);
    Some(stream)
}
