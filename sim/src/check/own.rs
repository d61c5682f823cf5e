//! Rules for a node's own state, its datagrams and its files.

use villein_core::Time;
use villein_core::command::Reply;
use villein_core::coordinate::Coordinate;
use villein_core::event::Status;
use villein_core::lamport::LamportTime;
use villein_core::node::{MemberView, Stats};
use villein_core::types::{Name, Tags};

use super::{Broken, Checkers, Life, rule};
use crate::scenario::HostId;

/// The three Lamport clocks of a node: for members, user events and queries.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Clocks {
    now: [LamportTime; 3],
    /// The highest times of a received user event and a received query.
    pub(super) heard: [LamportTime; 2],
}

/// Minimum time for which a member that is gone is remembered.
#[derive(Clone, Copy, Debug)]
pub struct Remembered {
    /// For failed members.
    pub failed: std::time::Duration,
    /// For members that left.
    pub left: std::time::Duration,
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
        clocks(&mut self.lives[host.index()], stats)?;
        rule(
            !matches!(status, Status::Failed | Status::None),
            "a node knows itself",
            || format!("it is {status} to itself"),
        )?;
        rule(keys != Some(0), "an encrypted node has a key", || {
            "its keyring is empty".to_owned()
        })?;
        rule(
            coordinate.is_none_or(Coordinate::is_valid),
            "a coordinate is finite",
            || format!("{coordinate:?}"),
        )
    }

    /// Checks the size of a sent datagram.
    pub fn datagram(&self, bytes: usize, most: usize) -> Result<(), Broken> {
        rule(
            bytes <= most,
            "no datagram is larger than a packet may be",
            || format!("{bytes} bytes of at most {most}"),
        )
    }

    /// Checks that a member is not forgotten too early. Must not be called for pruned members.
    pub fn reaped(
        &self,
        host: HostId,
        at: Time,
        name: &Name,
        remembered: Remembered,
    ) -> Result<(), Broken> {
        let Some((seen, since)) = self.lives[host.index()].seen(name, 0) else {
            return Ok(());
        };
        let long = match seen.info.status {
            Status::Failed => remembered.failed,
            Status::Left => remembered.left,
            Status::Alive | Status::Leaving | Status::None => return Ok(()),
        };
        let (status, since) = (seen.info.status, at.since(since));
        rule(
            since >= long,
            "a member that is gone is remembered long enough",
            || format!("{name}, {status} for {since:?}, is forgotten before {long:?}"),
        )
    }

    /// Checks that acknowledged tags are on the disk. `kept` holds the tags on the disk.
    pub fn tags_set(&self, reply: &Reply, own: &Tags, kept: Option<&Tags>) -> Result<(), Broken> {
        let is_kept = *reply != Reply::TagsSet || kept.is_none_or(|kept| kept == own);
        rule(is_kept, "acknowledged tags are on the disk", || {
            format!("{kept:?} on the disk, {own:?} announced")
        })
    }
}

fn clocks(life: &mut Life, stats: &Stats) -> Result<(), Broken> {
    let now = [stats.member_time, stats.event_time, stats.query_time];
    let before = std::mem::replace(&mut life.clocks.now, now);
    for (clock, what) in ["member", "event", "query"].iter().enumerate() {
        let (before, now) = (before[clock], now[clock]);
        rule(now >= before, "a Lamport clock never goes back", || {
            format!("the {what} clock from {before} to {now}")
        })?;
    }
    let [event, query] = life.clocks.heard;
    for (what, heard, now) in [("event", event, now[1]), ("query", query, now[2])] {
        rule(
            heard < now || heard == LamportTime(0),
            "what was heard is in the past",
            || format!("{what} of time {heard}, the clock shows {now}"),
        )?;
    }
    Ok(())
}
