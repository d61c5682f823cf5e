//! Gossip rounds (protocol.md 1.8).
//!
//! Each round sends one packet of queued broadcasts to each of a few random members. A broadcast is
//! dropped after a limited number of transmissions. Unlike in memberlist, a packet to an
//! unresponsive member does not count towards that limit. Otherwise a broadcast could be used up on
//! members that this node does not reach.

use crate::api::config::SwimConfig;
use crate::api::measurement::Measurement;
use crate::base::rng::Purpose;
use crate::base::scale::gossip_targets;
use crate::state::ctx::{Ctx, Gossiped, Transmission};
use crate::state::members::{Draw, Member};
use crate::swim::silence::Silence;
use crate::wire::SwimState;

/// Runs one gossip round. The round ends early when no broadcasts are left.
pub(super) fn on_tick(ctx: &mut Ctx<'_>, silence: &Silence) {
    let swim = &ctx.config.swim;
    let me = ctx.table.me();
    let now = ctx.now;
    let draw = Draw {
        purpose: Purpose::GossipTargets,
        count: gossip_targets(swim.gossip_nodes, ctx.cluster_size()),
        with_dead: true,
        only_proven: ctx.table.proofs.distrusts_unproven(),
    };
    // A member that was declared dead recently still gets gossip, so that it can refute its death.
    let is_long_dead = |member: &Member| {
        member.state() == Some(SwimState::Dead)
            && now.since(member.state_since) > swim.gossip_to_dead
    };
    let targets = draw.among(ctx.table, ctx.rng, |slot, member| {
        slot != me && !is_long_dead(member)
    });
    let responds = |member: &Member| is_responsive(swim, member);
    // Find out whether any member is responsive. Check the targets first, because a scan of the
    // table may pass thousands of suspects before it finds such a member.
    let drawn = targets.iter().filter_map(|&slot| ctx.table.find(slot));
    let nobody_responds = !drawn.chain(ctx.table.live_others()).any(responds);
    let mut has_backlog = false;
    for slot in targets {
        let Some(to) = ctx.to_slot(slot) else {
            continue;
        };
        // If nobody responds, every packet counts, so that the queues still drain.
        let transmission = if nobody_responds || ctx.table.find(slot).is_some_and(responds) {
            Transmission::Counted
        } else {
            Transmission::Uncounted
        };
        match ctx.send_gossip(to, transmission) {
            Gossiped::Nothing => break,
            Gossiped::WithAllQueries => (),
            Gossiped::WithQueriesLeftOver => {
                has_backlog |= ctx.table.find(slot).is_some_and(Member::is_live)
            }
        }
    }
    // A node that is cut off lists the others as live for a long time, but its gossip reaches none.
    if has_backlog && !silence.is_silent(now, swim) {
        ctx.queues.queries.on_backlog(swim.gossip_interval);
    }
    ctx.measure(Measurement::GossipRound);
    ctx.arm_gossip();
}

/// Returns `true` if the member is responsive. It must be alive. If `ask_first` is on, it must also
/// not have missed the direct ping of its latest probe.
fn is_responsive(swim: &SwimConfig, member: &Member) -> bool {
    member.is_alive() && (member.unanswered == 0 || !swim.lifeguard.ask_first)
}
