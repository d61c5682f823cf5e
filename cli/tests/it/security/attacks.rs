//! Attacks by someone who can reach the gossip ports (threat-model.md). They run against our agents
//! alone, and against a cluster with one agent of HashiCorp's Serf. That agent has no defence
//! against most attacks, so only our agents are checked.

use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use villein_core::internal::msgpack::{Dialect, Writer};
use villein_core::internal::wire::{Alive, Intent, Message, Query, QueryResponse, SerfMessage};
use villein_core::{GossipAddr, LamportTime, Meta, QueryId, UserEvent};
use villein_testing::{KEY, OTHER_KEY, PATIENCE};

use crate::security::floods::is_closed;
use crate::support::attacker::{Attacker, accused, addr, alive};
use crate::support::mixed::all_answer;
use crate::support::open_files::can_open;
use crate::support::process::{Agent, Net, programs, three_with, with_each_program};

/// Largest incarnation that agents accept.
const INCARNATION_MAX: u32 = (1 << 31) - 1;

/// Runs the attack against three of our agents. In parallel it runs against a cluster whose n1 is
/// HashiCorp's Serf, if that is installed.
fn against_both(words: &[&str], attack: impl Fn(Net, [Agent; 3]) + Sync) {
    with_each_program(|first| {
        let net = net!();
        attack(net, three_with(first, net, words));
    });
}

/// Waits until `agent` lists `member` with this status and its real address.
#[track_caller]
fn wait_for_member(agent: &Agent, member: &Agent, status: &str) {
    let row = format!("{}  {}:7946  {status}", member.name, member.ip);
    let name = format!("-name=^{}$", member.name);
    agent.wait_until(
        &row,
        |agent| agent.ask(&["members", &name]),
        |text| text.contains(&row),
    );
}

/// Checks that a new agent can join, and that its event reaches all of `ours`.
fn still_works(net: Net, ours: &[&Agent]) {
    let words = ["-join", &ours[0].ip];
    let newcomer = Agent::start(net, 19, "n9", &words);
    ours.iter()
        .for_each(|agent| wait_for_member(agent, &newcomer, "alive"));
    newcomer.ask(&["event", "-coalesce=false", "from-n9"]);
    for agent in ours {
        agent
            .process
            .output
            .wait_for("Received event: user-event: from-n9\n");
    }
}

/// Waits until the agent has won the vote on its name, or the vote has ended without a majority.
#[track_caller]
fn wait_for_vote(agent: &Agent) {
    agent
        .process
        .output
        .wait_until("the end of the vote", |text| {
            text.contains("majority in name conflict resolution")
                || text.contains("name conflict unresolved")
        });
}

/// Checks that the agent has logged no failure or leave of n1, n2 or n3.
fn saw_nobody_go(agent: &Agent) {
    let text = agent.process.output.text();
    for end in ["EventMemberFailed: n", "EventMemberLeave: n"] {
        for name in 1..=3 {
            assert!(
                !text.contains(&format!("{end}{name} ")),
                "{}:\n{text}",
                agent.name
            );
        }
    }
}

#[test]
fn no_incarnation_bans_a_members_name() {
    against_both(&[], |net, agents| {
        let attacker = Attacker::at(&net.ip(66));
        for incarnation in [100_000, INCARNATION_MAX - 1, INCARNATION_MAX, u32::MAX] {
            for victim in &agents {
                let dead = accused(&victim.name, incarnation, "x");
                let silent = alive(&victim.name, addr(victim), incarnation);
                attacker.send(&agents, &[Message::Dead(dead), Message::Alive(silent)]);
            }
        }
        let [one, two, three] = agents;
        still_works(net, &[&two, &three]);
        for (agent, member) in [(&two, &one), (&two, &three), (&three, &one), (&three, &two)] {
            wait_for_member(agent, member, "alive");
            saw_nobody_go(agent);
        }
        // A real failure and a rejoin are still detected.
        drop(three);
        two.process.output.wait_for("EventMemberFailed: n3 ");
        let three = Agent::start(net, 13, "n3", &["-join", &two.ip]);
        wait_for_member(&two, &three, "alive");
        wait_for_member(&three, &one, "alive");
    });
}

#[test]
fn a_forged_leave_does_not_give_a_name_away() {
    against_both(&[], |net, agents| {
        let thief = Arc::new(Attacker::at(&net.ip(66)));
        thief.answer(|_, _| ());
        thief.send(&agents, &[Message::Dead(accused("n3", 1, "n3"))]);
        thief.send(&agents, &[Message::Alive(alive("n3", thief.addr(), 1_000))]);
        let [_, two, three] = &agents;
        wait_for_vote(three);
        still_works(net, &[two, three]);
        wait_for_member(two, three, "alive");
    });
}

/// Returns a query response in the name of any member.
fn response(query: &Query, from: &str, payload: Writer) -> Message {
    let (&Query { ltime, id, .. }, payload) = (query, payload.finish().into());
    Message::Serf(SerfMessage::Response(QueryResponse {
        ltime,
        id,
        from: from.into(),
        ack: false,
        payload,
    }))
}

/// Returns a vote in a member's name that n3 is at the attacker's address.
fn vote(attacker: &Attacker, query: &Query, from: &str) -> Message {
    let mut record = Writer::append_to(Dialect::Gossip, vec![6]);
    record
        .map(3)
        .text("Name")
        .text("n3")
        .text("Addr")
        .blob(attacker.addr().ip_bytes());
    record.text("Port").uint(u64::from(attacker.addr().port()));
    response(query, from, record)
}

#[test]
fn votes_of_invented_members_stop_no_agent() {
    against_both(&[], |net, agents| {
        let attacker = Arc::new(Attacker::at(&net.ip(66)));
        let voters: Vec<String> = (1..=20).map(|number| format!("x{number}")).collect();
        // The names of real members come first, because a second vote under one name does not
        // count.
        let names: Vec<String> = ["n1", "n2"]
            .map(str::to_owned)
            .into_iter()
            .chain(voters.clone())
            .collect();
        attacker.answer(move |attacker, query| {
            if *query.name == *b"_serf_conflict" {
                let votes: Vec<Message> = names
                    .iter()
                    .map(|name| vote(attacker, query, name))
                    .collect();
                attacker.send_to(query.origin.socket_addr(), &votes);
            }
        });
        let members = voters
            .iter()
            .map(|name| Message::Alive(alive(name, attacker.addr(), 1)));
        attacker.send(&agents, &members.collect::<Vec<_>>());
        let [_, two, three] = &agents;
        attacker.send([three], &[Message::Alive(alive("n3", attacker.addr(), 5))]);
        wait_for_vote(three);
        // The invented members leave first, because they would receive most of the gossip.
        let leaves = voters
            .iter()
            .map(|name| Message::Dead(accused(name, 1, name)));
        attacker.send(&agents, &leaves.collect::<Vec<_>>());
        still_works(net, &[two, three]);
    });
}

#[test]
fn maximum_lamport_time_blocks_neither_events_nor_leaves() {
    against_both(&[], |net, agents| {
        let attacker = Attacker::at(&net.ip(66));
        for ltime in [u64::MAX, u64::MAX - 1, 1 << 63, 1 << 40].map(LamportTime) {
            let event = UserEvent {
                ltime,
                name: (*b"x").into(),
                payload: [].into(),
                coalesce: false,
            };
            let leave = Intent {
                ltime,
                node: "n3".into(),
                prune: false,
            };
            let messages =
                [SerfMessage::Event(event), SerfMessage::Leave(leave)].map(Message::Serf);
            attacker.send(&agents, &messages);
        }
        attacker.settle(&agents);
        let [_, two, three] = agents;
        for word in ["once", "again"] {
            three.ask(&["event", "-coalesce=false", word]);
            two.process
                .output
                .wait_for(&format!("Received event: user-event: {word}\n"));
        }
        still_works(net, &[&two, &three]);
        drop(three);
        two.process.output.wait_for("EventMemberFailed: n3 ");
        two.ask(&["force-leave", "-prune", "n3"]);
        two.wait_until("n3 is forgotten", Agent::members, |members| {
            !members.contains("n3")
        });
    });
}

/// Returns a query that asks every member to respond to `origin`, directly and through two relays.
fn query(id: u32, origin: GossipAddr) -> Message {
    Message::Serf(SerfMessage::Query(Box::new(Query {
        ltime: LamportTime(1),
        id: QueryId(id),
        origin,
        node: "x".into(),
        filters: Vec::new(),
        ack: true,
        no_broadcast: false,
        relay_factor: 2,
        timeout: Duration::from_secs(10),
        name: (*b"load").into(),
        payload: [].into(),
    })))
}

#[test]
fn a_query_in_the_name_of_an_invented_member_is_no_amplifier() {
    const QUERIES: u32 = 20;
    against_both(&[], |net, agents| {
        let attacker = Attacker::at(&net.ip(66));
        let victim = UdpSocket::bind((net.ip(77), 7946)).expect("binds");
        victim.set_nonblocking(true).expect("is a socket");
        let victim_addr = GossipAddr::from(victim.local_addr().expect("is bound"));
        attacker.send(&agents, &[Message::Alive(alive("x", victim_addr, 1))]);
        for id in 1..=QUERIES {
            attacker.send(&agents, &[query(id, victim_addr)]);
        }
        // After the first call all agents have responded. After the second call they have relayed
        // the responses of others.
        attacker.settle(&agents);
        attacker.settle(&agents);
        let ours = [1, 2].map(|number: usize| addr(&agents[number]).socket_addr());
        let packets = std::iter::from_fn(|| Some(victim.recv_from(&mut [0; 2_048]).ok()?.1));
        let answers = packets.filter(|from| ours.contains(from)).count() as u32;
        assert!(
            answers >= QUERIES,
            "{answers} packets: nobody answers a stranger"
        );
        assert!(
            answers < 4 * QUERIES,
            "two agents make {answers} packets of {QUERIES}"
        );
        still_works(net, &[&agents[1], &agents[2]]);
    });
}

#[test]
fn invented_members_do_not_hide_that_a_real_one_has_failed() {
    const INVENTED: usize = 300;
    against_both(&[], |net, agents| {
        // An estimate requires acks of n2. Without any ack, n2 could be an invented member, too.
        let estimate = |agent: &Agent| agent.run(&["rtt", "n3", "n2"]).code;
        agents[2].wait_until("an estimate", estimate, |code| *code == Some(0));
        let attacker = Attacker::at(&net.ip(66));
        let members: Vec<Message> = (0..INVENTED)
            .map(|number| Message::Alive(alive(&format!("x{number}"), attacker.addr(), 1)))
            .collect();
        members
            .chunks(50)
            .for_each(|members| attacker.send(&agents, members));
        attacker.settle(&agents);
        let [_one, two, three] = agents;
        drop(two);
        three.process.output.wait_for("EventMemberFailed: n2 ");
    });
}

#[test]
fn invented_members_with_long_tags_keep_nobody_from_joining() {
    const INVENTED: usize = 4_000;
    const TAGS_BYTES: usize = 5_000;
    against_both(&[], |net, agents| {
        let attacker = Attacker::at(&net.ip(66));
        let invented = |number: usize| {
            let meta = Meta::new(vec![b'x'; TAGS_BYTES]);
            Message::Alive(Alive {
                meta,
                ..alive(&format!("x{number}"), attacker.addr(), 1)
            })
        };
        let members: Vec<Message> = (0..INVENTED).map(invented).collect();
        for members in members.chunks(12) {
            attacker.send(&agents, members);
            attacker.settle(&agents[1..]);
        }
        still_works(net, &[&agents[1], &agents[2]]);
    });
}

#[test]
fn a_recorded_key_operation_is_not_repeated_after_a_restart() {
    let words = ["-encrypt", KEY];
    against_both(&words, |net, agents| {
        let (records, recorded) = sync_channel(1);
        // A member that records the first key installation and reports success for every query.
        let listener = Arc::new(Attacker::with_key(&net.ip(66), KEY));
        listener.answer(move |listener, query| {
            if *query.name == *b"_serf_install-key" {
                // Fails for later copies of the query, which are not needed.
                let _ = records.try_send(query.clone());
            }
            let mut done = Writer::append_to(Dialect::Gossip, vec![8]);
            done.map(1).text("Result").boolean(true);
            listener.send_to(query.origin.socket_addr(), &[response(query, "x", done)]);
        });
        let attacker = Attacker::with_key(&net.ip(67), KEY);
        attacker.send(&agents, &[Message::Alive(alive("x", listener.addr(), 1))]);
        let [one, two, three] = agents;
        all_answer(&one, &["keys", "-install", OTHER_KEY]);
        all_answer(&one, &["keys", "-remove", OTHER_KEY]);
        let recorded = Message::Serf(SerfMessage::Query(Box::new(
            recorded.recv_timeout(PATIENCE).expect("a key is installed"),
        )));
        drop(three);
        for join in [&[][..], &["-join", &two.ip]] {
            let three = Agent::start(net, 13, "n3", &[&words, join].concat());
            attacker.send([&three], std::slice::from_ref(&recorded));
            attacker.settle([&three]);
            let status = three.ask(&["keys", "-status"]);
            assert!(
                status.contains("\nn3  ") && !status.contains(OTHER_KEY),
                "{status}"
            );
        }
    });
}

/// Connects from any loopback address, which need not be an agent's.
fn connect_from(ip: &str, to: GossipAddr) -> TcpStream {
    // Unlike the plain system call, this keeps the agents of other tests from inheriting the socket.
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    let from = SocketAddr::new(ip.parse().expect("an address"), 0);
    socket.bind(&from.into()).expect("binds");
    socket.connect(&to.socket_addr().into()).expect("connects");
    socket.into()
}

/// Keeps silent connections open from 200 addresses, and opens each again as soon as the agent
/// closes it. Ends when the sender is dropped.
fn crowd_around(net: Net, target: GossipAddr, end: &Receiver<()>) {
    const ADDRESSES: usize = 200;
    let connect = |number: usize| {
        let stream = connect_from(&net.ip(50 + (number % ADDRESSES) as u8), target);
        stream.set_nonblocking(true).expect("is a socket");
        stream
    };
    let mut crowd: Vec<TcpStream> = (0..300).map(connect).collect();
    while end.try_recv() == Err(TryRecvError::Empty) {
        for (number, stream) in crowd.iter_mut().enumerate() {
            if is_closed(stream) {
                *stream = connect(number);
            }
        }
    }
}

#[test]
fn silent_connections_keep_nobody_from_joining() {
    let net = net!();
    if !can_open(300) {
        return;
    }
    // The profile `local` would close silent connections after one second, and give up a join as soon.
    let target = Agent::start(net, 11, "n1", &["-profile=lan"]);
    std::thread::scope(|scope| {
        let (_sender, end) = sync_channel(0);
        let to = addr(&target);
        scope.spawn(move || crowd_around(net, to, &end));
        target
            .process
            .output
            .wait_for("[WARN] serf: inbound streams exceeds limit (128), dropping");
        for (host, program) in (12..).zip(programs()) {
            let newcomer =
                Agent::start_program(program, net, host, &format!("n{host}"), &["-profile=lan"]);
            // A newcomer that is stalled before its first byte looks like one of the crowd.
            let joins = |_| newcomer.run(&["join", &target.ip]).code == Some(0);
            assert!((0..3).any(joins), "three joins have failed");
            wait_for_member(&target, &newcomer, "alive");
        }
    });
}
