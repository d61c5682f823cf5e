//! Finds the end of an HTTP request's header, and parses its first line. The other lines make no
//! difference to the response.

use crate::limits::HTTP_REQUEST_BYTES_MAX;

/// A request for a page.
#[derive(Debug, PartialEq, Eq)]
pub struct Request<'a> {
    pub(super) method: &'a str,
    /// The path without host and query.
    pub(super) path: &'a str,
}

/// Returns `true` if the received bytes contain the whole header, or have reached the size limit.
/// The first `seen` bytes were checked before.
///
/// A first line without a version has no further lines. That is HTTP/0.9, as some load balancers
/// send it, or another protocol. Input that does not start with a letter, such as a TLS handshake,
/// counts as complete at once.
pub fn is_complete(received: &[u8], seen: usize) -> bool {
    if received.len() >= HTTP_REQUEST_BYTES_MAX {
        return true;
    }
    let text = received.trim_ascii_start();
    if text.first().is_some_and(|byte| !byte.is_ascii_alphabetic()) {
        return true;
    }
    if let Some(end) = text.iter().position(|byte| *byte == b'\n')
        && !contains(&text[..end], b" HTTP/")
    {
        return true;
    }
    // The empty line may have begun in the last two bytes that were checked.
    let new = &received[seen.saturating_sub(2)..];
    contains(new, b"\n\n") || contains(new, b"\n\r\n")
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

impl<'a> Request<'a> {
    /// Parses the first line. Returns `None` if it is no request of HTTP/1 or HTTP/0.9.
    pub fn parse(received: &'a [u8]) -> Option<Self> {
        let line = received
            .trim_ascii_start()
            .split(|byte| *byte == b'\n')
            .next()?;
        let mut words = str::from_utf8(line).ok()?.split_ascii_whitespace();
        let method = words.next()?;
        let target = words.next()?;
        if let Some(version) = words.next()
            && !version.starts_with("HTTP/1.")
        {
            return None;
        }
        Some(Self {
            method,
            path: path(target),
        })
    }
}

/// Returns the path of a target: `/path?query`, `http://host/path?query`, or `*` for the server
/// itself.
fn path(target: &str) -> &str {
    let target = match target.split_once("://") {
        Some((scheme, rest)) if scheme.bytes().all(|byte| byte.is_ascii_alphabetic()) => {
            rest.find(['/', '?']).map_or("", |start| &rest[start..])
        }
        _ => target,
    };
    match target.split('?').next() {
        None | Some("" | "*") => "/",
        Some(path) => path,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_of_a_target_names_its_path() {
        for (target, wanted) in [
            ("/readyz", "/readyz"),
            ("/readyz?verbose=1&next=http://b/c", "/readyz"),
            ("http://10.0.0.1:7374/readyz?x", "/readyz"),
            ("HTTP://host/readyz", "/readyz"),
            ("http://host", "/"),
            ("http://host?x=/readyz", "/"),
            ("/?x", "/"),
            ("*", "/"),
            ("/a://b", "/a://b"),
        ] {
            assert_eq!(path(target), wanted, "{target}");
        }
    }

    #[test]
    fn a_header_ends_at_the_same_byte_wherever_the_packets_are_cut() {
        for request in [
            "GET / HTTP/1.0\r\nHost: a\r\n\r\n",
            "GET / HTTP/1.1\nHost: a\n\n",
            "\r\nHEAD / HTTP/1.1\r\n\r\n",
            "GET /\r\n",
        ] {
            let request = request.as_bytes();
            for cut in 0..request.len() {
                assert!(!is_complete(&request[..cut], 0), "{cut}");
                assert!(is_complete(request, cut), "{cut}");
            }
            assert!(is_complete(&[request, b"a body"].concat(), 0));
            assert_eq!(
                Request::parse(request).map(|request| request.path),
                Some("/")
            );
        }
    }

    #[test]
    fn other_protocols_are_no_requests() {
        assert!(is_complete(b"\x16\x03\x01", 0), "a TLS handshake");
        assert!(is_complete(b"EHLO a\r\n", 0), "SMTP");
        for other in [
            "\x16\x03\x01\n\n",
            "GET\n",
            "GET / FTP/1.1\r\n\r\n",
            "PRI * HTTP/2.0\r\n\r\n",
            "\n\n",
        ] {
            assert_eq!(Request::parse(other.as_bytes()), None, "{other:?}");
        }
    }
}
