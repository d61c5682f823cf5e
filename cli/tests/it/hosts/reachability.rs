//! Warnings about an address that the other members probably cannot reach.

use crate::support::process::Program;
use crate::support::surroundings::Host;

const FIX: &str = "-iface=eth0 or -advertise=10.0.0.5";

/// Returns a host like a task in Docker Swarm, whose overlay network does not have the default route.
fn task() -> Option<Host> {
    let host = Host::new(
        "card eth0; ip addr add 10.0.0.5/24 dev eth0; card eth1; ip addr add 172.18.0.3/16 dev eth1; \
        ip route add default via 172.18.0.1",
    )?;
    host.replace("/etc/hosts", "10.0.0.5 tasks\n10.0.0.6 other\n");
    Some(host)
}

#[test]
fn an_agent_warns_if_its_targets_list_another_of_its_addresses() {
    for target in [
        "-retry-join=tasks",
        "-join=tasks",
        "-retry-join=10.0.0.5",
        "-retry-join=exec=echo tasks",
    ] {
        let Some(host) = task() else { return };
        let agent = host.agent(&Program::Ours, &[target]);
        agent.output.wait_for("Advertising 172.18.0.3");
        agent.output.wait_for(FIX);
    }
}

#[test]
fn a_check_warns_but_succeeds() {
    let Some(host) = task() else { return };
    for (flags, warning) in [
        ("-retry-join=tasks", Some(FIX)),
        ("-retry-join=tasks -join=172.18.0.3", None),
        ("-retry-join=tasks -iface=eth1", None),
        ("-retry-join=other", None),
        ("-retry-join=tasks -retry-join=exec=list", None),
        (
            "-bind=127.0.0.1 -retry-join=other",
            Some("cannot reach the loopback address"),
        ),
        ("-bind=127.0.0.1 -retry-join=tasks -join=127.0.0.2", None),
    ] {
        let words = Vec::from_iter(flags.split(' ').chain(["-check"]));
        let text = host.agent(&Program::Ours, &words).end_with(0);
        match warning {
            Some(warning) => assert!(text.contains(warning), "{flags}: {text}"),
            None => assert!(!text.contains("Warning"), "{flags}: {text}"),
        }
    }
}
