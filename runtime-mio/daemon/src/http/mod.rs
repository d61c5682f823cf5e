//! The HTTP server for monitoring systems and load balancers. Its pages are in `pages.rs`, and
//! `request.rs` parses a request.
//!
//! It runs in the poll loop, because the small server libraries need threads. Anybody who reaches
//! the port can be a client, so everything that a client decides has a limit: the number of
//! connections, their duration, the size of a request, and how often a page is computed.
//!
//! A connection serves one request, and goes through each [`Step`] once.

pub(crate) mod pages;
pub mod request;

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::mem;
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use mio::Registry;
use mio::net::{TcpListener, TcpStream};
use villein::internal::os::errors::{attempt, os_error};
use villein::internal::os::listener::{Listener, accept_tcp};
use villein::internal::os::sockets;
use villein_core::Time;

use crate::deadline::earliest;
use crate::http::request::Request;
use crate::limits::{HTTP_BODY_BYTES_MAX, HTTP_CLIENTS_MAX, HTTP_TIMEOUT};
use crate::source::Source;

/// Methods that get a page. Load balancers check with each of them.
const METHODS: [&str; 3] = ["GET", "HEAD", "OPTIONS"];
/// Time for which a page is cached, so that many requests cost no more than one.
const PAGE_KEPT: Duration = Duration::from_secs(1);

/// The listener and its clients.
pub(crate) struct HttpServer {
    registry: Registry,
    listener: Listener<(TcpStream, SocketAddr)>,
    clients: BTreeMap<u64, Client>,
    accepted: u64,
    cache: Cache,
}

/// The last response for each path that exists.
#[derive(Default)]
struct Cache(BTreeMap<String, Cached>);

struct Cached {
    response: Response,
    made_at: Time,
}

/// The content of a response.
pub(crate) struct Page {
    status: &'static str,
    content_type: &'static str,
    body: String,
}

impl Page {
    pub(crate) const fn ok(content_type: &'static str, body: String) -> Self {
        Self {
            status: "200 OK",
            content_type,
            body,
        }
    }

    /// Creates a page that tells a load balancer or a supervisor that something is wrong.
    pub(crate) const fn unavailable(content_type: &'static str, body: String) -> Self {
        Self {
            status: "503 Service Unavailable",
            content_type,
            body,
        }
    }
}

struct Client {
    socket: TcpStream,
    /// Time at which the connection is closed, whatever its state is.
    until: Time,
    is_ready: bool,
    step: Step,
}

/// The progress of a connection.
enum Step {
    /// The header of the request is incomplete.
    Reading {
        received: Vec<u8>,
    },
    Writing {
        response: Response,
        written: usize,
    },
    /// The response is complete. The rest of the request is dropped until the client closes the
    /// connection. If it were closed with unread data, the system would send a reset, which can
    /// destroy the response.
    Draining {
        dropped: usize,
    },
}

#[derive(Clone)]
struct Response {
    bytes: Arc<[u8]>,
    /// Length of the header, which is all that a HEAD request gets.
    header: usize,
}

impl HttpServer {
    /// Listens on `addr`, which is `host:port`.
    ///
    /// # Errors
    /// Returns the system's error, worded as in Go.
    pub(crate) fn open(addr: &str, registry: &Registry) -> io::Result<Self> {
        let socket = TcpListener::from_std(sockets::tcp_listener(addr)?);
        Self::new(socket, registry).map_err(|error| io::Error::new(error.kind(), os_error(&error)))
    }

    fn new(socket: TcpListener, registry: &Registry) -> io::Result<Self> {
        let listener = Listener::new(socket, accept_tcp, registry, Source::HttpListener.token())?;
        Ok(Self {
            registry: registry.try_clone()?,
            listener,
            clients: BTreeMap::new(),
            accepted: 0,
            cache: Cache::default(),
        })
    }

    /// Records that clients are waiting to be accepted.
    pub(crate) const fn listener_ready(&mut self) {
        self.listener.set_ready();
    }

    /// Records that a client's socket is readable or writable.
    pub(crate) fn client_ready(&mut self, id: u64) {
        if let Some(client) = self.clients.get_mut(&id) {
            client.is_ready = true;
        }
    }

    /// Returns the time at which the server needs attention even without socket events.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        let timeout = self.clients.values().map(|client| client.until).min();
        earliest([timeout, self.listener.deadline(now)])
    }

    /// Accepts clients, reads their requests and writes the responses. `page` returns the page of a
    /// path, or `None` if there is none.
    pub(crate) fn serve(&mut self, now: Time, mut page: impl FnMut(&str) -> Option<Page>) {
        self.accept(now);
        let mut respond = |path: &str| self.cache.response(now, path, &mut page);
        self.clients.retain(|_, client| {
            if mem::take(&mut client.is_ready) {
                let is_open = client.advance(&mut respond).unwrap_or(false);
                if !is_open {
                    return false;
                }
            }
            now < client.until
        });
    }

    fn accept(&mut self, now: Time) {
        self.listener.accept(now, |arrival| {
            // Failures need no log line: the client sees them, and the listener tries again.
            let Ok((mut socket, _)) = arrival else { return };
            let source = Source::HttpClient(self.accepted);
            if source.watch(&mut socket, &self.registry).is_err() {
                return;
            }
            if self.clients.len() >= HTTP_CLIENTS_MAX {
                // Closing the oldest keeps idle connections from locking out a health check.
                self.clients.pop_first();
            }
            let client = Client {
                socket,
                until: now + HTTP_TIMEOUT,
                is_ready: true,
                step: Step::Reading {
                    received: Vec::new(),
                },
            };
            self.clients.insert(self.accepted, client);
            self.accepted += 1;
        });
    }
}

impl Cache {
    /// Returns the response for a path. Calls `page` only if there is no recent one.
    fn response(
        &mut self,
        now: Time,
        path: &str,
        page: impl FnOnce(&str) -> Option<Page>,
    ) -> Response {
        if let Some(cached) = self.0.get(path)
            && now.since(cached.made_at) < PAGE_KEPT
        {
            return cached.response.clone();
        }
        let Some(page) = page(path) else {
            return Response::error("404 Not Found", "no such page\n");
        };
        let response = Response::new(page.status, page.content_type, &page.body);
        let cached = Cached {
            response: response.clone(),
            made_at: now,
        };
        self.0.insert(path.to_owned(), cached);
        response
    }
}

impl Client {
    /// Reads and writes what is possible now. Returns `false` when the connection has ended.
    /// `respond` returns the response for a path.
    fn advance(&mut self, mut respond: impl FnMut(&str) -> Response) -> io::Result<bool> {
        let mut buffer = [0; 4_096];
        loop {
            let moved = attempt(|| match &self.step {
                Step::Writing { response, written } => {
                    self.socket.write(&response.bytes[*written..])
                }
                Step::Reading { .. } | Step::Draining { .. } => self.socket.read(&mut buffer),
            })?;
            let Some(bytes) = moved else { return Ok(true) };
            match &mut self.step {
                Step::Reading { received } if bytes == 0 && received.is_empty() => {
                    return Ok(false);
                }
                Step::Reading { received } => {
                    let seen = received.len();
                    received.extend(&buffer[..bytes]);
                    // Some clients close their side after the first line.
                    if bytes == 0 || request::is_complete(received, seen) {
                        let response = answer(received, &mut respond);
                        self.step = Step::Writing {
                            response,
                            written: 0,
                        };
                    }
                }
                Step::Writing { response, written } => {
                    *written += bytes;
                    if *written == response.bytes.len() {
                        self.socket.shutdown(Shutdown::Write)?;
                        self.step = Step::Draining { dropped: 0 };
                    }
                }
                Step::Draining { dropped } => {
                    *dropped += bytes;
                    if bytes == 0 || *dropped > HTTP_BODY_BYTES_MAX {
                        return Ok(false);
                    }
                }
            }
        }
    }
}

/// Returns the response to a request.
fn answer(received: &[u8], respond: impl FnOnce(&str) -> Response) -> Response {
    let Some(Request { method, path }) = Request::parse(received) else {
        return Response::error("400 Bad Request", "not an HTTP/1.1 request\n");
    };
    if !METHODS.contains(&method) {
        return Response::error(
            "405 Method Not Allowed",
            "this server has pages to read only\n",
        );
    }
    let mut response = respond(path);
    if method == "HEAD" {
        response.bytes = response.bytes[..response.header].into();
    }
    response
}

impl Response {
    fn error(status: &str, body: &str) -> Self {
        Self::new(status, "text/plain", body)
    }

    fn new(status: &str, content_type: &str, body: &str) -> Self {
        let length = body.len();
        let methods = METHODS.join(", ");
        let mut text = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {length}\r\nAllow: {methods}\r\n\
             Connection: close\r\n\r\n"
        );
        let header = text.len();
        text.push_str(body);
        Self {
            bytes: text.into_bytes().into(),
            header,
        }
    }
}

#[cfg(test)]
mod tests;
