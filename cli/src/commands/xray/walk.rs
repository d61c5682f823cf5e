//! Walks from the first member to all that anybody names, and keeps their answers in compact form.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use villein_core::wire::{Alive, NodeState};
use villein_core::{LamportTime, Name, SwimState};
use villein_page::Belief;

use super::ask::{Asker, Reply, Silence, random};
use super::servers::{Server, server};
use super::shared::{self, Shared};
use crate::commands::stopwatch;

/// Maximum number of names and of addresses. Further ones are ignored.
const NAMES_MAX: usize = 100_000;
/// Lowest memberlist protocol of the releases that survive a push/pull without state.
const PROTOCOL_MIN: u8 = 4;
/// Largest sample of one round of `-watch`.
const WATCHED_MAX: usize = 50;
/// Time after which a terminal shows the progress.
const PROGRESS_AFTER: Duration = Duration::from_millis(500);

/// A place in [`Survey::members`].
pub(super) type Member = usize;

#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) parallel: usize,
    pub(super) bytes: usize,
    pub(super) is_watching: bool,
}

/// A name that some member lists.
pub(super) struct Listed {
    pub(super) name: Name,
    /// Its best entry. `None` if only Serf's lists have the name, which they keep without an address.
    pub(super) entry: Option<Alive>,
    pub(super) server: Option<Server>,
    /// The entry's look, whether it is live, and its incarnation.
    rank: (u32, bool, u32),
}

/// The entry of one member about another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Cell {
    pub(super) belief: Belief,
    pub(super) incarnation: u32,
    /// A place in [`Survey::addrs`] plus one, or 0.
    addr: u32,
}

impl Cell {
    pub(super) const fn is_live(self) -> bool {
        matches!(self.belief, Belief::Alive | Belief::Suspect)
    }
}

/// The answer at one address.
pub(super) struct View {
    /// The member that has answered. `None` if it does not advertise this address.
    pub(super) me: Option<Member>,
    cells: Vec<Cell>,
    pub(super) shared: Vec<Shared>,
    /// Its query clock, if it is built on Serf.
    pub(super) query_time: Option<LamportTime>,
    /// Its member clock, likewise.
    member_time: Option<LamportTime>,
    pub(super) took: Duration,
    /// `true` if it was asked without the key.
    pub(super) is_plain: bool,
}

impl View {
    pub(super) fn cell(&self, of: Member) -> Cell {
        self.cells.get(of).copied().unwrap_or_default()
    }

    /// Returns `true` if a member that this view lacks was reaped or pruned since the `old` one.
    ///
    /// A restart loses members too, and no answer identifies its process. But a restart with a
    /// snapshot raises the agent's incarnation, and one without turns its member clock back.
    fn has_dropped(&self, member: Member, old: &Self) -> bool {
        let incarnation = |view: &Self| view.me.map(|me| view.cell(me).incarnation);
        let listed = old.cell(member);
        if listed.belief == Belief::Unknown || incarnation(self) != incarnation(old) {
            return false;
        }
        // Only a failed member is reaped. A prune advances the clock.
        self.member_time > old.member_time
            || (self.member_time == old.member_time && !listed.is_live())
    }
}

/// The answers of the last look, and the names of all looks.
pub(super) struct Survey<'a> {
    pub(super) asker: &'a Asker,
    limits: Limits,
    pub(super) members: Vec<Listed>,
    places: BTreeMap<Name, Member>,
    addrs: Vec<SocketAddr>,
    addr_places: BTreeMap<SocketAddr, u32>,
    /// The addresses of members that must not be asked.
    too_old: BTreeSet<SocketAddr>,
    /// With `-watch`, the members that have answered, and that the cluster has not removed since.
    /// They stay in the picture even if the members that answer now have never heard of them.
    watched: BTreeSet<Member>,
    looks: u32,
    pub(super) answers: BTreeMap<SocketAddr, Result<View, Silence>>,
    /// Bytes of the answers, and the time that they took.
    pub(super) bytes: usize,
    pub(super) took: Duration,
    /// The bytes that all answers would have had, if only a sample was asked.
    pub(super) estimate: Option<usize>,
}

impl<'a> Survey<'a> {
    pub(super) const fn new(asker: &'a Asker, limits: Limits) -> Self {
        Self {
            asker,
            limits,
            members: Vec::new(),
            places: BTreeMap::new(),
            addrs: Vec::new(),
            addr_places: BTreeMap::new(),
            too_old: BTreeSet::new(),
            watched: BTreeSet::new(),
            looks: 0,
            answers: BTreeMap::new(),
            bytes: 0,
            took: Duration::ZERO,
            estimate: None,
        }
    }

    pub(super) fn addr(&self, cell: Cell) -> Option<SocketAddr> {
        Some(self.addrs[(cell.addr as usize).checked_sub(1)?])
    }

    /// Returns `true` if the members run Serf, whose metadata are tags.
    pub(super) fn is_serf(&self) -> bool {
        self.views().any(|(_, view)| view.query_time.is_some())
    }

    /// Returns the best address of a member.
    pub(super) fn addr_of(&self, member: Member) -> Option<SocketAddr> {
        Some(self.members[member].entry.as_ref()?.addr.socket_addr())
    }

    pub(super) fn views(&self) -> impl Iterator<Item = (SocketAddr, &View)> + Clone {
        self.answers
            .iter()
            .filter_map(|(addr, answer)| Some((*addr, answer.as_ref().ok()?)))
    }

    /// Asks the seeds one by one until one answers, and then all others.
    ///
    /// # Errors
    /// No seed answers, or one shows that a setting is wrong. The text has the remedy.
    pub(super) fn look(&mut self, seeds: &[SocketAddr]) -> Result<(), String> {
        let began = stopwatch();
        // The members of the last look come first, because a seed may be gone by now.
        let mut known = Vec::from_iter(self.views().map(|(addr, _)| addr));
        if known.is_empty() {
            // After an outage, any member may be the first one that returns.
            known.extend((0..self.members.len()).filter_map(|member| self.addr_of(member)));
            known.retain(|addr| is_host(addr) && !self.too_old.contains(addr));
            known.sort_by_cached_key(|_| random::<4>());
        }
        let before = std::mem::take(&mut self.answers);
        (self.looks, self.bytes, self.estimate) = (self.looks + 1, 0, None);
        let mut problems = Vec::new();
        let first = known
            .iter()
            .take(self.limits.parallel)
            .chain(seeds)
            .find(|&&addr| {
                if self.answers.contains_key(&addr) {
                    return false;
                }
                let answer = self.asker.ask(addr);
                let ends = answer
                    .as_ref()
                    .err()
                    .is_none_or(|silence| known.is_empty() && silence.is_mismatch());
                if let Err(silence) = &answer {
                    let colon = if matches!(silence, Silence::Refused | Silence::NoConnection(_)) {
                        ":"
                    } else {
                        ""
                    };
                    let remedy = self.asker.remedy(addr, silence);
                    problems.push(format!("{addr}{colon} {silence}. {remedy}"));
                }
                self.add(addr, answer);
                ends
            });
        let Some(&first) = first.filter(|addr| self.answers[addr].is_ok()) else {
            return Err(problems.join("\n"));
        };
        let mut named = self.named(first, |_| true);
        // An answer also costs the memory of its row.
        let cost = self.bytes.max(self.members.len() * size_of::<Cell>());
        if cost * named.len() > self.limits.bytes {
            self.estimate = Some(cost * named.len());
            let most = if self.limits.is_watching {
                WATCHED_MAX
            } else {
                usize::MAX
            };
            named.sort_by_cached_key(|_| random::<4>());
            named.truncate((self.limits.bytes / cost).saturating_sub(1).clamp(1, most));
            named.extend(self.named(first, |cell| cell.belief != Belief::Alive));
        } else {
            named.extend(known);
        }
        let unlisted = self.watched.iter().filter(|&&member| self.is_lost(member));
        named.extend(unlisted.filter_map(|&member| self.addr_of(member)));
        let mut seen = BTreeSet::from_iter(self.answers.keys().copied());
        let queue = seeds
            .iter()
            .copied()
            .chain(named)
            .filter(|&addr| seen.insert(addr))
            .collect();
        self.ask_all(queue, |survey, addr| {
            // Members that answer far more than the first one must not break the budget.
            let held = survey.answers.len() * survey.members.len() * size_of::<Cell>();
            if survey.bytes.max(held) / 2 > survey.limits.bytes {
                survey.estimate = survey.estimate.max(Some(survey.bytes.max(held)));
                return None;
            }
            let is_wanted = |cell: Cell| survey.estimate.is_none() || cell.belief != Belief::Alive;
            Some(Vec::from_iter(
                survey
                    .named(addr, is_wanted)
                    .into_iter()
                    .filter(|&addr| seen.insert(addr)),
            ))
        });
        if self.limits.is_watching {
            self.update_watched(&before);
        }
        self.took = began.elapsed();
        Ok(())
    }

    /// Returns `true` for a watched member that no answer lists.
    pub(super) fn is_lost(&self, member: Member) -> bool {
        let is_unlisted = |(_, view): (_, &View)| view.cell(member).belief == Belief::Unknown;
        self.watched.contains(&member) && self.views().all(is_unlisted)
    }

    /// Watches the members that have answered, and no longer those that were removed. `before` has
    /// the answers of the previous look.
    fn update_watched(&mut self, before: &BTreeMap<SocketAddr, Result<View, Silence>>) {
        let mut watched = std::mem::take(&mut self.watched);
        watched.retain(|&member| !self.is_removed(member, before));
        let is_member = |view: &View| view.me.filter(|&me| view.cell(me).is_live());
        watched.extend(self.views().filter_map(|(_, view)| is_member(view)));
        self.watched = watched;
    }

    /// Returns `true` if a member has left, was replaced, or was dropped by a member that listed it
    /// in the previous look.
    fn is_removed(
        &self,
        member: Member,
        before: &BTreeMap<SocketAddr, Result<View, Silence>>,
    ) -> bool {
        let belief = |view: &View| view.cell(member).belief;
        if self.views().any(|(_, view)| belief(view) == Belief::Left) {
            return true;
        }
        if self
            .views()
            .any(|(_, view)| belief(view) != Belief::Unknown)
        {
            return false;
        }
        match self.addr_of(member).and_then(|at| self.answers.get(&at)) {
            Some(Ok(_)) => true,
            // It still runs. The members that have dropped it cannot read it either.
            Some(Err(silence)) if silence.is_mismatch() => false,
            Some(Err(_)) | None => self.views().any(|(at, view)| {
                matches!(before.get(&at), Some(Ok(old)) if view.has_dropped(member, old))
            }),
        }
    }

    /// Replaces the answers of some addresses.
    pub(super) fn look_again(&mut self, addrs: BTreeSet<SocketAddr>) {
        let bytes = self.bytes;
        self.ask_all(addrs.into_iter().collect(), |_, _| Some(Vec::new()));
        self.bytes = bytes;
    }

    /// Returns the addresses of the members that an answer lists and that have not left. Those that it
    /// holds for failed lead to the other side of a split, and so do servers that it lists as left.
    fn named(&self, at: SocketAddr, is_wanted: impl Fn(Cell) -> bool) -> Vec<SocketAddr> {
        let Some(Ok(view)) = self.answers.get(&at) else {
            return Vec::new();
        };
        let cells = view.cells.iter().copied().enumerate();
        let cells = cells.filter(|&(member, cell)| {
            let is_gone = cell.belief == Belief::Left && self.members[member].server.is_none();
            cell.belief != Belief::Unknown && !is_gone && is_wanted(cell)
        });
        let addrs =
            cells.filter_map(|(member, cell)| self.addr(cell).or_else(|| self.addr_of(member)));
        addrs.filter(is_host).collect()
    }

    /// Asks each address of the queue once. After each answer, `more` returns further addresses, or
    /// `None` to end the walk.
    fn ask_all(
        &mut self,
        mut queue: VecDeque<SocketAddr>,
        mut more: impl FnMut(&mut Self, SocketAddr) -> Option<Vec<SocketAddr>>,
    ) {
        let (asker, (sender, answers)) = (self.asker, sync_channel(0));
        let (mut progress, mut running, mut done) = (Progress::new(), 0, 0);
        std::thread::scope(|scope| {
            loop {
                while running < self.limits.parallel
                    && let Some(addr) = queue.pop_front()
                {
                    let (sender, is_too_old) = (sender.clone(), self.too_old.contains(&addr));
                    scope.spawn(move || {
                        let answer = if is_too_old {
                            Err(Silence::TooOld)
                        } else {
                            asker.ask(addr)
                        };
                        _ = sender.send((addr, answer));
                    });
                    running += 1;
                }
                let Some((addr, answer)) = (running > 0).then(|| answers.recv().ok()).flatten()
                else {
                    return;
                };
                (running, done) = (running - 1, done + 1);
                self.add(addr, answer);
                match more(self, addr) {
                    Some(addrs) => queue.extend(addrs),
                    None => queue.clear(),
                }
                progress.show(done, done + running + queue.len(), "members asked");
            }
        });
    }

    fn add(&mut self, at: SocketAddr, answer: Result<Reply, Silence>) {
        let view = answer.map(|reply| self.view(reply));
        self.answers.insert(at, view);
    }

    fn view(
        &mut self,
        Reply {
            listing,
            name,
            bytes,
            took,
            is_plain,
        }: Reply,
    ) -> View {
        self.bytes += bytes;
        let shared = shared::of(&listing);
        let mut cells = vec![Cell::default(); self.members.len()];
        for NodeState { alive, state } in listing.nodes {
            let (Some(member), Some(addr)) = (self.place(&alive.node), self.addr_place(&alive))
            else {
                continue;
            };
            let belief = match state {
                SwimState::Alive => Belief::Alive,
                SwimState::Suspect => Belief::Suspect,
                // Serf's own lists decide below, because it may have pruned the member.
                SwimState::Dead if listing.serf.is_some() => Belief::Unknown,
                SwimState::Dead => Belief::Failed,
                SwimState::Left => Belief::Left,
            };
            let cell = Cell {
                belief,
                incarnation: alive.incarnation.0,
                addr,
            };
            *entry(&mut cells, member) = cell;
            let (listed, rank) = (
                &mut self.members[member],
                (self.looks, cell.is_live(), cell.incarnation),
            );
            if rank > listed.rank {
                listed.server = server(&alive);
                (listed.entry, listed.rank) = (Some(alive), rank);
            }
        }
        // Memberlist drops an entry 30 s after the member's end, and Serf keeps its name for a day.
        if let Some(serf) = &listing.serf {
            let failed = serf.statuses.iter().map(|(name, _)| (name, Belief::Failed));
            for (name, belief) in serf
                .left
                .iter()
                .map(|name| (name, Belief::Left))
                .chain(failed)
            {
                if let Some(cell) = self.place(name).map(|member| entry(&mut cells, member))
                    && cell.belief == Belief::Unknown
                {
                    cell.belief = belief;
                }
            }
        }
        View {
            me: name.and_then(|name| self.places.get(&name).copied()),
            cells,
            shared,
            member_time: listing.serf.as_ref().map(|serf| serf.ltime),
            query_time: listing.serf.map(|serf| serf.query_ltime),
            took,
            is_plain,
        }
    }

    fn place(&mut self, name: &Name) -> Option<Member> {
        if let Some(&known) = self.places.get(name) {
            return Some(known);
        }
        let member = Some(self.members.len()).filter(|&count| count < NAMES_MAX)?;
        self.members.push(Listed {
            name: name.clone(),
            entry: None,
            server: None,
            rank: (0, false, 0),
        });
        self.places.insert(name.clone(), member);
        Some(member)
    }

    fn addr_place(&mut self, alive: &Alive) -> Option<u32> {
        let addr = alive.addr.socket_addr();
        // Zeros are versions that the entry does not have.
        if (1..PROTOCOL_MIN).contains(&alive.versions.protocol_max())
            && self.too_old.len() < NAMES_MAX
        {
            self.too_old.insert(addr);
        }
        if let Some(&known) = self.addr_places.get(&addr) {
            return Some(known);
        }
        (self.addrs.len() < NAMES_MAX).then(|| {
            self.addrs.push(addr);
            self.addr_places.insert(addr, self.addrs.len() as u32);
            self.addrs.len() as u32
        })
    }
}

fn is_host(addr: &SocketAddr) -> bool {
    !addr.ip().is_unspecified() && !addr.ip().is_multicast()
}

fn entry(cells: &mut Vec<Cell>, member: Member) -> &mut Cell {
    cells.resize(cells.len().max(member + 1), Cell::default());
    &mut cells[member]
}

/// One line on a terminal for work that takes long. It is erased at the end.
pub(super) struct Progress {
    began: std::time::Instant,
    is_shown: bool,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self {
            began: stopwatch(),
            is_shown: false,
        }
    }

    pub(super) fn show(&mut self, done: usize, all: usize, what: &str) {
        if self.began.elapsed() >= PROGRESS_AFTER && crate::ui::can_show_progress() {
            eprint!("\r{done} of {all} {what}\x1b[K");
            self.is_shown = true;
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_shown {
            eprint!("\r\x1b[K");
        }
    }
}
