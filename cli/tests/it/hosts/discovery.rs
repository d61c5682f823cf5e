//! Discovery by multicast DNS, in network namespaces.

use villein_testing::side_by_side;

use crate::support::namespaces::Hosts;
use crate::support::process::{Process, Program, UP, original};

/// Waits until the agent has tried to join every address, in one attempt or in several.
fn finds(agent: &Process, addresses: &[&str]) {
    let joining = |text: &str, address: &str| {
        text.lines()
            .any(|line| line.contains("[INFO] agent: joining: [") && line.contains(address))
    };
    for address in addresses {
        agent
            .output
            .wait_until(address, |text| joining(text, address));
    }
}

#[test]
fn agents_of_one_name_find_and_join_each_other() {
    let settings = [
        &["-discover=c"][..],
        &["-discover=c", "-mdns-disable-ipv6", "-replay"],
        &["-discover=c", "-mdns-disable-ipv4"],
        // Not a valid service name by the standards, but HashiCorp's Serf accepts it.
        &["-discover=dev.example.test", "-mdns-iface=cable"],
        &[
            "-discover=A very long name of a cluster, with blanks",
            "-iface=cable",
        ],
    ];
    side_by_side(settings, |words| {
        let Some(hosts) = Hosts::new() else { return };
        let one = hosts.agent(&Program::Ours, 0, "n1", words);
        one.output.wait_for("[INFO] agent.mdns: Joined 1 hosts\n");
        let two = hosts.agent(&Program::Ours, 1, "n2", words);
        finds(&two, &["10.43.0.1:7946", "10.43.0.2:7946"]);
        one.output
            .wait_for("[INFO] serf: EventMemberJoin: n2 10.43.0.2\n");
        two.output.wait_for("[INFO] agent.mdns: Joined ");
        let replay = words.contains(&"-replay");
        two.output.wait_for(&format!("] replay: {replay}\n"));
        let text = two.output.text();
        let cluster = words[0]
            .strip_prefix("-discover=")
            .expect("the name comes first");
        assert!(
            text.contains(&format!(
                "                   mDNS cluster: {cluster}\n\n{UP}"
            )),
            "{text}"
        );
        let on = text.contains("[INFO] agent: Starting mDNS listener on interface cable\n");
        assert_eq!(
            on,
            words.iter().any(|word| word.ends_with("iface=cable")),
            "{text}"
        );
        let members = hosts.ask(0, &["members"]);
        assert_eq!(
            members,
            "n1  10.43.0.1:7946  alive  \nn2  10.43.0.2:7946  alive\n"
        );
    });
}

#[test]
fn agents_of_another_name_are_not_seen() {
    let Some(hosts) = Hosts::new() else { return };
    let one = hosts.agent(&Program::Ours, 0, "n1", &["-discover=c"]);
    one.output.wait_for("[INFO] agent.mdns: Joined 1 hosts\n");
    let two = hosts.agent(&Program::Ours, 1, "n2", &["-discover=other"]);
    two.output.wait_for("[INFO] agent.mdns: Joined 1 hosts\n");
    finds(&two, &["10.43.0.2:7946"]);
    assert!(
        !two.output.text().contains("10.43.0.1"),
        "{}",
        two.output.text()
    );
}

#[test]
fn ours_and_the_original_find_each_other() {
    let Some(original) = original() else { return };
    let orders = [[&Program::Ours, &original], [&original, &Program::Ours]];
    let clusters = ["-discover=c", "-discover=dev.example.test"];
    let settings = clusters
        .iter()
        .flat_map(|cluster| orders.map(|programs| (*cluster, programs)));
    side_by_side(settings, |(cluster, [first, second])| {
        let Some(hosts) = Hosts::new() else { return };
        let one = hosts.agent(first, 0, "n1", &[cluster]);
        one.output.wait_for(UP);
        finds(&one, &["10.43.0.1:7946"]);
        let two = hosts.agent(second, 1, "n2", &[cluster]);
        finds(&two, &["10.43.0.1:7946", "10.43.0.2:7946"]);
        one.output.wait_for("EventMemberJoin: n2");
        two.output.wait_for("EventMemberJoin: n1");
    });
}

#[test]
fn a_network_without_multicast_is_refused() {
    let Some(hosts) = Hosts::new() else { return };
    let agent = hosts.agent(
        &Program::Ours,
        0,
        "n1",
        &["-discover=c", "-mdns-iface=loose"],
    );
    let want = "==> Starting Serf agent...\n==> Error starting mDNS listener: No multicast listeners could be started\n";
    assert_eq!(agent.end(), (Some(1), want.to_owned()));
    let agent = hosts.agent(&Program::Ours, 0, "n1", &["-discover=a..b"]);
    let (code, text) = agent.end();
    assert_eq!(code, Some(1));
    assert!(
        text.contains(
            "==> Error starting mDNS listener: the cluster name 'a..b' does not fit into DNS"
        ),
        "{text}"
    );
}
