//! Accepts connections, and reads one request from each.
//!
//! Any local program can connect, with or without the token, and must not be able to end the server
//! or keep the user's page out.
//!
//! # Invariants
//!
//! - A connection gets a thread only when its request is complete and has the token.
//! - Until then it is limited in size and time. If too many wait, the oldest one is closed.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::Shutdown;
use std::thread;
use std::time::{Duration, Instant};

use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll};

use super::http::{self, Refusal, Reply, Request, Status, Token};

/// Connections that wait for their request, and also requests that are being answered. A browser
/// opens six.
const CONNECTIONS_MAX: usize = 64;
/// Time to send a request, and to take each part of the response.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes that are read after a refusal. Closing at once would reset the connection, and the client
/// would not see the reason.
const DISCARDED_BYTES_MAX: usize = 32 << 20;
/// The request is parsed from its start after each read, so reads are large.
const READ_BYTES_MAX: u64 = 512 << 10;
/// How often deadlines are checked, and a failed accept is retried.
const TICK: Duration = Duration::from_secs(1);

/// Answers requests until the process ends.
pub(super) fn serve(
    mut listener: TcpListener,
    token: &Token,
    answer: &(impl Fn(&Request) -> Result<Reply, Refusal> + Sync),
) -> io::Result<!> {
    // There are few sockets, so each event makes the loop try them all.
    const ANY: mio::Token = mio::Token(0);
    let (mut poll, mut events) = (Poll::new()?, Events::with_capacity(CONNECTIONS_MAX));
    poll.registry()
        .register(&mut listener, ANY, Interest::READABLE)?;
    let mut waiting = VecDeque::new();
    thread::scope(|scope| {
        let mut workers: Vec<thread::ScopedJoinHandle<'_, _>> = Vec::new();
        loop {
            if let Ok((mut stream, _)) = listener.accept() {
                if poll
                    .registry()
                    .register(&mut stream, ANY, Interest::READABLE)
                    .is_ok()
                {
                    waiting.push_back(Connection::new(stream));
                }
            } else if let Err(error) = poll.poll(&mut events, Some(TICK))
                && error.kind() != ErrorKind::Interrupted
            {
                return Err(error);
            }
            workers.retain(|it| !it.is_finished());
            for mut connection in std::mem::take(&mut waiting) {
                match connection.read(token) {
                    Ok(_) if workers.len() >= CONNECTIONS_MAX => {
                        _ = connection.refuse(Refusal::new(Status::Busy, "too many runs at once"));
                    }
                    Ok(request) => {
                        _ = poll.registry().deregister(&mut connection.stream);
                        let work = move || connection.respond(answer(&request));
                        workers.extend(thread::Builder::new().spawn_scoped(scope, work));
                    }
                    Err(it) if it.kind() == ErrorKind::WouldBlock => waiting.push_back(connection),
                    Err(_) => {}
                }
            }
            waiting.drain(..waiting.len().saturating_sub(CONNECTIONS_MAX));
        }
    })
}

struct Connection {
    stream: TcpStream,
    opened: Instant,
    received: Vec<u8>,
    /// The number of bytes since its request was refused.
    discarded: Option<usize>,
}

impl Connection {
    #[expect(clippy::disallowed_methods, reason = "no run depends on it")]
    fn new(stream: TcpStream) -> Self {
        Self {
            stream,
            opened: Instant::now(),
            received: Vec::new(),
            discarded: None,
        }
    }

    /// Reads what has arrived. Any error but `WouldBlock` ends the connection.
    fn read(&mut self, token: &Token) -> io::Result<Request> {
        while self.opened.elapsed() < TIMEOUT && self.discarded < Some(DISCARDED_BYTES_MAX) {
            let known = self.received.len();
            let read = (&self.stream)
                .take(READ_BYTES_MAX)
                .read_to_end(&mut self.received);
            if let Some(discarded) = &mut self.discarded {
                *discarded += std::mem::take(&mut self.received).len();
            } else if self.received.len() > known {
                match Request::parse(&self.received, token) {
                    Ok(Some(request)) => return Ok(request),
                    Ok(None) => {}
                    Err(refusal) => self.refuse(refusal)?,
                }
            }
            if read? == 0 {
                break;
            }
        }
        Err(ErrorKind::ConnectionAborted.into())
    }

    /// Does not block, because a refusal fits into the socket's buffer.
    fn refuse(&mut self, refusal: Refusal) -> io::Result<()> {
        (self.received, self.discarded) = (Vec::new(), Some(0));
        self.stream
            .write_all(http::response(Err(refusal)).as_bytes())?;
        self.stream.shutdown(Shutdown::Write)
    }

    fn respond(self, reply: Result<Reply, Refusal>) -> io::Result<()> {
        let mut stream = std::net::TcpStream::from(self.stream);
        stream.set_nonblocking(false)?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        stream.write_all(http::response(reply).as_bytes())
    }
}
