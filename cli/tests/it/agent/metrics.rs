//! The names of the metrics that this program and HashiCorp's Serf send.

use std::collections::BTreeSet;
use std::net::UdpSocket;
use std::sync::{Arc, Mutex};
use std::thread;

use villein_testing::{Folder, poll};

use crate::support::process::{Agent, Net, Program, original, wait_for_members};

/// Names of Go's memory management, which this program does not have.
const OF_GO: [&str; 6] = [
    "runtime.free_count",
    "runtime.gc_pause_ns",
    "runtime.heap_objects",
    "runtime.malloc_count",
    "runtime.total_gc_pause_ns",
    "runtime.total_gc_runs",
];

/// A statsd server that collects names with their types, as in `serf.events|c`.
#[derive(Clone)]
struct Names(Arc<Mutex<BTreeSet<String>>>);

impl Names {
    /// Starts a server. Returns it with the words that make an agent use it.
    fn collect(net: Net, host: u8, folder: &Folder) -> (Self, [String; 2]) {
        let server = UdpSocket::bind((net.ip(host), 0)).expect("binds");
        let config = format!(
            r#"{{"statsd_addr": "{}"}}"#,
            server.local_addr().expect("is bound")
        );
        let words = [
            "-config-file".to_owned(),
            folder.write(&format!("{host}.json"), &config),
        ];
        let names = Self(Arc::default());
        let (seen, host) = (
            names.clone(),
            format!("{}.", rustix::system::uname().nodename().to_string_lossy()),
        );
        thread::spawn(move || {
            let mut buffer = [0; 65_536];
            while let Ok(len) = server.recv(&mut buffer) {
                for line in String::from_utf8_lossy(&buffer[..len]).lines() {
                    let (name, value) = line.split_once(':').expect("name and value");
                    let (_, kind) = value.split_once('|').expect("value and type");
                    let name = name
                        .trim_start_matches("serf-agent.")
                        .trim_start_matches(&*host);
                    seen.0
                        .lock()
                        .expect("no panic")
                        .insert(format!("{name}|{kind}"));
                }
            }
        });
        (names, words)
    }

    fn list(&self) -> BTreeSet<String> {
        self.0.lock().expect("no panic").clone()
    }
}

#[test]
fn our_agent_sends_every_metric_that_the_originals_sends() {
    let Some(original) = original() else { return };
    let (net, folder) = (net!(), Folder::new());
    let start = |program: Program, host: u8, name: &str, more: &[&str]| {
        let (names, config) = Names::collect(net, host, &folder);
        let snapshot = format!("-snapshot={}", folder.path(name));
        let words = [&config[0], &config[1], &*snapshot, "-event-handler=true"];
        (
            Agent::start_program(program, net, host, name, &[&words, more].concat()),
            names,
        )
    };
    let first = net.ip(11);
    let (theirs, their_names) = start(original, 11, "n1", &[]);
    let (ours, our_names) = start(Program::Ours, 12, "n2", &["-join", &first]);
    let other = Agent::start(net, 13, "n3", &["-join", &first]);
    wait_for_members([&theirs, &ours, &other], "n1 alive, n2 alive, n3 alive");
    for agent in [&theirs, &ours] {
        agent.ask(&["query", "load"]);
        agent.ask(&["event", "deploy"]);
    }
    other.ask(&["tags", "-set", "role=web"]);
    // n3 fails, and comes back at once.
    drop(other);
    wait_for_members([&theirs, &ours], "n1 alive, n2 alive, n3 failed");
    let other = Agent::start(net, 13, "n3", &["-join", &first]);
    wait_for_members([&theirs, &ours], "n1 alive, n2 alive, n3 alive");
    other.ask(&["leave"]);
    wait_for_members([&theirs, &ours], "n1 alive, n2 alive, n3 left");

    let of_events = [
        "memberlist.msg.alive|c",
        "memberlist.msg.dead|c",
        "memberlist.msg.suspect|c",
        "memberlist.probeNode|ms",
        "serf.coordinate.adjustment-ms|ms",
        "serf.events.deploy|c",
        "serf.member.failed|c",
        "serf.member.flap|c",
        "serf.member.left|c",
        "serf.member.update|c",
        "serf.msgs.received|ms",
        "serf.queries.load|c",
        "serf.query_acks|c",
        "serf.snapshot.appendLine|ms",
    ];
    // `memberlist.degraded.…` only counts while the host of the agent is slow, which may concern
    // one of them.
    let missing = || {
        let (theirs, ours) = (their_names.list(), our_names.list());
        let unseen: Vec<&str> = of_events
            .into_iter()
            .filter(|name| !theirs.contains(*name))
            .collect();
        let is_of_go = |name: &&String| {
            OF_GO
                .iter()
                .any(|of_go| name.starts_with(&format!("{of_go}|")))
        };
        // The original also counts the internal queries that carry Villein's own messages.
        let missing = theirs
            .difference(&ours)
            .filter(|name| !name.starts_with("serf.queries._serf_"))
            .filter(|name| !is_of_go(name) && !name.starts_with("memberlist.degraded."));
        let missing: Vec<String> = missing.cloned().collect();
        (unseen, missing)
    };
    let (unseen, missing) = poll(missing, |(unseen, missing)| {
        unseen.is_empty() && missing.is_empty()
    })
    .unwrap_or_else(|last| last);
    assert!(unseen.is_empty(), "the original did not send {unseen:?}");
    let reference = include_str!("../../../../docs/reference/metrics.md");
    let is_unknown = |name: &&str| {
        !reference.contains(&format!("`{name}`")) && !name.starts_with("agent.invoke.")
    };
    let sent = our_names.list();
    let names = sent.iter().map(|name| {
        name.split('|')
            .next()
            .unwrap_or_default()
            .trim_end_matches(".deploy")
    });
    let unknown: Vec<&str> = names
        .map(|name| name.trim_end_matches(".load"))
        .filter(is_unknown)
        .collect();
    assert_eq!(
        unknown, [""; 0],
        "docs/reference/metrics.md does not explain them"
    );
    assert!(
        missing.is_empty(),
        "ours does not send {missing:?}; it sends {:?}",
        our_names.list()
    );
}
