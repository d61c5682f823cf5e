//! Streams for push/pulls, pings and user messages: reassembly, limits and deadlines
//! (gossip-wire.md 2).

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::command::ExchangeError;
use crate::api::config::Wire;
use crate::api::io::{Activity, Output, StreamAction, StreamError, StreamEvent, StreamId};
use crate::api::log::Log;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::sorted::SortedMap;
use crate::base::time::Time;
use crate::base::token_bucket::TokenBucket;
use crate::state::ctx::Ctx;
use crate::state::evidence::Tcp;
use crate::state::junk::network;
use crate::state::timer::Timer;
use crate::state::timers::Timers;
use crate::swim::exchange::{Exchange, ExchangeKind, Outcome, StreamStep};
use crate::wire::memberlist::Progress;
use crate::wire::{
    Encoding, Pieces, Ping, StreamMessage, WireError, open_stream, seal_stream, stream_encoding,
};

/// Timeout of a stream of a diagnosis, and for connecting that of a transfer. It allows for one lost segment.
const CHECK_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Timeout of a check that tells a closed port from a silent host. Windows retries a refused
/// connection for 2 s before it reports the refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(2_250);

/// All open streams of a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Streams {
    open: SortedMap<StreamId, Stream>,
    /// Number of streams that this node has opened. The last one has the id `2 * opened`.
    opened: u64,
    /// Received bytes that all streams hold together.
    held: usize,
    /// Bytes that may be decompressed for inbound streams.
    expansion: TokenBucket,
    /// Errors that may be sent to peers. Each uses up a part of the key's budget.
    refusals: TokenBucket,
    outcomes: Vec<Outcome>,
    /// The results of the pings of a diagnosis.
    checked: Vec<(StreamId, Tcp)>,
}

impl Default for Streams {
    fn default() -> Self {
        Self {
            open: SortedMap::new(),
            opened: 0,
            held: 0,
            expansion: TokenBucket::new(limits::EXPANDED_PER_SECOND_MAX),
            refusals: TokenBucket::new(limits::REFUSALS_PER_SECOND_MAX),
            outcomes: Vec::new(),
            checked: Vec::new(),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Stream {
    #[serde(with = "crate::base::types::socket_addr")]
    peer: SocketAddr,
    role: Role,
    connected: bool,
    /// The encoding in use. The first bytes from the peer override the initial value.
    encoding: Encoding,
    received: Pieces,
    progress: Progress,
    /// `true` once the peer's digest has arrived. Each side sends only one.
    compared: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Role {
    /// Opened by a peer, which sends a request.
    Inbound,
    /// A stream ping by this node.
    Ping(Ping),
    /// A push/pull that this node started.
    Exchange(Exchange),
    /// A stream that this node opened for a diagnosis.
    Check(Check),
    /// A stream that this node opened for a large message. Once it is connected, its timeout starts
    /// again whenever bytes arrive.
    Transfer,
}

/// The message on such a stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Check {
    /// A ping, whose result is kept for [`Streams::take_checked`].
    Ping(Ping),
    /// An encoded Serf message, which the peer may answer with another one.
    Request(Box<[u8]>),
    /// An encoded Serf message without an answer. Its result is kept like that of a ping.
    Padding(Box<[u8]>),
}

impl Streams {
    /// Opens a stream ping. Returns `None` if too many streams are open.
    pub(super) fn open_ping(
        &mut self,
        ctx: &mut Ctx<'_>,
        to: SocketAddr,
        ping: Ping,
        deadline: Time,
    ) -> Option<StreamId> {
        self.open(ctx, to, Role::Ping(ping), deadline)
    }

    /// Opens a stream for a diagnosis. Returns `None` if many streams are open.
    pub(crate) fn open_check(
        &mut self,
        ctx: &mut Ctx<'_>,
        to: SocketAddr,
        check: Check,
    ) -> Option<StreamId> {
        self.open_spare(ctx, to, Role::Check(check), CHECK_TIMEOUT)
    }

    /// Same as [`Self::open_check`], but waits long enough for a refusal on Windows in a LAN.
    pub(crate) fn open_long_check(
        &mut self,
        ctx: &mut Ctx<'_>,
        to: SocketAddr,
        check: Check,
    ) -> Option<StreamId> {
        self.open_spare(ctx, to, Role::Check(check), REFUSAL_TIMEOUT)
    }

    /// Opens a stream for a large message. [`StreamStep::Transfer`] follows if it connects.
    pub(crate) fn open_transfer(&mut self, ctx: &mut Ctx<'_>, to: SocketAddr) -> Option<StreamId> {
        self.open_spare(ctx, to, Role::Transfer, CHECK_TIMEOUT)
    }

    fn open_spare(
        &mut self,
        ctx: &mut Ctx<'_>,
        to: SocketAddr,
        role: Role,
        timeout: Duration,
    ) -> Option<StreamId> {
        let deadline = ctx.now + timeout.max(ctx.config.swim.probe_timeout);
        self.has_spare()
            .then(|| self.open(ctx, to, role, deadline))?
    }

    /// Returns `true` if a stream can be opened without using those reserved for joins and probes.
    pub(crate) fn has_spare(&self) -> bool {
        self.outbound() < limits::STREAMS_FOR_CHECKS_MAX
    }

    /// Returns `true` until a stream has ended.
    pub(crate) fn is_open(&self, id: StreamId) -> bool {
        self.open.contains_key(&id)
    }

    /// Takes the results of the pings that [`Self::open_check`] has sent.
    pub(crate) fn take_checked(&mut self) -> Vec<(StreamId, Tcp)> {
        core::mem::take(&mut self.checked)
    }

    fn outbound(&self) -> usize {
        self.open.keys().filter(|id| id.is_ours()).count()
    }

    /// Starts a push/pull with an agent that may not understand the native encoding. Its
    /// [`Outcome`] follows.
    pub(crate) fn contact(&mut self, ctx: &mut Ctx<'_>, kind: ExchangeKind, to: SocketAddr) {
        self.open_exchange(ctx, kind, to, ctx.opening());
    }

    /// Same as [`Self::contact`], but sends only the user events from this Lamport time on.
    pub(crate) fn push_events(
        &mut self,
        ctx: &mut Ctx<'_>,
        to: SocketAddr,
        since: LamportTime,
    ) -> Option<StreamId> {
        let mut exchange = Exchange::new(ExchangeKind::Reconnect, to, ctx.opening(), ctx.now);
        exchange.events_since = since;
        self.begin(ctx, exchange)
    }

    /// Starts a push/pull. Its [`Outcome`] follows. The connection timeout is
    /// `min(connect_intervals * probe_interval, stream_timeout)`.
    pub(super) fn open_exchange(
        &mut self,
        ctx: &mut Ctx<'_>,
        kind: ExchangeKind,
        to: SocketAddr,
        encoding: Encoding,
    ) {
        self.begin(ctx, Exchange::new(kind, to, encoding, ctx.now));
    }

    fn begin(&mut self, ctx: &mut Ctx<'_>, exchange: Exchange) -> Option<StreamId> {
        let mut timeout = ctx.config.swim.stream_timeout;
        if let Some(count) = exchange.kind.connect_intervals() {
            timeout = timeout.min(ctx.config.swim.probe_interval.saturating_mul(count));
        }
        let opened = self.open(
            ctx,
            exchange.to,
            Role::Exchange(exchange),
            ctx.now + timeout,
        );
        if opened.is_none() {
            self.record_outcome(exchange, Err(ExchangeError::Busy));
        }
        opened
    }

    fn open(
        &mut self,
        ctx: &mut Ctx<'_>,
        to: SocketAddr,
        role: Role,
        deadline: Time,
    ) -> Option<StreamId> {
        if self.outbound() >= limits::STREAMS_OUT_MAX {
            ctx.dropped("outbound streams", limits::STREAMS_OUT_MAX, 1);
            return None;
        }
        self.opened = self.opened.saturating_add(1);
        let id = StreamId(self.opened.saturating_mul(2));
        let activity = role.activity();
        let encoding = match &role {
            Role::Exchange(exchange) => exchange.encoding,
            Role::Inbound | Role::Ping(_) | Role::Check(_) | Role::Transfer => ctx.opening(),
        };
        self.open.insert(id, Stream::new(to, role, encoding));
        ctx.arm(Timer::Stream(id), deadline);
        act(ctx, activity, id, StreamAction::Connect(to));
        Some(id)
    }

    /// Handles a stream event from the driver. Late events of closed streams are ignored.
    pub(crate) fn on_event(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: StreamId,
        event: StreamEvent<'_>,
    ) -> StreamStep {
        match event {
            StreamEvent::Accepted { from } => self.accept(ctx, id, from),
            StreamEvent::Connected => return self.connected(ctx, id),
            StreamEvent::Bytes(bytes) => return self.receive(ctx, id, bytes),
            StreamEvent::Closed => return self.lose(ctx, id, StreamError::Closed),
            StreamEvent::Failed(error) => return self.lose(ctx, id, error),
        }
        StreamStep::Done
    }

    /// Ends a stream that has failed. For a stream ping, the error shows whether an agent is there.
    fn lose(&mut self, ctx: &mut Ctx<'_>, id: StreamId, error: StreamError) -> StreamStep {
        let Some(stream) = self.forget(ctx, id) else {
            return StreamStep::Done;
        };
        // After `Closed` our side is still open; after `Failed` there is nothing left to close.
        if error == StreamError::Closed {
            act(ctx, stream.role.activity(), id, StreamAction::Abort);
        }
        match (stream.role, stream.connected, error) {
            (Role::Ping(ping), false, StreamError::Refused) => StreamStep::Refused(ping.seq),
            (Role::Ping(ping), true, StreamError::Closed | StreamError::Reset) => {
                StreamStep::Rejected(ping.seq)
            }
            (Role::Check(Check::Ping(_) | Check::Padding(_)), connected, _) => {
                let result = match (connected, error) {
                    (false, StreamError::Refused) => Tcp::Refused,
                    (true, StreamError::Closed | StreamError::Reset) => Tcp::Closed,
                    _ => Tcp::NoConnection,
                };
                self.checked.push((id, result));
                StreamStep::Done
            }
            (Role::Exchange(exchange @ Exchange { to, .. }), connected, _) => {
                let reason = match connected {
                    false => ExchangeError::Dial { to, error },
                    true if ctx.config.wire == Wire::Native => ExchangeError::Unread(error),
                    true => ExchangeError::Stream(error),
                };
                self.record_outcome(exchange, Err(reason));
                StreamStep::Done
            }
            _ => StreamStep::Done,
        }
    }

    fn accept(&mut self, ctx: &mut Ctx<'_>, id: StreamId, from: SocketAddr) {
        let inbound = self.open.keys().filter(|id| !id.is_ours()).count();
        if id.is_ours() || self.open.contains_key(&id) {
            act(ctx, Activity::Stream, id, StreamAction::Abort);
            return;
        }
        if inbound >= limits::STREAMS_IN_MAX {
            ctx.dropped("inbound streams", limits::STREAMS_IN_MAX, 1);
            self.make_room(ctx, from);
        }
        ctx.log(Log::StreamFrom(from));
        self.open
            .insert(id, Stream::new(from, Role::Inbound, Encoding::default()));
        ctx.arm_in(Timer::Stream(id), ctx.config.swim.stream_timeout);
    }

    fn connected(&mut self, ctx: &mut Ctx<'_>, id: StreamId) -> StreamStep {
        let Some(stream) = self.open.get_mut(&id).filter(|stream| !stream.connected) else {
            return StreamStep::Done;
        };
        stream.connected = true;
        match &stream.role {
            Role::Inbound => StreamStep::Done,
            Role::Transfer => StreamStep::Transfer(id),
            Role::Exchange(exchange) => {
                if exchange.kind.connect_intervals().is_some() {
                    ctx.arm_in(Timer::Stream(id), ctx.config.swim.stream_timeout);
                }
                StreamStep::Begin(id, *exchange)
            }
            Role::Ping(ping) | Role::Check(Check::Ping(ping)) => {
                let message = StreamMessage::Ping(ping.clone());
                self.send(ctx, id, &message);
                StreamStep::Done
            }
            Role::Check(Check::Request(bytes) | Check::Padding(bytes)) => {
                let message = StreamMessage::User(bytes.clone());
                self.send(ctx, id, &message);
                StreamStep::Done
            }
        }
    }

    fn receive(&mut self, ctx: &mut Ctx<'_>, id: StreamId, bytes: &[u8]) -> StreamStep {
        // Ignore bytes that arrive before the connection is established, because they would
        // determine the encoding of the first message.
        let Some(stream) = self.open.get_mut(&id).filter(|stream| stream.connected) else {
            return StreamStep::Done;
        };
        if stream.received.len().saturating_add(bytes.len()) > limits::STREAM_BYTES_MAX {
            let error = WireError::TooLong {
                bytes: stream.received.len().saturating_add(bytes.len()) as u64,
            };
            self.reject(ctx, id, error);
            return StreamStep::Done;
        }
        let before = stream.received.len();
        let is_uploading = matches!(stream.role, Role::Inbound)
            && timeouts_for(before) < timeouts_for(before.saturating_add(bytes.len()));
        if is_uploading || matches!(stream.role, Role::Transfer) {
            ctx.arm_in(Timer::Stream(id), ctx.config.swim.stream_timeout);
        }
        stream.received.push(bytes);
        self.held = self.held.saturating_add(bytes.len());
        self.shed(ctx);
        let Some(stream) = self.open.get_mut(&id) else {
            return StreamStep::Done;
        };
        let theirs = matches!(stream.role, Role::Inbound);
        if let Some(encoding) = stream_encoding(stream.received.start(), theirs) {
            stream.encoding = encoding;
            if encoding == Encoding::Native && ctx.config.wire == Wire::Memberlist {
                self.reject(ctx, id, WireError::NotSpoken(encoding));
                return StreamStep::Done;
            }
        }
        let held = stream.received.len();
        stream.progress.expandable = if theirs && self.expansion.left(ctx.now) == 0 {
            limits::EXPANDED_MIN.saturating_add(
                ctx.table
                    .known()
                    .saturating_mul(limits::EXPANDED_PER_MEMBER),
            )
        } else {
            limits::STREAM_EXPANDED_MAX
        };
        let message = open_stream(
            &mut stream.received,
            ctx.envelope(),
            theirs,
            &mut stream.progress,
        );
        if theirs {
            self.expansion
                .take(ctx.now, core::mem::take(&mut stream.progress.expanded));
        }
        self.held = self
            .held
            .saturating_sub(held.saturating_sub(stream.received.len()));
        match message {
            Ok(None) => StreamStep::Done,
            Ok(Some(message)) => self.on_message(ctx, id, message),
            Err(error) => {
                self.reject(ctx, id, error);
                StreamStep::Done
            }
        }
    }

    fn on_message(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: StreamId,
        message: StreamMessage,
    ) -> StreamStep {
        let Some(stream) = self.open.get_mut(&id) else {
            return StreamStep::Done;
        };
        stream.progress = Progress::NEW;
        let (peer, encoding) = (stream.peer, stream.encoding);
        match (&stream.role, message) {
            (Role::Inbound, StreamMessage::Ping(ping)) => StreamStep::Ping(id, ping),
            (Role::Inbound, StreamMessage::PushPull(state)) => {
                StreamStep::AnswerState(id, peer, encoding, state)
            }
            // The stream stays open, because the full state follows if the digests differ.
            (Role::Inbound, StreamMessage::Digest(digest)) if !stream.compared => {
                stream.compared = true;
                StreamStep::AnswerDigest(id, digest)
            }
            (Role::Exchange(exchange), StreamMessage::Digest(digest))
                if exchange.compares() && !stream.compared =>
            {
                let exchange = *exchange;
                stream.compared = true;
                StreamStep::Compare(id, exchange, digest)
            }
            (
                Role::Inbound | Role::Check(Check::Request(_)) | Role::Transfer,
                StreamMessage::User(message),
            ) => StreamStep::User(id, peer, message),
            (Role::Check(Check::Ping(ping)), StreamMessage::Ack(seq)) if ping.seq == seq => {
                self.abort(ctx, id);
                self.checked.push((id, Tcp::Answered));
                StreamStep::Done
            }
            (Role::Ping(ping), StreamMessage::Ack(seq)) if ping.seq == seq => {
                self.abort(ctx, id);
                StreamStep::Ack(seq)
            }
            (Role::Exchange(exchange), StreamMessage::PushPull(state)) => {
                let exchange = *exchange;
                self.close(ctx, id, StreamAction::Finish);
                StreamStep::State(exchange, state)
            }
            (Role::Exchange(_) | Role::Check(_) | Role::Transfer, StreamMessage::Error(text)) => {
                self.fail(ctx, id, ExchangeError::Remote(text));
                StreamStep::Done
            }
            (
                Role::Inbound | Role::Ping(_) | Role::Exchange(_) | Role::Check(_) | Role::Transfer,
                StreamMessage::Ping(_)
                | StreamMessage::Ack(_)
                | StreamMessage::PushPull(_)
                | StreamMessage::Digest(_)
                | StreamMessage::Error(_)
                | StreamMessage::User(_),
            ) => {
                self.reject(ctx, id, WireError::Unexpected);
                StreamStep::Done
            }
        }
    }

    /// Sends a message and keeps the stream open.
    pub(crate) fn send(&mut self, ctx: &mut Ctx<'_>, id: StreamId, message: &StreamMessage) {
        if let Some(stream) = self.open.get(&id) {
            write(ctx, stream.role.activity(), id, stream.encoding, message);
        }
    }

    /// Sends the request of a transfer. Only the peer sees its progress, and closes the stream if
    /// there is none.
    pub(crate) fn send_request(&mut self, ctx: &mut Ctx<'_>, id: StreamId, request: Box<[u8]>) {
        let timeout = ctx.config.swim.stream_timeout;
        ctx.arm_in(
            Timer::Stream(id),
            timeout.saturating_mul(timeouts_for(request.len())),
        );
        self.send(ctx, id, &StreamMessage::User(request));
    }

    /// Sends the final answer on an inbound stream and closes it.
    pub(crate) fn answer(&mut self, ctx: &mut Ctx<'_>, id: StreamId, message: &StreamMessage) {
        if let Some(stream) = self.open.get(&id) {
            write(ctx, Activity::Stream, id, stream.encoding, message);
            self.close(ctx, id, StreamAction::Finish);
        }
    }

    /// Closes a stream that has brought a Serf message. A peer that opened it gets the `answer`.
    pub(crate) fn end_user(&mut self, ctx: &mut Ctx<'_>, id: StreamId, answer: Option<Box<[u8]>>) {
        match answer.filter(|_| !id.is_ours()) {
            Some(answer) => self.answer(ctx, id, &StreamMessage::User(answer)),
            None => _ = self.close(ctx, id, StreamAction::Finish),
        }
    }

    /// Ends an exchange successfully because the digests are equal.
    pub(crate) fn finish(&mut self, ctx: &mut Ctx<'_>, id: StreamId, exchange: Exchange) {
        self.close(ctx, id, StreamAction::Finish);
        self.record_outcome(exchange, Ok(()));
    }

    /// Records the result of an exchange whose stream is already closed.
    pub(crate) fn record_outcome(&mut self, exchange: Exchange, result: Result<(), ExchangeError>) {
        self.outcomes.push(Outcome { exchange, result });
    }

    /// Returns `true` if a push/pull that this node started is running.
    pub(crate) fn exchanges(&self) -> bool {
        self.open
            .values()
            .any(|stream| matches!(stream.role, Role::Exchange(_)))
    }

    /// Returns `true` if there are no push/pull results to process.
    pub(super) const fn is_settled(&self) -> bool {
        self.outcomes.is_empty()
    }

    /// Takes the results of finished push/pulls.
    pub(crate) fn take_outcomes(&mut self) -> Vec<Outcome> {
        core::mem::take(&mut self.outcomes)
    }

    /// Closes a stream at once and records no result.
    pub(crate) fn abort(&mut self, ctx: &mut Ctx<'_>, id: StreamId) {
        self.close(ctx, id, StreamAction::Abort);
    }

    /// Handles the deadline of a stream.
    pub(super) fn on_deadline(&mut self, ctx: &mut Ctx<'_>, id: StreamId) {
        let Some(stream) = self.open.get(&id) else {
            return;
        };
        let error = if stream.connected {
            ExchangeError::TimedOut
        } else {
            ExchangeError::Dial {
                to: stream.peer,
                error: StreamError::TimedOut,
            }
        };
        self.fail(ctx, id, error);
    }

    /// Rejects received data. On an inbound stream the peer gets the error as an answer. An
    /// exchange of this node fails.
    fn reject(&mut self, ctx: &mut Ctx<'_>, id: StreamId, error: WireError) {
        let Some(stream) = self.open.get(&id) else {
            return;
        };
        // Monitoring systems and scanners begin with text or with a TLS handshake.
        let is_other_protocol = matches!(stream.received.start().first(), Some(0x16 | b' '..=b'~'));
        if matches!(stream.role, Role::Inbound) && !is_other_protocol {
            ctx.evidence
                .record_unreadable(ctx.now, stream.peer.ip(), &error);
        }
        // These exchanges log the error when they end.
        let is_logged = !matches!(&stream.role, Role::Exchange(exchange) if exchange.kind.logs_errors())
            && (!error.is_of_other_cluster()
                || ctx
                    .queues
                    .other_clusters
                    .is_news(ctx.now, stream.peer.ip(), &error));
        if is_logged {
            ctx.log(Log::StreamRejected(stream.peer, error.clone()));
        }
        // Agents of other clusters get no answer (gossip-wire.md 2).
        let is_foreign = matches!(error, WireError::Magic(_) | WireError::Label { .. });
        if !is_foreign && matches!(stream.role, Role::Inbound) && self.refusals.take_one(ctx.now) {
            self.answer(ctx, id, &StreamMessage::Error(alloc::format!("{error}")));
        } else {
            self.fail(ctx, id, ExchangeError::Wire(error));
        }
    }

    /// Closes a stream at once. If it is an exchange or a check of this node, `error` is its result.
    fn fail(&mut self, ctx: &mut Ctx<'_>, id: StreamId, error: ExchangeError) {
        match self.close(ctx, id, StreamAction::Abort) {
            Some(Role::Exchange(exchange)) => self.record_outcome(exchange, Err(error)),
            Some(Role::Check(Check::Ping(_) | Check::Padding(_))) => {
                self.checked.push((id, check_result(&error)))
            }
            Some(
                Role::Inbound | Role::Ping(_) | Role::Check(Check::Request(_)) | Role::Transfer,
            )
            | None => (),
        }
    }

    /// Closes a stream if it is open, and returns its role.
    fn close(&mut self, ctx: &mut Ctx<'_>, id: StreamId, action: StreamAction) -> Option<Role> {
        let role = self.forget(ctx, id)?.role;
        act(ctx, role.activity(), id, action);
        Some(role)
    }

    fn forget(&mut self, ctx: &mut Ctx<'_>, id: StreamId) -> Option<Stream> {
        let stream = self.open.remove(&id)?;
        ctx.timers.disarm(Timer::Stream(id));
        self.held = self.held.saturating_sub(stream.received.len());
        Some(stream)
    }

    /// Closes streams until they hold at most [`limits::STREAMS_BYTES_MAX`] together. Each time it
    /// closes the newest stream of the source that holds the most bytes.
    fn shed(&mut self, ctx: &mut Ctx<'_>) {
        while self.held > limits::STREAMS_BYTES_MAX
            && let Some(newest) = self.greediest()
        {
            ctx.dropped("bytes of all streams", limits::STREAMS_BYTES_MAX, 1);
            self.fail(ctx, newest, ExchangeError::Busy);
        }
    }

    /// Closes an inbound stream to make room for one from `from`: the first that exists of these.
    ///
    /// - The oldest stream of the source with the most, if it has at least two more than `from`.
    /// - The oldest stream of `from`'s network that has sent nothing.
    /// - In the older half of all streams, the one that has sent the least, because peers send
    ///   their request at once.
    fn make_room(&mut self, ctx: &mut Ctx<'_>, from: SocketAddr) {
        let inbound = || self.open.iter().filter(|(id, _)| !id.is_ours());
        let own = network(from.ip());
        let sources = shares(inbound(), |_| 1);
        let theirs = sources.get(&own).map_or(0, |share| share.sum);
        let most = sources
            .values()
            .max_by_key(|share| (share.sum, core::cmp::Reverse(share.oldest)));
        let greedy = most
            .filter(|most| most.sum > theirs.saturating_add(1))
            .map(|most| most.oldest);
        let sent = |stream: &Stream| (stream.compared, stream.received.len());
        let is_own =
            |stream: &Stream| network(stream.peer.ip()) == own && sent(stream) == (false, 0);
        let silent = || inbound().find(|(_, stream)| is_own(stream));
        let least = || {
            inbound()
                .take(limits::STREAMS_IN_MAX / 2)
                .min_by_key(|(_, stream)| sent(stream))
        };
        if let Some(ended) = greedy.or_else(|| silent().or_else(least).map(|(&id, _)| id)) {
            self.fail(ctx, ended, ExchangeError::Busy);
        }
    }

    fn greediest(&self) -> Option<StreamId> {
        let sources = shares(self.open.iter(), |stream| stream.received.len());
        sources
            .values()
            .max_by_key(|share| (share.sum, share.newest))
            .map(|share| share.newest)
    }

    /// Checks that every stream has a deadline and that the byte count is correct.
    pub(super) fn check(&self, timers: &Timers) -> Result<(), alloc::string::String> {
        let held = self.open.values().fold(0_usize, |sum, stream| {
            sum.saturating_add(stream.received.len())
        });
        if held != self.held {
            return Err(alloc::format!(
                "streams hold {held} bytes, {} are counted",
                self.held
            ));
        }
        match self
            .open
            .keys()
            .find(|&&id| !timers.is_armed(Timer::Stream(id)))
        {
            Some(id) => Err(alloc::format!("stream {} has no deadline", id.0)),
            None => Ok(()),
        }
    }
}

/// Returns the number of stream timeouts that a request of this size may take.
fn timeouts_for(bytes: usize) -> u32 {
    let steps = bytes.min(limits::STREAM_SLOW_BYTES_MAX) / limits::STREAM_PROGRESS_BYTES;
    u32::try_from(steps).unwrap_or_default().saturating_add(1)
}

/// Returns what the error of a ping shows about its target.
fn check_result(error: &ExchangeError) -> Tcp {
    if *error == ExchangeError::TimedOut {
        Tcp::Silent
    } else if matches!(error, ExchangeError::Dial { .. }) {
        Tcp::NoConnection
    } else if error.shows_other_key() {
        Tcp::OtherKey
    } else {
        Tcp::Closed
    }
}

/// Total of the streams from one source.
struct Share {
    sum: usize,
    oldest: StreamId,
    newest: StreamId,
}

/// Groups streams by source network and sums up their weights.
fn shares<'a>(
    streams: impl Iterator<Item = (&'a StreamId, &'a Stream)>,
    weigh: impl Fn(&Stream) -> usize,
) -> SortedMap<u128, Share> {
    let mut shares = SortedMap::new();
    for (&id, stream) in streams {
        let share = shares.get_or_insert_with(network(stream.peer.ip()), || Share {
            sum: 0,
            oldest: id,
            newest: id,
        });
        share.sum = share.sum.saturating_add(weigh(stream));
        share.newest = id;
    }
    shares
}

impl Stream {
    const fn new(peer: SocketAddr, role: Role, encoding: Encoding) -> Self {
        Self {
            peer,
            connected: matches!(role, Role::Inbound),
            role,
            encoding,
            received: Pieces::NEW,
            progress: Progress::NEW,
            compared: false,
        }
    }
}

impl Role {
    const fn activity(&self) -> Activity {
        match self {
            Self::Inbound => Activity::Stream,
            Self::Ping(_) => Activity::Probe,
            Self::Check(_) | Self::Transfer => Activity::Serf,
            Self::Exchange(exchange) => match exchange.kind {
                ExchangeKind::Periodic => Activity::PushPull,
                ExchangeKind::Join
                | ExchangeKind::RetryJoin
                | ExchangeKind::Reconnect
                | ExchangeKind::Snapshot => Activity::Serf,
            },
        }
    }
}

/// Writes one complete frame.
fn write(
    ctx: &mut Ctx<'_>,
    activity: Activity,
    id: StreamId,
    encoding: Encoding,
    message: &StreamMessage,
) {
    let nonce = ctx.nonce();
    let frame = seal_stream(
        encoding,
        message,
        ctx.envelope(),
        nonce,
        id.is_ours(),
        ctx.config.compress,
    );
    act(ctx, activity, id, StreamAction::Write(frame));
}

/// Lets the driver act on a stream.
fn act(ctx: &mut Ctx<'_>, activity: Activity, id: StreamId, action: StreamAction) {
    ctx.out.push(Output::Stream {
        activity,
        id,
        action,
    });
}
