//! Decides what an alive message means for the member table. `rules.rs` acts on the decisions.
//!
//! A message must first pass [`is_valid`]. If it has a known name and another address,
//! [`judge_new_address`] comes next. Otherwise [`judge_incarnation`] decides.

use crate::api::config::{SwimConfig, Wire};
use crate::api::log::Log;
use crate::base::time::Time;
use crate::base::types::{Incarnation, Slot};
use crate::state::ctx::Ctx;
use crate::state::members::{Member, Table};
use crate::swim::trust::{is_believable, is_far};
use crate::wire::tags::shows_native;
use crate::wire::{Alive, SwimState};

/// Whether an alive message is about this node or another member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum About {
    ThisNode,
    Other,
}

/// Returns `true` if the message describes an agent that can be a member of this cluster. Logs the
/// problems that an operator can fix.
pub(crate) fn is_valid(ctx: &mut Ctx<'_>, alive: &Alive, about: About) -> bool {
    if !alive.versions.is_sane() || !is_believable(alive.incarnation) {
        return false;
    }
    // Reject a member with incompatible versions, because HashiCorp's agents cannot join through a
    // node that lists one.
    if about == About::Other && !ctx.config.versions.accepts(alive.versions) {
        ctx.log(Log::Incompatible(alive.node.clone()));
        return false;
    }
    if let Err(error) = alive.node.check(ctx.config.serf.validate_names) {
        ctx.log(Log::BadName(error));
        return false;
    }
    if ctx.config.wire == Wire::Native && about == About::Other && !shows_native(&alive.meta) {
        ctx.log(Log::NotNative(alive.node.clone()));
        return false;
    }
    true
}

/// What to do with an alive message whose address differs from the member's entry.
pub(super) enum NewAddress {
    /// The name is free: accept the message, even with a lower incarnation.
    Accept,
    /// Disregard the address, and let [`judge_incarnation`] decide.
    CompareIncarnations,
    /// The name may still be in use: pass the message to `claim/`.
    Claim,
}

pub(super) fn judge_new_address(
    member: &Member,
    about: About,
    reported: Incarnation,
    now: Time,
    swim: &SwimConfig,
) -> NewAddress {
    let Some(state) = member.state() else {
        // The member was forgotten. If the stored and the reported incarnation differ by more than
        // `INCARNATION_JUMP_MAX`, one of them may be forged. Normally this node then ignores the
        // message, and asks the member at its stored address (`trust.rs`). But the forgotten entry
        // may be the forged one. Nobody would answer at its address, and the real member could not
        // join. So accept such a message without a check. The entry is not live, so no live member
        // loses its name.
        return if is_far(member.incarnation(), reported) {
            NewAddress::Accept
        } else {
            NewAddress::CompareIncarnations
        };
    };
    let is_name_free = match state {
        SwimState::Alive | SwimState::Suspect => false,
        // Anyone can forge a leave, so with `ask_first` the old address is pinged first (U-58).
        SwimState::Left => !swim.lifeguard.ask_first,
        // `dead_reclaim` is memberlist's `DeadNodeReclaimTime`. A value of zero turns this rule off
        // (protocol.md 1.7).
        SwimState::Dead => {
            !swim.dead_reclaim.is_zero() && now.since(member.state_since) > swim.dead_reclaim
        }
    };
    if is_name_free && about == About::Other {
        NewAddress::Accept
    } else {
        NewAddress::Claim
    }
}

/// How an alive message compares with the member's entry.
pub(super) enum Freshness {
    /// The message is about another member and has a higher incarnation, so it replaces the entry.
    Newer,
    /// The message is about another member, and its incarnation is not above the stored one. Holds
    /// the member's stored state.
    Stale(SwimState),
    /// The message is about a forgotten member, and its incarnation is not above the stored one.
    StaleForgotten,
    /// The message is about this node, and equals its current alive message or is older.
    OwnEcho,
    /// The message is about this node and must be refuted: it has a higher incarnation, or the same
    /// incarnation with other contents.
    OwnContradicted,
}

pub(super) fn judge_incarnation(member: &Member, about: About, alive: &Alive) -> Freshness {
    let is_newer = alive.incarnation > member.incarnation();
    if about == About::ThisNode {
        // If the incarnations are equal, compare the contents, because an earlier process may have
        // used the same incarnation with other tags.
        let differs = alive.incarnation == member.incarnation() && !alive.is_of(&member.identity);
        return if is_newer || differs {
            Freshness::OwnContradicted
        } else {
            Freshness::OwnEcho
        };
    }
    if is_newer {
        return Freshness::Newer;
    }
    match member.state() {
        Some(state) => Freshness::Stale(state),
        None => Freshness::StaleForgotten,
    }
}

/// Updates whether a member supports the native encoding, from an alive message that is not newer
/// than its entry.
///
/// An agent may be replaced by one that cannot read the native encoding. The new agent starts with
/// a low incarnation, so its first alive message looks stale. Any message without native support
/// therefore clears the member's flag, and gossip switches to memberlist's encoding, which every
/// agent understands. To set the flag again here, a message must show native support and have the
/// stored incarnation.
pub(super) fn record_native_marker(
    table: &mut Table,
    slot: Slot,
    alive: &Alive,
    stored: Incarnation,
) {
    // Avoid parsing the metadata again if it is unchanged.
    let known = table
        .find(slot)
        .filter(|member| member.identity.meta == alive.meta);
    let native = known.map_or_else(|| shows_native(&alive.meta), Member::announces_native);
    if !native || alive.incarnation == stored {
        table.set_native(slot, native);
    }
}
