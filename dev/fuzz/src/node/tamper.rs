//! Changes packets on their way. Most changes affect the messages inside, and the packet is then sealed
//! again, so that it passes the checksum and decryption.

use villein_core::StreamId;
use villein_core::diagnosis::Encoding;
use villein_core::internal::keyring::Keyring;
use villein_core::internal::wire::memberlist::{PacketForm, Progress};
use villein_core::internal::wire::{
    Budget, Envelope, Incoming, Message, Pieces, SerfMessage, StreamMessage, native, open_stream,
    seal_stream,
};

use super::NONCE;
use super::world::Arrival;
use crate::pick::Pick;

/// Length of a native frame's header: magic, version, kind and length.
const FRAME_HEADER: usize = 7;

/// Returns `None` if there is nothing to change, or no valid message is left.
pub(super) fn changed(
    arrival: &Arrival,
    envelope: Envelope<'_>,
    pick: &mut Pick<'_>,
) -> Option<Arrival> {
    let is_raw = pick.one_in(8);
    Some(match arrival {
        Arrival::Datagram(from, bytes) if is_raw => Arrival::Datagram(*from, mutated(bytes, pick)),
        Arrival::Datagram(from, bytes) => {
            Arrival::Datagram(*from, changed_packet(bytes, envelope, pick)?)
        }
        Arrival::Bytes(id, bytes) if is_raw => Arrival::Bytes(*id, mutated(bytes, pick)),
        Arrival::Bytes(id, bytes) => {
            Arrival::Bytes(*id, changed_stream(bytes, *id, envelope, pick)?)
        }
        Arrival::Stream(..) => return None,
    })
}

pub(super) fn packet(
    messages: &[Message],
    encoding: Encoding,
    envelope: Envelope<'_>,
    pick: &mut Pick<'_>,
) -> Box<[u8]> {
    let mut parts = vec![Vec::new(); messages.len()];
    for (message, part) in messages.iter().zip(&mut parts) {
        encoding.encode(message, part);
        if pick.one_in(16) {
            *part = mutated(part, pick).into();
        }
    }
    parts.retain(|part| !part.is_empty());
    let form = PacketForm {
        crc: pick.coin(),
        compress: pick.coin(),
    };
    encoding.seal_parts(parts.iter().map(Vec::as_slice), envelope, NONCE, form)
}

/// Changes, removes or inserts bytes in up to four places.
fn mutated(bytes: &[u8], pick: &mut Pick<'_>) -> Box<[u8]> {
    /// `u64::MAX` as a varint. Single bytes would hardly ever make a number overflow.
    const LARGEST: [u8; 10] = *b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";
    let mut bytes = bytes.to_vec();
    for _ in 0..pick.one_of(&[1, 1, 2, 4]) {
        let at = usize::from(pick.number()) % bytes.len().max(1);
        match pick.below(5) {
            0 if at < bytes.len() => bytes[at] = pick.byte(),
            1 if at < bytes.len() => bytes[at] ^= 1 << pick.below(8),
            2 if at < bytes.len() => _ = bytes.remove(at),
            3 if at < bytes.len() => _ = bytes.splice(at..=at, LARGEST),
            _ => bytes.insert(at, pick.byte()),
        }
    }
    bytes.into()
}

fn changed_message(mut message: Message, pick: &mut Pick<'_>) -> Option<Message> {
    // Our own messages and those about keys are payloads, with decoders of their own.
    let payload = match &mut message {
        Message::Serf(SerfMessage::Query(query)) if !pick.one_in(4) => &mut query.payload,
        Message::Serf(SerfMessage::Response(response)) if pick.coin() => &mut response.payload,
        _ => {
            let mut encoded = Vec::new();
            native::encode(&message, &mut encoded);
            return native::decode(&mutated(&encoded, pick)).ok();
        }
    };
    *payload = mutated(payload, pick);
    Some(message)
}

fn changed_packet(bytes: &[u8], envelope: Envelope<'_>, pick: &mut Pick<'_>) -> Option<Box<[u8]>> {
    let mut incoming = Incoming::default();
    incoming
        .open(bytes, envelope, &mut Budget::datagram(bytes.len()))
        .ok()?;
    let received = incoming.messages.iter();
    let messages =
        Vec::from_iter(received.filter_map(|it| changed_message(it.message.clone(), pick)));
    (!messages.is_empty()).then(|| packet(&messages, incoming.encoding, envelope, pick))
}

fn changed_stream(
    bytes: &[u8],
    to: StreamId,
    envelope: Envelope<'_>,
    pick: &mut Pick<'_>,
) -> Option<Box<[u8]>> {
    // The side that opened a stream has the even id. Bytes that arrive at an odd id therefore come
    // from that side.
    let dialler = !to.is_ours();
    let encoding = villein_core::internal::wire::stream_encoding(bytes, dialler)?;
    let message = open_stream(
        &mut Pieces::from(bytes),
        envelope,
        dialler,
        &mut Progress::default(),
    )
    .ok()??;
    let plain = Envelope {
        keyring: &Keyring::default(),
        label: b"",
    };
    let mut frame = seal_stream(Encoding::Native, &message, plain, NONCE, false, false).into_vec();
    let body = mutated(&frame.split_off(FRAME_HEADER), pick);
    let len = u32::try_from(body.len()).ok()?.to_be_bytes();
    frame[FRAME_HEADER - len.len()..].copy_from_slice(&len);
    frame.extend(body);
    let message = open_stream(
        &mut Pieces::from(&frame[..]),
        plain,
        false,
        &mut Progress::default(),
    )
    .ok()??;
    let writable = encoding == Encoding::Native || !matches!(message, StreamMessage::Digest(_));
    writable.then(|| seal_stream(encoding, &message, envelope, NONCE, dialler, pick.coin()))
}
