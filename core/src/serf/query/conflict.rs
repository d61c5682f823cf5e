//! Name conflicts: when two nodes have the same name, the other members vote (protocol.md 2.9,
//! U-27).

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::net::IpAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::internal;
use super::key_payload::read_map;
use super::{Asker, Queries, default_timeout};
use crate::api::event::{Event, ShutdownReason, Status};
use crate::api::log::Log;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::base::time::Time;
use crate::base::types::{GossipAddr, Name, Slot};
use crate::formats::msgpack::{Dialect, Limits, ReadError, Reader, Writer};
use crate::state::ctx::Ctx;

/// First byte of a response to the conflict query (gossip-wire.md 6.6).
const TESTIMONY: u8 = 6;
/// How often a vote is repeated at once, unless this node loses. After an outage, the first contact
/// reports the conflict before this node and the other members list each other again.
const REPEATS_MAX: u8 = 3;
/// Pause after the last repetition. While the other node stays, every exchange reports the conflict
/// again.
const BACK_OFF: Duration = Duration::from_secs(60);

/// The vote about this node's own name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Vote {
    running: bool,
    next: Time,
    /// How often it was repeated.
    repeats: u8,
    /// Number of votes.
    answers: u32,
    /// Number of votes for this node.
    ours: u32,
    /// The hosts that have voted.
    hosts: SortedSet<IpAddr>,
    /// The hosts whose member lists have the name at another address, and when this node last saw
    /// that.
    lists: SortedMap<IpAddr, Time>,
}

impl Queries {
    /// Handles a claim of another address to a member's name. If the name is this node's own, a
    /// vote starts.
    pub(in crate::serf) fn on_conflict(
        &mut self,
        ctx: &mut Ctx<'_>,
        slot: Slot,
        theirs: GossipAddr,
    ) {
        if slot != ctx.table.me() {
            if let Some(member) = ctx.table.find(slot) {
                ctx.log(Log::NameConflict(
                    member.name().clone(),
                    member.identity.addr,
                    theirs,
                ));
            }
            return;
        }
        let resolve = ctx.config.serf.resolve_conflicts;
        ctx.log(Log::OwnNameConflict(theirs, resolve));
        if !resolve || self.vote.running || ctx.now < self.vote.next || !ctx.is_member() {
            return;
        }
        self.begin_vote(ctx, 0);
    }

    fn begin_vote(&mut self, ctx: &mut Ctx<'_>, repeats: u8) {
        let timeout = default_timeout(ctx);
        let question = internal::question(
            internal::CONFLICT,
            ctx.config.name.as_bytes().into(),
            Vec::new(),
        );
        self.vote = Vote {
            running: true,
            next: ctx.now + timeout + BACK_OFF,
            repeats,
            lists: core::mem::take(&mut self.vote.lists),
            ..Vote::default()
        };
        if let Err(error) = self.ask(ctx, Asker::Conflict, question, timeout) {
            self.vote.running = false;
            ctx.log(Log::InternalQueryFailed(
                b"conflict".as_slice().into(),
                alloc::format!("{error}"),
            ));
        }
    }

    /// Counts a response to the conflict query. It must come from the host of a live member. Each
    /// host has one vote, because an attacker can invent any number of members at its own address.
    /// A vote for another agent counts only if the voter lists that one as live. Otherwise this
    /// node would stop for one that is gone.
    pub(super) fn on_vote(&mut self, ctx: &Ctx<'_>, voter: &Name, host: IpAddr, payload: &[u8]) {
        let host = host.to_canonical();
        let is_member = ctx
            .table
            .named(voter)
            .is_some_and(|member| member.is_alive() && member.identity.addr.ip() == host);
        let Some(Ballot {
            name,
            addr,
            is_live,
        }) = read_ballot(payload).filter(|_| is_member)
        else {
            return;
        };
        let is_ours = addr.socket_addr() == ctx.config.advertise.socket_addr();
        if name == ctx.config.name && (is_ours || is_live) && self.vote.hosts.insert(host) {
            self.vote.answers = self.vote.answers.saturating_add(1);
            self.vote.ours = self.vote.ours.saturating_add(u32::from(is_ours));
        }
    }

    /// Records that a member, which this node has contacted, lists the name at another address.
    pub(in crate::serf) fn on_named_elsewhere(&mut self, ctx: &Ctx<'_>, by: GossipAddr) {
        self.vote.lists.insert(by.ip().to_canonical(), ctx.now);
        self.vote
            .lists
            .retain(|_, since| ctx.now.since(*since) <= BACK_OFF);
    }

    /// Ends the vote. This node shuts down if `theirs > ours` and `2 * theirs > other live hosts`.
    /// Otherwise both nodes keep running (U-27), because an attacker must not win when the members
    /// do not respond.
    ///
    /// If there is no answer, datagrams may not pass. The member lists that came over streams then
    /// decide.
    ///
    /// The vote is repeated up to [`REPEATS_MAX`] times while other members are listed.
    pub(super) fn end_vote(&mut self, ctx: &mut Ctx<'_>) {
        self.vote.running = false;
        let others = other_hosts(ctx);
        if self.vote.answers == 0 {
            let lists = self.vote.lists.keys().filter(|host| others.contains(host));
            self.vote.answers = u32::try_from(lists.count()).unwrap_or(u32::MAX);
        }
        let Vote {
            answers,
            ours,
            repeats,
            ..
        } = self.vote;
        self.vote.hosts.clear();
        let theirs = answers.saturating_sub(ours);
        let others = others.iter().count();
        match ours.cmp(&theirs) {
            Ordering::Greater => ctx.log(Log::ConflictWon(ours, answers)),
            Ordering::Less if theirs as usize * 2 > others => {
                ctx.log(Log::ConflictLost(ours, answers));
                return ctx.emit(Event::Shutdown(ShutdownReason::NameConflict));
            }
            Ordering::Equal | Ordering::Less => ctx.log(Log::ConflictUndecided(ours, answers)),
        }
        if others > 0 && repeats < REPEATS_MAX && ctx.is_member() {
            self.begin_vote(ctx, repeats.saturating_add(1));
        }
    }
}

/// Returns the hosts that run other live members.
fn other_hosts(ctx: &Ctx<'_>) -> SortedSet<IpAddr> {
    ctx.table
        .live_others()
        .map(|member| member.identity.addr.ip().to_canonical())
        .collect()
}

/// Encodes the response to a conflict query: the member record for the name, or nil.
pub(super) fn conflict_response(ctx: &Ctx<'_>, name: &[u8]) -> Box<[u8]> {
    let mut writer = Writer::append_to(Dialect::Gossip, [TESTIMONY].into());
    let member = ctx.table.named(&Name::new(name));
    let Some(info) = member
        .filter(|member| member.status != Status::None)
        .map(crate::state::members::Member::info)
    else {
        writer.nil();
        return writer.finish().into();
    };
    let versions = info.versions;
    writer.map(11).text("Addr").blob(info.addr.ip_bytes());
    for (key, version) in [
        ("DelegateCur", versions.delegate_current()),
        ("DelegateMax", versions.delegate_max()),
        ("DelegateMin", versions.delegate_min()),
    ] {
        writer.text(key).uint(u64::from(version));
    }
    writer
        .text("Name")
        .text(info.name.as_bytes())
        .text("Port")
        .uint(u64::from(info.addr.port()));
    for (key, version) in [
        ("ProtocolCur", versions.protocol_current()),
        ("ProtocolMax", versions.protocol_max()),
        ("ProtocolMin", versions.protocol_min()),
    ] {
        writer.text(key).uint(u64::from(version));
    }
    let tags = info.tags();
    writer
        .text("Status")
        .uint(status_number(info.status))
        .text("Tags")
        .map(tags.len());
    for (key, value) in &tags {
        writer.text(key).text(value);
    }
    writer.finish().into()
}

/// Returns the number of a status in a member record (gossip-wire.md 6.6).
const fn status_number(status: Status) -> u64 {
    match status {
        Status::None => 0,
        Status::Alive => 1,
        Status::Leaving => 2,
        Status::Left => 3,
        Status::Failed => 4,
    }
}

/// The member that a voter lists under the name.
struct Ballot {
    name: Name,
    addr: GossipAddr,
    /// `false` if it has failed or left.
    is_live: bool,
}

/// Decodes a member record. Returns `None` if the response has none.
fn read_ballot(payload: &[u8]) -> Option<Ballot> {
    let (&TESTIMONY, rest) = payload.split_first()? else {
        return None;
    };
    let mut reader = Reader::new(
        rest,
        Limits {
            length: payload.len(),
            depth: 4,
        },
    );
    if reader.nil().ok()? {
        return None;
    }
    let (mut name, mut ip, mut port, mut is_live) = (Vec::new(), Vec::new(), 0, true);
    read_map(&mut reader, |key, reader| {
        match key {
            b"Name" => name = reader.text()?.to_vec(),
            b"Addr" => ip = reader.blob()?.unwrap_or_default(),
            b"Port" => {
                port = u16::try_from(reader.uint()?).map_err(|_| ReadError::Invalid("a port"))?
            }
            b"Status" => is_live = reader.uint()? <= status_number(Status::Leaving),
            _ => reader.skip()?,
        }
        Ok(())
    })
    .ok()?;
    Some(Ballot {
        name: Name::new(name),
        addr: GossipAddr::from_bytes(&ip, port)?,
        is_live,
    })
}
