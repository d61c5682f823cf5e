//! Joins: those of an operator, retry-joins, reconnects to failed members, and the one after a
//! start with a snapshot (protocol.md 2.3, 2.5 and 2.13, cli.md 3.7). Each contacts one address
//! after the other with a push/pull, the exchange of full state over TCP.
//!
//! Part of the simulator's model of HashiCorp's agent (`mod.rs`).

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use villein_core::error::{ExchangeError, JoinError};
use villein_core::{
    Event, Host, JoinTarget, Log, Output, Reply, RequestId, ResolveError, ResolveId,
    ShutdownReason, Status,
};

use super::io::{Io, Timer};
use super::roster::Roster;
use super::streams::{Role, Streams};

/// The reason for a join.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Motive {
    Operator(RequestId),
    Retry,
    Reconnect,
    /// It ends at the first member that answers.
    Snapshot,
}

struct Join {
    motive: Motive,
    replay: bool,
    /// The first target is the one that is being looked up.
    targets: VecDeque<JoinTarget>,
    addrs: VecDeque<SocketAddr>,
    contacted: u32,
    errors: Vec<JoinError>,
}

/// The parts of the model that a join uses.
pub(super) struct Parts<'a> {
    io: &'a mut Io,
    streams: &'a mut Streams,
    roster: &'a mut Roster,
}

impl<'a> Parts<'a> {
    pub(super) const fn new(
        io: &'a mut Io,
        streams: &'a mut Streams,
        roster: &'a mut Roster,
    ) -> Self {
        Self {
            io,
            streams,
            roster,
        }
    }
}

#[derive(Default)]
pub(super) struct Joins {
    running: BTreeMap<u64, Join>,
    /// Number of retry-joins that have failed.
    failures: u32,
}

impl Joins {
    pub(super) fn begin(
        &mut self,
        parts: Parts<'_>,
        motive: Motive,
        targets: Vec<JoinTarget>,
        replay: bool,
    ) {
        if matches!(motive, Motive::Operator(_) | Motive::Retry) {
            parts.io.log(Log::Joining(targets.clone(), replay));
        }
        let join = Join {
            motive,
            replay,
            targets: targets.into(),
            addrs: VecDeque::new(),
            contacted: 0,
            errors: Vec::new(),
        };
        let number = parts.io.number();
        self.advance(parts, number, join);
    }

    pub(super) fn retry(&mut self, parts: Parts<'_>) {
        if let Some(retry) = parts.io.config.serf.retry_join.clone() {
            self.begin(parts, Motive::Retry, retry.targets, retry.replay);
        }
    }

    /// Contacts one failed member. The probability of an attempt is the number of failed members
    /// divided by that of live ones.
    pub(super) fn reconnect(
        &mut self,
        Parts {
            io,
            streams,
            roster,
        }: Parts<'_>,
    ) {
        let failed = Vec::from_iter(roster.with_status(Status::Failed));
        let live = roster.members.len() - failed.len() - roster.with_status(Status::Left).count();
        let mut targets = Vec::new();
        if io.draw.index(live) < failed.len() {
            let member = io.draw.one_of(&failed);
            let to = member.addr.socket_addr();
            io.log(Log::Reconnect(member.name.clone(), to));
            targets.push(JoinTarget::from(to.to_string().as_str()));
        }
        self.begin(
            Parts {
                io,
                streams,
                roster,
            },
            Motive::Reconnect,
            targets,
            true,
        );
    }

    /// Returns `true` if a join delivers the cluster's past events.
    pub(super) fn replays(&self, number: u64) -> bool {
        self.running.get(&number).is_none_or(|join| join.replay)
    }

    pub(super) fn on_resolved(
        &mut self,
        parts: Parts<'_>,
        ResolveId(number): ResolveId,
        result: Result<Box<[SocketAddr]>, ResolveError>,
    ) {
        if let Some(mut join) = self.running.remove(&number) {
            join.resolved(result.map(Vec::from).map_err(|error| error.0));
            self.advance(parts, number, join);
        }
    }

    pub(super) fn on_exchange(
        &mut self,
        parts: Parts<'_>,
        number: u64,
        peer: SocketAddr,
        result: Result<(), ExchangeError>,
    ) {
        let Some(mut join) = self.running.remove(&number) else {
            return;
        };
        join.contacted += u32::from(result.is_ok());
        let host = peer.ip().to_string();
        let error = |reason| JoinError::Contact { host, reason };
        join.errors.extend(result.err().map(error));
        if join.motive == Motive::Snapshot && join.contacted > 0 {
            join.targets.clear();
        }
        self.advance(parts, number, join);
    }

    /// Contacts the next address or looks the next target up, or ends the join.
    fn advance(
        &mut self,
        Parts {
            io,
            streams,
            roster,
        }: Parts<'_>,
        number: u64,
        mut join: Join,
    ) {
        loop {
            if let Some(to) = join.addrs.pop_front() {
                let deadline = io.now + io.config.swim.stream_timeout;
                break streams.open(io, to, Role::Join(number), deadline);
            }
            let Some(target) = join.targets.front() else {
                return self.end(io, roster, join);
            };
            match target.host_and_port(io.config.advertise.port()) {
                Ok((name, port)) => {
                    let Ok(ip) = name.parse() else {
                        let id = ResolveId(number);
                        let host = Box::new(Host { name, port });
                        break io.out.push(Output::Resolve { id, host });
                    };
                    join.resolved(Ok(vec![SocketAddr::new(ip, port)]));
                }
                Err(reason) => join.resolved(Err(reason)),
            }
        }
        self.running.insert(number, join);
    }

    fn end(&mut self, io: &mut Io, roster: &mut Roster, join: Join) {
        let Join {
            contacted, errors, ..
        } = join;
        if contacted > 0 && matches!(join.motive, Motive::Operator(_) | Motive::Retry) {
            io.log(Log::Joined(contacted));
            roster.announce_join(io);
        }
        match (join.motive, io.config.serf.retry_join.clone()) {
            (Motive::Operator(id), _) => io.reply(id, Reply::Joined { contacted, errors }),
            (Motive::Reconnect, _) => io.after(io.config.serf.reconnect_interval, Timer::Reconnect),
            (Motive::Snapshot, _) if contacted == 0 => io.log(Log::SnapshotRejoinFailed(None)),
            (Motive::Retry, Some(retry)) if contacted == 0 => {
                self.failures += 1;
                if retry.max > 0 && self.failures > retry.max {
                    io.log(Log::RetryJoinExhausted);
                    io.emit(Event::Shutdown(ShutdownReason::RetryJoinExhausted));
                } else {
                    io.log(Log::RetryJoinFailed(errors, retry.interval));
                    io.after(retry.interval, Timer::RetryJoin);
                }
            }
            // A retry-join ends for good at its first success, even if it has only reached itself.
            (Motive::Retry, _) => io.log(Log::JoinCompleted(contacted)),
            (Motive::Snapshot, _) => {}
        }
    }
}

impl Join {
    /// Replaces the first target with its addresses.
    fn resolved(&mut self, result: Result<Vec<SocketAddr>, String>) {
        let target = self.targets.pop_front().map(|target| target.to_string());
        match result {
            Ok(addrs) => self.addrs.extend(addrs),
            Err(reason) => self.errors.push(JoinError::Resolve {
                target: target.unwrap_or_default(),
                reason,
            }),
        }
    }
}
