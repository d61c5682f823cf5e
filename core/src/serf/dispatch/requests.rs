//! Routes each [`Request`] of the driver to the part that handles it.

use crate::api::io::RequestId;
use crate::api::open::{Note, Request};
use crate::base::limits;
use crate::serf::Serf;
use crate::state::ctx::Ctx;
use crate::state::evidence::TROUBLE_KEPT;
use crate::swim::Swim;

impl Serf {
    pub(crate) fn on_request(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        id: RequestId,
        request: Request,
    ) {
        let mut delivery = self.delivery();
        match request {
            Request::JoinDiscovered(targets) => delivery.join(ctx, swim, id, targets, None),
            Request::HurryLeave => self.hurry_leave(ctx, swim),
            Request::Ping(names) => swim.ping(ctx, id, names),
            Request::AskReleases(mut names) => {
                names.truncate(limits::RELEASES_ASKED_MAX);
                self.releases
                    .ask(ctx, swim, self.queries.seen().time(), &names)
            }
            Request::FindReleases(names) => {
                self.releases
                    .find(ctx, swim, self.queries.seen().time(), id, names)
            }
            Request::Trouble(cause, Some(text)) => ctx.record_trouble(cause, &text, TROUBLE_KEPT),
            Request::Trouble(cause, None) => ctx.evidence.end_trouble(cause),
            Request::SendError(to, error) => ctx.evidence.explain_send_error(to.into(), error),
            Request::Suspended(length) => ctx.evidence.record_suspension(ctx.now, length),
            Request::SentFromNewPort(to) => self.why.on_sent_from_new_port(to),
            Request::StreamSent(stream, bytes) => swim.streams().on_sent(ctx.now, stream, bytes),
            // The node handles this one itself, like any datagram.
            Request::TakeAnswers(..) => (),

            Request::PauseEvents => self.events.pause(ctx.now),
            Request::ResumeEvents => self.events.resume(),
            Request::EventsHandled(ids) => self.events.on_handled(ctx, &ids),
            Request::EventReady(id) => self.events.on_ready(id),
            Request::EventDropped(ltime, loss) => self.events.on_dropped(ltime, loss),
            Request::DrainEvents => {
                self.direct.is_draining = true;
                self.events.hurry(ctx, &mut self.direct);
            }
            Request::RecordUnhandled { started, waiting } => {
                self.events.record_unhandled(ctx, started, &waiting);
                // The process ends before the next retry of a snapshot that could not be written.
                self.snapshot.on_retry(ctx, self.contacts.former());
                if self.events.has_unsent(&self.direct) {
                    ctx.notes.push(Note::Unsent);
                }
            }

            Request::Decline(query) => self.queries.responder.decline(query),
            Request::PauseResponses(query) => delivery.set_paused(ctx, query, true),
            Request::ResumeResponses(query) => delivery.set_paused(ctx, query, false),

            Request::Run(run) => {
                delivery.with_runs(ctx, |runs, ctx, net| runs.start(ctx, net, id, *run));
            }
            Request::StopRun(run) => delivery.with_runs(ctx, |runs, ctx, net| {
                if let Some(run) = runs.find_by_request(run) {
                    run.stop(ctx, net, "interrupted");
                }
            }),
            Request::EndRun(run) => delivery.with_runs(ctx, |runs, ctx, net| {
                if let Some(run) = runs.find_by_request(run) {
                    run.abandon(ctx, net);
                }
            }),
            Request::RunInherited(run) => self.runs.offers.inherit(*run),
            Request::RunsWaitFor(handler) => self.runs.offers.set_blocker(handler),
            Request::RunReady(run) => delivery.with_runs(ctx, |runs, ctx, net| {
                runs.offers.on_ready(ctx, net, run);
            }),
            Request::RunEnded(run, result) => delivery.with_runs(ctx, |runs, ctx, net| {
                runs.offers.on_end(ctx, net, run, *result);
            }),
        }
    }
}
