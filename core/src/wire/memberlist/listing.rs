//! Reads the answers of any program that is built on memberlist, for `serf xray`. An agent skips the
//! entries with broken versions and the state of other products, but they are of interest here.

use alloc::vec::Vec;

use super::kind;
use super::push_pull::{PushPullHead, read_state};
use super::stream::{Progress, is_first_byte, read_message, read_stream};
use super::swim::read_node;
use crate::formats::msgpack::Reader;
use crate::wire::{Budget, Envelope, NodeState, Pieces, SerfState, StreamMessage, WireError};

/// The answer on a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The answer to a push/pull.
    Listing(Listing),
    /// Any other message.
    Other(StreamMessage),
}

/// The members that a peer lists, and the state of its product.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// The entries. Missing version bytes are zero.
    pub nodes: Vec<NodeState>,
    /// Serf's state, if the product is built on Serf.
    pub serf: Option<SerfState>,
    /// The state of any other product.
    pub foreign: Vec<u8>,
}

/// Decodes the answer on a stream that this side has opened, like [`open_stream`](crate::wire::open_stream).
///
/// # Errors
/// Returns an error as soon as the received bytes are known to be invalid.
pub fn open_answer(
    received: &mut Pieces,
    envelope: Envelope<'_>,
    progress: &mut Progress,
) -> Result<Option<Answer>, WireError> {
    match received.start().first() {
        Some(&byte) if !is_first_byte(byte) => Err(WireError::Magic(byte)),
        Some(_) | None => read_stream(received, 0, envelope, progress, decode),
    }
}

fn decode(bytes: &[u8]) -> Result<Answer, WireError> {
    let Some(behind) = bytes.strip_prefix(&[kind::PUSH_PULL]) else {
        return read_message(bytes).map(Answer::Other);
    };
    let reader = &mut Reader::whole(behind);
    let head = PushPullHead::read(reader)?;
    let mut budget = Budget::push_pull();
    let mut nodes = budget.list(head.nodes, behind.len(), 1)?;
    for _ in 0..head.nodes {
        if let Some(node) = read_node(reader, true)? {
            budget.allocate(node.alive.allocated())?;
            nodes.push(node);
        }
    }
    let state = reader
        .rest()
        .get(..head.serf_bytes)
        .ok_or(WireError::Truncated)?;
    let serf = read_state(state, &mut budget).ok();
    let foreign = if serf.is_some() {
        Vec::new()
    } else {
        state.to_vec()
    };
    Ok(Answer::Listing(Listing {
        nodes,
        serf,
        foreign,
    }))
}
