//! Log lines in the host's syslog.

use std::io;
use std::os::unix::net::UnixDatagram;

use villein_core::Level;
use villein_daemon::Syslog;
use villein_daemon::sys::Signal;
use villein_testing::{Folder, PATIENCE};

use crate::support::Running;

/// A syslog server in a temporary directory.
struct Server {
    socket: UnixDatagram,
    folder: Folder,
}

impl Server {
    fn start() -> Self {
        let folder = Folder::new();
        let socket = UnixDatagram::bind(folder.path("log")).expect("binds");
        socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        Self { socket, folder }
    }

    fn connect(&self) -> Option<Syslog> {
        Some(Syslog::open("LOCAL0", [self.folder.path("log")]).expect("connects"))
    }

    fn next(&self) -> io::Result<String> {
        let mut buffer = [0; 2048];
        let len = self.socket.recv(&mut buffer)?;
        Ok(String::from_utf8_lossy(&buffer[..len]).into_owned())
    }

    /// Receives lines up to the one with the text `wanted`. Returns their priorities and texts.
    #[track_caller]
    fn until(&self, wanted: &str) -> Vec<(String, String)> {
        let mut lines = Vec::new();
        loop {
            let line = self.next().expect("comes");
            let (priority, rest) = line.split_once('>').expect("a priority");
            let (_, text) = rest
                .split_once(&format!(" serf[{}]: ", std::process::id()))
                .expect("a tag");
            lines.push((priority.to_owned(), text.to_owned()));
            if text == format!("{wanted}\n") {
                return lines;
            }
        }
    }
}

#[test]
fn lines_that_pass_the_level_go_to_syslog_and_do_not_wait_for_the_gate() {
    let server = Server::start();
    let agent = Running::start("t1", |options| options.daemon.syslog = server.connect());
    let lines = server.until("serf: EventMemberJoin: t1 127.0.0.1");
    let want = [
        "agent: Serf agent starting\n",
        "serf: EventMemberJoin: t1 127.0.0.1\n",
    ];
    assert_eq!(lines, want.map(|text| ("<133".to_owned(), text.to_owned())));
    agent
        .output
        .wait_for("[INFO] serf: EventMemberJoin: t1 127.0.0.1");
    agent.signal(Signal::Terminate);
    agent.wait();
    let lines = server.until("agent: shutdown complete");
    assert!(
        lines.contains(&(
            "<132".to_owned(),
            "serf: Shutdown without a Leave\n".to_owned()
        )),
        "{lines:?}"
    );
}

#[test]
fn the_level_holds_for_syslog_too() {
    let server = Server::start();
    let agent = Running::start("t1", |options| {
        options.daemon.syslog = server.connect();
        options.driver.log_level = Level::Warn;
    });
    agent
        .output
        .wait_for("==> Log data will now stream in as it occurs:");
    agent.signal(Signal::Terminate);
    agent.wait();
    assert!(
        server
            .next()
            .expect("comes")
            .ends_with(": serf: Shutdown without a Leave\n")
    );
    server.socket.set_nonblocking(true).expect("does not block");
    assert_eq!(
        server.next().map_err(|error| error.kind()),
        Err(io::ErrorKind::WouldBlock)
    );
}

#[test]
fn a_syslog_that_is_restarted_is_found_again() {
    let mut server = Server::start();
    let agent = Running::start("t1", |options| options.daemon.syslog = server.connect());
    server.until("serf: EventMemberJoin: t1 127.0.0.1");
    let path = server.folder.path("log");
    std::fs::remove_file(&path).expect("is there");
    server.socket = UnixDatagram::bind(&path).expect("binds");
    server
        .socket
        .set_read_timeout(Some(PATIENCE))
        .expect("a timeout");
    agent.signal(Signal::Terminate);
    agent.wait();
    server.until("agent: shutdown complete");
}
