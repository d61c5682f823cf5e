//! The properties of a join that decide whether it skips past user events (`history.rs`).

use serde::{Deserialize, Serialize};

use crate::base::time::Time;
use crate::serf::contacts::Contacts;
use crate::swim::ExchangeKind;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(in crate::serf) struct JoinKind {
    pub(in crate::serf) decides: Decides,
    pub(in crate::serf) queued: Queued,
}

/// What decides about past events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::serf) enum Decides {
    /// The `-replay` flag of an operator's command.
    Command { replay: bool },
    /// The node's settings, which concern only its first contact.
    Settings,
}

/// When a join was queued, relative to this node's first contact with its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::serf) enum Queued {
    /// Before the first contact, by an operator or as the first attempt of retry-join. A process
    /// that starts from a snapshot normally delivers the events that it has missed. Only such a
    /// join can make it skip them.
    Initial,
    /// Before the first contact, for any other reason.
    BeforeContact,
    AfterContact,
}

/// A push/pull that retry-join starts after its join has completed (`attempt.rs`).
#[derive(Clone, Copy, Debug)]
pub(in crate::serf) struct LateDial {
    pub(in crate::serf) queued: Queued,
    /// When the attempt last reached another member.
    pub(in crate::serf) reached_at: Time,
}

impl Contacts {
    /// Returns the kinds of the joins that have no result yet, starting with the commands.
    pub(in crate::serf) fn join_kinds(&self) -> impl Iterator<Item = JoinKind> {
        let commands = self.commands.iter().map(|join| join.kind);
        commands.chain(self.join_kind(ExchangeKind::RetryJoin))
    }

    /// Returns the join that this node's running push/pull is part of. A join has no effect on other
    /// push/pulls that happen meanwhile (U-35).
    pub(in crate::serf) fn join_kind(&self, exchange: ExchangeKind) -> Option<JoinKind> {
        match exchange {
            ExchangeKind::Join => self.commands.front().map(|join| join.kind),
            ExchangeKind::RetryJoin => self.incomplete_attempt().map(|attempt| JoinKind {
                decides: Decides::Settings,
                queued: attempt.queued,
            }),
            ExchangeKind::Periodic | ExchangeKind::Reconnect | ExchangeKind::Snapshot => None,
        }
    }

    /// Describes this node's running push/pull, if that is a late dial.
    pub(in crate::serf) fn late_dial(&self, exchange: ExchangeKind) -> Option<LateDial> {
        let attempt = self.attempt.as_ref()?;
        let is_late = exchange == ExchangeKind::RetryJoin && attempt.is_completed();
        is_late.then_some(LateDial {
            queued: attempt.queued,
            reached_at: attempt.reached_at?,
        })
    }

    /// Returns `true` while a join that is [`Queued::Initial`] has no result.
    pub(in crate::serf) fn has_initial_join(&self) -> bool {
        self.join_kinds().any(|join| join.queued == Queued::Initial)
    }
}
