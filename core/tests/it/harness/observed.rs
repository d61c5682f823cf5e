//! What the nodes of a cluster have reported and sent. A node is identified by its number.

use super::*;

/// The outputs of all nodes, in order. A test may clear a field to see only what follows.
#[derive(Default)]
pub(crate) struct Observed {
    pub(crate) events: Vec<EventRecord>,
    /// The queries that were delivered as events.
    pub(crate) queries: Vec<QueryRecord>,
    pub(crate) logs: Vec<LogRecord>,
    /// The events about a node itself, such as a change of its contact.
    pub(crate) notices: Vec<(usize, Event)>,
    pub(crate) runs: Vec<RunRecord>,
    pub(crate) replies: Vec<ReplyRecord>,
    /// The last reply to each command, by node and id.
    pub(crate) last_replies: BTreeMap<(usize, u64), Reply>,
    /// Number of datagrams sent, including the lost ones.
    pub(crate) packets: u64,
    /// The datagrams that were dropped or went to an unknown address, by destination.
    pub(crate) lost: BTreeMap<SocketAddr, Traffic>,
    /// Number of full states sent in push/pulls.
    pub(crate) full_states: u64,
    /// What an attacker could record and replay. Responses on streams are not recorded.
    pub(crate) tape: Vec<Transmission>,
}

#[derive(Debug, PartialEq)]
pub(crate) struct EventRecord {
    pub(crate) at: Time,
    pub(crate) node: usize,
    /// The event as [`show`] formats it.
    pub(crate) text: String,
}

#[derive(Clone, Copy)]
pub(crate) struct QueryRecord {
    pub(crate) node: usize,
    pub(crate) query: QueryKey,
}

#[derive(Debug, PartialEq)]
pub(crate) struct LogRecord {
    pub(crate) node: usize,
    pub(crate) log: Log,
}

pub(crate) struct RunRecord {
    pub(crate) node: usize,
    pub(crate) step: RunStep,
    pub(crate) offer: RunOffer,
}

pub(crate) struct ReplyRecord {
    pub(crate) at: Time,
    pub(crate) node: usize,
    pub(crate) id: RequestId,
    pub(crate) reply: Reply,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Traffic {
    pub(crate) packets: usize,
    pub(crate) bytes: usize,
}

pub(crate) struct Transmission {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) said: Said,
}

/// The bytes of a transmission.
pub(crate) enum Said {
    Datagram(Box<[u8]>),
    /// Bytes written by the side that opened the stream.
    Stream(Box<[u8]>),
}

impl Observed {
    pub(crate) fn has_log(&self, node: usize, log: &Log) -> bool {
        self.logs.iter().any(|it| it.node == node && it.log == *log)
    }
}
