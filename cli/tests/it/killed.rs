//! Agents that are killed at random moments. Acknowledged changes must be in the files, and no file
//! may mix two states.
//!
//! Each round sends many changes at once. After a random number of acknowledgements and a random
//! delay the agent gets a SIGKILL. Its file must then match the state after the first N changes,
//! where N includes all acknowledged ones. The next agent must show the same state.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs;
use std::mem;
use std::ops::Range;
use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use serde::de::DeserializeOwned;
use villein_testing::{Client, Folder, KEY, Random, Value, map, text};

use crate::process::Agent;

/// Number of kills in each of the two tests.
const ROUNDS: u64 = 150;

/// Range of acknowledgements before the kill.
const BEFORE: Range<u64> = 0..8;

/// Additional requests in flight, more than an agent can complete before it is killed.
const IN_FLIGHT: usize = 32;

/// Delay between the last of these acknowledgements and the kill. A change takes 0.5 ms to a few
/// milliseconds.
const BEYOND_MICROSECONDS: Range<u64> = 0..3_000;

/// Snapshot size above which an agent compacts the file.
const COMPACTION_BYTES: u64 = 128 << 10;

/// Reads the next response. Returns `false` if it is missing or incomplete.
fn is_acknowledged(client: &mut Client, has_body: bool) -> bool {
    let Some(header) = client.receive() else {
        return false;
    };
    assert_eq!(*header.field("Error"), text(""), "a request is refused");
    !has_body || client.receive().is_some()
}

/// State that an agent keeps in a file, with the requests that change it.
trait Kept {
    /// No state occurs twice in a round, so the file shows how many changes it contains.
    type State: Clone + Debug + PartialEq + DeserializeOwned;

    /// `true` if the response to a change has a body.
    const HAS_BODY: bool;

    /// Applies change `number` of the round to `state`, and returns the request for it.
    fn change(draw: &mut Random, number: u64, state: &mut Self::State) -> (&'static str, Value);

    /// Returns what an agent with this state reports.
    fn shown(state: &Self::State) -> BTreeMap<String, String>;

    fn ask(client: &mut Client) -> BTreeMap<String, String>;
}

struct Tags;

impl Kept for Tags {
    type State = BTreeMap<String, String>;

    const HAS_BODY: bool = false;

    fn change(draw: &mut Random, number: u64, state: &mut Self::State) -> (&'static str, Value) {
        let (deleted, set) = (
            format!("k{}", draw.within(0..6)),
            format!("k{}", draw.within(0..6)),
        );
        // The lengths differ, because an in-place write would then leave the end of a longer file.
        let value = format!("{:x}", draw.within(0..u64::MAX)).repeat(draw.within(1..4) as usize);
        let count = (number + 1).to_string();
        state.remove(&deleted);
        state.extend([
            ("count".to_owned(), count.clone()),
            (set.clone(), value.clone()),
        ]);
        let tags = Value::Map(vec![(text("count"), text(count)), (text(set), text(value))]);
        (
            "tags",
            map([
                ("Tags", tags),
                ("DeleteTags", Value::Array(vec![text(deleted)])),
            ]),
        )
    }

    fn shown(state: &Self::State) -> BTreeMap<String, String> {
        state.clone()
    }

    fn ask(client: &mut Client) -> BTreeMap<String, String> {
        let body = client.ask("members", None);
        let [own] = body.field("Members").list() else {
            panic!("{body:?}")
        };
        let Value::Map(tags) = own.field("Tags") else {
            panic!("{own:?}")
        };
        tags.iter()
            .map(|(key, value)| (key.text(), value.text()))
            .collect()
    }
}

struct Keys;

impl Kept for Keys {
    /// The keys, primary first.
    type State = Vec<String>;

    const HAS_BODY: bool = true;

    fn change(draw: &mut Random, number: u64, keys: &mut Self::State) -> (&'static str, Value) {
        let (command, key) = match number % 3 {
            0 if keys.len() < 4 => {
                // 32 bytes have 43 digits in base64. The last digit has two unused bits.
                let digits = (0..42).map(|_| char::from(b'A' + draw.within(0..26) as u8));
                keys.push(digits.chain("A=".chars()).collect());
                ("install-key", keys[keys.len() - 1].clone())
            }
            1 if keys.len() < 4 => {
                keys.rotate_right(1);
                ("use-key", keys[0].clone())
            }
            _ => ("remove-key", keys.remove(1)),
        };
        (command, map([("Key", text(key))]))
    }

    fn shown(keys: &Self::State) -> BTreeMap<String, String> {
        keys.iter()
            .map(|key| (key.clone(), "1".to_owned()))
            .collect()
    }

    fn ask(client: &mut Client) -> BTreeMap<String, String> {
        let body = client.ask("list-keys", None);
        let Value::Map(keys) = body.field("Keys") else {
            panic!("{body:?}")
        };
        keys.iter()
            .map(|(key, members)| (key.text(), members.uint().to_string()))
            .collect()
    }
}

/// The agent's snapshot. Each key change is a query, and the snapshot records its Lamport time.
struct Snapshot {
    path: String,
    /// Query time of the first change in this round.
    first: u64,
    /// File size at the last check, in bytes.
    len: u64,
}

impl Snapshot {
    /// Returns the last recorded query time. Only the last line may be incomplete.
    fn recorded(&self) -> u64 {
        let content = fs::read_to_string(&self.path).expect("is there, and text");
        let whole = content.rfind('\n').map_or("", |end| &content[..end]);
        let mut recorded = 0;
        for line in whole.lines() {
            let (kind, value) = line
                .split_once(": ")
                .unwrap_or_else(|| panic!("{line:?} is a mixture"));
            match kind {
                "query-clock" => {
                    let time = value
                        .parse()
                        .unwrap_or_else(|_| panic!("{line:?} is a mixture"));
                    assert!(time >= recorded, "time goes back");
                    recorded = time;
                }
                "clock" | "event-clock" | "# incarnation" => {
                    value
                        .parse::<u64>()
                        .unwrap_or_else(|_| panic!("{line:?} is a mixture"));
                }
                "alive" => assert!(value.starts_with("killed 127."), "{line:?} is a mixture"),
                _ => panic!("{line:?} is a mixture"),
            }
        }
        recorded
    }

    /// Lengthens the file, so that one of the next changes causes a compaction.
    fn lengthen(&mut self, draw: &mut Random) {
        let record = format!("query-clock: {}\n", self.recorded());
        let mut content = fs::read_to_string(&self.path).expect("text");
        content.truncate(content.rfind('\n').map_or(0, |end| end + 1));
        let wanted = COMPACTION_BYTES - draw.within(BEFORE) * record.len() as u64;
        let missing = wanted.saturating_sub(content.len() as u64) / record.len() as u64;
        content.push_str(&record.repeat(missing as usize));
        self.len = content.len() as u64;
        fs::write(&self.path, content).expect("can be written");
    }

    fn was_written_anew(&mut self) -> bool {
        let len = fs::metadata(&self.path).expect("is there").len();
        len < mem::replace(&mut self.len, len)
    }

    /// Checks that the agent's query time is later than the last recorded one.
    fn recalled(&mut self, client: &mut Client) {
        let stats = client.ask("stats", None);
        let time: u64 = stats
            .field("serf")
            .field("query_time")
            .text()
            .parse()
            .expect("a number");
        assert!(time > self.recorded(), "the next query has time {time}");
        self.first = time;
    }

    /// Checks the recorded query time. The record of a change is written before the next change, so
    /// only the last one may be missing.
    fn compare(&self, acknowledged: usize, asked: usize) {
        let recorded = self.recorded();
        let least = (self.first + acknowledged as u64).saturating_sub(2);
        let range = least..self.first + asked as u64;
        assert!(
            range.contains(&recorded),
            "{recorded} is recorded, which is not of {range:?}"
        );
    }
}

/// Sends the changes and kills the agent meanwhile. Returns the number of acknowledged changes.
#[expect(
    clippy::disallowed_methods,
    reason = "there is no condition: the moment itself is what is drawn"
)]
fn kill<K: Kept>(
    agent: Agent,
    mut client: Client,
    draw: &mut Random,
    changes: Vec<(&'static str, Value)>,
) -> usize {
    let (before, beyond) = (draw.within(BEFORE), draw.within(BEYOND_MICROSECONDS));
    client.send_all(
        changes
            .into_iter()
            .map(|(command, body)| (command, Some(body))),
    );
    for number in 0..before {
        assert!(
            is_acknowledged(&mut client, K::HAS_BODY),
            "the agent has gone after {number} changes"
        );
    }
    thread::sleep(Duration::from_micros(beyond));
    agent.process.signal(Signal::KILL);
    let mut acknowledged = before as usize;
    // Responses that the agent sent before the kill count, too.
    while is_acknowledged(&mut client, K::HAS_BODY) {
        acknowledged += 1;
    }
    acknowledged
}

/// Runs all rounds with an agent named `killed`. `flag` is the option for the file's path.
fn rounds<K: Kept>(flag: &str, first: &str, with_snapshot: bool) {
    let net = net!();
    let seed = getrandom::u64().expect("entropy");
    println!("seed {seed:#x}");
    let mut draw = Random::new(seed);
    let folder = Folder::new();
    let (path, snapshot_path) = (folder.write("kept", first), folder.path("snapshot"));
    let mut words = vec![flag, &path];
    if with_snapshot {
        words.extend(["-snapshot", &snapshot_path]);
    }
    let mut snapshot = with_snapshot.then(|| Snapshot {
        path: snapshot_path.clone(),
        first: 0,
        len: 0,
    });
    let mut state = read::<K>(&folder);
    let (mut all_acknowledged, mut later, mut written_anew) = (0, 0, 0);
    for round in 0..=ROUNDS {
        let agent = Agent::start(net, 21, "killed", &words);
        let mut client = agent.client();
        if let Some(snapshot) = &mut snapshot {
            snapshot.recalled(&mut client);
        }
        assert_eq!(
            K::ask(&mut client),
            K::shown(&state),
            "the agent shows what is in the file"
        );
        if round == ROUNDS {
            break;
        }
        if let Some(snapshot) = &mut snapshot {
            // Listing the keys is a query, too.
            snapshot.first += 1;
        }
        let mut states = vec![state];
        let mut changes = Vec::new();
        for number in 0..BEFORE.end as usize + IN_FLIGHT {
            let mut next = states[number].clone();
            changes.push(K::change(&mut draw, number as u64, &mut next));
            states.push(next);
        }
        let asked = changes.len();
        let acknowledged = kill::<K>(agent, client, &mut draw, changes);
        state = read::<K>(&folder);
        let found = states.iter().position(|other| *other == state);
        println!("round {round}: {acknowledged} acknowledged, {found:?} found");
        let found = found.unwrap_or_else(|| {
            panic!("{state:?} is the state after none of the changes: {states:?}")
        });
        assert!(
            found >= acknowledged,
            "{acknowledged} changes were acknowledged, {found} are kept"
        );
        if let Some(snapshot) = &mut snapshot {
            snapshot.compare(acknowledged, asked);
            written_anew += u32::from(snapshot.was_written_anew());
            if draw.within(0..2) == 0 {
                snapshot.lengthen(&mut draw);
            }
        }
        for entry in fs::read_dir(folder.path("")).expect("is there") {
            let name = entry.expect("an entry").file_name();
            let is_known = ["kept", "kept.new", "snapshot", "snapshot.new"]
                .iter()
                .any(|known| name == *known);
            assert!(is_known, "{} was left behind", name.display());
        }
        all_acknowledged += acknowledged;
        later += usize::from(found > acknowledged);
    }
    assert_eq!(
        with_snapshot,
        written_anew > 0,
        "the snapshot was written anew {written_anew} times"
    );
    println!(
        "{flag}: {ROUNDS} kills, {all_acknowledged} changes acknowledged, {later} times one more was kept"
    );
}

fn read<K: Kept>(folder: &Folder) -> K::State {
    let content = folder.read("kept");
    serde_json::from_str(&content).unwrap_or_else(|error| panic!("{error}: {content:?}"))
}

#[test]
#[ignore = "run by .ci/stress"]
fn slow_no_kill_loses_an_acknowledged_change_of_tags() {
    rounds::<Tags>("-tags-file", "{}", false);
}

#[test]
#[ignore = "run by .ci/stress"]
fn slow_no_kill_loses_an_acknowledged_change_of_keys() {
    rounds::<Keys>("-keyring-file", &format!("[\"{KEY}\"]"), true);
}
