//! Decides who may use the server, and reads and writes its messages.
//!
//! The server can write a file, and both other users of this host and foreign web pages in the user's
//! browser can reach its port. So every path begins with a random token. `Host` must be a name of the
//! loopback address, which defeats DNS rebinding, and `Origin` must match it.

use std::fmt;

use serde::de::DeserializeOwned;
use serde_json::json;
use subtle::ConstantTimeEq as _;

/// A request to save has the scenario twice.
const BODY_BYTES_MAX: usize = 1 << 20;
/// Cookies ignore ports, so a browser sends those of all local programs: up to 180 of 4 KiB.
const HEAD_BYTES_MAX: usize = 1 << 20;
const HEADERS_MAX: usize = 256;

/// The status codes of refusals.
#[derive(Clone, Copy)]
pub(super) enum Status {
    BadRequest = 400,
    Forbidden = 403,
    NotFound = 404,
    Cancelled = 409,
    LengthRequired = 411,
    TooLarge = 413,
    Invalid = 422,
    HeadTooLarge = 431,
    FileError = 500,
    Busy = 503,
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
    fn admit(&self, head: &httparse::Request<'_, '_>) -> Result<String, Refusal> {
        let forbid = |message| Err(Refusal::new(Status::Forbidden, message));
        // Any port is accepted, because SSH may forward another one.
        let is_local = |host: &str| {
            let (name, port) = host.split_once(':').unwrap_or((host, "80"));
            ["127.0.0.1", "localhost"].contains(&name) && port.parse::<u16>().is_ok()
        };
        let host = match values(head, "Host")[..] {
            [host] if is_local(host) => host,
            _ => return forbid("the Host must be 127.0.0.1 or localhost"),
        };
        if values(head, "Origin")
            .iter()
            .any(|it| it.strip_prefix("http://") != Some(host))
        {
            return forbid("the Origin is another site");
        }
        let url = head.path.unwrap_or_default().trim_start_matches('/');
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

/// Returns the values of a header. One that is not UTF-8 is empty.
fn values<'a>(head: &httparse::Request<'_, 'a>, name: &str) -> Vec<&'a str> {
    let headers = head
        .headers
        .iter()
        .filter(|it| it.name.eq_ignore_ascii_case(name));
    Vec::from_iter(headers.map(|it| str::from_utf8(it.value).unwrap_or_default()))
}

/// A request that may be served.
pub(super) struct Request {
    pub(super) method: String,
    /// The path after the token.
    pub(super) path: String,
    body: Vec<u8>,
}

impl Request {
    /// Returns `None` if more bytes are needed.
    pub(super) fn parse(bytes: &[u8], token: &Token) -> Result<Option<Self>, Refusal> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Request::new(&mut headers);
        let rest = match head.parse(bytes.get(..HEAD_BYTES_MAX).unwrap_or(bytes)) {
            Ok(httparse::Status::Complete(length)) => &bytes[length..],
            Ok(httparse::Status::Partial) if bytes.len() < HEAD_BYTES_MAX => return Ok(None),
            Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
                return Err(Refusal::new(
                    Status::HeadTooLarge,
                    "the headers are too long",
                ));
            }
            Err(error) => return Err(bad_request(error)),
        };
        let path = token.admit(&head)?;
        let is_chunked = !values(&head, "Transfer-Encoding").is_empty();
        let length = match (&values(&head, "Content-Length")[..], is_chunked) {
            ([], false) => 0,
            ([length], false) => length.parse().map_err(bad_request)?,
            _ => {
                return Err(Refusal::new(
                    Status::LengthRequired,
                    "expected one Content-Length",
                ));
            }
        };
        if length > BODY_BYTES_MAX {
            let message = "the scenario's text is too long for sim serve: use sim run";
            return Err(Refusal::new(Status::TooLarge, message));
        }
        Ok(rest.get(..length).map(|body| Self {
            method: head.method.unwrap_or_default().to_owned(),
            path,
            body: body.to_vec(),
        }))
    }

    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, Refusal> {
        serde_json::from_slice(&self.body).map_err(bad_request)
    }
}

fn bad_request(error: impl fmt::Display) -> Refusal {
    Refusal::new(Status::BadRequest, error.to_string())
}

pub(super) fn response(reply: Result<Reply, Refusal>) -> String {
    let (status, reason, Reply { media_type, body }) = match reply {
        Ok(reply) => (200, "OK", reply),
        Err(refusal) => {
            let body = json!({ "error": refusal.message, "line": refusal.line }).to_string();
            (
                refusal.status as u16,
                "Error",
                Reply::new("application/json", body),
            )
        }
    };
    format!(
        "HTTP/1.1 {status} {reason}\r\n\
         Content-Type: {media_type}; charset=utf-8\r\n\
         Content-Length: {}\r\n\
         X-Content-Type-Options: nosniff\r\n\
         Content-Security-Policy: frame-ancestors 'none'\r\n\
         Cache-Control: no-store\r\n\
         Connection: close\r\n\r\n{body}",
        body.len()
    )
}
