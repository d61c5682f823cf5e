//! The server side of one connection: decodes requests, and queues replies and records (rpc.md 3 to
//! 6).

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use super::codec::{self, CommandName, Header};
use super::{
    Body, GapReason, QUERY_RECORD_BYTES_MAX, QueryRecord, RECORD_BYTES_MAX, RECORDS_MAX,
    REPLY_BYTES_MAX, REQUEST_BYTES_MAX, Reply, Request, RunRecord, SUBSCRIPTIONS_MAX, StreamEvent,
    StreamFilter, USER_RECORD_BYTES_MAX, VERSION, texts,
};
use villein_core::log::Level;
use villein_core::msgpack::{ReadError, Reader, Scan};

/// One client connection. The driver passes in received bytes and performs each [`SessionAction`]
/// in order. It takes a [`Session::next_output`], which is one whole reply or record, whenever its
/// socket accepts more.
#[derive(Clone, Debug, Default)]
pub struct Session {
    /// The required token; empty if none is required.
    auth_key: Vec<u8>,
    input: Vec<u8>,
    /// Number of processed bytes at the front of `input`. They are removed once they are at least
    /// half of it, because moving the rest for each small request would be slow.
    consumed: usize,
    /// Scan position in the next header or body of `input`.
    scan: Scan,
    input_ended: bool,
    /// The last header. A missing field of the next one keeps its value.
    header: Header,
    /// The command whose header has been read and whose body has not.
    begun: Option<CommandName>,
    handshaken: bool,
    authenticated: bool,
    /// The number of the request in progress. Later ones wait.
    outstanding: Option<u64>,
    /// Set from the reply that refuses the client until the connection is closed.
    refusal: Option<Refusal>,
    closed: bool,
    outputs: VecDeque<OutputItem>,
    /// Total length of the queued replies, in bytes.
    reply_bytes: usize,
    /// Total length of the queued stream and monitor records, in bytes.
    record_bytes: usize,
    /// Total length of the queued query records, in bytes.
    query_record_bytes: usize,
    streams: BTreeMap<u64, Stream>,
    monitor: Option<Monitor>,
    /// Number of subscriptions so far. It is the id of the latest one.
    subscriptions: u64,
    /// Number of queued records whose subscription has ended.
    ended_records: usize,
    query_ids: u64,
}

#[derive(Clone, Debug)]
struct OutputItem {
    bytes: Vec<u8>,
    source: Source,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Reply,
    Query,
    /// The last record of a query, or a record of a run. It is never dropped.
    Kept,
    /// The record of a gap. It is never dropped, and follows at most each other record.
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

#[derive(Clone, Debug)]
struct Stream {
    /// A unique id, because `seq` may be reused after a stop.
    id: u64,
    filter: StreamFilter,
    queued: usize,
    /// How many of the queued records are user events, which have a limit of their own.
    queued_users: usize,
    /// The records that were dropped since the client was last told.
    gap: u64,
}

impl Stream {
    /// Returns the record that tells the client of the current gap, if it has asked for that.
    fn take_gap(&mut self, seq: u64) -> Option<OutputItem> {
        let (count, reason) = (std::mem::take(&mut self.gap), GapReason::SlowClient);
        (count > 0 && self.filter.has_gaps()).then(|| OutputItem {
            bytes: codec::write_event(seq, &StreamEvent::Missed { count, reason }, 0),
            source: Source::Gap,
        })
    }
}

#[derive(Clone, Debug)]
struct Monitor {
    id: u64,
    seq: u64,
    level: Level,
    queued: usize,
}

/// Numbers of queued records that were dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dropped {
    /// Records of streams.
    pub events: usize,
    /// Records of the monitor.
    pub lines: usize,
    /// Acks and responses of queries.
    pub words: usize,
}

/// An action that the driver must perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionAction {
    /// Perform a request and pass its result to [`Session::reply`]. No other request is read until
    /// then.
    Request(Request),
    /// A monitor has started. Pass the recent log lines to [`Session::log_line`].
    MonitorStarted,
    /// A client sent a command without authentication. The driver should log this.
    Unauthenticated,
    /// Send what is queued, then close.
    Close(CloseReason),
}

/// Why a connection is closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The client has closed its side, and all its requests are answered.
    EndOfInput,
    /// The client was refused. The reply contains the reason.
    Refused(Refusal),
    /// The header cannot be read.
    BadHeader(ReadError),
    /// The body cannot be read.
    BadBody(ReadError),
}

/// Why a client was refused. `Display` returns upstream's log text, which differs from the text of
/// the reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The first command was not a handshake.
    NoHandshake,
    /// The command is unknown.
    UnknownCommand(Vec<u8>),
}

/// Maximum number of characters of an unknown command that are shown.
const UNKNOWN_CHARS_MAX: usize = 64;

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoHandshake => f.write_str(texts::HANDSHAKE_REQUIRED),
            Self::UnknownCommand(name) => {
                let name = String::from_utf8_lossy(name);
                let is_cut = name.chars().nth(UNKNOWN_CHARS_MAX).is_some();
                let dots = if is_cut { "..." } else { "" };
                write!(
                    f,
                    "command '{name:.UNKNOWN_CHARS_MAX$}{dots}' not recognized"
                )
            }
        }
    }
}

impl Session {
    /// Creates the session of a new connection. With an empty `auth_key` no token is required.
    pub fn new(auth_key: impl Into<Vec<u8>>) -> Self {
        Self {
            auth_key: auth_key.into(),
            ..Self::default()
        }
    }

    /// Adds received bytes. If [`Session::wants_input`] is ignored, a request may be refused as too
    /// long.
    pub fn receive(&mut self, bytes: &[u8]) {
        if !self.is_closing() {
            self.input.extend_from_slice(bytes);
        }
    }

    /// Returns `true` if more bytes are accepted now. The limit is [`REQUEST_BYTES_MAX`] bytes that
    /// wait to be processed.
    pub fn wants_input(&self) -> bool {
        !self.is_closing() && !self.input_ended && self.unread().len() < REQUEST_BYTES_MAX
    }

    /// Marks the end of the client's input. Requests that it has sent are still answered.
    pub const fn end_of_input(&mut self) {
        self.input_ended = true;
    }

    /// Returns the next action, or `None` if more bytes or a reply must arrive first.
    ///
    /// Also returns `None` while too many replies, or records of ended subscriptions, are queued.
    /// As in upstream, a client that does not read is not served.
    pub fn next_action(&mut self) -> Option<SessionAction> {
        loop {
            if self.outstanding.is_some() || self.closed {
                return None;
            }
            if let Some(refusal) = self.refusal.take() {
                return Some(self.close(CloseReason::Refused(refusal)));
            }
            if self.reply_bytes >= REPLY_BYTES_MAX || self.ended_records >= RECORDS_MAX {
                return None;
            }
            match self.read_request() {
                Ok(Some(action)) => return Some(action),
                Ok(None) => (),
                Err(Stop::Incomplete) if self.input_ended => {
                    return Some(self.close(CloseReason::EndOfInput));
                }
                Err(Stop::Incomplete) if self.unread().len() >= REQUEST_BYTES_MAX => {
                    let too_long = ReadError::Invalid("the request is too long");
                    let reason = if self.begun.is_some() {
                        CloseReason::BadBody
                    } else {
                        CloseReason::BadHeader
                    };
                    return Some(self.close(reason(too_long)));
                }
                Err(Stop::Incomplete) => return None,
                Err(Stop::Close(reason)) => return Some(self.close(reason)),
            }
        }
    }

    const fn is_closing(&self) -> bool {
        self.closed || self.refusal.is_some()
    }

    fn close(&mut self, reason: CloseReason) -> SessionAction {
        self.closed = true;
        self.streams.clear();
        self.monitor = None;
        SessionAction::Close(reason)
    }

    /// Reads one request, and performs it if it concerns only the session. Returns `None` if
    /// nothing is left to do for it.
    fn read_request(&mut self) -> Result<Option<SessionAction>, Stop> {
        let name = match self.begun {
            Some(name) => name,
            None => {
                self.read_header()?;
                match self.admit() {
                    Admission::Command(name) => name,
                    Admission::Refused => return Ok(None),
                    Admission::Unauthenticated => return Ok(Some(SessionAction::Unauthenticated)),
                }
            }
        };
        self.begun = Some(name);
        let end = if name.has_body() {
            self.object_end(CloseReason::BadBody)?
        } else {
            0
        };
        let request = name
            .read_body(&mut Reader::new(self.unread(), codec::LIMITS))
            .map_err(|error| Stop::of(error, CloseReason::BadBody))?;
        self.begun = None;
        self.consume(end);
        Ok(self.begin(request))
    }

    fn read_header(&mut self) -> Result<(), Stop> {
        let end = self.object_end(CloseReason::BadHeader)?;
        self.header
            .update(&mut Reader::new(
                unread(&self.input, self.consumed),
                codec::LIMITS,
            ))
            .map_err(|error| Stop::of(error, CloseReason::BadHeader))?;
        self.consume(end);
        Ok(())
    }

    /// Returns the length of the header or body at the front of the input. Each byte is scanned
    /// only once, however small the pieces in which it arrives.
    fn object_end(&mut self, reason: fn(ReadError) -> CloseReason) -> Result<usize, Stop> {
        self.scan
            .end(unread(&self.input, self.consumed), codec::LIMITS)
            .map_err(|error| Stop::of(error, reason))
    }

    fn consume(&mut self, bytes: usize) {
        self.consumed = self.consumed.saturating_add(bytes).min(self.input.len());
        if self.consumed >= self.unread().len() {
            // Requests may contain keys and tokens, so the processed bytes are overwritten.
            let left = self.unread().len();
            self.input.copy_within(self.consumed.., 0);
            self.input.get_mut(left..).unwrap_or_default().fill(0);
            self.input.truncate(left);
            self.consumed = 0;
        }
        self.scan = Scan::default();
    }

    fn unread(&self) -> &[u8] {
        unread(&self.input, self.consumed)
    }

    /// Checks whether the command in the header may be performed. The body of a refused command is
    /// read as the next header, because it may never arrive (rpc.md 4).
    fn admit(&mut self) -> Admission {
        let name = CommandName::parse(&self.header.command);
        let early = matches!(name, Some(CommandName::Handshake | CommandName::Auth));
        if name != Some(CommandName::Handshake) && !self.handshaken {
            return self.refuse_and_close(texts::HANDSHAKE_REQUIRED, Refusal::NoHandshake);
        }
        if !early && !self.authenticated && !self.auth_key.is_empty() {
            self.answer(texts::AUTH_REQUIRED);
            return Admission::Unauthenticated;
        }
        match name {
            Some(name) => Admission::Command(name),
            None => {
                let refusal = Refusal::UnknownCommand(self.header.command.clone());
                self.refuse_and_close(texts::UNSUPPORTED_COMMAND, refusal)
            }
        }
    }

    fn refuse_and_close(&mut self, text: &str, refusal: Refusal) -> Admission {
        self.answer(text);
        self.refusal = Some(refusal);
        Admission::Refused
    }

    /// Performs a request that concerns only the session, or returns it to the driver.
    fn begin(&mut self, request: Request) -> Option<SessionAction> {
        let seq = self.header.seq;
        let error = match request {
            Request::Handshake { version } if version != VERSION => texts::UNSUPPORTED_VERSION,
            Request::Handshake { .. } if self.handshaken => texts::DUPLICATE_HANDSHAKE,
            Request::Handshake { .. } => {
                self.handshaken = true;
                ""
            }
            Request::Auth { key } if constant_time_eq(&key, &self.auth_key) => {
                self.authenticated = true;
                ""
            }
            Request::Auth { .. } => texts::INVALID_TOKEN,
            Request::Stream { kind } => self.begin_stream(seq, &kind),
            Request::Monitor { level } => return self.begin_monitor(seq, &level),
            Request::Stop { seq: stopped } => {
                self.stop(stopped);
                ""
            }
            request @ (Request::Event { .. }
            | Request::ForceLeave { .. }
            | Request::Join { .. }
            | Request::Members
            | Request::MembersFiltered { .. }
            | Request::Tags { .. }
            | Request::Leave
            | Request::Query(_)
            | Request::Respond { .. }
            | Request::Key { .. }
            | Request::Stats
            | Request::Why { .. }
            | Request::Ping { .. }
            | Request::Run(_)
            | Request::StopRun { .. }
            | Request::GetCoordinate { .. }) => {
                self.outstanding = Some(seq);
                return Some(SessionAction::Request(request));
            }
        };
        self.answer(error);
        None
    }

    /// Ends the stream and the monitor with this number. Their queued records are still sent, as in
    /// upstream.
    fn stop(&mut self, seq: u64) {
        let stream = self.streams.remove(&seq).map_or(0, |stream| stream.queued);
        let monitor = self
            .monitor
            .take_if(|monitor| monitor.seq == seq)
            .map_or(0, |monitor| monitor.queued);
        self.ended_records = self
            .ended_records
            .saturating_add(stream)
            .saturating_add(monitor);
    }

    fn subscription_id(&mut self) -> u64 {
        self.subscriptions = self.subscriptions.saturating_add(1);
        self.subscriptions
    }

    fn begin_stream(&mut self, seq: u64, kind: &[u8]) -> &'static str {
        let Some(filter) = StreamFilter::parse(kind) else {
            return texts::INVALID_FILTER;
        };
        if self.streams.contains_key(&seq) {
            return texts::STREAM_EXISTS;
        }
        if self.streams.len() >= SUBSCRIPTIONS_MAX {
            return texts::TOO_MANY_STREAMS;
        }
        let id = self.subscription_id();
        self.streams.insert(
            seq,
            Stream {
                id,
                filter,
                queued: 0,
                queued_users: 0,
                gap: 0,
            },
        );
        ""
    }

    fn begin_monitor(&mut self, seq: u64, level: &[u8]) -> Option<SessionAction> {
        let shown = String::from_utf8_lossy(level).to_uppercase();
        let Some(level) = Level::from_name(&shown) else {
            self.answer(&std::format!("Unknown log level: {shown}"));
            return None;
        };
        if self.monitor.is_some() {
            self.answer(texts::MONITOR_EXISTS);
            return None;
        }
        self.answer("");
        self.monitor = Some(Monitor {
            id: self.subscription_id(),
            seq,
            level,
            queued: 0,
        });
        Some(SessionAction::MonitorStarted)
    }

    /// Queues the reply to the request in progress.
    pub fn reply(&mut self, reply: &Reply) {
        if let Some(seq) = self.outstanding.take() {
            self.queue_reply(seq, &reply.error, &reply.body);
        }
    }

    /// Returns the number of the request in progress. The records of a query carry it.
    pub const fn outstanding(&self) -> Option<u64> {
        self.outstanding
    }

    /// Queues a reply without a body to the last header. An empty `error` means success.
    fn answer(&mut self, error: &str) {
        self.queue_reply(self.header.seq, error.as_bytes(), &Body::None);
    }

    fn queue_reply(&mut self, seq: u64, error: &[u8], body: &Body) {
        let bytes = codec::write_reply(seq, error, body);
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

    /// Tells a client that has read everything of the gaps at the end of its streams.
    fn tell_last_gaps(&mut self) {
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
    /// they count up from 1. A published query gets the ids from the number before plus 1 to the
    /// number after.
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
            QueryRecord::Done => Source::Kept,
            _ if waiting > QUERY_RECORD_BYTES_MAX => return true,
            QueryRecord::Ack { .. } | QueryRecord::Response { .. } => Source::Query,
        };
        self.query_record_bytes = waiting;
        self.outputs.push_back(OutputItem { bytes, source });
        false
    }

    /// Queues a record of the run with this number. None is dropped, so the driver must pause a run
    /// whose client is slow.
    pub fn run_record(&mut self, seq: u64, record: &RunRecord) {
        let (bytes, source) = (record.encode(seq), Source::Kept);
        self.query_record_bytes = self.query_record_bytes.saturating_add(bytes.len());
        self.outputs.push_back(OutputItem { bytes, source });
    }

    /// Returns `true` if the client has completed the handshake, and has authenticated if a token
    /// is required.
    pub const fn is_admitted(&self) -> bool {
        self.handshaken && (self.authenticated || self.auth_key.is_empty())
    }

    /// Returns `true` if a stream or the monitor is open.
    pub fn is_subscribed(&self) -> bool {
        !self.streams.is_empty() || self.monitor.is_some()
    }

    /// Returns `true` if a stream can carry queries.
    pub fn streams_queries(&self) -> bool {
        self.streams.values().any(|it| it.filter.has_queries())
    }

    /// Removes and returns the next reply or record, for one write to the socket.
    pub fn next_output(&mut self) -> Option<Vec<u8>> {
        let item = self.outputs.pop_front()?;
        self.forget_output(&item);
        self.tell_last_gaps();
        Some(item.bytes)
    }

    /// Returns the memory that queued replies and records use, in bytes.
    pub fn owed_bytes(&self) -> usize {
        let items = self.outputs.len().saturating_mul(size_of::<OutputItem>());
        let records = self.record_bytes.saturating_add(self.query_record_bytes);
        self.reply_bytes
            .saturating_add(records)
            .saturating_add(items)
    }

    /// Drops queued records, newest first, until `bytes` bytes are free or none is left. Replies,
    /// the last records of queries, and the records of runs are kept.
    pub fn drop_records(&mut self, bytes: usize) -> Dropped {
        let wanted = self.owed_bytes().saturating_sub(bytes);
        let mut dropped = Dropped::default();
        let mut kept = Vec::new();
        while self.owed_bytes().saturating_add(kept_bytes(&kept)) > wanted
            && let Some(item) = self.outputs.pop_back()
        {
            let count = match item.source {
                Source::Reply | Source::Kept | Source::Gap => {
                    kept.push(item);
                    continue;
                }
                Source::Query => &mut dropped.words,
                Source::Stream { seq, id, .. } => {
                    if let Some(stream) = self.streams.get_mut(&seq).filter(|it| it.id == id) {
                        stream.gap = stream.gap.saturating_add(1);
                    }
                    &mut dropped.events
                }
                Source::Monitor { .. } => &mut dropped.lines,
            };
            *count = count.saturating_add(1);
            self.forget_output(&item);
        }
        self.outputs.extend(kept.into_iter().rev());
        self.tell_last_gaps();
        dropped
    }

    /// Subtracts a removed output from the counters.
    fn forget_output(&mut self, item: &OutputItem) {
        let bytes = match item.source {
            Source::Gap => return,
            Source::Reply => &mut self.reply_bytes,
            Source::Query | Source::Kept => &mut self.query_record_bytes,
            Source::Stream { .. } | Source::Monitor { .. } => &mut self.record_bytes,
        };
        *bytes = bytes.saturating_sub(item.bytes.len());
        let queued = match item.source {
            Source::Reply | Source::Query | Source::Kept | Source::Gap => return,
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

/// Returns the memory of kept items without their data, which is still counted.
const fn kept_bytes(kept: &[OutputItem]) -> usize {
    size_of_val(kept)
}

/// A free function, so that other fields of the session can be modified while the result is
/// borrowed.
fn unread(input: &[u8], consumed: usize) -> &[u8] {
    input.get(consumed..).unwrap_or_default()
}

enum Admission {
    Command(CommandName),
    Refused,
    Unauthenticated,
}

enum Stop {
    Incomplete,
    Close(CloseReason),
}

impl Stop {
    fn of(error: ReadError, reason: fn(ReadError) -> CloseReason) -> Self {
        match error {
            ReadError::Incomplete => Self::Incomplete,
            ReadError::Invalid(_) => Self::Close(reason(error)),
        }
    }
}

fn constant_time_eq(one: &[u8], other: &[u8]) -> bool {
    subtle::ConstantTimeEq::ct_eq(one, other).into()
}
