//! Sends log lines to the host's syslog (cli.md 3.12).
//!
//! A syslog can be slow or restart, and the agent must not wait for it. So the loop only formats each
//! line and puts it into a [`SyslogQueue`]. The queue's thread writes to the [`Syslog`], which blocks
//! and reconnects until the line is sent.

use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use socket2::{Domain, SockAddr, Socket, Type};
use villein_core::Level;

use villein::internal::limits::LOG_LINE_BYTES_MAX;
use villein::internal::log::format::{Mirror, cut};
use villein::internal::log::outlet::Outlet;
use villein::internal::os::local_time::Stamp;

/// Paths of the local syslog socket, in the order in which they are tried.
pub(crate) const SYSLOG_PATHS: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];

/// Facility names, in the order of their codes. The first list begins with code 0, the second with
/// 16, because the codes 12 to 15 have no name.
const FACILITIES: [&str; 12] = [
    "KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV",
    "FTP",
];
const LOCAL_FACILITIES: [&str; 8] = [
    "LOCAL0", "LOCAL1", "LOCAL2", "LOCAL3", "LOCAL4", "LOCAL5", "LOCAL6", "LOCAL7",
];

/// Interval of attempts to connect while no syslog listens.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(200);
/// Interval of attempts to send while its queue is full.
const FULL_INTERVAL: Duration = Duration::from_millis(5);

/// The reason why the syslog cannot be used. `Display` writes upstream's message.
#[derive(Debug)]
pub enum SyslogError {
    /// No facility has this name.
    Facility(String),
    /// No syslog listens.
    Unreachable,
}

impl std::fmt::Display for SyslogError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Syslog setup failed: ")?;
        match self {
            Self::Facility(name) => write!(f, "invalid syslog facility: {name}"),
            Self::Unreachable => f.write_str("Unix syslog delivery error"),
        }
    }
}

/// A connection to the host's syslog. Writing blocks until the syslog has the record.
#[derive(Debug)]
pub struct Syslog {
    facility: u8,
    paths: Vec<PathBuf>,
    socket: Socket,
}

impl Syslog {
    /// Connects to the first of `paths` that accepts a connection.
    ///
    /// # Errors
    /// Returns upstream's message if the facility is unknown or if no syslog is listening (cli.md
    /// 3.3, step 7).
    pub fn open(
        facility: &str,
        paths: impl IntoIterator<Item = impl Into<PathBuf>>,
    ) -> Result<Self, SyslogError> {
        let name = facility.to_uppercase();
        let facility = facility_code(&name).ok_or(SyslogError::Facility(name))?;
        let paths: Vec<PathBuf> = paths.into_iter().map(Into::into).collect();
        let socket = connect(&paths).ok_or(SyslogError::Unreachable)?;
        Ok(Self {
            facility,
            paths,
            socket,
        })
    }
}

impl Write for Syslog {
    /// Sends a record. If the syslog has ended, waits until one listens again.
    #[expect(
        clippy::disallowed_methods,
        reason = "nothing reports that a syslog listens, so it has to be tried"
    )]
    fn write(&mut self, record: &[u8]) -> io::Result<usize> {
        loop {
            match self.socket.send(record) {
                Ok(sent) if sent == record.len() => return Ok(sent),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if crate::sys::is_too_large(&error) => {
                    return Err(error);
                }
                Err(error) if crate::sys::is_queue_full(&error) => thread::sleep(FULL_INTERVAL),
                // A partial write counts as a broken connection, because it would corrupt the next
                // record.
                Ok(_) | Err(_) => {
                    thread::sleep(RECONNECT_INTERVAL);
                    if let Some(socket) = connect(&self.paths) {
                        self.socket = socket;
                    }
                }
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Log lines for the syslog. They need a queue, because the system may hold as few as 10 records
/// that a healthy syslog has not read yet. Lines for which the queue has no room are dropped, and
/// their number is sent when there is room again.
pub(crate) struct SyslogQueue {
    facility: u8,
    outlet: Outlet,
    dropped: usize,
}

impl SyslogQueue {
    pub(crate) fn new(syslog: Syslog) -> Self {
        Self {
            facility: syslog.facility,
            outlet: Outlet::new(Box::new(syslog)),
            dropped: 0,
        }
    }

    /// Reports how many lines were dropped, if any. Returns `false` if there is no room for the
    /// report.
    fn report_dropped(&mut self, stamp: &Stamp) -> bool {
        if self.dropped > 0 {
            let notice = format!(
                "agent: {} lines were lost: the syslog did not take them",
                self.dropped
            );
            if !self.outlet.put(&self.record(Level::Warn, stamp, &notice)) {
                return false;
            }
            self.dropped = 0;
        }
        true
    }

    /// Formats a record: `<133>Nov 23 06:05:04 serf[5303]: agent: Serf agent starting`, with a line
    /// break.
    fn record(&self, level: Level, stamp: &Stamp, text: &str) -> String {
        let priority = self.facility * 8 + severity(level);
        let text = text.trim_suffix('\n');
        let mut record = format!(
            "<{priority}>{} serf[{}]: {text}",
            stamp.rfc3164(),
            std::process::id()
        );
        cut(&mut record, LOG_LINE_BYTES_MAX);
        record.push('\n');
        record
    }
}

impl Mirror for SyslogQueue {
    /// Queues a line. Reports dropped lines first.
    fn send(&mut self, level: Level, stamp: &Stamp, text: &str) {
        self.dropped += usize::from(self.outlet.failure().is_some());
        if !self.report_dropped(stamp) || !self.outlet.put(&self.record(level, stamp, text)) {
            self.dropped += 1;
        }
    }

    /// Waits until all lines are sent, for `remaining` at most. Dropped lines are reported when
    /// there is room.
    fn finish(&mut self, stamp: &Stamp, remaining: &dyn Fn() -> Duration) {
        if self.outlet.finish(remaining()) && self.dropped > 0 && self.report_dropped(stamp) {
            self.outlet.finish(remaining());
        }
    }
}

pub(crate) fn facility_code(name: &str) -> Option<u8> {
    let mut codes = (0..).zip(FACILITIES).chain((16..).zip(LOCAL_FACILITIES));
    let (code, _) = codes.find(|(_, known)| *known == name)?;
    Some(code)
}

/// Returns the syslog severity of a level. As upstream does, it maps debug to informational and
/// info to notice.
const fn severity(level: Level) -> u8 {
    match level {
        Level::Trace => 7,
        Level::Debug => 6,
        Level::Info => 5,
        Level::Warn => 4,
        Level::Err => 3,
    }
}

/// Connects to the first socket that accepts a connection. Datagram sockets are tried before stream
/// sockets.
fn connect(paths: &[PathBuf]) -> Option<Socket> {
    let kinds = [Type::DGRAM, Type::STREAM];
    kinds
        .into_iter()
        .find_map(|kind| paths.iter().find_map(|path| connect_one(kind, path).ok()))
}

/// Connects without waiting. Only sending may block.
fn connect_one(kind: Type, path: &Path) -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, kind, None)?;
    socket.set_nonblocking(true)?;
    socket.connect(&SockAddr::unix(path)?)?;
    socket.set_nonblocking(false)?;
    Ok(socket)
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::os::unix::net::{UnixDatagram, UnixListener};

    use super::*;
    use villein::internal::os::local_time::Zone;

    fn received(socket: &UnixDatagram) -> String {
        let mut buffer = [0; 1024];
        let len = socket.recv(&mut buffer).expect("arrives");
        String::from_utf8(buffer[..len].to_vec()).expect("text")
    }

    fn open(facility: &str, path: &Path) -> SyslogQueue {
        SyslogQueue::new(Syslog::open(facility, [path]).expect("connects"))
    }

    fn send(syslog: &mut SyslogQueue, level: Level, text: &str) {
        syslog.send(level, &Zone::default().stamp(1_795_411_504), text);
    }

    #[test]
    fn a_line_has_the_priority_of_its_level_and_facility() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("log");
        let server = UnixDatagram::bind(&path).expect("binds");
        let syslog = Syslog::open("Local0", [directory.path().join("nosuch"), path.clone()])
            .expect("connects");
        let mut syslog = SyslogQueue::new(syslog);
        let pid = std::process::id();
        for (level, priority) in [
            (Level::Trace, 135),
            (Level::Debug, 134),
            (Level::Info, 133),
            (Level::Warn, 132),
            (Level::Err, 131),
        ] {
            send(&mut syslog, level, "agent: Serf agent starting");
            let want =
                format!("<{priority}>Nov 23 05:25:04 serf[{pid}]: agent: Serf agent starting\n");
            assert_eq!(received(&server), want);
        }
        send(&mut open("daemon", &path), Level::Info, "x\n");
        assert_eq!(
            received(&server),
            format!("<29>Nov 23 05:25:04 serf[{pid}]: x\n")
        );
    }

    #[test]
    fn a_syslog_that_restarts_gets_every_line_in_order() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("log");
        let server = UnixDatagram::bind(&path).expect("binds");
        let mut syslog = open("USER", &path);
        drop(server);
        let probe = UnixDatagram::unbound().expect("opens");
        villein_testing::wait_until(|| probe.connect(&path).is_err());
        std::fs::remove_file(&path).expect("is there");
        send(&mut syslog, Level::Info, "one");
        send(&mut syslog, Level::Info, "two");
        let server = UnixDatagram::bind(&path).expect("binds");
        send(&mut syslog, Level::Info, "three");
        for text in ["one", "two", "three"] {
            assert!(received(&server).ends_with(&format!(": {text}\n")));
        }
    }

    /// Sends 3,000 lines to a syslog that reads none, which is more than the system holds for any.
    #[test]
    fn a_burst_waits_for_the_syslog_and_blocks_nobody() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("log");
        let server = UnixDatagram::bind(&path).expect("binds");
        let mut syslog = open("USER", &path);
        (0..3_000).for_each(|number| send(&mut syslog, Level::Info, &number.to_string()));
        (0..3_000)
            .for_each(|number| assert!(received(&server).ends_with(&format!(": {number}\n"))));
    }

    #[test]
    fn lines_beyond_the_queue_are_dropped_and_counted() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("log");
        let server = UnixDatagram::bind(&path).expect("binds");
        let mut syslog = open("USER", &path);
        let sent = 10_000;
        for _ in 0..sent {
            send(&mut syslog, Level::Info, &"x".repeat(200));
        }
        let dropped = syslog.dropped;
        assert!(dropped > 0, "the queue has a limit");
        (0..sent - dropped).for_each(|_| assert!(received(&server).ends_with("x\n")));
        syslog.finish(&Zone::default().stamp(0), &|| Duration::MAX);
        let notice = format!(": agent: {dropped} lines were lost: the syslog did not take them\n");
        assert!(received(&server).ends_with(&notice));
    }

    #[test]
    fn a_stream_is_as_good_as_datagrams() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("log");
        let server = UnixListener::bind(&path).expect("binds");
        let mut syslog = open("USER", &path);
        send(&mut syslog, Level::Err, "one");
        send(&mut syslog, Level::Err, "two");
        let (stream, _) = server.accept().expect("is connected");
        let mut lines = BufReader::new(stream)
            .lines()
            .map(|line| line.expect("text"));
        let lines = [lines.next(), lines.next()].map(Option::unwrap_or_default);
        assert!(
            lines[0].starts_with("<11>") && lines[1].ends_with(": two"),
            "{lines:?}"
        );
    }

    #[test]
    fn what_stands_in_the_way_is_said_in_upstreams_words() {
        let refused = |facility| {
            Syslog::open(facility, ["/nosuch/log"])
                .expect_err("nobody listens")
                .to_string()
        };
        assert_eq!(
            refused("bogus"),
            "Syslog setup failed: invalid syslog facility: BOGUS"
        );
        assert_eq!(
            refused("LOCAL7"),
            "Syslog setup failed: Unix syslog delivery error"
        );
    }
}
