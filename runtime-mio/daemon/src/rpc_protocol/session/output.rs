//! The queue of a session's replies and records.
//!
//! All output waits in one queue, in order. A client may read more slowly than the agent produces
//! it, so each [`Source`] has a limit:
//!
//! | Output | At its limit |
//! |---|---|
//! | Replies | No further request is read |
//! | Events of a stream | New ones are dropped. With the filter `missed`, a *gap* record counts them |
//! | Lines of the monitor | New ones are dropped |
//! | Acks and responses of a query | New ones are dropped. The end of the query never is |
//! | Records of a run | No limit: `rpc/clients/pacing.rs` pauses the run instead |
//!
//! Invariant: the session's counters of bytes and records describe exactly what is in the queue.
//! [`Session::uncount`] keeps that true for each item that leaves it.

use villein_core::Level;

use super::{Session, Stream};
use crate::rpc_protocol::{
    Body, GapReason, QUERY_RECORD_BYTES_MAX, QueryRecord, RECORD_BYTES_MAX, RECORDS_MAX, RunRecord,
    StreamEvent, USER_RECORD_BYTES_MAX, codec,
};

/// An encoded reply or record.
#[derive(Clone, Debug)]
pub(super) struct OutputItem {
    bytes: Vec<u8>,
    source: Source,
}

/// What an item belongs to. This decides which counters include it, and whether it may be dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Reply,
    /// An ack or a response.
    Query,
    /// The last record of a query. It is never dropped.
    QueryEnd,
    /// A record of a run. It is never dropped.
    Run,
    /// A record that tells the client how many events were dropped. It is never dropped itself, and
    /// its bytes are not counted.
    Gap,
    /// A record of a stream. The stream may have ended, and another one may use its `seq`.
    Stream {
        seq: u64,
        id: u64,
        is_user: bool,
    },
    Monitor {
        id: u64,
    },
}

impl Stream {
    /// Returns the record that tells the client of the current gap, if it has asked for that.
    fn take_gap(&mut self, seq: u64) -> Option<OutputItem> {
        let count = std::mem::take(&mut self.gap);
        if count == 0 || !self.filter.has_gaps() {
            return None;
        }
        let gap = StreamEvent::Missed {
            count,
            reason: GapReason::SlowClient,
        };
        Some(OutputItem {
            bytes: codec::write_event(seq, &gap, 0),
            source: Source::Gap,
        })
    }
}

/// Numbers of queued records that were dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dropped {
    /// Records of streams.
    pub events: usize,
    /// Records of the monitor.
    pub lines: usize,
    /// Acks and responses of queries.
    pub query_records: usize,
}

impl Session {
    /// Queues a reply without a body to the last header.
    pub(super) fn answer(&mut self, result: Result<(), &str>) {
        // On the wire, an empty error means success.
        let error = result.err().unwrap_or_default();
        self.queue_reply(self.header.seq, error.as_bytes(), &Body::None);
    }

    pub(super) fn queue_reply(&mut self, seq: u64, error: &[u8], body: &Body) {
        self.queue_encoded_reply(codec::write_reply(seq, error, body));
    }

    pub(super) fn queue_encoded_reply(&mut self, bytes: Vec<u8>) {
        self.reply_bytes = self.reply_bytes.saturating_add(bytes.len());
        self.outputs.push_back(OutputItem {
            bytes,
            source: Source::Reply,
        });
    }

    /// Queues a record for each stream whose filter matches `event`. Returns for how many streams
    /// it was dropped, because the client is slow.
    pub fn publish(&mut self, event: &StreamEvent) -> usize {
        let mut dropped: usize = 0;
        for (&seq, stream) in self
            .streams
            .iter_mut()
            .filter(|(_, stream)| stream.filter.matches(event))
        {
            let is_user = matches!(event, StreamEvent::User { .. });
            let is_full = if is_user {
                self.record_bytes >= USER_RECORD_BYTES_MAX
            } else {
                stream.queued.saturating_sub(stream.queued_users) >= RECORDS_MAX
                    || self.record_bytes >= RECORD_BYTES_MAX
            };
            if is_full {
                dropped = dropped.saturating_add(1);
                stream.gap = stream.gap.saturating_add(1);
                continue;
            }
            self.outputs.extend(stream.take_gap(seq));
            stream.queued = stream.queued.saturating_add(1);
            stream.queued_users = stream.queued_users.saturating_add(is_user.into());
            if matches!(event, StreamEvent::Query { .. }) {
                self.query_ids = self.query_ids.saturating_add(1);
            }
            let bytes = codec::write_event(seq, event, self.query_ids);
            self.record_bytes = self.record_bytes.saturating_add(bytes.len());
            self.outputs.push_back(OutputItem {
                bytes,
                source: Source::Stream {
                    seq,
                    id: stream.id,
                    is_user,
                },
            });
        }
        dropped
    }

    /// Once the queue is empty, queues the gap records that are still due. Otherwise the client
    /// would learn of dropped events only with the next event.
    fn queue_last_gaps(&mut self) {
        if self.outputs.is_empty() {
            let streams = self.streams.iter_mut();
            self.outputs
                .extend(streams.filter_map(|(&seq, stream)| stream.take_gap(seq)));
        }
    }

    /// Returns `true` if a stream has many records queued.
    pub fn is_stream_behind(&self) -> bool {
        self.streams.values().any(|it| it.queued >= RECORDS_MAX / 2)
    }

    /// Returns the number of query ids used so far. All streams of the connection share them, and
    /// they count up from 1. A query gets one id for each stream that queues it: if `publish`
    /// raises this number from 4 to 6, the query has the ids 5 and 6.
    pub const fn query_ids(&self) -> u64 {
        self.query_ids
    }

    /// Queues a log line if the monitor includes its level. A line without a level always passes.
    /// Returns `true` if the line was dropped, because the client is slow.
    pub fn log_line(&mut self, level: Option<Level>, line: &[u8]) -> bool {
        let Some(monitor) = &mut self.monitor else {
            return false;
        };
        if level.is_some_and(|level| level < monitor.level) {
            return false;
        }
        if monitor.queued >= RECORDS_MAX || self.record_bytes >= RECORD_BYTES_MAX {
            return true;
        }
        monitor.queued = monitor.queued.saturating_add(1);
        let bytes = codec::write_log(monitor.seq, line);
        self.record_bytes = self.record_bytes.saturating_add(bytes.len());
        self.outputs.push_back(OutputItem {
            bytes,
            source: Source::Monitor { id: monitor.id },
        });
        false
    }

    /// Queues a record of the query with this number. Returns `true` if it was dropped, because the
    /// client is slow. The last record of a query is never dropped.
    pub fn query_record(&mut self, seq: u64, record: &QueryRecord) -> bool {
        let bytes = codec::write_query_record(seq, record);
        let waiting = self.query_record_bytes.saturating_add(bytes.len());
        let source = match record {
            QueryRecord::Done => Source::QueryEnd,
            _ if waiting > QUERY_RECORD_BYTES_MAX => return true,
            QueryRecord::Ack { .. } | QueryRecord::Response { .. } => Source::Query,
        };
        self.query_record_bytes = waiting;
        self.outputs.push_back(OutputItem { bytes, source });
        false
    }

    /// Queues a record of the run with this number. None is dropped, so the caller must pause a run
    /// whose client is slow.
    pub fn run_record(&mut self, seq: u64, record: &RunRecord) {
        let bytes = record.encode(seq);
        let source = Source::Run;
        self.query_record_bytes = self.query_record_bytes.saturating_add(bytes.len());
        self.outputs.push_back(OutputItem { bytes, source });
    }

    /// Removes and returns the next reply or record, for one write to the socket.
    pub fn next_output(&mut self) -> Option<Vec<u8>> {
        let item = self.outputs.pop_front()?;
        self.uncount(&item);
        self.queue_last_gaps();
        Some(item.bytes)
    }

    /// Returns the memory that queued replies and records use, in bytes.
    pub fn queued_bytes(&self) -> usize {
        let items = self.outputs.len().saturating_mul(size_of::<OutputItem>());
        let records = self.record_bytes.saturating_add(self.query_record_bytes);
        self.reply_bytes
            .saturating_add(records)
            .saturating_add(items)
    }

    /// Drops queued records, newest first, until `bytes` bytes are free or none is left. Replies,
    /// the last records of queries, and the records of runs are kept.
    pub fn drop_records(&mut self, bytes: usize) -> Dropped {
        let wanted = self.queued_bytes().saturating_sub(bytes);
        let mut dropped = Dropped::default();
        // Items that must stay are set aside. Their data is still counted, but not their own size.
        let mut kept: Vec<OutputItem> = Vec::new();
        while self
            .queued_bytes()
            .saturating_add(size_of_val(kept.as_slice()))
            > wanted
            && let Some(item) = self.outputs.pop_back()
        {
            let count = match item.source {
                Source::Reply | Source::QueryEnd | Source::Run | Source::Gap => {
                    kept.push(item);
                    continue;
                }
                Source::Query => &mut dropped.query_records,
                Source::Stream { seq, id, .. } => {
                    if let Some(stream) = self.streams.get_mut(&seq).filter(|it| it.id == id) {
                        stream.gap = stream.gap.saturating_add(1);
                    }
                    &mut dropped.events
                }
                Source::Monitor { .. } => &mut dropped.lines,
            };
            *count = count.saturating_add(1);
            self.uncount(&item);
        }
        self.outputs.extend(kept.into_iter().rev());
        self.queue_last_gaps();
        dropped
    }

    /// Subtracts a removed output from the counters.
    fn uncount(&mut self, item: &OutputItem) {
        let bytes = match item.source {
            Source::Gap => return,
            Source::Reply => &mut self.reply_bytes,
            Source::Query | Source::QueryEnd | Source::Run => &mut self.query_record_bytes,
            Source::Stream { .. } | Source::Monitor { .. } => &mut self.record_bytes,
        };
        *bytes = bytes.saturating_sub(item.bytes.len());
        // The record is also counted in its stream or monitor, or in `ended_records` if that
        // subscription has ended.
        let queued = match item.source {
            Source::Reply | Source::Query | Source::QueryEnd | Source::Run | Source::Gap => return,
            Source::Stream { seq, id, is_user } => match self.streams.get_mut(&seq) {
                Some(stream) if stream.id == id => {
                    stream.queued_users = stream.queued_users.saturating_sub(is_user.into());
                    &mut stream.queued
                }
                Some(_) | None => &mut self.ended_records,
            },
            Source::Monitor { id } => match &mut self.monitor {
                Some(monitor) if monitor.id == id => &mut monitor.queued,
                Some(_) | None => &mut self.ended_records,
            },
        };
        *queued = queued.saturating_sub(1);
    }

    /// Returns `true` if a reply or record is queued.
    pub fn has_output(&self) -> bool {
        !self.outputs.is_empty()
    }
}
