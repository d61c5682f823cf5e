//! `serf why`: the members test their links to each other, and the asker collects the results.
//!
//! The failure detector shows that a member doesn't answer, but not why. Telling a firewall from a
//! small MTU or a stalled process takes measurements from many hosts. Serf and memberlist have no
//! equivalent. dev/bench/README.md describes how its accuracy is measured.
//!
//! The asker runs an [`Inquiry`], which sends a [`Call`] to a [`panel`] of members. Each of them,
//! including the asker, runs an [`Exam`] with one [`gauge`] per link, and answers with a
//! [`report`].
//!
//! ```text
//! asker                      member                    rest of the panel
//!       --- Ask(call) ----->        starts its exam
//!       <-- Report ---------        has no results yet
//!                                   <-- pings, acks -->      for MEASURING
//!       --- Ask(call) ----->
//!       <-- Report ---------        with the results for each link
//! `findings/` turns the reports into findings
//! ```
//!
//! Invariants:
//!
//! - A node has at most one exam and one inquiry. Commands that overlap in time share them.
//! - If an operator gives a command before the current exam has finished measuring, that exam is
//!   reused. Only the call for a later command replaces it.
//! - Test results never change the state of a member.
//! - The source of a datagram may be forged. This module therefore rate-limits the reports,
//!   forwarded messages and acks that it sends in response to datagrams.
//! - Once both the exam and the inquiry have ended, the exam is kept for [`KEPT`] and then freed.
//!   After that, no timer is armed.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

mod exam;
mod gauge;
mod inquiry;
mod message;
mod pace;
mod panel;
mod report;

pub(super) use message::NAME as CARRIER_NAME;

use crate::api::command::{CommandError, Reply};
use crate::api::event::Status;
use crate::api::io::{Activity, RequestId};
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::token_bucket::TokenBucket;
use crate::base::types::Name;
use crate::findings::diagnose;
use crate::findings::survey::Subject;
use crate::serf::contacts::Contacts;
use crate::state::ctx::{Ctx, To};
use crate::state::members::Table;
use crate::state::timer::Timer;
use crate::swim::Swim;
use crate::swim::answers::is_for_us;
use crate::wire::{Ack, IndirectPing, Message, Ping, Received};
use exam::{CallSource, Exam, ROUND};
use inquiry::{Inquiry, Progress};
pub(super) use message::payload;
use message::{Body, Call, Id, LinkTo, Part, WhyMessage};

/// Time for which a finished exam is kept, because a stalled asker may request the results late.
const KEPT: Duration = Duration::from_secs(30);
/// Longest time that a call is assumed to take to reach a member.
const CALL_DELAY: Duration = Duration::from_secs(3);

/// This node's state in diagnoses, both as a member of a panel and as an asker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Why {
    exam: Option<Box<Exam>>,
    /// The results of the previous exam, if it was replaced while it was running.
    earlier: Vec<LinkTo>,
    inquiry: Option<Box<Inquiry>>,
    /// The commands that get their reply when the inquiry ends.
    commands: Vec<WaitingCommand>,
    /// Rate limit for this node's answers to *reached* addresses. An address is reached once one of
    /// the exam's small pings to it has been acked.
    reached_budget: TokenBucket,
    /// Limits the answers to all other addresses together.
    unreached_budget: TokenBucket,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct WaitingCommand {
    id: RequestId,
    /// The member or IP address that the operator has asked about.
    focus: Option<Name>,
}

impl Why {
    pub(super) const fn new() -> Self {
        Self {
            exam: None,
            earlier: Vec::new(),
            inquiry: None,
            commands: Vec::new(),
            reached_budget: TokenBucket::new(limits::WHY_ANSWERS_PER_SECOND_MAX),
            unreached_budget: TokenBucket::new(limits::WHY_UNREACHED_ANSWERS_PER_SECOND_MAX),
        }
    }

    /// Starts an inquiry, or adds the command to the running inquiry.
    pub(super) fn on_command(
        &mut self,
        ctx: &mut Ctx<'_>,
        contacts: &Contacts,
        id: RequestId,
        focus: Option<Name>,
    ) {
        if self.is_busy(ctx.table, focus.as_ref()) {
            ctx.reply(id, Reply::Failed(CommandError::Busy));
            return;
        }
        if self.inquiry.is_none() {
            let mut inquiry = Inquiry::new(ctx, focus.as_ref());
            self.on_call(ctx, inquiry.call(ctx.now), CallSource::Asker);
            if let Some(exam) = &mut self.exam
                && !ctx.table.has_live_others()
            {
                add_join_targets(ctx, contacts, exam, &mut inquiry);
            }
            self.inquiry = Some(Box::new(inquiry));
        }
        self.commands.push(WaitingCommand { id, focus });
    }

    /// Returns `true` if a new command must be refused: either too many commands are waiting, or it
    /// asks about a member (`focus`) that the running inquiry has left out.
    fn is_busy(&self, table: &Table, focus: Option<&Name>) -> bool {
        if self.commands.len() >= limits::WHY_COMMANDS_MAX {
            return true;
        }
        let (Some(inquiry), Some(focus)) = (&self.inquiry, focus) else {
            return false;
        };
        // The panel of a running inquiry cannot grow. So refuse a command about a member that needs
        // tests but is not in the panel. Unknown names and members that have left need no tests.
        let needs_tests = table
            .named(focus)
            .is_some_and(|member| !matches!(member.status, Status::None | Status::Left));
        needs_tests && !inquiry.covers(focus)
    }

    /// Starts a new exam, unless the current exam is recent enough for the call.
    fn on_call(&mut self, ctx: &mut Ctx<'_>, call: Call, source: CallSource) {
        if let Some(exam) = &self.exam
            && exam.serves(ctx.now, &call)
        {
            return;
        }
        self.earlier = match self.exam.take() {
            // Keep the results of the replaced exam, because another asker may still be collecting
            // them.
            Some(exam) if exam.is_running() => exam.links(ctx, Duration::ZERO),
            Some(_) | None => Vec::new(),
        };
        self.exam = Some(Box::new(Exam::new(ctx, call, source)));
        ctx.arm(Timer::Why, ctx.now);
    }

    /// Runs one round of the inquiry and of the exam. `clock` is the time of the query clock.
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
            // `KEPT` has passed. The exam is dropped, and the timer is not armed again.
            self.earlier = Vec::new();
            return;
        };
        for (stream, result) in checked {
            exam.on_tcp(stream, result);
        }
        if let Some(mut inquiry) = self.inquiry.take() {
            let me = Id::of(&ctx.config.name);
            // Update this node's own report first, because the inquiry uses it to choose which
            // members to ask, and whether to use TCP.
            let own_report = self.report(ctx, &exam, me, inquiry.elapsed(ctx.now));
            inquiry.on_report(me, own_report);
            match inquiry.on_round(ctx, swim, &exam, clock) {
                Progress::Done => self.answer_commands(ctx, *inquiry, swim, contacts),
                Progress::Waiting => self.inquiry = Some(inquiry),
            }
        }
        if exam.is_running() {
            exam.on_round(ctx, swim, clock);
        }
        let is_active = exam.is_running() || self.inquiry.is_some();
        ctx.arm_in(Timer::Why, if is_active { ROUND } else { KEPT });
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
            .filter_map(|command| command.focus.clone())
            .collect();
        let survey = inquiry.finish(ctx, swim, contacts, &named);
        for WaitingCommand { id, focus } in commands {
            ctx.reply(id, Reply::Why(Box::new(diagnose(&survey, focus.as_ref()))));
        }
    }

    /// Returns this node's report for a command that was given `elapsed` ago.
    fn report(&self, ctx: &Ctx<'_>, exam: &Exam, asker: Id, elapsed: Duration) -> Vec<Part> {
        let age = ctx.now.since(exam.started());
        let links = if !exam.is_measuring(ctx.now) {
            Some(exam.links(ctx, elapsed.saturating_sub(age)))
        } else if age + CALL_DELAY < elapsed && !self.earlier.is_empty() {
            // The current exam started more than `CALL_DELAY` after this asker's command. A call is
            // assumed to arrive sooner, so a later command started this exam. Report the previous
            // exam's results.
            Some(self.earlier.clone())
        } else {
            None
        };
        report::build(ctx, exam, asker, links.as_deref())
    }

    /// Records that the driver has sent a ping to this address from a new port.
    pub(super) fn on_sent_from_new_port(&mut self, to: SocketAddr) {
        if let Some(exam) = &mut self.exam {
            exam.on_sent_from_new_port(to);
        }
    }

    /// Returns `true` if [`Self::on_packet`] must see a packet.
    pub(crate) fn wants(&self, messages: &[Received]) -> bool {
        self.exam.is_some() || message::first_payload(messages).is_some()
    }

    /// Handles a packet before the protocol layers see it, and removes the consumed messages.
    #[cold]
    pub(crate) fn on_packet(
        &mut self,
        ctx: &mut Ctx<'_>,
        clock: LamportTime,
        from: To,
        messages: &mut Vec<Received>,
    ) {
        let Some(message) = message::first_payload(messages).and_then(WhyMessage::read) else {
            self.observe(ctx.now, from, messages);
            return;
        };
        let bytes = messages.remove(0).len as usize;
        if message.to != Id::of(&ctx.config.name) {
            if bytes <= limits::WHY_FORWARDED_BYTES_MAX {
                self.forward(ctx, clock, from, message);
            }
            return;
        }
        match message.body {
            Body::Test { number, call } => {
                if let Some(call) = call {
                    self.on_call(ctx, call, CallSource::Peer);
                }
                if let Some(exam) = &mut self.exam {
                    exam.on_packet(ctx.now, from.addr, Some(message.from), Some(number));
                }
            }
            Body::Padding(_) => (),
            Body::Ask(call) => self.answer_ask(ctx, clock, from, message.from, call),
            Body::Report(parts) => self.on_report(message.from, parts),
        }
        self.answer_test_ping(ctx, from, messages);
    }

    /// Sends a report to the source of an `Ask` datagram, which is the asker or a relay.
    fn answer_ask(
        &mut self,
        ctx: &mut Ctx<'_>,
        clock: LamportTime,
        from: To,
        asker: Id,
        call: Call,
    ) {
        // Take one token for building the report, which is expensive. Each datagram below takes
        // another token.
        if !self.take_token(ctx.now, from) {
            return;
        }
        // One part per datagram, so that the report also passes a link with a small MTU.
        let parts = self.on_ask(ctx, asker, call);
        let is_setting =
            |part: &Part| matches!(part, Part::PacketBytes(_) | Part::ProbeInterval(_));
        for parts in parts.chunk_by(|first, _| is_setting(first)) {
            if self.take_token(ctx.now, from) {
                let report = WhyMessage::new(&ctx.config.name, asker, Body::Report(parts.into()));
                ctx.send(Activity::Serf, from, &[report.for_packet(ctx, clock)]);
            }
        }
    }

    /// Handles the ping that follows a [`WhyMessage`] in a packet. If the sender has acked one of
    /// this exam's small pings, answers the ping and removes it from `messages`.
    ///
    /// `swim/` answers all other pings, but its rate limit for acks is too low for an exam. It
    /// would leave some test pings unanswered, which would look like packet loss.
    fn answer_test_ping(&mut self, ctx: &mut Ctx<'_>, from: To, messages: &mut Vec<Received>) {
        if let [received] = &messages[..]
            && let Message::Ping(ping) = &received.message
            && is_for_us(ctx.config, ping)
            && self.has_reached(from.addr)
            && self.reached_budget.take_one(ctx.now)
        {
            let ack = Ack {
                seq: ping.seq,
                coordinate: None,
            };
            ctx.send(Activity::Receiver, from, &[Message::Ack(ack)]);
            messages.clear();
        }
    }

    /// Handles an encoded [`WhyMessage`] from a stream. Returns the encoded answer, if any.
    pub(super) fn on_stream(
        &mut self,
        ctx: &mut Ctx<'_>,
        clock: LamportTime,
        payload: &[u8],
    ) -> Option<Box<[u8]>> {
        let message = WhyMessage::read(payload)?;
        if message.to != Id::of(&ctx.config.name) {
            return None;
        }
        match message.body {
            Body::Ask(call) => {
                let parts = self.on_ask(ctx, message.from, call);
                let report = WhyMessage::new(&ctx.config.name, message.from, Body::Report(parts));
                Some(report.for_stream(ctx, clock))
            }
            Body::Report(parts) => {
                self.on_report(message.from, parts);
                None
            }
            Body::Test { .. } | Body::Padding(_) => None,
        }
    }

    /// Starts an exam if necessary, and returns this node's report.
    fn on_ask(&mut self, ctx: &mut Ctx<'_>, asker: Id, call: Call) -> Vec<Part> {
        let elapsed = call.elapsed;
        self.on_call(ctx, call, CallSource::Asker);
        let Some(exam) = &self.exam else {
            return Vec::new();
        };
        self.report(ctx, exam, asker, elapsed)
    }

    fn on_report(&mut self, from: Id, parts: Vec<Part>) {
        if let Some(inquiry) = &mut self.inquiry {
            inquiry.on_report(from, parts);
        }
    }

    /// Passes the acks in an ordinary packet to the exam, and records that a packet has arrived
    /// from this sender.
    fn observe(&mut self, now: Time, from: To, messages: &[Received]) {
        let Some(exam) = &mut self.exam else {
            return;
        };
        // An unreadable packet has no messages, and does not count as hearing from the sender.
        if messages.is_empty() {
            return;
        }
        let mut sender = None;
        for Received { message, .. } in messages {
            if let Message::Ack(ack) = message {
                exam.on_ack(now, from.addr, ack.seq);
            } else if let Message::Ping(Ping { source, .. })
            | Message::IndirectPing(IndirectPing { source, .. }) = message
            {
                sender = source.as_ref().map(|source| Id::of(&source.node));
            }
        }
        exam.on_packet(now, from.addr, sender, None);
    }

    /// Relays an `Ask` or a `Report` if its recipient has acked one of this exam's small pings. A
    /// message is never relayed twice.
    fn forward(
        &mut self,
        ctx: &mut Ctx<'_>,
        clock: LamportTime,
        from: To,
        mut message: WhyMessage,
    ) {
        if let Some(route) = self.exam.as_ref().and_then(|exam| exam.route(message.to))
            && route.has_answered
            && matches!(message.body, Body::Ask(_) | Body::Report(_))
            && !message.is_forwarded
            && self.take_token(ctx.now, from)
        {
            message.is_forwarded = true;
            ctx.send(Activity::Serf, route.to, &[message.for_packet(ctx, clock)]);
        }
    }

    /// Takes a token from the budget for answers to `from`. Returns `false` if none is left.
    fn take_token(&mut self, now: Time, from: To) -> bool {
        if self.has_reached(from.addr) {
            self.reached_budget.take_one(now)
        } else {
            self.unreached_budget.take_one(now)
        }
    }

    fn has_reached(&self, addr: SocketAddr) -> bool {
        self.exam
            .as_ref()
            .is_some_and(|exam| exam.has_reached(addr))
    }
}

/// Adds the addresses that this node should have joined to the exam and the inquiry. Called when
/// the node knows no other live member, so that the tests can show why.
fn add_join_targets(ctx: &Ctx<'_>, contacts: &Contacts, exam: &mut Exam, inquiry: &mut Inquiry) {
    let missed = contacts.missed_addrs(ctx.table, ctx.config.advertise);
    for addr in missed.iter().take(limits::PANEL_NAMED_MAX) {
        let addr = addr.0;
        if ctx
            .table
            .listed()
            .any(|member| member.socket_addr() == addr)
        {
            continue;
        }
        let name = exam.add_join_target(To::new(addr, ctx.fallback_encoding()));
        inquiry.add(Subject::new(name, addr.into()));
    }
}
