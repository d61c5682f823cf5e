//! Commands that wait to send a user event.
//!
//! An event that was accepted is never dropped, so its command gets a reply only once the direct
//! queue has room. Until then the event has no Lamport time.

use alloc::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::api::command::{CommandError, Reply};
use crate::api::io::RequestId;
use crate::base::limits;
use crate::serf::reply;
use crate::state::ctx::Ctx;
use crate::wire::{UserEvent, memberlist};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Outbox {
    commands: VecDeque<(RequestId, UserEvent)>,
    bytes: usize,
}

fn bytes(event: &UserEvent) -> usize {
    event.name.len().saturating_add(event.payload.len())
}

impl Outbox {
    /// Queues a command, or refuses it.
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
            ctx.dropped("user events that wait to be sent", self.commands.len(), 1);
            CommandError::Busy
        } else {
            self.bytes = total;
            return self.commands.push_back((id, event));
        };
        reply(ctx, id, Reply::Failed(error));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    pub(super) fn pop(&mut self) -> Option<(RequestId, UserEvent)> {
        let (id, event) = self.commands.pop_front()?;
        self.bytes = self.bytes.saturating_sub(bytes(&event));
        if self.commands.is_empty() {
            self.commands.shrink_to(4);
        }
        Some((id, event))
    }
}
