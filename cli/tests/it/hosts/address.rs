//! The address that an agent announces on hosts with several interfaces.

use villein_testing::side_by_side;

use crate::support::process::{Program, programs};
use crate::support::surroundings::Host;

/// Hosts, and the address that both programs announce there.
const HOSTS: [(&str, &str); 13] = [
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
        "ip link add br0 type bridge; ip link set br0 up; ip addr add 172.17.0.1/16 dev br0; \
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
    (
        "card wg0; ip addr add 10.8.0.5/16 dev wg0; card eth0; ip addr add 8.8.4.4/24 dev eth0; \
      ip addr add 192.168.7.5/24 dev eth0 label eth0:1; ip route add default via 8.8.4.1",
        "192.168.7.5",
    ),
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

/// Runs a command of `serf` on a host, and returns its output.
fn ask(host: &Host, words: &[&str]) -> String {
    host.spawn(Program::Ours.command(words)).end_with(0)
}

#[test]
fn an_agent_follows_a_new_lease() {
    side_by_side([&[][..], &["-iface=eth0"]], |words| {
        let Some(host) = Host::new("card eth0; ip addr add 10.0.0.5/24 dev eth0") else {
            return;
        };
        let agent = host.agent(&Program::Ours, words);
        agent.output.wait_for("EventMemberJoin: n1 10.0.0.5\n");
        let peer = [
            "-node=n2",
            "-bind=127.0.0.1:7000",
            "-rpc-addr=127.0.0.1:7001",
            "-join=10.0.0.5:7946",
            "-event-handler=query=sleep 60",
        ];
        let peer = host.agent(&Program::Ours, &peer);
        peer.output.wait_for("EventMemberJoin: n1 10.0.0.5\n");
        ask(&host, &["tags", "-set", "kept=yes"]);
        let monitor = host.spawn(Program::Ours.command(&["monitor"]));
        let query = host.spawn(Program::Ours.command(&["query", "-timeout=5m", "slow"]));
        query.output.wait_for("Ack from 'n2'");
        let change = "ip addr del 10.0.0.5/24 dev eth0; ip addr add 10.0.0.6/24 dev eth0";
        host.namespace.run(change).expect("is permitted");
        monitor
            .output
            .wait_for("[WARN] agent: Moving from 10.0.0.5 to 10.0.0.6 (eth0, ");
        query.end();
        peer.output.wait_for("EventMemberJoin: n1 10.0.0.6\n");
        let members = ask(&host, &["members", "-rpc-addr=127.0.0.1:7001", "-name=n1"]);
        assert_eq!(members, "n1  10.0.0.6:7946  alive  kept=yes\n");
    });
}

#[test]
fn an_agent_leaves_a_container_bridge_when_the_way_to_its_join_target_comes_up() {
    let setup = "card docker0; ip addr add 172.17.0.1/16 dev docker0; card wg0";
    let Some(host) = Host::new(setup) else { return };
    let agent = host.agent(&Program::Ours, &["-retry-join=10.1.0.1"]);
    agent.output.wait_for("agent: Advertising 172.17.0.1 ");
    let change = "ip addr add 10.1.0.5/24 dev wg0; ip addr add 10.9.0.5/16 dev at-wg0";
    host.namespace.run(change).expect("is permitted");
    agent.output.wait_for(
        "agent: Moving from 172.17.0.1 to 10.1.0.5 (wg0, which leads to the join target 10.1.0.1)\n",
    );
}

#[test]
fn an_agent_only_warns_of_an_address_on_another_interface() {
    let setup = "card eth0; ip addr add 10.0.0.5/24 dev eth0; card eth1";
    let Some(host) = Host::new(setup) else { return };
    let agent = host.agent(&Program::Ours, &[]);
    agent.output.wait_for("[INFO] agent: Advertising 10.0.0.5 ");
    let change = "ip addr add 10.1.0.6/24 dev eth1; ip route add default via 10.1.0.1; ip addr del 10.0.0.5/24 dev eth0";
    host.namespace.run(change).expect("is permitted");
    agent.output.wait_for(
        "[WARN] agent: This host no longer has the announced address 10.0.0.5. Restart the agent to announce 10.1.0.6 (eth1, \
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
fn a_labelled_address_is_found_by_both_names() {
    let Some(host) = Host::new(HOSTS[12].0) else {
        return;
    };
    for words in [
        &["-check", "-iface=eth0:1"][..],
        &["-check", "-iface=eth0", "-bind=192.168.7.5"],
    ] {
        let text = host.agent(&Program::Ours, words).end_with(0);
        assert!(text.contains("192.168.7.5"), "{text}");
    }
}

#[test]
fn a_guess_is_left_only_for_the_way_to_a_join_target() {
    let setup = "card docker0; ip addr add 172.17.0.1/16 dev docker0; card wg0; \
                 card eth1; ip addr add 192.168.50.2/24 dev eth1";
    let Some(host) = Host::new(setup) else { return };
    let agent = host.agent(&Program::Ours, &["-retry-join=10.1.0.1"]);
    agent.output.wait_for("agent: Advertising 192.168.50.2 ");
    // A new start would choose the largest network.
    let change = "ip addr add 100.64.0.5/10 dev at-wg0; ip addr add 10.1.0.5/24 dev wg0";
    host.namespace.run(change).expect("is permitted");
    agent
        .output
        .wait_for("agent: Moving from 192.168.50.2 to 10.1.0.5 ");
}

#[test]
fn a_silent_name_server_holds_up_neither_the_start_nor_a_move() {
    let setup = "card docker0; ip addr add 172.17.0.1/16 dev docker0; \
                 card wg0; ip addr add 10.1.0.5/24 dev wg0; ip link set wg0 arp off";
    let Some(host) = Host::new(setup) else { return };
    // The lookup takes longer than a test waits.
    host.replace(
        "/etc/resolv.conf",
        "nameserver 10.1.0.53\noptions timeout:30 attempts:5\n",
    );
    let words = ["-check", "-retry-join=seed.test", "-retry-join=10.1.0.1"];
    let text = host.agent(&Program::Ours, &words).end_with(0);
    assert!(text.contains("leads to the join target 10.1.0.1"), "{text}");
    let agent = host.agent(&Program::Ours, &words[1..]);
    agent.output.wait_for("EventMemberJoin: n1 10.1.0.5\n");
    ask(&host, &["members"]);
    let change = "ip addr del 10.1.0.5/24 dev wg0; ip addr add 10.1.0.6/24 dev wg0";
    host.namespace.run(change).expect("is permitted");
    agent.output.wait_for("Moving from 10.1.0.5 to 10.1.0.6 ");
}
