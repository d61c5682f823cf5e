//! Serf's internal queries, which agents answer without a handler: the vote that decides which of
//! two agents keeps a name, and operations on gossip keys (protocol.md 2.9, gossip-wire.md 6.6 and
//! 6.7).
//!
//! Part of the simulator's model of HashiCorp's agent (`mod.rs`). A mark such as (U-27) names a
//! defect that the model keeps on purpose (deviations.md).

use std::net::SocketAddr;

use villein_core::internal::keyring::Keyring;
use villein_core::internal::msgpack::{Dialect, Limits, ReadError, Reader, Writer};
use villein_core::{
    Event, GossipAddr, Key, KeyOutcome, KeyRequest, Log, Name, Persist, Question, ShutdownReason,
};

use super::io::Io;
use super::roster::Roster;

pub(super) const PREFIX: &str = "_serf_";

/// The type bytes of the payloads.
const VOTE: u8 = 6;
const KEY_REQUEST: u8 = 7;
const KEY_RESPONSE: u8 = 8;

fn question(name: &str, payload: Vec<u8>) -> Question {
    Question {
        name: format!("{PREFIX}{name}").into_bytes().into(),
        payload: payload.into(),
        filters: Vec::new(),
        ack: false,
        relay_factor: 0,
        timeout: None,
    }
}

pub(super) fn vote(name: &Name) -> Question {
    question("conflict", name.as_bytes().to_vec())
}

pub(super) fn key_question(request: &KeyRequest) -> Question {
    let (name, key): (_, &[u8]) = match request {
        KeyRequest::Install(key) => ("install-key", key),
        KeyRequest::Use(key) => ("use-key", key),
        KeyRequest::Remove(key) => ("remove-key", key),
        KeyRequest::List | KeyRequest::Status => ("list-keys", &[]),
    };
    let mut payload = writer(KEY_REQUEST);
    payload.map(1).text("Key").blob(key);
    question(name, payload.finish())
}

/// Returns the response to an internal query, if it has one. `name` is without the prefix.
pub(super) fn answer(
    io: &mut Io,
    roster: &Roster,
    name: &[u8],
    payload: &[u8],
) -> Option<Box<[u8]>> {
    let mut answer;
    match name {
        b"conflict" if payload != io.config.name.as_bytes() => {
            answer = writer(VOTE);
            match roster.members.get(&Name::new(payload)) {
                Some(member) => {
                    let addr = member.info.addr;
                    let status = member.info.status;
                    answer.map(4).text("Addr").blob(addr.ip_bytes());
                    answer.text("Name").text(payload);
                    answer.text("Port").uint(addr.port().into());
                    answer.text("Status").uint(status as u64)
                }
                None => answer.nil(),
            };
        }
        b"install-key" | b"use-key" | b"remove-key" | b"list-keys" => {
            let error = change_keys(io, name, payload).err();
            let listed = io.keyring.keys().filter(|_| name == b"list-keys");
            let keys = Vec::from_iter(listed.map(Key::to_base64));
            answer = writer(KEY_RESPONSE);
            answer.map(4).text("Keys").array(keys.len());
            for key in keys.iter() {
                answer.text(key);
            }
            answer
                .text("PrimaryKey")
                .text(keys.first().map_or("", String::as_str));
            answer.text("Result").boolean(error.is_none());
            answer.text("Message").text(error.unwrap_or_default());
        }
        _ => return None,
    }
    Some(answer.finish().into())
}

fn change_keys(io: &mut Io, name: &[u8], payload: &[u8]) -> Result<(), String> {
    if io.keyring.is_empty() {
        return Err("No keyring to modify (encryption not enabled)".to_owned());
    }
    if name == b"list-keys" {
        return Ok(());
    }
    let mut bytes = Vec::new();
    read(payload, KEY_REQUEST, |_, reader| {
        bytes = reader.blob()?.unwrap_or_default();
        Ok(())
    });
    let key = Key::new(&bytes).map_err(|error| error.to_string())?;
    match name {
        b"install-key" => io.keyring.add(key).map_err(|error| error.to_string())?,
        b"remove-key" => io.keyring.remove(&key).map_err(|error| error.to_string())?,
        _ if io.keyring.keys().all(|known| *known != key) => {
            return Err("Requested key is not in the keyring".to_owned());
        }
        _ => {
            let others = io.keyring.keys().filter(|known| **known != key);
            io.keyring = Keyring::new([&key].into_iter().chain(others).cloned().collect());
        }
    }
    if io.config.serf.keyring_file {
        io.persist(Persist::Keyring(io.keyring.keys().cloned().collect()));
    }
    Ok(())
}

/// Adds a member's response to the result of an operation on keys.
pub(super) fn count_keys(outcome: &mut KeyOutcome, from: Name, payload: &[u8]) {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let mut succeeded = false;
    let mut message = String::new();
    read(payload, KEY_RESPONSE, |field, reader| {
        match field {
            b"Keys" => {
                for _ in 0..reader.array()? {
                    *outcome.keys.entry(text(reader.text()?)).or_default() += 1;
                }
            }
            b"PrimaryKey" => *outcome.primaries.entry(text(reader.text()?)).or_default() += 1,
            b"Message" => message = text(reader.text()?),
            b"Result" => succeeded = reader.boolean()?,
            _ => reader.skip()?,
        }
        Ok(())
    });
    outcome.responses += 1;
    if !succeeded {
        outcome.errors += 1;
        outcome.messages.insert(from, message);
    }
}

/// Returns the address at which a voter lists the name, if it does.
pub(super) fn voted_for(payload: &[u8]) -> Option<SocketAddr> {
    let mut ip = Vec::new();
    let mut port = 0;
    read(payload, VOTE, |field, reader| {
        match field {
            b"Addr" => ip = reader.blob()?.unwrap_or_default(),
            b"Port" => port = reader.uint()? as u16,
            _ => reader.skip()?,
        }
        Ok(())
    });
    Some(GossipAddr::from_bytes(&ip, port)?.socket_addr())
}

/// Stops the agent unless most answers are for it. So it also stops if nobody answers (U-27).
pub(super) fn end_vote(io: &mut Io, ours: u32, all: u32) {
    if ours > all / 2 {
        io.log(Log::ConflictWon(ours, all));
    } else {
        io.log(Log::ConflictLost(ours, all));
        io.emit(Event::Shutdown(ShutdownReason::NameConflict));
    }
}

fn writer(kind: u8) -> Writer {
    Writer::append_to(Dialect::Gossip, vec![kind])
}

/// Passes each field of a payload to `each`, up to the first error.
fn read<'a>(
    payload: &'a [u8],
    kind: u8,
    mut each: impl FnMut(&[u8], &mut Reader<'a>) -> Result<(), ReadError>,
) {
    let length = payload.len();
    let depth = 4;
    let fields = payload.strip_prefix(&[kind]).unwrap_or_default();
    let mut reader = Reader::new(fields, Limits { length, depth });
    let count = reader.map().unwrap_or_default();
    _ = (0..count).try_for_each(|_| each(reader.text()?, &mut reader));
}
