//! The asker's side of a complete query: polls for lost acks and responses, repeats a lost query, and
//! fetches responses that are too large for a datagram.
//!
//! A member that has not seen the query may have run it before a restart. So it answers a poll with
//! the id and the age of its process. The asker repeats the query only for a process that is older
//! than the query, and only that process runs it.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Asker, Origin, Queries, Reaction, Running};
use crate::api::event::QueryKey;
use crate::api::io::RequestId;
use crate::base::limits;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::base::time::Time;
use crate::base::types::{GossipAddr, Name, Slot};
use crate::serf::carrier::Control;
use crate::serf::direct::{Direct, GOSSIP_QUEUE_LONG, round_time};
use crate::serf::transfers::{Job, Need};
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;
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
    /// Members that will not respond, or ignore polls.
    given_up: SortedSet<Name>,
    /// Members whose large response is queued for a transfer. They are not polled meanwhile.
    fetching: SortedSet<Name>,
    is_paused: bool,
}

impl Retry {
    /// Stops polling a member.
    pub(super) fn give_up(&mut self, member: &Name) {
        self.given_up.insert(member.clone());
    }
}

type AllRunning = SortedMap<QueryKey, Running>;

impl Queries {
    /// Sends one of our queries directly, and schedules its first poll. Returns `false` if only
    /// gossip will carry it.
    pub(super) fn begin_retries(
        &mut self,
        ctx: &mut Ctx<'_>,
        direct: &mut Direct,
        query: &Query,
    ) -> bool {
        let key = QueryKey {
            ltime: query.ltime,
            id: query.id,
        };
        let Some(running) = self.running.get_mut(&key) else {
            return false;
        };
        let awaited = running.awaited.as_ref();
        // Under load, gossip tells the other members of the query clock too late, and their own
        // queries would be rejected as too old. So some filtered queries go to all of them.
        let is_loaded = ctx.queues.queries.len() >= GOSSIP_QUEUE_LONG || direct.is_backed_up();
        let shares_clock = is_loaded && query.ltime.0.is_multiple_of(limits::SEEN_TIMES / 4);
        let targets = awaited.filter(|_| !query.filters.is_empty() && !shares_clock);
        let targets = targets.map(|names| live_slots(ctx, names.iter()));
        let message = SerfMessage::Query(Box::new(query.clone()));
        let is_sent =
            direct.is_enabled() && direct.add_query(ctx, Job::Query(key, None), message, targets);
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
            given_up: SortedSet::new(),
            fetching: SortedSet::new(),
            is_paused: false,
        }));
        arm_retry(ctx, &self.running);
        is_sent
    }

    /// Handles the end of one of our queries.
    pub(super) fn end_retries(&self, ctx: &mut Ctx<'_>, running: &Running) {
        let Some(retry) = &running.retry else { return };
        let unfetched = retry
            .fetching
            .iter()
            .filter(|name| !running.responses.contains(name));
        let count = unfetched.count() as u64;
        if count > 0 {
            let millis = usize::try_from(retry.timeout.as_millis()).unwrap_or(usize::MAX);
            ctx.dropped("time in ms to fetch large query responses", millis, count);
        }
        arm_retry(ctx, &self.running);
    }

    /// Polls the members whose acks or responses are missing.
    pub(in crate::serf) fn on_retry(&mut self, ctx: &mut Ctx<'_>, direct: &mut Direct) {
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
            // A member whose large query still waits in our queue would only say that it lacks it.
            let unsent: SortedSet<&Name> =
                direct.transfers.waiting(Job::Query(key, None)).collect();
            let awaited = running.awaited.iter().flat_map(SortedSet::iter);
            let (unacked, acked): (Vec<&Name>, Vec<&Name>) = awaited
                .filter(|name| {
                    !retry.given_up.contains(name)
                        && !retry.fetching.contains(name)
                        && !unsent.contains(name)
                })
                .partition(|name| running.acks_wanted && !running.acks.contains(name));
            for (names, wants_ack) in [(unacked, true), (acked, false)] {
                let poll = Control::Poll(key, wants_ack).message(ctx, clock);
                direct.add_poll(poll, live_slots(ctx, names.into_iter()));
            }
        }
        arm_retry(ctx, &self.running);
    }

    /// Handles a control message about a query. Returns the encoded answer if it came on a stream.
    pub(in crate::serf) fn on_control(
        &mut self,
        ctx: &mut Ctx<'_>,
        direct: &mut Direct,
        (from, addr, is_stream): (Name, GossipAddr, bool),
        control: Control,
    ) -> Option<Box<[u8]>> {
        match control {
            Control::Poll(key, wants_ack) => {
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
                self.on_ready(ctx, direct, key, from, bytes);
            }
            Control::Fetch(_)
            | Control::Ready(..)
            | Control::Summary(_)
            | Control::Check(..)
            | Control::Reached(_)
            | Control::Wanted(_)
            | Control::Page(_) => (),
        }
        None
    }

    /// Queues the fetch of a member's large response. Returns `None` if there is nothing new to fetch.
    pub(in crate::serf) fn on_ready(
        &mut self,
        ctx: &Ctx<'_>,
        direct: &mut Direct,
        key: QueryKey,
        from: Name,
        bytes: usize,
    ) -> Option<()> {
        let running = self.running.get_mut(&key)?;
        let is_new = ctx.table.named(&from)?.is_live() && !running.responses.contains(&from);
        let retry = running.retry.as_mut().filter(|_| is_new)?;
        let is_first = retry.fetching.insert(from.clone());
        is_first.then(|| direct.transfers.add(Job::Fetch(key), from, bytes))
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
        let retry = awaiting(&mut self.running, key, from)?;
        let age = ctx.now.since(retry.started);
        // The two clocks may differ in speed.
        if uptime < age.saturating_add(age / 4) {
            retry.give_up(from);
            return None;
        }
        let job = Job::Query(key, Some(process));
        if direct.transfers.has(job, from) || !self.responder.may_react(ctx, Reaction::Retry) {
            return None;
        }
        let repeat = SerfMessage::Query(self.own_query(ctx, key, Some(process))?);
        direct.add_query(ctx, job, repeat, Some(live_slots(ctx, [from].into_iter())));
        Some(())
    }

    /// Returns one of our queries for a single member, with the time that remains. With the id of a
    /// process, it is wrapped in a repeat for that process.
    fn own_query(&self, ctx: &Ctx<'_>, key: QueryKey, process: Option<u64>) -> Option<Box<Query>> {
        let retry = self.running.get(&key)?.retry.as_ref()?;
        let SerfMessage::Query(mut query) = memberlist::decode_serf(&retry.query).ok()? else {
            return None;
        };
        query.timeout = retry.timeout.saturating_sub(ctx.now.since(retry.started));
        // HashiCorp's agent would keep a query that fits no packet in its gossip queue for ever.
        query.no_broadcast = true;
        let Some(process) = process else {
            return Some(query);
        };
        let repeat = Control::Repeat(process, memberlist::query(&query).into());
        Some(Box::new(repeat.query(ctx, self.seen.time())))
    }

    /// Returns the request of a [`Job::Query`].
    pub(in crate::serf) fn encode_own(
        &self,
        ctx: &Ctx<'_>,
        key: QueryKey,
        process: Option<u64>,
    ) -> Option<Box<[u8]>> {
        Some(memberlist::query(&*self.own_query(ctx, key, process)?).into())
    }

    /// Returns the request of a [`Job::Fetch`].
    pub(in crate::serf) fn encode_fetch(&self, ctx: &Ctx<'_>, key: QueryKey) -> Box<[u8]> {
        Control::Fetch(key).encoded(ctx, self.seen.time())
    }

    /// Returns whether a transfer of the query with this key is still needed.
    pub(in crate::serf) fn need(&self, key: QueryKey, job: Job, member: &Name) -> Need {
        let running = self
            .running
            .get(&key)
            .filter(|it| !it.responses.contains(member));
        match running.and_then(|it| it.retry.as_ref()) {
            None => Need::Never,
            Some(retry) if retry.is_paused && job == Job::Fetch(key) => Need::Later,
            Some(_) => Need::Now,
        }
    }

    /// Handles the end of a fetch. If it has failed, the member is polled again.
    pub(in crate::serf) fn on_fetch_end(&mut self, key: QueryKey, member: &Name) {
        if let Some(retry) = self.running.get_mut(&key).and_then(|it| it.retry.as_mut()) {
            retry.fetching.remove(member);
        }
    }

    /// Pauses or resumes the fetching of large responses to an operator's query.
    pub(in crate::serf) fn pause(&mut self, id: RequestId, is_paused: bool) {
        if let Some(key) = self.find(|running| running.asker == Asker::Command(id))
            && let Some(retry) = self.running.get_mut(&key).and_then(|it| it.retry.as_mut())
        {
            retry.is_paused = is_paused;
        }
    }
}

fn arm_retry(ctx: &mut Ctx<'_>, running: &AllRunning) {
    let retries = running.values().filter_map(|it| it.retry.as_ref());
    match retries.map(|retry| retry.next).min() {
        Some(at) => ctx.arm(Timer::QueryRetry, at),
        None => ctx.timers.disarm(Timer::QueryRetry),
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

/// Returns the slots of those members that are live.
fn live_slots<'a>(ctx: &Ctx<'_>, names: impl Iterator<Item = &'a Name>) -> Vec<Slot> {
    let is_live = |slot: &Slot| ctx.table.find(*slot).is_some_and(|member| member.is_live());
    let slots = names.filter_map(|name| ctx.table.slot(name));
    slots
        .filter(|slot| is_live(slot) && *slot != ctx.table.me())
        .collect()
}
