//! Builds a member's report from its exam and from the past events in its [`Evidence`].

use alloc::vec::Vec;

use super::exam::Exam;
use super::message::{Id, LinkTo, Part};
use crate::api::why::{Cause, Reason, SendError};
use crate::base::time::Time;
use crate::findings::survey::{Mark, Own, RECENT};
use crate::state::ctx::Ctx;
use crate::state::evidence::Evidence;
use crate::state::members::Table;

/// Maximum links in one part, which keeps its datagram small.
const LINKS_PER_PART: usize = 8;
/// Maximum `Failed` parts in a report. The same limit applies to `Restarts` and to `Crash`.
const PARTS_PER_KIND_MAX: usize = 4;
/// Maximum members in a `Marked` or `CannotSend` part.
const MARKED_MAX: usize = 32;

/// Returns this node's report. `links` is `None` while there are no results yet. The report is then
/// short, and mainly tells the asker that its call has arrived.
pub(super) fn build(ctx: &Ctx<'_>, exam: &Exam, asker: Id, links: Option<&[LinkTo]>) -> Vec<Part> {
    let now = ctx.now;
    let evidence = &*ctx.evidence;
    let unreadable = evidence.unreadable_hosts(now).into_iter();
    let mut parts: Vec<Part> = unreadable.map(Part::UnreadableHost).collect();
    if let Some(links) = links {
        let mut troubles = evidence.troubles(now, ctx.table, ctx.queues);
        // Do not report that this node has missed events. That is not a current fault.
        troubles.retain(|trouble| trouble.cause != Cause::EventsMissed);

        parts.extend(failed_members(now, ctx.table, exam).take(PARTS_PER_KIND_MAX));
        parts.extend(troubles.into_iter().map(Part::Trouble));
        parts.extend(repeated_restarts(now, evidence, exam).take(PARTS_PER_KIND_MAX));
        parts.extend(asker_failure(now, evidence, ctx.table, exam, asker));
        for mark in Mark::ALL {
            let ids: Vec<Id> = exam.marked(now, mark).take(MARKED_MAX).collect();
            if !ids.is_empty() {
                parts.push(Part::Marked(mark, ids));
            }
        }
        parts.extend(crashes(now, evidence, ctx.table, exam).take(PARTS_PER_KIND_MAX));
        let unsent = Vec::from_iter(unsent(evidence, exam).take(MARKED_MAX));
        if !unsent.is_empty() {
            parts.push(Part::CannotSend(unsent));
        }
        // The links and their count come last, because the asker considers the report complete once
        // they have arrived.
        for chunk in links.chunks(LINKS_PER_PART) {
            parts.push(Part::Links(chunk.to_vec()));
        }
    }
    parts.push(Part::PacketBytes(ctx.config.swim.packet_bytes));
    parts.push(Part::ProbeInterval(ctx.config.swim.probe_interval));
    parts.push(Part::Own {
        own: Own {
            announced: ctx.config.advertise,
            uptime: now.since(evidence.started()),
            pauses: evidence.pauses(now, RECENT),
            has_send_errors: evidence.send_failures(exam.started()).next().is_some(),
        },
        link_count: links.map(<[LinkTo]>::len),
    });
    parts
}

/// Returns the targets to which this host has refused to send for a known reason.
fn unsent(evidence: &Evidence, exam: &Exam) -> impl Iterator<Item = (Id, SendError)> {
    let failures = evidence.send_failures(exam.started());
    let explained = failures.filter_map(|it| Some((it.to, it.error?)));
    explained.flat_map(|(to, error)| exam.targets_at(to).map(move |id| (id, error)))
}

/// Reports the exam's targets that this node lists as failed.
fn failed_members(now: Time, table: &Table, exam: &Exam) -> impl Iterator<Item = Part> {
    table
        .failed_members()
        .filter(|member| exam.route(Id::of(member.name())).is_some())
        .map(move |member| Part::Failed {
            name: member.name().clone(),
            addr: member.identity.addr,
            age: table.status_age(member, now),
        })
}

/// Reports the exam's targets that have recently restarted more than once without announcing it.
fn repeated_restarts(now: Time, evidence: &Evidence, exam: &Exam) -> impl Iterator<Item = Part> {
    let by_member = evidence.restarts(now, RECENT);
    exam.names().filter_map(move |name| {
        let restarts = by_member.get(name).filter(|restarts| restarts.count > 1)?;
        Some(Part::Restarts(Id::of(name), *restarts))
    })
}

/// Reports that this node has recently listed the asker as failed for not answering. An asker that
/// was cut off has only seen the other members go silent. This part tells it that it was itself
/// unreachable.
fn asker_failure(
    now: Time,
    evidence: &Evidence,
    table: &Table,
    exam: &Exam,
    asker: Id,
) -> Option<Part> {
    let name = exam.names().find(|name| Id::of(name) == asker)?;
    let failure = evidence.failure(now, table, name)?;
    if failure.reason != Reason::Silent || failure.age > RECENT {
        return None;
    }
    Some(Part::AskerFailed(failure.age))
}

/// Reports the exam's targets that recently failed with a refused connection and are now live
/// again.
fn crashes(
    now: Time,
    evidence: &Evidence,
    table: &Table,
    exam: &Exam,
) -> impl Iterator<Item = Part> {
    exam.names().filter_map(move |name| {
        let failure = evidence
            .failure(now, table, name)
            .filter(|it| it.age <= RECENT)?;
        // Report only failures that were due to a refused connection. Silence is no sign of a
        // crash, because this node may have been cut off itself.
        if failure.reason != Reason::Refused || !table.named(name)?.is_live() {
            return None;
        }
        Some(Part::Crash(Id::of(name), failure))
    })
}
