//! RPC: the bytes that an agent receives from clients, and a client from agents.

use villein_core::internal::msgpack::{Limits, Reader, Scan, Value};
use villein_daemon::rpc_protocol::{
    Client, KeyOperation, Query, REQUEST_BYTES_MAX, Reply, Request, RunRequest, Session,
    SessionAction,
};

use crate::measure::within;
use crate::pick::Pick;

/// Returns the maximum heap memory for an input. It depends on the bytes received, not on the
/// lengths they announce. One byte of an array can become a whole value.
fn held_max(bytes: &[u8]) -> usize {
    (64 << 10) + 128 * bytes.len()
}

/// Passes any bytes to a session in pieces, as from a client.
pub(crate) fn session(bytes: &[u8]) {
    within(held_max(bytes), || connection(bytes));
}

fn connection(bytes: &[u8]) {
    let mut pick = Pick::new(bytes);
    let (token, hello, step) = (
        pick.one_of(&[&b""[..], b"secret"]),
        pick.coin(),
        1 + usize::from(pick.byte()),
    );
    let mut session = Session::new(token);
    if hello {
        let handshake = b"\x82\xa7Command\xa9handshake\xa3Seq\x00\x81\xa7Version\x01";
        drive(&mut session, handshake);
    }
    for piece in pick.rest().chunks(step) {
        if !session.wants_input() {
            break;
        }
        drive(&mut session, piece);
    }
    session.end_of_input();
    drive(&mut session, &[]);
    assert!(
        !session.wants_input(),
        "a session whose client has ended wants more"
    );
}

/// Passes bytes to a session and performs its actions. Requests are answered with success or an
/// error.
fn drive(session: &mut Session, bytes: &[u8]) {
    session.receive(bytes);
    let mut written = 0;
    // Each action consumes at least one byte. The session also holds earlier bytes, but fewer than
    // the limit for one request.
    for _ in 0..=bytes.len() + REQUEST_BYTES_MAX {
        let Some(action) = session.next_action() else {
            return;
        };
        match action {
            SessionAction::Request(_) if written % 2 == 0 => session.reply(&Reply::ok()),
            SessionAction::Request(request) => session.reply(&Reply::error(&request, "no")),
            SessionAction::MonitorStarted => _ = session.log_line(None, b"a line"),
            SessionAction::Unauthenticated => {}
            SessionAction::Close(_) => {
                while session.next_output().is_some() {}
                return;
            }
        }
        while session.next_output().is_some() {
            written += 1;
        }
    }
    panic!("a session never comes to an end");
}

/// Passes any bytes to a client that waits for several kinds of responses.
pub(crate) fn client(bytes: &[u8]) {
    within(held_max(bytes), || answers(bytes));
}

/// Returns a request for each kind of reply and record, and for each command that Serf lacks.
pub(crate) fn requests() -> Vec<Request> {
    let node = || b"n1".to_vec();
    vec![
        Request::Members,
        Request::Stats,
        Request::Stream { kind: Vec::new() },
        Request::Join {
            existing: Vec::new(),
            replay: false,
        },
        Request::Monitor {
            level: b"debug".to_vec(),
        },
        Request::Query(Query::default()),
        Request::Key {
            operation: KeyOperation::List,
            key: Vec::new(),
        },
        Request::GetCoordinate { node: node() },
        Request::Why { node: node() },
        Request::Run(RunRequest::default()),
        Request::StopRun { seq: 9 },
        Request::FindReleases {
            nodes: vec![node()],
        },
        Request::Ping {
            nodes: vec![node()],
        },
    ]
}

fn answers(bytes: &[u8]) {
    let mut pick = Pick::new(bytes);
    let step = 1 + usize::from(pick.byte());
    let mut client = Client::new();
    for request in requests() {
        client.request(&request);
    }
    for piece in pick.rest().chunks(step) {
        client.receive(piece);
        // Each value has at least one byte.
        let mut left = bytes.len() + 1;
        while let Ok(Some(_)) = client.next_incoming() {
            left = left.checked_sub(1).expect("more values than bytes");
        }
    }
}

/// Reads any value. `Reader::skip` and `Scan` must find the same end.
pub(crate) fn msgpack(bytes: &[u8]) {
    let limits = Limits {
        length: 1 << 16,
        depth: 8,
    };
    let mut reader = Reader::new(bytes, limits);
    let skipped = reader.skip().map(|()| reader.position());
    let scanned = Scan::default().end(bytes, limits);
    assert_eq!(
        skipped.is_ok(),
        scanned.is_ok(),
        "skip: {skipped:?}, scan: {scanned:?}"
    );
    if let (Ok(skipped), Ok(scanned)) = (skipped, scanned) {
        assert_eq!(skipped, scanned);
    }
    let _ = within(held_max(bytes), || {
        Value::read(&mut Reader::new(bytes, limits))
    });
}
