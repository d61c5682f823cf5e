//! Join targets that are names, and a name server that shortens its answers.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, UdpSocket};
use std::thread;

use crate::support::process::{Process, Program, UP, programs};
use crate::support::surroundings::Host;

/// Waits for agents on these addresses, which are on `lo`.
fn listening(host: &Host, ips: &[&str]) -> Vec<Process> {
    let start = |ip: &&str| {
        let words = [
            &format!("-node=at-{ip}"),
            &format!("-bind={ip}"),
            "-rpc-addr=off",
        ]
        .map(str::to_owned);
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let agent = host.agent(&Program::Ours, &words);
        agent.output.wait_for(UP);
        agent
    };
    ips.iter().map(start).collect()
}

#[test]
fn every_name_in_the_hosts_file_can_be_joined() {
    let names = ["10-1", "2024", "büro", "web_1", "DB.Example"];
    let Some(host) = Host::new("true") else {
        return;
    };
    let lines = names
        .map(|name| format!("127.0.1.1 {}\n", name.to_lowercase()))
        .concat();
    host.replace("/etc/hosts", &format!("127.0.0.1 localhost\n{lines}"));
    let _others = listening(&host, &["127.0.1.1"]);
    let agent = host.agent(
        &Program::Ours,
        &["-bind=127.0.1.2", "-rpc-addr=127.0.1.2:7373"],
    );
    agent.output.wait_for(UP);
    for name in names {
        let (code, text) = host
            .spawn(Program::Ours.command(&["join", "-rpc-addr=127.0.1.2:7373", name]))
            .end();
        assert_eq!(
            (code, text.as_str()),
            (
                Some(0),
                "Successfully joined cluster by contacting 1 nodes.\n"
            ),
            "{name}"
        );
    }
}

/// The addresses of `serf.service.test`. Only the last one has an agent.
const SERVICE: [[u8; 4]; 3] = [[127, 0, 1, 1], [127, 0, 1, 2], [127, 0, 1, 3]];

#[test]
fn a_name_server_that_shortens_its_answers_is_asked_over_tcp() {
    for program in programs() {
        let Some(host) = Host::new("true") else {
            return;
        };
        let _server = name_server(&host, "nameserver 127.0.0.53\n");
        let _others = listening(&host, &["127.0.1.3"]);
        let agent = host.agent(&program, &["-bind=127.0.1.9", "-rpc-addr=127.0.1.9:7373"]);
        agent.output.wait_for(UP);
        let join = program.command(&["join", "-rpc-addr=127.0.1.9:7373", "serf.service.test"]);
        let (code, text) = host.spawn(join).end();
        let joined = "Successfully joined cluster by contacting 1 nodes.\n";
        assert_eq!(
            (code, text.as_str()),
            (Some(0), joined),
            "{program:?}\n{}",
            agent.output.text()
        );
    }
}

#[test]
fn srv_records_name_the_ports_of_two_agents_on_one_host() {
    let Some(host) = Host::new("true") else {
        return;
    };
    // Nothing listens at the first address.
    let _server = name_server(
        &host,
        "nameserver 127.0.0.54\nnameserver 127.0.0.53\nsearch other test\n",
    );
    let _others = listening(&host, &["127.0.1.1:21002", "127.0.1.1:21003"]);
    let agent = host.agent(
        &Program::Ours,
        &["-bind=127.0.1.9", "-retry-join=dnssrv+_serf._tcp"],
    );
    for port in [21_002, 21_003] {
        let joined = format!("EventMemberJoin: at-127.0.1.1:{port}");
        agent.output.wait_for(&joined);
    }
    for (target, wanted) in [
        ("dnssrvnoa+_serf._tcp.test.", "contacting 2 nodes"),
        ("dnssrv+_serf._tcp:21003", "contacting 1 nodes"),
        ("dns+serf.service.test:21002", "contacting 1 nodes"),
        ("dnssrv+_serf._tcp.", "no SRV records"),
    ] {
        let (_, text) = host.spawn(Program::Ours.command(&["join", target])).end();
        assert!(text.contains(wanted), "{target}: {text}");
    }
    let library = host.spawn_test("hosts::names::joins_a_service");
    library.output.wait_for("1 passed");
}

#[test]
#[ignore = "the test above starts it on a host with a name server"]
fn joins_a_service() {
    let builder = villein::Agent::builder("library").bind("127.0.1.8");
    let agent = builder.join(["dnssrv+_serf._tcp"]).start().unwrap();
    villein_testing::wait_until(|| agent.members().len() == 4);
}

fn name_server(host: &Host, resolv_conf: &str) -> Process {
    host.replace("/etc/resolv.conf", resolv_conf);
    let server = host.spawn_test("hosts::names::serves_names");
    server.output.wait_for("serving names\n");
    server
}

#[test]
#[ignore = "the tests above start it as a name server on a host of its own"]
fn serves_names() {
    let datagrams = UdpSocket::bind("127.0.0.53:53").expect("binds");
    let listener = TcpListener::bind("127.0.0.53:53").expect("binds");
    println!("serving names");
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.expect("a connection");
            thread::spawn(move || {
                let mut len = [0; 2];
                while stream.read_exact(&mut len).is_ok() {
                    let mut question = vec![0; u16::from_be_bytes(len).into()];
                    stream.read_exact(&mut question).expect("a question");
                    let answer = answer(&question, &SERVICE);
                    let len = (answer.len() as u16).to_be_bytes();
                    stream
                        .write_all(&[&len[..], &answer].concat())
                        .expect("reads");
                }
            });
        }
    });
    let mut question = [0; 512];
    loop {
        let (len, from) = datagrams.recv_from(&mut question).expect("a question");
        datagrams
            .send_to(&answer(&question[..len], &SERVICE[..1]), from)
            .expect("sends");
    }
}

/// Answers a question for IPv4 addresses, or for all records, with these addresses. The SRV records
/// of `_serf._tcp.test` have a port for each, and the target of the first does not resolve.
fn answer(question: &[u8], ips: &[[u8; 4]]) -> Vec<u8> {
    let end = 12
        + question[12..]
            .iter()
            .position(|byte| *byte == 0)
            .expect("a name")
        + 5;
    let service = |ip: &[u8; 4]| {
        let port = (21_000 + u16::from(ip[3])).to_be_bytes();
        let target = if ip[3] == 1 {
            b"\x04gone\0"
        } else {
            b"\x04host\0"
        };
        [
            &b"\xc0\x0c\0\x21\0\x01\0\0\0\0\0\x0c\0\0\0\0"[..],
            &port,
            target,
        ]
        .concat()
    };
    let address = |ip: &[u8; 4]| [&b"\xc0\x0c\0\x01\0\x01\0\0\0\0\0\x04"[..], ip].concat();
    let records: Vec<_> = match (question[end - 3], &question[12..end - 5]) {
        (33, b"\x05_serf\x04_tcp\x04test") => ips.iter().map(service).collect(),
        (28 | 33, _) | (_, b"\x04gone") => Vec::new(),
        _ => ips.iter().map(address).collect(),
    };
    let head = [
        question[0],
        question[1],
        0x81,
        0x80,
        0,
        1,
        0,
        records.len() as u8,
        0,
        0,
        0,
        0,
    ];
    head.into_iter()
        .chain(question[12..end].iter().copied())
        .chain(records.concat())
        .collect()
}
