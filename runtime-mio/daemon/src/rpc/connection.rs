//! One RPC connection: moves bytes between its socket and its session.
//!
//! A client must not keep a connection that it does not use properly, so each state has a timeout:
//!
//! | State | Ends with | At most |
//! |---|---|---|
//! | Greeting | the handshake, and the token if one is required | [`CLIENT_GREETING_MAX`] |
//! | Admitted | the end of its input, or an invalid request | no limit |
//! | Closing | the last byte of its output | [`CLIENT_CLOSE_MAX`] |
//!
//! In any state, a client is *stalled* while it has output and reads none. That may last for
//! [`CLIENT_STALL_MAX`].
//!
//! The poll reports a socket only when it becomes ready. So `readable` and `writable` stay set until
//! a read or a write would block.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};

use villein::internal::os::errors::attempt;
use villein_core::{QueryKey, Time};

use crate::deadline::earliest;
use crate::limits::{
    CLIENT_CLOSE_MAX, CLIENT_GREETING_BYTES_MAX, CLIENT_GREETING_MAX, CLIENT_READ_BYTES,
    CLIENT_STALL_MAX,
};
use crate::rpc::search::Work;
use crate::rpc::socket::{Connection, Peer};
use crate::rpc_protocol::Session;

/// A connected client.
pub(crate) struct Client {
    /// The protocol state, with received requests and queued output.
    pub(super) session: Session,
    pub(super) peer: Peer,
    socket: Box<dyn Connection>,
    connected_at: Time,
    /// Set once the connection is closing. It ends when all output is sent, or at this time.
    close_by: Option<Time>,

    pub(super) readable: bool,
    /// When the client last sent something. A run pauses if that is too long ago.
    pub(super) last_input: Time,
    /// Bytes read so far.
    received: usize,
    /// Bytes received since the last complete request.
    pub(super) partial_bytes: usize,
    /// Set if requests are left for the next turn.
    pub(super) has_more_work: bool,
    /// A `members-filtered` request, or its unfinished search, that waits for a later turn
    /// (`budget.rs`, `search.rs`).
    pub(super) postponed: Option<Work>,

    pub(super) writable: bool,
    pub(super) unsent: Option<Unsent>,
    /// Bytes written so far.
    pub(super) written: u64,
    stall: Option<Stall>,
    /// The result of [`Self::queued_bytes`] that the server's total includes.
    pub(super) counted_bytes: usize,

    /// Queries that were sent to the client's streams, by the ids used there.
    pub(super) queries: BTreeMap<u64, QueryKey>,
    /// Missed stream events that have not been logged yet.
    pub(super) missed: u64,
    /// Number of the next log line for the monitor. `None` if the client has no monitor.
    pub(super) next_log_line: Option<u64>,
    /// Set if `backlog.rs` has dropped queued log lines to free memory. `feed_monitors` clears it.
    pub(super) has_lost_lines: bool,
    /// Set from the warning about lost lines until the monitor has caught up.
    pub(super) is_losing_lines: bool,
}

/// The reply or record that has left the session, and is not completely written yet.
pub(super) struct Unsent {
    bytes: Vec<u8>,
    written: usize,
}

impl Unsent {
    pub(super) const fn new(bytes: Vec<u8>) -> Self {
        Self { bytes, written: 0 }
    }
}

/// A period in which a client has output waiting, but its socket accepts no bytes.
#[derive(Clone, Copy)]
struct Stall {
    since: Time,
    /// The value of [`Client::written`] throughout the stall.
    written: u64,
}

/// Result of reading from a client.
pub(super) enum Input {
    /// This many bytes were read.
    Bytes(usize),
    /// The client has closed its sending side.
    End,
    /// No data is available.
    Nothing,
    /// The connection has failed.
    Gone,
    /// The client has reached the input limit without authenticating.
    TooMuch,
}

impl Client {
    pub(super) fn new(socket: Box<dyn Connection>, peer: Peer, auth: &[u8], now: Time) -> Self {
        Self {
            session: Session::new(auth),
            peer,
            socket,
            connected_at: now,
            close_by: None,
            readable: true,
            last_input: now,
            received: 0,
            partial_bytes: 0,
            has_more_work: false,
            postponed: None,
            writable: true,
            unsent: None,
            written: 0,
            stall: None,
            counted_bytes: 0,
            queries: BTreeMap::new(),
            missed: 0,
            next_log_line: None,
            has_lost_lines: false,
            is_losing_lines: false,
        }
    }

    /// Returns `true` if the client may be read from. As upstream, requests wait while the client
    /// does not read its replies.
    fn can_read(&self) -> bool {
        let has_next_request = self.partial_bytes > 0 && self.session.outstanding().is_some();
        self.readable
            && !self.is_closing()
            && !self.has_output()
            && !has_next_request
            && self.session.wants_input()
    }

    /// Reads once. Input before authentication is limited to [`CLIENT_GREETING_BYTES_MAX`].
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> Input {
        if !self.can_read() {
            return Input::Nothing;
        }
        let mut room = buffer.len().min(CLIENT_READ_BYTES);
        if !self.session.is_admitted() {
            room = room.min(CLIENT_GREETING_BYTES_MAX.saturating_sub(self.received));
        }
        if room == 0 {
            return Input::TooMuch;
        }
        let read = attempt(|| self.socket.read(buffer.get_mut(..room).unwrap_or_default()));
        self.readable = matches!(read, Ok(Some(1..)));
        match read {
            Ok(None) => Input::Nothing,
            Ok(Some(0)) => Input::End,
            Ok(Some(len)) => {
                self.received = self.received.saturating_add(len);
                Input::Bytes(len)
            }
            Err(_) => Input::Gone,
        }
    }

    /// Passes bytes that were read to the session.
    pub(super) fn receive(&mut self, bytes: &[u8]) {
        self.session.receive(bytes);
        self.partial_bytes += bytes.len();
    }

    /// Records that the session has read a whole request.
    pub(super) const fn on_request_read(&mut self) {
        self.partial_bytes = 0;
    }

    /// Returns the query that was sent to one of this client's streams with this id.
    pub(super) fn query(&self, id: u64) -> Option<QueryKey> {
        self.queries.get(&id).copied()
    }

    /// Starts the monitor at log line number `from`.
    pub(super) const fn start_monitor(&mut self, from: u64) {
        self.next_log_line = Some(from);
    }

    /// Stops reading, and closes the connection once all queued data is sent.
    pub(super) fn close(&mut self, now: Time) {
        self.close_by = Some(now + CLIENT_CLOSE_MAX);
    }

    pub(super) const fn is_closing(&self) -> bool {
        self.close_by.is_some()
    }

    /// Returns `true` if data is queued for this client.
    pub(super) fn has_output(&self) -> bool {
        self.unsent.is_some() || self.session.has_output()
    }

    /// Returns the memory that this client's output takes, in bytes.
    pub(super) fn queued_bytes(&self) -> usize {
        let unsent = self.unsent.as_ref().map_or(0, |unsent| unsent.bytes.len());
        self.session.queued_bytes() + unsent
    }

    /// Writes queued data. Each reply and record is a separate write, because some clients decode
    /// by segment (rpc.md 7).
    pub(super) fn flush(&mut self) -> io::Result<()> {
        while self.writable {
            if self.unsent.is_none() {
                self.unsent = self.session.next_output().map(Unsent::new);
            }
            let Some(unsent) = &mut self.unsent else {
                break;
            };
            let rest = unsent.bytes.get(unsent.written..).unwrap_or_default();
            let Some(len) = attempt(|| self.socket.write(rest))? else {
                self.writable = false;
                break;
            };
            unsent.written += len;
            self.written += len as u64;
            if unsent.written >= unsent.bytes.len() {
                self.unsent = None;
            }
        }
        Ok(())
    }

    /// Begins or ends a stall after a flush. Writing any byte restarts its timeout.
    pub(super) fn track_stall(&mut self, now: Time) {
        if !self.has_output() {
            self.stall = None;
        } else if self.stall.is_none_or(|stall| stall.written != self.written) {
            self.stall = Some(Stall {
                since: now,
                written: self.written,
            });
        }
    }

    /// Returns when the client is closed if nothing changes, or `None` if it may stay for ever.
    pub(super) fn timeout_at(&self) -> Option<Time> {
        let of_state = if self.is_closing() {
            self.close_by
        } else if self.session.is_admitted() {
            None
        } else {
            Some(self.connected_at + CLIENT_GREETING_MAX)
        };
        let of_stall = self.stall.map(|stall| stall.since + CLIENT_STALL_MAX);
        earliest([of_state, of_stall])
    }

    /// Returns when the client needs attention without a socket event; `now` if it has work.
    pub(super) fn deadline(&self, now: Time) -> Option<Time> {
        if self.can_read() || self.has_more_work {
            return Some(now);
        }
        self.timeout_at()
    }
}
