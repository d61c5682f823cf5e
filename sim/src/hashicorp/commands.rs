//! The commands of an operator. Some have their reply at once. Others, such as a leave, wait until
//! their message has been gossiped or a timeout has passed.
//!
//! Part of the simulator's model of HashiCorp's agent (`mod.rs`).

use villein_core::error::CommandError;
use villein_core::internal::wire::tags;
use villein_core::{Command, KeyOutcome, LamportTime, Persist, Reply, RequestId, Tags, UserEvent};

use super::io::Timer;
use super::joins::{Motive, Parts};
use super::queries::Inquiry;
use super::queue::Wait;
use super::{Model, Stopping, internal};

impl Model {
    /// Begins a command. Returns its reply if that is known at once.
    pub(super) fn on_command(
        &mut self,
        id: RequestId,
        command: Command,
    ) -> Result<Option<Reply>, CommandError> {
        let io = &mut self.io;
        let roster = &mut self.roster;
        match command {
            Command::Join { .. } if roster.is_leaving => return Err(CommandError::NotAlive),
            Command::Join { targets, replay } => {
                let parts = Parts::new(io, &mut self.streams, roster);
                self.joins
                    .begin(parts, Motive::Operator(id), targets, replay);
            }
            Command::Leave if roster.is_leaving => return Err(CommandError::LeaveInProgress),
            Command::Leave => {
                roster.is_leaving = true;
                if let Some(file) = &mut self.snapshot {
                    file.on_leave(io);
                }
                roster.announce_leave(io, &io.config.name.clone(), false, Wait::Intent(id));
            }
            Command::ForceLeave { node, prune } => {
                roster.announce_leave(io, &node, prune, Wait::ForceLeave(id));
            }
            Command::UserEvent {
                name,
                payload,
                coalesce,
            } => {
                let event = UserEvent {
                    ltime: LamportTime(0),
                    name,
                    payload,
                    coalesce,
                };
                self.events.send(io, event)?;
                return Ok(Some(Reply::EventSent));
            }
            Command::Query(question) => {
                self.ask(*question, Inquiry::Operator(id))?;
                return Ok(Some(Reply::QueryStarted));
            }
            Command::Respond { query, payload } => {
                self.queries.respond(io, roster, query, payload)?;
                return Ok(Some(Reply::Responded));
            }
            Command::SetTags { set, delete } => {
                let mut all = tags::decode(&self.table.own().meta);
                all.retain(|key, _| !delete.contains(key));
                all.extend(set);
                self.set_tags(id, all)?;
            }
            Command::ReplaceTags(all) => self.set_tags(id, all)?,
            Command::Key(request) => {
                let outcome = Box::new(KeyOutcome {
                    nodes: self.table.live() as u32,
                    ..KeyOutcome::default()
                });
                self.ask(internal::key_question(&request), Inquiry::Keys(id, outcome))?;
            }
            // SIGTERM: it writes its snapshot, and announces nothing.
            Command::Stop => match &mut self.snapshot {
                Some(file) => {
                    self.stopping = Some(Stopping {
                        last_write: file.flush(io),
                        request: id,
                    });
                }
                None => return Ok(Some(Reply::Stopping)),
            },
            Command::Rejoin
            | Command::Why(_)
            | Command::JoinDiscovered(_)
            | Command::Run(_)
            | Command::Ping(_)
            | Command::FindReleases(_) => {
                return Err(CommandError::Unsupported);
            }
        }
        Ok(None)
    }

    fn set_tags(&mut self, id: RequestId, all: Tags) -> Result<(), CommandError> {
        let io = &mut self.io;
        let meta = io.config.encode_tags(&all);
        let meta = meta.map_err(CommandError::TagsTooLong)?;
        if io.config.serf.tags_file {
            io.persist(Persist::Tags(all));
        }
        self.table.update(io, meta, Wait::Tags(id));
        Ok(())
    }

    /// Continues a command whose message has been gossiped, or has waited for too long.
    pub(super) fn end_wait(&mut self, wait: Wait, is_late: bool) {
        let io = &mut self.io;
        // Both the end of the gossip and the timeout call this. The first one counts.
        if !io.waits.remove(&wait) {
            return;
        }
        match wait {
            Wait::Intent(id) => self.table.leave(io, Wait::Dead(id)),
            Wait::Dead(id) => io.after(io.config.serf.leave_propagate_delay, Timer::Left(id)),
            Wait::ForceLeave(id) if is_late => {
                io.reply(id, Reply::Failed(CommandError::ForceLeaveTimedOut));
            }
            Wait::ForceLeave(id) => io.reply(id, Reply::ForceLeft),
            Wait::Tags(id) => io.reply(id, Reply::TagsSet),
        }
    }
}
