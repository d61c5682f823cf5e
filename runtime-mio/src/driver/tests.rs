//! Tests of the agent's loop and shutdown.

use std::io::{self, Read as _, Seek as _};
use std::net::{TcpListener, UdpSocket};
use std::path::Path;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex};

use mio::{Interest, Token, Waker};
use villein_core::{Command, Config, Level, Persist, PersistId, Profile};
use villein_testing::{settle, wait_until};

use super::*;
use crate::driver::context::Context;
use crate::driver::controls::Backend;
use crate::driver::options::{Options, StartError};
use crate::driver::parts::{Setup, Startup};
use crate::files::FileOptions;
use crate::limits::SHUTDOWN_MAX;

/// Parts whose clients and readers never take their data.
struct Stuck;

impl Setup for Stuck {
    type Parts = Self;
    type Error = StartError;

    fn prepare_log(&mut self, _: &mut Logger) {}

    fn start(self, _: Startup<'_>) -> Result<Self, StartError> {
        Ok(self)
    }
}

impl Parts for Stuck {
    type Ticket = ();

    fn flush(&mut self, _: &mut Context<'_, ()>) -> bool {
        true
    }

    fn finish(&mut self, timeout: Duration) {
        let (_sender, never) = std::sync::mpsc::sync_channel::<()>(0);
        assert!(never.recv_timeout(timeout).is_err());
    }
}

/// An agent whose loop does not run.
fn agent() -> Driver<Stuck> {
    agent_with(None)
}

fn agent_with(encrypt_key: Option<Vec<u8>>) -> Driver<Stuck> {
    let bind: SocketAddr = "127.0.0.1:0".parse().expect("an address");
    let options = Options {
        encrypt_key,
        log_level: Level::Err,
        sink: Box::new(io::sink()),
        ..Options::new(Config::new("t1".into(), bind.into(), Profile::Local), bind)
    };
    Driver::start(options, Stuck).expect("starts")
}

impl Driver<Stuck> {
    fn waker(&self) -> Arc<Waker> {
        match self.controls().backend {
            Backend::Thread(waker) => waker,
            Backend::Simulated { .. } => unreachable!("this driver is real"),
        }
    }

    /// Waits until something is ready and records it.
    fn wake(&mut self) {
        let mut events = Events::with_capacity(EVENTS_PER_TURN);
        villein_testing::wait_for_events(&mut self.poll, &mut events);
        assert!(!events.is_empty(), "nothing happens");
        for readiness in &events {
            self.on_ready(readiness);
        }
    }

    /// Queues a snapshot record on a blocked disk. The disk continues when the returned sender is
    /// dropped.
    fn with_stuck_record(&mut self, snapshot: &Path) -> SyncSender<()> {
        let options = FileOptions {
            snapshot: Some(snapshot.to_owned()),
            ..FileOptions::default()
        };
        self.files = Files::open(options, &[], &villein_core::Tags::new(), self.waker())
            .expect("opens")
            .0;
        let disk = self.files.hang();
        let record = Persist::Snapshot {
            lines: b"a\n".as_slice().into(),
            replace: false,
        };
        self.files.keep(PersistId(0), record).expect("is taken");
        disk
    }
}

#[test]
fn of_the_network_so_much_is_taken_in_one_turn() {
    let mut agent = agent();
    let peer = UdpSocket::bind("127.0.0.1:0").expect("binds");
    for (sent, left) in [(INPUTS_PER_TURN, 0), (INPUTS_PER_TURN + 1, 1)] {
        for _ in 0..sent {
            peer.send_to(b"junk", agent.gossip_addr()).expect("sends");
        }
        settle();
        agent.wake();
        agent.take_network(agent.now());
        let mut buffer = mem::take(&mut agent.buffer);
        let now = agent.now();
        let waiting = std::iter::from_fn(|| {
            agent
                .network
                .next_arrival(now, agent.poll.registry(), &mut buffer, &Spent::default())
        })
        .count();
        agent.buffer = buffer;
        assert_eq!(waiting, left, "of {sent}");
    }
}

#[test]
fn a_waiting_datagram_precedes_a_command_after_a_stall_within_a_turn() {
    let mut agent = agent();
    agent.stage = Stage::Running;
    // A join that nobody answers arms a timer.
    let silent = TcpListener::bind("127.0.0.1:0").expect("binds");
    let target = silent.local_addr().expect("is bound").to_string();
    let join = || Command::Join {
        targets: vec![target.as_str().into()],
        replay: false,
    };
    agent.command(Asker::Nobody, join());
    let peer = UdpSocket::bind("127.0.0.1:0").expect("binds");
    peer.send_to(b"junk", agent.gossip_addr()).expect("sends");
    settle();
    wait_until(|| agent.was_stalled(agent.now()));

    agent.command(Asker::Nobody, join());
    agent.network.on_ready(Source::Udp.token(), true, false);
    let (now, registry) = (agent.now(), agent.poll.registry());
    let unread = agent
        .network
        .next_arrival(now, registry, &mut agent.buffer, &Spent::default());
    assert!(unread.is_none());
}

#[test]
fn what_is_ready_beyond_one_turn_is_told_in_the_next() {
    let _files = villein_testing::lock_many_files();
    let mut poll = Poll::new().expect("a poll");
    let peer = UdpSocket::bind("127.0.0.1:0").expect("binds");
    let mut sockets = Vec::new();
    for token in 0..=EVENTS_PER_TURN {
        let mut socket =
            mio::net::UdpSocket::bind("127.0.0.1:0".parse().expect("an address")).expect("binds");
        poll.registry()
            .register(&mut socket, Token(token), Interest::READABLE)
            .expect("registers");
        peer.send_to(b"x", socket.local_addr().expect("is bound"))
            .expect("sends");
        sockets.push(socket);
    }
    settle();
    let mut events = Events::with_capacity(EVENTS_PER_TURN);
    let mut told = Vec::new();
    for wanted in [EVENTS_PER_TURN, 1] {
        villein_testing::wait_for_events(&mut poll, &mut events);
        assert_eq!(events.iter().count(), wanted);
        told.extend(events.iter().map(|event| event.token().0));
    }
    told.sort_unstable();
    assert_eq!(told, (0..=EVENTS_PER_TURN).collect::<Vec<_>>());
}

#[test]
fn an_agent_ends_in_time_although_disk_clients_and_readers_are_all_stuck() {
    let folder = tempfile::tempdir().expect("a folder");
    let (output, log) = villein_testing::stalled();
    let mut agent = agent();
    let disk = agent.with_stuck_record(&folder.path().join("snapshot"));
    agent.logger = Logger::new(Box::new(log), Level::Err);
    agent.logger.open_gate();
    agent.logger.error(format_args!("agent: unread"));
    let clock = Clock::start();
    assert_eq!(agent.shut_down(End::ABRUPT), Exit::Abrupt);
    // Disk, client, log and measurements each block for their full time.
    let took = clock.now().since(Time::ZERO);
    assert!(took < SHUTDOWN_MAX + Duration::from_secs(2), "{took:?}");
    drop(disk);
    output.read_on();
}

/// An output that unblocks a disk on the first write, and keeps all text.
struct LetsGo(Option<SyncSender<()>>, Arc<Mutex<String>>);

impl io::Write for LetsGo {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = None;
        self.1
            .lock()
            .expect("no panic")
            .push_str(&String::from_utf8_lossy(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn an_agent_that_ends_waits_for_records_on_their_way_to_the_disk() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("snapshot");
    let mut agent = agent();
    let disk = agent.with_stuck_record(&path);
    let text = Arc::default();
    // The first text is written by the shutdown.
    agent.logger = Logger::new(Box::new(LetsGo(Some(disk), Arc::clone(&text))), Level::Info);
    agent.logger.open_gate();
    agent.shut_down(End::ABRUPT);
    let text = text.lock().expect("no panic");
    assert!(
        text.contains("shutdown complete") && !text.contains("not written"),
        "{text}"
    );
    assert_eq!(std::fs::read(&path).expect("a snapshot"), b"a\n");
}

/// Fills 32 KiB of the stack with copies of `word`, well below the caller's frame.
#[inline(never)]
fn leave(word: [u8; 16]) {
    let mut frame = [0; 48 << 10];
    for place in frame[..32 << 10].chunks_mut(word.len()) {
        place.copy_from_slice(&word);
    }
    std::hint::black_box(&mut frame);
}

/// Counts the copies of `word` on the stack, 8 to 56 KiB below the caller's frame.
#[inline(never)]
fn left(word: [u8; 16]) -> usize {
    let here = std::hint::black_box(&word).as_ptr() as u64;
    let mut stack = vec![0; 48 << 10];
    let mut memory = std::fs::File::open("/proc/self/mem").expect("our own memory may be read");
    memory
        .seek(io::SeekFrom::Start(here - (56 << 10)))
        .and_then(|_| memory.read_exact(&mut stack))
        .expect("the stack is there");
    stack
        .windows(word.len())
        .filter(|place| *place == word)
        .count()
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
#[test]
fn while_there_are_keys_what_they_left_on_the_stack_is_wiped_every_second() {
    let word = *b"a key's schedule";
    let mut events = Events::with_capacity(EVENTS_PER_TURN);
    let mut turn_at = |agent: &mut Driver<Stuck>, wipe_at| {
        agent.wipe_at = wipe_at;
        // The waker is already set, so the turn does not sleep.
        agent.waker().wake().expect("wakes");
        leave(word);
        agent.turn(&mut events).expect("goes on");
        left(word)
    };
    let mut plain = agent();
    assert!(turn_at(&mut plain, Time::ZERO) > 0, "there are no keys");
    let mut sealed = agent_with(Some(vec![7; 32]));
    assert_eq!(turn_at(&mut sealed, Time::ZERO), 0);
    let next = sealed.wipe_at.since(sealed.now());
    assert!(
        next > Duration::ZERO && next <= STACK_WIPED_EVERY,
        "{next:?}"
    );
    let later = sealed.now() + Duration::from_secs(60);
    assert!(turn_at(&mut sealed, later) > 0, "it is not time");
}
