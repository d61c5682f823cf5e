//! Lets the answers to push/pulls wait for their turn.
//!
//! An answer lists all members, so an attacker could keep a member of a large cluster busy by replaying
//! one small join. Answers to hosts without a proven member therefore have a budget. A real joiner usually
//! proves its host with its request. But one behind a NAT or a load balancer cannot, and an agent whose
//! join is refused exits. So beyond the budget an answer waits, until the stream's deadline.
//!
//! # Invariants
//!
//! - Answers that wait are sent in the order in which their streams were accepted.
//! - An input sends at most one of them, so that the driver reads datagrams in between.
//! - While any waits, [`Timer::PushPullTurn`] is armed.

use core::net::SocketAddr;

use crate::api::io::StreamId;
use crate::state::ctx::Ctx;
use crate::state::sources::network;
use crate::state::timer::Timer;
use crate::swim::connection::PendingAnswer;
use crate::swim::stream::Streams;
use crate::wire::StreamMessage;

impl Streams {
    /// Returns `answer` if it may be sent now, and otherwise keeps it for [`Self::next_turn`].
    pub(crate) fn await_turn(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: StreamId,
        from: SocketAddr,
        answer: PendingAnswer,
    ) -> Option<PendingAnswer> {
        if ctx.table.has_proven_in(network(from.ip())) {
            return Some(answer);
        }
        if !self.has_waiting_answer() && self.charge_answer(ctx) {
            return Some(answer);
        }
        self.open.get_mut(&id)?.waiting_answer = Some(answer);
        ctx.arm_if_idle(Timer::PushPullTurn, self.listed_members.next_token());
        None
    }

    /// Handles [`Timer::PushPullTurn`], and returns the answer to send.
    pub(crate) fn next_turn(&mut self, ctx: &mut Ctx<'_>) -> Option<(StreamId, PendingAnswer)> {
        let mut next = None;
        if self.has_waiting_answer() && self.charge_answer(ctx) {
            let mut streams = self.open.iter_mut();
            next = streams.find_map(|(&id, stream)| Some((id, stream.waiting_answer.take()?)));
        }
        if self.has_waiting_answer() {
            ctx.arm(Timer::PushPullTurn, self.listed_members.next_token());
        }
        next
    }

    /// Ends a stream whose answer has waited until its deadline.
    pub(super) fn refuse_turn(&mut self, ctx: &mut Ctx<'_>, id: StreamId) {
        let limit = self.listed_members.per_second() as usize;
        ctx.count_dropped("members listed for unproven addresses", limit, 1);
        let text = "too many joins per second, try again".into();
        self.answer(ctx, id, &StreamMessage::Error(text));
    }

    pub(super) fn has_waiting_answer(&self) -> bool {
        self.open.values().any(|it| it.waiting_answer.is_some())
    }

    /// Charges an answer, which costs one token per member. Returns `false` if none is left.
    fn charge_answer(&mut self, ctx: &Ctx<'_>) -> bool {
        let is_allowed = self.listed_members.left(ctx.now) > 0;
        if is_allowed {
            self.listed_members.take(ctx.now, ctx.table.known());
        }
        is_allowed
    }
}
