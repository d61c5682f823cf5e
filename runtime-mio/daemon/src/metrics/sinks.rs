//! Sends metrics to statsd (UDP) and statsite (TCP).
//!
//! The poll loop collects lines in [`Sinks::pending`], and passes them on as one batch. Each server
//! has a thread, because name resolution and connecting can block. Nothing is retried or reported:
//! a batch that cannot be queued or sent is lost.

#![expect(
    clippy::disallowed_methods,
    reason = "each sink has a thread of its own"
)]

use std::io::{self, Write};
use std::mem;
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use villein::internal::os::sockets::connect_udp;
use villein::internal::os::{address, threads};

use crate::config::CheckedSettings;
use crate::limits::{METRIC_BATCHES_MAX, METRIC_PACKET_BYTES_MAX};

/// Timeout for connecting to a server and for writing to it.
const TIMEOUT: Duration = Duration::from_secs(10);
const STACK_BYTES: usize = 256 << 10;

/// The sending threads and the next batch.
pub(crate) struct Sinks {
    /// The next batch: lines of the form `NAME:VALUE|KIND`.
    pub(crate) pending: String,
    senders: Vec<SyncSender<Arc<str>>>,
}

impl Sinks {
    /// Starts the threads. Returns `None` if no server is configured. Unreachable servers are not
    /// reported.
    pub(crate) fn start(settings: &CheckedSettings) -> Option<Self> {
        let statsite = start("statsite", &settings.statsite_addr, connect_tcp, send_tcp);
        let statsd = start("statsd", &settings.statsd_addr, connect_udp, send_udp);
        let senders: Vec<_> = [statsite, statsd].into_iter().flatten().collect();
        if senders.is_empty() {
            return None;
        }
        Some(Self {
            pending: String::new(),
            senders,
        })
    }

    /// Passes the next batch to the threads.
    pub(crate) fn flush(&mut self) {
        if self.pending.is_empty() {
            return;
        }
        let batch: Arc<str> = mem::take(&mut self.pending).into();
        for sender in &self.senders {
            // If a server is slow or unreachable, the batch is dropped to limit memory use.
            let _ = sender.try_send(Arc::clone(&batch));
        }
    }
}

/// Starts the thread for a server, if one is configured. It resolves the name and connects when
/// there is something to send.
fn start<S: 'static>(
    name: &str,
    server: &str,
    connect: fn(SocketAddr) -> io::Result<S>,
    send: fn(&S, &str) -> io::Result<()>,
) -> Option<SyncSender<Arc<str>>> {
    if server.is_empty() {
        return None;
    }
    let server = server.to_owned();
    let (sender, batches) = sync_channel::<Arc<str>>(METRIC_BATCHES_MAX);
    let started = threads::spawn(name, STACK_BYTES, move || {
        let mut socket = None;
        for batch in batches {
            if socket.is_none()
                && let Ok(addr) = address::resolve_with_port(&server)
            {
                socket = connect(address::connectable(addr)).ok();
            }
            if let Some(open) = &socket
                && send(open, &batch).is_err()
            {
                // The next batch resolves the name again, and opens a new socket.
                socket = None;
            }
        }
    });
    started.is_ok().then_some(sender)
}

/// Sends a batch as UDP packets. `ConnectionRefused` refers to an earlier packet, so the current
/// one is sent again.
fn send_udp(socket: &UdpSocket, batch: &str) -> io::Result<()> {
    for packet in packets(batch).map(str::as_bytes) {
        match socket.send(packet) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                socket.send(packet)?
            }
            sent => sent?,
        };
    }
    Ok(())
}

/// Splits a batch into packets of whole lines.
fn packets(batch: &str) -> impl Iterator<Item = &str> {
    let mut rest = batch;
    std::iter::from_fn(move || {
        let end = match rest.len() {
            0 => return None,
            len if len <= METRIC_PACKET_BYTES_MAX => len,
            _ => {
                let whole = rest.as_bytes()[..METRIC_PACKET_BYTES_MAX]
                    .iter()
                    .rposition(|byte| *byte == b'\n');
                // A line that is longer than a packet is sent alone.
                let end = whole.or_else(|| rest.find('\n'));
                end.map_or(rest.len(), |end| end + 1)
            }
        };
        let packet;
        (packet, rest) = rest.split_at(end);
        Some(packet)
    })
}

/// Sends a batch over TCP.
fn send_tcp(mut stream: &TcpStream, batch: &str) -> io::Result<()> {
    stream.write_all(batch.as_bytes())
}

fn connect_tcp(addr: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&addr, TIMEOUT)?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::TcpListener;

    use super::*;

    fn flush(sinks: &mut Sinks, lines: &str) {
        sinks.pending.push_str(lines);
        sinks.flush();
    }

    #[test]
    fn packets_hold_whole_lines() {
        let lines: String = (0..100)
            .map(|n| format!("serf-agent.some.longer.name.{n}:1.000000|c\n"))
            .collect();
        let all: Vec<&str> = packets(&lines).collect();
        assert!(
            all.len() > 1 && all.iter().all(|packet| packet.len() <= METRIC_PACKET_BYTES_MAX && packet.ends_with('\n'))
        );
        assert_eq!(all.concat(), lines);
        let long = format!("{}\nx\n", "y".repeat(2 * METRIC_PACKET_BYTES_MAX));
        assert_eq!(
            packets(&long).map(str::len).collect::<Vec<_>>(),
            [2 * METRIC_PACKET_BYTES_MAX + 1, 2]
        );
        assert_eq!(packets("").count(), 0);
        let [full, more] =
            [0, 1].map(|more| format!("{}\nx\n", "y".repeat(METRIC_PACKET_BYTES_MAX - 3 + more)));
        assert_eq!(
            packets(&full).map(str::len).collect::<Vec<_>>(),
            [METRIC_PACKET_BYTES_MAX]
        );
        assert_eq!(
            packets(&more).map(str::len).collect::<Vec<_>>(),
            [METRIC_PACKET_BYTES_MAX - 1, 2]
        );
    }

    #[test]
    fn batches_that_wait_for_a_server_are_bounded() {
        let (sender, batches) = sync_channel(METRIC_BATCHES_MAX);
        let mut sinks = Sinks {
            pending: String::new(),
            senders: vec![sender],
        };
        for number in 0..=METRIC_BATCHES_MAX {
            flush(&mut sinks, &number.to_string());
        }
        let waiting: Vec<Arc<str>> = batches.try_iter().collect();
        assert_eq!(waiting.len(), METRIC_BATCHES_MAX);
        assert_eq!(
            (&*waiting[0], &*waiting[METRIC_BATCHES_MAX - 1]),
            ("0", "15"),
            "the newest is lost"
        );
    }

    #[test]
    fn statsd_gets_packets() {
        let server = UdpSocket::bind("127.0.0.1:0").expect("binds");
        let statsd = server.local_addr().expect("is bound").to_string();
        let mut sinks = Sinks::start(&CheckedSettings {
            statsd_addr: statsd,
            ..Default::default()
        })
        .expect("starts");
        flush(&mut sinks, "a:1|c\nb:2|g\n");
        let mut buffer = [0; 64];
        let len = server.recv(&mut buffer).expect("arrives");
        assert_eq!(&buffer[..len], b"a:1|c\nb:2|g\n");
    }

    #[test]
    fn statsite_is_connected_to_again() {
        let server = TcpListener::bind("127.0.0.1:0").expect("binds");
        let statsite = server.local_addr().expect("is bound").to_string();
        let mut sinks = Sinks::start(&CheckedSettings {
            statsite_addr: statsite,
            ..Default::default()
        })
        .expect("starts");
        flush(&mut sinks, "first\n");
        let (mut stream, _) = server.accept().expect("connects");
        let mut line = [0; 6];
        stream.read_exact(&mut line).expect("arrives");
        assert_eq!(&line, b"first\n");
        drop(stream);
        // The first write after the server has closed only triggers a reset. A later write fails
        // and causes a new connection.
        server.set_nonblocking(true).expect("does not block");
        villein_testing::wait_until(|| {
            flush(&mut sinks, "again\n");
            server.accept().is_ok()
        });
    }

    #[test]
    fn a_server_that_is_not_there_stops_nobody() {
        let settings = CheckedSettings {
            statsd_addr: "nosuch".to_owned(),
            statsite_addr: "127.0.0.1:1".to_owned(),
            ..CheckedSettings::default()
        };
        let mut sinks = Sinks::start(&settings).expect("starts");
        for _ in 0..10 * METRIC_BATCHES_MAX {
            flush(&mut sinks, "x\n");
        }
        assert_eq!(sinks.pending, "");
        assert!(Sinks::start(&CheckedSettings::default()).is_none());
    }
}
