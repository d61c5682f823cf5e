//! Performs the outputs of the core.

use villein_core::command::Reply;
use villein_core::event::{Event, ShutdownReason};
use villein_core::io::RequestId;
use villein_core::{Log, Node, Note, Output, Request, RunUpdate, Stimulus};

use crate::driver::context::Asker;
use crate::driver::parts::Parts;
use crate::driver::{Driver, End, Stage, program};

impl<P: Parts> Driver<P> {
    /// Performs one output of the core.
    pub(crate) fn perform(&mut self, output: Output) {
        self.parts.measure_output(&output, self.last);
        self.program.count_output(&output);
        self.stirred |= !matches!(output, Output::Datagram { .. });
        let answer = match output {
            Output::Datagram {
                activity,
                to,
                bytes,
            } => self.network.send(self.poll.registry(), activity, to, bytes),
            Output::Stream { id, action, .. } => {
                let finish_by = self.last + self.node.config().swim.stream_timeout;
                self.network
                    .act(self.poll.registry(), id, action, finish_by)
            }
            Output::Resolve { id, host } => {
                let refusal = self.resolver.ask(id, host).err().map(Err);
                refusal.map(|result| Stimulus::Resolved { id, result })
            }
            Output::Persist { id, record } => {
                let refusal = self.files.keep(id, *record).err().map(Err);
                refusal.map(|result| Stimulus::Persisted { id, result })
            }
            Output::Event(event) => return self.happened(&event),
            Output::Reply { id, reply } => return self.replied(id, *reply),
            Output::Log(log) => {
                return self
                    .journal
                    .log_record(&log, failure_reason(&self.node, &log));
            }
        };
        // A datagram that has to wait sets a deadline, which only housekeeping finds.
        self.stirred |= answer.is_some();
        self.answers.extend(answer);
    }

    /// Logs a note of the core, and passes it on.
    pub(crate) fn noted(&mut self, note: Note) {
        self.stirred = true;
        match note {
            // Of the updates only results are logged, which have their own note.
            Note::Run(id, update) => return self.updated(id, *update),
            Note::Pinged(id, answered) => {
                if let Some(Asker::Part(ticket)) = &self.commands.asker(id) {
                    self.call(self.last, |parts, context| {
                        parts.on_pinged(context, ticket, &answered)
                    });
                }
                return;
            }
            Note::SendFromNewPort(to, bytes) => {
                if self.network.send_from_new_port(to, &bytes).is_ok() {
                    self.request(Asker::Nobody, Request::SentFromNewPort(to));
                }
                return;
            }
            Note::Missed(missed) => self.program.on_missed(&missed),
            Note::Contact(contact) => self.program.on_contact(contact),
            Note::DeclaredFailed => self.program.on_declared_failed(),
            Note::Coalesced(..)
            | Note::Unhandled(..)
            | Note::RunOffered(..)
            | Note::RunWithdrawn(..)
            | Note::RunConfirmed(..)
            | Note::RunEnded(..)
            | Note::Undecided(..)
            | Note::Undelivered(..)
            | Note::Unsent
            | Note::Unconfirmed
            | Note::TooOld(..)
            | Note::RunReported(..)
            | Note::Inherited(..)
            | _ => {}
        }
        self.journal.log(note.level(), format_args!("{note}"));
        self.call(self.last, |parts, context| parts.on_note(context, &note));
    }

    fn updated(&mut self, id: RequestId, update: RunUpdate) {
        let Some(asker) = self.commands.asker(id) else {
            if let Some(request) = self.program.on_update(id, update) {
                self.request(Asker::Nobody, request);
            }
            return;
        };
        let is_last = update.is_last();
        if let Asker::Part(ticket) = &asker {
            self.call(self.last, |parts, context| {
                parts.on_update(context, ticket, update)
            });
        }
        if !is_last {
            self.commands.expect_more(id, asker);
        }
    }

    fn happened(&mut self, event: &Event) {
        self.program.on_event(event);
        if let Event::Shutdown(reason) = event {
            return self.must_stop(*reason);
        }
        self.call(self.last, |parts, context| parts.on_event(context, event));
    }

    /// Stops the agent because its node cannot continue. The loser of a name conflict exits with an
    /// error, so that a supervisor restarts it. Upstream exits with 0 (cli.md 3.5).
    fn must_stop(&mut self, reason: ShutdownReason) {
        self.stage = match reason {
            ShutdownReason::RetryJoinExhausted => Stage::Stopping(End::ABRUPT),
            ShutdownReason::NameConflict => {
                self.journal
                    .warn(format_args!("serf: Shutdown without a Leave"));
                self.journal
                    .warn(format_args!("agent: Serf shutdown detected, quitting"));
                Stage::Stopping(End {
                    warned: true,
                    ..End::ABRUPT
                })
            }
        };
    }

    fn replied(&mut self, id: RequestId, reply: Reply) {
        match reply {
            Reply::Left if matches!(self.stage, Stage::Leaving(_)) => {
                self.call(self.last, |_, context| context.finish(End::GRACEFUL));
            }
            Reply::TagsSet => self.call(self.last, |parts, context| parts.on_tags(context)),
            _ => {}
        }
        let Some(asker) = self.commands.asker(id) else {
            return self.program.on_reply(id, reply);
        };
        let is_last = program::is_last(&reply);
        if let Asker::Part(ticket) = &asker {
            self.call(self.last, |parts, context| {
                parts.on_reply(context, ticket, reply)
            });
        }
        if !is_last {
            self.commands.expect_more(id, asker);
        }
    }
}

/// Returns why a member has failed, if that is what the record reports.
pub(crate) fn failure_reason(node: &Node, log: &Log) -> Option<String> {
    let failed = log
        .member()
        .filter(|_| matches!(log, Log::MemberFailed(..)))?;
    Some(node.failure(failed)?.summary())
}
