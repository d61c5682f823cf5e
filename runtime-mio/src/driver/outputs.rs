//! Performs the outputs of the core.
//!
//! Packets, lookups and records go to the network, the resolver and the files. If one of them fails
//! at once or has to wait, the core gets feedback after the remaining outputs. Events go to the
//! program and to the parts. A reply goes to the part that has given the command, and otherwise to
//! the program, which ignores ids that are not its own.
//!
//! The *program* embeds the agent (`program.rs`), and the *parts* are the daemon's components
//! (`parts.rs`).

use villein_core::diagnosis::Cause;
use villein_core::run::RunStep;
use villein_core::{
    Contact, Event, Log, Node, Output, Persist, PersistError, PersistId, Reply, Report, RequestId,
    ShutdownReason, Stimulus, Time,
};

use crate::driver::Driver;
use crate::driver::context::Asker;
use crate::driver::parts::Parts;
use crate::driver::shutdown::NodeStop;
use crate::driver::stage::{End, STOPS_WITHOUT_LEAVE, Stage};

impl<P: Parts> Driver<P> {
    /// Performs one output of the core.
    pub(crate) fn perform(&mut self, output: Output) {
        self.parts
            .measure_output(&output, self.last_input_at, &self.clock);
        self.program.count_output(&output);
        self.needs_housekeeping |=
            !matches!(output, Output::Datagram { .. } | Output::Measurement(_));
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
            Output::Persist { id, record } => self.persist(id, *record),
            Output::Event(event) => return self.on_event(&event),
            Output::Reply { id, reply } => return self.on_reply(id, *reply),
            Output::Log(log) => {
                let reason = failure_reason(&self.node, &log);
                return self.logger.log_record(&log, reason);
            }
            Output::Run { step, offer } => {
                if step == RunStep::Confirmed {
                    self.files.sync_now();
                }
                return self.call(self.last_input_at, |parts, context| {
                    parts.on_run(context, step, &offer)
                });
            }
            Output::Attempt { event, may_start } => return self.parts.on_attempt(event, may_start),
            Output::DatagramFromNewPort { to, bytes } => {
                let sent = self.network.send_from_new_port(to, &bytes);
                sent.is_ok()
                    .then_some(Stimulus::Report(Report::SentFromNewPort(to)))
            }
            Output::Measurement(_) => None,
        };
        // A datagram that has to wait sets a deadline, which only housekeeping finds.
        self.needs_housekeeping |= feedback.is_some();
        self.feedback.extend(feedback);
    }

    /// Queues a record. Returns feedback for the core if that fails.
    ///
    /// The record of an event or query keeps a restarted agent from acting on it twice. So its sync can wait
    /// if nothing on this host has acted on it.
    fn persist(&mut self, id: PersistId, record: Persist) -> Option<Stimulus<'static>> {
        self.parts.on_write(id, &record);
        if matches!(record, Persist::Keyring(_)) {
            // A query has changed the keys.
            self.files.sync_now();
        }
        let queued = if self.node.concerns_only_others(&record, self.event_acted_on) {
            self.files.keep_unsynced(id, record, self.last_input_at)
        } else {
            self.files.keep(id, record)
        };
        let error = queued.err()?;
        self.parts.on_write_end(id, false);
        Some(Stimulus::Persisted {
            id,
            result: Err(error),
        })
    }

    /// Passes the results of the writes to the core, and starts a delayed sync.
    pub(super) fn poll_files(&mut self, now: Time) {
        self.files.poll(now);
        while let Some((id, result)) = self.files.take() {
            self.parts.measure_persisted(id, now);
            self.parts.on_write_end(id, result.is_ok());
            self.feed(now, Stimulus::Persisted { id, result });
        }
        for warning in self.files.warnings.drain(..) {
            self.logger.warn(format_args!("agent: {warning}"));
        }
        if let Some(PersistError(error)) = self.files.sync_error.take() {
            self.logger
                .error(format_args!("agent: Failed to sync the snapshot: {error}"));
        }
        if let Some(shortage) = self.files.shortage.take() {
            // The core gets only the text of an error, and advises checking the disk. With the same
            // cause, this text replaces that advice.
            let text = format!("the snapshot cannot be written: {shortage}.");
            self.report(Report::Trouble(Cause::DiskError, Some(text)));
        }
    }

    /// Passes a reply to the part that has asked, or else to the program.
    fn pass_on(&mut self, id: RequestId, reply: Reply) {
        let Some(asker) = self.commands.take_asker(id) else {
            if let Some(report) = self.program.on_reply(id, reply) {
                self.report(report);
            }
            return;
        };
        let is_last = reply.is_last();
        if let Asker::Part(ticket) = &asker {
            self.call(self.last_input_at, |parts, context| {
                parts.on_reply(context, ticket, reply)
            });
        }
        if !is_last {
            self.commands.expect_more(id, asker);
        }
    }

    fn on_event(&mut self, event: &Event) {
        let is_wanted = || self.program.wants(event) || self.parts.wants(event);
        match event {
            // The core writes the record of an event later, and that of a query in this same input.
            Event::User(user) if is_wanted() => {
                self.event_acted_on = self.event_acted_on.max(user.ltime);
            }
            Event::Query(_) if is_wanted() => self.files.sync_now(),
            Event::Contact(Contact::CutOff) => {
                if let Some(own_address) = &mut self.own_address {
                    own_address.on_cut_off(self.last_input_at);
                }
            }
            _ => {}
        }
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
            Reply::Stopping => self.node_stop = NodeStop::Done,
            Reply::TagsSet => {
                self.call(self.last_input_at, |parts, context| parts.on_tags(context))
            }
            _ => {}
        }
        self.pass_on(id, reply);
    }
}

/// Returns why a member has failed, if that is what the record reports.
pub(crate) fn failure_reason(node: &Node, log: &Log) -> Option<String> {
    if !matches!(log, Log::MemberFailed(..)) {
        return None;
    }
    Some(node.failure(log.member()?)?.summary())
}
