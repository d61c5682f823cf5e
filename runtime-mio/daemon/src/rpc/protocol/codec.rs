//! Encodes and decodes the headers and bodies of the RPC protocol (rpc.md 2 and 3).
//!
//! Each structure is declared once, for both directions. A row such as `1 b"Prune" prune:
//! Reader::boolean` has the field's position in Go's struct, its key, its name here, and the function
//! that reads it. A function after `=>` converts it for writing. The rows are sorted by name, because
//! upstream writes the fields in that order. `formats/msgpack/structure.rs` in the core has the details.

use super::{
    Body, Coordinate, Details, Inherited, KeyReport, Member, Query, QueryRecord, REQUEST_BYTES_MAX,
    Request, Rings, RunRequest, RunSelection, StreamEvent, WhyFinding, WhyReport,
};
use villein_core::msgpack::{
    Dialect, Encode, Limits, Optional, ReadError, Reader, Writer, WrittenBy, nil_if_empty,
    read_fields, structure,
};

/// Limits for decoding requests.
pub(super) const LIMITS: Limits = Limits {
    length: REQUEST_BYTES_MAX,
    depth: 8,
};

/// The header of a request. A missing field keeps the value of the previous header (rpc.md 3).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) command: Vec<u8>,
    pub(super) seq: u64,
}

impl Header {
    /// Reads the next header and updates this one with its fields.
    pub(super) fn update(&mut self, reader: &mut Reader<'_>) -> Result<(), ReadError> {
        if reader.nil()? {
            *self = Self::default();
            return Ok(());
        }
        read_fields!(reader,
            0 b"Command" => self.command = text(reader)?,
            1 b"Seq" => self.seq = reader.uint()?,
        )
    }
}

structure! {
    Query {
        0 b"FilterNodes" filter_nodes: Reader::list(text) => nil_if_empty,
        1 b"FilterTags" filter_tags: map(text) => nil_if_empty,
        5 b"Name" name: text,
        6 b"Payload" payload: Reader::blob => blob_or_nil,
        3 b"RelayFactor" relay_factor: Reader::narrow("a relay factor of 8 bits is wanted"),
        2 b"RequestAck" request_ack: Reader::boolean,
        4 b"Timeout" timeout: Reader::int,
    }
}

structure! {
    RunRequest {
        0 b"Batch" batch: text,
        1 b"DryRun" dry_run: Reader::boolean,
        8 b"Exclude" exclude: Reader::list(text),
        2 b"FilterNodes" filter_nodes: unless_nil(|names| names.list(text)),
        3 b"FilterTags" filter_tags: map(text) => nil_if_empty,
        9 b"Heartbeat" heartbeat: Reader::uint,
        4 b"MaxErrors" max_errors: text,
        5 b"Name" name: text,
        10 b"Pause" pause: Reader::uint,
        6 b"Payload" payload: bytes => blob,
        7 b"Timeout" timeout: Reader::uint,
        11 b"WaitForRestart" wait_for_restart: Reader::uint,
    }
}

structure! {
    RunSelection {
        0 b"ID" id: text,
        4 b"Inherited" inherited: unless_nil(|runs| runs.list(Inherited::read)),
        1 b"Left" left: Reader::list(text),
        2 b"Members" members: Reader::list(text),
        3 b"Process" process: text,
    }
}

structure! {
    Inherited {
        0 b"ID" id: text,
        1 b"Orderly" is_orderly: Reader::boolean,
        2 b"Reason" reason: text,
        3 b"State" state: text,
    }
}

structure! {
    Member {
        1 b"Addr" addr: bytes => blob,
        10 b"DelegateCur" delegate[2]: version,
        9 b"DelegateMax" delegate[1]: version,
        8 b"DelegateMin" delegate[0]: version,
        13 b"Details" details: present(Details::read) => omit_none,
        11 b"Encoding" encoding: present(text) => omit_none,
        12 b"Failure" failure: present(text) => omit_none,
        0 b"Name" name: text,
        2 b"Port" port: Reader::narrow("a port is wanted"),
        7 b"ProtocolCur" protocol[2]: version,
        6 b"ProtocolMax" protocol[1]: version,
        5 b"ProtocolMin" protocol[0]: version,
        4 b"Status" status: text,
        3 b"Tags" tags: map(text),
    }
}

structure! {
    Details {
        0 b"Age" age: present(Reader::uint) => omit_none,
        1 b"Pending" is_pending: Reader::boolean,
        2 b"Reason" reason: text,
        3 b"Release" release: text,
        4 b"Since" since: present(Reader::uint) => omit_none,
        5 b"Suspected" is_suspected: Reader::boolean,
    }
}

structure! {
    KeyReport {
        0 b"Keys" keys: unless_nil(|reader| map(reader, Reader::uint)),
        1 b"Messages" messages: map(text),
        2 b"NumErr" errors: Reader::uint,
        3 b"NumNodes" nodes: Reader::uint,
        4 b"NumResp" responses: Reader::uint,
        5 b"Rings" rings: present(rings) => omit_none,
    }
}

structure! {
    Coordinate {
        0 b"Adjustment" adjustment: Reader::float,
        1 b"Error" error: Reader::float,
        2 b"Height" height: Reader::float,
        3 b"Vec" vec: Reader::list(Reader::float) => nil_if_empty,
    }
}

structure! {
    WhyReport {
        0 b"Answered" answered: Reader::uint,
        1 b"Asked" asked: Reader::uint,
        2 b"Evidence" evidence: Reader::list(text),
        3 b"Findings" findings: Reader::list(WhyFinding::read),
        4 b"Matrix" matrix: map(|row| row.list(text)),
        5 b"Notes" notes: Reader::list(text),
    }
}

structure! {
    WhyFinding {
        0 b"Cause" cause: text,
        1 b"Evidence" evidence: Reader::list(text),
        2 b"Member" member: text,
        3 b"Since" since: text,
        4 b"Text" text: text,
        5 b"With" with: Reader::list(text),
    }
}

/// Encodes a request: header and body.
pub(super) fn write_request(seq: u64, request: &Request) -> Vec<u8> {
    let mut w = Writer::new(Dialect::Rpc);
    w.structure()
        .field(b"Command", request.command())
        .field(b"Seq", seq);
    request.write_body(&mut w);
    w.finish()
}

/// Encodes a reply: header and body in one buffer.
pub(super) fn write_reply(seq: u64, error: &[u8], body: &Body) -> Vec<u8> {
    let mut w = header(seq, error);
    body.write(&mut w);
    w.finish()
}

/// Starts a reply with its header. Both fields are always present (rpc.md 3).
pub(super) fn header(seq: u64, error: &[u8]) -> Writer {
    let mut w = Writer::new(Dialect::Rpc);
    w.structure().field(b"Error", error).field(b"Seq", seq);
    w
}

/// Reads the header of a reply: the request number and the error text.
pub(super) fn read_header(reader: &mut Reader<'_>) -> Result<(u64, Vec<u8>), ReadError> {
    let mut seq = 0;
    let mut error = Vec::new();
    read_fields!(reader,
        0 b"Error" => error = text(reader)?,
        1 b"Seq" => seq = reader.uint()?,
    )?;
    Ok((seq, error))
}

/// Encodes a record of a stream. `id` is the number of a query on this connection.
pub(super) fn write_event(seq: u64, event: &StreamEvent, id: u64) -> Vec<u8> {
    let mut w = header(seq, &[]);
    let record = w.structure();
    match event {
        StreamEvent::Members { kind, members } => record
            .field(b"Event", kind.to_string().as_str())
            .field(b"Members", members),
        StreamEvent::User {
            ltime,
            name,
            payload,
            coalesce,
        } => record
            .field(b"Coalesce", coalesce)
            .field(b"Event", "user")
            .field(b"LTime", ltime)
            .field(b"Name", name)
            .field(b"Payload", blob_or_nil(payload)),
        StreamEvent::Query {
            ltime,
            name,
            payload,
        } => record
            .field(b"Event", "query")
            .field(b"ID", id)
            .field(b"LTime", ltime)
            .field(b"Name", name)
            .field(b"Payload", blob_or_nil(payload)),
        StreamEvent::Missed { count, reason } => record
            .field(b"Count", count)
            .field(b"Event", "missed")
            .field(b"Reason", reason.name()),
    };
    w.finish()
}

/// Encodes a record of a monitor.
pub(super) fn write_log(seq: u64, line: &[u8]) -> Vec<u8> {
    let mut w = header(seq, &[]);
    w.structure().field(b"Log", line);
    w.finish()
}

/// Encodes a record of a query.
pub(super) fn write_query_record(seq: u64, record: &QueryRecord) -> Vec<u8> {
    let (from, payload, kind): (&[u8], Option<&[u8]>, &str) = match record {
        QueryRecord::Ack { from } => (from, None, "ack"),
        QueryRecord::Response { from, payload } => (from, payload.as_deref(), "response"),
        QueryRecord::Done => (&[], None, "done"),
    };
    let mut w = header(seq, &[]);
    w.structure()
        .field(b"From", from)
        .field(b"Payload", payload.map(blob))
        .field(b"Type", kind);
    w.finish()
}

/// A function that reads one value.
pub(super) type Read<'a, T> = fn(&mut Reader<'a>) -> Result<T, ReadError>;

pub(super) fn text(reader: &mut Reader<'_>) -> Result<Vec<u8>, ReadError> {
    Ok(reader.text()?.to_vec())
}

fn bytes(reader: &mut Reader<'_>) -> Result<Vec<u8>, ReadError> {
    Ok(reader.raw()?.into_owned())
}

fn version(reader: &mut Reader<'_>) -> Result<u8, ReadError> {
    reader.narrow("a version of 8 bits is wanted")
}

pub(super) fn handshake_version(reader: &mut Reader<'_>) -> Result<i32, ReadError> {
    i32::try_from(reader.int()?).map_err(|_| ReadError::Invalid("a version of 32 bits is wanted"))
}

fn rings(reader: &mut Reader<'_>) -> Result<Rings, ReadError> {
    map(reader, |ring| unless_nil(ring, |keys| keys.list(text)))
}

/// Reads a map with text keys, in the order received.
pub(super) fn map<'a, T>(
    reader: &mut Reader<'a>,
    read: Read<'a, T>,
) -> Result<Vec<(Vec<u8>, T)>, ReadError> {
    let mut pairs = Vec::new();
    for _ in 0..reader.map()? {
        pairs.push((text(reader)?, read(reader)?));
    }
    Ok(pairs)
}

/// Reads a value. Returns `None` if it is nil.
pub(super) fn unless_nil<'a, T>(
    reader: &mut Reader<'a>,
    read: Read<'a, T>,
) -> Result<Option<T>, ReadError> {
    if reader.nil()? {
        return Ok(None);
    }
    read(reader).map(Some)
}

/// Reads a field that is `None` only if it is missing.
fn present<'a, T>(reader: &mut Reader<'a>, read: Read<'a, T>) -> Result<Option<T>, ReadError> {
    read(reader).map(Some)
}

/// Marks bytes as a byte string, because they would otherwise be written as text.
pub(super) fn blob(bytes: &[u8]) -> impl Encode {
    WrittenBy(|w| _ = w.blob(bytes))
}

pub(super) fn blob_or_nil(bytes: &Option<Vec<u8>>) -> impl Encode {
    bytes.as_deref().map(blob)
}

pub(super) const fn omit_none<T>(value: &Option<T>) -> Optional<&T> {
    Optional(value.as_ref())
}

pub(super) fn omit_false(flag: &bool) -> Optional<bool> {
    Optional(flag.then_some(true))
}
