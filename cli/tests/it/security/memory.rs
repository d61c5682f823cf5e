//! Searches the memory of agents for removed keys.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use villein_core::Key;
use villein_testing::{Folder, KEY, OTHER_KEY, THIRD_KEY, side_by_side};

use crate::support::process::{Agent, wait_for_members};

/// Returns all writable memory of a process: heap, stacks and buffers.
fn memory(agent: &Agent) -> Vec<Vec<u8>> {
    let process = format!("/proc/{}", agent.process.id());
    let memory = File::open(format!("{process}/mem")).expect("a child's memory may be read");
    let maps = fs::read_to_string(format!("{process}/maps")).expect("it runs");
    let read = |line: &str| {
        let mut words = line.split_whitespace();
        let (begin, end) = words.next()?.split_once('-')?;
        words.next()?.strip_prefix("rw")?;
        let address = |text| u64::from_str_radix(text, 16).expect("an address");
        let mut bytes =
            vec![0; usize::try_from(address(end) - address(begin)).expect("it fits into memory")];
        // A read fails if the agent has released the memory meanwhile.
        memory
            .read_exact_at(&mut bytes, address(begin))
            .ok()
            .map(|()| bytes)
    };
    maps.lines().filter_map(read).collect()
}

/// Searches only the blocks that have the first byte, because unoptimised code needs seconds to
/// compare every position, and most of the memory is zero.
fn contains(area: &[u8], bytes: &[u8]) -> bool {
    const BLOCK: usize = 256;
    (0..area.len()).step_by(BLOCK).any(|start| {
        let block = &area[start..area.len().min(start + BLOCK + bytes.len())];
        block.contains(&bytes[0]) && block.windows(bytes.len()).any(|window| window == bytes)
    })
}

/// Returns which keys are in memory, and in which form: `1 raw`, `2 text`. Half of a key is enough.
fn found(agent: &Agent, keys: &[&str]) -> Vec<String> {
    let memory = memory(agent);
    let holds = |bytes: &[u8]| memory.iter().any(|area| contains(area, bytes));
    let mut found = Vec::new();
    for (number, text) in (1..).zip(keys) {
        let key = Key::from_base64(text).expect("a key");
        let raw = key.as_bytes().split_at(16);
        if holds(raw.0) || holds(raw.1) {
            found.push(format!("{number} raw"));
        }
        let text = text.as_bytes().split_at(22);
        if holds(text.0) || holds(text.1) {
            found.push(format!("{number} text"));
        }
    }
    found
}

/// Starts two agents, adds two keys to their first one, and removes all but one. Only the remaining
/// key may be in memory.
fn only_what_is_kept_is_found(words: &[&str]) {
    let net = net!();
    let folder = Folder::new();
    let first = net.ip(11);
    let start = |host: u8, name: &str| {
        let path = folder.write(name, &format!("[\"{KEY}\"]"));
        let words = [words, &["-keyring-file", &path, "-retry-join", &first]].concat();
        Agent::start(net, host, name, &words)
    };
    let agents = [start(11, "n1"), start(12, "n2")];
    wait_for_members(&agents, "n1 alive, n2 alive");
    let [one, two] = &agents;
    one.ask(&["keys", "-install", OTHER_KEY]);
    two.ask(&["keys", "-install", THIRD_KEY]);
    one.ask(&["keys", "-list"]);
    let ask = |agent: &Agent| found(agent, &[KEY, OTHER_KEY, THIRD_KEY]);
    for seen in agents.iter().map(ask) {
        assert!(
            ["1 raw", "2 raw", "3 raw"]
                .iter()
                .all(|key| seen.iter().any(|seen| seen == key)),
            "{seen:?}"
        );
    }
    one.ask(&["keys", "-use", OTHER_KEY]);
    two.ask(&["keys", "-remove", KEY]);
    one.ask(&["keys", "-remove", THIRD_KEY]);
    for agent in &agents {
        // Queued gossip contains the keys for a moment. Copies on the stack remain until a deeper
        // call overwrites them.
        agent.wait_until("2 raw", ask, |seen| *seen == ["2 raw"]);
    }
}

#[test]
fn a_key_that_is_removed_is_nowhere_in_memory_any_more() {
    side_by_side([&[][..], &["-wire=memberlist"]], only_what_is_kept_is_found);
}

#[test]
fn a_lone_agent_wipes_a_removed_key_without_gossip() {
    let net = net!();
    let folder = Folder::new();
    let path = folder.write("keys", &format!(r#"["{KEY}", "{OTHER_KEY}"]"#));
    let agent = Agent::start(net, 11, "n1", &["-keyring-file", &path]);
    agent.wait_for_members("n1 alive");
    let ask = |agent: &Agent| found(agent, &[KEY, OTHER_KEY]);
    assert!(ask(&agent).contains(&"2 raw".to_owned()));
    agent.ask(&["keys", "-remove", OTHER_KEY]);
    agent.wait_until("1 raw", ask, |seen| *seen == ["1 raw"]);
}
