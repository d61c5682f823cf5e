//! Encodes and decodes headers and records, and the values of fields (rpc.md 2 and 3).

use villein_core::internal::msgpack::{
    Dialect, Encode, Limits, Optional, ReadError, Reader, Writer, WrittenBy, read_fields,
};

use super::{Body, QueryRecord, REQUEST_BYTES_MAX, Request, Rings, StreamEvent};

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

/// Encodes a successful reply with the body [`Body::Members`].
pub(super) fn write_members(seq: u64, members: &impl Encode) -> Vec<u8> {
    let mut w = header(seq, &[]);
    members.encode(w.map(1).text(b"Members"));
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

pub(super) fn bytes(reader: &mut Reader<'_>) -> Result<Vec<u8>, ReadError> {
    Ok(reader.raw()?.into_owned())
}

pub(super) fn version(reader: &mut Reader<'_>) -> Result<u8, ReadError> {
    reader.narrow("a version of 8 bits is wanted")
}

pub(super) fn handshake_version(reader: &mut Reader<'_>) -> Result<i32, ReadError> {
    i32::try_from(reader.int()?).map_err(|_| ReadError::Invalid("a version of 32 bits is wanted"))
}

pub(super) fn rings(reader: &mut Reader<'_>) -> Result<Rings, ReadError> {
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
pub(super) fn present<'a, T>(
    reader: &mut Reader<'a>,
    read: Read<'a, T>,
) -> Result<Option<T>, ReadError> {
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
