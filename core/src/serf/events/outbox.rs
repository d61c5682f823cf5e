//! Commands that wait to send a user event.
//!
//! Once this node has accepted an event, it must not drop it. So a command waits here until the
//! queue for direct sends and the flow control both have room. Then the event gets its Lamport
//! time, and the command gets its reply. A command that is refused has not used up a Lamport time,
//! so it leaves no hole. After the node's start, a command can also wait for the join (`join_wait.rs`).
//!
//! That wait can outlast the timeout of a client. So the node *promises* to send the first events that
//! wait for the join, and the driver may confirm those at once ([`Reply::EventHeld`]). The further ones
//! get only their reply, whose delay is what slows a sender down.
//!
//! Invariant: the promised events are the first in the queue, and neither a leave nor a stop drops them.

use alloc::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::api::command::{CommandError, Reply};
use crate::api::io::RequestId;
use crate::base::limits;
use crate::base::time::Time;
use crate::state::ctx::Ctx;
use crate::wire::{UserEvent, memberlist};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Outbox {
    commands: VecDeque<Queued>,
    /// The bytes of all queued names and payloads.
    bytes: usize,
    /// The number of commands whose events are promised.
    promised: usize,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Queued {
    pub(super) id: RequestId,
    pub(super) event: UserEvent,
    /// The event's age counts from here or from the first contact, so that an agent which starts while it
    /// waits any longer skips it.
    pub(super) commanded_at: Time,
}

fn bytes(event: &UserEvent) -> usize {
    event.name.len().saturating_add(event.payload.len())
}

impl Outbox {
    /// Queues a command, or replies with an error if the event is too large or the outbox is full.
    pub(super) fn push(&mut self, ctx: &mut Ctx<'_>, id: RequestId, event: UserEvent) {
        let limit = ctx.config.serf.user_event_bytes;
        let total = self.bytes.saturating_add(bytes(&event));
        let error = if bytes(&event) > limit {
            CommandError::EventTooLong { limit }
        } else if memberlist::event(&event).len() > limit {
            CommandError::EncodedEventTooLong { limit }
        } else if self.commands.len() >= limits::EVENT_COMMANDS_MAX
            || total > limits::EVENT_COMMANDS_BYTES_MAX
        {
            ctx.count_dropped("user events that wait to be sent", self.commands.len(), 1);
            CommandError::Busy
        } else {
            self.bytes = total;
            self.commands.push_back(Queued {
                id,
                event,
                commanded_at: ctx.now,
            });
            return;
        };
        ctx.reply(id, Reply::Failed(error));
    }

    /// Promises the events that wait, up to the limit.
    pub(super) fn promise(&mut self, ctx: &mut Ctx<'_>) {
        let first = self.commands.iter().take(limits::EVENTS_PROMISED_MAX);
        for queued in first.skip(self.promised) {
            ctx.reply(queued.id, Reply::EventHeld);
        }
        self.promised = self.commands.len().min(limits::EVENTS_PROMISED_MAX);
    }

    pub(super) const fn promised(&self) -> usize {
        self.promised
    }

    pub(super) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    pub(super) fn pop(&mut self) -> Option<Queued> {
        let queued = self.commands.pop_front()?;
        self.promised = self.promised.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes(&queued.event));
        if self.commands.is_empty() {
            // Free the memory that a burst has taken.
            self.commands.shrink_to(4);
        }
        Some(queued)
    }
}
