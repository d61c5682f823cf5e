//! Spreads out the connections that reach a host in the same instant.
//!
//! With a fixed delay, a crowd that joins at once would be accepted as a whole before any request is read,
//! and the core would take its streams for idle ones. A real agent reads the accepted streams before it
//! accepts more. So the handshakes of an instant are answered in batches, a microsecond apart.

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::Time;

use crate::scenario::HostId;

/// Fewer than the inbound streams that a node keeps open, to leave room for its other peers.
const BATCH: u64 = 100;

/// For each host, the time of its last handshake, and the number of handshakes at that time.
#[derive(Default)]
pub(super) struct Handshakes(BTreeMap<HostId, (Time, u64)>);

impl Handshakes {
    /// Counts a handshake, and returns how long its answer waits.
    pub(super) fn wait(&mut self, server: HostId, now: Time) -> Duration {
        let (at, count) = self.0.entry(server).or_insert((now, 0));
        if *at != now {
            (*at, *count) = (now, 0);
        }
        let earlier_batches = *count / BATCH;
        *count += 1;
        Duration::from_micros(earlier_batches)
    }
}
