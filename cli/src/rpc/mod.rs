//! A blocking RPC connection to an agent.
//!
//! [`Client`] has a method for each request whose reply has content. Most send the request and wait
//! for its reply. A subscription (stream, monitor, query, run) goes on with *records*, which may
//! also arrive while the client waits for another reply. Those are queued, up to a limit.
//!
//! `args.rs` has the flags that name the agent, `dial.rs` opens the socket, and `error.rs` has the
//! errors with their hints. The encoding is in [`villein_daemon::rpc_protocol`].

mod args;
mod dial;
mod error;
mod net;

use std::collections::VecDeque;
use std::io::{ErrorKind, Read as _, Write as _};
use std::time::Duration;

use villein_core::internal::msgpack::Value;
use villein_daemon::rpc_protocol::{
    self as rpc, Body, Coordinate, Incoming, KeyOperation, KeyReport, Member, Request, RunRecord,
    RunSelection, Stats, WhyReport,
};

pub(crate) use self::args::RpcArgs;
use self::dial::{Stream, dial, is_timeout, socket_error};
pub(crate) use self::error::{ConnectError, RpcError};
use crate::error::ErrorMessage;
use crate::output::lossy;

/// Timeout for connecting, for sending a request, and for the reply to a request that needs no work
/// (see [`is_answered_at_once`]).
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// How long an agent may be silent about a query before it is asked whether it still runs.
const QUERY_SILENCE: Duration = Duration::from_secs(3);

/// Size of the read buffer in bytes. It lets the reply about a thousand members arrive in a few
/// reads.
const READ_BYTES: usize = 64 * 1024;

/// Maximum number and total bytes of records before an awaited reply. An agent queues fewer.
const RECORDS_WAITING_MAX: usize = 4_096;
const RECORDS_WAITING_BYTES_MAX: usize = 4 << 20;

/// A message of a subscription.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum StreamRecord {
    /// A line of the agent's log.
    Log(Vec<u8>),
    /// The fields of an event.
    Event(Vec<(Value, Value)>),
}

/// A message of a member about a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum QueryRecord {
    /// The member has received the query.
    Ack { from: Vec<u8> },
    /// The member's handler has responded.
    Response { from: Vec<u8>, payload: Vec<u8> },
}

/// The result of a key operation. A failed one has a report too, which names the members.
pub(crate) struct KeyReply {
    /// `None` if all members have confirmed the operation.
    pub(crate) error: Option<String>,
    pub(crate) report: KeyReport,
}

/// A run that the agent has accepted.
pub(crate) struct AcceptedRun {
    /// The number of the request, which the records of the run carry.
    pub(crate) seq: u64,
    pub(crate) selection: RunSelection,
}

/// A reply before its error is looked at. Some commands send a body even with an error.
struct RawReply {
    /// Empty on success.
    error: Vec<u8>,
    body: Body,
}

/// A record before its fields are looked at.
struct RawRecord {
    /// The number of the request that has subscribed to it.
    seq: u64,
    value: Value,
}

/// Returns `true` if a running agent replies immediately. The reply to other requests comes when
/// the work is done; a leave, for example, waits for the cluster.
const fn is_answered_at_once(request: &Request) -> bool {
    !matches!(
        request,
        Request::Join { .. }
            | Request::Leave
            | Request::ForceLeave { .. }
            | Request::Tags { .. }
            | Request::Key { .. }
            | Request::Why { .. }
    )
}

/// An authenticated connection to an agent.
pub(crate) struct Client {
    /// The agent's address as given by the user.
    address: String,
    agent: Box<dyn Stream>,
    /// Timeout of each read.
    timeout: Option<Duration>,
    protocol: rpc::Client,
    /// Sequence number of the monitor request. Its records are log lines; all others are events.
    monitor_seq: Option<u64>,
    /// Records received while waiting for a reply.
    waiting: VecDeque<RawRecord>,
    /// Bytes received since the last request.
    received_bytes: usize,
}

impl Client {
    fn new(address: String, agent: Box<dyn Stream>) -> Self {
        Self {
            address,
            agent,
            timeout: None,
            protocol: rpc::Client::new(),
            monitor_seq: None,
            waiting: VecDeque::new(),
            received_bytes: 0,
        }
    }

    /// Connects, performs the handshake and authenticates.
    pub(crate) fn connect(args: &RpcArgs) -> Result<Self, ConnectError> {
        let token = args.token().map_err(ConnectError::Token)?;
        let address = args.address();
        let agent = dial(&address).map_err(ConnectError::Dial)?;
        let mut client = Self::new(address, agent);
        let version = rpc::VERSION;
        client.ask(&Request::Handshake { version })?;
        if let Some(key) = token {
            client.ask(&Request::Auth { key })?;
        }
        Ok(client)
    }

    /// Sends a request whose reply has no content, and waits for it. The error names what the
    /// command was `doing`.
    pub(crate) fn perform(&mut self, doing: &str, request: &Request) -> Result<(), ErrorMessage> {
        match self.ask(request) {
            Ok(_) => Ok(()),
            Err(error) => Err(error.context(&format!("Error {doing}"))),
        }
    }

    /// Returns the members that match the filters of a request, which are regular expressions
    /// evaluated by the agent. An empty status or name matches all. Only our agents report the
    /// encodings that each member supports.
    pub(crate) fn members_filtered(
        &mut self,
        request: &Request,
    ) -> Result<Vec<Member>, ErrorMessage> {
        self.ask_members(request)
            .map_err(|error| error.context("Error retrieving members"))
    }

    /// Returns all members.
    pub(crate) fn members(&mut self) -> Result<Vec<Member>, RpcError> {
        self.ask_members(&Request::Members)
    }

    fn ask_members(&mut self, request: &Request) -> Result<Vec<Member>, RpcError> {
        let Body::Members(members) = self.ask(request)? else {
            return Err(RpcError::Closed);
        };
        Ok(members)
    }

    /// Returns the agent's statistics, by section.
    pub(crate) fn stats(&mut self) -> Result<Stats, ErrorMessage> {
        self.try_stats()
            .map_err(|error| error.context("Error querying agent"))
    }

    /// Same as [`Self::stats`], for callers that look at the error.
    pub(crate) fn try_stats(&mut self) -> Result<Stats, RpcError> {
        let Body::Stats(stats) = self.ask(&Request::Stats)? else {
            return Err(RpcError::Closed);
        };
        Ok(stats)
    }

    /// Returns `None` if the agent refuses to send its statistics. This is for a check before a
    /// command's own request, which then reports the reason.
    pub(crate) fn stats_if_allowed(&mut self) -> Result<Option<Stats>, RpcError> {
        match self.try_stats() {
            Err(RpcError::Refused(_)) => Ok(None),
            stats => stats.map(Some),
        }
    }

    /// Returns who has answered a posted ping, or `None` if there is no reply within `wait`.
    pub(crate) fn ping_reply(&mut self, wait: Duration) -> Result<Option<Vec<Vec<u8>>>, RpcError> {
        match self.incoming_within(wait)? {
            Some(Incoming::Reply {
                body: Body::Pinged(answered),
                ..
            }) => Ok(Some(answered)),
            Some(_) => Err(RpcError::Closed),
            None => Ok(None),
        }
    }

    /// Returns the next record of a stream, or `None` if none has arrived within `wait`.
    pub(crate) fn next_event(&mut self, wait: Duration) -> Result<Option<Value>, RpcError> {
        if let Some(record) = self.waiting.pop_front() {
            return Ok(Some(record.value));
        }
        match self.incoming_within(wait)? {
            Some(Incoming::Record { value, .. }) => Ok(Some(value)),
            Some(Incoming::Reply { .. }) | None => Ok(None),
        }
    }

    /// Lets the members test their links, and returns the findings about `node`, or all if it is
    /// empty.
    pub(crate) fn why(&mut self, node: Vec<u8>) -> Result<WhyReport, ErrorMessage> {
        let error = match self.ask(&Request::Why { node }) {
            Ok(Body::Why(report)) => return Ok(report),
            Ok(_) => RpcError::Closed,
            Err(error) => error,
        };
        Err(error.context_of_newer_command("Error testing the cluster"))
    }

    /// Starts a run. [`Client::next_run_record`] returns its progress.
    pub(crate) fn run(&mut self, run: rpc::RunRequest) -> Result<AcceptedRun, RpcError> {
        let seq = self.send(&Request::Run(run))?;
        let Body::Run(selection) = self.reply(seq)? else {
            return Err(RpcError::Closed);
        };
        Ok(AcceptedRun { seq, selection })
    }

    /// Sends a request without waiting for its reply. If the connection is lost, the next read
    /// notices that.
    pub(crate) fn post(&mut self, request: &Request) {
        _ = self.send(request);
    }

    /// Returns the number of requests that have no reply yet.
    pub(crate) fn unanswered(&self) -> usize {
        self.protocol.unanswered()
    }

    /// Returns `true` if any bytes have arrived since the last request was sent, or since the last
    /// call of this function.
    pub(crate) fn take_heard(&mut self) -> bool {
        std::mem::take(&mut self.received_bytes) > 0
    }

    /// Returns the next record of a run, or `None` if none has arrived within `wait`.
    pub(crate) fn next_run_record(
        &mut self,
        run: u64,
        wait: Duration,
    ) -> Result<Option<RunRecord>, RpcError> {
        match self.incoming_within(wait)? {
            Some(Incoming::Record { seq, value }) if seq == run => Ok(RunRecord::read(&value)),
            Some(_) | None => Ok(None),
        }
    }

    /// Joins through the given addresses. Returns the number of contacted members.
    pub(crate) fn join(&mut self, existing: Vec<Vec<u8>>, replay: bool) -> Result<i64, RpcError> {
        let request = Request::Join { existing, replay };
        let Body::Joined(contacted) = self.ask(&request)? else {
            return Err(RpcError::Closed);
        };
        Ok(contacted)
    }

    /// Subscribes to the agent's log.
    pub(crate) fn monitor(&mut self, level: Vec<u8>) -> Result<(), RpcError> {
        let seq = self.send(&Request::Monitor { level })?;
        self.monitor_seq = Some(seq);
        self.reply(seq).map(drop)
    }

    /// Performs a key operation on all members. A reply without a report is an error.
    pub(crate) fn keys(
        &mut self,
        operation: KeyOperation,
        key: Vec<u8>,
    ) -> Result<KeyReply, RpcError> {
        let seq = self.send(&Request::Key { operation, key })?;
        let RawReply { error, body } = self.raw_reply(seq)?;
        match body {
            Body::Keys(report) if error.is_empty() => Ok(KeyReply {
                error: None,
                report,
            }),
            // No member was asked, so the agent itself has refused.
            Body::Keys(report) if report.nodes == 0 && operation == KeyOperation::Status => {
                Err(RpcError::Refused(error))
            }
            Body::Keys(report) => Ok(KeyReply {
                error: Some(lossy(&error)),
                report,
            }),
            _ if error.is_empty() => Err(RpcError::Closed),
            _ => Err(RpcError::Refused(error)),
        }
    }

    /// Returns the network coordinate of a member, if it is known.
    pub(crate) fn coordinate(&mut self, node: Vec<u8>) -> Result<Option<Coordinate>, RpcError> {
        let request = Request::GetCoordinate { node };
        let Body::Coordinate(coordinate) = self.ask(&request)? else {
            return Err(RpcError::Closed);
        };
        Ok(coordinate)
    }

    /// Sends a query to the cluster. [`Client::next_query_record`] returns its results.
    pub(crate) fn query(&mut self, query: rpc::Query) -> Result<(), ErrorMessage> {
        self.perform("sending query", &Request::Query(query))
    }

    /// Returns the next acknowledgement or response. Returns `None` when the query is finished or a
    /// message has no sender.
    pub(crate) fn next_query_record(&mut self) -> Result<Option<QueryRecord>, RpcError> {
        loop {
            let fields = self.next_query_fields()?;
            let bytes = |key| bytes_field(&fields, key).unwrap_or_default();
            let from = bytes("From").to_vec();
            let has_sender = !from.is_empty();
            match bytes("Type") {
                b"ack" if has_sender => return Ok(Some(QueryRecord::Ack { from })),
                b"response" if has_sender => {
                    let payload = bytes("Payload").to_vec();
                    return Ok(Some(QueryRecord::Response { from, payload }));
                }
                b"ack" | b"response" | b"done" => return Ok(None),
                // A message type of a newer agent.
                _ => {}
            }
        }
    }

    /// Only the agent knows the default timeout of a query. So instead of a deadline, a silent agent gets a
    /// request, to which it must reply at once.
    fn next_query_fields(&mut self) -> Result<Value, RpcError> {
        if let Some(waiting) = self.waiting.pop_front() {
            return Ok(waiting.value);
        }
        loop {
            let incoming = match self.incoming_within(QUERY_SILENCE)? {
                Some(incoming) => incoming,
                None => {
                    self.post(&Request::Stats);
                    self.incoming()?
                }
            };
            if let Incoming::Record { value, .. } = incoming {
                return Ok(value);
            }
        }
    }

    /// Returns the next event or log line. Returns `None` when the connection is closed.
    pub(crate) fn next_record(&mut self) -> Option<StreamRecord> {
        let RawRecord { seq, value } = self.next_raw_record()?;
        if self.monitor_seq == Some(seq) {
            let line = bytes_field(&value, "Log")?;
            return Some(StreamRecord::Log(line.to_vec()));
        }
        if let Value::Map(fields) = value {
            Some(StreamRecord::Event(fields))
        } else {
            None
        }
    }

    /// Returns the next record. Returns `None` when the connection is closed.
    fn next_raw_record(&mut self) -> Option<RawRecord> {
        if let Some(waiting) = self.waiting.pop_front() {
            return Some(waiting);
        }
        // There is no timeout, because events may be rare.
        self.timeout = None;
        loop {
            match self.incoming().ok()? {
                Incoming::Record { seq, value } => return Some(RawRecord { seq, value }),
                // A late reply to an earlier request is ignored.
                Incoming::Reply { .. } => {}
            }
        }
    }

    /// Sends a request and waits for its reply.
    pub(crate) fn ask(&mut self, request: &Request) -> Result<Body, RpcError> {
        let seq = self.send(request)?;
        self.reply(seq)
    }

    fn send(&mut self, request: &Request) -> Result<u64, RpcError> {
        self.received_bytes = 0;
        let (seq, bytes) = self.protocol.request(request);
        self.timeout = if is_answered_at_once(request) {
            Some(TIMEOUT)
        } else {
            None
        };
        let sent = self.agent.write_all(&bytes);
        sent.map_err(|error| RpcError::Unsent(socket_error(&error)))?;
        Ok(seq)
    }

    fn reply(&mut self, wanted: u64) -> Result<Body, RpcError> {
        let RawReply { error, body } = self.raw_reply(wanted)?;
        if error.is_empty() {
            Ok(body)
        } else {
            Err(RpcError::Refused(error))
        }
    }

    /// Waits for the reply with this number, and queues the records that come before it.
    fn raw_reply(&mut self, wanted: u64) -> Result<RawReply, RpcError> {
        let takes_time = self.timeout.is_none();
        loop {
            let incoming = match takes_time {
                true => self.incoming_while_agent_runs()?,
                false => self.incoming()?,
            };
            match incoming {
                Incoming::Reply { seq, error, body } if seq == wanted => {
                    return Ok(RawReply { error, body });
                }
                // An agent that requires a token sends the header of a refusal twice.
                Incoming::Reply { .. } => {}
                Incoming::Record { seq, value } => {
                    // All bytes received so far belong to these records, except what the last read
                    // returned beyond them.
                    if self.waiting.len() >= RECORDS_WAITING_MAX
                        || self.received_bytes > RECORDS_WAITING_BYTES_MAX + READ_BYTES
                    {
                        return Err(RpcError::Flooded);
                    }
                    self.waiting.push_back(RawRecord { seq, value });
                }
            }
        }
    }

    /// Returns the next message of an agent that is working on a request, unless the agent is frozen. It
    /// serves the requests of a connection in turn, so the test needs another connection.
    fn incoming_while_agent_runs(&mut self) -> Result<Incoming, RpcError> {
        let mut is_frozen = false;
        loop {
            // The reply may have arrived during the test.
            let wait = if is_frozen { Duration::ZERO } else { TIMEOUT };
            let incoming = self.incoming_within(wait)?;
            self.timeout = None;
            match incoming {
                Some(incoming) => return Ok(incoming),
                None if is_frozen => return Err(self.silent()),
                None => is_frozen = self.is_frozen(),
            }
        }
    }

    /// Returns `true` if the agent's host accepts a new connection, but the agent does not answer on it.
    fn is_frozen(&self) -> bool {
        dial(&self.address).is_ok_and(|agent| {
            let version = rpc::VERSION;
            let reply = Self::new(self.address.clone(), agent).ask(&Request::Handshake { version });
            matches!(reply, Err(RpcError::Silent(_)))
        })
    }

    /// Returns the error for an agent that has not replied in time.
    pub(crate) fn silent(&self) -> RpcError {
        RpcError::Silent(self.address.clone())
    }

    /// Returns the next message, or `None` if the agent is silent for `wait`.
    fn incoming_within(&mut self, wait: Duration) -> Result<Option<Incoming>, RpcError> {
        self.timeout = Some(wait);
        match self.incoming() {
            Err(RpcError::Silent(_)) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Reads until a complete message has arrived.
    fn incoming(&mut self) -> Result<Incoming, RpcError> {
        let mut buffer = vec![0; READ_BYTES];
        loop {
            if let Some(incoming) = self
                .protocol
                .next_incoming()
                .map_err(|_| RpcError::Closed)?
            {
                return Ok(incoming);
            }
            let ready = match self.timeout {
                Some(timeout) => self.agent.wait(timeout),
                None => Ok(()),
            };
            match ready.and_then(|()| self.agent.read(&mut buffer)) {
                Ok(0) => return Err(RpcError::Closed),
                Ok(count) => {
                    self.received_bytes = self.received_bytes.saturating_add(count);
                    self.protocol.receive(&buffer[..count]);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if is_timeout(&error) => {
                    return Err(self.silent());
                }
                Err(_) => return Err(RpcError::Closed),
            }
        }
    }
}

/// Returns a field of a record that is a string or binary data.
pub(crate) fn bytes_field<'a>(record: &'a Value, key: &str) -> Option<&'a [u8]> {
    match record.get(key)? {
        Value::Text(bytes) | Value::Blob(bytes) => Some(bytes),
        _ => None,
    }
}

/// Returns a value of a section of the statistics.
pub(crate) fn statistic<'a>(stats: &'a Stats, section: &str, key: &str) -> Option<&'a [u8]> {
    let (_, entries) = stats.iter().find(|(name, _)| name == section.as_bytes())?;
    let (_, value) = entries.iter().find(|(name, _)| name == key.as_bytes())?;
    Some(value)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::io::{self, Cursor, Read, Write};

    use super::*;

    /// An agent that sends fixed data and ignores requests.
    struct Told(Cursor<Vec<u8>>);

    impl Read for Told {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read(buffer)
        }
    }

    impl Write for Told {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Stream for Told {
        fn wait(&self, _: Duration) -> io::Result<()> {
            Ok(())
        }
    }

    fn header(seq: u8) -> Vec<u8> {
        [&b"\x82\xa5Error\xa0\xa3Seq"[..], &[seq]].concat()
    }

    /// Returns the result of a monitor request whose reply comes after `records` records of `bytes`
    /// bytes each.
    fn monitor(records: usize, bytes: usize) -> (Result<(), RpcError>, Client) {
        let text = [
            &b"\x81\xa3Log\xdb"[..],
            &u32::try_from(bytes).unwrap().to_be_bytes(),
            &vec![b'x'; bytes],
        ]
        .concat();
        let record = [header(1), text].concat();
        let said = [header(1), record.repeat(records), header(2)].concat();
        let mut client = Client::new(String::new(), Box::new(Told(Cursor::new(said))));
        client.ask(&Request::Stream { kind: "*".into() }).unwrap();
        (client.monitor(b"info".to_vec()), client)
    }

    #[test]
    fn records_before_a_reply_are_kept_up_to_a_bound() {
        let (monitored, mut client) = monitor(RECORDS_WAITING_MAX, 1);
        assert_eq!(monitored, Ok(()));
        let mut records = 0;
        while let Some(StreamRecord::Event(_)) = client.next_record() {
            records += 1;
        }
        assert_eq!(records, RECORDS_WAITING_MAX);
        assert_eq!(
            monitor(RECORDS_WAITING_MAX + 1, 1).0,
            Err(RpcError::Flooded)
        );
    }

    #[test]
    fn records_before_a_reply_are_bounded_in_bytes_too() {
        let bytes = 1 << 19;
        assert_eq!(monitor(RECORDS_WAITING_BYTES_MAX / bytes, bytes).0, Ok(()));
        assert_eq!(
            monitor(RECORDS_WAITING_BYTES_MAX / bytes + 2, bytes).0,
            Err(RpcError::Flooded)
        );
    }

    #[test]
    fn an_agent_may_take_any_time_to_do_something_and_little_to_say_what_it_knows() {
        let said = [header(1), header(2), header(3), header(4)].concat();
        let mut client = Client::new(String::new(), Box::new(Told(Cursor::new(said))));
        client.ask(&Request::Leave).unwrap();
        assert_eq!(client.timeout, None);
        client.ask(&Request::Stream { kind: "*".into() }).unwrap();
        assert_eq!(client.timeout, Some(TIMEOUT));
        let (node, prune) = (b"n1".to_vec(), false);
        client.ask(&Request::ForceLeave { node, prune }).unwrap();
        assert_eq!(client.timeout, None);
        client.ask(&Request::Stream { kind: "*".into() }).unwrap();
        assert_eq!(client.next_record(), None);
        assert_eq!(client.timeout, None, "the next event may come in a year");
    }

    #[test]
    fn a_record_arrives_after_an_empty_wait_and_the_end_of_the_connection() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut client = Client::new(String::new(), dial(&address).unwrap());
        let (mut agent, _) = listener.accept().unwrap();
        agent.write_all(&header(1)).unwrap();
        client.monitor(b"info".to_vec()).unwrap();
        let tick = client.next_run_record(1, Duration::from_millis(1));
        assert_matches!(tick, Ok(None));
        agent
            .write_all(&[&header(1)[..], b"\x81\xa3Log\xa4last"].concat())
            .unwrap();
        agent.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(
            client.next_record(),
            Some(StreamRecord::Log(b"last".to_vec()))
        );
        assert_matches!(client.next_run_record(1, TIMEOUT), Err(RpcError::Closed));
    }
}
