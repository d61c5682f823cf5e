//! The exit codes of the commands that judge or change a whole cluster, in each state of that cluster.

use std::sync::Mutex;

use rustix::process::Signal;
use villein_testing::{Folder, KEY, OTHER_KEY, side_by_side};

use super::differences::{Observations, compare_releases};
use crate::support::events::wait_for_info;
use crate::support::process::{Agent, Net, Program, original, wait_for_gossip, wait_for_members};

/// The state of the cluster, as the agent n1 sees it.
#[derive(Clone, Copy, Debug)]
enum State {
    Lone,
    /// Its only join target does not run.
    Joining,
    CutOff,
    MemberFailed,
    MemberLeft,
    /// It was stopped, and has rejoined from its snapshot.
    Restarted,
    /// Its only join target has left and is pruned.
    RetiredSeed,
    /// It has just joined.
    New,
    /// One member is HashiCorp's agent.
    Mixed,
    /// All members have exchanged gossip.
    Healthy,
}

const STATES: [State; 10] = [
    State::Lone,
    State::Joining,
    State::CutOff,
    State::MemberFailed,
    State::MemberLeft,
    State::Restarted,
    State::RetiredSeed,
    State::New,
    State::Mixed,
    State::Healthy,
];

const COMMANDS: [(&str, &[&str]); 6] = [
    ("health", &["health", "-timeout=1m"]),
    ("why", &["why"]),
    ("run", &["run", "deploy"]),
    (
        "rotate to the same key",
        &["keys", "-rotate", KEY, "-grace=1s"],
    ),
    // The patience also limits the wait for a member that has just left.
    (
        "rotate",
        &["keys", "-rotate", OTHER_KEY, "-grace=1s", "-patience=10s"],
    ),
    ("rotate again", &["keys", "-rotate", OTHER_KEY, "-grace=1s"]),
];

/// Brings a cluster into a state. Returns n1, and the other agents that still run.
fn enter(state: State, program: &Program, folder: &Folder) -> (Agent, Vec<Agent>) {
    const ALL_ALIVE: &str = "n1 alive, n2 alive, n3 alive";
    let net = Net::new().expect("the host has 127.0.0.0/8");
    let start = |program: &Program, host: u8, join: &[&str]| {
        let keyring = folder.write(&format!("keyring{host}"), &format!("[\"{KEY}\"]"));
        let snapshot = folder.path(&format!("snapshot{host}"));
        let mut flags = vec!["-profile=lan", "-event-handler=query:deploy=echo done"];
        flags.extend(["-keyring-file", &keyring, "-snapshot", &snapshot]);
        flags.extend(join);
        Agent::start_program(program.clone(), net, host, &format!("n{host}"), &flags)
    };
    let join = ["-retry-join", &net.ip(3)];
    let three = |seed_program: &Program| {
        let n3 = start(seed_program, 3, &[]);
        let n2 = start(program, 2, &join);
        let agents = [start(program, 1, &join), n2, n3];
        wait_for_members(&agents, ALL_ALIVE);
        agents
    };
    match state {
        State::Lone => (start(program, 1, &[]), Vec::new()),
        State::Joining => {
            let n1 = start(program, 1, &join);
            wait_for_info(&n1, "contact = joining");
            (n1, Vec::new())
        }
        State::CutOff => {
            let [n1, n2, n3] = three(program);
            drop((n2, n3));
            n1.wait_for_members("n1 alive, n2 failed, n3 failed");
            wait_for_info(&n1, "contact = cut-off");
            (n1, Vec::new())
        }
        State::MemberFailed => {
            let [n1, n2, n3] = three(program);
            drop(n2);
            wait_for_members([&n1, &n3], "n1 alive, n2 failed, n3 alive");
            (n1, vec![n3])
        }
        State::MemberLeft => {
            let [n1, n2, n3] = three(program);
            n2.process.end_by(Signal::INT, 0);
            wait_for_members([&n1, &n3], "n1 alive, n2 left, n3 alive");
            (n1, vec![n3])
        }
        State::Restarted => {
            let [n1, n2, n3] = three(program);
            n1.process.end_by(Signal::TERM, 1);
            let n1 = start(program, 1, &[]);
            wait_for_members([&n1, &n2, &n3], ALL_ALIVE);
            (n1, vec![n2, n3])
        }
        State::RetiredSeed => {
            let [n1, n2, n3] = three(program);
            n3.process.end_by(Signal::INT, 0);
            n1.ask(&["force-leave", "-prune", "n3"]);
            wait_for_members([&n1, &n2], "n1 alive, n2 alive");
            (n1, vec![n2])
        }
        State::New => {
            let [n1, n2, n3] = three(program);
            (n1, vec![n2, n3])
        }
        State::Mixed => {
            let [n1, n2, n3] = three(&original().expect("HashiCorp's serf is installed"));
            (n1, vec![n2, n3])
        }
        State::Healthy => {
            let agents = three(program);
            wait_for_gossip(&agents);
            let [n1, n2, n3] = agents;
            (n1, vec![n2, n3])
        }
    }
}

fn observe(program: &Program) -> Observations {
    let observed = Mutex::new(Observations::new());
    side_by_side(STATES, |state| {
        let record = |command: &str, code: Option<i32>| {
            let mut observed = observed.lock().expect("no panic");
            observed.insert(format!("{command}: {state:?}"), format!("exit {code:?}"));
        };
        let folder = Folder::new();
        let (n1, _others) = enter(state, program, &folder);
        for (name, words) in COMMANDS {
            let run = program.client(&n1.rpc_addr, words);
            println!("{state:?}, {program:?}: {run}");
            record(name, run.code);
        }
        n1.process.signal(Signal::INT);
        record("stop", n1.process.end().0);
    });
    observed.into_inner().expect("no panic")
}

/// `packaging/test-upgrade` runs it.
#[test]
#[ignore = "needs VILLEIN_BEFORE: the path of the binary of an earlier release"]
fn clusters_in_each_state_behave_as_in_an_earlier_release() {
    let [_, now] = compare_releases(observe);
    // A command that both releases refuse would compare as equal in every state.
    for (name, _) in COMMANDS {
        assert_eq!(now[&format!("{name}: Healthy")], "exit Some(0)", "{name}");
    }
}
