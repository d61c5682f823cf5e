//! Situations in which the agents of two releases must behave alike. Each runs with any program and
//! returns what a user would observe.

mod differences;
mod states;
mod templates;

use std::fs;
use std::sync::Mutex;

use rustix::process::Signal;
use villein_testing::{Folder, KEY, OTHER_KEY, installed, side_by_side, wait_until};

use self::differences::{Observations, compare_releases};
use crate::compatibility::upgrade::{earlier_release, later_release};
use crate::support::namespaces::{Namespace, not_permitted};
use crate::support::play::canonical_line;
use crate::support::process::{Agent, Net, Process, Program, wait_for_members};

const RAISED_LIMITS: &str = r#"{"query_response_size_limit": 16384, "query_size_limit": 9000,
    "user_event_size_limit": 9000}"#;

/// Restarts n1 with its snapshot and a retry-join to host `seed`. It misses the second of three
/// events. Returns the ones that it has handled.
fn missed_events(program: &Program, net: Net, seed: u8) -> String {
    let folder = Folder::new();
    let (snapshot, seed) = (folder.path("snapshot"), net.ip(seed));
    let file = folder.write("handled", "");
    let handler = format!("-event-handler=user=cat >>{file}");
    let flags = [
        "-snapshot",
        &snapshot,
        "-rejoin",
        "-retry-join",
        &seed,
        &handler,
    ];
    let start = || Agent::start_program(program.clone(), net, 11, "n1", &flags);
    let n1 = start();
    let n2 = Agent::start_program(program.clone(), net, 12, "n2", &["-join", &n1.ip]);
    let deploy = |version| n2.ask(&["event", "-coalesce=false", "deploy", version]);
    let handled = || fs::read_to_string(&file).expect("a file");
    wait_for_members([&n1, &n2], "n1 alive, n2 alive");
    deploy("v1");
    wait_until(|| handled().contains("v1"));
    n1.process.end_by(Signal::INT, 0);
    deploy("v2");
    let n1 = start();
    wait_for_members([&n1, &n2], "n1 alive, n2 alive");
    deploy("v3");
    wait_until(|| handled().contains("v3"));
    Vec::from_iter(handled().lines()).join(" ")
}

/// Returns the length and the end of the response of a handler that prints `bytes` bytes, with a
/// response limit of 16,384. With `is_late`, a background process prints them.
fn long_output(program: &Program, net: Net, bytes: usize, is_late: bool) -> String {
    let folder = Folder::new();
    let config = folder.write("c.json", RAISED_LIMITS);
    let output = folder.write("output", &format!("{:.>bytes$}", "end"));
    let handler = if is_late {
        format!("-event-handler=query=(sleep 1; cat {output}) &")
    } else {
        format!("-event-handler=query=cat {output}")
    };
    let flags = ["-config-file", &config, &handler];
    let agent = Agent::start_program(program.clone(), net, 11, "n1", &flags);
    let text = agent.ask(&["query", "-timeout=10s", "log"]);
    let mut responses = text
        .lines()
        .filter_map(|line| line.strip_prefix("Response from 'n1': "));
    responses.next().map_or_else(
        || "no response".to_owned(),
        |response| format!("{} {}", response.len(), response.trim_start_matches('.')),
    )
}

/// Returns the exit code of a join without a port, at an agent that advertises another port than
/// it binds.
fn join_at_the_bound_port(program: &Program, net: Net) -> String {
    let n1 = Agent::start_program(program.clone(), net, 11, "n1", &[]);
    let advertise = format!("-advertise={}:17946", net.ip(12));
    let n2 = Agent::start_program(program.clone(), net, 12, "n2", &[&advertise]);
    format!("exit {:?}", n2.run(&["join", &n1.ip]).code)
}

/// Returns the exit code of `serf leave n2` at n1.
fn leave_with_another_name(program: &Program, net: Net) -> String {
    let n1 = Agent::start_program(program.clone(), net, 11, "n1", &[]);
    let _n2 = Agent::start_program(program.clone(), net, 12, "n2", &["-join", &n1.ip]);
    n1.wait_for_members("n1 alive, n2 alive");
    format!(
        "exit {:?}",
        program.client(&n1.rpc_addr, &["leave", "n2"]).code
    )
}

/// Returns the last line of a query with relays and responses of 2.7 kB, while datagrams from one
/// responder to the asker are dropped. Returns `None` if the host cannot drop them.
fn relayed_large_response(program: &Program) -> Option<String> {
    installed("nft")?;
    let host = match Namespace::new(&[], "-rn", &["-n"]) {
        Ok(namespace) => namespace,
        Err(reason) => return not_permitted("network namespaces", &reason),
    };
    if let Err(reason) = host.run("ip link set lo up && nft list ruleset") {
        return not_permitted("packet filter", &reason);
    }
    let folder = Folder::new();
    let config = folder.write("c.json", RAISED_LIMITS);
    let ask = |number: u8, words: &[&str]| {
        let mut command = host.command(program.command(words));
        command.env("SERF_RPC_ADDR", format!("127.0.0.{number}:7373"));
        String::from_utf8_lossy(&command.output().expect("it starts").stdout).into_owned()
    };
    let _agents = [1, 2, 3, 4].map(|number| {
        let line = format!(
            "agent -node=n{number} -bind=127.0.0.{number} -rpc-addr=127.0.0.{number}:7373 \
             -retry-join=127.0.0.1 -retry-interval=1s"
        );
        let more = ["-config-file", &config, "-event-handler=query=seq 700"];
        let words = Vec::from_iter(line.split(' ').chain(more));
        Process::spawn(&mut host.command(program.command(&words)))
    });
    for number in 1..=4 {
        wait_until(|| ask(number, &["members", "-status=alive"]).lines().count() == 4);
    }
    let rules = "add table ip t; add chain ip t c { type filter hook input priority 0; }; \
                 add rule ip t c ip saddr 127.0.0.3 ip daddr 127.0.0.2 meta l4proto udp drop";
    host.run(&format!("nft '{rules}'")).expect("is permitted");
    let text = ask(2, &["query", "-relay-factor=3", "-timeout=10s", "list"]);
    text.lines().last().map(str::to_owned)
}

/// Runs commands of `client` against three agents with raised limits and a dead seed. Returns the
/// exit code and the sorted standard output of each.
fn commands(agents: &Program, client: &Program, net: Net) -> Vec<(String, String)> {
    let folder = Folder::new();
    let config = folder.write("c.json", RAISED_LIMITS);
    let (first, dead) = (net.ip(11), net.ip(200));
    let flags = [
        ["-config-file", &config],
        ["-encrypt", KEY],
        ["-profile", "lan"],
        ["-retry-join", &first],
        ["-retry-join", &dead],
        ["-tag", "role=web"],
        ["-event-handler", "query:echo=cat"],
        ["-event-handler", "query:fail=echo no; exit 3"],
    ];
    let cluster = [(11, "n1"), (12, "n2"), (13, "n3")]
        .map(|(host, name)| Agent::start_program(agents.clone(), net, host, name, &flags.concat()));
    wait_for_members(&cluster, "n1 alive, n2 alive, n3 alive");
    // As in a shell, `!` marks a command that must fail.
    let lines = [
        "members",
        "members -detailed -tag role=w.*",
        "members -format=json -name=n[12]",
        "! members -status=(",
        "join SECOND",
        "! join DEAD",
        "join DEAD SECOND",
        "event deploy v1",
        "event -coalesce=false deploy 4KB",
        "! event deploy 4KB4KB4KB",
        "query -timeout=10s echo hello",
        "query -timeout=10s -format=json -node=n2 echo hello",
        "query -timeout=10s echo 4KB",
        "query -timeout=10s -no-ack -relay-factor=2 echo 4KB",
        "! query echo 4KB4KB4KB",
        "query -timeout=3s fail",
        "query -timeout=1s -tag role=db echo hello",
        "run echo hello",
        "! run -batch=1 -max-errors=0 fail",
        "run -dry-run -node=n[2-3] echo",
        "! run nothing",
        "keys -list",
        "keys -install=OTHER_KEY",
        "keys -use=OTHER_KEY",
        "! keys -remove=OTHER_KEY",
        "tags -set zone=a -delete role",
        "! tags -set big=4KB",
        "members -name=n1",
        "! rtt nobody",
        "force-leave nobody",
        "leave",
    ];
    let observe = |line: &str| {
        let (line, must_fail) = line
            .strip_prefix("! ")
            .map_or((line, false), |it| (it, true));
        let filled = line
            .replace("4KB", &"x".repeat(4_000))
            .replace("SECOND", &net.ip(12))
            .replace("DEAD", &dead)
            .replace("OTHER_KEY", OTHER_KEY);
        let run = client.client(&cluster[0].rpc_addr, &Vec::from_iter(filled.split(' ')));
        assert_eq!(run.code != Some(0), must_fail, "{line}: {}", run.stdout);
        let text = net
            .normalised(&run.stdout)
            .replace(&"x".repeat(4_000), "4KB");
        // A run ends with its duration.
        let untimed = |line: &'_ str| match line.rsplit_once(" (") {
            Some((summary, _)) if line.ends_with("s)") => canonical_line(summary),
            _ => canonical_line(line),
        };
        let mut lines = Vec::from_iter(text.lines().map(untimed));
        lines.sort();
        let observed = format!("exit {:?}\n{}", run.code, lines.join("\n"));
        (format!("serf {line}"), observed)
    };
    lines.map(observe).into()
}

#[test]
fn missed_events_are_handled_whether_or_not_a_seed_answers() {
    side_by_side([200, 11, 12], |seed| {
        let handled = missed_events(&Program::Ours, net!(), seed);
        assert_eq!(handled, "v1 v2 v3", "{seed}");
    });
}

#[test]
fn output_beyond_a_raised_limit_is_answered_with_its_last_8_kib() {
    let rows = [
        (12_000, false, "12000 end"),
        // This exceeds the limit only with its encoding.
        (16_380, false, "8192 end"),
        (20_000, false, "8192 end"),
        (20_000, true, "8192 end"),
    ];
    side_by_side(rows, |(bytes, is_late, wanted)| {
        let response = long_output(&Program::Ours, net!(), bytes, is_late);
        assert_eq!(response, wanted, "{bytes} bytes");
    });
}

#[test]
fn a_join_target_without_a_port_is_found_at_the_bound_port() {
    assert_eq!(
        join_at_the_bound_port(&Program::Ours, net!()),
        "exit Some(0)"
    );
}

#[test]
fn relays_rescue_a_large_response() {
    if let Some(line) = relayed_large_response(&Program::Ours) {
        assert_eq!(line, "Total Responses: 4");
    }
}

/// Returns the observations of all situations, by name.
fn observe(program: &Program) -> Observations {
    let net = || Net::new().expect("the host has 127.0.0.0/8");
    let situations: [(&str, &(dyn Fn() -> String + Sync)); 10] = [
        ("leave with another name", &|| {
            leave_with_another_name(program, net())
        }),
        ("missed events, seed down", &|| {
            missed_events(program, net(), 200)
        }),
        ("missed events, seed is itself", &|| {
            missed_events(program, net(), 11)
        }),
        ("missed events, seed alive", &|| {
            missed_events(program, net(), 12)
        }),
        ("output of 12000 bytes", &|| {
            long_output(program, net(), 12_000, false)
        }),
        ("output of 16380 bytes", &|| {
            long_output(program, net(), 16_380, false)
        }),
        ("output of 20000 bytes", &|| {
            long_output(program, net(), 20_000, false)
        }),
        ("late output of 20000 bytes", &|| {
            long_output(program, net(), 20_000, true)
        }),
        ("join at the bound port", &|| {
            join_at_the_bound_port(program, net())
        }),
        ("relayed large response", &|| {
            relayed_large_response(program).expect("nft and network namespaces")
        }),
    ];
    let observed = Mutex::new(Observations::from_iter(commands(program, program, net())));
    side_by_side(situations, |(name, situation)| {
        let result = situation();
        observed
            .lock()
            .expect("no panic")
            .insert(name.to_owned(), result);
    });
    observed.into_inner().expect("no panic")
}

/// `packaging/test-upgrade` runs it.
#[test]
#[ignore = "needs VILLEIN_BEFORE: the path of the binary of an earlier release"]
fn agents_and_commands_behave_as_in_an_earlier_release() {
    let [before, now] = compare_releases(observe);
    let (earlier, later) = (earlier_release(), later_release());
    let pairings = [
        (&earlier, &later, "earlier agents"),
        (&later, &earlier, "earlier client"),
    ];
    side_by_side(pairings, |(agents, client, pairing)| {
        for (name, mixed) in commands(agents, client, net!()) {
            // An intended change may be in either program.
            if mixed != now[&name] {
                assert_eq!(mixed, before[&name], "{name} ({pairing})");
            }
        }
    });
}
