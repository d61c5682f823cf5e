//! Push/pull: two members exchange their full state (protocol.md 1.10).

use alloc::vec::Vec;

use crate::api::command::ExchangeError;
use crate::api::config::Wire;
use crate::api::io::Activity;
use crate::api::log::Log;
use crate::base::compact_sort::CompactSort as _;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::types::{Name, Slot};
use crate::state::ctx::{Ctx, To};
use crate::state::members::{Member, OrderedLookup};
use crate::swim::exchange::Exchange;
use crate::swim::pings::ping;
use crate::swim::rules::{Rebroadcast, Rules};
use crate::swim::shared::{Shared, SwimEvent};
use crate::swim::trust::trust;
use crate::swim::verdict::SuspicionSource;
use crate::wire::tags::shows_native;
use crate::wire::{Accused, Alive, Encoding, Message, NodeState, PushPull, SwimState, WireError};

/// Size from which a node without live members does not gossip a received member list
/// ([`merge_members`]). Gossiping a shorter list costs little. It makes up for lost gossip
/// when many nodes join at once.
pub(crate) const VIEW_PASSED_ON_BELOW: usize = 512;

/// Merges a peer's member list. An incompatible peer is refused; other incompatible entries are
/// skipped (U-14).
///
/// A node that is alone and receives [`VIEW_PASSED_ON_BELOW`] or more members does not gossip
/// them. The peer already gossips the news to all of them. Upstream gossips everything, which
/// keeps a node that joins a cluster of 10,000 busy for minutes. While another exchange is
/// running the list is gossiped, because the other peer gets these members only from this node.
///
/// A peer that lists nobody is a diagnosis tool. It gets an answer, and nothing is merged.
///
/// # Errors
/// Fails if the answer to this node's exchange lists nobody, or if the peer's versions are
/// incompatible. With [`Wire::Native`] it also fails if a listed member does not support the
/// native encoding.
pub(super) fn merge_members(
    ctx: &mut Ctx<'_>,
    shared: &mut Shared,
    rules: &mut Rules,
    speaker: Option<&Alive>,
    mut nodes: Vec<NodeState>,
    exchange: Option<&Exchange>,
) -> Result<(), ExchangeError> {
    if nodes.is_empty() && exchange.is_some() {
        return Err(ExchangeError::Wire(WireError::Malformed));
    }
    let versions = ctx.config.versions;
    if let Some(peer) = speaker
        && (!versions.accepts(peer.versions) || !peer.versions.accepts(versions))
    {
        return Err(ExchangeError::Incompatible {
            node: peer.node.clone(),
        });
    }
    let contacted = speaker
        .filter(|peer| exchange.is_some_and(|exchange| exchange.to == peer.addr.socket_addr()));
    if let Some(peer) = contacted {
        trust(ctx, peer);
    }
    let told = nodes.len();
    // Skip entries that equal the stored ones, which are most of the list.
    let mut walk = OrderedLookup::default();
    let mut slots = Vec::new();
    nodes.retain(|node| {
        let slot = walk.slot(ctx.table, &node.alive.node);
        let is_news = !slot.is_some_and(|slot| is_known(ctx, slot, node));
        slots.extend(is_news.then_some(slot));
        is_news
    });
    let is_namesake = |node: &NodeState| {
        node.alive.node == ctx.config.name
            && node.state == SwimState::Alive
            && !node.alive.addr.is_same(ctx.config.advertise)
    };
    if let Some(peer) = contacted.filter(|_| nodes.iter().any(is_namesake)) {
        shared.events.push(SwimEvent::NamedElsewhere(peer.addr));
    }
    // A cluster with such members cannot be this one, which allows only the native encoding.
    let lacks_native =
        |node: &NodeState| node.state == SwimState::Alive && !shows_native(&node.alive.meta);
    if ctx.config.wire == Wire::Native && nodes.iter().any(lacks_native) {
        return Err(ExchangeError::Wire(WireError::NotSpoken(
            Encoding::Memberlist,
        )));
    }
    // If the peer cannot be identified, this node counts as the accuser, as in upstream.
    let accuser = speaker.map_or_else(|| ctx.config.name.clone(), |peer| peer.node.clone());
    let alone =
        told >= VIEW_PASSED_ON_BELOW && !ctx.table.has_live_others() && !shared.streams.exchanges();
    let rebroadcast = if alone {
        Rebroadcast::No
    } else {
        Rebroadcast::Yes
    };
    if alone {
        ctx.table.reserve(nodes.len());
    }
    let lacks_suspect =
        ctx.config.swim.lifeguard.ask_first && ask_unknown_suspects(ctx, shared, &nodes);
    let mut any = false;
    for NodeState { mut alive, state } in nodes {
        if state == SwimState::Alive && !versions.accepts(alive.versions) {
            ctx.log(Log::Incompatible(alive.node));
            continue;
        }
        alive.addr = alive.addr.with_port_or(ctx.config.advertise.port());
        any |= merge_node(
            ctx,
            shared,
            rules,
            &accuser,
            NodeState { alive, state },
            rebroadcast,
        );
    }
    if any {
        shared.arm_periodic(ctx);
    }
    // The gossip of a refutation may miss this node, too.
    if lacks_suspect {
        shared.schedule.advance(ctx);
    }
    Ok(())
}

/// Pings the suspects of a peer that this node has never listed, and returns `true` if there are any.
/// They are not added as members, but this node may be the only one that reaches them, for example
/// after its restart. Their acks contain their refutations.
fn ask_unknown_suspects(ctx: &mut Ctx<'_>, shared: &mut Shared, nodes: &[NodeState]) -> bool {
    let suspects = nodes.iter().filter(|node| {
        node.state == SwimState::Suspect && ctx.table.slot(&node.alive.node).is_none()
    });
    let suspects: Vec<&Alive> = suspects
        .take(limits::UNPROVEN_ASKED_MAX)
        .map(|node| &node.alive)
        .collect();
    for alive in &suspects {
        let to = To::new(
            alive
                .addr
                .with_port_or(ctx.config.advertise.port())
                .socket_addr(),
            ctx.opening(),
        );
        if shared.budgets.may_ping(ctx, to.addr) {
            let accused = Accused {
                node: alive.node.clone(),
                incarnation: alive.incarnation,
                from: ctx.config.name.clone(),
            };
            let seq = shared.pings.new_seq(ctx);
            let ping = ping(ctx, seq, &alive.node);
            ctx.send(
                Activity::Probe,
                to,
                &[Message::Suspect(accused), Message::Ping(ping)],
            );
        }
    }
    !suspects.is_empty()
}

/// Merges one entry of a peer's member list. Returns `true` if an alive entry was accepted as
/// newer.
fn merge_node(
    ctx: &mut Ctx<'_>,
    shared: &mut Shared,
    rules: &mut Rules,
    peer: &Name,
    node: NodeState,
    rebroadcast: Rebroadcast,
) -> bool {
    let NodeState { alive, state } = node;
    let accused = |from: Name| Accused {
        node: alive.node.clone(),
        incarnation: alive.incarnation,
        from,
    };
    let known = || ctx.table.named(&alive.node).and_then(Member::state);
    match state {
        SwimState::Alive => return rules.on_alive(ctx, shared, alive, rebroadcast),
        // Nobody gossips any more about a death that we missed, and our own suspicion would
        // take its full time.
        SwimState::Dead
            if known() == Some(SwimState::Suspect) && ctx.config.swim.lifeguard.ask_first =>
        {
            rules.on_dead(ctx, shared, accused(peer.clone()));
        }
        SwimState::Left => rules.on_dead(ctx, shared, accused(alive.node.clone())),
        SwimState::Dead | SwimState::Suspect => {
            let confirms = ctx.config.swim.lifeguard.hearsay_confirms;
            let from = if confirms {
                ctx.config.name.clone()
            } else {
                peer.clone()
            };
            rules.on_suspect(ctx, shared, accused(from), SuspicionSource::PushPull);
        }
    }
    false
}

/// Returns the member list for a push/pull: this node first, then all members that are not
/// forgotten.
///
/// Forgotten members that `mention` selects are listed as dead, so that they can refute it
/// (U-05). These are the peer itself, or members that the peer lists as alive with an old
/// incarnation.
///
/// A peer refuses a list of more than [`limits::PUSH_PULL_MEMBERS_BYTES`], so a longer one is
/// cut off. Proven members then come first, because invented ones with long tags could
/// otherwise keep everybody from joining.
pub(crate) fn local_nodes(ctx: &mut Ctx<'_>, mention: impl Fn(&Member) -> bool) -> Vec<NodeState> {
    let me = ctx.table.me();
    let mut nodes = Vec::with_capacity(ctx.table.known());
    nodes.push(NodeState {
        alive: ctx.table.own().alive(),
        state: ctx.table.own().state().unwrap_or(SwimState::Alive),
    });
    let mut bytes = 0;
    for (_, member) in ctx.table.entries().filter(|&(slot, _)| slot != me) {
        let state = member
            .state()
            .or_else(|| mention(member).then_some(SwimState::Dead));
        let Some(state) = state else { continue };
        let alive = member.alive();
        bytes = listed_bytes(&alive).saturating_add(bytes);
        nodes.push(NodeState { alive, state });
    }
    if bytes > limits::PUSH_PULL_MEMBERS_BYTES {
        let told = nodes.len();
        let is_proven = |node: &NodeState| {
            ctx.table
                .named(&node.alive.node)
                .is_some_and(|member| member.is_proven)
        };
        // This node stays first, because the first entry names the sender.
        nodes
            .get_mut(1..)
            .unwrap_or_default()
            .compact_sort_by_key(|node| !is_proven(node));
        let mut room = limits::PUSH_PULL_MEMBERS_BYTES;
        nodes.retain(|node| {
            room = room.saturating_sub(listed_bytes(&node.alive));
            room > 0
        });
        ctx.dropped(
            "members of our push/pull",
            limits::PUSH_PULL_MEMBERS_BYTES,
            (told - nodes.len()) as u64,
        );
    }
    nodes
}

/// Returns the bytes of memory that the receiver needs for one listed member, including its Lamport
/// time.
const fn listed_bytes(alive: &Alive) -> usize {
    let twice = alive.node.allocated().saturating_add(alive.allocated());
    twice.saturating_add(size_of::<NodeState>() + size_of::<(Name, LamportTime)>())
}

/// Returns `true` if a peer lists a member as alive and the entry equals the stored one. This holds
/// for most of a push/pull.
fn is_known(ctx: &Ctx<'_>, slot: Slot, NodeState { alive, state }: &NodeState) -> bool {
    ctx.table.find(slot).is_some_and(|member| {
        *state == SwimState::Alive
            && member.state() == Some(*state)
            && member.incarnation == alive.incarnation
            && alive.is_of(&member.identity)
            // Members without confirmed native support need a closer check (`record_native_marker`).
            && member.supports_native()
            && member.announces_native()
            && ctx.config.versions.accepts(alive.versions)
    })
}

/// Returns the peer's own entry in a push/pull, or `None` if it cannot be identified.
///
/// In the native encoding it is the first entry. In memberlist's encoding it is the only alive
/// entry, or else the only alive one at the peer's address. `port` is `true` if `peer` has the
/// gossip port, so that ports are compared, too.
pub(crate) fn speaker(
    state: &PushPull,
    encoding: Encoding,
    peer: core::net::SocketAddr,
    port: bool,
) -> Option<Alive> {
    if encoding == Encoding::Native {
        return state.nodes.first().map(|node| node.alive.clone());
    }
    let is_there = |alive: &Alive| {
        let addr = alive.addr.socket_addr();
        addr.ip() == peer.ip() && (!port || addr.port() == peer.port())
    };
    let alive = || {
        state
            .nodes
            .iter()
            .filter(|node| node.state == SwimState::Alive)
            .map(|node| &node.alive)
    };
    only(alive())
        .or_else(|| only(alive().filter(|alive| is_there(alive))))
        .cloned()
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}
