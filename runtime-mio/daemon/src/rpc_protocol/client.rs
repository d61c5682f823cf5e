//! The client side of one connection: encodes requests, and decodes replies and records.
//!
//! The agent sends MessagePack objects without any framing. Each message is a header with a
//! request's number and an error, and nothing in it says whether a second object follows. So the
//! client remembers what each request expects: the first header with a number is the reply, and
//! later ones announce records, if the request has subscribed to any.

use std::collections::{BTreeMap, BTreeSet};

use villein_core::internal::msgpack::{Limits, ReadError, Reader, Scan, Value};

use super::codec::{read_header, write_request};
use super::commands::BodyKind;
use super::texts::KnownError;
use super::{Body, Request};

/// Limits for decoding. They are higher than a server's, because an agent may have many members and
/// is trusted more than a client.
const LIMITS: Limits = Limits {
    length: 1 << 28,
    depth: 16,
};

/// One connection to an agent.
#[derive(Clone, Debug, Default)]
pub struct Client {
    /// The number of the last request.
    sent: u64,
    /// Received bytes that have not been decoded yet.
    input: Vec<u8>,
    /// Scan position in the header at the front of `input`, or in the object after it.
    scan: Scan,
    /// Length of a complete header in bytes, if an object follows it.
    header: Option<usize>,
    /// The kind of body that each unanswered request expects, by request number.
    waiting: BTreeMap<u64, BodyKind>,
    /// Requests that get records after their reply.
    subscribed: BTreeSet<u64>,
}

/// A message from an agent.
#[derive(Clone, Debug, PartialEq)]
pub enum Incoming {
    /// The reply to a request.
    Reply {
        /// The request's number.
        seq: u64,
        /// The error text; empty on success.
        error: Vec<u8>,
        /// The body after the header.
        body: Body,
    },
    /// A record of a stream, a monitor or a query.
    Record {
        /// The number of the request that started it.
        seq: u64,
        /// The record. Its fields depend on the request.
        value: Value,
    },
}

impl Client {
    /// Makes a client that has sent nothing yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Assigns a number to a request. Returns the number and the encoded request.
    pub fn request(&mut self, request: &Request) -> (u64, Vec<u8>) {
        self.sent = self.sent.saturating_add(1);
        self.waiting.insert(self.sent, request.reply_kind());
        if matches!(
            request,
            Request::Stream { .. } | Request::Monitor { .. } | Request::Query(_) | Request::Run(_)
        ) {
            self.subscribed.insert(self.sent);
        }
        (self.sent, write_request(self.sent, request))
    }

    /// Returns the number of requests that have no reply yet.
    pub fn unanswered(&self) -> usize {
        self.waiting.len()
    }

    /// Adds bytes received from the agent.
    pub fn receive(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// Returns the next reply or record, or `None` if it is not complete.
    ///
    /// # Errors
    /// Returns an error if the agent's bytes are invalid.
    pub fn next_incoming(&mut self) -> Result<Option<Incoming>, ReadError> {
        if !self.is_whole()? {
            return Ok(None);
        }
        let mut reader = Reader::new(&self.input, LIMITS);
        match self.read(&mut reader) {
            Ok(incoming) => {
                let bytes = reader.position();
                self.input.drain(..bytes.min(self.input.len()));
                if let Incoming::Reply { seq, error, .. } = &incoming {
                    self.waiting.remove(seq);
                    if !error.is_empty() {
                        self.subscribed.remove(seq);
                    }
                }
                Ok(Some(incoming))
            }
            Err(ReadError::Incomplete) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns `true` if the next reply or record is complete. A long one arrives in many pieces,
    /// so each byte is scanned once and decoding starts only at the end.
    fn is_whole(&mut self) -> Result<bool, ReadError> {
        let mut begin = self.header.unwrap_or(0);
        loop {
            match self
                .scan
                .end(self.input.get(begin..).unwrap_or_default(), LIMITS)
            {
                Ok(_) => self.scan = Scan::NEW,
                Err(ReadError::Incomplete) => return Ok(false),
                Err(error @ ReadError::Invalid(_)) => return Err(error),
            }
            if self.header.take().is_some() {
                return Ok(true);
            }
            let mut reader = Reader::new(&self.input, LIMITS);
            let (seq, error) = read_header(&mut reader)?;
            match self.follows(seq, &error) {
                Follows::Body(BodyKind::None) => return Ok(true),
                Follows::Body(_) | Follows::Record => {
                    begin = reader.position();
                    self.header = Some(begin);
                }
            }
        }
    }

    fn read(&self, reader: &mut Reader<'_>) -> Result<Incoming, ReadError> {
        let (seq, error) = read_header(reader)?;
        Ok(match self.follows(seq, &error) {
            Follows::Body(kind) => Incoming::Reply {
                seq,
                error,
                body: kind.read(reader)?,
            },
            Follows::Record => Incoming::Record {
                seq,
                value: Value::read(reader)?,
            },
        })
    }

    /// Decides what follows the header with this number and error.
    fn follows(&self, seq: u64, error: &[u8]) -> Follows {
        // The agent has not run the command: it is unknown, or lacks a handshake or the token.
        let is_refused = || KnownError::read(error).is_some_and(KnownError::precedes_command);
        // A reply comes before every record of the same number.
        match self.waiting.get(&seq) {
            Some(&kind) if error.is_empty() => Follows::Body(kind),
            Some(&kind) if !is_refused() && kind.follows_error() => Follows::Body(kind),
            None if self.subscribed.contains(&seq) => Follows::Record,
            Some(_) | None => Follows::Body(BodyKind::None),
        }
    }
}

/// The object after a header.
enum Follows {
    Body(BodyKind),
    Record,
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::internal::msgpack::{Dialect, Writer};

    #[test]
    fn of_a_long_reply_that_comes_in_pieces_each_byte_is_looked_at_once() {
        let mut client = Client::new();
        let (seq, _) = client.request(&Request::Stats);
        let mut writer = Writer::new(Dialect::Rpc);
        writer.map(2).text("Error").text("").text("Seq").uint(seq);
        let header = writer.finish();
        let mut writer = Writer::new(Dialect::Rpc);
        writer.map(1).text("agent").map(3_000);
        for number in 0_u32..3_000 {
            writer.text(std::format!("key {number}")).text("value");
        }
        let bytes = [header.clone(), writer.finish()].concat();
        let (most, last) = bytes.split_at(bytes.len() - 1);
        let mut came = 0_usize;
        for piece in most.chunks(1_000) {
            client.receive(piece);
            came += piece.len();
            assert_eq!(client.next_incoming(), Ok(None));
            assert_eq!(
                (client.header, client.scan.position()),
                (Some(header.len()), came - header.len())
            );
        }
        client.receive(last);
        let Ok(Some(Incoming::Reply {
            body: Body::Stats(stats),
            ..
        })) = client.next_incoming()
        else {
            panic!("the reply is whole")
        };
        assert_eq!(
            (stats.len(), client.input.len(), client.header),
            (1, 0, None)
        );
    }
}
