//! Finds out which release each member runs, and since when, for `serf status`.
//!
//! The release cannot travel with a member's tags: it would take room from them. So a node asks the
//! members when a client wants to know. An idle cluster sends nothing.
//!
//! ```text
//! asker -- AskRelease + ping --> member      one datagram
//!       <- Release, ack -------              HashiCorp's agents send only the ack
//! ```
//!
//! The ping tells such an agent from an unreachable one. A *round* repeats that datagram until the member's
//! release is clear. Rounds wait in a queue, so that a cluster of any size takes one request per
//! [`limits::RELEASES_FOUND_MAX`] members, and the answers do not overflow the socket.
//!
//! # Invariants
//!
//! - At most [`limits::RELEASES_ASKED_MAX`] datagrams are sent per [`ATTEMPT_INTERVAL`]. Rounds that have
//!   begun come first.
//! - Each [`Command::FindReleases`](crate::Command::FindReleases) gets one [`Reply::ReleasesFound`], or is refused.
//! - A member gets at most [`ATTEMPTS`] datagrams per [`refresh_interval`] and incarnation, however
//!   many clients ask.
//! - The last result stays if the member fails or leaves, unless there is a sign of a restart in
//!   between. It may then have been upgraded, and no release is better than a wrong one.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::command::{CommandError, Reply};
use crate::api::config::{Config, Wire};
use crate::api::event::Status;
use crate::api::io::{Activity, RequestId};
use crate::api::member_details::MemberDetails;
use crate::api::member_details::Release;
use crate::api::why::Reason;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::time::Time;
use crate::base::types::{GossipAddr, Incarnation, Name, SeqNo};
use crate::serf::transport::control::{Control, MemberControl, ReleaseAnswer};
use crate::state::address_budget::{AddressBudget, Listing};
use crate::state::ctx::{Ctx, To};
use crate::state::evidence::Evidence;
use crate::state::members::{Member, Table};
use crate::state::timer::Timer;
use crate::swim::Swim;
use crate::wire::{Message, Ping};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const ATTEMPTS: u8 = 6;
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(40);
/// Two answers that date the start of a process less than this apart mean the same start.
const UPTIME_JITTER_MAX: Duration = Duration::from_secs(1);
/// After this many acks without an answer, packet loss is an unlikely reason.
const ACKS_OF_SERF: u8 = 4;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Releases {
    members: BTreeMap<Name, Asked>,
    /// The members whose result is open, by the sequence number of their pings.
    open: BTreeMap<SeqNo, Name>,
    /// The open rounds that have attempts left. It can still have some that an answer has just ended.
    queue: VecDeque<SeqNo>,
    requests: Vec<Waiting>,
    /// Limits this node's answers, because the source of a datagram can be forged.
    answers: AddressBudget,
    /// When this node got its first member list.
    first_contact: Option<Time>,
}

/// A request that waits for the end of some rounds.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Waiting {
    id: RequestId,
    /// The members whose rounds may still be running.
    names: Vec<Name>,
    deadline: Time,
}

/// The latest round of attempts for one member, and the last result.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Asked {
    seq: SeqNo,
    attempts: u8,
    acks: u8,
    asked_at: Time,
    result: Option<Found>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Found {
    at: Time,
    incarnation: Incarnation,
    release: Release,
    /// The age of the member's process, if it has told that.
    uptime: Option<Duration>,
}

impl Found {
    fn uptime_at(&self, now: Time) -> Option<Duration> {
        Some(self.uptime?.saturating_add(now.since(self.at)))
    }
}

/// Returns for how long a result is current. A restart need not change anything else that this node
/// sees. A client that keeps asking causes about 200 datagrams per second at most.
fn refresh_interval(table: &Table) -> Duration {
    let members = u32::try_from(table.live().len()).unwrap_or(u32::MAX);
    (Duration::from_millis(5) * members).max(Duration::from_secs(1))
}

impl Releases {
    pub(in crate::serf) const fn new() -> Self {
        Self {
            members: BTreeMap::new(),
            open: BTreeMap::new(),
            queue: VecDeque::new(),
            requests: Vec::new(),
            answers: AddressBudget::new(
                limits::PINGS_PER_SECOND_MAX,
                limits::LISTED_PINGS_PER_SECOND_MAX,
            ),
            first_contact: None,
        }
    }

    pub(in crate::serf) const fn on_first_contact(&mut self, now: Time) {
        self.first_contact = Some(now);
    }

    /// Returns `true` if the member's result is missing or outdated, so that a new round is due.
    fn needs_round(&self, now: Time, config: &Config, table: &Table, name: &Name) -> bool {
        let interval = refresh_interval(table);
        self.members.get(name).is_none_or(|asked| {
            if self.open.contains_key(&asked.seq) {
                let wait = interval.saturating_add(config.swim.probe_timeout);
                return asked.attempts >= ATTEMPTS && now.since(asked.asked_at) >= wait;
            }
            let incarnation = table.named(name).map(|it| it.incarnation());
            now.since(asked.asked_at) >= interval
                || asked.result.as_ref().map(|it| it.incarnation) != incarnation
        })
    }

    /// Returns `true` if the member's round may still bring a result.
    fn is_running(&self, now: Time, config: &Config, name: &Name) -> bool {
        self.members.get(name).is_some_and(|it| {
            let may_answer =
                it.attempts < ATTEMPTS || now.since(it.asked_at) < config.swim.probe_timeout;
            self.open.contains_key(&it.seq) && may_answer
        })
    }

    /// Starts the rounds that are due for these members. `clock` is the time of the query clock.
    pub(in crate::serf) fn ask(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        clock: LamportTime,
        names: &[Name],
    ) {
        self.members
            .retain(|name, _| ctx.table.named(name).is_some());
        self.open.retain(|_, name| ctx.table.named(name).is_some());
        for name in names {
            if *name != ctx.config.name
                && ctx.table.named(name).is_some_and(Member::is_live)
                && self.needs_round(ctx.now, ctx.config, ctx.table, name)
            {
                self.begin_round(ctx, name);
            }
        }
        if !ctx.timers.is_armed(Timer::Releases) {
            self.step(ctx, swim, clock);
        }
    }

    /// Same as [`Self::ask`], and reports when the rounds of these members have ended.
    pub(in crate::serf) fn find(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        clock: LamportTime,
        id: RequestId,
        mut names: Vec<Name>,
    ) {
        if self.requests.len() >= limits::RELEASE_REQUESTS_MAX {
            return ctx.reply(id, Reply::Failed(CommandError::Busy));
        }
        names.truncate(limits::RELEASES_FOUND_MAX);
        self.ask(ctx, swim, clock, &names);
        self.requests.push(Waiting {
            id,
            names,
            deadline: ctx.now + limits::PING_TIMEOUT_MAX,
        });
        self.end_requests(ctx);
    }

    fn begin_round(&mut self, ctx: &mut Ctx<'_>, name: &Name) {
        let asked = self.members.entry(name.clone()).or_default();
        self.open.remove(&asked.seq);
        asked.seq = loop {
            let seq = SeqNo(ctx.rng.next_u32(Purpose::QueryId));
            if !self.open.contains_key(&seq) {
                break seq;
            }
        };
        (asked.attempts, asked.acks) = (0, 0);
        self.open.insert(asked.seq, name.clone());
        self.queue.push_back(asked.seq);
    }

    /// Sends the next attempts. Handles [`Timer::Releases`].
    pub(in crate::serf) fn step(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, clock: LamportTime) {
        let mut sent = Vec::new();
        while sent.len() < limits::RELEASES_ASKED_MAX
            && let Some(seq) = self.queue.pop_front()
        {
            let Some(name) = self.open.get(&seq) else {
                continue;
            };
            if !ctx.table.named(name).is_some_and(Member::is_live) {
                self.open.remove(&seq);
            } else if let Some(asked) = self.members.get_mut(name)
                && asked.attempts < ATTEMPTS
            {
                asked.attempts += 1;
                asked.asked_at = ctx.now;
                send_attempt(ctx, swim, clock, name.clone(), seq);
                sent.push(seq);
            }
        }
        for &seq in sent.iter().rev() {
            self.queue.push_front(seq);
        }
        self.end_requests(ctx);
    }

    /// Reports the requests that wait for nothing more, and arms the timer if any work is left.
    fn end_requests(&mut self, ctx: &mut Ctx<'_>) {
        for mut request in core::mem::take(&mut self.requests) {
            let is_over = |name: &mut Name| !self.is_running(ctx.now, ctx.config, name);
            while request.names.pop_if(is_over).is_some() {}
            if request.names.is_empty() || ctx.now >= request.deadline {
                ctx.reply(request.id, Reply::ReleasesFound);
            } else {
                self.requests.push(request);
            }
        }
        if !self.queue.is_empty() || !self.requests.is_empty() {
            ctx.arm_if_idle(Timer::Releases, ctx.now + ATTEMPT_INTERVAL);
        }
    }

    /// Answers a request from `source`.
    pub(in crate::serf) fn answer(
        &mut self,
        ctx: &mut Ctx<'_>,
        clock: LamportTime,
        source: SocketAddr,
        seq: SeqNo,
    ) {
        let addr = GossipAddr::from(source);
        let listing = Listing::of(ctx.table.at(addr).next());
        if !self
            .answers
            .take_one(ctx, addr, listing, "requests for the release")
        {
            return;
        }
        let answer = MemberControl::Release(ReleaseAnswer {
            seq,
            version: VERSION.into(),
            uptime: ctx.now.since(ctx.evidence.started()),
        });
        // It takes the same way as the ack, so that a firewall cannot make this agent look like Serf.
        let to = To::new(source, ctx.fallback_encoding());
        let message = Message::Serf(Control::Members(answer).message(ctx, clock));
        ctx.send(Activity::Serf, to, &[message]);
    }

    pub(in crate::serf) fn on_answer(&mut self, now: Time, table: &Table, answer: ReleaseAnswer) {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".+-".contains(&byte);
        if answer.version.len() <= limits::VERSION_BYTES_MAX
            && answer.version.bytes().all(is_plain)
            && let Some(name) = self.open.remove(&answer.seq)
            && let (Some(asked), Some(member)) = (self.members.get_mut(&name), table.named(&name))
        {
            // Each answer has another delay, which must not move the start of the same process.
            let known = asked.result.as_ref().and_then(|it| it.uptime_at(now));
            let known = known.filter(|it| it.abs_diff(answer.uptime) < UPTIME_JITTER_MAX);
            asked.result = Some(Found {
                at: now,
                incarnation: member.incarnation(),
                release: Release::Villein(answer.version),
                uptime: known.or(Some(answer.uptime)),
            });
        }
    }

    /// Counts an ack, if it answers one of the attempts.
    pub(crate) fn on_ack(&mut self, now: Time, table: &Table, seq: SeqNo) {
        let Some(name) = self.open.get(&seq) else {
            return;
        };
        let (Some(asked), Some(member)) = (self.members.get_mut(name), table.named(name)) else {
            return;
        };
        asked.acks = asked.acks.saturating_add(1);
        // A member that announces the native encoding runs Villein, so its answers were lost.
        if asked.acks >= ACKS_OF_SERF && !member.announces_native() {
            asked.result = Some(Found {
                at: now,
                incarnation: member.incarnation(),
                release: Release::Serf,
                uptime: None,
            });
            self.open.remove(&seq);
        }
    }

    pub(crate) fn details(
        &self,
        now: Time,
        config: &Config,
        table: &Table,
        evidence: &Evidence,
        member: &Member,
    ) -> MemberDetails {
        let (name, age) = (member.name(), table.status_age(member, now));
        if *name == config.name {
            return MemberDetails {
                status_age: Some(age),
                release: Some(Release::Villein(VERSION.into())),
                is_pending: false,
            };
        }
        let asked = self.members.get(name);
        let is_running = self.is_running(now, config, name);
        // A member that is gone cannot be asked, but Villein's agents announce the native encoding.
        let looks_like_serf =
            !member.is_live() && !member.announces_native() && config.wire != Wire::Memberlist;
        let found = asked.and_then(|it| it.result.as_ref());
        let found = found.filter(|it| member.is_live() || !has_restarted(evidence, member, it));
        let release = found.map(|it| it.release.clone());
        let uptime = found.and_then(|it| it.uptime_at(now));
        let has_returned = evidence.last_exit(name).is_some();
        // The members of the first list may have been alive for months.
        let is_from_first_list = self
            .first_contact
            .is_none_or(|at| member.status_since <= at + config.swim.probe_interval);
        MemberDetails {
            status_age: match uptime {
                _ if member.status != Status::Alive => Some(age),
                Some(uptime) if has_returned => Some(uptime.min(age)),
                Some(uptime) => Some(uptime),
                None => (has_returned || !is_from_first_list).then_some(age),
            },
            release: release.or_else(|| looks_like_serf.then_some(Release::Serf)),
            is_pending: member.is_live()
                && (is_running || self.needs_round(now, config, table, name)),
        }
    }
}

/// Returns `true` if a member that is gone has evidently run another process since it was asked.
fn has_restarted(evidence: &Evidence, member: &Member, found: &Found) -> bool {
    let has_stopped = evidence.announced_end(member.name()) > Some(found.at);
    let reason = evidence.last_exit(member.name()).and_then(|it| it.reason);
    found.incarnation != member.incarnation()
        || (has_stopped && reason.is_some_and(|it| it != Reason::Stopped))
}

fn send_attempt(ctx: &mut Ctx<'_>, swim: &mut Swim, clock: LamportTime, node: Name, seq: SeqNo) {
    // The member may be forged, with the address of a third party.
    if let Some(to) = ctx.table.slot(&node).and_then(|slot| ctx.to_slot(slot))
        && swim.shared.budgets.may_ping(ctx, to.addr)
    {
        let ask = Control::Members(MemberControl::AskRelease(seq)).message(ctx, clock);
        let source = None;
        let ping = Message::Ping(Ping { seq, node, source });
        ctx.send(Activity::Serf, to, &[Message::Serf(ask), ping]);
    }
}
