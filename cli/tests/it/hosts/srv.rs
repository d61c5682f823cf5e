//! SRV lookups with a name server that has faults.

use std::collections::BTreeMap;
use std::net::UdpSocket;
use std::thread;
use std::time::Duration;

use villein::internal::os::dns::{Data, DomainName, Message, Record};

use crate::support::process::{Program, UP};
use crate::support::surroundings::Host;

const JOINED: &str = "Successfully joined";

/// Joins `dnssrv+NAME` with these lines in resolv.conf, and checks the output.
fn check(lines: &str, name: &str, wanted: &str) {
    let Some(host) = Host::new("card lan-0; ip addr add fe80::1/64 dev lan-0 nodad") else {
        return;
    };
    host.replace("/etc/resolv.conf", lines);
    let server = host.spawn_test("hosts::srv::serves_faults");
    let agent = host.agent(&Program::Ours, &["-bind=127.0.1.1"]);
    server.output.wait_for("serving faults\n");
    agent.output.wait_for(UP);
    let (_, text) = host
        .spawn(Program::Ours.command(&["join", &format!("dnssrv+{name}")]))
        .end();
    assert!(text.contains(wanted), "{lines:?}, {name}: {text}");
}

fn check_local(lines: &str, name: &str, wanted: &str) {
    check(&format!("nameserver 127.0.0.1\n{lines}"), name, wanted);
}

#[test]
fn a_name_server_may_have_a_zone_or_be_implied() {
    check("nameserver fe80::1%lan-0", "good", JOINED);
    check("", "good", JOINED);
}

#[test]
fn the_timeout_and_the_attempts_are_those_of_the_system() {
    check_local("options timeout:30 attempts:1", "slow", JOINED);
    check_local("options timeout:1 attempts:5", "lossy", JOINED);
    check_local("options timeout:1 attempts:1", "lossy", "no answer");
}

#[test]
fn a_name_is_tried_as_written_after_a_silent_search_domain() {
    check_local("search silent\noptions timeout:1", "good", JOINED);
}

#[test]
fn records_with_port_zero_need_a_port() {
    check_local("", "portless:7946", JOINED);
    check_local("", "portless", "write :PORT");
}

#[test]
fn only_conclusive_answers_mean_that_there_are_no_records() {
    check_local("search failing", "unknown", "SERVFAIL");
    check_local("search truncated", "unknown", "truncated, and TCP fails");
    check_local("search lame", "unknown", "no recursion");
    check_local("search unknown", "unknown", "no SRV records");
}

/// The last label of a name selects the fault. Nothing listens for TCP.
#[test]
#[ignore = "the tests above start it as a name server on a host of its own"]
fn serves_faults() {
    let socket = UdpSocket::bind("[::]:53").unwrap();
    println!("serving faults");
    let mut counts = BTreeMap::<Vec<u8>, u32>::new();
    let mut buffer = [0; 512];
    loop {
        let (len, from) = socket.recv_from(&mut buffer).unwrap();
        let question = Message::parse(&buffer[..len]).unwrap();
        let fault = buffer[12..len - 5]
            .rsplit(u8::is_ascii_control)
            .next()
            .unwrap();
        let count = counts.entry(fault.to_vec()).or_default();
        *count += 1;
        let mut answer = Message::answer(question.id, Vec::new()).encode();
        match fault {
            b"silent" => continue,
            b"lossy" if *count < 3 => continue,
            b"lame" => answer[2] = 0x80,
            b"failing" => answer[3] = 2,
            b"unknown" => answer[3] = 3,
            b"truncated" => answer[2] |= 2,
            b"portless" => answer = service(&question, 0),
            _ => answer = service(&question, 7946),
        }
        if fault == b"slow" {
            #[expect(clippy::disallowed_methods, reason = "the delay is the fault")]
            thread::sleep(Duration::from_millis(2500));
        }
        socket.send_to(&answer, from).unwrap();
    }
}

fn service(question: &Message, port: u16) -> Vec<u8> {
    let target = DomainName::new([&b"host"[..]]).unwrap();
    let address = Record {
        name: target.clone(),
        data: Data::Address([127, 0, 1, 1].into()),
    };
    let service = Record {
        name: question.questions[0].name.clone(),
        data: Data::Srv { port, target },
    };
    Message::answer(question.id, vec![service, address]).encode()
}
