//! Memberlist's table of members, and its rules for alive, suspect and dead messages (protocol.md
//! 1.6 and 1.7). Serf keeps a list of its own (`roster.rs`), and learns of changes here through a
//! [`Notice`].
//!
//! Part of the simulator's model of HashiCorp's agent (`mod.rs`). A mark such as (U-18) names a
//! defect that the model keeps on purpose (deviations.md).

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::diagnosis::SwimState;
use villein_core::internal::log::Accusation;
use villein_core::internal::scale::{suspicion_min, suspicion_timeout};
use villein_core::internal::wire::{Accused, Alive, Message, NodeState};
use villein_core::{GossipAddr, Incarnation, Log, Meta, Name, Time};

use super::io::{Io, Timer, encoded};
use super::queue::{Lane, Wait};

pub(super) struct Entry {
    pub(super) alive: Alive,
    pub(super) state: SwimState,
    /// Time of the last change of `state`.
    pub(super) since: Time,
    /// Time for which the member was suspected before it was marked as dead.
    pub(super) suspected: Duration,
    suspicion: Option<Suspicion>,
}

impl Entry {
    pub(super) const fn is_live(&self) -> bool {
        matches!(self.state, SwimState::Alive | SwimState::Suspect)
    }
}

struct Suspicion {
    /// The first accuser, and those that have confirmed.
    accusers: Vec<Name>,
    needed: u8,
    min: Duration,
    max: Duration,
}

impl Suspicion {
    fn confirmations(&self) -> u8 {
        self.accusers.len() as u8 - 1
    }

    fn timeout(&self) -> Duration {
        suspicion_timeout(self.confirmations(), self.needed, self.min, self.max)
    }
}

/// A change that Serf is notified of.
pub(super) enum Notice {
    Join(Alive),
    Update(Alive),
    Leave(Name),
    /// A name with its known address, and another one that claims it.
    Conflict(Name, GossipAddr, GossipAddr),
}

pub(super) struct Table {
    pub(super) entries: BTreeMap<Name, Entry>,
    /// The names in the order of the probes.
    order: Vec<Name>,
    next_probe: usize,
    /// `true` if the first round begins anywhere, as in a process that has run for a while.
    is_old: bool,
    own: Name,
    /// The local health score. 0 is healthy.
    pub(super) health: u8,
    has_left: bool,
    pub(super) notices: Vec<Notice>,
}

impl Table {
    pub(super) fn new(io: &mut Io, own: Alive, is_old: bool) -> Self {
        let mut table = Self {
            entries: BTreeMap::new(),
            order: Vec::new(),
            next_probe: 0,
            is_old,
            own: own.node.clone(),
            health: 0,
            has_left: false,
            notices: Vec::new(),
        };
        table.insert(io, &own);
        table.accept(io, own, None);
        table
    }

    pub(super) fn own(&self) -> &Alive {
        &self.entries[&self.own].alive
    }

    /// Returns the number of members that are alive or suspect, with this one.
    pub(super) fn live(&self) -> usize {
        let entries = self.entries.values();
        entries.filter(|entry| entry.is_live()).count()
    }

    /// Returns `true` if another member is alive or suspect.
    fn has_others(&self) -> bool {
        let mut entries = self.entries.iter();
        entries.any(|(name, entry)| *name != self.own && entry.is_live())
    }

    pub(super) fn add_health(&mut self, io: &Io, change: i8) {
        let max = io.config.swim.lifeguard.awareness_max - 1;
        self.health = self.health.saturating_add_signed(change).min(max);
    }

    /// Draws up to `count` other members that are `wanted`. It gives up after three draws for each
    /// entry, so it can miss some.
    pub(super) fn draw(
        &self,
        io: &mut Io,
        count: u32,
        wanted: impl Fn(&Entry) -> bool,
    ) -> Vec<&Alive> {
        let mut found: Vec<&Alive> = Vec::new();
        for _ in 0..3 * self.order.len() {
            if found.len() == count as usize {
                break;
            }
            let entry = &self.entries[&self.order[io.draw.index(self.order.len())]];
            if entry.alive.node != self.own && wanted(entry) && !found.contains(&&entry.alive) {
                found.push(&entry.alive);
            }
        }
        found
    }

    /// Returns the next member to probe. Dead members are forgotten at the end of each round.
    pub(super) fn next_target(&mut self, io: &mut Io) -> Option<&Entry> {
        if std::mem::take(&mut self.is_old) {
            self.end_round(io);
            self.next_probe = io.draw.index(self.order.len());
        }
        let mut tries = 0;
        while tries < self.order.len() {
            tries += 1;
            let Some(name) = self.order.get(self.next_probe) else {
                self.end_round(io);
                continue;
            };
            self.next_probe += 1;
            if *name != self.own && self.entries[name].is_live() {
                return self.entries.get(&self.order[self.next_probe - 1]);
            }
        }
        None
    }

    fn end_round(&mut self, io: &mut Io) {
        // This release never forgets members that have left (U-18).
        self.entries.retain(|_, entry| {
            entry.state != SwimState::Dead
                || io.now.since(entry.since) <= io.config.swim.gossip_to_dead
        });
        self.order.retain(|name| self.entries.contains_key(name));
        io.draw.shuffle(&mut self.order);
        io.queues.memberlist_members = self.order.len();
        self.next_probe = 0;
    }

    /// Adds a name as dead with incarnation 0, at a random place in the order.
    fn insert(&mut self, io: &mut Io, alive: &Alive) {
        let entry = Entry {
            alive: Alive {
                incarnation: Incarnation(0),
                ..alive.clone()
            },
            state: SwimState::Dead,
            since: Time::ZERO,
            suspected: Duration::ZERO,
            suspicion: None,
        };
        self.entries.insert(alive.node.clone(), entry);
        let last = self.order.len();
        self.order.push(alive.node.clone());
        self.order.swap(io.draw.index(last), last);
        io.queues.memberlist_members = self.order.len();
    }

    pub(super) fn on_alive(&mut self, io: &mut Io, alive: Alive) {
        let is_own = alive.node == self.own;
        if is_own && self.has_left {
            return;
        }
        if alive.node.check(io.config.serf.validate_names).is_err() {
            return;
        }
        if !self.entries.contains_key(&alive.node) {
            self.insert(io, &alive);
        }
        let entry = &self.entries[&alive.node];
        let known = &entry.alive;
        let reclaim = io.config.swim.dead_reclaim;
        if known.addr != alive.addr {
            let is_reclaimed = !reclaim.is_zero() && io.now.since(entry.since) > reclaim;
            if entry.state == SwimState::Left || entry.state == SwimState::Dead && is_reclaimed {
                return self.accept(io, alive, None);
            }
            let name = alive.node;
            let state = entry.state as u8;
            io.log(Log::Conflict(name.clone(), known.addr, alive.addr, state));
            self.notices
                .push(Notice::Conflict(name, known.addr, alive.addr));
        } else if is_own {
            if alive.incarnation >= known.incarnation && alive != *known {
                self.refute(io, Accusation::Alive, alive.incarnation, alive.node);
            }
        } else if alive.incarnation > known.incarnation {
            self.accept(io, alive, None);
        }
    }

    fn accept(&mut self, io: &mut Io, alive: Alive, wait: Option<Wait>) {
        let Some(entry) = self.entries.get_mut(&alive.node) else {
            return;
        };
        gossip(io, &alive.node, &Message::Alive(alive.clone()), wait);
        if !entry.is_live() {
            self.notices.push(Notice::Join(alive.clone()));
        } else if entry.alive.meta != alive.meta {
            self.notices.push(Notice::Update(alive.clone()));
        }
        if entry.state != SwimState::Alive {
            (entry.state, entry.since) = (SwimState::Alive, io.now);
        }
        (entry.alive, entry.suspicion) = (alive, None);
    }

    fn refute(&mut self, io: &mut Io, kind: Accusation, accused: Incarnation, from: Name) {
        io.log(Log::Refute(kind, from));
        self.add_health(io, 1);
        if let Some(Entry { alive, .. }) = self.entries.get_mut(&self.own) {
            alive.incarnation = alive.incarnation.max(accused).next();
            // Its key is the address, so it replaces no other message about this member (U-12).
            let key = Name::new(alive.addr.ip_bytes());
            gossip(io, &key, &Message::Alive(alive.clone()), None);
        }
    }

    pub(super) fn on_suspect(&mut self, io: &mut Io, accused: Accused) {
        let members = self.order.len() as u64;
        let entry = self.entries.get_mut(&accused.node);
        let Some(entry) = entry.filter(|entry| entry.is_live()) else {
            return;
        };
        if accused.incarnation < entry.alive.incarnation {
            return;
        }
        if accused.node == self.own {
            return self.refute(io, Accusation::Suspect, accused.incarnation, accused.from);
        }
        let suspicion = match &mut entry.suspicion {
            Some(known) if known.confirmations() >= known.needed => return,
            Some(known) if known.accusers.contains(&accused.from) => return,
            Some(known) => known,
            none @ None => {
                entry.alive.incarnation = accused.incarnation;
                (entry.state, entry.since) = (SwimState::Suspect, io.now);
                let swim = &io.config.swim;
                let min = suspicion_min(swim.suspicion_mult, members, swim.probe_interval);
                let needed = swim.suspicion_mult.saturating_sub(2) as u8;
                let has_witnesses = members >= u64::from(needed) + 2;
                none.insert(Suspicion {
                    accusers: Vec::new(),
                    needed: if has_witnesses { needed } else { 0 },
                    min,
                    max: min * swim.suspicion_max_mult,
                })
            }
        };
        suspicion.accusers.push(accused.from.clone());
        let name = accused.node.clone();
        gossip(io, &name, &Message::Suspect(accused), None);
        io.at(entry.since + suspicion.timeout(), Timer::Suspicion(name));
    }

    /// Marks a suspect as dead if its time is over. Nobody asks it first.
    pub(super) fn on_suspicion_timeout(&mut self, io: &mut Io, node: Name) {
        if let Some(entry) = self.entries.get(&node)
            && let Some(suspicion) = &entry.suspicion
            && entry.since + suspicion.timeout() <= io.now
        {
            io.log(Log::MarkFailed(node, suspicion.confirmations()));
            self.on_dead(io, accuse(&entry.alive, &self.own), None);
        }
    }

    pub(super) fn on_dead(&mut self, io: &mut Io, accused: Accused, wait: Option<Wait>) {
        let entry = self.entries.get_mut(&accused.node);
        let Some(entry) = entry.filter(|entry| entry.is_live()) else {
            return;
        };
        if accused.incarnation < entry.alive.incarnation {
            return;
        }
        if accused.node == self.own && !self.has_left {
            return self.refute(io, Accusation::Dead, accused.incarnation, accused.from);
        }
        let suspicion = entry.suspicion.take();
        entry.suspected = suspicion.map_or(Duration::ZERO, |_| io.now.since(entry.since));
        (entry.alive.incarnation, entry.since) = (accused.incarnation, io.now);
        entry.state = if accused.from == accused.node {
            SwimState::Left
        } else {
            SwimState::Dead
        };
        self.notices.push(Notice::Leave(accused.node.clone()));
        gossip(io, &accused.node.clone(), &Message::Dead(accused), wait);
    }

    /// Announces that this member leaves.
    pub(super) fn leave(&mut self, io: &mut Io, wait: Wait) {
        self.has_left = true;
        let wait = io.wait(wait, self.has_others());
        self.on_dead(io, accuse(self.own(), &self.own), wait);
    }

    /// Announces new metadata of this member.
    pub(super) fn update(&mut self, io: &mut Io, meta: Meta, wait: Wait) {
        let wait = io.wait(wait, self.has_others() && !self.has_left);
        let mut alive = self.own().clone();
        (alive.meta, alive.incarnation) = (meta, alive.incarnation.next());
        if !self.has_left {
            self.accept(io, alive, wait);
        }
    }

    /// Returns the entries for a push/pull.
    pub(super) fn state(&self) -> Vec<NodeState> {
        let entries = self.order.iter().map(|name| &self.entries[name]);
        let state = |entry: &Entry| NodeState {
            alive: entry.alive.clone(),
            state: entry.state,
        };
        entries.map(state).collect()
    }

    /// Applies an entry of a push/pull. A peer's suspicion counts as this member's own (U-06).
    pub(super) fn merge(&mut self, io: &mut Io, NodeState { alive, state }: NodeState) {
        match state {
            SwimState::Alive => self.on_alive(io, alive),
            SwimState::Left => self.on_dead(io, accuse(&alive, &alive.node), None),
            SwimState::Suspect | SwimState::Dead => self.on_suspect(io, accuse(&alive, &self.own)),
        }
    }
}

pub(super) fn accuse(member: &Alive, from: &Name) -> Accused {
    Accused {
        node: member.node.clone(),
        incarnation: member.incarnation,
        from: from.clone(),
    }
}

fn gossip(io: &mut Io, key: &Name, message: &Message, wait: Option<Wait>) {
    io.queues
        .push(Lane::Members, Some(key.clone()), encoded(message), wait);
}
