//! Serf's list of members: statuses, intents, leaves and prunes (protocol.md 2.2 to 2.6).
//!
//! Memberlist (`table.rs`) reports that a member has come or gone. Serf adds *intents*, gossiped
//! messages that announce a join or a leave, to tell a member that has left from one that has
//! failed.
//!
//! Part of the simulator's model of HashiCorp's agent (`mod.rs`). A mark such as (U-19) names a
//! defect that the model keeps on purpose (deviations.md).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use villein_core::internal::wire::{Alive, Intent, SerfMessage, SerfState};
use villein_core::{Event, LamportTime, Log, MemberEventKind, MemberInfo, Name, Status, Time};

use super::io::{Io, Lamport, Timer};
use super::queue::Wait;

pub(super) struct Listed {
    pub(super) info: MemberInfo,
    /// Lamport time of the last intent about the member.
    pub(super) ltime: LamportTime,
    /// Time at which it failed or left.
    gone: Time,
}

/// An intent about a member that is not listed.
struct Early {
    ltime: LamportTime,
    status: Status,
    at: Time,
}

pub(super) struct Roster {
    pub(super) members: BTreeMap<Name, Listed>,
    pub(super) clock: Lamport,
    /// `true` once this member has begun to leave.
    pub(super) is_leaving: bool,
    early: BTreeMap<Name, Early>,
}

impl Roster {
    pub(super) const fn new(clock: Lamport) -> Self {
        Self {
            members: BTreeMap::new(),
            clock,
            is_leaving: false,
            early: BTreeMap::new(),
        }
    }

    pub(super) fn with_status(&self, status: Status) -> impl Iterator<Item = &MemberInfo> {
        let members = self.members.values().map(|member| &member.info);
        members.filter(move |info| info.status == status)
    }

    pub(super) fn on_join(&mut self, io: &mut Io, alive: Alive) {
        let (ltime, status) = match (self.members.get(&alive.node), self.early.get(&alive.node)) {
            (Some(known), _) => (known.ltime, Status::Alive),
            (None, Some(early)) => (early.ltime, early.status),
            (None, None) => (LamportTime(0), Status::Alive),
        };
        let info = MemberInfo {
            name: alive.node.clone(),
            addr: alive.addr,
            meta: alive.meta,
            status,
            versions: alive.versions,
        };
        report(io, MemberEventKind::Join, &info, Log::MemberJoin);
        let gone = Time::ZERO;
        self.members
            .insert(alive.node, Listed { info, ltime, gone });
        io.queues.serf_members = self.members.len();
    }

    pub(super) fn on_update(&mut self, io: &mut Io, alive: Alive) {
        if let Some(Listed { info, .. }) = self.members.get_mut(&alive.node) {
            info.meta = alive.meta;
            let log = |name, _| Log::MemberUpdate(name);
            report(io, MemberEventKind::Update, info, log);
        }
    }

    /// Handles a member that memberlist has marked as dead or left. Only an intent makes that a
    /// leave (U-19).
    pub(super) fn on_gone(&mut self, io: &mut Io, name: &Name) {
        let Some(Listed { info, gone, .. }) = self.members.get_mut(name) else {
            return;
        };
        if info.status == Status::Leaving {
            (info.status, *gone) = (Status::Left, io.now);
            report(io, MemberEventKind::Leave, info, Log::MemberLeave);
        } else if info.status == Status::Alive {
            (info.status, *gone) = (Status::Failed, io.now);
            report(io, MemberEventKind::Failed, info, Log::MemberFailed);
        }
    }

    /// Keeps an intent about a member that is not listed. Returns `true` if it is new.
    fn keep(&mut self, io: &Io, intent: &Intent, status: Status) -> bool {
        let known = self.early.get(&intent.node);
        let ltime = intent.ltime;
        let at = io.now;
        let is_new = known.is_none_or(|known| ltime > known.ltime);
        if is_new {
            self.early
                .insert(intent.node.clone(), Early { ltime, status, at });
        }
        is_new
    }

    /// Returns `true` if the intent is new, and so must be passed on.
    pub(super) fn on_join_intent(&mut self, io: &Io, intent: &Intent) -> bool {
        self.clock.witness(intent.ltime);
        let Some(member) = self.members.get_mut(&intent.node) else {
            return self.keep(io, intent, Status::Alive);
        };
        if intent.ltime <= member.ltime {
            return false;
        }
        member.ltime = intent.ltime;
        if member.info.status == Status::Leaving {
            member.info.status = Status::Alive;
        }
        true
    }

    /// Returns `true` if the intent is new, and so must be passed on.
    pub(super) fn on_leave_intent(&mut self, io: &mut Io, intent: &Intent) -> bool {
        self.clock.witness(intent.ltime);
        let Some(Listed { info, ltime, .. }) = self.members.get_mut(&intent.node) else {
            return self.keep(io, intent, Status::Leaving);
        };
        if intent.ltime <= *ltime {
            return false;
        }
        if intent.node == io.config.name && !self.is_leaving {
            self.announce_join(io);
            return false;
        }
        *ltime = intent.ltime;
        if info.status == Status::Alive {
            info.status = Status::Leaving;
        } else if info.status == Status::Failed {
            info.status = Status::Left;
            report(io, MemberEventKind::Leave, info, Log::MemberLeaveForced);
        }
        if intent.prune && info.status == Status::Leaving {
            io.after(prune_delay(io), Timer::Prune(intent.node.clone()));
        } else if intent.prune {
            self.erase(io, &intent.node);
        }
        true
    }

    pub(super) fn announce_join(&mut self, io: &mut Io) {
        let intent = intent(self.clock.0, &io.config.name);
        self.on_join_intent(io, &intent);
        io.spread(SerfMessage::Join(intent), None);
    }

    /// Announces that a member leaves: this one, or one that an operator forces to.
    pub(super) fn announce_leave(&mut self, io: &mut Io, node: &Name, prune: bool, wait: Wait) {
        let intent = Intent {
            prune,
            ..intent(self.clock.0, node)
        };
        self.on_leave_intent(io, &intent);
        // The command sleeps through the prune of a live member, and only then tells the others.
        let member = self.members.get(node);
        if prune && member.is_some_and(|it| it.info.status == Status::Leaving) {
            io.after(prune_delay(io), Timer::SpreadLeave(intent, wait));
        } else {
            self.spread_leave(io, intent, wait);
        }
    }

    pub(super) fn spread_leave(&self, io: &mut Io, intent: Intent, wait: Wait) {
        let is_other = |info: &MemberInfo| info.name != io.config.name;
        let is_heard = self.with_status(Status::Alive).any(is_other);
        let wait = io.wait(wait, is_heard);
        if is_heard {
            io.spread(SerfMessage::Leave(intent), wait);
        }
    }

    pub(super) fn erase(&mut self, io: &mut Io, name: &Name) {
        if let Some(member) = self.members.remove(name) {
            let log = |name, _| Log::MemberReap(name);
            report(io, MemberEventKind::Reap, &member.info, log);
            io.queues.serf_members = self.members.len();
        }
    }

    /// Forgets members that have been gone for long, and old intents.
    pub(super) fn reap(&mut self, io: &mut Io) {
        let now = io.now;
        let serf = &io.config.serf;
        self.early
            .retain(|_, early| now.since(early.at) <= serf.recent_intent_timeout);
        let is_old = |member: &&Listed| match member.info.status {
            Status::Failed => now.since(member.gone) > serf.reconnect_timeout,
            Status::Left => now.since(member.gone) > serf.tombstone_timeout,
            _ => false,
        };
        let old = self.members.values().filter(is_old);
        for name in Vec::from_iter(old.map(|member| member.info.name.clone())) {
            self.erase(io, &name);
        }
        io.after(io.config.serf.reap_interval, Timer::Reap);
    }

    /// Returns the members' part of a push/pull.
    pub(super) fn state(&self) -> SerfState {
        let status = |(name, member): (&Name, &Listed)| (name.clone(), member.ltime);
        let left = self.with_status(Status::Left);
        SerfState {
            ltime: self.clock.0,
            statuses: self.members.iter().map(status).collect(),
            left: left.map(|info| info.name.clone()).collect(),
            ..SerfState::default()
        }
    }

    /// Applies the members' part of a push/pull. Each exchange makes a leave one tick newer (U-22).
    pub(super) fn merge(&mut self, io: &mut Io, state: &SerfState) {
        self.clock.reach(state.ltime);
        let left = BTreeSet::from_iter(&state.left);
        let statuses = state.statuses.iter();
        let (leaves, joins): (Vec<_>, Vec<_>) = statuses.partition(|(name, _)| left.contains(name));
        for (name, ltime) in leaves {
            self.on_leave_intent(io, &intent(Lamport::after(*ltime).0, name));
        }
        for (name, ltime) in joins {
            self.on_join_intent(io, &intent(*ltime, name));
        }
    }
}

fn intent(ltime: LamportTime, node: &Name) -> Intent {
    Intent {
        ltime,
        node: node.clone(),
        prune: false,
    }
}

/// Returns the time for which an agent waits before it prunes a member that is leaving.
fn prune_delay(io: &Io) -> Duration {
    io.config.serf.broadcast_timeout + io.config.serf.leave_propagate_delay
}

fn report(
    io: &mut Io,
    kind: MemberEventKind,
    info: &MemberInfo,
    log: fn(Name, villein_core::GossipAddr) -> Log,
) {
    io.log(log(info.name.clone(), info.addr));
    let members = vec![info.clone()];
    io.emit(Event::Members { kind, members });
}
