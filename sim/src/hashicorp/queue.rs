//! The messages that wait for gossip (protocol.md 1.9). Each is added to outgoing packets a number
//! of times that grows with the logarithm of the cluster's size, and is then dropped.
//!
//! Part of the simulator's model of HashiCorp's agent (`mod.rs`).

use std::cmp::Reverse;

use villein_core::internal::limits;
use villein_core::internal::scale::ceil_log10;
use villein_core::internal::wire::memberlist::PART_OVERHEAD;
use villein_core::{Name, RequestId};

/// One of the four queues. They fill a packet in this order.
#[derive(Clone, Copy)]
pub(super) enum Lane {
    Members,
    Intents,
    Queries,
    Events,
}

/// A command that waits until its message has been gossiped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wait {
    /// The first half of a leave: Serf's intent.
    Intent(RequestId),
    /// The second half: memberlist's dead message.
    Dead(RequestId),
    ForceLeave(RequestId),
    Tags(RequestId),
}

struct Item {
    /// A later message with the same key replaces this one.
    key: Option<Name>,
    bytes: Vec<u8>,
    transmits: u32,
    number: u64,
    wait: Option<Wait>,
}

#[derive(Default)]
pub(super) struct Queues {
    lanes: [Vec<Item>; 4],
    pushed: u64,
    /// The size of memberlist's table. It decides how often a message of `Lane::Members` is sent.
    pub(super) memberlist_members: usize,
    /// The size of Serf's member list, which decides that for the other lanes.
    pub(super) serf_members: usize,
    /// Commands whose messages have left the queues.
    pub(super) finished: Vec<Wait>,
}

impl Queues {
    pub(super) fn push(
        &mut self,
        lane: Lane,
        key: Option<Name>,
        bytes: Vec<u8>,
        wait: Option<Wait>,
    ) {
        let items = &mut self.lanes[lane as usize];
        if key.is_some() {
            let replaced = items.extract_if(.., |item| item.key == key);
            self.finished.extend(replaced.filter_map(|item| item.wait));
        }
        self.pushed += 1;
        items.push(Item {
            key,
            bytes,
            transmits: 0,
            number: self.pushed,
            wait,
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lanes.iter().all(Vec::is_empty)
    }

    /// Adds the messages that fit into `room` bytes: the least sent first, then the longest, then
    /// the newest. Each is sent `mult * ceil(log10(members + 1))` times.
    pub(super) fn fill(&mut self, parts: &mut Vec<Vec<u8>>, mut room: usize, mult: u32) {
        for (lane, items) in self.lanes.iter_mut().enumerate() {
            let members = if lane == Lane::Members as usize {
                self.memberlist_members
            } else {
                self.serf_members
            };
            let limit = mult * ceil_log10(members as u64 + 1);
            items.sort_by_key(|item| (item.transmits, Reverse((item.bytes.len(), item.number))));
            items.retain_mut(|item| {
                let left = room.checked_sub(item.bytes.len() + PART_OVERHEAD);
                let Some(left) = left.filter(|_| parts.len() < limits::PARTS_MAX) else {
                    return true;
                };
                room = left;
                parts.push(item.bytes.clone());
                item.transmits += 1;
                let stays = item.transmits < limit;
                self.finished.extend(item.wait.filter(|_| !stays));
                stays
            });
        }
    }
}
