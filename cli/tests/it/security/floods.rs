//! Small floods of an agent's gossip and RPC ports. `dev/stress/flood.py` sends full-size ones.

use std::io::{self, Read};
use std::net::{TcpStream, UdpSocket};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use villein_testing::{Client, Folder, KEY, OTHER_KEY, PATIENCE, Random, Value, map, text};

use crate::support::open_files::can_open;
use crate::support::process::{Agent, Process, wait_for_gossip};
use crate::support::serf::serf;

/// Datagrams to each agent, of all kinds together.
const DATAGRAMS: usize = 7_000;
/// Number of real packets that are recorded.
const RECORDED: usize = 16;
/// Maximum log lines of one kind during a flood. The agent logs ten at once, then one per second.
const LINES_MAX: usize = 30;
/// Maximum log lines of all kinds during a flood of datagrams.
const ALL_LINES_MAX: usize = 50;

/// Reads event records up to the response to a request. Returns the number of records.
fn read_events_before_stats(client: &mut Client) -> usize {
    let seq = client.send("stats", None);
    let mut message = || {
        (
            client.receive().expect("a header"),
            client.receive().expect("a body"),
        )
    };
    (0..)
        .find(|_| message().0.field("Seq").uint() == seq)
        .expect("there is an answer")
}

/// Reads event records up to the one whose payload begins with `last`. Returns their number,
/// including that one.
fn read_events_until(client: &mut Client, stream: u64, last: &str) -> usize {
    (1..)
        .find(|_| {
            client
                .record(stream)
                .field("Payload")
                .text()
                .starts_with(last)
        })
        .expect("there is a last one")
}

/// A UDP relay on the address that an agent advertises. It forwards packets to the agent and
/// records the first ones.
struct Relay {
    recorded: Receiver<Vec<u8>>,
    ends: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Relay {
    fn start(held: &str, to: &str) -> Self {
        let socket = UdpSocket::bind((held, 7946)).expect("binds");
        socket
            .set_read_timeout(Some(Duration::from_millis(50)))
            .expect("is a socket");
        let (sender, recorded) = sync_channel(RECORDED);
        let ends = Arc::new(AtomicBool::new(false));
        let (to, seen) = (to.to_owned(), Arc::clone(&ends));
        let thread = std::thread::spawn(move || {
            let mut buffer = [0; 2_048];
            while !seen.load(Ordering::Relaxed) {
                let Ok(len) = socket.recv(&mut buffer) else {
                    continue;
                };
                socket
                    .send_to(&buffer[..len], (to.as_str(), 7946))
                    .expect("is passed on");
                // Fails once enough packets are recorded.
                let _ = sender.try_send(buffer[..len].to_vec());
            }
        });
        Self {
            recorded,
            ends,
            thread: Some(thread),
        }
    }

    /// Returns the recorded packets.
    fn recorded(&self) -> Vec<Vec<u8>> {
        (0..RECORDED)
            .map(|_| {
                self.recorded
                    .recv_timeout(PATIENCE)
                    .expect("the other agent talks to it")
            })
            .collect()
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
        self.thread.take().map(JoinHandle::join);
    }
}

/// Returns up to 1,400 random bytes, which are the same for a number in every run.
fn noise(number: usize) -> Vec<u8> {
    let mut random = Random::new(number as u64);
    let len = random.below(1_400) + 1;
    random.bytes(len)
}

/// Returns a compressed memberlist message of zeros that expands about a thousandfold. Each code
/// stands for one more zero than the code before.
fn bomb() -> Vec<u8> {
    let (mut bytes, mut bits, mut held) = (Vec::new(), 0_u32, 0);
    for code in [256, 0].into_iter().chain(258..4_095) {
        let width = u32::bit_width(code.max(256));
        bits |= code << held;
        held += width;
        while held >= 8 {
            bytes.push(bits as u8);
            bits >>= 8;
            held -= 8;
        }
    }
    let mut message = vec![9];
    map([("Algo", Value::Uint(0)), ("Buf", Value::Text(bytes))]).encode(&mut message);
    message
}

/// Returns the most frequent kind of WARN or ERR line, with its count. Lines of one kind are equal
/// up to their first digit after the timestamp.
fn commonest(log: &str) -> (usize, String) {
    let complaints = log
        .lines()
        .filter(|line| line.contains("[WARN]") || line.contains("[ERR]"));
    let kind = |line: &str| {
        line[24..]
            .split(|c: char| c.is_ascii_digit())
            .next()
            .unwrap_or_default()
            .to_owned()
    };
    let mut kinds: Vec<String> = complaints.map(kind).collect();
    kinds.sort();
    kinds
        .chunk_by(|one, other| one == other)
        .map(|same| (same.len(), same[0].clone()))
        .max()
        .unwrap_or_default()
}

/// Floods two agents, and checks that they stay members, do not fill their logs, and still gossip.
fn flood_with_junk(agents: [Agent; 2], recorded: &[Vec<u8>], stranger: &UdpSocket) {
    let before = agents
        .each_ref()
        .map(|agent| agent.process.output.text().lines().count());
    let mutated = |number: usize| {
        let mut packet = recorded[number % RECORDED].clone();
        let at = Random::new(number as u64).below(packet.len());
        packet[at] ^= 1 << (number % 8);
        packet
    };
    let ping = [&[0][..], b"\x82\xa4Node\xa0\xa5SeqNo\x07"].concat();
    let compound = [&[7, 100][..], &[0, 16].repeat(100), &ping.repeat(100)].concat();
    let kinds: [&dyn Fn(usize) -> Vec<u8>; 7] = [
        &noise,
        // Begins like the native encoding.
        &|number| [&[0xb5][..], &noise(number)].concat(),
        &mutated,
        &|number| recorded[number % RECORDED].clone(),
        &|number| [&[(number % 14) as u8][..], &noise(number)].concat(),
        &|_| compound.clone(),
        &|_| bomb(),
    ];
    for kind in kinds {
        for number in 0..DATAGRAMS / kinds.len() {
            let packet = kind(number);
            for agent in &agents {
                stranger
                    .send_to(&packet, (agent.ip.as_str(), 7946))
                    .expect("is sent");
            }
        }
    }
    wait_for_gossip(&agents);
    for (agent, before) in agents.iter().zip(before) {
        agent.process.output.wait_for("[ERR] memberlist: ");
        agent.wait_for_members("n1 alive, n2 alive");
        let log = agent.process.output.text();
        assert!(!log.contains("EventMemberFailed"), "{log}");
        let (count, kind) = commonest(&log);
        assert!(count <= LINES_MAX, "{count} lines like {kind:?}:\n{log}");
        let lines = log.lines().count() - before;
        assert!(lines <= ALL_LINES_MAX, "{lines} lines:\n{log}");
    }
    let [one, two] = agents;
    assert_eq!(two.ask(&["leave"]), "Graceful leave complete\n");
    one.wait_for_members("n1 alive, n2 left");
}

#[test]
#[ignore = "run by .ci/stress"]
fn slow_junk_of_each_kind_leaves_two_members_as_they_are() {
    let folder = Folder::new();
    let ring = format!(
        "-keyring-file={}",
        folder.write("ring", &format!("{:?}", [OTHER_KEY, KEY]))
    );
    for (one, other) in [
        (&[ring.as_str()][..], &["-encrypt", OTHER_KEY][..]),
        (&[], &[]),
    ] {
        let net = net!();
        let held = net.ip(22);
        let relay = Relay::start(&held, &net.ip(12));
        let n1 = Agent::start(net, 11, "n1", one);
        let words = ["-advertise", &held, "-join", &n1.ip];
        let n2 = Agent::start(net, 12, "n2", &[&words, other].concat());
        let stranger = UdpSocket::bind((net.ip(66), 0)).expect("binds");
        for number in ["1", "2", "3", "4", "5"] {
            n1.ask(&["event", "to-be-recorded", number]);
        }
        flood_with_junk([n1, n2], &relay.recorded(), &stranger);
    }
}

/// Returns `true` if the agent has closed the connection.
pub(crate) fn is_closed(mut stream: &TcpStream) -> bool {
    match stream.read(&mut [0; 64]) {
        Ok(0) => true,
        Ok(_) => false,
        Err(error) => error.kind() != io::ErrorKind::WouldBlock,
    }
}

#[test]
fn a_crowd_at_each_port_is_bounded_and_who_was_there_is_answered() {
    const DESCRIPTORS: usize = 400;
    let net = net!();
    if !can_open(DESCRIPTORS as u64) {
        return;
    }
    let limited = |line: &[&str]| {
        let script = format!("ulimit -n {DESCRIPTORS} && exec \"$0\" \"$@\"");
        Process::spawn(
            Command::new("sh")
                .args(["-c", &script, env!("CARGO_BIN_EXE_serf")])
                .args(line),
        )
    };
    let one = Agent::spawn(net, 11, "n1", &[], limited).up();
    let two = Agent::start(net, 12, "n2", &["-join", &one.ip]);
    let mut client = one.client();

    // The agent reserves 256 descriptors for other uses than RPC clients. Gossip accepts at most
    // 128 streams.
    for (port, most) in [(7373, DESCRIPTORS - 256), (7946, 128)] {
        let connect = |_| TcpStream::connect((one.ip.as_str(), port)).expect("connects");
        let crowd: Vec<TcpStream> = (0..most + 60).map(connect).collect();
        crowd
            .iter()
            .for_each(|stream| stream.set_nonblocking(true).expect("is a socket"));
        let closed = |_: &Agent| crowd.iter().filter(|stream| is_closed(stream)).count();
        // `client` uses one of the RPC connections.
        let refused = if port == 7373 { 61 } else { 60 };
        one.wait_until("as many refused as there is no room for", closed, |count| {
            *count >= refused
        });
        for _ in 0..20 {
            assert_eq!(
                client.ask("stats", None).field("agent").field("name"),
                &text("n1")
            );
        }
        drop(crowd);
    }
    let log = one.process.output.text();
    let (count, kind) = commonest(&log);
    assert!(count <= LINES_MAX, "{count} lines like {kind:?}:\n{log}");
    // Clients that have completed the handshake stay connected. Of the others, the oldest is
    // closed.
    assert!(
        log.contains("[WARN] agent.ipc: Closing client: 127."),
        "{log}"
    );
    assert!(
        log.contains(": it does not say who it is, and 144 are connected"),
        "{log}"
    );
    assert!(
        log.contains("[WARN] serf: inbound streams exceeds limit (128), dropping"),
        "{log}"
    );
    for agent in [&one, &two] {
        agent.wait_for_members("n1 alive, n2 alive");
        assert!(!agent.process.output.text().contains("EventMemberFailed"));
    }
    assert_eq!(
        serf(&["members", "-rpc-addr", &one.rpc_addr]).code,
        Some(0),
        "there is room again"
    );
}

#[test]
fn a_slow_client_is_told_what_it_missed_and_a_fast_one_misses_nothing() {
    let net = net!();
    let folder = Folder::new();
    let config = folder.write("large.json", r#"{"user_event_size_limit": 9216}"#);
    let agent = Agent::start(net, 11, "n1", &["-config-file", &config]);
    let [mut slow, mut fast] = [(); 2].map(|()| agent.client());
    let [stream, _] = [&mut slow, &mut fast].map(|client| client.stream("user:flood"));
    let fast = std::thread::spawn(move || read_events_until(&mut fast, stream, "last"));
    let mut firing = agent.client();
    let dropping = format!(
        "[WARN] agent.ipc: Dropping event to ipc.client: {}",
        slow.socket().local_addr().expect("is connected")
    );
    // Fills the socket buffers and the agent's queue of 512 events for the slow client. Then sends
    // 150 more events, which that client misses unless the kernel enlarges its buffers meanwhile.
    let (mut fired, mut more) = (0, 150);
    while more > 0 {
        firing.event("flood", &"x".repeat(9_000));
        fired += 1;
        more -= usize::from(agent.process.output.text().contains(&dropping));
        assert!(fired < 10_000, "the slow one takes everything");
    }
    let missed = fired - read_events_before_stats(&mut slow);
    assert!(missed > 0, "{missed} of {fired}");
    let log = &agent.process.output;
    let more = |line: &str| {
        line.split_once(" (and ")
            .map_or(0, |(_, more)| more.split(' ').next().map_or(0, number))
    };
    let told = |_: &Agent| {
        log.text()
            .lines()
            .filter(|line| line.contains(&dropping))
            .map(|line| 1 + more(line))
            .sum()
    };
    agent.wait_until("all that it missed", told, |told: &usize| *told == missed);
    // The first dropped events are logged individually, later ones as totals.
    assert!(
        log.text().contains(&format!("{dropping}\n")) && log.text().contains(" more like it)\n")
    );
    firing.event("flood", "last");
    assert_eq!(fast.join().expect("no panic"), fired + 1);
    assert_eq!(
        read_events_until(&mut slow, stream, "last"),
        1,
        "it goes on for the slow one too"
    );
}

fn number(text: &str) -> usize {
    text.parse().expect("a number")
}
