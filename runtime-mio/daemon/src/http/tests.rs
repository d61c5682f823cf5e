//! Requests of honest and of hostile clients.

use std::io::ErrorKind;
use std::net::TcpStream as Client;

use mio::{Events, Poll};

use super::*;
use crate::limits::HTTP_REQUEST_BYTES_MAX;

/// Header of the page `/metrics`.
const HEADER: &str = "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 5\r\nAllow: GET, HEAD, OPTIONS\r\n\
                      Connection: close\r\n\r\n";

struct Server {
    poll: Poll,
    events: Events,
    addr: SocketAddr,
    http: HttpServer,
    now: Time,
    /// Number of pages made so far.
    made: usize,
}

impl Server {
    fn open(addr: &str) -> Self {
        let poll = Poll::new().expect("a poll");
        let socket = TcpListener::from_std(sockets::tcp_listener(addr).expect("listens"));
        let addr = socket.local_addr().expect("is bound");
        let http = HttpServer::new(socket, poll.registry()).expect("registers");
        Self {
            addr,
            poll,
            events: Events::with_capacity(64),
            http,
            now: Time::ZERO,
            made: 0,
        }
    }

    fn connect(&self) -> Client {
        Client::connect(self.addr).expect("connects")
    }

    fn turn(&mut self) {
        let timeout = Some(Duration::from_millis(1));
        // Other tests in this process cause signals.
        if let Err(error) = self.poll.poll(&mut self.events, timeout) {
            assert_eq!(error.kind(), ErrorKind::Interrupted);
        }
        for event in &self.events {
            match Source::of(event.token()) {
                Some(Source::HttpListener) => self.http.listener_ready(),
                Some(Source::HttpClient(id)) => self.http.client_ready(id),
                other => panic!("{other:?}"),
            }
        }
        let made = &mut self.made;
        self.http.serve(self.now, |path| {
            let body = match path {
                "/metrics" => "up 1\n".to_owned(),
                "/long" => "x".repeat(8 << 20),
                _ => return None,
            };
            *made += 1;
            Some(if path == "/metrics" {
                Page::ok("text/plain", body)
            } else {
                Page::unavailable("text/plain", body)
            })
        });
    }

    /// Takes turns until the client has its whole response.
    fn response(&mut self, mut client: Client) -> String {
        client.set_nonblocking(true).expect("does not block");
        let mut response = Vec::new();
        for _ in 0..100_000 {
            self.turn();
            match client.read_to_end(&mut response) {
                Ok(_) => return String::from_utf8(response).expect("text"),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => panic!("{error} after {} bytes", response.len()),
            }
        }
        panic!("no end after {} bytes", response.len());
    }

    fn ask(&mut self, request: &str) -> String {
        let mut client = self.connect();
        client.write_all(request.as_bytes()).expect("writes");
        self.response(client)
    }
}

#[test]
fn a_page_is_sent_with_its_status() {
    let mut server = Server::open("127.0.0.1:0");
    let page = server.ask("GET /metrics?x=1 HTTP/1.1\r\nHost: a\r\n\r\n");
    assert_eq!(page, format!("{HEADER}up 1\n"));
    assert!(
        server
            .ask("GET /no HTTP/1.1\r\n\r\n")
            .starts_with("HTTP/1.1 404 ")
    );
    let long = server.ask("GET /long HTTP/1.1\r\n\r\n");
    assert!(
        long.starts_with("HTTP/1.1 503 ") && long.len() > 8 << 20,
        "{} bytes",
        long.len()
    );
}

#[test]
fn health_checks_get_the_status_of_the_page_with_each_method() {
    let mut server = Server::open("127.0.0.1:0");
    assert_eq!(server.ask("HEAD /metrics HTTP/1.1\r\n\r\n"), HEADER);
    assert_eq!(
        server.ask("OPTIONS /metrics HTTP/1.0\r\n\r\n"),
        format!("{HEADER}up 1\n")
    );
    let busy = server.ask("HEAD /long HTTP/1.1\r\n\r\n");
    assert!(
        busy.starts_with("HTTP/1.1 503 ") && busy.ends_with("\r\n\r\n"),
        "{busy}"
    );
    assert!(
        server
            .ask("HEAD /no HTTP/1.1\r\n\r\n")
            .ends_with("\r\n\r\n")
    );
    let refused = server.ask("POST /metrics HTTP/1.1\r\n\r\n");
    assert!(
        refused.starts_with("HTTP/1.1 405 ")
            && refused.contains("\r\nAllow: GET, HEAD, OPTIONS\r\n"),
        "{refused}"
    );
}

#[test]
fn a_client_may_close_its_side_before_the_response() {
    let mut server = Server::open("127.0.0.1:0");
    for (request, wanted) in [
        ("GET /metrics HTTP/1.0\r\n", "HTTP/1.1 200 "),
        ("GET /metrics", "HTTP/1.1 200 "),
        ("", ""),
    ] {
        let mut client = server.connect();
        client.write_all(request.as_bytes()).expect("writes");
        client.shutdown(Shutdown::Write).expect("is a socket");
        let response = server.response(client);
        assert!(
            response.starts_with(wanted) && response.is_empty() == wanted.is_empty(),
            "{request:?}: {response}"
        );
    }
}

#[test]
fn a_request_with_a_body_is_answered_and_the_body_is_dropped() {
    let mut server = Server::open("127.0.0.1:0");
    let body = "x".repeat(100_000);
    let mut ask = |request: String| {
        let mut client = server.connect();
        client.set_nonblocking(true).expect("does not block");
        let mut rest = request.as_bytes();
        while !rest.is_empty() {
            let sent = attempt(|| client.write(rest)).expect("the server takes the whole body");
            rest = &rest[sent.unwrap_or(0)..];
            server.turn();
        }
        server.response(client)
    };
    let whole = format!(
        "GET /metrics HTTP/1.1\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    assert_eq!(ask(whole), format!("{HEADER}up 1\n"));
    let chunked = format!(
        "GET /metrics HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n186a0\r\n{body}\r\n0\r\n\r\n"
    );
    assert_eq!(ask(chunked), format!("{HEADER}up 1\n"));
    let waits =
        "GET /metrics HTTP/1.1\r\nContent-Length: 9999\r\nExpect: 100-continue\r\n\r\n".to_owned();
    assert_eq!(
        ask(waits),
        format!("{HEADER}up 1\n"),
        "the final status may come at once"
    );
}

#[test]
fn a_page_is_made_once_per_second_for_all_clients() {
    let mut server = Server::open("127.0.0.1:0");
    for _ in 0..10 {
        server.ask("GET /metrics HTTP/1.1\r\n\r\n");
    }
    assert_eq!(server.made, 1);
    server.now = server.now + PAGE_KEPT;
    server.ask("GET /metrics HTTP/1.1\r\n\r\n");
    assert_eq!(server.made, 2);
}

#[test]
fn idle_clients_make_room_and_end_after_their_time() {
    let _files = villein_testing::lock_many_files();
    let mut server = Server::open("127.0.0.1:0");
    let idle: Vec<Client> = (0..=HTTP_CLIENTS_MAX).map(|_| server.connect()).collect();
    while server.http.accepted < idle.len() as u64 {
        server.turn();
    }
    assert_eq!(server.http.clients.len(), HTTP_CLIENTS_MAX);
    assert!(
        server
            .ask("GET /metrics HTTP/1.1\r\n\r\n")
            .ends_with("up 1\n")
    );
    assert_eq!(
        server.http.deadline(server.now),
        Some(server.now + HTTP_TIMEOUT)
    );
    server.now = server.now + HTTP_TIMEOUT;
    server.turn();
    assert_eq!(server.http.clients.len(), 0);
}

#[test]
fn an_endless_request_is_read_up_to_its_limit() {
    let mut server = Server::open("127.0.0.1:0");
    let mut client = server.connect();
    client.set_nonblocking(true).expect("does not block");
    let line = [b'x'; HTTP_REQUEST_BYTES_MAX];
    let (mut is_closed, mut written) = (false, 0);
    while !is_closed {
        match client.write(&line) {
            Ok(bytes) => written += bytes,
            Err(error) => is_closed = error.kind() != ErrorKind::WouldBlock,
        }
        server.turn();
        let held = server
            .http
            .clients
            .values()
            .map(|client| match &client.step {
                Step::Reading { received } => received.len(),
                Step::Writing { .. } | Step::Draining { .. } => 0,
            });
        assert!(held.sum::<usize>() <= HTTP_REQUEST_BYTES_MAX + 4_096);
    }
    assert!(written > HTTP_BODY_BYTES_MAX, "{written} bytes");
    assert_eq!(server.http.clients.len(), 0);
}
