//! Measurements: written on SIGUSR1, and sent to statsd and statsite.

use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener, UdpSocket};

use villein_core::internal::types::SeqNo;
use villein_core::internal::wire::keyring::Keyring;
use villein_core::internal::wire::{Alive, Checksum, Envelope, Mark, Message, Ping, native};
use villein_daemon::sys::Signal;
use villein_testing::{Output, PATIENCE, Value, map, poll, text, wait_until};

use crate::support::Running;

/// The gauges of the process come from /proc.
const HAS_PROC: bool = cfg!(all(target_os = "linux", not(feature = "posix")));

#[test]
fn what_was_measured_is_written_once_its_interval_is_over() {
    let dump = Output::default();
    let agent = Running::start("t1", |options| options.daemon.dump = Box::new(dump.clone()));
    agent
        .output
        .wait_for("==> Log data will now stream in as it occurs:");
    // The main loop logs the first event, and records its measurements, before it handles a later
    // signal.
    agent
        .output
        .wait_for("[INFO] agent: Received event: member-join");
    let mut client = agent.client();
    let query = map([("Name", text("load")), ("RequestAck", Value::Bool(true))]);
    assert_eq!(client.call("query", Some(query)), "");
    let wanted = [
        "[C] 'serf-agent.serf.query_acks': Count: 1 Sum: 1.000 LastUpdated: ",
        "[C] 'serf-agent.agent.ipc.accept': Count: 1 Sum: 1.000 LastUpdated: ",
        "[C] 'serf-agent.agent.ipc.command': Count: ",
        "[C] 'serf-agent.serf.member.join': Count: 1 Sum: 1.000 LastUpdated: ",
        "[G] 'serf-agent.memberlist.health.score': 0.000\n",
        if HAS_PROC {
            "[G] 'serf-agent.runtime.num_goroutines': "
        } else {
            ""
        },
        "[S] 'serf-agent.serf.queue.Intent': Count: 1 Sum: ",
    ];
    // An interval lasts ten seconds, and the expected values may be in two of them. Until an
    // interval ends, each signal repeats the previous output at once.
    let ask = || {
        agent.signal(Signal::Measurements);
        dump.text()
    };
    poll(ask, |text| {
        wanted.iter().all(|wanted| text.contains(wanted))
    })
    .expect("all values are written");
    assert!(
        !agent.output.text().contains("Caught signal"),
        "{}",
        agent.output.text()
    );
}

#[test]
fn servers_get_what_is_measured() {
    let statsd = UdpSocket::bind("127.0.0.1:0").expect("binds");
    statsd.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let statsite = TcpListener::bind("127.0.0.1:0").expect("binds");
    let other = Running::start("t2", |_| ());
    let agent = Running::start("t1", |options| {
        options.daemon.settings.statsd_addr = statsd.local_addr().expect("is bound").to_string();
        options.daemon.settings.statsite_addr =
            statsite.local_addr().expect("is bound").to_string();
        other.join()(options);
    });
    agent.client().members();
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    let wanted = |line: &str| {
        let (name, value) = line.split_once(':').unwrap_or_default();
        [
            name == "serf-agent.agent.ipc.accept" && value == "1.000000|c",
            name == "serf-agent.serf.member.join" && value.ends_with(".000000|c"),
            name == "serf-agent.memberlist.tcp.connect" && value == "1.000000|c",
            name == "serf-agent.memberlist.udp.sent" && value.ends_with(".000000|c"),
            !HAS_PROC
                || (name == format!("serf-agent.{host}.runtime.num_goroutines")
                    && value.ends_with("|g")),
            name == "serf-agent.serf.queue.Event" && value == "0.000000|ms",
        ]
    };
    let complete = |lines: &mut dyn Iterator<Item = String>| {
        let mut seen = [false; 6];
        let mut lines = lines.take(2_000); // Gauges never stop arriving.
        while seen.contains(&false) {
            let Some(line) = lines.next() else {
                panic!("not all came: {seen:?}")
            };
            for (seen, came) in seen.iter_mut().zip(wanted(&line)) {
                *seen |= came;
            }
        }
    };
    let (stream, _) = statsite.accept().expect("connects");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    complete(
        &mut BufReader::new(stream)
            .lines()
            .map(|line| line.expect("comes")),
    );
    let mut buffer = [0; 2048];
    let mut packets = std::iter::from_fn(|| {
        let len = statsd.recv(&mut buffer).expect("comes");
        assert!(len <= 1_400, "{len} bytes in a packet");
        Some(
            String::from_utf8_lossy(&buffer[..len])
                .lines()
                .map(str::to_owned)
                .collect::<Vec<_>>(),
        )
    });
    complete(&mut packets.by_ref().flatten());
}

/// Returns a probe of `t1` by a member whose list differs.
fn probe_with_other_checksum(from: SocketAddr) -> Box<[u8]> {
    let messages = [
        Message::Ping(Ping {
            seq: SeqNo(7),
            node: "t1".into(),
            source: None,
        }),
        Mark::Checksum(Checksum::new(0)).encoded(),
        Message::Alive(Alive::new("t2", from)),
    ];
    let parts = messages.map(|message| {
        let mut bytes = Vec::new();
        native::encode(&message, &mut bytes);
        bytes
    });
    let envelope = Envelope {
        keyring: &Keyring::new(Vec::new()),
        label: &[],
    };
    native::seal_packet(&parts.each_ref().map(Vec::as_slice), envelope, [0; 12])
}

#[test]
fn repairs_are_counted() {
    let statsd = UdpSocket::bind("127.0.0.1:0").expect("binds");
    statsd.set_nonblocking(true).expect("a mode");
    let agent = Running::start("t1", |options| {
        options.daemon.settings.statsd_addr = statsd.local_addr().expect("is bound").to_string();
        // The peer answers no probe, and must stay a member.
        options.driver.config.swim.suspicion_mult = 10;
        options.driver.config.swim.refused_grace = PATIENCE;
    });
    let peer = UdpSocket::bind("127.0.0.1:0").expect("binds");
    let probe = probe_with_other_checksum(peer.local_addr().expect("is bound"));
    wait_until(|| {
        peer.send_to(&probe, agent.gossip).expect("is sent");
        let mut buffer = [0; 2048];
        let len = statsd.recv(&mut buffer).unwrap_or(0);
        String::from_utf8_lossy(&buffer[..len]).contains("memberlist.repairs:1.000000|c")
    });
}

#[test]
fn servers_that_are_not_there_are_no_reason_not_to_start() {
    let agent = Running::start("t1", |options| {
        options.daemon.settings.statsd_addr = "no address at all".to_owned();
        options.daemon.settings.statsite_addr = "127.0.0.1:1".to_owned();
    });
    agent
        .output
        .wait_for("[INFO] agent: Received event: member-join");
}
