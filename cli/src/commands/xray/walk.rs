//! Asks a *seed* (an address from the command line) for its member list, then every member that any
//! answer lists, and keeps the answers in compact form.
//!
//! Each of n members answers with n entries, so the [`Survey`] stores every name and address once.
//! An answer becomes a [`View`]: a row with a small [`Cell`] for each member. Names and addresses
//! keep their indexes from one scan to the next, while the answers are replaced.
//!
//! The first answer shows what all would cost. If that exceeds `-budget`, the scan asks a random
//! sample, and the members that somebody does not list as alive.
//!
//! With `-watch`, a member that has answered once stays in the survey until the cluster removes it, even
//! if the members that answer now do not list it. If several agents without snapshots restart between
//! two scans, that can be mistaken for such a removal.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use villein_core::diagnosis::SwimState;
use villein_core::internal::wire::{Alive, NodeState};
use villein_core::{LamportTime, Name};
use villein_page::Belief;

use super::ask::{Asker, Reply, Silence, random};
use super::progress::Progress;
use super::servers::{Server, server};
use super::shared::{self, Shared};
use crate::client::stopwatch;

/// Maximum number of names and of addresses. Further ones are ignored.
const NAMES_MAX: usize = 100_000;
/// Lowest memberlist protocol of the releases that survive a push/pull without state.
const PROTOCOL_MIN: u8 = 4;
/// Largest sample of one round of `-watch`.
const WATCHED_MAX: usize = 50;

/// An index in [`Survey::members`].
pub(super) type Member = usize;

/// The answer at each address that was asked.
type Answers = BTreeMap<SocketAddr, Result<View, Silence>>;

/// The flags that limit a scan.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) parallel: usize,
    pub(super) bytes: usize,
    pub(super) is_watching: bool,
}

/// A name that some member lists.
pub(super) struct Listed {
    pub(super) name: Name,
    /// The best entry that any answer has for it, by `Rank`. `None` if the name appears only in
    /// Serf's lists of failed and left members, which have no addresses.
    pub(super) entry: Option<Alive>,
    pub(super) server: Option<Server>,
    rank: Rank,
}

/// Decides which of the entries with one name is the best. Earlier fields count more.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    scan: u32,
    is_live: bool,
    incarnation: u32,
}

/// How a walk goes on after an answer.
enum Next {
    /// Ask these addresses too.
    Ask(Vec<SocketAddr>),
    /// Wait only for the requests that have been sent.
    Stop,
}

/// The entry of one member about another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Cell {
    pub(super) belief: Belief,
    pub(super) incarnation: u32,
    /// An index in [`Survey::addrs`] plus one, or 0 if the entry has no address.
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
    /// Its Lamport clock for joins and leaves, if it is built on Serf.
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

/// The answers of the last scan, and the names of all scans.
pub(super) struct Survey<'a> {
    pub(super) asker: &'a Asker,
    limits: Limits,
    pub(super) members: Vec<Listed>,
    indexes: BTreeMap<Name, Member>,
    addrs: Vec<SocketAddr>,
    addr_numbers: BTreeMap<SocketAddr, u32>,
    /// The addresses of members that must not be asked.
    too_old: BTreeSet<SocketAddr>,
    /// With `-watch`, the members that have answered, and that the cluster has not removed since.
    /// They stay in the picture even if the members that answer now have never heard of them.
    watched: BTreeSet<Member>,
    scans: u32,
    pub(super) answers: Answers,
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
            indexes: BTreeMap::new(),
            addrs: Vec::new(),
            addr_numbers: BTreeMap::new(),
            too_old: BTreeSet::new(),
            watched: BTreeSet::new(),
            scans: 0,
            answers: BTreeMap::new(),
            bytes: 0,
            took: Duration::ZERO,
            estimate: None,
        }
    }

    /// Returns the address at which a cell lists its member.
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

    /// Returns the answers of the addresses that have given one.
    pub(super) fn views(&self) -> impl Iterator<Item = (SocketAddr, &View)> + Clone {
        self.answers
            .iter()
            .filter_map(|(addr, answer)| Some((*addr, answer.as_ref().ok()?)))
    }

    /// Asks the seeds one by one until one answers, and then all others.
    ///
    /// # Errors
    /// No seed answers, or one shows that a setting is wrong. The text has the remedy.
    pub(super) fn scan(&mut self, seeds: &[SocketAddr]) -> Result<(), String> {
        let began = stopwatch();
        let known = self.known_addrs();
        let before = std::mem::take(&mut self.answers);
        self.scans += 1;
        self.bytes = 0;
        self.estimate = None;

        let first = self.find_first(&known, seeds)?;
        let mut wanted = seeds.to_vec();
        wanted.extend(self.choose_addrs(first, known));
        let mut seen = BTreeSet::from_iter(self.answers.keys().copied());
        wanted.retain(|&addr| seen.insert(addr));
        self.ask_all(wanted.into(), |survey, addr| {
            survey.follow_up(addr, &mut seen)
        });
        if self.limits.is_watching {
            self.update_watched(&before);
        }
        self.took = began.elapsed();
        Ok(())
    }

    /// Returns the addresses that have answered in the last scan.
    fn known_addrs(&self) -> Vec<SocketAddr> {
        let mut known = Vec::from_iter(self.views().map(|(addr, _)| addr));
        if known.is_empty() {
            // After an outage, any member may be the first one that returns.
            known.extend((0..self.members.len()).filter_map(|member| self.addr_of(member)));
            known.retain(|addr| is_host(addr) && !self.too_old.contains(addr));
            shuffle(&mut known);
        }
        known
    }

    /// Asks one address after the other, and returns the first that answers. Some `known` members
    /// come first, because a seed may be gone by now.
    fn find_first(
        &mut self,
        known: &[SocketAddr],
        seeds: &[SocketAddr],
    ) -> Result<SocketAddr, String> {
        let mut problems = Vec::new();
        for &addr in known.iter().take(self.limits.parallel).chain(seeds) {
            if self.answers.contains_key(&addr) {
                continue;
            }
            let silence = match self.asker.ask(addr) {
                Ok(reply) => {
                    self.add(addr, Ok(reply));
                    return Ok(addr);
                }
                Err(silence) => silence,
            };
            // These two reasons do not read as a sentence about the address.
            let colon = match silence {
                Silence::Refused | Silence::NoConnection(_) => ":",
                _ => "",
            };
            let remedy = self.asker.remedy(addr, &silence);
            problems.push(format!("{addr}{colon} {silence}. {remedy}"));
            // A wrong setting would leave an error in the log of every seed.
            let gives_up = known.is_empty() && silence.is_mismatch();
            self.add(addr, Err(silence));
            if gives_up {
                break;
            }
        }
        Err(problems.join("\n"))
    }

    /// Returns the addresses to ask after the `first` answer: all, or a sample that fits the budget.
    fn choose_addrs(&mut self, first: SocketAddr, known: Vec<SocketAddr>) -> Vec<SocketAddr> {
        let mut addrs = self.named(first, |_| true);
        // An answer also costs the memory of its row.
        let cost = self.bytes.max(self.members.len() * size_of::<Cell>());
        if cost * addrs.len() > self.limits.bytes {
            self.estimate = Some(cost * addrs.len());
            let most = if self.limits.is_watching {
                WATCHED_MAX
            } else {
                usize::MAX
            };
            shuffle(&mut addrs);
            addrs.truncate((self.limits.bytes / cost).saturating_sub(1).clamp(1, most));
            addrs.extend(self.named(first, |cell| cell.belief != Belief::Alive));
        } else {
            addrs.extend(known);
        }
        let unlisted = self.watched.iter().filter(|&&member| self.is_lost(member));
        addrs.extend(unlisted.filter_map(|&member| self.addr_of(member)));
        addrs
    }

    /// Returns the addresses in the answer from `addr` that the walk has not `seen` yet.
    fn follow_up(&mut self, addr: SocketAddr, seen: &mut BTreeSet<SocketAddr>) -> Next {
        // Members that answer far more than the first one must not break the budget.
        let held = self.answers.len() * self.members.len() * size_of::<Cell>();
        let cost = self.bytes.max(held);
        if cost / 2 > self.limits.bytes {
            self.estimate = self.estimate.max(Some(cost));
            return Next::Stop;
        }
        let is_sample = self.estimate.is_some();
        let mut addrs = self.named(addr, |cell| !is_sample || cell.belief != Belief::Alive);
        addrs.retain(|&addr| seen.insert(addr));
        Next::Ask(addrs)
    }

    /// Returns `true` for a watched member that no answer lists.
    pub(super) fn is_lost(&self, member: Member) -> bool {
        let is_unlisted = |(_, view): (_, &View)| view.cell(member).belief == Belief::Unknown;
        self.watched.contains(&member) && self.views().all(is_unlisted)
    }

    /// Watches the members that have answered, and no longer those that were removed. `before` has
    /// the answers of the previous scan.
    fn update_watched(&mut self, before: &Answers) {
        let mut watched = std::mem::take(&mut self.watched);
        watched.retain(|&member| !self.is_removed(member, before));
        let is_member = |view: &View| view.me.filter(|&me| view.cell(me).is_live());
        watched.extend(self.views().filter_map(|(_, view)| is_member(view)));
        self.watched = watched;
    }

    /// Returns `true` if a member has left, was replaced, or was dropped by a member that listed it
    /// in the previous scan.
    fn is_removed(&self, member: Member, before: &Answers) -> bool {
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
            // The member still runs, but with another key or label. The others may have dropped it
            // only because they cannot read it either.
            Some(Err(silence)) if silence.is_mismatch() => false,
            Some(Err(_)) | None => self.views().any(|(at, view)| {
                matches!(before.get(&at), Some(Ok(old)) if view.has_dropped(member, old))
            }),
        }
    }

    /// Replaces the answers of some addresses. The reported size stays that of one scan.
    pub(super) fn scan_again(&mut self, addrs: BTreeSet<SocketAddr>) {
        let bytes = self.bytes;
        self.ask_all(addrs.into_iter().collect(), |_, _| Next::Ask(Vec::new()));
        self.bytes = bytes;
    }

    /// Returns the addresses of the members that an answer lists and that have not left. Those that it
    /// lists as failed lead to the other side of a split, and so do servers that it lists as left.
    fn named(&self, at: SocketAddr, is_wanted: impl Fn(Cell) -> bool) -> Vec<SocketAddr> {
        let Some(Ok(view)) = self.answers.get(&at) else {
            return Vec::new();
        };
        let mut addrs = Vec::new();
        for (member, &cell) in view.cells.iter().enumerate() {
            let is_gone = cell.belief == Belief::Left && self.members[member].server.is_none();
            if cell.belief == Belief::Unknown || is_gone || !is_wanted(cell) {
                continue;
            }
            addrs.extend(self.addr(cell).or_else(|| self.addr_of(member)));
        }
        addrs.retain(is_host);
        addrs
    }

    /// Asks each address of the queue once, each in a thread of its own. After each answer, `next`
    /// decides how to go on.
    fn ask_all(
        &mut self,
        mut queue: VecDeque<SocketAddr>,
        mut next: impl FnMut(&mut Self, SocketAddr) -> Next,
    ) {
        let asker = self.asker;
        let (sender, answers) = sync_channel(0);
        let mut progress = Progress::new();
        let mut running = 0;
        let mut done = 0;
        std::thread::scope(|scope| {
            loop {
                while running < self.limits.parallel
                    && let Some(addr) = queue.pop_front()
                {
                    let sender = sender.clone();
                    let is_too_old = self.too_old.contains(&addr);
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
                if running == 0 {
                    return;
                }
                let Ok((addr, answer)) = answers.recv() else {
                    return;
                };
                running -= 1;
                done += 1;
                self.add(addr, answer);
                match next(self, addr) {
                    Next::Ask(addrs) => queue.extend(addrs),
                    Next::Stop => queue.clear(),
                }
                progress.show(done, done + running + queue.len(), "members asked");
            }
        });
    }

    fn add(&mut self, at: SocketAddr, answer: Result<Reply, Silence>) {
        let view = answer.map(|reply| self.view(reply));
        self.answers.insert(at, view);
    }

    /// Turns a reply into a row, and adds its new names and addresses to the survey.
    fn view(&mut self, reply: Reply) -> View {
        let Reply {
            listing,
            name,
            bytes,
            took,
            is_plain,
        } = reply;
        self.bytes += bytes;
        let shared = shared::of(&listing);
        let mut cells = vec![Cell::default(); self.members.len()];
        for NodeState { alive, state } in listing.nodes {
            let (Some(member), Some(addr)) =
                (self.intern_name(&alive.node), self.intern_addr(&alive))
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
            let rank = Rank {
                scan: self.scans,
                is_live: cell.is_live(),
                incarnation: cell.incarnation,
            };
            let listed = &mut self.members[member];
            if rank > listed.rank {
                listed.server = server(&alive);
                listed.entry = Some(alive);
                listed.rank = rank;
            }
        }
        // Memberlist drops an entry 30 s after the member's end, and Serf keeps its name for a day.
        if let Some(serf) = &listing.serf {
            for name in &serf.left {
                self.fill_in(&mut cells, name, Belief::Left);
            }
            for (name, _) in &serf.statuses {
                self.fill_in(&mut cells, name, Belief::Failed);
            }
        }
        View {
            me: name.and_then(|name| self.indexes.get(&name).copied()),
            cells,
            shared,
            member_time: listing.serf.as_ref().map(|serf| serf.ltime),
            query_time: listing.serf.map(|serf| serf.query_ltime),
            took,
            is_plain,
        }
    }

    /// Sets the belief about a member, unless the row has one.
    fn fill_in(&mut self, cells: &mut Vec<Cell>, name: &Name, belief: Belief) {
        let Some(member) = self.intern_name(name) else {
            return;
        };
        let cell = entry(cells, member);
        if cell.belief == Belief::Unknown {
            cell.belief = belief;
        }
    }

    /// Returns the index of a name, which is added if it is new. Returns `None` beyond [`NAMES_MAX`].
    fn intern_name(&mut self, name: &Name) -> Option<Member> {
        if let Some(&known) = self.indexes.get(name) {
            return Some(known);
        }
        let member = self.members.len();
        if member >= NAMES_MAX {
            return None;
        }
        self.members.push(Listed {
            name: name.clone(),
            entry: None,
            server: None,
            rank: Rank::default(),
        });
        self.indexes.insert(name.clone(), member);
        Some(member)
    }

    /// Returns the number of an address for a [`Cell`], and adds the address if it is new. Also
    /// notes if its member is too old to be asked. Returns `None` beyond `NAMES_MAX`.
    fn intern_addr(&mut self, alive: &Alive) -> Option<u32> {
        let addr = alive.addr.socket_addr();
        // A version of 0 means that the entry has no versions, not that the member is old.
        if (1..PROTOCOL_MIN).contains(&alive.versions.protocol_max())
            && self.too_old.len() < NAMES_MAX
        {
            self.too_old.insert(addr);
        }
        if let Some(&known) = self.addr_numbers.get(&addr) {
            return Some(known);
        }
        if self.addrs.len() >= NAMES_MAX {
            return None;
        }
        self.addrs.push(addr);
        let number = self.addrs.len() as u32;
        self.addr_numbers.insert(addr, number);
        Some(number)
    }
}

fn shuffle(addrs: &mut [SocketAddr]) {
    addrs.sort_by_cached_key(|_| random::<4>());
}

/// Returns `false` for an address that stands for no single host.
fn is_host(addr: &SocketAddr) -> bool {
    !addr.ip().is_unspecified() && !addr.ip().is_multicast()
}

/// Returns a member's cell, and extends the row if the member is new.
fn entry(cells: &mut Vec<Cell>, member: Member) -> &mut Cell {
    cells.resize(cells.len().max(member + 1), Cell::default());
    &mut cells[member]
}
