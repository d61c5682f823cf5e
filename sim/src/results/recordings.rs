//! Recordings of simulated processes, as `serf agent -record` writes them. The faults behind them are
//! known, so they test what a replay finds.

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::internal::record::{Head, Writer, build};
use villein_core::{Input, Node, Output, Stimulus, Time};

use crate::scenario::HostId;
use crate::units::TimeExt;

/// The Unix time at which the simulated world begins: 2030-01-01 00:00 UTC.
const EPOCH: Time = Time::from_millis(1_893_456_000_000);

/// The recordings of a run. Each process gets one *segment*, the content of one recording file.
/// Segments have no end marker, like that of a process that was killed.
#[derive(Default)]
pub struct Recordings {
    /// The host and the bytes, in the order in which the processes started.
    pub segments: Vec<(HostId, Vec<u8>)>,
    /// How far the wall clocks of hosts are ahead.
    pub ahead: BTreeMap<HostId, Duration>,
    open: BTreeMap<HostId, OpenSegment>,
}

/// The segment of a host's latest process.
struct OpenSegment {
    /// Its index in [`Recordings::segments`].
    index: usize,
    writer: Writer,
}

impl Recordings {
    /// Begins the segment of a process. `now` is the time of the simulated world, and `local` what
    /// the process's own clock shows then.
    pub(crate) fn begin(&mut self, host: HostId, node: &Node, now: Time, local: Time) {
        let ahead = self.ahead.get(&host).copied().unwrap_or_default();
        let wall = EPOCH + now.since_start() + ahead;
        let head = Head {
            build: build(),
            run: wall.earlier_by(local.since_start()).as_nanos(),
            number: 0,
            checkpoint: node.checkpoint(),
        };
        let mut bytes = Vec::new();
        let writer = Writer::begin(&head, &mut bytes);
        let index = self.segments.len();
        self.open.insert(host, OpenSegment { index, writer });
        self.segments.push((host, bytes));
    }

    /// Ends the segment of a host, because its node is replaced.
    pub(crate) fn interrupt(&mut self, host: HostId) {
        self.open.remove(&host);
    }

    pub(crate) fn input(&mut self, host: HostId, at: Time, stimulus: &Stimulus<'_>) {
        let Some(OpenSegment { index, writer }) = self.open.get(&host) else {
            return;
        };
        let (_, out) = &mut self.segments[*index];
        let stimulus = stimulus.clone();
        writer.input(&Input { at, stimulus }, out);
    }

    pub(crate) fn outputs(&mut self, host: HostId, outputs: &[Output]) {
        if let Some(OpenSegment { writer, .. }) = self.open.get_mut(&host) {
            writer.outputs(outputs);
        }
    }
}
