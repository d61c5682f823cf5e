//! An RPC client.

use std::io::{BufReader, ErrorKind, Write};
use std::net::{TcpStream, ToSocketAddrs};

use crate::{PATIENCE, Value, map, text};

/// A connection to the RPC port of an agent.
pub struct Client {
    stream: BufReader<TcpStream>,
    seq: u64,
}

impl Client {
    /// Connects without a handshake.
    pub fn raw(addr: impl ToSocketAddrs) -> Self {
        let stream = TcpStream::connect(addr).expect("the agent listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("is set");
        Self {
            stream: BufReader::new(stream),
            seq: 0,
        }
    }

    /// Connects and completes the handshake.
    pub fn new(addr: impl ToSocketAddrs) -> Self {
        let mut client = Self::raw(addr);
        assert_eq!(
            client.call("handshake", Some(map([("Version", Value::Uint(1))]))),
            ""
        );
        client
    }

    /// Returns the connection itself.
    pub fn socket(&self) -> &TcpStream {
        self.stream.get_ref()
    }

    /// Sends a request without waiting. Returns its number.
    pub fn send(&mut self, command: &str, body: Option<Value>) -> u64 {
        self.send_all([(command, body)])
    }

    /// Sends requests in one write. Returns the number of the last one.
    pub fn send_all<'a>(
        &mut self,
        requests: impl IntoIterator<Item = (&'a str, Option<Value>)>,
    ) -> u64 {
        let mut bytes = Vec::new();
        for (command, body) in requests {
            self.seq += 1;
            map([("Command", text(command)), ("Seq", Value::Uint(self.seq))]).encode(&mut bytes);
            body.into_iter().for_each(|body| body.encode(&mut bytes));
        }
        self.socket().write_all(&bytes).expect("is sent");
        self.seq
    }

    /// Reads the next value. Returns `None` if the connection has ended.
    #[track_caller]
    pub fn receive(&mut self) -> Option<Value> {
        match Value::read(&mut self.stream) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => panic!("no answer in time"),
            read => read.ok(),
        }
    }

    /// Reads the next header, which must be for the request `seq`. Returns its error, which is
    /// empty for success.
    #[track_caller]
    pub fn header(&mut self, seq: u64) -> String {
        let header = self.receive().expect("a header");
        assert_eq!(header.field("Seq").uint(), seq, "{header:?}");
        header.field("Error").text()
    }

    /// Reads the next record of the stream, monitor or query `seq`.
    #[track_caller]
    pub fn record(&mut self, seq: u64) -> Value {
        assert_eq!(self.header(seq), "");
        self.receive().expect("a record")
    }

    /// Sends a request and returns the error of its response, which is empty for success.
    #[track_caller]
    pub fn call(&mut self, command: &str, body: Option<Value>) -> String {
        let seq = self.send(command, body);
        self.header(seq)
    }

    /// Sends a request that must succeed, and starts a stream, a monitor or a query. Returns the
    /// number for [`Client::record`].
    #[track_caller]
    pub fn subscribe(&mut self, command: &str, body: Option<Value>) -> u64 {
        let seq = self.send(command, body);
        assert_eq!(self.header(seq), "", "{command}");
        seq
    }

    /// Starts a stream of events, for example `user:deploy`. Returns its number for
    /// [`Client::record`].
    pub fn stream(&mut self, kind: &str) -> u64 {
        self.subscribe("stream", Some(map([("Type", text(kind))])))
    }

    /// Sends a user event, which must succeed.
    pub fn event(&mut self, name: &str, payload: &str) {
        let body = map([
            ("Coalesce", Value::Bool(false)),
            ("Name", text(name)),
            ("Payload", text(payload)),
        ]);
        assert_eq!(self.call("event", Some(body)), "");
    }

    /// Sets a tag. Returns the error, which is empty for success.
    pub fn set_tag(&mut self, key: &str, value: &str) -> String {
        self.call("tags", Some(map([("Tags", map([(key, text(value))]))])))
    }

    /// Sends a request that must succeed, and returns the body of its response.
    #[track_caller]
    pub fn ask(&mut self, command: &str, body: Option<Value>) -> Value {
        assert_eq!(self.call(command, body), "", "{command}");
        self.receive().expect("a body")
    }

    /// Returns the names and statuses of the members, sorted: `n1 alive, n2 failed`.
    pub fn members(&mut self) -> String {
        let body = self.ask("members", None);
        let row = |member: &Value| {
            format!(
                "{} {}",
                member.field("Name").text(),
                member.field("Status").text()
            )
        };
        let mut rows: Vec<String> = body.field("Members").list().iter().map(row).collect();
        rows.sort();
        rows.join(", ")
    }
}
