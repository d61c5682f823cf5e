//! Performs the outputs and notes of the core.
//!
//! Packets, lookups and records go to the network, the resolver and the files. If one of them fails
//! at once or has to wait, the core gets feedback after the remaining outputs. Events go to the
//! program and to the parts. A reply goes to the part that has given the command, and otherwise to
//! the program, which ignores ids that are not its own.
//!
//! A *note* is a report of the core that is not an `Output`, such as the progress of a run. The
//! *program* embeds the agent (`program.rs`), and the *parts* are the daemon's components
//! (`parts.rs`).

use villein_core::{
    Contact, Event, Log, Node, Note, Output, Reply, Request, RequestId, ShutdownReason, Stimulus,
};

use crate::driver::context::Asker;
use crate::driver::parts::{Answer, Parts};
use crate::driver::stage::{End, STOPS_WITHOUT_LEAVE, Stage};
use crate::driver::{Driver, program};

impl<P: Parts> Driver<P> {
    /// Performs one output of the core.
    pub(crate) fn perform(&mut self, output: Output) {
        self.parts.measure_output(&output, self.last_input_at);
        self.program.count_output(&output);
        self.needs_housekeeping |= !matches!(output, Output::Datagram { .. });
        let feedback = match output {
            Output::Datagram {
                activity,
                to,
                bytes,
            } => self.network.send(self.poll.registry(), activity, to, bytes),
            Output::Stream { id, action, .. } => {
                let finish_by = self.last_input_at + self.node.config().swim.stream_timeout;
                self.network
                    .act(self.poll.registry(), id, action, finish_by)
            }
            Output::Resolve { id, host } => match self.resolver.ask(id, host) {
                Ok(()) => None,
                Err(error) => Some(Stimulus::Resolved {
                    id,
                    result: Err(error),
                }),
            },
            Output::Persist { id, record } => {
                self.parts.on_write(id, &record);
                self.files.keep(id, *record).err().map(|error| {
                    self.parts.on_write_end(id, false);
                    Stimulus::Persisted {
                        id,
                        result: Err(error),
                    }
                })
            }
            Output::Event(event) => return self.on_event(&event),
            Output::Reply { id, reply } => return self.on_reply(id, *reply),
            Output::Log(log) => {
                let reason = failure_reason(&self.node, &log);
                return self.logger.log_record(&log, reason);
            }
        };
        // A datagram that has to wait sets a deadline, which only housekeeping finds.
        self.needs_housekeeping |= feedback.is_some();
        self.feedback.extend(feedback);
    }

    /// Logs a note of the core, and passes it on.
    pub(crate) fn on_note(&mut self, note: Note) {
        self.needs_housekeeping = true;
        // Answers are not logged. The results of a run are, but they arrive as separate notes.
        if let Some((id, is_last)) = note.answers() {
            return self.on_answer(id, Answer::Note(note), is_last);
        }
        match note {
            Note::SendFromNewPort(to, bytes) => {
                if self.network.send_from_new_port(to, &bytes).is_ok() {
                    self.request(Asker::Nobody, Request::SentFromNewPort(to));
                }
                return;
            }
            Note::Missed(missed) => self.program.on_missed(&missed),
            Note::Contact(contact) => {
                if let (Contact::CutOff, Some(own_address)) = (contact, &mut self.own_address) {
                    own_address.on_cut_off(self.last_input_at);
                }
                self.program.on_contact(contact);
            }
            Note::DeclaredFailed => self.program.on_declared_failed(),
            _ => {}
        }
        self.logger.log(note.level(), format_args!("{note}"));
        self.call(self.last_input_at, |parts, context| {
            parts.on_note(context, &note)
        });
    }

    /// Passes an answer to the part that has asked, or else to the program.
    fn on_answer(&mut self, id: RequestId, answer: Answer, is_last: bool) {
        let Some(asker) = self.commands.take_asker(id) else {
            match answer {
                Answer::Reply(reply) => self.program.on_reply(id, reply),
                Answer::Note(Note::Run(_, update)) => {
                    if let Some(request) = self.program.on_update(id, *update) {
                        self.request(Asker::Nobody, request);
                    }
                }
                Answer::Note(_) => {}
            }
            return;
        };
        if let Asker::Part(ticket) = &asker {
            self.call(self.last_input_at, |parts, context| {
                parts.on_answer(context, ticket, answer)
            });
        }
        if !is_last {
            self.commands.expect_more(id, asker);
        }
    }

    fn on_event(&mut self, event: &Event) {
        self.program.on_event(event);
        if let Event::Shutdown(reason) = event {
            return self.on_shutdown(*reason);
        }
        self.call(self.last_input_at, |parts, context| {
            parts.on_event(context, event)
        });
    }

    /// Stops the agent because its node cannot continue. The loser of a name conflict exits with an
    /// error, so that a supervisor restarts it. Upstream exits with 0 (cli.md 3.5).
    fn on_shutdown(&mut self, reason: ShutdownReason) {
        self.stage = match reason {
            ShutdownReason::RetryJoinExhausted => Stage::Stopping(End::ABRUPT),
            ShutdownReason::NameConflict => {
                // Upstream's lines about this are only warnings.
                self.logger.error(format_args!(
                    "agent: another member has won the vote on this agent's name, exiting"
                ));
                self.logger.warn(format_args!("{STOPS_WITHOUT_LEAVE}"));
                self.logger
                    .warn(format_args!("agent: Serf shutdown detected, quitting"));
                Stage::Stopping(End {
                    skips_warning: true,
                    ..End::ABRUPT
                })
            }
        };
    }

    fn on_reply(&mut self, id: RequestId, reply: Reply) {
        match reply {
            Reply::Left if matches!(self.stage, Stage::Leaving(_)) => {
                self.call(self.last_input_at, |_, context| {
                    context.finish(End::GRACEFUL)
                });
            }
            Reply::TagsSet => {
                self.call(self.last_input_at, |parts, context| parts.on_tags(context))
            }
            _ => {}
        }
        let is_last = program::is_last(&reply);
        self.on_answer(id, Answer::Reply(reply), is_last);
    }
}

/// Returns why a member has failed, if that is what the record reports.
pub(crate) fn failure_reason(node: &Node, log: &Log) -> Option<String> {
    if !matches!(log, Log::MemberFailed(..)) {
        return None;
    }
    Some(node.failure(log.member()?)?.summary())
}
