//! Datagrams and streams, layer by layer. The target of an inner layer adds the outer ones itself,
//! so that a fuzzer does not have to find them.

use villein_core::Key;
use villein_core::diagnosis::Encoding;
use villein_core::error::WireError;
use villein_core::internal::keyring::Keyring;
use villein_core::internal::limits;
use villein_core::internal::wire::memberlist::{self, Progress};
use villein_core::internal::wire::{
    Budget, Envelope, Incoming, Message, Pieces, StreamMessage, native, open_stream, seal_stream,
};
use villein_daemon::reread_mdns;

use crate::measure::within;
use crate::pick::Pick;

/// Type bytes of memberlist's encoding (gossip-wire.md 1).
const COMPOUND: u8 = 7;
const COMPRESSED: u8 = 9;
const NONCE: [u8; 12] = [7; 12];

fn ring(keys: usize) -> Keyring {
    let lengths = [16, 24, 32];
    let key = |number: usize| {
        Key::new(&[7 + number as u8; 32][..lengths[number % lengths.len()]]).expect("a length")
    };
    Keyring::new((0..keys).map(key).collect())
}

/// Opens a datagram, and checks that its messages can be written and read again in both encodings.
fn open(bytes: &[u8], envelope: Envelope<'_>) {
    let bytes = &bytes[..bytes.len().min(limits::DATAGRAM_BYTES_MAX)];
    let mut incoming = Incoming::default();
    let mut budget = Budget::datagram(bytes.len());
    let read = within(limits::DATAGRAM_ALLOCATED_MAX, || {
        incoming.open(bytes, envelope, &mut budget)
    });
    assert!(
        budget.allocated() <= limits::DATAGRAM_ALLOCATED_MAX,
        "{} bytes are allocated",
        budget.allocated()
    );
    assert!(
        read.is_ok() || incoming.messages.is_empty(),
        "messages of a packet that cannot be used"
    );
    for received in &incoming.messages {
        rewrite(&received.message);
    }
}

/// Reads a message from the bytes that a stream has received so far.
fn read(
    received: &mut Pieces,
    envelope: Envelope<'_>,
    dialler: bool,
    progress: &mut Progress,
) -> Result<Option<StreamMessage>, WireError> {
    within(2 * limits::STREAM_EXPANDED_MAX, || {
        open_stream(received, envelope, dialler, progress)
    })
}

/// Reads a message from a stream that arrives all at once.
fn stream_of(
    bytes: &[u8],
    envelope: Envelope<'_>,
    dialler: bool,
) -> Result<Option<StreamMessage>, WireError> {
    read(
        &mut Pieces::from(bytes),
        envelope,
        dialler,
        &mut Progress::default(),
    )
}

/// Checks that a message can be read after it was written, and is then written as the same bytes.
fn rewrite(message: &Message) {
    let mut once = Vec::new();
    native::encode(message, &mut once);
    let again = native::decode(&once)
        .unwrap_or_else(|error| panic!("{message:?} is written and not read: {error}"));
    let mut twice = Vec::new();
    native::encode(&again, &mut twice);
    assert_eq!(once, twice, "{message:?}");
    // Memberlist's encoding cannot represent every message. The part that it represents must not
    // change again.
    if let Some((said, _)) = in_memberlist(message)
        && let Some((again, once)) = in_memberlist(&said)
    {
        let (_, twice) =
            in_memberlist(&again).unwrap_or_else(|| panic!("{again:?} is written and not read"));
        assert_eq!(once, twice, "{message:?}");
    }
}

/// Writes a message in memberlist's encoding and reads it again. Returns `None` if it cannot be
/// read.
fn in_memberlist(message: &Message) -> Option<(Message, Vec<u8>)> {
    let mut bytes = Vec::new();
    memberlist::encode(message, &mut bytes);
    let said = memberlist::decode(&bytes, &mut Budget::datagram(bytes.len())).ok()?;
    Some((said, bytes))
}

/// A datagram, read with one of several keyrings and labels.
pub(crate) fn packet(bytes: &[u8]) {
    let mut pick = Pick::new(bytes);
    let (keyring, label) = (ring(pick.below(4)), pick.one_of(&[&b""[..], b"blue"]));
    open(
        pick.rest(),
        Envelope {
            keyring: &keyring,
            label,
        },
    );
}

/// A datagram and a stream behind a label header with any length and text.
pub(crate) fn label(bytes: &[u8]) {
    let mut pick = Pick::new(bytes);
    let label = pick.bytes();
    let keyring = Keyring::default();
    let headed = [&[0xf4], bytes].concat();
    for label in [label, b""] {
        let envelope = Envelope {
            keyring: &keyring,
            label,
        };
        open(&headed, envelope);
        let _ = stream_of(&headed, envelope, true);
    }
}

/// Invalid ciphertext: version 0, version 1 and native, with one key and with three.
pub(crate) fn sealed(bytes: &[u8]) {
    for keys in [1, 3] {
        let keyring = ring(keys);
        let envelope = Envelope {
            keyring: &keyring,
            label: b"",
        };
        for head in [&[0_u8][..], &[1], &[native::MAGIC, native::VERSION, 1]] {
            open(&[head, bytes].concat(), envelope);
        }
        let _ = stream_of(
            &[&[native::MAGIC, native::VERSION, 1], bytes].concat(),
            envelope,
            false,
        );
    }
}

/// Any plaintext, sealed with a valid key: version 0 with its padding, version 1, and native.
pub(crate) fn opened(bytes: &[u8]) {
    let keyring = ring(1);
    let envelope = Envelope {
        keyring: &keyring,
        label: b"",
    };
    let seal = |head: &[u8], aad: &[u8]| {
        let mut plain = bytes.to_vec();
        let tag = keyring
            .seal(&NONCE, aad, &mut plain)
            .expect("there is a key");
        [head, &NONCE, &plain, &tag].concat()
    };
    for version in [0, 1] {
        open(&seal(&[version], b""), envelope);
    }
    let header = [native::MAGIC, native::VERSION, 1];
    open(&seal(&header, &header), envelope);
}

/// The parts of a compound packet, in both encodings.
pub(crate) fn compound(bytes: &[u8]) {
    let keyring = Keyring::default();
    let envelope = Envelope {
        keyring: &keyring,
        label: b"",
    };
    open(&[&[COMPOUND], bytes].concat(), envelope);
    // Cuts the bytes into parts, each preceded by its length. The native packet around them has a
    // valid checksum.
    let mut pick = Pick::new(bytes);
    let mut parts = Vec::new();
    while !pick.is_done() && parts.len() < limits::PARTS_MAX {
        parts.extend(Some(pick.bytes()).filter(|part| !part.is_empty()));
    }
    open(&native::seal_packet(&parts, envelope, NONCE), envelope);
}

/// A compressed message: first any bytes in place of its fields, then any compressed data in valid
/// fields.
pub(crate) fn lzw(bytes: &[u8]) {
    let keyring = Keyring::default();
    let envelope = Envelope {
        keyring: &keyring,
        label: b"",
    };
    open(&[&[COMPRESSED], bytes].concat(), envelope);
    let bytes = &bytes[..bytes.len().min(usize::from(u16::MAX))];
    let [high, low] = (bytes.len() as u16).to_be_bytes();
    let mut packet = vec![COMPRESSED, 0x82, 0xa4];
    packet.extend(b"Algo\x00\xa3Buf\xda");
    packet.extend([high, low]);
    packet.extend(bytes);
    open(&packet, envelope);
    let _ = stream_of(&packet, envelope, false);
}

/// One native message, without the packet around it.
pub(crate) fn native(bytes: &[u8]) {
    let bytes = &bytes[..bytes.len().min(limits::DATAGRAM_BYTES_MAX)];
    if let Ok(message) = within(limits::DATAGRAM_ALLOCATED_MAX, || native::decode(bytes)) {
        rewrite(&message);
    }
}

/// One message of memberlist's encoding, without the packet around it.
pub(crate) fn memberlist(bytes: &[u8]) {
    let mut budget = Budget::datagram(bytes.len());
    if let Ok(message) = memberlist::decode(bytes, &mut budget) {
        rewrite(&message);
    }
    assert!(
        budget.allocated() <= limits::DATAGRAM_ALLOCATED_MAX,
        "{} bytes are allocated",
        budget.allocated()
    );
    let _ = memberlist::decode_serf(bytes);
}

/// The bytes of one side of a stream, read as a whole and in pieces. Both must give the same
/// result.
pub(crate) fn stream(bytes: &[u8]) {
    let mut pick = Pick::new(bytes);
    let (keyring, label) = (ring(pick.below(2)), pick.one_of(&[&b""[..], b"blue"]));
    let (dialler, step, framed) = (pick.coin(), 1 + usize::from(pick.byte()), pick.coin());
    let envelope = Envelope {
        keyring: &keyring,
        label,
    };
    let body = pick.rest();
    // Adds a valid native frame, because a fuzzer would rarely find one.
    let native = if keyring.is_empty() && framed {
        let head = [native::MAGIC, native::VERSION, 0];
        let label = if dialler && !label.is_empty() {
            [&[0xf4, label.len() as u8], label].concat()
        } else {
            Vec::new()
        };
        Some([&label, &head[..], &(body.len() as u32).to_be_bytes(), body].concat())
    } else {
        None
    };
    let bytes = native.as_deref().unwrap_or(body);
    let whole = stream_of(bytes, envelope, dialler);
    // The smallest piece length, so that most inputs need several pieces.
    let (mut received, mut progress) = (Pieces::of(0), Progress::default());
    let mut chunks = bytes.chunks(step);
    let pieces = loop {
        let chunk = chunks.next();
        received.push(chunk.unwrap_or_default());
        match read(&mut received, envelope, dialler, &mut progress) {
            Ok(None) if chunk.is_some() => {}
            other => break other,
        }
    };
    match (&whole, &pieces) {
        (Ok(Some(one)), Ok(Some(other))) => assert_eq!(write(one), write(other)),
        (Ok(None), Ok(None)) | (Err(_), Err(_)) => {}
        // Only one of the two may fail. In pieces, a message can be complete before invalid bytes
        // follow, and a length can be read before the bytes that it announces.
        (Err(_), Ok(_)) | (Ok(_), Err(_)) => {}
        (Ok(None), Ok(Some(_))) | (Ok(Some(_)), Ok(None)) => {
            panic!("whole: {whole:?}, in pieces: {pieces:?}")
        }
    }
    if let Ok(Some(message)) = whole {
        let once = write(&message);
        let plain = Envelope {
            keyring: &Keyring::default(),
            label: b"",
        };
        let again = stream_of(&once, plain, true)
            .expect("is ours")
            .expect("is whole");
        assert_eq!(once, write(&again));
    }
}

fn write(message: &StreamMessage) -> Box<[u8]> {
    let plain = Envelope {
        keyring: &Keyring::default(),
        label: b"",
    };
    seal_stream(Encoding::Native, message, plain, NONCE, true, false)
}

/// Maximum heap memory for reading a multicast DNS packet and writing it again, in bytes.
const MDNS_HELD_MAX: usize = 256 << 10;

/// A multicast DNS packet. The part that was understood is written again and must be read as the
/// same.
pub(crate) fn mdns(bytes: &[u8]) {
    if let Some((once, found)) = within(MDNS_HELD_MAX, || reread_mdns(bytes)) {
        assert_eq!(reread_mdns(&once), Some((once, found)));
    }
}
