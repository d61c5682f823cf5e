//! Rules for a node's own state, its datagrams and its files.

use std::time::Duration;

use villein_core::diagnosis::{Coordinate, Stats};
use villein_core::internal::forget_after;
use villein_core::{LamportTime, MemberView, Name, Reply, Status, Tags, Time};

use super::{Broken, Checkers, require};
use crate::scenario::HostId;

/// The three Lamport clocks of a node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Clocks {
    member: Clock,
    pub(super) event: Clock,
    pub(super) query: Clock,
}

/// What is known of one Lamport clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Clock {
    /// Its value after the last checked input.
    value: LamportTime,
    /// The highest time of a received message. It stays zero for the clock of members.
    newest_received: LamportTime,
}

impl Clock {
    pub(super) fn on_received(&mut self, ltime: LamportTime) {
        self.newest_received = self.newest_received.max(ltime);
    }

    /// Takes a new value, which must not be lower.
    fn advance(&mut self, name: &str, now: LamportTime) -> Result<(), Broken> {
        let before = std::mem::replace(&mut self.value, now);
        require(now >= before, "a Lamport clock never goes back", || {
            format!("the {name} clock from {before} to {now}")
        })
    }

    /// Checks that the clock has moved past all received messages.
    fn check_ahead(self, name: &str) -> Result<(), Broken> {
        let Self {
            value,
            newest_received,
        } = self;
        let is_ahead = newest_received < value || newest_received == LamportTime(0);
        require(is_ahead, "what was heard is in the past", || {
            format!("{name} of time {newest_received}, the clock shows {value}")
        })
    }
}

impl Clocks {
    fn advance(&mut self, stats: &Stats) -> Result<(), Broken> {
        self.member.advance("member", stats.member_time)?;
        self.event.advance("event", stats.event_time)?;
        self.query.advance("query", stats.query_time)?;
        self.event.check_ahead("event")?;
        self.query.check_ahead("query")
    }
}

/// Minimum time for which a member that is gone is remembered.
#[derive(Clone, Copy, Debug)]
pub struct Remembered {
    /// For failed members.
    pub failed: Duration,
    /// For members that left.
    pub left: Duration,
}

impl Checkers {
    /// Checks a node's own state after an input. `keys` is the number of its keys, or `None` if its
    /// cluster is not encrypted.
    pub fn own(
        &mut self,
        host: HostId,
        own: Option<&MemberView>,
        stats: &Stats,
        keys: Option<usize>,
        coordinate: Option<&Coordinate>,
    ) -> Result<(), Broken> {
        let status = own.map_or(Status::None, |own| own.info.status);
        self.own_status(host, status, stats, keys, coordinate)
    }

    /// Same as [`Self::own`], with the status in which the node lists itself.
    pub(crate) fn own_status(
        &mut self,
        host: HostId,
        status: Status,
        stats: &Stats,
        keys: Option<usize>,
        coordinate: Option<&Coordinate>,
    ) -> Result<(), Broken> {
        self.processes[host.index()].clocks.advance(stats)?;
        require(
            !matches!(status, Status::Failed | Status::None),
            "a node knows itself",
            || format!("it is {status} to itself"),
        )?;
        require(keys != Some(0), "an encrypted node has a key", || {
            "its keyring is empty".to_owned()
        })?;
        require(
            coordinate.is_none_or(Coordinate::is_valid),
            "a coordinate is finite",
            || format!("{coordinate:?}"),
        )
    }

    /// Checks the size of a sent datagram.
    pub fn datagram(&self, bytes: usize, most: usize) -> Result<(), Broken> {
        require(
            bytes <= most,
            "no datagram is larger than a packet may be",
            || format!("{bytes} bytes of at most {most}"),
        )
    }

    /// Checks that a member is not forgotten too early. It must be called at that moment, and not
    /// for pruned members.
    pub fn reaped(
        &self,
        host: HostId,
        at: Time,
        name: &Name,
        remembered: Remembered,
    ) -> Result<(), Broken> {
        let process = &self.processes[host.index()];
        let Some(listed) = process.listing.find(name, 0) else {
            return Ok(());
        };
        // An inherited failure is older than its entry.
        if listed.member.state.is_none() && !process.last_events.contains_key(name) {
            return Ok(());
        }
        let status = listed.member.info.status;
        let timeout = match status {
            Status::Failed => remembered.failed,
            Status::Left => remembered.left,
            Status::Alive | Status::Leaving | Status::None => return Ok(()),
        };
        let limit = forget_after::of(&listed.member.info.tags());
        let timeout = limit.map_or(timeout, |limit| limit.min(timeout));
        let gone_for = at.since(listed.status_since);
        require(
            gone_for >= timeout,
            "a member that is gone is remembered long enough",
            || format!("{name}, {status} for {gone_for:?}, is forgotten before {timeout:?}"),
        )
    }

    /// Checks that acknowledged tags are on the disk. `kept` holds the tags on the disk.
    pub fn tags_set(&self, reply: &Reply, own: &Tags, kept: Option<&Tags>) -> Result<(), Broken> {
        // While the reply waited for its broadcast, a check's result may have applied without the disk.
        let is_setting = |(key, _): &(&Vec<u8>, &Vec<u8>)| !key.starts_with(b"check.");
        let is_same = |kept: &Tags| {
            kept.iter()
                .filter(is_setting)
                .eq(own.iter().filter(is_setting))
        };
        let is_kept = *reply != Reply::TagsSet || kept.is_none_or(is_same);
        require(is_kept, "acknowledged tags are on the disk", || {
            format!("{kept:?} on the disk, {own:?} announced")
        })
    }
}
