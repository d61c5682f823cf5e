//! Lets an agent that starts learn which members are failed, and since when (U-142).
//!
//! A push/pull adds only members that are alive. So in Serf, a restart forgets the hosts that are
//! down, and a rolling restart clears every alert about them. Here a node asks Villein peers, its
//! *informants*, for their failed members:
//!
//! - Its first push/pull begins a *search*, which asks [`INFORMANTS_AT_ONCE`] members at a time. They
//!   may have just started too, or run a release that ignores the request. So the search goes on
//!   until an informant is not searching itself, or until it reaches its limits.
//! - It asks one more whenever a push/pull or a `dead` message names a member that it has never heard
//!   of. That covers a lost answer, and a member that was still a suspect at the start. Suspects
//!   themselves are not passed on, because most of them are only restarting. HashiCorp's agent goes on
//!   naming members that others have forgotten, so the same names cause this ever less often.
//!
//! An informant may have missed a leave, a force-leave or a prune. So an answer also has the
//! informant's *removals*, which each node passes on in turn and keeps in its snapshot. A removal
//! with a later Lamport time overrides a failure. A node also corrects the peers that still list
//! such a failure (`node/push_pull.rs`).
//!
//! # Invariants
//!
//! - An answer only adds members without an entry, and never changes one that this process has seen
//!   alive.
//! - An inherited member has the informant's entry, including its tags and incarnation, and expires
//!   when it does there.
//! - No event is emitted about an inherited member until it returns. Handlers have not seen it join.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::reap;
use crate::api::config::Wire;
use crate::api::event::Status;
use crate::api::forget_after;
use crate::api::log::Log;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::time::Time;
use crate::base::token_bucket::TokenBucket;
use crate::base::types::{Name, Slot};
use crate::formats::snapshot::{Line, Removal};
use crate::serf::Serf;
use crate::serf::intent::removals::record_removal;
use crate::serf::transport::control::{Departure, FailedMember, GonePage};
use crate::serf::transport::transfers::{Job, Transfers};
use crate::state::ctx::Ctx;
use crate::state::digest;
use crate::state::members::{Inherited, Member};
use crate::state::sources::network;
use crate::swim::alive::{About, is_valid};
use crate::wire::tags;

/// Number of members that a search asks at a time.
const INFORMANTS_AT_ONCE: usize = 3;
/// Maximum number of members that a search asks. In a new cluster, all members are searching.
const INFORMANTS_MAX: usize = 16;
/// Number of probe intervals after which a search ends.
const SEARCH_INTERVALS: u32 = 30;
/// At least one in this many push/pulls that name the same unknown members leads to a request.
const HINTS_PER_REQUEST_MAX: u32 = 32;

/// Both sides of the exchange.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::serf) struct Inheritance {
    /// The informants that are being asked, each with the last name that it has sent.
    asked: BTreeMap<Name, Option<Name>>,
    search: Option<Search>,
    /// The digests of the unknown names in the last push/pull that had any.
    hinted: BTreeSet<u64>,
    /// Number of such push/pulls since the last one with a new name, including that one.
    hints: u32,
    /// Limits the pages that this node sends, because an attacker can replay a request.
    pages: TokenBucket,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Search {
    ends_at: Time,
    tried: BTreeSet<Name>,
}

impl Inheritance {
    pub(in crate::serf) const fn new() -> Self {
        Self {
            asked: BTreeMap::new(),
            search: None,
            hinted: BTreeSet::new(),
            hints: 0,
            pages: TokenBucket::new(limits::GONE_PAGES_PER_SECOND_MAX),
        }
    }

    /// Begins the search, after the first push/pull.
    pub(in crate::serf) fn begin_search(&mut self, ctx: &mut Ctx<'_>, transfers: &mut Transfers) {
        self.search = Some(Search {
            ends_at: ctx.now + ctx.config.swim.probe_interval * SEARCH_INTERVALS,
            tried: BTreeSet::new(),
        });
        self.continue_search(ctx, transfers);
    }

    /// Asks members that the search has not tried. Called when there may be new ones, or room for
    /// more.
    pub(in crate::serf) fn continue_search(
        &mut self,
        ctx: &mut Ctx<'_>,
        transfers: &mut Transfers,
    ) {
        self.search.take_if(|search| ctx.now >= search.ends_at);
        let Some(search) = &mut self.search else {
            return;
        };
        let room = INFORMANTS_AT_ONCE.saturating_sub(self.asked.len());
        let count = room.min(INFORMANTS_MAX.saturating_sub(search.tried.len()));
        if count == 0 || !ctx.is_member() {
            return;
        }
        let wire = ctx.config.wire;
        let fits =
            |member: &Member| can_inform(wire, member) && !search.tried.contains(member.name());
        for slot in ctx.draw_others(Purpose::Contact, count, fits) {
            if let Some(member) = ctx.table.find(slot)
                && search.tried.insert(member.name().clone())
                && self.asked.insert(member.name().clone(), None).is_none()
            {
                transfers.add(Job::Inherit, member.name().clone(), 0);
            }
        }
    }

    /// Asks one more informant, because `peer` has named an unknown member.
    pub(in crate::serf) fn ask_again(
        &mut self,
        ctx: &mut Ctx<'_>,
        transfers: &mut Transfers,
        peer: Option<Slot>,
    ) {
        if !self.asked.is_empty() || !ctx.is_member() {
            return;
        }
        // Unlike the search, this has no limit. So require the proof, or forged messages could
        // make this node open streams to a third party.
        let wire = ctx.config.wire;
        let fits = |member: &Member| can_inform(wire, member) && member.is_proven;
        let random = ctx.draw_others(Purpose::Contact, 1, fits);
        let mut members = peer
            .into_iter()
            .chain(random)
            .filter_map(|slot| ctx.table.find(slot));
        if let Some(member) = members.find(|member| fits(member)) {
            self.asked.insert(member.name().clone(), None);
            transfers.add(Job::Inherit, member.name().clone(), 0);
        }
    }

    /// Returns the name after which an informant's next page begins.
    pub(in crate::serf) fn cursor(&self, informant: &Name) -> Option<Name> {
        self.asked.get(informant)?.clone()
    }

    /// Stops asking an informant whose stream has ended, unless its next page is queued.
    pub(in crate::serf) fn on_transfer_end(
        &mut self,
        ctx: &mut Ctx<'_>,
        transfers: &mut Transfers,
        informant: &Name,
    ) {
        if !transfers.has(Job::Inherit, informant) {
            self.asked.remove(informant);
            self.continue_search(ctx, transfers);
        }
    }

    /// Returns this node's records after the name `after`, or `None` if it has sent too many.
    pub(in crate::serf) fn serve(
        &mut self,
        ctx: &mut Ctx<'_>,
        source: SocketAddr,
        after: Option<&Name>,
    ) -> Option<GonePage> {
        // A host that has just joined through this node is proven, and all of a crowd ask at once.
        if !ctx.table.has_proven_in(network(source.ip()))
            && !ctx.take_one(&mut self.pages, "requests for failed members")
        {
            return None;
        }
        let failed = ctx.table.failed_members().map(Member::name);
        let removed = ctx.table.past.removals.iter().map(|(name, _)| name);
        let mut names = Vec::from_iter(failed.chain(removed).filter(|&name| Some(name) > after));
        names.sort();
        let mut page = GonePage {
            records: Vec::new(),
            has_more: false,
            is_searching: self.search.as_ref().is_some_and(|it| ctx.now < it.ends_at),
        };
        let mut bytes = 0;
        for record in names.into_iter().filter_map(|name| record_of(ctx, name)) {
            bytes += record.bytes();
            if bytes > limits::GONE_PAGE_BYTES {
                page.has_more = true;
                break;
            }
            page.records.push(record);
        }
        Some(page)
    }
}

fn can_inform(wire: Wire, member: &Member) -> bool {
    member.is_alive() && member.may_be_villein(wire)
}

fn record_of(ctx: &Ctx<'_>, name: &Name) -> Option<Departure> {
    let member = ctx.table.named(name);
    let Some(member) = member.filter(|member| member.status == Status::Failed) else {
        let removal = ctx.table.past.removals.get(name)?;
        return Some(Departure::Removed(name.clone(), removal));
    };
    Some(Departure::Failed(FailedMember {
        alive: member.alive(),
        ltime: member.status_ltime,
        age: ctx.table.status_age(member, ctx.now),
        reason: ctx
            .evidence
            .failure(ctx.now, ctx.table, name)
            .map(|failure| failure.reason),
    }))
}

impl Serf {
    /// Asks for failed members after this node's first push/pull, or after one with `peer` that has
    /// named the `unknown` members.
    pub(crate) fn ask_for_failed(
        &mut self,
        ctx: &mut Ctx<'_>,
        peer: Option<&Name>,
        is_first: bool,
        unknown: &[&Name],
    ) {
        let transfers = &mut self.direct.transfers;
        if is_first {
            self.releases.on_first_contact(ctx.now);
            self.inheritance.begin_search(ctx, transfers);
            return;
        }
        let Inheritance { hinted, hints, .. } = &mut self.inheritance;
        let names = BTreeSet::from_iter(unknown.iter().map(|it| digest::of_name(it.as_bytes())));
        *hints = if names.is_subset(hinted) {
            hints.wrapping_add(1)
        } else {
            1
        };
        *hinted = names;
        if hints.is_power_of_two() || hints.is_multiple_of(HINTS_PER_REQUEST_MAX) {
            let peer = peer.and_then(|name| ctx.table.slot(name));
            self.inheritance.ask_again(ctx, transfers, peer);
        }
    }

    /// Applies a page of an informant, and asks for the next one.
    pub(in crate::serf) fn on_gone_page(
        &mut self,
        ctx: &mut Ctx<'_>,
        informant: &Name,
        page: GonePage,
    ) {
        let Some(cursor) = self.inheritance.asked.get_mut(informant) else {
            return;
        };
        let last = page.records.last().map(Departure::name);
        if page.has_more && last > cursor.as_ref() {
            *cursor = last.cloned();
            let transfers = &mut self.direct.transfers;
            transfers.add(Job::Inherit, informant.clone(), 0);
        } else if !page.is_searching {
            self.inheritance.search = None;
        }
        let mut learned = Vec::new();
        for record in page.records {
            match record {
                Departure::Failed(failed) => {
                    learned.extend(self.inherit_failure(ctx, informant, failed))
                }
                Departure::Removed(name, removal) => self.inherit_removal(ctx, &name, removal),
            }
        }
        if !learned.is_empty() {
            self.contacts.arm_reconnect(ctx);
            ctx.log(Log::Inherited(informant.clone(), learned));
        }
    }

    /// Returns `true` if a member that this node has no entry for may be failed, given that a peer
    /// lists it with the Lamport time `ltime`.
    pub(in crate::serf) fn may_be_failed(
        &self,
        ctx: &Ctx<'_>,
        name: &Name,
        ltime: LamportTime,
    ) -> bool {
        // A buffered intent may be a leave that the peer has missed, or the member's return.
        let removed = ctx.table.past.removals.get(name).map(|it| it.ltime);
        let intent = self.intents.get(name).map(|it| it.ltime);
        removed.max(intent).is_none_or(|later| later <= ltime)
    }

    /// Lists a member as failed. Returns its name, unless this node knows better.
    fn inherit_failure(
        &mut self,
        ctx: &mut Ctx<'_>,
        informant: &Name,
        failed: FailedMember,
    ) -> Option<Name> {
        let FailedMember {
            alive,
            ltime,
            age,
            reason,
        } = failed;
        let name = alive.node.clone();
        let limit = forget_after::of(&tags::decode(&alive.meta));
        let timeout = forget_after::shortened(ctx.config.serf.reconnect_timeout, limit);
        let remaining = timeout.checked_sub(age)?;
        if ctx.table.slot(&name).is_some()
            || !self.may_be_failed(ctx, &name, ltime)
            || !ctx.clock.believes(ctx.now, ltime)
            || !is_valid(ctx, &alive, About::Other)
        {
            return None;
        }
        let identity = ctx.interner.share(alive.identity());
        let Some(slot) = ctx.table.insert(identity, ctx.now) else {
            ctx.count_dropped("member table", limits::MEMBERS_MAX, 1);
            return None;
        };
        let member = ctx.table.entry_mut(slot)?;
        member.status_ltime = ltime;
        ctx.table.set_incarnation(slot, alive.incarnation);
        // A force-leave on this node must be later than the member's last intent.
        ctx.clock.witness(ltime);
        let inherited = Inherited {
            age,
            reason,
            informant: informant.clone(),
        };
        ctx.table.past.inherited.insert(name.clone(), inherited);
        ctx.table.past.removals.remove(&name);
        self.intents.remove(&name);
        self.contacts.former().forget(&name);
        self.set_status(ctx, slot, Status::Failed);
        reap::arm_by(ctx, (ctx.now + remaining).next());
        // As after any failure, Serf needs the first line to drop the member.
        ctx.append_to_snapshot(&Line::NotAlive(name.clone()));
        ctx.append_to_snapshot(&Line::Failed(name.clone(), alive.addr));
        self.snapshot.record_expiry(ctx, slot);
        Some(name)
    }

    fn inherit_removal(&mut self, ctx: &mut Ctx<'_>, name: &Name, removal: Removal) {
        if !ctx.clock.believes(ctx.now, removal.ltime) {
            return;
        }
        if let Some(slot) = ctx.table.slot(name)
            && let Some(member) = ctx.table.find(slot)
            && member.status != Status::None
        {
            let is_outdated = member.status == Status::Failed
                && member.status_ltime < removal.ltime
                && ctx.table.past.inherited.contains_key(name);
            if !is_outdated {
                return;
            }
            // An earlier informant had missed the removal.
            self.erase(ctx, slot, reap::Erasure::Disproved);
        }
        if removal.is_prune && self.contacts.on_prune(name) {
            ctx.append_to_snapshot(&Line::NotAlive(name.clone()));
        }
        record_removal(ctx, name, removal);
    }
}
