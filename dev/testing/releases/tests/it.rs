//! Runs the programs of earlier releases on today's libraries, and opens what the libraries stored.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};

use villein::{Agent, Feed};
use villein_core::{Config, Event, Node, Status};
use villein_releases::{Cluster, config, describe, event};
use villein_testing::{Folder, PATIENCE, is_thorough, releases, side_by_side, wait_until};

const IP: &str = "127.0.0.1";

fn restore(files: &Path, number: u8) -> Node {
    let bytes = fs::read(files.join(format!("n{number}.checkpoint"))).expect("a checkpoint");
    Node::restore(&bytes, &[number + 100; 32]).expect("it is restored")
}

/// Returns a cluster with these restored nodes.
fn restored(files: &Path, numbers: &[u8]) -> Cluster {
    let mut cluster = Cluster::default();
    let nodes = numbers.iter().map(|&it| (it, restore(files, it)));
    cluster.nodes.extend(nodes);
    cluster
}

fn user_events(cluster: &Cluster, number: u8) -> Vec<String> {
    let events = cluster.events.iter().filter(|(at, _)| *at == number);
    Vec::from_iter(events.filter_map(|(_, event)| match event {
        Event::User(event) => Some(event.name.escape_ascii().to_string()),
        _ => None,
    }))
}

/// Returns the configuration of a node with the defaults of a release, which a stored one keeps.
fn config_of(release: &str, number: u8) -> Config {
    let mut config = config(number);
    if matches!(release, "0.1.0" | "0.2.0" | "0.2.1" | "0.2.2") {
        config.swim.packet_bytes = 1_400;
    }
    config
}

#[test]
fn a_serialized_config_has_the_same_values() {
    for (release, files) in releases() {
        let bytes = fs::read(files.join("config.postcard")).expect("a file");
        let stored: Config = postcard::from_bytes(&bytes).expect("it is a Config");
        assert_eq!(
            format!("{stored:#?}"),
            format!("{:#?}", config_of(&release, 1))
        );
        assert_eq!(stored.keys, config(1).keys);
    }
}

#[test]
fn a_checkpoint_keeps_settings_keys_members_and_clocks() {
    for (release, files) in releases() {
        for number in 1..=3 {
            let node = restore(&files, number);
            let described = fs::read_to_string(files.join(format!("n{number}.txt")));
            assert_eq!(describe(&node), described.expect("a file"));
            let (stored, made) = (node.config(), config_of(&release, number));
            assert_eq!((&stored.swim, &stored.serf), (&made.swim, &made.serf));
        }
    }
}

#[test]
fn a_restored_cluster_continues_and_repeats_no_event() {
    for (_, files) in releases() {
        let mut cluster = restored(&files, &[1, 2, 3]);
        cluster.run(200);
        for number in 1..=3 {
            assert_eq!(user_events(&cluster, number), ["held"]);
        }
        assert_eq!(cluster.events.len(), 3, "{:?}", cluster.events);
    }
}

#[test]
fn a_restored_node_rejoins_a_cluster_that_has_reported_it() {
    for (_, files) in releases() {
        let mut cluster = restored(&files, &[2, 3]);
        let status = |cluster: &Cluster, at| cluster.nodes[&at].status(&"n1".into());
        cluster.run(100);
        assert_eq!(status(&cluster, 2), Status::Failed);
        cluster.command(2, event("missed", false));
        cluster.run(100);
        cluster.nodes.insert(1, restore(&files, 1));
        cluster.run(100);
        assert_eq!([2, 3].map(|at| status(&cluster, at)), [Status::Alive; 2]);
        assert_eq!(user_events(&cluster, 1), ["held", "missed"]);
    }
}

#[test]
fn a_damaged_checkpoint_causes_no_panic() {
    let step = if is_thorough() { 1 } else { 7 };
    for (_, files) in releases() {
        let bytes = fs::read(files.join("n1.checkpoint")).expect("a checkpoint");
        for place in (0..bytes.len()).step_by(step) {
            let mut damaged = bytes.clone();
            damaged[place] ^= 0x81;
            _ = Node::restore(&damaged, &[0; 32]);
        }
        for end in 0..300 {
            assert!(Node::restore(&bytes[..end], &[0; 32]).is_err());
        }
    }
}

/// Returns the releases in which a program has changed.
fn versions_of(name: &str) -> Vec<String> {
    let mut sources = BTreeMap::new();
    for (version, files) in releases() {
        if let Ok(source) = fs::read(files.join(format!("../programs/{name}.rs"))) {
            assert_eq!(sources.insert(source, version), None, "a copy of {name}");
        }
    }
    assert!(!sources.is_empty(), "no release has {name}");
    sources.into_values().collect()
}

/// A frozen program, which is killed if the test fails.
struct Program(Child);

impl Program {
    fn start(name: &str, version: &str, arguments: &[&str]) -> Self {
        let file = format!("{name}-{}", version.replace('.', "-"));
        let mut command = Command::new(Path::new(env!("CARGO_BIN_EXE_store")).with_file_name(file));
        command.args(arguments).stdin(Stdio::piped());
        Self(command.stdout(Stdio::null()).spawn().expect("it is built"))
    }

    fn succeeds(mut self) {
        drop(self.0.stdin.take());
        wait_until(|| self.0.try_wait().expect("a child").is_some());
        assert!(self.0.wait().expect("a child").success());
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        _ = self.0.kill();
    }
}

/// Returns an address for a program that cannot bind port 0. Its port is below those that the
/// system hands out, so that no other test gets it before the program has started.
fn free_addr() -> SocketAddr {
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    let first = 20_000 + (std::process::id() % 100) as u16 * 100;
    let ports = std::iter::repeat_with(|| first + TAKEN.fetch_add(1, Ordering::Relaxed));
    ports
        .filter_map(|port| TcpListener::bind((IP, port)).ok()?.local_addr().ok())
        .find(|addr| UdpSocket::bind(addr).is_ok())
        .expect("a port")
}

/// Starts an agent, and a frozen example that joins it. Returns once the example is a member.
fn beside_an_agent(name: &str, version: &str) -> (Agent, Feed<villein::Event>, Program) {
    let agent = Agent::builder("today").bind(format!("{IP}:0")).start();
    let agent = agent.expect("it starts");
    let mut events = agent.events();
    let [own, member] = [free_addr(), agent.addr()].map(|addr| addr.to_string());
    let program = Program::start(name, version, &["frozen", &own, &member]);
    wait_for(
        &mut events,
        |event| matches!(event, villein::Event::Joined(member) if member.name == "frozen"),
    );
    (agent, events, program)
}

#[track_caller]
fn wait_for(events: &mut Feed<villein::Event>, is_it: impl Fn(&villein::Event) -> bool) {
    while !is_it(&events.wait_for(PATIENCE).expect("an event arrives")) {}
}

fn has_left(event: &villein::Event) -> bool {
    matches!(event, villein::Event::Left(member) if member.name == "frozen")
}

#[test]
fn examples_of_the_agent_join_answer_and_leave() {
    side_by_side(["tasks", "threads"], |name| {
        side_by_side(versions_of(name), |version| {
            let query = match (name, version.as_str()) {
                ("tasks", _) => "version",
                (_, "0.1.0") => "load",
                _ => "uptime",
            };
            let (agent, mut events, program) = beside_an_agent(name, &version);
            // The example may not listen for queries yet.
            wait_until(|| {
                let question = villein::Question::new(query).to(["frozen"]);
                let answers = agent.query(question).wait().expect("it is sent");
                answers.into_iter().any(|answer| answer.from == "frozen")
            });
            agent.event("stop", "").wait().expect("it is sent");
            wait_for(&mut events, has_left);
            program.succeeds();
        });
    });
}

#[test]
fn the_example_of_the_core_joins_sends_and_leaves() {
    side_by_side(versions_of("std_sockets"), |version| {
        let (_agent, mut events, mut program) = beside_an_agent("std_sockets", &version);
        writeln!(program.0.stdin.as_mut().expect("a pipe"), "hello").expect("it reads");
        wait_for(&mut events, |event| {
            matches!(event, villein::Event::User(_))
        });
        program.succeeds();
        wait_for(&mut events, has_left);
    });
}

#[test]
fn failures_keep_their_variants() {
    side_by_side(versions_of("errors"), |version| {
        Program::start("errors", &version, &[IP]).succeeds();
    });
}

/// `cargo add` writes a requirement that only versions 0.2.x meet.
#[test]
fn the_manifest_of_a_users_program_still_resolves() {
    if !env!("CARGO").ends_with(std::env::consts::EXE_SUFFIX) {
        return villein_testing::skip("the test was cross-compiled, so it cannot run Cargo");
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let clone = root.to_str().expect("text").replace('\\', "/");
    // The upgrade notes ask users of 0.1.0 to edit their manifests.
    let frozen = Vec::from_iter(
        releases()
            .into_iter()
            .filter(|(version, _)| version != "0.1.0"),
    );
    assert!(!frozen.is_empty());
    for (_, files) in frozen {
        let manifest = fs::read_to_string(files.join("manifest.toml")).expect("a manifest");
        let manifest = manifest.replace("path = \"villein/", &format!("path = \"{clone}/"));
        let folder = Folder::new();
        fs::create_dir(folder.path("src")).expect("a folder");
        folder.write("src/main.rs", "fn main() {}");
        // With our lock file, Cargo needs only the packages that this test was built with.
        fs::copy(root.join("Cargo.lock"), folder.path("Cargo.lock")).expect("a lock file");
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["tree", "--offline", "--depth=1", "--manifest-path"]);
        let output = cargo.arg(folder.write("Cargo.toml", &manifest)).output();
        let output = output.expect("cargo starts");
        let [tree, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        let wanted = concat!("villein v", env!("CARGO_PKG_VERSION"));
        assert!(tree.contains(wanted), "{tree}{errors}");
    }
}

#[test]
fn a_release_has_the_name_that_its_build_recorded() {
    for (version, files) in releases() {
        let recording = fs::read(files.join("recording/00000000.villein")).expect("a recording");
        let build = format!("{version}+");
        assert!(
            String::from_utf8_lossy(&recording).contains(&build),
            "{version}"
        );
    }
}

/// The crates use each other's hidden modules, which can change in any release.
#[test]
fn our_crates_require_exactly_this_version_of_each_other() {
    let exact = format!(r#"version = "={}""#, env!("CARGO_PKG_VERSION"));
    let lines = include_str!("../../../../Cargo.toml").lines();
    let ours =
        Vec::from_iter(lines.filter(|it| it.starts_with("villein") && it.contains("version")));
    assert!(
        !ours.is_empty() && ours.iter().all(|it| it.contains(&exact)),
        "{ours:#?}"
    );
}
