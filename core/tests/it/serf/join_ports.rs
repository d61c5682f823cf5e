//! Join targets without a port, for a node that advertises another port than it binds.

use super::{history, join_pings};
use crate::node::upgrade;
use crate::*;

const BOUND: u16 = 7946;
const ADVERTISED: u16 = 17946;

fn start(retried: &[&str]) -> SingleNode {
    let mut config = config(0, Profile::Lan);
    config.advertise = SocketAddr::new(addr(0).ip(), ADVERTISED).into();
    config.serf.retry_join = retry_join(retried, SECOND, 0).filter(|_| !retried.is_empty());
    config.bind_port = Some(BOUND);
    let (seed, saved) = (Seed::simulated(1), Saved::default());
    let node = Node::new(config, seed, Time::ZERO, saved);
    let mut single = SingleNode::running(node.expect("a valid configuration"), Time::ZERO);
    // After a first contact, it would open one more stream to ask for failed members.
    single.node.assume_contact();
    single.wait(MILLISECOND);
    single
}

/// Serves streams until the node opens no more: n1 answers at the `open` port of any host.
/// Returns their addresses.
fn serve(single: &mut SingleNode, open: u16) -> Vec<String> {
    join_pings::answer_pings(single, &[1, 2]);
    let mut dialed = Vec::new();
    while let Some(&Dial { id, to }) = single.dials().first() {
        dialed.push(to.to_string());
        if to.port() == open {
            history::answer_one(single, id, &view_of([1]));
        } else {
            single.refuse(id);
        }
    }
    dialed
}

fn resolve(single: &mut SingleNode, hosts: &[usize]) {
    let at = |&host: &usize| SocketAddr::new(addr(host).ip(), ADVERTISED);
    single.resolve(Ok(&Vec::from_iter(hosts.iter().map(at))));
}

#[test]
fn the_bound_port_is_tried_if_the_advertised_one_fails() {
    let rows: [(_, _, &[&str]); 6] = [
        ("10.0.0.1", ADVERTISED, &["10.0.0.1:17946"]),
        ("10.0.0.1", BOUND, &["10.0.0.1:17946", "10.0.0.1:7946"]),
        ("10.0.0.1", 0, &["10.0.0.1:17946", "10.0.0.1:7946"]),
        ("n1/::1", BOUND, &["[::1]:17946", "[::1]:7946"]),
        ("10.0.0.1:17946", BOUND, &["10.0.0.1:17946"]),
        ("10.0.0.0", ADVERTISED, &["10.0.0.0:17946"]),
    ];
    for (target, open, wanted) in rows {
        let before = start(&[]);
        let upgraded = SingleNode::running(upgrade::upgraded(&before.node), before.now);
        for mut single in [before, upgraded] {
            single.command(join_through(target));
            assert_eq!(serve(&mut single, open), wanted, "{target}");
        }
    }
}

#[test]
fn each_address_of_a_name_is_tried_at_both_ports_also_without_a_name_server() {
    let mut single = start(&["seeds"]);
    let wanted = [
        "10.0.0.1:17946",
        "10.0.0.1:7946",
        "10.0.0.2:17946",
        "10.0.0.2:7946",
    ];
    resolve(&mut single, &[1, 2]);
    assert_eq!(serve(&mut single, 0), wanted);
    single.wait(SECOND);
    single.sent();
    resolve(&mut single, &[]);
    assert_eq!(serve(&mut single, 0), wanted);
}

#[test]
fn a_seed_at_the_bound_port_counts_as_alive() {
    let mut single = start(&["seed"]);
    resolve(&mut single, &[1]);
    assert_eq!(serve(&mut single, BOUND).len(), 2);
    // The name is looked up again, but nothing is joined or pinged at the advertised port.
    for _ in 2..20 {
        single.live(6 * SECOND, |_| true);
        resolve(&mut single, &[1]);
        let is_astray = |output: &Output| match output {
            Output::Datagram { to, .. }
            | Output::Stream {
                action: StreamAction::Connect(to),
                ..
            } => to.port() == ADVERTISED,
            _ => false,
        };
        assert!(!single.out.iter().any(is_astray), "{:?}", single.out);
        assert!(!single.logs().contains(&Log::SeedsGone));
    }
}

#[test]
fn a_seed_that_reaches_itself_at_the_bound_port_joins_once() {
    let mut single = start(&["10.0.0.0"]);
    let advertised = single.dials()[0].id;
    single.refuse(advertised);
    let bound = single.dials()[0].id;
    let mut own = view_of([0]);
    own.nodes[0].alive = single.node.alive();
    history::answer_one(&mut single, bound, &own);
    single.wait(100 * SECOND);
    assert_eq!(single.dials(), []);
}

#[test]
fn listed_ports_are_kept_also_while_the_lookup_fails() {
    for target in ["dnssrv+seeds", "DNSSRVNOA+seeds", "exec=aws#1"] {
        let mut single = start(&[target]);
        let listed = ["10.0.0.1:17946", "10.0.0.1:21002"];
        for answer in [
            Ok(&listed.map(|it| it.parse().unwrap())[..]),
            Err("timeout"),
        ] {
            single.resolve(answer);
            assert_eq!(serve(&mut single, 0), listed, "{target}");
            single.wait(SECOND);
            single.sent();
        }
        single.resolve(Ok(&[SocketAddr::new(addr(2).ip(), 0)]));
        assert_eq!(serve(&mut single, 0), ["10.0.0.2:17946", "10.0.0.2:7946"]);
    }
}
