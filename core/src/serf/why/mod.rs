//! `serf why`: the members test their links to each other for some seconds, and the asker collects
//! the results. `diagnosis/` turns them into findings. Between two commands nothing runs here.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

mod exam;
mod gauge;
mod inquiry;
mod note;

use crate::api::command::{CommandError, Reply};
use crate::api::event::Status;
use crate::api::io::{Activity, RequestId};
use crate::api::why::{Cause, Reason};
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::token_bucket::TokenBucket;
use crate::base::types::Name;
use crate::diagnosis::diagnose;
use crate::diagnosis::survey::{Link, Mark, Own, RECENT};
use crate::serf::contacts::Contacts;
use crate::serf::reply;
use crate::state::ctx::{Ctx, To};
use crate::state::timer::Timer;
use crate::swim::Swim;
use crate::swim::answers::is_for_us;
use crate::wire::{Ack, IndirectPing, Message, Ping, Received};
use exam::{Exam, MEASURING, ROUND};
use inquiry::Inquiry;
pub(super) use note::payload;
use note::{Body, Call, Id, Note, Part};

/// Time for which results are kept after the tests, because the asker's process may stand still.
const KEPT: Duration = Duration::from_secs(30);
/// Longest time that a call takes to reach a member.
const CALL_DELAY: Duration = Duration::from_secs(3);
const LINKS_PER_PART: usize = 8;
/// Number of failed or restarting members that a report names, and of those with each mark.
const FAILED_NAMED: usize = 4;
const MARKED_NAMED: usize = 32;

/// This node's share in diagnoses. All that run at one time use the same tests.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Why {
    exam: Option<Box<Exam>>,
    /// The results of the tests that a later call has replaced.
    earlier: Vec<(Id, Link)>,
    inquiry: Option<Box<Inquiry>>,
    /// The commands that wait for the inquiry, each with the member that it names.
    commands: Vec<(RequestId, Option<Name>)>,
    /// Datagrams in answer to notes from members that the tests have reached, and from others.
    to_reached: TokenBucket,
    to_others: TokenBucket,
}

impl Why {
    pub(super) const fn new() -> Self {
        Self {
            exam: None,
            earlier: Vec::new(),
            inquiry: None,
            commands: Vec::new(),
            to_reached: TokenBucket::new(limits::NOTES_PER_SECOND_MAX),
            to_others: TokenBucket::new(limits::UNPROVEN_NOTES_PER_SECOND_MAX),
        }
    }

    /// Starts an inquiry, or lets the command wait for the running one.
    pub(super) fn on_command(
        &mut self,
        ctx: &mut Ctx<'_>,
        contacts: &Contacts,
        id: RequestId,
        focus: Option<Name>,
    ) {
        let must_test = |name: &&Name| {
            ctx.table
                .named(name)
                .is_some_and(|member| !matches!(member.status, Status::None | Status::Left))
        };
        let running = self.inquiry.as_ref().zip(focus.as_ref().filter(must_test));
        if self.commands.len() >= limits::WHY_COMMANDS_MAX
            || running.is_some_and(|(inquiry, name)| !inquiry.covers(name))
        {
            return reply(ctx, id, Reply::Failed(CommandError::Busy));
        }
        if self.inquiry.is_none() {
            let mut inquiry = Inquiry::new(ctx, focus.as_ref());
            self.follow(ctx, inquiry.call(ctx.now), true);
            if let Some(exam) = self.exam.as_mut().filter(|_| !ctx.table.has_live_others()) {
                let missed = contacts.missed_addrs(ctx.table, ctx.config.advertise);
                for addr in missed.iter().take(limits::PANEL_NAMED_MAX) {
                    if !ctx
                        .table
                        .listed()
                        .any(|member| member.socket_addr() == addr.0)
                    {
                        inquiry.add(exam.add_address(ctx, addr.0), addr.0.into(), false);
                    }
                }
            }
            self.inquiry = Some(Box::new(inquiry));
        }
        self.commands.push((id, focus));
    }

    /// Starts the tests, unless they were still measuring when the command was given.
    fn follow(&mut self, ctx: &mut Ctx<'_>, call: Call, is_from_asker: bool) {
        let oldest = call.elapsed.saturating_add(MEASURING);
        if self
            .exam
            .as_ref()
            .is_none_or(|exam| ctx.now.since(exam.started()) >= oldest)
        {
            let running = self.exam.take().filter(|exam| exam.is_running());
            self.earlier = running
                .map(|exam| exam.links(ctx, Duration::ZERO))
                .unwrap_or_default();
            self.exam = Some(Box::new(Exam::new(ctx, call, is_from_asker)));
            ctx.arm(Timer::Why, ctx.now);
        }
    }

    /// Runs one round of the tests and of the inquiry. `clock` is the time of the query clock.
    pub(super) fn on_timer(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        contacts: &Contacts,
        clock: LamportTime,
    ) {
        let checked = swim.streams().take_checked();
        let is_needed = |exam: &Exam| exam.is_running() || self.inquiry.is_some();
        let Some(mut exam) = self.exam.take().filter(|exam| is_needed(exam)) else {
            self.earlier = Vec::new();
            return;
        };
        for (stream, result) in checked {
            exam.on_tcp(stream, result);
        }
        if let Some(mut inquiry) = self.inquiry.take() {
            let me = Id::of(&ctx.config.name);
            inquiry.on_report(
                me,
                self.report(ctx, &exam, me, inquiry.call(ctx.now).elapsed),
            );
            if inquiry.on_round(ctx, swim, &exam, clock) {
                self.answer_commands(ctx, *inquiry, swim, contacts);
            } else {
                self.inquiry = Some(inquiry);
            }
        }
        if exam.is_running() {
            exam.on_round(ctx, swim, clock);
        }
        let goes_on = exam.is_running() || self.inquiry.is_some();
        ctx.arm_in(Timer::Why, if goes_on { ROUND } else { KEPT });
        self.exam = Some(exam);
    }

    fn answer_commands(
        &mut self,
        ctx: &mut Ctx<'_>,
        inquiry: Inquiry,
        swim: &Swim,
        contacts: &Contacts,
    ) {
        let commands = core::mem::take(&mut self.commands);
        let named: Vec<Name> = commands
            .iter()
            .filter_map(|(_, focus)| focus.clone())
            .collect();
        let survey = inquiry.finish(ctx, swim, contacts, &named);
        for (id, focus) in commands {
            reply(
                ctx,
                id,
                Reply::Why(Box::new(diagnose(&survey, focus.as_ref()))),
            );
        }
    }

    /// Returns this node's report for a command that was given `elapsed` ago.
    fn report(&self, ctx: &Ctx<'_>, exam: &Exam, asker: Id, elapsed: Duration) -> Vec<Part> {
        let age = ctx.now.since(exam.started());
        let links = if age >= MEASURING {
            Some(exam.links(ctx, elapsed.saturating_sub(age)))
        } else {
            let is_for_later_command = age + CALL_DELAY < elapsed && !self.earlier.is_empty();
            is_for_later_command.then(|| self.earlier.clone())
        };
        let own = Own {
            announced: ctx.config.advertise,
            uptime: ctx.now.since(ctx.evidence.started()),
            pauses: ctx.evidence.pauses(ctx.now, RECENT),
            has_send_errors: ctx.evidence.has_send_error(exam.started()),
        };
        let unreadable_hosts = ctx
            .evidence
            .unreadable_hosts(ctx.now)
            .into_iter()
            .map(Part::UnreadableHost);
        let pieces = links.iter().flat_map(|links| links.chunks(LINKS_PER_PART));
        let failed = ctx
            .table
            .failed_members()
            .filter(|member| exam.route(Id::of(member.name())).is_some());
        let failed = failed
            .take(if links.is_some() { FAILED_NAMED } else { 0 })
            .map(|member| {
                Part::Failed(
                    member.name().clone(),
                    member.identity.addr,
                    ctx.now.since(member.status_since),
                )
            });
        unreadable_hosts
            .chain(failed)
            .chain(links.iter().flat_map(|_| observations(ctx, exam, asker)))
            .chain(pieces.map(|links| Part::Links(links.to_vec())))
            .chain([Part::Own(own, links.as_ref().map(Vec::len))])
            .collect()
    }

    /// Records that the driver has sent a ping to this address from a new port.
    pub(super) fn on_sent_from_new_port(&mut self, to: SocketAddr) {
        if let Some(exam) = &mut self.exam {
            exam.on_sent_from_new_port(to);
        }
    }

    /// Returns `true` if [`Self::on_packet`] must see a packet.
    pub(crate) fn wants(&self, messages: &[Received]) -> bool {
        self.exam.is_some() || note::first(messages).is_some()
    }

    /// Looks at a packet before the protocol does, and removes the messages that it has handled.
    #[cold]
    pub(crate) fn on_packet(
        &mut self,
        ctx: &mut Ctx<'_>,
        clock: LamportTime,
        from: To,
        messages: &mut Vec<Received>,
    ) {
        let Some(note) = note::first(messages).and_then(Note::read) else {
            return self.observe(ctx, from, messages);
        };
        let bytes = messages.remove(0).len as usize;
        if note.to != Id::of(&ctx.config.name) {
            if bytes <= limits::NOTE_FORWARDED_BYTES_MAX {
                self.forward(ctx, clock, from, note);
            }
            return;
        }
        match note.body {
            Body::Test(number, call) => {
                call.into_iter()
                    .for_each(|call| self.follow(ctx, call, false));
                if let Some(exam) = &mut self.exam {
                    exam.on_packet(ctx.now, from.addr, Some(note.from), Some(number));
                }
            }
            Body::Padding(_) => (),
            // A report is too much work to build and then drop.
            Body::Ask(_) if !self.may_answer(ctx, from) => (),
            body @ (Body::Ask(_) | Body::Report(_)) => {
                for part in self.exchange(ctx, note.from, body) {
                    if self.may_answer(ctx, from) {
                        let report = Note::new(ctx, note.from, Body::Report([part].into()));
                        ctx.send(Activity::Serf, from, &[report.message(ctx, clock)]);
                    }
                }
            }
        }
        // The protocol's budget for pings is too small for the tests, which would show losses.
        if let [
            Received {
                message: Message::Ping(ping),
                ..
            },
        ] = &messages[..]
            && is_for_us(ctx, ping)
            && self
                .exam
                .as_ref()
                .is_some_and(|exam| exam.has_reached(from.addr))
            && self.to_reached.take_one(ctx.now)
        {
            let ack = Ack {
                seq: ping.seq,
                coordinate: None,
            };
            ctx.send(Activity::Receiver, from, &[Message::Ack(ack)]);
            messages.clear();
        }
    }

    /// Handles a note on a stream. Returns the answer.
    pub(super) fn on_stream(
        &mut self,
        ctx: &mut Ctx<'_>,
        clock: LamportTime,
        note: &[u8],
    ) -> Option<Box<[u8]>> {
        let note = Note::read(note).filter(|note| note.to == Id::of(&ctx.config.name))?;
        let parts = self.exchange(ctx, note.from, note.body);
        (!parts.is_empty())
            .then(|| Note::new(ctx, note.from, Body::Report(parts)).encoded(ctx, clock))
    }

    /// Stores a report, or returns the one that is asked for.
    fn exchange(&mut self, ctx: &mut Ctx<'_>, from: Id, body: Body) -> Vec<Part> {
        match (body, &mut self.inquiry) {
            (Body::Ask(call), _) => {
                let elapsed = call.elapsed;
                self.follow(ctx, call, true);
                return self
                    .exam
                    .iter()
                    .flat_map(|exam| self.report(ctx, exam, from, elapsed))
                    .collect();
            }
            (Body::Report(parts), Some(inquiry)) => inquiry.on_report(from, parts),
            (Body::Report(_) | Body::Test(..) | Body::Padding(_), _) => (),
        }
        Vec::new()
    }

    /// Shows the tests an ordinary packet: its acks, and that its sender is heard.
    fn observe(&mut self, ctx: &Ctx<'_>, from: To, messages: &[Received]) {
        // An unreadable packet has no messages.
        let Some(exam) = self.exam.as_mut().filter(|_| !messages.is_empty()) else {
            return;
        };
        let mut sender = None;
        for Received { message, .. } in messages {
            if let Message::Ack(ack) = message {
                exam.on_ack(ctx.now, from.addr, ack.seq);
            } else if let Message::Ping(Ping { source, .. })
            | Message::IndirectPing(IndirectPing { source, .. }) = message
            {
                sender = source.as_ref().map(|source| Id::of(&source.node));
            }
        }
        exam.on_packet(ctx.now, from.addr, sender, None);
    }

    /// Forwards a request or a report once, to a member that has answered the tests.
    fn forward(&mut self, ctx: &mut Ctx<'_>, clock: LamportTime, from: To, note: Note) {
        if let Some((to, true)) = self.exam.as_ref().and_then(|exam| exam.route(note.to))
            && matches!(note.body, Body::Ask(_) | Body::Report(_))
            && !note.is_forwarded
            && self.may_answer(ctx, from)
        {
            let message = Note {
                is_forwarded: true,
                ..note
            }
            .message(ctx, clock);
            ctx.send(Activity::Serf, to, &[message]);
        }
    }

    /// Returns `true` if a note from this address may cause one more datagram.
    fn may_answer(&mut self, ctx: &Ctx<'_>, from: To) -> bool {
        let is_reached = self
            .exam
            .as_ref()
            .is_some_and(|exam| exam.has_reached(from.addr));
        let budget = if is_reached {
            &mut self.to_reached
        } else {
            &mut self.to_others
        };
        budget.take_one(ctx.now)
    }
}

/// Returns this node's troubles, and what it has seen of other processes.
fn observations(ctx: &Ctx<'_>, exam: &Exam, asker: Id) -> Vec<Part> {
    let (now, evidence) = (ctx.now, &*ctx.evidence);
    let mut troubles = evidence.troubles(now, ctx.table, ctx.queues);
    // This one is no fault of the cluster now, and 0.2.0 could not decode the report.
    troubles.retain(|it| it.cause != Cause::EventsMissed);
    let restarts = exam.names().filter_map(|name| {
        let restarts = evidence.restarts(now, name, RECENT);
        Some(Part::Restarts(
            Id::of(name),
            restarts.filter(|it| it.count > 1)?,
        ))
    });
    let asker = exam.names().find(|name| Id::of(name) == asker);
    let failure = asker.and_then(|name| evidence.failure(now, name));
    let silence = failure.filter(|it| it.reason == Reason::Silent && it.age <= RECENT);
    let crashes = exam.names().filter_map(|name| {
        let failure = evidence.failure(now, name).filter(|it| it.age <= RECENT)?;
        // Silence proves nothing here, because this node may have been cut off itself.
        let is_crash = failure.reason == Reason::Refused && ctx.table.named(name)?.is_live();
        is_crash.then(|| Part::Crash(Id::of(name), failure))
    });
    let marked = Mark::ALL.into_iter().filter_map(|mark| {
        let ids = Vec::from_iter(exam.marked(now, mark).take(MARKED_NAMED));
        (!ids.is_empty()).then_some(Part::Marked(mark, ids))
    });
    (troubles.into_iter().map(Part::Trouble))
        .chain(restarts.take(FAILED_NAMED))
        .chain(silence.map(|failure| Part::AskerFailed(failure.age)))
        .chain(marked)
        .chain(crashes.take(FAILED_NAMED))
        .collect()
}
