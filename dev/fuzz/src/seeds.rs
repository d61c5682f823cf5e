//! Initial inputs of the fuzzers, taken from the captures and examples of the project's tests.

use std::fs;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use serde_json::Value;
use villein_core::internal::keyring::Keyring;
use villein_core::internal::wire::{Budget, Envelope, Incoming, native};
use villein_daemon::rpc_protocol::Client;
use villein_testing::try_unhex;

/// Returns the initial inputs of a target.
pub fn of(target: &str) -> Vec<Vec<u8>> {
    let prefixed = |prefix: &[u8], all: Vec<Vec<u8>>| {
        all.iter().map(|bytes| [prefix, bytes].concat()).collect()
    };
    match target {
        "packet" => prefixed(&[0, 0], captures(|vector| vector["transport"] != "tcp")),
        "label" => vec![b"\x04blue\x07\x01\x00\x00".to_vec(), vec![0]],
        "sealed" => vec![vec![0; 45], vec![7; 80]],
        "opened" | "compound" | "lzw" => cut(captures(|vector| vector["transport"] != "tcp"), target),
        "native" => messages(),
        "memberlist" => captures(|vector| vector["transport"] != "tcp"),
        "stream" => {
            let streams = captures(|vector| vector["transport"] == "tcp");
            let mut all: Vec<Vec<u8>> = prefixed(&[0, 0, 0, 255, 0], streams.clone());
            all.extend(prefixed(&[0, 0, 1, 3, 0], streams));
            all
        }
        "rpc_session" => [prefixed(&[0, 0, 9], rpc("request_hex")), prefixed(&[0, 1, 9], requests())].concat(),
        "rpc_client" => prefixed(&[9], [rpc("response_hex"), replies()].concat()),
        "msgpack" => rpc("request_hex"),
        "snapshot" => {
            let text = include_str!("../../../core/tests/vectors/snapshot.txt");
            [vec![text.into(), SNAPSHOT.into()], released("snapshot")].concat()
        }
        "mdns" => MDNS.map(<[u8]>::to_vec).into(),
        "tags_file" => vec![br#"{"role": "db", "empty": null}"#.to_vec(), b"null".to_vec()],
        "keyring_file" => vec![br#"["HvY8ubRZMgafUOWvrOadwOckVa1wN3QWAo46FVKbVN8="]"#.to_vec()],
        "config_file" => vec![
            br#"{"node_name": "a", "tags": {"role": "db"}, "start_join": ["10.0.0.1"], "retry_interval": "30s"}"#
                .to_vec(),
        ],
        "scenario" => SCENARIOS.iter().map(|text| text.as_bytes().to_vec()).collect(),
        "filter" => PATTERNS.iter().map(|pattern| [&[6][..], b"web-01", pattern.as_bytes()].concat()).collect(),
        "node" => vec![random(0, 100)],
        "http" => vec![b"GET http://host/metrics?a=b HTTP/1.1\r\nHost: host\r\n\r\n".to_vec()],
        "checkpoint" => released("n1.checkpoint"),
        "recording" => released("recording/00000000.villein"),
        _ => Vec::new(),
    }
}

/// Returns random bytes that depend only on the seed.
pub fn random(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    ChaCha8Rng::seed_from_u64(seed).fill_bytes(&mut bytes);
    bytes
}

/// Returns the file with this name of each release that has one.
fn released(name: &str) -> Vec<Vec<u8>> {
    let releases = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/releases"))
        .expect("the releases");
    let paths = releases
        .flatten()
        .map(|it| it.path().join("files").join(name));
    let mut files = Vec::from_iter(paths.flat_map(fs::read));
    files.sort();
    files
}

fn requests() -> Vec<Vec<u8>> {
    let encode = |request| Client::new().request(request).1;
    crate::rpc::requests().iter().map(encode).collect()
}

/// Returns a reply and a record for each of those requests. Their structures are written as arrays, so
/// that a fuzzer finds the fields without their names.
fn replies() -> Vec<Vec<u8>> {
    let fields = [&[0x9f][..], &[0xc0; 15]].concat();
    let replies = |seq| {
        let header = [0x92, seq, 0xa0];
        [
            [&header[..], &fields, &header, &fields].concat(),
            [&header[..], &header, &fields].concat(),
        ]
    };
    (0..=crate::rpc::requests().len() as u8)
        .flat_map(replies)
        .collect()
}

const SNAPSHOT: &str = "alive: n1 127.0.0.1:7946\nclock: 4\n# failed: n2 127.0.0.2:7946\n# left: n3 5\n# pruned: n4 6\n# alone: n1\nleave\n";

const SCENARIOS: [&str; 4] = [
    include_str!("../../../scenarios/partition.toml"),
    include_str!("../../../scenarios/key-rotation.toml"),
    include_str!("../../../scenarios/send-errors.toml"),
    include_str!("../../../scenarios/snapshot-rejoin.toml"),
];

/// A question and an answer, as in `runtime-mio/src/os/dns.rs`.
const MDNS: [&[u8]; 2] = [
    b"\0\0\0\0\0\x01\0\0\0\0\0\0\x07_serf_c\x04_tcp\x05local\0\0\x0c\0\x01",
    b"\0\0\x84\0\0\0\0\x02\0\0\0\0\x02n1\x02_s\x05local\0\0\x21\x80\x01\0\0\0\x78\0\x0a\0\0\0\0\0\x09\x01h\xc0\x12\
        \x01h\xc0\x12\0\x1c\x80\x01\0\0\0\x78\0\x10\xfd\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01",
];

const PATTERNS: [&str; 6] = [
    "^web-[0-9]+$",
    r"\Qa.b\E|(?i)x{2,5}?",
    r"[[:alpha:]\d_-]*",
    r"\pL+\x{1F600}",
    "(a|b)*?c",
    "user:deploy",
];

/// Returns the captured packets that `wanted` selects.
fn captures(wanted: impl Fn(&Value) -> bool) -> Vec<Vec<u8>> {
    let files = [
        include_str!("../../../core/tests/vectors/gossip/01-udp-memberlist.json"),
        include_str!("../../../core/tests/vectors/gossip/02-udp-serf.json"),
        include_str!("../../../core/tests/vectors/gossip/03-tcp.json"),
        include_str!("../../../core/tests/vectors/gossip/04-compression.json"),
        include_str!("../../../core/tests/vectors/gossip/08-protocol-versions.json"),
        include_str!("../../../core/tests/vectors/gossip/09-newest-codec.json"),
    ];
    let all = files
        .iter()
        .flat_map(|file| serde_json::from_str::<Vec<Value>>(file).expect("JSON"));
    all.filter(wanted)
        .filter_map(|vector| try_unhex(vector["hex"].as_str()?))
        .collect()
}

/// Removes the layer that the target adds itself.
fn cut(captures: Vec<Vec<u8>>, target: &str) -> Vec<Vec<u8>> {
    let layer = match target {
        "compound" => 7,
        "lzw" => 9,
        _ => return captures,
    };
    captures
        .into_iter()
        .filter(|bytes| bytes.first() == Some(&layer))
        .map(|bytes| bytes[1..].to_vec())
        .collect()
}

/// Returns the messages of memberlist captures in the native encoding.
fn messages() -> Vec<Vec<u8>> {
    let keyring = Keyring::default();
    let mut all = Vec::new();
    for bytes in captures(|vector| vector["transport"] != "tcp") {
        let mut incoming = Incoming::default();
        let envelope = Envelope {
            keyring: &keyring,
            label: b"",
        };
        let _ = incoming.open(&bytes, envelope, &mut Budget::datagram(bytes.len()));
        for received in &incoming.messages {
            let mut encoded = Vec::new();
            native::encode(&received.message, &mut encoded);
            all.push(encoded);
        }
    }
    all
}

/// Returns the bytes that one side of each captured RPC connection has sent.
fn rpc(side: &str) -> Vec<Vec<u8>> {
    let files = [
        include_str!(
            "../../../runtime-mio/daemon/src/rpc_protocol/tests/captures/auth_wrong_then_right.json"
        ),
        include_str!("../../../runtime-mio/daemon/src/rpc_protocol/tests/captures/cli_query.json"),
        include_str!(
            "../../../runtime-mio/daemon/src/rpc_protocol/tests/captures/cli_keys_list.json"
        ),
        include_str!(
            "../../../runtime-mio/daemon/src/rpc_protocol/tests/captures/cli_members.json"
        ),
        include_str!(
            "../../../runtime-mio/daemon/src/rpc_protocol/tests/captures/cli_monitor.json"
        ),
        include_str!("../../../runtime-mio/daemon/src/rpc_protocol/tests/captures/cli_rtt.json"),
        include_str!(
            "../../../runtime-mio/daemon/src/rpc_protocol/tests/captures/members_filtered_tag_and_status.json"
        ),
        include_str!(
            "../../../runtime-mio/daemon/src/rpc_protocol/tests/captures/stream_query_and_respond.json"
        ),
        include_str!(
            "../../../runtime-mio/daemon/src/rpc_protocol/tests/captures/tags_set_and_delete.json"
        ),
        include_str!(
            "../../../runtime-mio/daemon/src/rpc_protocol/tests/captures/pipelined_three.json"
        ),
        include_str!("../../../runtime-mio/daemon/src/rpc_protocol/tests/captures/stats.json"),
    ];
    files
        .iter()
        .filter_map(|file| bytes_of(&serde_json::from_str::<Value>(file).expect("JSON"), side))
        .collect()
}

/// Decodes hexadecimal text, which is one string or several lines.
fn bytes_of(vector: &Value, side: &str) -> Option<Vec<u8>> {
    match &vector[side] {
        Value::String(text) => try_unhex(text),
        Value::Array(lines) => Some(
            lines
                .iter()
                .filter_map(Value::as_str)
                .filter_map(try_unhex)
                .flatten()
                .collect(),
        ),
        _ => None,
    }
}
