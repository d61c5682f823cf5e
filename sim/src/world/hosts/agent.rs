//! The program of a process: Villein's core, or the model of HashiCorp's agent.

use villein_core::internal::wire::Alive;
use villein_core::{Config, Input, Key, MemberView, Name, Node, Output, Status, Time};

use crate::hashicorp::{Failure, Model};

/// A running program, with what an operator can see of both.
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all are Villein's, and each input looks at one"
)]
pub(crate) enum Agent {
    Villein(Node),
    Serf(Box<Model>),
}

/// Evaluates an expression that both programs support.
macro_rules! either {
    ($agent:expr, $inner:ident => $value:expr) => {
        match $agent {
            Agent::Villein($inner) => $value,
            Agent::Serf($inner) => $value,
        }
    };
}

impl Agent {
    pub(super) fn handle_into(&mut self, input: Input<'_>, outputs: &mut Vec<Output>) {
        either!(self, agent => agent.handle_into(input, outputs));
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        either!(self, agent => agent.next_deadline())
    }

    pub(crate) fn members(&self) -> Vec<MemberView> {
        either!(self, agent => agent.members())
    }

    pub(crate) fn member(&self, name: &Name) -> Option<MemberView> {
        either!(self, agent => agent.member(name))
    }

    pub(crate) fn status(&self, name: &Name) -> Status {
        either!(self, agent => agent.status(name))
    }

    pub(crate) fn alive(&self) -> Alive {
        either!(self, agent => agent.alive())
    }

    pub(crate) fn config(&self) -> &Config {
        either!(self, agent => agent.config())
    }

    /// Returns the keys, the primary one first.
    pub(crate) fn keys(&self) -> Box<dyn Iterator<Item = &Key> + '_> {
        either!(self, agent => Box::new(agent.keys()))
    }

    /// Returns `true` if it has the primary key of `sender`, or if neither encrypts.
    pub(crate) fn has_key_of(&self, sender: &Self) -> bool {
        match either!(sender, agent => agent.keys().next()) {
            Some(primary) => self.keys().any(|key| key == primary),
            None => either!(self, agent => agent.keys().next().is_none()),
        }
    }

    /// Returns the Lamport time of the next user event.
    pub(crate) fn event_clock(&self) -> u64 {
        match self {
            Self::Villein(node) => node.event_time().0,
            Self::Serf(model) => model.event_clock().0,
        }
    }

    /// Returns the local health score.
    pub(crate) fn health(&self) -> u8 {
        match self {
            Self::Villein(node) => node.stats().health_score,
            Self::Serf(model) => model.health(),
        }
    }

    /// Returns `true` if it lists this number of members, and none of them as failed.
    pub(crate) fn lists_exactly(&self, members: usize) -> bool {
        match self {
            Self::Villein(node) => {
                let stats = node.stats();
                stats.members == members && stats.failed == 0
            }
            Self::Serf(model) => model.lists_exactly(members),
        }
    }

    /// Returns the last failure of a member.
    pub(crate) fn failure(&self, name: &Name) -> Option<Failure> {
        match self {
            Self::Villein(node) => node.failure(name).map(|failure| Failure {
                age: failure.age,
                suspected: failure.suspected,
            }),
            Self::Serf(model) => model.failure(name),
        }
    }
}
