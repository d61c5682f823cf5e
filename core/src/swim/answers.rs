//! The answering side of probes: acks, pings on behalf of others, nacks (protocol.md 1.4).

use crate::api::io::Activity;
use crate::base::limits;
use crate::base::types::{GossipAddr, Slot};
use crate::state::ctx::{Ctx, Piggyback, To};
use crate::state::members::Member;
use crate::state::queues::BroadcastKey;
use crate::swim::rules::Rules;
use crate::swim::shared::{Shared, SwimEvent};
use crate::swim::trust::Detail;
use crate::wire::{Accused, Ack, IndirectPing, Message, Ping, ReplyTo};

/// Answers a ping that is for this node.
pub(super) fn on_ping(
    ctx: &mut Ctx<'_>,
    shared: &mut Shared,
    rules: &Rules,
    from: To,
    ping: &Ping,
) {
    let (to, piggyback) = answer_to(ctx, from, ping.source.as_ref());
    let Some(detail) = shared
        .budgets
        .may_ask(ctx, from, piggyback, ping.source.as_ref())
    else {
        return;
    };
    let ack = |coordinate| {
        Message::Ack(Ack {
            seq: ping.seq,
            coordinate,
        })
    };
    if detail == Detail::Brief {
        return ctx.send(Activity::Receiver, to, &[ack(None)]);
    }
    let ack = ack(ctx.coordinate());
    let asker = GossipAddr::from(to.addr);
    let named = ping
        .source
        .as_ref()
        .and_then(|source| Some(ctx.table.named_at(&source.node, asker)?.0));
    match rules
        .suspects()
        .accusation_of(ctx, to, named)
        .or_else(|| own_news(ctx))
    {
        Some(news) => ctx.send(Activity::Receiver, to, &[ack, news]),
        None => ctx.send_packet(Activity::Receiver, to, &[ack], piggyback),
    }
    if ping.node == ctx.config.name {
        look_at_asker(ctx, shared, rules, asker, named);
    }
}

/// Looks up the member that pinged this node from this address. Serf contacts the address if
/// there is none, or if this node has no other live members. Lookups are rate-limited, because
/// each searches the whole table unless the ping has `named` its sender.
fn look_at_asker(
    ctx: &mut Ctx<'_>,
    shared: &mut Shared,
    rules: &Rules,
    from: GossipAddr,
    named: Option<Slot>,
) {
    let is_alone = !ctx.table.has_live_others();
    // An address that claims the name of a member or of this node is handled as a name
    // conflict.
    if !is_alone && (!shared.budgets.may_search(ctx) || rules.claims().is_claimant(from)) {
        return;
    }
    let named = named.and_then(|slot| Some((slot, ctx.table.entry(slot)?)));
    let asker = named.or_else(|| ctx.table.at(from).next());
    if let Some((slot, _)) = asker.filter(|(_, member)| member.is_proven && member.is_live()) {
        shared.relays.record_pinger(slot);
    }
    match asker.map(|(slot, member)| (slot, member.is_proven)) {
        Some((slot, false)) if ctx.table.proofs.has_silent_unproven() => {
            shared.ask_unproven(ctx, slot)
        }
        Some(_) if !is_alone => (),
        _ => shared.events.push(SwimEvent::PingedByUnknown(from)),
    }
}

pub(super) fn on_indirect_ping(
    ctx: &mut Ctx<'_>,
    shared: &mut Shared,
    rules: &Rules,
    from: To,
    ask: &IndirectPing,
) {
    if shared.pings.relays() >= limits::RELAYS_MAX {
        return ctx.dropped("pings for others", limits::RELAYS_MAX, 1);
    }
    let target = ask.target.with_port_or(ctx.config.advertise.port());
    let (originator, piggyback) = answer_to(ctx, from, ask.source.as_ref());
    if shared
        .budgets
        .may_ask(ctx, from, piggyback, ask.source.as_ref())
        .is_none()
        || !shared.budgets.may_aim(ctx, &ask.node, target)
    {
        return;
    }
    shared.pings.relay(ctx, ask, target, originator, piggyback);
    // The originator may have restarted since the target announced its stop.
    if let Some(announcement) = ctx
        .table
        .slot(&ask.node)
        .and_then(|slot| rules.stopping().announcement(ctx, slot))
    {
        ctx.send(Activity::Receiver, originator, &[announcement]);
    }
}

/// Returns this node's alive message while it is being gossiped. The other member may be the only
/// one that this node reaches, and gossip would find it late.
fn own_news(ctx: &Ctx<'_>) -> Option<Message> {
    let is_news = ctx.config.swim.lifeguard.ask_first
        && ctx
            .queues
            .swim
            .contains(&BroadcastKey::state(ctx.table.me()));
    is_news.then(|| Message::Alive(ctx.table.own().alive()))
}

/// Returns `true` if a ping has this node's name or an empty name.
pub(crate) fn is_for_us(ctx: &Ctx<'_>, ping: &Ping) -> bool {
    ping.node == ctx.config.name || ping.node.as_bytes().is_empty()
}

/// Returns where to send an answer, and whether broadcasts are added.
///
/// The requested address counts only if it has the packet's source IP or belongs to the named
/// member. Otherwise the answer goes to the packet's source, so that nobody can aim this node's
/// traffic at a third party.
///
/// Broadcasts are added only if the named member is proven at that address. They do not count as
/// transmissions, because a replayed request could otherwise use up all queued broadcasts.
fn answer_to(ctx: &Ctx<'_>, from: To, source: Option<&ReplyTo>) -> (To, Piggyback) {
    let Some(source) = source else {
        return (from, Piggyback::None);
    };
    let to = To {
        addr: source.addr.socket_addr(),
        ..from
    };
    if let Some(member) = ctx
        .table
        .named(&source.node)
        .filter(|member| member.socket_addr() == to.addr)
    {
        (
            to,
            if member.is_proven {
                Piggyback::Free
            } else {
                Piggyback::None
            },
        )
    } else if to.addr.ip() == from.addr.ip() {
        (to, Piggyback::None)
    } else {
        (from, Piggyback::None)
    }
}

/// Answers an outdated accusation with the member's alive message, at most once per member and
/// probe interval. The accuser may have missed the refutation, because it reaches only a few
/// members. Forwarded accusations are not answered.
pub(super) fn answer_accuser(ctx: &mut Ctx<'_>, from: To, accused: &Accused) {
    let (now, interval, me) = (ctx.now, ctx.config.swim.probe_interval, ctx.table.me());
    let is_accuser = |member: &Member| member.is_proven && member.socket_addr() == from.addr;
    let is_outdated =
        |member: &Member| member.is_alive() && member.incarnation > accused.incarnation;
    if let Some(slot) = ctx
        .table
        .slot(&accused.node)
        .filter(|&slot| slot != me && ctx.config.swim.lifeguard.ask_first)
        && ctx.table.find(slot).is_some_and(is_outdated)
        && ctx.table.named(&accused.from).is_some_and(is_accuser)
        && ctx.table.may_answer(slot, now, interval)
        && let Some(member) = ctx.table.entry(slot)
    {
        let alive = Message::Alive(member.alive());
        ctx.send(Activity::Gossip, from, &[alive]);
    }
}
