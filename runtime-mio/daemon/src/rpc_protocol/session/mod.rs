//! The server's side of one connection, without its socket (rpc.md 3 to 6).
//!
//! This file reads requests. `output.rs` queues the replies, and the *records* that follow the
//! reply to a subscription, a query or a run. A request's *number* is the `Seq` in its header,
//! which its reply and its records repeat. A client must first send a handshake, and then its token
//! if the agent has one. The session itself handles these, and the start and the end of
//! *subscriptions*, which are streams (of events) and the monitor (of log lines). It returns every
//! other request as a [`SessionAction`] to its caller, which in the agent is `rpc/clients/`.
//!
//! Invariants:
//! - At most one request is *outstanding*. The next one is read after its reply, so replies keep the
//!   order of their requests.
//! - Processed input is overwritten when it is removed from the buffer, because it may contain a
//!   key or a token.
//! - After [`SessionAction::Close`], nothing more is read, and no subscription is left.

mod output;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

pub use self::output::Dropped;
use self::output::OutputItem;
use super::codec::{self, Header};
use super::commands::CommandName;
use super::{
    RECORDS_MAX, REPLY_BYTES_MAX, REQUEST_BYTES_MAX, Reply, Request, SUBSCRIPTIONS_MAX,
    StreamFilter, VERSION, texts,
};
use villein_core::Level;
use villein_core::internal::msgpack::{Encode, ReadError, Reader, Scan};

/// One client connection. The caller passes in received bytes and performs each [`SessionAction`]
/// in order. Whenever the socket accepts more data, it calls [`Session::next_output`] for the next
/// whole reply or record.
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
    /// The last header. If the next header omits `Command` or `Seq`, that field keeps its value
    /// from this one, as in Serf (rpc.md 3).
    header: Header,
    /// The command whose header has been read and whose body has not.
    awaited_body: Option<CommandName>,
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
    /// Total length of the queued records of queries and runs, in bytes.
    query_record_bytes: usize,
    streams: BTreeMap<u64, Stream>,
    monitor: Option<Monitor>,
    /// Number of subscriptions so far. It is the id of the latest one.
    subscriptions: u64,
    /// Number of queued records whose subscription has ended.
    ended_records: usize,
    /// Number of query records that the streams have queued. It is the id of the latest one.
    query_ids: u64,
}

#[derive(Clone, Debug)]
struct Stream {
    /// A unique id, because `seq` may be reused after a stop.
    id: u64,
    filter: StreamFilter,
    /// Number of its records in the queue.
    queued: usize,
    /// How many of those are user events. They are limited only by size (`USER_RECORD_BYTES_MAX`),
    /// and do not count towards `RECORDS_MAX`.
    queued_users: usize,
    /// Number of records that were dropped since the client was last told.
    gap: u64,
}

#[derive(Clone, Debug)]
struct Monitor {
    id: u64,
    seq: u64,
    level: Level,
    /// Number of its records in the queue.
    queued: usize,
}

/// An action that the caller must perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionAction {
    /// Perform a request and pass its result to [`Session::reply`]. No other request is read until
    /// then.
    Request(Request),
    /// A monitor has started. Pass the recent log lines to [`Session::log_line`].
    MonitorStarted,
    /// A client sent a command without authentication. The caller should log this.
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
                    let reason = if self.awaited_body.is_some() {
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
        let name = match self.awaited_body {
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
        self.awaited_body = Some(name);
        let end = if name.has_body() {
            self.object_end(CloseReason::BadBody)?
        } else {
            0
        };
        let request = name
            .read_body(&mut Reader::new(self.unread(), codec::LIMITS))
            .map_err(|error| Stop::of(error, CloseReason::BadBody))?;
        self.awaited_body = None;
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

    /// Checks whether the command in the header may be performed.
    ///
    /// The session does not wait for the body of a refused command, because it may never arrive. If
    /// the connection stays open and a body does arrive, it is parsed as the next header
    /// (rpc.md 4).
    fn admit(&mut self) -> Admission {
        let name = CommandName::parse(&self.header.command);
        let is_greeting = matches!(name, Some(CommandName::Handshake | CommandName::Auth));
        if name != Some(CommandName::Handshake) && !self.handshaken {
            return self.refuse_and_close(texts::HANDSHAKE_REQUIRED, Refusal::NoHandshake);
        }
        if !is_greeting && !self.authenticated && !self.auth_key.is_empty() {
            self.answer(Err(texts::AUTH_REQUIRED));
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
        self.answer(Err(text));
        self.refusal = Some(refusal);
        Admission::Refused
    }

    /// Performs a request that concerns only the session, or returns it to the caller.
    fn begin(&mut self, request: Request) -> Option<SessionAction> {
        let seq = self.header.seq;
        let result = match request {
            Request::Handshake { version } => self.handshake(version),
            Request::Auth { key } => self.authenticate(&key),
            Request::Stream { kind } => self.begin_stream(seq, &kind),
            Request::Monitor { level } => return self.begin_monitor(seq, &level),
            Request::Stop { seq: stopped } => {
                self.stop(stopped);
                Ok(())
            }
            request => {
                self.outstanding = Some(seq);
                return Some(SessionAction::Request(request));
            }
        };
        self.answer(result);
        None
    }

    const fn handshake(&mut self, version: i32) -> Result<(), &'static str> {
        if version != VERSION {
            return Err(texts::UNSUPPORTED_VERSION);
        }
        if self.handshaken {
            return Err(texts::DUPLICATE_HANDSHAKE);
        }
        self.handshaken = true;
        Ok(())
    }

    fn authenticate(&mut self, key: &[u8]) -> Result<(), &'static str> {
        if !constant_time_eq(key, &self.auth_key) {
            return Err(texts::INVALID_TOKEN);
        }
        self.authenticated = true;
        Ok(())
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

    fn begin_stream(&mut self, seq: u64, kind: &[u8]) -> Result<(), &'static str> {
        let Some(filter) = StreamFilter::parse(kind) else {
            return Err(texts::INVALID_FILTER);
        };
        if self.streams.contains_key(&seq) {
            return Err(texts::STREAM_EXISTS);
        }
        if self.streams.len() >= SUBSCRIPTIONS_MAX {
            return Err(texts::TOO_MANY_STREAMS);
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
        Ok(())
    }

    fn begin_monitor(&mut self, seq: u64, level: &[u8]) -> Option<SessionAction> {
        let shown = String::from_utf8_lossy(level).to_uppercase();
        let Some(level) = Level::from_name(&shown) else {
            self.answer(Err(&std::format!("Unknown log level: {shown}")));
            return None;
        };
        if self.monitor.is_some() {
            self.answer(Err(texts::MONITOR_EXISTS));
            return None;
        }
        self.answer(Ok(()));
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

    /// Same as [`Self::reply`] with a body of members, for a list that writes itself.
    pub fn reply_with_members(&mut self, members: &impl Encode) {
        if let Some(seq) = self.outstanding.take() {
            self.queue_encoded_reply(codec::write_members(seq, members));
        }
    }

    /// Returns the number of the request in progress. The records of a query carry it.
    pub const fn outstanding(&self) -> Option<u64> {
        self.outstanding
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

    /// Returns `true` if the filter of a stream matches the event.
    pub fn streams(&self, event: &super::StreamEvent) -> bool {
        self.streams.values().any(|it| it.filter.matches(event))
    }
}

/// Returns the unprocessed input. It is a free function, so that other fields of the session can be
/// modified while the result is borrowed.
fn unread(input: &[u8], consumed: usize) -> &[u8] {
    input.get(consumed..).unwrap_or_default()
}

/// Whether the command in a header may be performed. If not, the error reply has already been
/// queued.
enum Admission {
    Command(CommandName),
    /// The connection will be closed.
    Refused,
    /// The client may still send its token.
    Unauthenticated,
}

/// Why no request can be read now.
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
