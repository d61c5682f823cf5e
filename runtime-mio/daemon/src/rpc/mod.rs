//! RPC server: the clients' sockets and `crate::rpc::protocol` sessions. `driver/daemon/clients/`
//! executes the requests.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read as _, Write as _};
use std::mem;
use std::net::SocketAddr;
use std::time::Duration;

use crate::rpc::protocol::{QueryRecord, Session, StreamEvent};
use mio::Registry;
use villein_core::Time;
use villein_core::event::QueryKey;
use villein_core::limits;

use crate::limits::{
    CLIENT_CLOSE_MAX, CLIENT_GREETING_BYTES_MAX, CLIENT_GREETING_MAX, CLIENT_READ_BYTES,
    CLIENT_STALL_MAX, PROGRAM_BYTES_PER_TURN, SEARCH_PER_TURN, SEARCHES_MAX,
};
use crate::rpc::search::Work;
use crate::rpc::socket::{Connection, Peer, RpcListener};
use crate::source::Source;
use villein::internal::log::Journal;
use villein::internal::log::pace::Pace;
use villein::internal::os::errors::attempt;
use villein_core::log::Level;

mod bounds;
pub(crate) mod clients;
pub(crate) mod filter;
mod owed;
pub mod protocol;
pub(crate) mod search;
pub(crate) mod socket;
pub(crate) mod views;

/// The RPC listener and its clients.
pub(crate) struct RpcServer {
    listener: RpcListener,
    auth: Vec<u8>,
    clients: BTreeMap<u64, Client>,
    clients_max: usize,
    accepted: u64,
    /// The limit at which a client was refused, until the driver takes it.
    pub(crate) refused: Option<usize>,
    /// Id of the client whose missed events were logged last.
    told: u64,
    /// Cost of compiling and matching patterns in this turn, in bytes.
    programs: usize,
    /// Id of the client that is served first. It follows the client that last used up the pattern
    /// budget.
    next_served: u64,
    /// Disconnected clients whose missed events have not been logged yet, with the number of
    /// events.
    gone: VecDeque<(Peer, u64)>,
    /// Bytes queued for all clients: the sum of [`Client::owed`].
    owed: usize,
    /// Disconnected clients whose queries have not been ended yet.
    left: Vec<u64>,
}

/// A connected client.
pub(crate) struct Client {
    /// The protocol state, with received requests and queued output.
    pub(crate) session: Session,
    peer: Peer,
    socket: Box<dyn Connection>,
    since: Time,
    /// When the client last sent something.
    heard: Time,
    /// Queries that were sent to the client's streams, by the ids used there.
    queries: BTreeMap<u64, QueryKey>,
    readable: bool,
    writable: bool,
    /// Bytes read so far.
    received: usize,
    /// The reply or record being written, and how many of its bytes are written.
    unsent: Option<(Vec<u8>, usize)>,
    /// Bytes written so far.
    written: u64,
    /// Start of the current stall, and the value of `written` at that time. `None` if the client is
    /// not stalled.
    stalled: Option<(Time, u64)>,
    /// Set if requests are left for the next turn.
    pub(crate) busy: bool,
    /// A request or search that is postponed until a turn has pattern budget left.
    pub(crate) postponed: Option<Work>,
    /// Set once the connection is closing and no more input is read. It ends when all data is sent,
    /// or at this time.
    close_by: Option<Time>,
    /// Number of the next log line for the monitor. `None` if the client has no monitor.
    monitor: Option<u64>,
    /// Set if the monitor has lost lines since it last caught up.
    drops_lines: bool,
    /// Missed stream events that have not been logged yet.
    missed: u64,
    /// Received bytes of an incomplete request.
    held: usize,
    /// Bytes queued for this client, as included in [`RpcServer::owed`].
    owed: usize,
    /// Set if queued monitor lines were dropped to free memory.
    lost_lines: bool,
}

/// Result of reading from a client.
pub(crate) enum Input {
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

impl RpcServer {
    /// Creates a server for `listener`. An empty token disables authentication.
    pub(crate) fn new(listener: RpcListener, auth: Vec<u8>) -> Self {
        Self {
            listener,
            auth,
            clients: BTreeMap::new(),
            clients_max: bounds::clients_max(crate::sys::descriptor_limit()),
            accepted: 0,
            refused: None,
            told: 0,
            programs: 0,
            next_served: 0,
            gone: VecDeque::new(),
            owed: 0,
            left: Vec::new(),
        }
    }

    /// Returns the TCP address of the listener, or `None` if it has none.
    pub(crate) const fn local_addr(&self) -> Option<SocketAddr> {
        self.listener.addr
    }

    /// Records that clients are waiting to be accepted.
    pub(crate) const fn listener_ready(&mut self) {
        self.listener.socket.set_ready();
    }

    /// Records that a client's socket is readable or writable.
    pub(crate) fn client_ready(&mut self, id: u64, readable: bool, writable: bool) {
        if let Some(client) = self.clients.get_mut(&id) {
            client.readable |= readable;
            client.writable |= writable;
        }
    }

    /// Returns the time at which the server needs attention even without socket events. Returns
    /// `now` if it has work.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        let clients = self.clients.values().filter_map(|client| {
            let has_work = client.can_read() || client.busy;
            has_work.then_some(now).or_else(|| client.patience())
        });
        let own = [self.listener.socket.deadline(now), self.tell_by(now)];
        clients.chain(own.into_iter().flatten()).min()
    }

    /// Accepts the waiting clients and returns their number.
    pub(crate) fn accept(&mut self, now: Time, registry: &Registry, journal: &mut Journal) -> u64 {
        let before = self.accepted;
        let (clients, clients_max) = (&mut self.clients, self.clients_max);
        self.listener.socket.accept(now, |arrival| match arrival {
            Ok((_, peer)) if !peer.is_admitted() => {
                let problem = format_args!(
                    "agent.ipc: Refused client: {peer}: neither root nor the agent's own user"
                );
                journal.warn(problem);
            }
            Ok((_, peer))
                if clients.len() >= clients_max
                    && !bounds::make_room(clients, &mut self.left, journal) =>
            {
                let problem =
                    format_args!("agent.ipc: Refused client: {peer}: {clients_max} are connected");
                journal.warn(problem);
                self.refused = Some(clients_max);
            }
            Ok((mut socket, peer)) => {
                if let Err(error) = Source::Client(self.accepted).watch(&mut socket, registry) {
                    return journal
                        .error(format_args!("agent.ipc: Failed to accept client: {error}"));
                }
                let line = format_args!("agent.ipc: Accepted client: {peer}");
                journal.log_at(Pace::VISIT.here(), Level::Info, 1, line);
                clients.insert(self.accepted, Client::new(socket, peer, &self.auth, now));
                self.accepted += 1;
            }
            Err(error) => {
                journal.error(format_args!("agent.ipc: Failed to accept client: {error}"));
            }
        });
        self.accepted - before
    }

    /// Closes a client that has reached the input limit without authenticating.
    pub(crate) fn reject(&mut self, id: u64, journal: &mut Journal) {
        self.dismiss(id, STRANGER, journal);
    }

    /// Removes a client and logs the reason. Each caller has its own rate limit.
    #[track_caller]
    fn dismiss(&mut self, id: u64, reason: &str, journal: &mut Journal) {
        if let Some(Client { peer, .. }) = self.clients.get(&id) {
            journal.warn(format_args!("agent.ipc: Closing client: {peer}: {reason}"));
        }
        self.forget(id);
    }

    /// Removes a client.
    pub(crate) fn forget(&mut self, id: u64) {
        if let Some(client) = self.clients.remove(&id) {
            self.owed = self.owed.saturating_sub(client.owed);
            self.remember_gone(&client);
            self.left.push(id);
        }
    }

    /// Returns the clients that have disconnected since the last call.
    pub(crate) fn take_left(&mut self) -> Vec<u64> {
        mem::take(&mut self.left)
    }

    /// Returns the ids of all clients in the order in which they connected. The list starts after
    /// the client that last used up the pattern budget, and wraps around.
    pub(crate) fn ids(&self) -> Vec<u64> {
        let mut ids: Vec<u64> = self.clients.keys().copied().collect();
        let next = ids.partition_point(|&id| id < self.next_served);
        ids.rotate_left(next);
        ids
    }

    /// Resets the pattern budget at the start of a turn.
    pub(crate) const fn begin_turn(&mut self) {
        self.programs = 0;
    }

    /// Charges `bytes` of compiled patterns to this turn. If that uses up the budget, the clients
    /// after `id` are served first.
    pub(crate) fn note_programs(&mut self, id: u64, bytes: usize) {
        self.programs = self.programs.saturating_add(bytes);
        if self.has_compiled() {
            self.next_served = id + 1;
        }
    }

    /// Returns `true` if the pattern budget of this turn is used up. Requests with patterns then
    /// wait for the next turn.
    pub(crate) const fn has_compiled(&self) -> bool {
        self.programs >= PROGRAM_BYTES_PER_TURN
    }

    /// Charges the time of a member search to the pattern budget.
    pub(crate) fn note_search(&mut self, id: u64, taken: Duration) {
        let part = taken.as_secs_f64() / SEARCH_PER_TURN.as_secs_f64();
        self.note_programs(id, (part * PROGRAM_BYTES_PER_TURN as f64) as usize);
    }

    /// Returns `true` if the maximum number of searches is in progress.
    pub(crate) fn is_searching(&self) -> bool {
        let searches = self
            .clients
            .values()
            .filter(|client| matches!(client.postponed, Some(Work::Search(_))));
        searches.count() >= SEARCHES_MAX
    }

    pub(crate) fn client(&mut self, id: u64) -> Option<&mut Client> {
        self.clients.get_mut(&id)
    }

    /// Sends an event to every subscribed client. `query` is set if the event is a query. Returns
    /// `true` if a client had no room for it.
    pub(crate) fn publish(
        &mut self,
        event: &StreamEvent,
        query: Option<QueryKey>,
        journal: &mut Journal,
    ) -> bool {
        let (mut next, mut is_dropped) = (0, false);
        while let Some((&id, client)) = self.clients.range_mut(next..).next() {
            next = id + 1;
            if !client.session.is_subscribed() {
                continue;
            }
            let before = client.session.query_ids();
            // One turn can bring more events than a stream holds. The next flush finds an error again.
            if client.session.is_stream_behind() {
                let _ = client.flush();
            }
            let missed = client.session.publish(event) as u64;
            client.missed += missed;
            is_dropped |= missed > 0;
            client
                .queries
                .extend((before + 1..=client.session.query_ids()).zip(query.into_iter().cycle()));
            // The core keeps at most this many queries open, so the oldest ids are dropped.
            while client.queries.len() > limits::QUERIES_OPEN_MAX {
                client.queries.pop_first();
            }
            self.settle(id, journal);
        }
        self.tell_missed(journal);
        is_dropped
    }

    /// Queues a record of the query `seq` for a client.
    pub(crate) fn query_record(
        &mut self,
        id: u64,
        seq: u64,
        record: &QueryRecord,
        journal: &mut Journal,
    ) {
        if let Some(client) = self.clients.get_mut(&id)
            && client.session.query_record(seq, record)
        {
            owed::say_dropped_words(client.peer, 1, journal);
        }
        self.settle(id, journal);
    }

    /// Returns `true` if any client has an open stream or monitor.
    pub(crate) fn is_subscribed(&self) -> bool {
        self.clients
            .values()
            .any(|client| client.session.is_subscribed())
    }

    /// Returns `true` if any client has a stream that can carry queries.
    pub(crate) fn streams_queries(&self) -> bool {
        self.clients
            .values()
            .any(|client| client.session.streams_queries())
    }

    /// Queues new log lines for the monitors.
    pub(crate) fn pump_log(&mut self, journal: &mut Journal) {
        let mut dropping = Vec::new();
        let mut next = 0;
        while let Some((&id, client)) = self.clients.range_mut(next..).next() {
            next = id + 1;
            let Some(from) = client.monitor else { continue };
            client.monitor = Some(journal.next());
            let kept_up = !client.is_owed();
            let mut dropped = journal.first() > from;
            for line in journal.since(from) {
                dropped |= client
                    .session
                    .log_line(Some(line.level), line.text.as_bytes());
            }
            if from < journal.next() {
                self.settle(id, journal);
            }
            let Some(client) = self.clients.get_mut(&id) else {
                continue;
            };
            dropped |= mem::take(&mut client.lost_lines);
            if dropped && !client.drops_lines {
                dropping.push(client.peer);
            }
            // The warning about dropped lines is itself a log line. It is not repeated until the
            // client has caught up.
            client.drops_lines = dropped || (client.drops_lines && !kept_up);
        }
        for peer in dropping {
            journal.warn(format_args!(
                "agent.ipc: Dropping logs to ipc.client: {peer}"
            ));
        }
    }

    /// Writes queued data to the sockets, and removes clients that are finished, failed or stalled.
    pub(crate) fn flush(&mut self, now: Time, journal: &mut Journal) {
        let mut ended = Vec::new();
        for (&id, client) in &mut self.clients {
            // The system reports a socket as writable only when much of its buffer is free, which
            // would make a slow reader look stalled.
            client.writable |= client.session.is_stream_behind();
            let has_failed = client.flush().is_err();
            client.note_stall(now);
            let is_late = client.patience().is_some_and(|by| by <= now);
            if has_failed || (client.close_by.is_some() && (is_late || !client.is_owed())) {
                ended.push((id, None));
            } else if is_late {
                ended.push((id, Some(client.impatience())));
            }
        }
        for (id, reason) in ended {
            match reason {
                Some(reason) => self.dismiss(id, reason, journal),
                None => self.forget(id),
            }
        }
        self.count_owed();
    }

    /// Returns `true` if data is queued for any client.
    pub(crate) fn is_owed(&self) -> bool {
        self.clients.values().any(Client::is_owed)
    }
}

const STRANGER: &str = "it does not say who it is";

impl Client {
    fn new(socket: Box<dyn Connection>, peer: Peer, auth: &[u8], now: Time) -> Self {
        Self {
            session: Session::new(auth),
            peer,
            socket,
            since: now,
            heard: now,
            queries: BTreeMap::new(),
            readable: true,
            writable: true,
            received: 0,
            unsent: None,
            written: 0,
            stalled: None,
            busy: false,
            postponed: None,
            close_by: None,
            monitor: None,
            drops_lines: false,
            missed: 0,
            held: 0,
            owed: 0,
            lost_lines: false,
        }
    }

    /// Returns `true` if the client may be read from. As upstream, requests wait while the client
    /// does not read its replies.
    fn can_read(&self) -> bool {
        self.readable
            && self.close_by.is_none()
            && !self.is_owed()
            && !self.is_ahead()
            && self.session.wants_input()
    }

    /// Reads once. Input before authentication is limited to [`CLIENT_GREETING_BYTES_MAX`].
    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> Input {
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

    /// Returns the query that this client's streams have shown with this id.
    pub(crate) fn query(&self, id: u64) -> Option<QueryKey> {
        self.queries.get(&id).copied()
    }

    /// Starts the monitor at log line number `from`.
    pub(crate) const fn start_monitor(&mut self, from: u64) {
        self.monitor = Some(from);
    }

    /// Stops reading, and closes the connection once all queued data is sent.
    pub(crate) fn close(&mut self, now: Time) {
        self.close_by = Some(now + CLIENT_CLOSE_MAX);
    }

    /// Returns `true` if data is queued for this client.
    pub(crate) fn is_owed(&self) -> bool {
        self.unsent.is_some() || self.session.has_output()
    }

    /// Updates the start of the current stall.
    fn note_stall(&mut self, now: Time) {
        let written = self.written;
        let before = self.stalled.filter(|&(_, taken)| taken == written);
        self.stalled = self.is_owed().then(|| before.unwrap_or((now, written)));
    }

    /// Returns the time at which the client will be closed if nothing changes. Returns `None` if
    /// there is no limit.
    fn patience(&self) -> Option<Time> {
        let greeting = (!self.session.is_admitted()).then(|| self.since + CLIENT_GREETING_MAX);
        self.close_by
            .or(greeting)
            .into_iter()
            .chain(self.stalled.map(|(since, _)| since + CLIENT_STALL_MAX))
            .min()
    }

    /// Returns the reason for closing a client at the time that `patience` returns.
    const fn impatience(&self) -> &'static str {
        if self.session.is_admitted() {
            "it takes nothing"
        } else {
            STRANGER
        }
    }

    /// Writes queued data. Each reply and record is a separate write, because some clients decode
    /// by segment (rpc.md 7).
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        while self.writable {
            let (bytes, written) = match &mut self.unsent {
                Some(unsent) => unsent,
                none => match self.session.next_output() {
                    Some(bytes) => none.insert((bytes, 0)),
                    None => return Ok(()),
                },
            };
            let rest = bytes.get(*written..).unwrap_or_default();
            let Some(len) = attempt(|| self.socket.write(rest))? else {
                self.writable = false;
                break;
            };
            *written += len;
            self.written += len as u64;
            if *written >= bytes.len() {
                self.unsent = None;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
