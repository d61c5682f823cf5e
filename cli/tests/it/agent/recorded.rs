//! Recordings of agents. A replay of the inputs must produce the same outputs.

use std::fs::{self, OpenOptions};
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use villein_sim::replay::{End, Plan, ReplayError, Replayed, replay, segments};
use villein_testing::Folder;

use crate::support::process::{Agent, Net, wait_for_members};

const FIRST: &str = "AAECAwQFBgcICQoLDA0ODw==";
const SECOND: &str = "Dw4NDAsKCQgHBgUEAwIBAA==";

fn runs(directory: &Path, plan: &Plan) -> Result<Vec<Replayed>, ReplayError> {
    replay(plan, &segments(&[directory.to_owned()])?, &|_| {}).map(|(runs, _)| runs)
}

/// Replays a directory with the recording of a single run, and returns that run.
fn life(directory: &Path, plan: &Plan) -> Replayed {
    let runs = runs(directory, plan).unwrap_or_else(|error| panic!("{error}"));
    <[Replayed; 1]>::try_from(runs)
        .unwrap_or_else(|runs| panic!("{} lives", runs.len()))
        .into_iter()
        .next()
        .expect("one")
}

/// Records three agents through events, queries, key changes, a failure, a flood and a leave.
/// Returns the directories of the recordings.
fn eventful(net: Net, folder: &Folder) -> [PathBuf; 3] {
    let path = |what: &str, name: &str| PathBuf::from(folder.path(&format!("{what}-{name}")));
    let start = |host: u8, name: &str, join: Option<&str>| {
        let keyring = path("keyring", name);
        fs::write(&keyring, format!("[\"{FIRST}\"]")).expect("a file");
        let [record, keyring] = [
            format!("-record={}", path("record", name).display()),
            format!("-keyring-file={}", keyring.display()),
        ];
        let mut words = vec![
            &*record,
            &keyring,
            "-record-limit=16",
            "-event-handler=query:load=echo 42",
        ];
        words.extend(join.iter().flat_map(|ip| ["-join", *ip]));
        Agent::start(net, host, name, &words)
    };
    let one = start(11, "n1", None);
    let two = start(12, "n2", Some(&one.ip));
    let three = start(13, "n3", Some(&one.ip));
    let agents = [&one, &two, &three];
    wait_for_members(agents, "n1 alive, n2 alive, n3 alive");
    one.ask(&["event", "deploy", "v1"]);
    for agent in agents {
        agent
            .process
            .output
            .wait_for("Received event: user-event: deploy\n");
    }
    let answers = two.ask(&["query", "load"]);
    assert!(answers.contains("42"), "{answers}");
    for words in [
        ["keys", "-install", SECOND],
        ["keys", "-use", SECOND],
        ["keys", "-remove", FIRST],
    ] {
        one.ask(&words);
    }
    // Dropping an agent kills it.
    drop(three);
    wait_for_members([&one, &two], "n1 alive, n2 alive, n3 failed");
    // An agent reads fewer undecodable packets than this per second. It drops the rest unread.
    let stranger = UdpSocket::bind((net.ip(66), 0)).expect("binds");
    for _ in 0..600 {
        stranger
            .send_to(&[0xab; 1_000], (two.ip.as_str(), 7946))
            .expect("is sent");
    }
    two.process.output.wait_for("[ERR] memberlist: ");
    two.ask(&["leave"]);
    two.process.end_with(0);
    one.wait_for_members("n1 alive, n2 left, n3 failed");
    ["n1", "n2", "n3"].map(|name| path("record", name))
}

#[test]
fn an_eventful_life_of_three_agents_replays_exactly() {
    let folder = Folder::new();
    let recorded = eventful(net!(), &folder);
    // The first and the last were killed, the second one left.
    for (path, end) in recorded.iter().zip([End::Cut, End::Equal, End::Cut]) {
        let run = life(path, &Plan::default());
        assert_eq!(run.end, end, "{}", path.display());
        assert!(run.inputs() > 20, "{} inputs", run.inputs());
        assert_eq!(life(path, &Plan::default()).digest(), run.digest());
        let file = fs::read_dir(path)
            .expect("a directory")
            .next()
            .expect("a segment")
            .expect("an entry");
        assert_eq!(
            file.metadata().expect("it is there").permissions().mode() & 0o777,
            0o600
        );
    }

    // Checks the final member list of n2, and a replay with another configuration.
    let run = life(&recorded[1], &Plan::default());
    let failed = run
        .node
        .members()
        .into_iter()
        .find(|member| member.info.name.as_bytes() == b"n3")
        .expect("n3 was known");
    assert_eq!(failed.info.status.to_string(), "failed");
    let early = life(
        &recorded[1],
        &Plan {
            until: Some(std::time::Duration::from_millis(1)),
            ..Plan::default()
        },
    );
    assert!(early.inputs() < run.inputs());
    let what_if = Plan {
        set: vec!["probe_interval = \"3s\"".to_owned()],
        ..Plan::default()
    };
    let changed = life(&recorded[1], &what_if);
    assert_eq!(
        changed.end,
        End::Equal,
        "the recorded life itself does not change"
    );
    let first = changed.first.expect("fewer probes show");
    assert_ne!(first.outputs[0], first.outputs[1]);
    assert!(
        changed.recorded_events > 3,
        "three joins, a failure, a leave: {:?}",
        changed.recorded_events
    );
    let nonsense = Plan {
        set: vec!["suspicion_mlt = 3".to_owned()],
        ..Plan::default()
    };
    let error = runs(&recorded[1], &nonsense)
        .expect_err("no such setting")
        .to_string();
    assert!(error.contains("suspicion_mlt"), "{error}");

    damaged(&recorded[1], run.inputs());
}

/// Checks recordings with defects. A truncated one replays up to the cut. A damaged one is refused
/// with the position. One of another build is skipped.
fn damaged(path: &Path, inputs: u64) {
    let [segment] = <[PathBuf; 1]>::try_from(segments(&[path.to_owned()]).expect("segments"))
        .expect("one segment");
    let whole = fs::read(&segment).expect("a segment");
    for part in [3, 7, 9] {
        let length = whole.len() * part / 10;
        OpenOptions::new()
            .write(true)
            .open(&segment)
            .and_then(|file| file.set_len(length as u64))
            .expect("it is cut");
        let runs = runs(path, &Plan::default()).unwrap_or_else(|error| panic!("{error}"));
        let cut = runs.first().expect("the beginning is there");
        assert!(
            cut.end == End::Cut && cut.inputs() < inputs,
            "{:?} after {} inputs",
            cut.end,
            cut.inputs()
        );
        fs::write(&segment, &whole).expect("it is whole again");
    }
    let mut turned = whole.clone();
    turned[whole.len() / 2] ^= 1;
    fs::write(&segment, &turned).expect("it is damaged");
    let error = runs(path, &Plan::default())
        .expect_err("a turned bit is found")
        .to_string();
    assert!(error.contains("at byte"), "{error}");
    let build = villein_core::internal::record::build();
    let place = whole
        .windows(build.len())
        .position(|part| part == build.as_bytes())
        .expect("the build stands there");
    let mut other = whole.clone();
    other[place] = b'9';
    // Repairs the checksum of the head. Eight bytes of format precede the head's length, the
    // length's checksum and the head's checksum.
    let length = u32::from_le_bytes(other[8..12].try_into().expect("four bytes")) as usize;
    let sum = crc(&other[18..18 + length]);
    other[14..18].copy_from_slice(&sum.to_le_bytes());
    fs::write(&segment, &other).expect("it is another build's");
    let (_, skipped) =
        replay(&Plan::default(), std::slice::from_ref(&segment), &|_| {}).expect("it opens");
    let error = skipped[0].to_string();
    assert!(
        error.contains("recorded by villein 9") && error.contains(&build),
        "{error}"
    );
    fs::write(&segment, &whole).expect("it is whole again");
}

/// Computes the CRC-32 that zip uses.
fn crc(bytes: &[u8]) -> u32 {
    let step = |crc: u32, _| {
        if crc & 1 == 1 {
            crc >> 1 ^ 0xedb8_8320
        } else {
            crc >> 1
        }
    };
    !bytes.iter().fold(u32::MAX, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), step)
    })
}

#[test]
fn a_recording_that_cannot_be_written_is_refused_at_the_start() {
    let folder = Folder::new();
    let words = format!("-record={}/under", folder.write("file", ""));
    let (code, text) = Agent::refused(net!(), 11, "n1", &[&words]);
    assert_eq!(code, Some(1), "{text}");
    assert!(
        text.contains("Error starting the recording: ") && text.contains("under"),
        "{text}"
    );
}
