//! The asker's side of a diagnosis: collects the reports of the panel.
//!
//! The most useful reports come over the faulty links. So a member is asked again and again: by
//! datagram, through a member that reaches it, and over TCP.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::exam::{Exam, MEASURING, ROUND};
use super::note::{Body, Call, Id, Note, Panel, Part, testable};
use crate::api::event::Status;
use crate::api::io::Activity;
use crate::base::compact_sort::CompactSort as _;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::time::Time;
use crate::base::types::{GossipAddr, Name};
use crate::diagnosis::survey::{Link, Mark, RECENT, Subject, Survey};
use crate::serf::contacts::Contacts;
use crate::state::ctx::{Ctx, To};
use crate::state::evidence::Tcp;
use crate::swim::{Check, Swim};

/// Number of rounds after which missing reports are given up.
const ROUNDS: u8 = 48;
/// Number of members that are asked for their results in one round. More could fill the socket's
/// buffer.
const ASKED_PER_ROUND: usize = 16;
/// Every this many attempts, a member is also asked over TCP.
const TCP_EVERY: u8 = 4;
/// Time after the command at which the members that got it at once have their results.
const COLLECTING: Duration = MEASURING.saturating_add(ROUND);

/// The collection of the reports for one diagnosis.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Inquiry {
    started: Time,
    panel: Panel,
    rounds: u8,
    /// This node comes first.
    witnesses: Vec<Witness>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Witness {
    id: Id,
    subject: Subject,
    attempts: u8,
    /// The round of the last attempt.
    asked_in: u8,
    /// Number of links in its report, and those that have arrived.
    announced: Option<usize>,
    links: Vec<(Id, Link)>,
    marks: Vec<(Mark, Id)>,
}

impl Witness {
    fn link(&self, to: Id) -> Option<&Link> {
        self.links
            .iter()
            .find(|(id, _)| *id == to)
            .map(|(_, link)| link)
    }

    fn link_with_marks(&self, to: Id) -> Option<Link> {
        let marks = self.marks.iter().filter(|&&(_, id)| id == to);
        Some(Link {
            marks: marks.map(|&(mark, _)| mark).collect(),
            ..self.link(to)?.clone()
        })
    }

    fn is_complete(&self) -> bool {
        self.announced
            .is_some_and(|count| self.links.len() >= count)
    }
}

impl Inquiry {
    pub(super) fn new(ctx: &mut Ctx<'_>, focus: Option<&Name>) -> Self {
        let panel = Panel::draw(ctx, focus);
        let mut inquiry = Self {
            started: ctx.now,
            panel: panel.clone(),
            rounds: 0,
            witnesses: Vec::new(),
        };
        inquiry.add(ctx.config.name.clone(), ctx.config.advertise, true);
        let mut members: Vec<_> = panel.members(ctx.table).collect();
        members.compact_sort_by(|one, other| one.name().cmp(other.name()));
        for member in members {
            inquiry.add(
                member.name().clone(),
                member.identity.addr,
                member.supports_native(),
            );
        }
        inquiry
    }

    /// Adds a member or a join target. `can_report` is `false` for HashiCorp's agents. Returns
    /// `None` if it was there.
    pub(super) fn add(
        &mut self,
        name: Name,
        addr: GossipAddr,
        can_report: bool,
    ) -> Option<&mut Subject> {
        if self.covers(&name) {
            return None;
        }
        let (id, subject) = (Id::of(&name), Subject::new(name, addr, can_report));
        self.witnesses.push(Witness {
            id,
            subject,
            attempts: 0,
            asked_in: 0,
            announced: None,
            links: Vec::new(),
            marks: Vec::new(),
        });
        self.witnesses
            .last_mut()
            .map(|witness| &mut witness.subject)
    }

    pub(super) fn covers(&self, name: &Name) -> bool {
        self.witnesses
            .iter()
            .any(|witness| witness.subject.name == *name)
    }

    pub(super) fn call(&self, now: Time) -> Call {
        Call {
            panel: self.panel.clone(),
            elapsed: now.since(self.started),
        }
    }

    pub(super) fn on_report(&mut self, from: Id, parts: Vec<Part>) {
        let Some(index) = self.witnesses.iter().position(|witness| witness.id == from) else {
            return;
        };
        for part in parts {
            let witness = &mut self.witnesses[index];
            match part {
                Part::Failed(name, addr, age) => {
                    if self.witnesses.len() < limits::PANEL_MAX
                        && let Some(subject) = self.add(name, addr, false)
                    {
                        (subject.status, subject.status_age, subject.listed_by) =
                            (Status::Failed, age, index);
                    }
                }
                Part::Own(own, links) => {
                    (witness.subject.own, witness.announced) = (Some(own), links)
                }
                Part::UnreadableHost(stranger) => {
                    let unreadable_hosts = &mut witness.subject.unreadable_hosts;
                    unreadable_hosts.retain(|known| known.host != stranger.host);
                    unreadable_hosts.push(stranger);
                    unreadable_hosts.truncate(limits::UNREADABLE_HOSTS_KEPT_MAX);
                }
                Part::Links(links) => {
                    witness
                        .links
                        .retain(|(known, _)| links.iter().all(|(id, _)| id != known));
                    witness.links.extend(links);
                    witness
                        .links
                        .truncate(limits::PANEL_MAX + limits::PANEL_NAMED_MAX);
                }
                Part::Trouble(trouble) => {
                    let troubles = &mut witness.subject.troubles;
                    troubles.retain(|known| known.cause != trouble.cause);
                    let is_valid = trouble.text.len() <= limits::TROUBLE_BYTES_MAX;
                    troubles.extend(is_valid.then_some(trouble));
                }
                Part::Restarts(id, restarts) => {
                    if let Some(Witness { subject, .. }) =
                        self.witnesses.iter_mut().find(|it| it.id == id)
                        && subject.restarts.is_none_or(|it| it.count <= restarts.count)
                    {
                        subject.restarts = Some(restarts);
                    }
                }
                Part::Marked(mark, ids) => {
                    witness.marks.retain(|&(known, _)| known != mark);
                    let ids = ids.into_iter().take(limits::PANEL_MAX);
                    witness.marks.extend(ids.map(|id| (mark, id)));
                }
                Part::AskerFailed(age) => witness.subject.asker_failed = Some(age),
                Part::Crash(id, failure) => {
                    if let Some(Witness { subject, .. }) =
                        self.witnesses.iter_mut().find(|it| it.id == id)
                    {
                        let known = subject.failure.replace(failure);
                        if !subject.failed_before_start() {
                            subject.failure = known;
                        }
                    }
                }
            }
        }
    }

    /// Asks the members whose reports are missing. Returns `true` if no more are expected.
    pub(super) fn on_round(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        exam: &Exam,
        clock: LamportTime,
    ) -> bool {
        self.rounds += 1;
        let call = self.call(ctx.now);
        let is_collecting = call.elapsed >= COLLECTING;
        let is_missing = |witness: &Witness| match is_collecting {
            true => !witness.is_complete() && self.may_report(witness),
            false => witness.subject.own.is_none(),
        };
        let mut missing: Vec<(u8, usize, Id)> = (self.witnesses.iter().enumerate())
            .filter(|(_, witness)| witness.subject.can_report && is_missing(witness))
            .map(|(index, witness)| (witness.attempts, index, witness.id))
            .collect();
        if self.rounds >= ROUNDS || (is_collecting && missing.is_empty()) {
            return true;
        }
        if is_collecting {
            missing.compact_sort_by_key(|&(_, index, _)| (self.witnesses[index].asked_in, index));
            missing.truncate(ASKED_PER_ROUND);
        }
        for (attempts, index, id) in missing {
            self.witnesses[index].asked_in = self.rounds;
            let Some((to, has_answered)) = exam.route(id) else {
                continue;
            };
            let note = Note::new(ctx, id, Body::Ask(call.clone()));
            let ask = [note.message(ctx, clock)];
            if let Some(helper) = self.helper(ctx, exam, id).filter(|_| attempts > 1) {
                ctx.send(Activity::Serf, helper, &ask);
            }
            if !has_answered && !swim.shared.budgets.may_ping(ctx, to.addr) {
                continue;
            }
            ctx.send(Activity::Serf, to, &ask);
            let own_link = self.witnesses.first().and_then(|me| me.link(id));
            let is_useless = own_link
                .and_then(|link| link.tcp)
                .is_some_and(|tcp| tcp != Tcp::Answered);
            let is_due = attempts % TCP_EVERY == 2 || (is_collecting && !has_answered);
            if is_due && !is_useless && (is_collecting || attempts < 2 * TCP_EVERY) {
                swim.streams()
                    .open_check(ctx, to.addr, Check::Request(note.encoded(ctx, clock)));
            }
            self.witnesses[index].attempts += 1;
        }
        false
    }

    /// Returns `true` if somebody reaches the member, or its process may continue at any time.
    fn may_report(&self, member: &Witness) -> bool {
        let mut links = self
            .witnesses
            .iter()
            .filter_map(|witness| witness.link(member.id));
        member.subject.own.is_some()
            || links
                .any(|link| link.answers() || matches!(link.tcp, Some(Tcp::Answered | Tcp::Silent)))
    }

    /// Draws a member that this node reaches and that may reach `target`.
    fn helper(&self, ctx: &mut Ctx<'_>, exam: &Exam, target: Id) -> Option<To> {
        let helpers: Vec<To> = (self.witnesses.iter())
            .filter(|witness| witness.id != target && witness.subject.own.is_some())
            .filter(|witness| witness.link(target).is_none_or(Link::answers))
            .filter_map(|witness| exam.route(witness.id))
            .filter_map(|(to, has_answered)| has_answered.then_some(to))
            .collect();
        helpers
            .get(ctx.rng.index(Purpose::QueryId, helpers.len().max(1)))
            .copied()
    }

    /// Joins the reports with what this node has stored. Members that left are included if that was
    /// recent, or if they are `named`.
    pub(super) fn finish(
        mut self,
        ctx: &Ctx<'_>,
        swim: &Swim,
        contacts: &Contacts,
        named: &[Name],
    ) -> Survey {
        let left = ctx
            .table
            .left()
            .iter()
            .filter_map(|&slot| ctx.table.entry(slot));
        let recent = left.filter(|member| ctx.now.since(member.status_since) <= RECENT);
        let named = named.iter().filter_map(|name| ctx.table.named(name));
        for member in recent.take(limits::PANEL_MAX).chain(named) {
            self.add(member.name().clone(), member.identity.addr, false);
        }
        let subject = |witness: &Witness| {
            let mut subject = witness.subject.clone();
            if let Some(slot) = ctx.table.slot(&subject.name)
                && let Some(member) = ctx.table.entry(slot)
                && member.status != Status::None
            {
                subject.status = member.status;
                subject.status_age = ctx.now.since(member.status_since);
                subject.is_forced = contacts.is_forced(slot);
                subject.is_stopping = swim.is_stopping(slot);
            }
            let end = ctx.evidence.announced_end(&subject.name);
            subject.since_end = end.map(|at| ctx.now.since(at));
            // The witness of a crash may have missed the announcement of a stop.
            let reported = subject
                .failure
                .filter(|_| subject.since_end.is_none_or(|age| age > RECENT));
            subject.failure = ctx.evidence.failure(ctx.now, &subject.name).or(reported);
            subject.links = self
                .witnesses
                .iter()
                .map(|other| witness.link_with_marks(other.id))
                .collect();
            subject
        };
        let is_before = |since| since < self.started;
        let untested = testable(ctx.table)
            .filter(|member| is_before(member.status_since) && !self.covers(member.name()));
        let (failed, live): (Vec<_>, Vec<_>) =
            untested.partition(|member| member.status == Status::Failed);
        let is_subject = |addr| {
            self.witnesses
                .iter()
                .any(|it| it.subject.addr.socket_addr() == addr)
        };
        let absent = contacts
            .absent_targets(ctx.table, ctx.config.advertise)
            .into_iter();
        Survey {
            unresolved_targets: contacts.unresolved_targets(ctx.config.serf.retry_join.as_ref()),
            absent_targets: absent
                .map(|it| it.0)
                .filter(|&it| !is_subject(it))
                .collect(),
            subjects: self.witnesses.iter().map(subject).collect(),
            untested: failed.len() + live.len(),
            untested_failed: failed.len(),
            key: ctx.keyring.primary().map(|key| key.fingerprint()),
            label: Name::new(&ctx.config.label),
            probe_timeout: ctx.config.swim.probe_timeout,
        }
    }
}
