//! Decides who may use the server, and reads and writes its messages.
//!
//! The server can write a file, and both other users of this host and foreign web pages in the user's
//! browser can reach its port. So every path begins with a random token. `Host` must be a name of the
//! loopback address, which defeats DNS rebinding, and `Origin` must match it.

use std::fmt;
use std::io::Read as _;

use serde::de::DeserializeOwned;
use serde_json::json;
use subtle::ConstantTimeEq as _;
use tiny_http::{Header, Request, Response};

/// A request to save has the scenario twice.
const BODY_BYTES_MAX: usize = 1 << 20;

/// The status codes of refusals.
#[derive(Clone, Copy)]
pub(super) enum Status {
    BadRequest = 400,
    Forbidden = 403,
    NotFound = 404,
    Cancelled = 409,
    TooLarge = 413,
    Invalid = 422,
    FileError = 500,
}

pub(super) struct Refusal {
    pub(super) status: Status,
    pub(super) message: String,
    /// The line of the scenario that is at fault.
    pub(super) line: Option<usize>,
}

impl Refusal {
    pub(super) fn new(status: Status, message: impl Into<String>) -> Self {
        Self {
            status,
            message: message.into(),
            line: None,
        }
    }
}

pub(super) struct Reply {
    media_type: &'static str,
    body: String,
}

impl Reply {
    pub(super) fn new(media_type: &'static str, body: impl Into<String>) -> Self {
        let body = body.into();
        Self { media_type, body }
    }
}

/// The secret in the printed address.
pub(super) struct Token(String);

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Token {
    pub(super) fn new() -> Result<Self, String> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).map_err(|error| format!("cannot draw a token: {error}"))?;
        Ok(Self(format!("{:032x}", u128::from_le_bytes(bytes))))
    }

    /// Returns the path after the token, if the request may be served.
    pub(super) fn admit(&self, request: &Request) -> Result<String, Refusal> {
        let forbid = |message| Err(Refusal::new(Status::Forbidden, message));
        let values = |name: &'static str| {
            let headers = request.headers().iter().filter(|it| it.field.equiv(name));
            Vec::from_iter(headers.map(|it| it.value.as_str()))
        };
        // Any port is accepted, because SSH may forward another one.
        let is_local = |host: &str| {
            let (name, port) = host.split_once(':').unwrap_or((host, "80"));
            ["127.0.0.1", "localhost"].contains(&name) && port.parse::<u16>().is_ok()
        };
        let host = match values("Host")[..] {
            [host] if is_local(host) => host,
            _ => return forbid("the Host must be 127.0.0.1 or localhost"),
        };
        if values("Origin")
            .iter()
            .any(|it| it.strip_prefix("http://") != Some(host))
        {
            return forbid("the Origin is another site");
        }
        let url = request.url().trim_start_matches('/');
        match url.split_once('/') {
            Some((token, path)) if token.as_bytes().ct_eq(self.0.as_bytes()).into() => {
                Ok(path.to_owned())
            }
            _ => forbid(
                "the token is missing or wrong: open the whole address that sim serve has printed",
            ),
        }
    }
}

pub(super) fn read_json<T: DeserializeOwned>(request: &mut Request) -> Result<T, Refusal> {
    let bad = |error: &dyn fmt::Display| Refusal::new(Status::BadRequest, error.to_string());
    let mut body = Vec::new();
    let mut reader = request.as_reader().take(BODY_BYTES_MAX as u64 + 1);
    reader.read_to_end(&mut body).map_err(|error| bad(&error))?;
    if body.len() > BODY_BYTES_MAX {
        let message = "the scenario's text is too long for sim serve: use sim run";
        return Err(Refusal::new(Status::TooLarge, message));
    }
    serde_json::from_slice(&body).map_err(|error| bad(&error))
}

pub(super) fn respond(request: Request, reply: Result<Reply, Refusal>) {
    let (status, reply) = match reply {
        Ok(reply) => (200, reply),
        Err(refusal) => {
            let body = json!({ "error": refusal.message, "line": refusal.line }).to_string();
            (refusal.status as u16, Reply::new("application/json", body))
        }
    };
    let mut response = Response::from_data(reply.body).with_status_code(status);
    for (name, value) in [
        (
            "Content-Type",
            &*format!("{}; charset=utf-8", reply.media_type),
        ),
        ("X-Content-Type-Options", "nosniff"),
        ("Content-Security-Policy", "frame-ancestors 'none'"),
        ("Cache-Control", "no-store"),
    ] {
        response.add_header(Header::from_bytes(name, value).expect("a valid header"));
    }
    // The page may have been closed.
    let _ = request.respond(response);
}
