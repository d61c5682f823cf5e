//! A blocking RPC connection to an agent. It sends one request at a time and receives records in
//! between.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::path::Path;
use std::time::Duration;

use socket2::Socket;
use villein::internal::os::address;
use villein::internal::os::sockets::keep_alive;
use villein_core::msgpack::Value;
use villein_daemon::rpc::protocol::{
    self as rpc, Body, Coordinate, Incoming, KeyOperation, KeyReport, Member, Request, RunRecord,
    RunSelection, Stats, WhyReport,
};
use villein_daemon::sys::{socket_file, wait_readable};

use crate::go;
use villein_daemon::config::TokenFile;

/// Timeout for connecting, for sending a request, and for the reply to a request that needs no work
/// (see [`is_answered_at_once`]).
const TIMEOUT: Duration = Duration::from_secs(10);

/// Default RPC address of an agent.
const ADDRESS: &str = "127.0.0.1:7373";

/// Size of the read buffer in bytes. It lets the reply about a thousand members arrive in a few
/// reads.
const READ_BYTES: usize = 64 * 1024;

/// Maximum number and total bytes of records before an awaited reply. An agent queues fewer.
const RECORDS_WAITING_MAX: usize = 4_096;
const RECORDS_WAITING_BYTES_MAX: usize = 4 << 20;

/// The flags for the connection to the agent.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RpcArgs {
    /// RPC address of the agent, HOST:PORT or unix:PATH (default $SERF_RPC_ADDR, else
    /// 127.0.0.1:7373)
    #[arg(long, value_name = "ADDR")]
    pub(crate) rpc_addr: Option<String>,
    /// RPC token, visible to all users of this host (default $SERF_RPC_AUTH, else the content of
    /// $SERF_RPC_AUTH_FILE)
    #[arg(long, value_name = "TOKEN")]
    rpc_auth: Option<OsString>,
}

impl RpcArgs {
    /// Returns the RPC address. The flag takes precedence over the environment, even if it is
    /// empty. An empty variable counts as unset.
    fn address(&self) -> String {
        let text = |value: OsString| value.to_string_lossy().into_owned();
        let address = || variable("SERF_RPC_ADDR").map_or_else(|| ADDRESS.into(), text);
        self.rpc_addr.clone().unwrap_or_else(address)
    }

    /// Fails if no agent could ever be reached with these flags. The error is a complete message.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let text = self.address();
        if !text.starts_with("unix:") {
            address::split(&text)
                .map_err(|error| format!("Error: invalid RPC address: {error}"))?;
        }
        self.token().map(drop)
    }

    /// Returns the token, if there is one. The error is a complete message.
    fn token(&self) -> Result<Option<Vec<u8>>, String> {
        if let Some(token) = self.rpc_auth.clone().or_else(|| variable("SERF_RPC_AUTH")) {
            return Ok(Some(token.into_encoded_bytes()).filter(|token| !token.is_empty()));
        }
        let path = variable("SERF_RPC_AUTH_FILE");
        path.map(|path| TokenFile::read(Path::new(&path)).map(|file| file.token))
            .transpose()
    }
}

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Reason of a failed request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RpcError {
    /// The agent refused the request with this message.
    Refused(Vec<u8>),
    /// The agent closed the connection or sent invalid data.
    Closed,
    /// The agent sent too many records before the reply.
    Flooded,
    /// The request could not be sent.
    Unsent(String),
    /// The agent at this address sent nothing within [`TIMEOUT`].
    Silent(String),
}

impl fmt::Display for RpcError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(text) => f.write_str(&String::from_utf8_lossy(text)),
            Self::Closed => f.write_str("client closed"),
            Self::Flooded => {
                write!(
                    f,
                    "more than {RECORDS_WAITING_MAX} records or {RECORDS_WAITING_BYTES_MAX} bytes before the reply"
                )
            }
            Self::Unsent(text) => f.write_str(text),
            Self::Silent(address) => write!(
                f,
                "no answer from {address} within {} s. The host may be overloaded or its network lose packets: look at the \
                 agent's log. If the agent's process is stopped, continue it with kill -CONT; if it hangs, restart it",
                TIMEOUT.as_secs()
            ),
        }
    }
}

/// Reason why there is no usable connection. `Display` is a complete message.
#[derive(Debug)]
pub(crate) enum ConnectError {
    /// The file with the token cannot be read.
    Token(String),
    /// Nothing accepts the connection.
    Dial(String),
    /// The handshake or the authentication has failed.
    Rpc(RpcError),
}

impl From<RpcError> for ConnectError {
    fn from(error: RpcError) -> Self {
        Self::Rpc(error)
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason: &dyn fmt::Display = match self {
            Self::Token(message) => return f.write_str(message),
            Self::Dial(reason) => reason,
            Self::Rpc(error) => error,
        };
        write!(f, "Error connecting to Serf agent: {reason}")
    }
}

/// A message of a subscription.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Record {
    /// A line of the agent's log.
    Log(Vec<u8>),
    /// The fields of an event.
    Event(Vec<(Value, Value)>),
}

/// A message of a member about a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Word {
    /// Name of the member.
    pub(crate) from: Vec<u8>,
    /// Content of the member's response. `None` for an acknowledgement that the member has received
    /// the query.
    pub(crate) payload: Option<Vec<u8>>,
}

/// A connection to an agent.
trait Stream: Read + Write {
    /// Waits until a read does not block.
    fn wait(&self, timeout: Duration) -> io::Result<()>;
}

impl Stream for Socket {
    fn wait(&self, timeout: Duration) -> io::Result<()> {
        wait_readable(self, timeout)
    }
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

/// Returns `true` if a socket's timeout has passed. Unix reports that as `WouldBlock`.
fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

/// Returns Go's text for an error of a socket.
fn socket_error(error: &io::Error) -> String {
    if is_timeout(error) {
        "i/o timeout".into()
    } else {
        go::os_error(error)
    }
}

/// Connects to `host:port` or `unix:PATH`. A Unix socket is used only if its listener belongs to a
/// trusted user. The error is worded as that of Go's `net.Dial`.
fn dial(address: &str) -> Result<Box<dyn Stream>, String> {
    if let Some(path) = address.strip_prefix("unix:") {
        let failed = |error: io::Error| match error.kind() {
            ErrorKind::WouldBlock => format!("dial unix {path}: {}", socket_error(&error)),
            _ => format!("dial unix {path}: connect: {}", socket_error(&error)),
        };
        let agent = socket_file::connect(Path::new(path), TIMEOUT).map_err(failed)?;
        // Another user may have created the file, for example in a directory that all can write to.
        let listener = socket_file::peer(&agent).map_err(failed)?;
        if !listener.is_trusted {
            let user = listener.uid;
            return Err(format!(
                "dial unix {path}: the process that listens there belongs to user {user}; only your own user and root \
                 are trusted, and nothing was sent. If it is your agent, run the command as its user: \
                 sudo -u '#{user}' serf ..."
            ));
        }
        return Ok(Box::new(agent));
    }
    let agent = go::net::dial_tcp(address, TIMEOUT)?;
    // Otherwise `serf monitor` would not notice that the agent's host has vanished.
    keep_alive(&agent);
    agent
        .set_write_timeout(Some(TIMEOUT))
        .and_then(|()| agent.set_nodelay(true))
        .map_err(|error| go::os_error(&error))?;
    Ok(Box::new(Socket::from(agent)))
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
    waiting: VecDeque<(u64, Value)>,
    /// Bytes received since the last request.
    came: usize,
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
            came: 0,
        }
    }

    /// Connects, performs the handshake and authenticates. The error is a complete message.
    pub(crate) fn connect(args: &RpcArgs) -> Result<Self, String> {
        Self::try_connect(args).map_err(|error| error.to_string())
    }

    /// Same as [`Self::connect`], for callers that look at the error.
    pub(crate) fn try_connect(args: &RpcArgs) -> Result<Self, ConnectError> {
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

    /// Sends a request whose reply has no content, and waits for it. The error is a complete
    /// message that names what the command was `doing`.
    pub(crate) fn perform(&mut self, doing: &str, request: &Request) -> Result<(), String> {
        let reply = self.ask(request).map(drop);
        reply.map_err(|error| format!("Error {doing}: {error}"))
    }

    /// Returns the members that match the filters of a request, which are regular expressions
    /// evaluated by the agent. An empty status or name matches all. Only our agents report the
    /// encodings that each member supports. The error is a complete message.
    pub(crate) fn members_filtered(&mut self, request: &Request) -> Result<Vec<Member>, String> {
        self.ask_members(request)
            .map_err(|error| format!("Error retrieving members: {error}"))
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

    /// Returns the agent's statistics, by section. The error is a complete message.
    pub(crate) fn stats(&mut self) -> Result<Stats, String> {
        self.try_stats()
            .map_err(|error| format!("Error querying agent: {error}"))
    }

    /// Same as [`Self::stats`], for callers that look at the error.
    pub(crate) fn try_stats(&mut self) -> Result<Stats, RpcError> {
        let Body::Stats(stats) = self.ask(&Request::Stats)? else {
            return Err(RpcError::Closed);
        };
        Ok(stats)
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
        if let Some((_, event)) = self.waiting.pop_front() {
            return Ok(Some(event));
        }
        match self.incoming_within(wait)? {
            Some(Incoming::Record { value, .. }) => Ok(Some(value)),
            Some(Incoming::Reply { .. }) | None => Ok(None),
        }
    }

    /// Lets the members test their links, and returns the findings about `node`, or all if it is
    /// empty. The error is a complete message.
    pub(crate) fn why(&mut self, node: Vec<u8>) -> Result<WhyReport, String> {
        let error = match self.ask(&Request::Why { node }) {
            Ok(Body::Why(report)) => return Ok(report),
            Ok(_) => RpcError::Closed,
            Err(error) => error,
        };
        Err(format!(
            "Error testing the cluster: {}",
            newer_command(&error)
        ))
    }

    /// Starts a run. Returns the number of its request, and its members.
    pub(crate) fn run(&mut self, run: rpc::RunRequest) -> Result<(u64, RunSelection), RpcError> {
        let seq = self.send(&Request::Run(run))?;
        let Body::Run(selection) = self.reply(seq)? else {
            return Err(RpcError::Closed);
        };
        Ok((seq, selection))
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

    /// Returns `true` if anything has arrived since the last request or call.
    pub(crate) fn take_heard(&mut self) -> bool {
        std::mem::take(&mut self.came) > 0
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

    /// Performs a key operation on all members. Returns the error message, empty on success, and
    /// the members' results.
    pub(crate) fn keys(
        &mut self,
        operation: KeyOperation,
        key: Vec<u8>,
    ) -> Result<(Vec<u8>, KeyReport), RpcError> {
        let seq = self.send(&Request::Key { operation, key })?;
        match self.whole_reply(seq)? {
            (error, Body::Keys(report)) => Ok((error, report)),
            (error, _) if !error.is_empty() => Err(RpcError::Refused(error)),
            (_, _) => Err(RpcError::Closed),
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

    /// Sends a query to the cluster. [`Client::next_word`] returns its results.
    pub(crate) fn query(&mut self, query: rpc::Query) -> Result<(), String> {
        self.perform("sending query", &Request::Query(query))
    }

    /// Returns the next acknowledgement or response. Returns `None` when the query is finished, the
    /// connection is closed or a message has no sender.
    pub(crate) fn next_word(&mut self) -> Option<Word> {
        loop {
            let (_, record) = self.next_value()?;
            let bytes = |field| match record.get(field) {
                Some(Value::Text(bytes) | Value::Blob(bytes)) => bytes.clone(),
                _ => Vec::new(),
            };
            let payload = match &bytes("Type")[..] {
                b"ack" => None,
                b"response" => Some(bytes("Payload")),
                b"done" => return None,
                // A message type of a newer agent.
                _ => continue,
            };
            let from = bytes("From");
            return (!from.is_empty()).then_some(Word { from, payload });
        }
    }

    /// Returns the next event or log line. Returns `None` when the connection is closed.
    pub(crate) fn next_record(&mut self) -> Option<Record> {
        let (seq, value) = self.next_value()?;
        if self.monitor_seq == Some(seq) {
            return match value.get("Log") {
                Some(Value::Text(line) | Value::Blob(line)) => Some(Record::Log(line.clone())),
                _ => None,
            };
        }
        if let Value::Map(fields) = value {
            Some(Record::Event(fields))
        } else {
            None
        }
    }

    /// Returns the next record. Returns `None` when the connection is closed.
    fn next_value(&mut self) -> Option<(u64, Value)> {
        if let Some(waiting) = self.waiting.pop_front() {
            return Some(waiting);
        }
        // There is no timeout, because events may be rare.
        self.timeout = None;
        loop {
            match self.incoming().ok()? {
                Incoming::Record { seq, value } => return Some((seq, value)),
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
        self.came = 0;
        let (seq, bytes) = self.protocol.request(request);
        self.timeout = is_answered_at_once(request).then_some(TIMEOUT);
        let sent = self.agent.write_all(&bytes);
        sent.map_err(|error| RpcError::Unsent(socket_error(&error)))?;
        Ok(seq)
    }

    fn reply(&mut self, wanted: u64) -> Result<Body, RpcError> {
        let (error, body) = self.whole_reply(wanted)?;
        if error.is_empty() {
            Ok(body)
        } else {
            Err(RpcError::Refused(error))
        }
    }

    /// Returns the error message, empty on success, and the body. Some commands send a body in both
    /// cases.
    fn whole_reply(&mut self, wanted: u64) -> Result<(Vec<u8>, Body), RpcError> {
        loop {
            match self.incoming()? {
                Incoming::Reply { seq, error, body } if seq == wanted => return Ok((error, body)),
                // An agent that requires a token sends the header of a refusal twice.
                Incoming::Reply { .. } => {}
                Incoming::Record { seq, value } => {
                    // All bytes received so far belong to these records, except what the last read
                    // returned beyond them.
                    if self.waiting.len() >= RECORDS_WAITING_MAX
                        || self.came > RECORDS_WAITING_BYTES_MAX + READ_BYTES
                    {
                        return Err(RpcError::Flooded);
                    }
                    self.waiting.push_back((seq, value));
                }
            }
        }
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
            let ready = self.timeout.map_or(Ok(()), |it| self.agent.wait(it));
            match ready.and_then(|()| self.agent.read(&mut buffer)) {
                Ok(0) => return Err(RpcError::Closed),
                Ok(came) => {
                    self.came = self.came.saturating_add(came);
                    self.protocol.receive(&buffer[..came]);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if is_timeout(&error) => {
                    return Err(RpcError::Silent(self.address.clone()));
                }
                Err(_) => return Err(RpcError::Closed),
            }
        }
    }
}

/// Describes the error of a command that not all agents have.
pub(crate) fn newer_command(error: &RpcError) -> String {
    if *error == RpcError::Refused(rpc::texts::UNSUPPORTED_COMMAND.into()) {
        format!("{error}. This agent is HashiCorp's or an older Villein: ask another member")
    } else {
        error.to_string()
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
    use std::io::Cursor;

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
        while let Some(Record::Event(_)) = client.next_record() {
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
        assert!(matches!(tick, Ok(None)));
        agent
            .write_all(&[&header(1)[..], b"\x81\xa3Log\xa4last"].concat())
            .unwrap();
        agent.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(client.next_record(), Some(Record::Log(b"last".to_vec())));
        assert!(matches!(
            client.next_run_record(1, TIMEOUT),
            Err(RpcError::Closed)
        ));
    }
}
