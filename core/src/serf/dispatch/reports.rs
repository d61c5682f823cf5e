//! Routes each [`Report`] of the driver to the part that handles it.

use crate::api::log::Log;
use crate::api::report::Report;
use crate::base::limits;
use crate::serf::Serf;
use crate::state::ctx::Ctx;
use crate::state::evidence::TROUBLE_KEPT;
use crate::swim::Swim;

impl Serf {
    pub(crate) fn on_report(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, report: Report) {
        let mut delivery = self.delivery();
        match report {
            Report::Hurry => self.hurry(ctx, swim),
            Report::AskReleases(mut names) => {
                names.truncate(limits::RELEASES_ASKED_MAX);
                self.releases
                    .ask(ctx, swim, self.queries.seen().time(), &names)
            }
            Report::Trouble(cause, Some(text)) => ctx.record_trouble(cause, &text, TROUBLE_KEPT),
            Report::Trouble(cause, None) => ctx.evidence.end_trouble(cause),
            Report::SendError(to, error) => ctx.evidence.explain_send_error(to.into(), error),
            Report::SentFromNewPort(to) => self.why.on_sent_from_new_port(to),

            Report::PauseEvents => self.events.pause(ctx.now),
            Report::ResumeEvents => self.events.resume(),
            Report::EventsHandled(ids) => self.events.on_handled(ctx, &ids),
            Report::EventReady(id) => self.events.on_ready(id),
            Report::EventDropped(ltime, loss) => self.events.on_dropped(ltime, loss),
            Report::Exiting => {
                self.events.record_unhandled(ctx);
                // The process ends before the next retry of a snapshot that could not be written.
                self.snapshot.on_retry(ctx, self.contacts.former());
                if self.events.has_unsent(&self.direct) {
                    ctx.log(Log::Unsent);
                }
            }

            Report::Decline(query) => self.queries.decline(ctx, query, self.contacts.contact()),
            Report::PauseResponses(query) => delivery.set_paused(ctx, query, true),
            Report::ResumeResponses(query) => delivery.set_paused(ctx, query, false),

            Report::StopRun(run) => delivery.with_runs(ctx, |runs, ctx, net| {
                if let Some(run) = runs.find_by_request(run) {
                    run.stop(ctx, net, "interrupted");
                }
            }),
            Report::Abandon(id) => {
                delivery.with_runs(ctx, |runs, ctx, net| {
                    if let Some(run) = runs.find_by_request(id) {
                        run.abandon(ctx, net);
                    }
                });
                self.queries.cancel(ctx, id);
            }
            Report::RunInherited(run) => self.runs.offers.inherit(*run),
            Report::RunsWaitFor(handler) => self.runs.offers.set_blocker(handler),
            Report::RunReady(run) => delivery.with_runs(ctx, |runs, ctx, net| {
                runs.offers.on_ready(ctx, net, run);
            }),
            Report::RunEnded(run, result) => delivery.with_runs(ctx, |runs, ctx, net| {
                runs.offers.on_end(ctx, net, run, *result);
            }),
        }
    }
}
