//! The asker's side of a complete query: polls for lost acks and responses, repeats a lost query, and
//! fetches responses that are too large for a datagram.
//!
//! A member that has not seen the query may have run it before a restart. So it answers a poll with
//! the id and the age of its process. The asker repeats the query only for a process that is older
//! than the query, and only that process runs it.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Asker, Origin, Queries, Running};
use crate::api::deadline::TimerKind;
use crate::api::event::QueryKey;
use crate::api::io::{RequestId, StreamId};
use crate::base::limits;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::base::time::Time;
use crate::base::types::{GossipAddr, Name, Slot};
use crate::serf::carrier::Control;
use crate::serf::direct::{Direct, round_time};
use crate::state::ctx::Ctx;
use crate::swim::{Check, Swim};
use crate::wire::{Query, SerfMessage, memberlist};

/// The pause between two polls grows to this part of the query's timeout. If 20 percent of all
/// packets are lost, that many polls leave fewer than one in a billion responses missing.
const POLLS: u32 = 24;

/// The retries of one of our queries.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Retry {
    /// The query in memberlist's encoding.
    query: Box<[u8]>,
    started: Time,
    timeout: Duration,
    next: Time,
    pause: Duration,
    /// Members that are not polled: they will not respond, or their response waits to be fetched.
    settled: SortedSet<Name>,
    /// Members whose large response waits to be fetched.
    ready: VecDeque<Name>,
    is_paused: bool,
}

impl Retry {
    /// Stops polling a member.
    pub(super) fn give_up(&mut self, member: &Name) {
        self.settled.insert(member.clone());
    }
}

type AllRunning = SortedMap<QueryKey, Running>;

/// The large responses that are being fetched.
pub(super) type Fetches = Vec<(StreamId, QueryKey, Name)>;

impl Queries {
    /// Sends one of our queries directly, and schedules its first poll. Returns `false` if only
    /// gossip will carry it.
    pub(super) fn begin_retries(
        &mut self,
        ctx: &mut Ctx<'_>,
        direct: &mut Direct,
        query: &Query,
    ) -> bool {
        let (ltime, id) = (query.ltime, query.id);
        let Some(running) = self.running.get_mut(&QueryKey { ltime, id }) else {
            return false;
        };
        let awaited = running.awaited.as_ref();
        let targets = awaited.filter(|_| !query.filters.is_empty());
        let targets = targets.map(|names| live_slots(ctx, names.iter()));
        let message = SerfMessage::Query(Box::new(query.clone()));
        let is_sent = direct.is_enabled() && direct.add(message, targets);
        let members = awaited.map_or(0, SortedSet::len);
        let pause = (ctx.config.swim.gossip_interval / 2).saturating_add(round_time(members));
        // Gossip needs several rounds to reach all members.
        let next = ctx.now + if is_sent { pause } else { query.timeout / 4 };
        running.retry = Some(Box::new(Retry {
            query: memberlist::query(query).into(),
            started: ctx.now,
            timeout: query.timeout,
            next,
            pause,
            settled: SortedSet::new(),
            ready: VecDeque::new(),
            is_paused: false,
        }));
        arm_retry(ctx, &self.running);
        is_sent
    }

    /// Handles the end of one of our queries.
    pub(super) fn end_retries(&self, ctx: &mut Ctx<'_>, key: QueryKey, running: &Running) {
        let Some(retry) = &running.retry else { return };
        let fetching = self.fetches.iter().filter(|(_, of, _)| *of == key);
        let unfetched = (fetching.map(|(.., name)| name).chain(&retry.ready))
            .filter(|name| !running.responses.contains(name));
        let count = unfetched.count() as u64;
        if count > 0 {
            let millis = usize::try_from(retry.timeout.as_millis()).unwrap_or(usize::MAX);
            ctx.dropped("time in ms to fetch large query responses", millis, count);
        }
        arm_retry(ctx, &self.running);
    }

    /// Polls the members whose acks or responses are missing.
    pub(in crate::serf) fn on_retry(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        direct: &mut Direct,
    ) {
        self.fetch_next(ctx, swim);
        let (clock, is_backed_up) = (self.seen.time(), direct.is_backed_up());
        let due = |(&key, running): (&QueryKey, &Running)| {
            (running.retry.as_ref()?.next <= ctx.now).then_some(key)
        };
        for key in Vec::from_iter(self.running.iter().filter_map(due)) {
            let Some(running) = self.running.get_mut(&key) else {
                continue;
            };
            let Some(retry) = &mut running.retry else {
                continue;
            };
            retry.next = ctx.now + retry.pause;
            if is_backed_up {
                continue;
            }
            let longer = retry.pause.saturating_add(retry.pause / 2);
            retry.pause = longer.min(retry.timeout / POLLS).max(retry.pause);
            let awaited = running.awaited.iter().flat_map(SortedSet::iter);
            let (unacked, acked): (Vec<&Name>, Vec<&Name>) = awaited
                .filter(|name| !retry.settled.contains(name))
                .partition(|name| running.acks_wanted && !running.acks.contains(name));
            for (names, wants_ack) in [(unacked, true), (acked, false)] {
                let poll = Control::Poll(key, wants_ack).message(ctx, clock);
                direct.add(poll, Some(live_slots(ctx, names.into_iter())));
            }
        }
        direct.start(ctx, swim.streams());
        arm_retry(ctx, &self.running);
    }

    /// Handles a control message about a query. Returns the encoded answer if it came on a stream.
    pub(in crate::serf) fn on_control(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        direct: &mut Direct,
        (from, addr, is_stream): (Name, GossipAddr, bool),
        control: Control,
    ) -> Option<Box<[u8]>> {
        match control {
            Control::Poll(key, wants_ack) if self.responder.may_react(ctx) => {
                let asker = Origin {
                    key,
                    addr,
                    node: from,
                    relay_factor: 0,
                };
                self.responder.on_poll(ctx, &self.seen, &asker, wants_ack);
            }
            Control::Repeat(process, query) => self.on_repeat(ctx, process, &query),
            Control::Fetch(key) if is_stream => return self.responder.on_fetch(ctx, key),
            Control::Unseen(key, process, uptime) => {
                self.on_unseen(ctx, direct, (key, &from), process, uptime);
            }
            Control::Declined(key) => awaiting(&mut self.running, key, &from)?.give_up(&from),
            Control::Ready(key, bytes) if bytes <= limits::RESPONSE_BYTES_MAX => {
                self.on_ready(ctx, key, from)?;
                self.fetch_next(ctx, swim);
            }
            Control::Poll(..) | Control::Fetch(_) | Control::Ready(..) | Control::Summary(_) => (),
        }
        None
    }

    /// Queues the fetch of a member's large response. Returns `None` if there is nothing new to fetch.
    pub(super) fn on_ready(&mut self, ctx: &Ctx<'_>, key: QueryKey, from: Name) -> Option<()> {
        let running = self.running.get_mut(&key)?;
        let is_new = ctx.table.named(&from)?.is_live() && !running.responses.contains(&from);
        let retry = running.retry.as_mut().filter(|_| is_new)?;
        let is_first = retry.settled.insert(from.clone());
        is_first.then(|| retry.ready.push_back(from))
    }

    /// Repeats a query for a member that has not seen it, unless its process may be a successor of
    /// one that has.
    fn on_unseen(
        &mut self,
        ctx: &mut Ctx<'_>,
        direct: &mut Direct,
        (key, from): (QueryKey, &Name),
        process: u64,
        uptime: Duration,
    ) -> Option<()> {
        let clock = self.seen.time();
        let retry = awaiting(&mut self.running, key, from)?;
        let age = ctx.now.since(retry.started);
        // The two clocks may differ in speed.
        if uptime < age.saturating_add(age / 4) {
            retry.give_up(from);
            return None;
        }
        let SerfMessage::Query(mut query) = memberlist::decode_serf(&retry.query).ok()? else {
            return None;
        };
        query.timeout = retry.timeout.saturating_sub(age);
        let repeat = Control::Repeat(process, memberlist::query(&query).into());
        let targets = live_slots(ctx, [from].into_iter());
        self.responder
            .may_react(ctx)
            .then(|| _ = direct.add(repeat.message(ctx, clock), Some(targets)))
    }

    /// Pauses or resumes the fetching of large responses to an operator's query.
    pub(in crate::serf) fn pause(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        id: RequestId,
        is_paused: bool,
    ) {
        if let Some(key) = self.find(|running| running.asker == Asker::Command(id))
            && let Some(retry) = self.running.get_mut(&key).and_then(|it| it.retry.as_mut())
        {
            retry.is_paused = is_paused;
            self.fetch_next(ctx, swim);
        }
    }

    /// Forgets the fetches that have ended, and starts the next ones. After a failed fetch the
    /// member is polled again.
    pub(in crate::serf) fn fetch_next(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        let streams = swim.streams();
        self.fetches.retain(|(id, key, name)| {
            let running = self.running.get_mut(key);
            let has_arrived = running
                .as_ref()
                .is_some_and(|it| it.responses.contains(name));
            let goes_on = streams.is_open(*id) && !has_arrived;
            if !goes_on && let Some(retry) = running.and_then(|it| it.retry.as_mut()) {
                retry.settled.remove(name);
            }
            goes_on
        });
        while self.fetches.len() < limits::FETCHES_MAX
            && streams.has_spare()
            && let Some((key, name)) = take_ready(&mut self.running)
        {
            let request = memberlist::query(&Control::Fetch(key).query(ctx, self.seen.time()));
            if let Some(to) = ctx.table.named(&name).map(|member| member.socket_addr())
                && let Some(id) = streams.open_check(ctx, to, Check::Request(request.into()))
            {
                ctx.arm_in(TimerKind::Stream(id), ctx.config.swim.stream_timeout);
                self.fetches.push((id, key, name));
            }
        }
    }
}

fn arm_retry(ctx: &mut Ctx<'_>, running: &AllRunning) {
    let retries = running.values().filter_map(|it| it.retry.as_ref());
    match retries.map(|retry| retry.next).min() {
        Some(at) => ctx.arm(TimerKind::QUERY_RETRY, at),
        None => ctx.timers.disarm(TimerKind::QUERY_RETRY),
    }
}

/// Returns the retries of a query if it still waits for this member.
fn awaiting<'a>(
    running: &'a mut AllRunning,
    key: QueryKey,
    member: &Name,
) -> Option<&'a mut Retry> {
    let running = running.get_mut(&key)?;
    let is_awaited = running.awaited.as_ref()?.contains(member);
    running.retry.as_deref_mut().filter(|_| is_awaited)
}

/// Takes the next member to fetch from.
fn take_ready(running: &mut AllRunning) -> Option<(QueryKey, Name)> {
    let has_work = |retry: &Retry| !retry.is_paused && !retry.ready.is_empty();
    loop {
        let (&key, _) = running
            .iter()
            .find(|(_, it)| it.retry.as_deref().is_some_and(has_work))?;
        let query = running.get_mut(&key)?;
        let retry = query.retry.as_mut()?;
        let member = retry.ready.pop_front()?;
        if !query.responses.contains(&member) {
            return Some((key, member));
        }
        // A relay has brought the response meanwhile. Its ack may still need a poll.
        retry.settled.remove(&member);
    }
}

/// Returns the slots of those members that are live.
fn live_slots<'a>(ctx: &Ctx<'_>, names: impl Iterator<Item = &'a Name>) -> Vec<Slot> {
    let is_live = |slot: &Slot| ctx.table.find(*slot).is_some_and(|member| member.is_live());
    let slots = names.filter_map(|name| ctx.table.slot(name));
    slots
        .filter(|slot| is_live(slot) && *slot != ctx.table.me())
        .collect()
}
