//! The limits for unproven addresses let an honest crowd through, and still protect a victim.

use std::net::{IpAddr, Ipv6Addr};

use crate::*;

const RESPONSES: usize = limits::UNPROVEN_RESPONSES_PER_SECOND_MAX as usize;
const RELAYS: usize = limits::UNPROVEN_RELAYS_PER_SECOND_MAX as usize;
const PINGS: usize = limits::UNPROVEN_PINGS_PER_SECOND_MAX as usize;
const PROBE_INTERVAL: Duration = Duration::from_hours(1);

fn in_one_subnet(number: usize) -> SocketAddr {
    let number = u16::try_from(number).expect("a small cluster");
    let ip = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, number);
    SocketAddr::new(IpAddr::V6(ip), 7946)
}

fn on_one_host(number: usize) -> SocketAddr {
    let port = u16::try_from(10_000 + number).expect("a small cluster");
    SocketAddr::new(addr(60_000).ip(), port)
}

/// A node that lists unproven members, and sends nothing by itself.
struct Crowd {
    single: SingleNode,
    addr_of: fn(usize) -> SocketAddr,
    queries: u32,
}

/// What a node has sent.
#[derive(Default)]
struct Sent {
    responses: Vec<SocketAddr>,
    pings: Vec<SeqNo>,
    acks: Vec<SeqNo>,
}

impl Crowd {
    /// The members have the numbers 1 to `size`.
    fn new(size: usize, addr_of: fn(usize) -> SocketAddr) -> Self {
        let mut single = SingleNode::new(|config| {
            config.swim.gossip_nodes = 0;
            config.swim.probe_interval = PROBE_INTERVAL;
        });
        single.hear_all((1..=size).map(|number| {
            let addr = addr_of(number).into();
            Message::Alive(Alive {
                addr,
                ..alive(number, 1)
            })
        }));
        single.out.clear();
        Self {
            single,
            addr_of,
            queries: 0,
        }
    }

    /// Delivers a query of a member that requests an ack.
    fn ask(&mut self, member: usize) {
        self.queries += 1;
        let query = Query {
            node: name(member),
            origin: (self.addr_of)(member).into(),
            ack: true,
            no_broadcast: true,
            ..query(u64::from(self.queries), self.queries, "_serf_ping")
        };
        self.single.hear(1, &[query_message(query)]);
    }

    /// Delivers a response that the node should relay to a member.
    fn relay_to(&mut self, member: usize) {
        let relay = Relay {
            to: (self.addr_of)(member).into(),
            node: name(member),
            response: response(&query(1, 1, "load"), 2, b"0.5"),
        };
        self.single
            .hear(2, &[Message::Serf(SerfMessage::Relay(relay))]);
    }

    fn sent(&mut self) -> Sent {
        let mut sent = Sent::default();
        for (to, message) in self.single.sent() {
            match message {
                Message::Serf(SerfMessage::Response(_)) => sent.responses.push(to),
                Message::Ping(ping) => sent.pings.push(ping.seq),
                Message::Ack(ack) => sent.acks.push(ack.seq),
                _ => (),
            }
        }
        sent
    }

    fn dropped(&self) -> u64 {
        self.single.node.stats().dropped
    }
}

#[test]
fn each_listed_asker_gets_its_response() {
    for addr_of in [addr, in_one_subnet] {
        let mut crowd = Crowd::new(1_000, addr_of);
        (1..=1_000).for_each(|member| crowd.ask(member));
        let sent = crowd.sent();
        assert_eq!(sent.responses, Vec::from_iter((1..=1_000).map(addr_of)));
        assert_eq!((sent.pings.len(), crowd.dropped()), (0, 0));
    }
}

#[test]
fn the_agents_of_one_host_get_their_responses_once_one_of_them_is_proven() {
    let mut crowd = Crowd::new(300, on_one_host);
    (1..=300).for_each(|member| crowd.ask(member));
    let first = crowd.sent();
    assert_eq!((first.responses.len(), first.pings.len()), (RESPONSES, 1));
    crowd.single.ack(1, first.pings[0]);
    let all = [first.responses, crowd.sent().responses].concat();
    assert_eq!(all, Vec::from_iter((1..=300).map(on_one_host)));
    assert_eq!(crowd.dropped(), 0);
}

#[test]
fn an_address_on_a_proven_host_keeps_its_own_limit() {
    let mut crowd = Crowd::new(2, on_one_host);
    (0..=RESPONSES).for_each(|_| crowd.ask(1));
    let ping = crowd.sent().pings[0];
    crowd.single.ack(1, ping);
    crowd.sent();
    (0..100).for_each(|_| crowd.ask(2));
    assert_eq!(crowd.sent().responses.len(), RESPONSES);
}

#[test]
fn every_destination_is_counted() {
    for addr_of in [addr, in_one_subnet] {
        let mut crowd = Crowd::new(200, addr_of);
        for _ in 0..2 * RELAYS {
            (1..=200).for_each(|member| crowd.relay_to(member));
        }
        assert_eq!(crowd.sent().responses.len(), 200 * RELAYS);
    }
}

#[test]
fn a_busy_asker_is_pinged_and_then_gets_what_has_waited() {
    let mut crowd = Crowd::new(2, addr);
    (0..100).for_each(|_| crowd.relay_to(1));
    let sent = crowd.sent();
    assert_eq!((sent.responses.len(), sent.pings.len()), (RELAYS, 1));
    crowd.single.ack(1, sent.pings[0]);
    crowd.relay_to(1);
    assert_eq!(crowd.sent().responses.len(), 101 - RELAYS);
    assert_eq!(crowd.dropped(), 0);
}

#[test]
fn many_askers_can_be_busy_at_once() {
    let mut crowd = Crowd::new(200, addr);
    for member in 1..=200 {
        (0..=RELAYS).for_each(|_| crowd.relay_to(member));
    }
    let pings = crowd.sent().pings;
    pings.into_iter().for_each(|seq| crowd.single.ack(1, seq));
    assert_eq!(crowd.sent().responses.len(), 200);
}

#[test]
fn a_lost_ping_is_repeated_once_for_all_agents_of_a_host() {
    let mut crowd = Crowd::new(100, on_one_host);
    (1..=100).for_each(|member| crowd.ask(member));
    assert_eq!(crowd.sent().pings.len(), 1);
    crowd.single.wait(PROBE_INTERVAL / 5);
    let pings = crowd.sent().pings;
    pings.iter().for_each(|&seq| crowd.single.ack(1, seq));
    assert_eq!(
        (pings.len(), crowd.sent().responses.len()),
        (1, 100 - RESPONSES)
    );
}

#[test]
fn a_victim_never_gets_what_has_waited() {
    let mut crowd = Crowd::new(2, addr);
    (0..100).for_each(|_| crowd.relay_to(1));
    crowd.sent();
    crowd.single.now = crowd.single.now + PROBE_INTERVAL + SECOND;
    crowd.single.give(Stimulus::Tick);
    assert_eq!(crowd.sent().responses, []);
    assert_eq!(crowd.dropped(), 100 - RELAYS as u64);
    assert_eq!(crowd.single.drops("relays to unproven addresses"), 1);
}

#[test]
fn the_waiting_datagrams_are_bounded() {
    let mut crowd = Crowd::new(2, addr);
    (0..10_000).for_each(|_| crowd.relay_to(1));
    assert!(crowd.dropped() > 3_000, "{}", crowd.dropped());
    crowd.single.works_on();
}

#[test]
fn responses_have_a_total_which_leaves_the_indirect_pings_alone() {
    const MEMBERS: usize = 600;
    let mut crowd = Crowd::new(MEMBERS, addr);
    for _ in 0..RESPONSES {
        (1..=MEMBERS).for_each(|member| crowd.ask(member));
    }
    assert_eq!(crowd.sent().responses.len(), 16_384);
    for member in 1..=100 {
        let request = indirect_ping(1, name(member), addr(member));
        crowd.single.hear(1, &[request]);
    }
    assert_eq!(crowd.sent().pings.len(), 100);
}

#[test]
fn requests_beyond_the_limit_of_a_target_share_its_pings() {
    let mut crowd = Crowd::new(101, addr);
    for member in 1..=100 {
        let request = indirect_ping(member as u32, name(101), addr(101));
        crowd.single.hear(member, &[request]);
    }
    let pings = crowd.sent().pings;
    assert_eq!((pings.len(), crowd.dropped()), (PINGS, 0));
    pings.iter().for_each(|&seq| crowd.single.ack(101, seq));
    let mut acks = crowd.sent().acks;
    acks.sort();
    assert_eq!(acks, Vec::from_iter((1..=100).map(SeqNo)));
}

#[test]
fn pings_without_a_name_are_answered_when_all_ping_at_once() {
    let mut crowd = Crowd::new(1_000, addr);
    (1..=1_000).for_each(|member| crowd.single.hear(member, &[ping(1)]));
    assert_eq!(crowd.sent().acks.len(), 1_000);
}
