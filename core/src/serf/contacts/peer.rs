//! What a node knows about the other side of a push/pull.

use crate::base::types::Addr;
use crate::serf::contacts::Answerer;
use crate::swim::{Exchange, ExchangeKind};

/// The other side of a push/pull.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    /// The exchange if this node has started it.
    pub(crate) exchange: Option<Exchange>,
    /// `false` if the peer is this node itself, or is a tool that sends an empty member list.
    pub(crate) is_member: bool,
    /// Whether the peer may be this node, although that is not certain.
    pub(crate) may_be_self: bool,
    /// Whether this node or its snapshot already lists the peer, or another of the peer's live members.
    pub(crate) shares_member: bool,
    /// Whether the peer's member list has this node's name.
    pub(crate) lists_us: bool,
}

impl Peer {
    pub(in crate::serf) const fn answerer(self) -> Answerer {
        if !self.is_member {
            Answerer::ThisNode
        } else if self.may_be_self {
            Answerer::Unknown
        } else {
            Answerer::Another
        }
    }

    /// Returns `true` if this node has started the push/pull in order to join the peer.
    pub(in crate::serf) fn is_join_target(self) -> bool {
        self.exchange.is_some_and(|it| it.kind.is_join())
    }

    /// Returns the address that an attempt of retry-join has dialed, if the push/pull is part of one.
    pub(in crate::serf) fn seed_addr(self) -> Option<Addr> {
        let dial = self
            .exchange
            .filter(|it| it.kind == ExchangeKind::RetryJoin);
        dial.map(|it| Addr(it.to))
    }

    /// Returns `true` if an earlier process of this node may have been in the peer's cluster. That
    /// is assumed if this node has started the push/pull, or if the peer knows this node's name.
    pub(in crate::serf) const fn is_our_cluster(self) -> bool {
        self.exchange.is_some() || self.lists_us
    }
}
