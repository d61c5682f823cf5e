//! Reports the claims that need an operator's attention.

use alloc::format;

use crate::api::log::Log;
use crate::api::why::Cause;
use crate::base::types::{GossipAddr, Slot};
use crate::state::ctx::Ctx;
use crate::state::evidence::TROUBLE_KEPT;
use crate::swim::shared::{Shared, SwimEvent};
use crate::wire::Alive;

/// Tells the log, `serf why` and the Serf layer that the address `theirs` uses a member's name.
pub(super) fn report_conflict(
    ctx: &mut Ctx<'_>,
    shared: &mut Shared,
    slot: Slot,
    theirs: GossipAddr,
) {
    // The slot may have been freed since the claim arrived.
    let Some(member) = ctx.table.find(slot) else {
        return;
    };
    let name = member.name().clone();
    let listed = member.identity.addr;
    let state = member.state().map_or(0, |state| state as u8);
    let (cause, text) = if member.is_live() {
        let fix = "Set 'node_name' on one of them.";
        (
            Cause::DuplicateName,
            format!("the agents at {listed} and {theirs} both claim this name. {fix}"),
        )
    } else {
        let next = "If that is one agent with two addresses, it is accepted after about a minute: run 'serf why' again.";
        (
            Cause::Undecided,
            format!("it has returned at {theirs}, but the name still answers at {listed}. {next}"),
        )
    };
    let until = ctx.now + 2 * TROUBLE_KEPT;
    ctx.evidence
        .record_trouble(until, cause, name.clone(), &text);
    ctx.log(Log::Conflict(name, listed, theirs, state));
    shared.events.push(SwimEvent::Conflict(slot, theirs));
}

/// Reports a member that answers only at the address that it no longer advertises. It looks healthy
/// there, but all its announcements are refused.
pub(super) fn report_unreachable(ctx: &mut Ctx<'_>, alive: &Alive, listed: GossipAddr) {
    let Alive { node, addr, .. } = alive;
    let text = format!(
        "it advertises {addr}, but answers only at {listed}, so its tags are not updated. Check its 'advertise'."
    );
    let until = ctx.now + 2 * TROUBLE_KEPT;
    ctx.evidence
        .record_trouble(until, Cause::WrongAddress, node.clone(), &text);
    ctx.log(Log::TaskFailed(
        "follow a member",
        format!("{node}: {text}"),
    ));
}
