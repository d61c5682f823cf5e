//! Clusters of agents: joins, failures, leaves, encryption, junk and stalls.

use std::io::Write as _;
use std::net::{TcpStream, UdpSocket};
use std::sync::{Condvar, Mutex};

use villein::internal::driver::options::Exit;
use villein::internal::files::KeptFile;
use villein_core::{Level, Tags};
use villein_daemon::Options;
use villein_daemon::sys::Signal;
use villein_testing::{Folder, PATIENCE, Value, map, text};

use crate::support::{Running, wait_for_members};

fn three() -> [Running; 3] {
    let one = Running::start("n1", |_| ());
    let two = Running::start("n2", one.join());
    let three = Running::start("n3", one.join());
    wait_for_members([&one, &two, &three], "n1 alive, n2 alive, n3 alive");
    [one, two, three]
}

#[test]
fn a_killed_agent_fails_and_a_forced_leave_makes_it_left() {
    let [one, two, three] = three();
    three.kill();
    wait_for_members([&one, &two], "n1 alive, n2 alive, n3 failed");
    // The failure must be reported before the leave, because coalescing reports only the last event
    // of a window.
    one.output
        .wait_for("[INFO] agent: Received event: member-failed");
    let leave = map([("Node", text("n3")), ("Prune", Value::Bool(false))]);
    assert_eq!(one.client().call("force-leave", Some(leave)), "");
    wait_for_members([&one, &two], "n1 alive, n2 alive, n3 left");
    one.output
        .wait_for("[INFO] serf: EventMemberLeave (forced): n3 127.0.0.1");
}

#[test]
fn an_agent_that_leaves_is_left_and_not_failed() {
    let [one, two, three] = three();
    three.signal(Signal::Interrupt);
    let (exit, output) = three.wait();
    assert_eq!(exit, Exit::Graceful, "{}", output.text());
    wait_for_members([&one, &two], "n1 alive, n2 alive, n3 left");
}

#[test]
fn an_encrypted_cluster_forms_and_a_wrong_key_is_refused_by_name() {
    let key =
        |byte: u8| move |options: &mut Options| options.driver.encrypt_key = Some(vec![byte; 32]);
    let one = Running::start("n1", key(1));
    let two = Running::start("n2", |options| {
        key(1)(options);
        one.join()(options);
    });
    two.wait_for_members("n1 alive, n2 alive");
    for (name, key, problem) in [
        (
            "wrong",
            Some(vec![2; 32]),
            "No installed keys could decrypt the message",
        ),
        (
            "none",
            None,
            "Remote state is encrypted and encryption is not configured",
        ),
    ] {
        let stranger = Running::start(name, |options| {
            options.driver.encrypt_key = key;
            one.join()(options);
        });
        let (exit, output) = stranger.wait();
        assert_eq!(exit, Exit::Abrupt);
        let want = format!("==> 1 error occurred:\n\t* Failed to join 127.0.0.1: {problem}\n\n\n");
        assert!(output.text().ends_with(&want), "{}", output.text());
    }
    one.wait_for_members("n1 alive, n2 alive");
}

#[test]
fn junk_on_every_socket_disturbs_nobody() {
    let one = Running::start("n1", |options| options.driver.log_level = Level::Debug);
    let junk = UdpSocket::bind("127.0.0.1:0").expect("binds");
    // On macOS and FreeBSD this buffer limits the size of a datagram, by default to 9,216 bytes.
    socket2::SockRef::from(&junk)
        .set_send_buffer_size(128 << 10)
        .expect("is set");
    for len in [0_usize, 1, 7, 1_400, 60_000] {
        let bytes: Vec<u8> = (0..len).map(|index| (index * 31 % 251) as u8).collect();
        junk.send_to(&bytes, one.gossip).expect("is sent");
        let mut stream = TcpStream::connect(one.gossip).expect("connects");
        // The agent may close it first.
        let _ = stream.write_all(&bytes);
    }
    let two = Running::start("n2", one.join());
    wait_for_members([&one, &two], "n1 alive, n2 alive");
    one.output.wait_for("[ERR] memberlist:");
}

#[test]
fn a_join_by_rpc_says_how_many_were_reached_and_who_was_not() {
    let one = Running::start("n1", |_| ());
    let two = Running::start("n2", |_| ());
    let mut client = two.client();
    let nobody = "127.0.0.1:1";
    let join = |targets: &[&str]| {
        let existing = targets.iter().map(text).collect();
        Some(map([
            ("Existing", Value::Array(existing)),
            ("Replay", Value::Bool(false)),
        ]))
    };
    let seq = client.send("join", join(&[nobody]));
    assert_eq!(
        client.header(seq),
        "1 error occurred:\n\t* Failed to join 127.0.0.1: dial tcp 127.0.0.1:1: connect: connection refused\n\n"
    );
    assert_eq!(client.receive().expect("a body").field("Num").uint(), 0);
    let reached = client.ask("join", join(&[nobody, &one.gossip.to_string()]));
    assert_eq!(reached.field("Num").uint(), 1);
    assert_eq!(client.ask("join", join(&[])).field("Num").uint(), 0);
    one.wait_for_members("n1 alive, n2 alive");
    let seq = client.send("join", join(&["nosuch.invalid"]));
    let error = client.header(seq);
    // The name server follows, unless the machine has none.
    assert!(
        error.starts_with(
            "1 error occurred:\n\t* Failed to resolve nosuch.invalid: lookup nosuch.invalid"
        ),
        "{error}"
    );
    assert_eq!(client.receive().expect("a body").field("Num").uint(), 0);
}

/// Blocks an agent's main thread while it encodes its tags, until the test calls `end`.
struct Stall(Mutex<bool>, Condvar);

static STALL: Stall = Stall(Mutex::new(false), Condvar::new());

impl Stall {
    fn end(&self) {
        *self.0.lock().expect("no panic") = true;
        self.1.notify_all();
    }

    #[track_caller]
    fn wait(&self) {
        let over = self.0.lock().expect("no panic");
        let (_guard, result) = self
            .1
            .wait_timeout_while(over, PATIENCE, |over| !*over)
            .expect("no panic");
        assert!(!result.timed_out(), "nobody ends the stall");
    }
}

#[test]
fn an_agent_that_stalls_suspects_nobody_when_it_goes_on() {
    let folder = Folder::new();
    let one = Running::start("n1", |options| {
        let encode = |tags: &Tags| {
            if !tags.is_empty() {
                STALL.wait();
            }
            Ok(Vec::new())
        };
        options.driver.files.tags = Some(KeptFile {
            normalize: |_| None,
            path: folder.path("tags").into(),
            encode,
        });
    });
    let two = Running::start("n2", one.join());
    two.wait_for_members("n1 alive, n2 alive");
    one.output.wait_for("EventMemberJoin: n2");
    let mut client = one.client();
    let tags = client.send("tags", Some(map([("Tags", map([("a", text("1"))]))])));
    two.output
        .wait_for("[INFO] memberlist: Suspect n1 has failed");
    STALL.end();
    assert_eq!(client.header(tags), "");
    one.output
        .wait_for("[WARN] memberlist: Refuting a suspect message (from: n2)");
    two.wait_for_members("n1 alive, n2 alive");
    let log = one.output.text();
    assert!(
        !log.contains("Suspect n2"),
        "what had come meanwhile counts as having come in time:\n{log}"
    );
}
