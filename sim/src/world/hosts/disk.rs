//! The files of an agent, which outlive its process, and the faults of their disk.
//!
//! A write takes some milliseconds, and is an event in the schedule until then. So what a process
//! leaves behind depends on how it ends: an orderly exit completes its writes, a crash drops them,
//! and a loss of power may also leave a part of the first one.

use std::time::Duration;

use villein_core::{Config, Incarnation, Key, Persist, PersistError, PersistId, Saved, Tags, Time};

use super::{Down, Host, Hosts};
use crate::draw::Draw;
use crate::scenario::{DiskFault, HostId};
use crate::world::schedule::{ProcessEvent, Schedule};

/// A write takes this time, and up to the next constant more.
const WRITE_MIN: Duration = Duration::from_millis(1);
const WRITE_SPREAD: Duration = Duration::from_millis(9);

/// The files of one agent.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    incarnation: Option<Incarnation>,
    snapshot: Option<Vec<u8>>,
    keys: Option<Vec<Key>>,
    tags: Option<Tags>,
    /// True time at which the disk finishes its queued writes. It writes in order.
    busy_until: Time,
    /// The fault that a scenario step has set.
    fault: DiskFault,
}

impl Disk {
    /// Stores a record. It survives a crash and a loss of power, because the runtime syncs every
    /// record.
    fn store(&mut self, record: Persist) {
        match record {
            Persist::Incarnation(incarnation) => self.incarnation = Some(incarnation),
            Persist::Snapshot { lines, replace } => {
                let snapshot = self.snapshot.get_or_insert_default();
                if replace {
                    snapshot.clear();
                }
                snapshot.extend_from_slice(&lines);
            }
            Persist::Keyring(keys) => self.keys = Some(keys),
            Persist::Tags(tags) => self.tags = Some(tags),
        }
    }

    /// Simulates a loss of power during a write. Appended lines can be cut off anywhere; a file
    /// that is being replaced keeps its old content. Returns `true` if a part of the record is on
    /// the disk.
    fn tear(&mut self, record: &Persist, draw: &mut Draw) -> bool {
        let Persist::Snapshot {
            lines,
            replace: false,
        } = record
        else {
            return false;
        };
        let part = draw.index(lines.len());
        self.snapshot
            .get_or_insert_default()
            .extend_from_slice(&lines[..part]);
        part > 0
    }

    /// Returns the tags that were stored last.
    pub(crate) const fn tags(&self) -> Option<&Tags> {
        self.tags.as_ref()
    }

    /// Returns the content of the snapshot file.
    pub(crate) fn snapshot(&self) -> &[u8] {
        self.snapshot.as_deref().unwrap_or_default()
    }

    /// Returns the stored incarnation.
    pub(crate) const fn incarnation(&self) -> Option<Incarnation> {
        self.incarnation
    }

    /// Returns the saved state for the next process. Stored keys and tags replace those of
    /// `config`.
    pub(super) fn load(&self, config: &mut Config) -> Saved {
        if let Some(keys) = &self.keys {
            config.keys.clone_from(keys);
        }
        if let Some(tags) = &self.tags {
            config.tags.clone_from(tags);
        }
        Saved {
            incarnation: self.incarnation,
            snapshot: self.snapshot.as_deref().map(Box::from),
        }
    }
}

impl Host {
    /// Sets or ends a fault of the disk.
    pub(crate) const fn set_disk_fault(&mut self, fault: DiskFault) {
        self.disk.fault = fault;
    }

    pub(crate) const fn disk_fault(&self) -> DiskFault {
        self.disk.fault
    }

    /// Sets the keys with which the next process starts.
    pub(crate) fn replace_keyring(&mut self, keys: Vec<Key>) {
        self.disk.keys = Some(keys);
    }

    /// Erases the disk, which also ends its fault.
    pub(crate) fn erase_disk(&mut self) {
        self.recorded_queries.clear();
        self.disk = Disk {
            busy_until: self.disk.busy_until,
            ..Disk::default()
        };
    }
}

impl Hosts<'_> {
    /// Returns `true` if the next process would learn of a handler that starts now.
    pub(crate) fn records_handlers(&self, host: HostId) -> bool {
        self.scenario.nodes[host.index()].serf.snapshot.is_some()
            && self[host].core().is_some()
            && self[host].disk.fault != DiskFault::Full
    }

    /// Gives a host the files that belong to its name, if disks follow names. If a process with
    /// that name still runs elsewhere, they are a copy of its files.
    pub(super) fn mount(&mut self, host: HostId) {
        if !self.scenario.disk_follows_name {
            return;
        }
        let name = &self.list[host.index()].name;
        let namesake = self
            .list
            .iter()
            .find(|other| other.name == *name && other.node().is_some());
        let files = match namesake {
            Some(other) => other.disk.clone(),
            None => self.volumes.get(name).cloned().unwrap_or_default(),
        };
        let disk = &mut self.list[host.index()].disk;
        *disk = Disk {
            busy_until: disk.busy_until,
            fault: disk.fault,
            ..files
        };
    }

    /// Keeps the files of a process that ends for the next one with its name, if disks follow names.
    pub(super) fn unmount(&mut self, host: HostId) {
        if self.scenario.disk_follows_name {
            let Host { name, disk, .. } = &self.list[host.index()];
            self.volumes.insert(name.clone(), disk.clone());
        }
    }

    /// Begins to write a record to the disk.
    pub(crate) fn write(
        &mut self,
        host: HostId,
        id: PersistId,
        record: Box<Persist>,
        schedule: &mut Schedule,
    ) {
        let disk = &mut self.list[host.index()].disk;
        let mut takes = WRITE_MIN + self.timing.duration_below(WRITE_SPREAD);
        if let DiskFault::Slow(by) = disk.fault {
            takes += by.draw(&mut self.timing);
            self.faults.slow_writes += 1;
        }
        let now = schedule.now();
        disk.busy_until = disk.busy_until.max(now + takes);
        schedule.push_for(
            host,
            disk.busy_until.since(now),
            ProcessEvent::Stored(id, record),
        );
    }

    /// Finishes a write.
    pub(crate) fn store(&mut self, host: HostId, record: Persist) -> Result<(), PersistError> {
        let disk = &mut self.list[host.index()].disk;
        if disk.fault == DiskFault::Full {
            self.faults.unwritten += 1;
            return Err(PersistError("no space left on device".to_owned()));
        }
        disk.store(record);
        Ok(())
    }

    /// Completes the pending writes, as the runtime does before an orderly exit.
    pub(crate) fn finish_writes(&mut self, host: HostId, schedule: &mut Schedule) {
        for record in take_writes(host, schedule) {
            _ = self.store(host, record);
        }
    }

    /// Drops the writes that have not reached the disk. After a loss of power a part of the first
    /// one may be on the disk.
    pub(super) fn drop_writes(&mut self, host: HostId, down: Down, schedule: &mut Schedule) {
        let records = take_writes(host, schedule);
        self.faults.lost_writes += records.len() as u64;
        if down == Down::Power
            && let Some(first) = records.first()
            && self.list[host.index()].disk.tear(first, &mut self.timing)
        {
            self.faults.torn_writes += 1;
        }
    }
}

/// Removes the pending writes of a host from the schedule, and returns their records in order.
fn take_writes(host: HostId, schedule: &mut Schedule) -> Vec<Persist> {
    let mut records = Vec::new();
    for event in schedule.take(host, |event| matches!(event, ProcessEvent::Stored(..))) {
        if let ProcessEvent::Stored(_, record) = event {
            records.push(*record);
        }
    }
    records
}
