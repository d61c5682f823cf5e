//! Joins: by command, and retry-join, which repeats until a target responds (protocol.md 1.11, 2.3;
//! cli.md 3.7).

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::command::{CommandError, ExchangeError, JoinError, Reply};
use crate::api::config::RetryJoin;
use crate::api::event::{Event, ShutdownReason};
use crate::api::io::{Host, Output, RequestId, ResolveError, ResolveId};
use crate::api::log::Log;
use crate::api::why::Cause;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::sorted::SortedSet;
use crate::base::time::{Time, nanos};
use crate::base::types::{Addr, GossipAddr, JoinTarget, TargetAddr};
use crate::serf::contacts::Contacts;
use crate::serf::contacts::seeds::{Ports, Seeds};
use crate::serf::intent::announce_join;
use crate::serf::reply;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;
use crate::swim::{ExchangeKind, Swim};

/// The queue of joins. The first one is in progress.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Joins {
    queue: VecDeque<Join>,
    resolves: u64,
    /// Number of failed attempts to reach the retry-join targets.
    retries: u32,
    /// Set once a retry-join target has responded. From then on the targets are seeds: they are
    /// contacted again while none is alive.
    standing: bool,
    seeds: Seeds,
    /// See [`Options::bind_port`](crate::Options::bind_port).
    pub(super) bind_port: Option<u16>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Join {
    origin: Origin,
    targets: VecDeque<JoinTarget>,
    /// Addresses of the current target that remain to be contacted.
    addrs: VecDeque<Addr>,
    /// The current target, if it has no port and there are two to try (U-138).
    portless: Option<(JoinTarget, Ports)>,
    /// The pending DNS lookup: its id, the target, and the target's host name.
    resolving: Option<(ResolveId, JoinTarget, String)>,
    kind: JoinKind,
    begun: Option<Time>,
    contacted: u32,
    errors: Vec<JoinError>,
}

/// The properties of a join that decide whether it skips past user events.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(in crate::serf) struct JoinKind {
    pub(in crate::serf) replay: bool,
    /// Set unless an operator has asked for it.
    pub(in crate::serf) is_automatic: bool,
    /// Set if it began before this node's first contact with its cluster.
    pub(in crate::serf) is_first: bool,
    /// Set if, in addition, it is an operator's join or the first attempt of the retry-join. Only
    /// such a join makes a process with a snapshot skip the events that it has missed.
    pub(in crate::serf) is_initial: bool,
}

impl Join {
    /// Records and logs a target that was not reached. It is logged at once, because a join that
    /// reaches another target logs no errors at its end.
    fn missed(&mut self, ctx: &mut Ctx<'_>, error: JoinError) {
        ctx.log(Log::JoinTargetFailed(error.clone()));
        self.errors.push(error);
    }

    fn ports(&self) -> Option<Ports> {
        self.portless.as_ref().map(|&(_, ports)| ports)
    }

    fn unresolved(&mut self, ctx: &mut Ctx<'_>, target: &JoinTarget, reason: String) {
        let target = target.to_string();
        self.missed(ctx, JoinError::Resolve { target, reason });
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Origin {
    Command(RequestId),
    Retry,
    /// Resolves the names of the retry-join targets again, without contacting them.
    Refresh,
}

impl Joins {
    pub(super) fn new(bind_port: Option<u16>) -> Self {
        Self {
            bind_port,
            ..Self::default()
        }
    }

    /// Continues after a checkpoint, without the addresses of the seeds.
    #[cfg(feature = "record")]
    pub(super) const fn resume(&mut self, has_joined: bool) {
        self.standing = has_joined;
    }

    /// Returns `true` once a retry-join target has responded.
    #[cfg(feature = "record")]
    pub(super) const fn has_joined(&self) -> bool {
        self.standing
    }

    /// Returns the addresses of the retry-join targets, except this node's `own`.
    pub(super) fn target_addrs(&self, own: GossipAddr) -> SortedSet<Addr> {
        let mut addrs: SortedSet<Addr> = self.seeds.addrs().collect();
        addrs.remove(&Addr::from(own));
        addrs
    }

    /// Returns `true` while a join is under way.
    pub(super) fn is_busy(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Returns `true` if a target may still answer at once: a join has begun to contact it less
    /// than `patience` ago.
    pub(super) fn is_fresh(&self, now: Time, patience: Duration) -> bool {
        self.queue
            .front()
            .and_then(|join| join.begun)
            .is_some_and(|begun| now.since(begun) < patience)
    }
}

impl Contacts {
    /// Queues a join that gets a reply. One join runs at a time.
    pub(in crate::serf) fn join(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        id: RequestId,
        targets: Vec<JoinTarget>,
        kind: JoinKind,
    ) {
        if !ctx.is_member() {
            return reply(ctx, id, Reply::Failed(CommandError::NotAlive));
        }
        if self.joins.queue.len() >= limits::JOINS_MAX || targets.len() > limits::JOIN_TARGETS_MAX {
            return reply(ctx, id, Reply::Failed(CommandError::Busy));
        }
        self.queue_join(ctx, swim, Origin::Command(id), targets, kind);
    }

    /// Starts an attempt to reach the retry-join targets. If a seed is alive, it only resolves
    /// their names again. `is_first` is set before this node's first contact with its cluster.
    pub(in crate::serf) fn on_retry_join(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        is_first: bool,
    ) {
        if !ctx.is_member() {
            return;
        }
        let Some(retry) = &ctx.config.serf.retry_join else {
            return;
        };
        let (targets, replay) = (retry.targets.clone(), retry.replay);
        let kind = JoinKind {
            replay,
            is_automatic: true,
            is_first,
            is_initial: is_first && !self.joins.standing && self.joins.retries == 0,
        };
        // After an upgrade the addresses of the seeds are unknown, and a join finds them.
        if self.joins.standing && !self.joins.seeds.is_empty() {
            if self.seed_lives(ctx) {
                return self.queue_join(ctx, swim, Origin::Refresh, targets, kind);
            }
            ctx.log(Log::SeedsGone);
        }
        ctx.log(Log::RetryJoin(replay));
        self.queue_join(ctx, swim, Origin::Retry, targets, kind);
    }

    fn queue_join(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        origin: Origin,
        targets: Vec<JoinTarget>,
        kind: JoinKind,
    ) {
        self.joins.queue.push_back(Join {
            origin,
            targets: targets.into(),
            addrs: VecDeque::new(),
            portless: None,
            resolving: None,
            kind,
            begun: None,
            contacted: 0,
            errors: Vec::new(),
        });
        if self.joins.queue.len() == 1 {
            self.advance_join(ctx, swim);
        }
    }

    /// Runs the first join until it waits for a lookup or an exchange. When it ends, the next one
    /// starts.
    fn advance_join(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        while let Some(join) = self.joins.queue.front_mut() {
            if join.begun.replace(ctx.now).is_none() && join.origin != Origin::Refresh {
                ctx.log(Log::Joining(
                    join.targets.iter().cloned().collect(),
                    join.kind.replay,
                ));
            }
            // All addresses of one target are contacted before the next target is looked up.
            if let Some(Addr(to)) = join.addrs.pop_front() {
                let retried = join.origin == Origin::Retry;
                let kind = if retried {
                    ExchangeKind::RetryJoin
                } else {
                    ExchangeKind::Join
                };
                return swim.streams().contact(ctx, kind, to);
            }
            let Some(target) = join.targets.pop_front() else {
                if let Some(done) = self.joins.queue.pop_front() {
                    self.end_join(ctx, done);
                }
                continue;
            };
            let advertised = ctx.config.advertise.port();
            let parsed = target.read(advertised);
            let bind_port = self.joins.bind_port;
            join.portless = bind_port
                .filter(|&bound| target.read(bound) != parsed)
                .map(|bound| (target.clone(), Ports { advertised, bound }));
            match parsed {
                // A refresh only looks up names, so a plain address needs nothing.
                TargetAddr::Addr(_) if join.origin == Origin::Refresh => (),
                TargetAddr::Addr(addr) => {
                    join.addrs.push_back(Addr(addr));
                    if join.origin == Origin::Retry {
                        let addrs = join.addrs.iter().copied();
                        self.joins.seeds.set(target, addrs, join.ports());
                    }
                }
                TargetAddr::Bad(reason) => join.unresolved(ctx, &target, reason),
                TargetAddr::Host(name, port) => {
                    self.joins.resolves = self.joins.resolves.saturating_add(1);
                    let id = ResolveId(self.joins.resolves);
                    join.resolving = Some((id, target, name.clone()));
                    ctx.out.push(Output::Resolve {
                        id,
                        host: Box::new(Host { name, port }),
                    });
                    return;
                }
            }
        }
    }

    /// Returns the kinds of the pending joins. The first is in progress, and its kind applies only to
    /// its own exchanges (U-35).
    pub(in crate::serf) fn join_kinds(&self) -> impl Iterator<Item = JoinKind> {
        self.joins.queue.iter().map(|join| join.kind)
    }

    /// Returns `true` while a join with [`JoinKind::is_initial`] is pending.
    pub(in crate::serf) fn has_initial_join(&self) -> bool {
        self.join_kinds().any(|join| join.is_initial)
    }

    /// Handles a first contact that has overtaken the pending joins. It has decided about the past
    /// events, and they must not skip those that are sent from now on.
    pub(in crate::serf) fn overtake_joins(&mut self) {
        for join in self.joins.queue.iter_mut().filter(|join| !join.kind.replay) {
            join.kind.is_automatic = true;
        }
    }

    /// Handles the result of a DNS lookup. Results that no join waits for are ignored.
    pub(crate) fn on_resolved(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        id: ResolveId,
        result: Result<Box<[SocketAddr]>, ResolveError>,
    ) {
        let Some(join) = self.joins.queue.front_mut() else {
            return;
        };
        let Some((_, target, host)) = join.resolving.take_if(|(waiting, ..)| *waiting == id) else {
            return;
        };
        let result = result
            .map_err(|ResolveError(reason)| reason)
            .and_then(|addrs| {
                if addrs.is_empty() {
                    Err(alloc::format!("lookup {host}: no such host"))
                } else {
                    Ok(addrs)
                }
            });
        match result {
            Ok(addrs) => {
                // Keep the resolver's order, and contact a repeated address only once.
                let mut seen = SortedSet::new();
                join.addrs.extend(
                    addrs
                        .iter()
                        .filter(|&&addr| seen.insert(addr))
                        .map(|&addr| Addr(addr)),
                );
                let over = join.addrs.len().saturating_sub(limits::RESOLVED_MAX);
                join.addrs.truncate(limits::RESOLVED_MAX);
                if over > 0 {
                    ctx.dropped("addresses of one name", limits::RESOLVED_MAX, over as u64);
                }
                if matches!(join.origin, Origin::Retry | Origin::Refresh) {
                    let addrs = join.addrs.iter().copied();
                    self.joins.seeds.set(target, addrs, join.ports());
                }
                if join.origin == Origin::Refresh {
                    join.addrs.clear();
                }
            }
            Err(reason) => {
                // The name server may be unreachable together with the seeds, so use the last known
                // addresses.
                if join.origin == Origin::Retry {
                    let known = self.joins.seeds.last_lookup(&target, join.ports());
                    join.addrs.extend(known);
                }
                join.unresolved(ctx, &target, reason);
            }
        }
        self.advance_join(ctx, swim);
    }

    /// Handles the end of the exchange with one address.
    pub(crate) fn on_join_exchange(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        to: SocketAddr,
        result: Result<(), ExchangeError>,
    ) {
        if let Some(join) = self.joins.queue.front_mut() {
            if let Some((target, ports)) = &join.portless {
                let [first, second] = ports.at(Addr(to));
                if result.is_ok() {
                    // A seed that reaches itself at the bound port is listed at the advertised one.
                    let is_us = first == Addr::from(ctx.config.advertise);
                    let seed = if is_us { first } else { Addr(to) };
                    self.joins.seeds.confirm(target, seed, *ports);
                } else if Addr(to) == first {
                    join.addrs.push_front(second);
                }
            }
            match result {
                Ok(()) => {
                    join.contacted = join.contacted.saturating_add(1);
                    if matches!(join.origin, Origin::Command(_)) {
                        self.entry_points.add(ctx, to);
                    }
                }
                Err(reason) => {
                    join.missed(
                        ctx,
                        JoinError::Contact {
                            host: alloc::format!("{}", to.ip()),
                            reason,
                        },
                    );
                }
            }
            self.advance_join(ctx, swim);
        }
    }

    fn end_join(&mut self, ctx: &mut Ctx<'_>, join: Join) {
        let Join {
            origin,
            contacted,
            errors,
            ..
        } = join;
        if contacted > 0 {
            // A leave may have started meanwhile. A join intent after it would make this node look
            // failed instead of left.
            if ctx.is_member() {
                announce_join(ctx);
            }
            ctx.log(Log::Joined(contacted));
            if !ctx.table.has_live_others() {
                ctx.log(Log::JoinedItself);
            }
        } else if !errors.is_empty() {
            ctx.log(Log::JoinFailed(errors.clone()));
        }
        match origin {
            Origin::Command(id) => return reply(ctx, id, Reply::Joined { contacted, errors }),
            Origin::Retry if contacted > 0 => {
                self.joins.standing = true;
                ctx.evidence.end_trouble(Cause::JoinFailing);
                ctx.log(Log::JoinCompleted(contacted));
                self.arm_seeds(ctx);
            }
            Origin::Refresh => self.arm_seeds(ctx),
            Origin::Retry => self.retry_later(ctx, errors),
        }
        self.arm_reconnect(ctx);
    }

    /// Returns `true` if a live member has a seed's address.
    ///
    /// If no seed has an address other than our own, the result is `false` only while this node is
    /// alone and a target is a host name. The name server may return only our own address to the
    /// first node that asks.
    fn seed_lives(&self, ctx: &Ctx<'_>) -> bool {
        let me = Addr::from(ctx.config.advertise);
        let seeds = &self.joins.seeds;
        if seeds.addrs().all(|seed| seed == me) {
            return ctx.table.has_live_others() || !seeds.has_names();
        }
        let mut others = ctx.table.live_others();
        others.any(|member| seeds.contains(Addr(member.socket_addr())))
    }

    /// Arms the timer for the next check of the retry-join targets, once one of them has responded
    /// (U-46).
    ///
    /// If no seed is alive, all targets are contacted again after `interval` plus a jitter of up to
    /// `interval`.
    ///
    /// Otherwise host names are resolved again, because they may have new addresses of unknown
    /// members. The jitter is then up to `2 * live members * interval`, so that the whole cluster
    /// resolves them about once per `interval`.
    pub(super) fn arm_seeds(&self, ctx: &mut Ctx<'_>) {
        let Some(&RetryJoin { interval, .. }) = ctx.config.serf.retry_join.as_ref() else {
            return;
        };
        if !self.joins.standing || !ctx.is_member() {
            return;
        }
        let spread = if !self.seed_lives(ctx) {
            interval
        } else if self.joins.seeds.has_names() {
            interval
                .saturating_mul(u32::try_from(ctx.table.live().len()).unwrap_or(u32::MAX))
                .saturating_mul(2)
        } else {
            return;
        };
        let latest = ctx.now + interval.saturating_add(spread);
        if ctx
            .timers
            .deadline(Timer::RetryJoin)
            .is_none_or(|at| at > latest)
        {
            let jitter = jitter(ctx, spread);
            ctx.arm_in(Timer::RetryJoin, interval.saturating_add(jitter));
        }
    }

    /// Checks the seeds after a member has gone, if it had a seed's address or no other member is
    /// live. In other cases the check is skipped: it scans all live members, and thousands may go
    /// at once.
    pub(in crate::serf) fn on_gone(&self, ctx: &mut Ctx<'_>, addr: GossipAddr) {
        let addr = Addr(addr.socket_addr());
        if self.joins.seeds.contains(addr) || !ctx.table.has_live_others() {
            self.arm_seeds(ctx);
        }
    }

    /// Resumes all attempts after the node has rejoined, retry-join too, whether or not a target has
    /// ever responded.
    pub(in crate::serf) fn resume(&self, ctx: &mut Ctx<'_>) {
        self.arm_reconnect(ctx);
        let Some(&RetryJoin { interval, .. }) = ctx.config.serf.retry_join.as_ref() else {
            return;
        };
        if self.joins.standing {
            return self.arm_seeds(ctx);
        }
        ctx.arm_if_idle(Timer::RetryJoin, ctx.now + interval);
    }

    /// Returns the retry-join targets if they were tried, and no name server knows an address of any.
    pub(crate) fn unresolved_targets(&self, retry_join: Option<&RetryJoin>) -> Vec<String> {
        match retry_join {
            Some(retry) if self.joins.retries > 0 && self.joins.seeds.is_empty() => {
                retry.targets.iter().map(ToString::to_string).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns `true` if this node has never known another member. It then contacts its targets
    /// only by joins, which count the attempts and announce it.
    pub(super) fn awaits_join(&self, ctx: &Ctx<'_>) -> bool {
        let knows = ctx.table.has_live_others()
            || !ctx.table.failed().is_empty()
            || !self.former.is_empty()
            || !self.departures.is_empty();
        !self.joins.standing && !knows
    }

    /// Returns `true` if another attempt to join the retry-join targets is under way or will
    /// follow.
    pub(super) fn retries_join(&self, ctx: &Ctx<'_>) -> bool {
        self.joins.is_busy() || ctx.timers.is_armed(Timer::RetryJoin)
    }

    /// Schedules the next attempt to reach the retry-join targets. A retry limit of N allows N + 1
    /// attempts; 0 means no limit (cli.md 3.7).
    fn retry_later(&mut self, ctx: &mut Ctx<'_>, errors: Vec<JoinError>) {
        let Some(&RetryJoin { interval, max, .. }) = ctx.config.serf.retry_join.as_ref() else {
            return;
        };
        // A target that is down may be restarting or retired. An agent that is alone has other signs.
        let is_lasting = |error: &&JoinError| match error {
            JoinError::Resolve { .. }
            | JoinError::Contact {
                reason: ExchangeError::Dial { .. },
                ..
            } => false,
            JoinError::Contact { reason, .. } => {
                reason.shows_other_key() || (!self.joins.standing && self.joins.retries > 0)
            }
        };
        if let Some(error) = errors.iter().find(is_lasting)
            && ctx.table.has_live_others()
        {
            let text = alloc::format!(
                "joins fail, so the cluster may be split. {error}. Check 'retry_join', the keys and the labels."
            );
            ctx.trouble(Cause::JoinFailing, &text, interval.saturating_mul(3));
        }
        if self.joins.standing {
            let jitter = jitter(ctx, interval);
            ctx.log(Log::RetryJoinFailed(errors, interval + jitter));
            return ctx.arm_in(Timer::RetryJoin, interval + jitter);
        }
        self.joins.retries = self.joins.retries.saturating_add(1);
        if max > 0 && self.joins.retries > max {
            ctx.log(Log::RetryJoinExhausted);
            ctx.emit(Event::Shutdown(ShutdownReason::RetryJoinExhausted));
        } else {
            ctx.log(Log::RetryJoinFailed(errors, interval));
            ctx.arm_in(Timer::RetryJoin, interval);
        }
    }
}

/// Returns a random duration from 0 to `interval`, so that nodes that lost a seed together do not
/// retry together.
pub(super) fn jitter(ctx: &mut Ctx<'_>, interval: Duration) -> Duration {
    Duration::from_nanos(ctx.rng.below_inclusive(Purpose::Retry, nanos(interval)))
}
