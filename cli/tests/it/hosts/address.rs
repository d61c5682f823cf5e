//! The address that an agent announces on hosts with several interfaces.

use villein_testing::side_by_side;

use crate::support::process::Program;
use crate::support::surroundings::{Host, programs};

/// Hosts, and the address that both programs announce there.
const HOSTS: [(&str, &str); 12] = [
    (
        "card virbr0; ip addr add 192.168.122.1/24 dev virbr0; card lan0; ip addr add 10.13.0.5/24 dev lan0; \
      ip route add default via 10.13.0.1",
        "10.13.0.5",
    ),
    (
        "card tun0; ip addr add 10.9.0.2/32 dev tun0; card eth0; ip addr add 10.0.0.5/24 dev eth0; \
      ip route add default via 10.0.0.1",
        "10.0.0.5",
    ),
    (
        "card eth0; ip addr add 10.1.0.5/24 dev eth0; card eth1; ip addr add 10.0.0.5/24 dev eth1; \
      ip route add default via 10.0.0.1 metric 200; ip route add default via 10.1.0.1 metric 100",
        "10.1.0.5",
    ),
    (
        "card eth0; ip addr add 10.1.0.5/24 dev eth0; card eth1; ip addr add 10.0.0.5/24 dev eth1; \
      ip route add unreachable default metric 10; ip route add default via 10.0.0.1 metric 100",
        "10.0.0.5",
    ),
    (
        "ip addr add 10.0.0.100/32 dev lo; card eth0; ip addr add 10.0.0.5/24 dev eth0",
        "10.0.0.5",
    ),
    (
        "ip link add down0 type veth peer name other; ip addr add 192.168.77.1/24 dev down0; \
      card eth0; ip addr add 10.0.0.5/24 dev eth0",
        "10.0.0.5",
    ),
    (
        "card eth0; ip addr add 192.168.5.5/24 dev eth0; card eth1; ip addr add 10.0.0.5/16 dev eth1",
        "10.0.0.5",
    ),
    (
        "ip link add docker0 type bridge; ip link set docker0 up; ip addr add 172.17.0.1/16 dev docker0; \
      card eth0; ip addr add 10.0.0.5/24 dev eth0",
        "172.17.0.1",
    ),
    (
        "card eth0; ip addr add 198.18.0.5/15 dev eth0",
        "198.18.0.5",
    ),
    (
        "card eth0; ip addr add 8.8.4.4/24 dev eth0; ip -6 addr add 2001:470::5/64 dev eth0 nodad",
        "2001:470::5",
    ),
    (
        "card eth0; ip -6 addr add fd00:1::5/64 dev eth0 nodad; card eth1; ip -6 addr add fd00:2::5/48 dev eth1 nodad",
        "fd00:2::5",
    ),
    ("card eth0; ip addr add 8.8.4.4/24 dev eth0", ""),
];

#[test]
fn both_programs_announce_the_same_address() {
    side_by_side(HOSTS, |(setup, address)| {
        for program in programs() {
            let Some(host) = Host::new(setup) else { return };
            let agent = host.agent(&program, &[]);
            if address.is_empty() {
                assert!(
                    agent.end_with(1).contains("No private IP address found"),
                    "{program:?} {setup}"
                );
            } else {
                agent
                    .output
                    .wait_for(&format!("[INFO] serf: EventMemberJoin: n1 {address}\n"));
            }
        }
    });
}

#[test]
fn the_start_and_the_check_tell_why_an_address_is_announced() {
    let Some(host) = Host::new(HOSTS[0].0) else {
        return;
    };
    let agent = host.agent(&Program::Ours, &[]);
    agent
        .output
        .wait_for("[INFO] agent: Advertising 10.13.0.5 (lan0, which has the default route).");
    let check = host.agent(&Program::Ours, &["-check"]).end_with(0);
    let line = check
        .lines()
        .find(|line| line.starts_with("advertise "))
        .expect("it is listed");
    let words: Vec<&str> = line.split_whitespace().collect();
    assert_eq!(
        words.join(" "),
        "advertise \"10.13.0.5\" lan0, which has the default route"
    );
    let Some(host) = Host::new(HOSTS[11].0) else {
        return;
    };
    assert!(
        host.agent(&Program::Ours, &["-check"])
            .end_with(1)
            .contains("No private IP address found")
    );
}

#[test]
fn an_agent_notices_that_its_host_has_got_another_address() {
    let setup = "card eth0; ip addr add 10.0.0.5/24 dev eth0; ip route add default via 10.0.0.1";
    let Some(host) = Host::new(setup) else { return };
    let agent = host.agent(&Program::Ours, &[]);
    agent.output.wait_for("[INFO] agent: Advertising 10.0.0.5 ");
    let change = "ip addr del 10.0.0.5/24 dev eth0; ip addr add 10.0.0.6/24 dev eth0; ip route add default via 10.0.0.1";
    host.namespace.run(change).expect("is permitted");
    agent.output.wait_for(
        "[WARN] agent: This host no longer has the announced address 10.0.0.5. Restart the agent to announce 10.0.0.6 (eth0, \
         which has the default route)\n",
    );
    host.namespace
        .run("ip addr add 10.0.0.5/24 dev eth0")
        .expect("is permitted");
    agent
        .output
        .wait_for("[INFO] agent: This host has the announced address 10.0.0.5 again\n");
}

#[test]
fn an_agent_that_has_started_before_its_network_card_had_an_address_names_the_better_one() {
    let Some(host) = Host::new("card docker0; ip addr add 172.17.0.1/16 dev docker0; card eth0")
    else {
        return;
    };
    let agent = host.agent(&Program::Ours, &[]);
    agent
        .output
        .wait_for("[INFO] agent: Advertising 172.17.0.1 ");
    host.namespace
        .run("ip addr add 10.0.0.5/24 dev eth0; ip route add default via 10.0.0.1")
        .expect("is permitted");
    agent.output.wait_for(
        "[WARN] agent: This agent announces 172.17.0.1, but a new start would announce 10.0.0.5 (eth0, which has the default \
         route). Restart it if other hosts do not reach it\n",
    );
    host.namespace
        .run("ip addr del 172.17.0.1/16 dev docker0; ip addr del 10.0.0.5/24 dev eth0")
        .expect("is permitted");
    agent
        .output
        .wait_for("[WARN] agent: This host no longer has the announced address 172.17.0.1. No other host reaches");
}
