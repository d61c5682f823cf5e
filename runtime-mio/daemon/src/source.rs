//! Numbers the daemon's sockets and pipes, so that the driver's loop can tell which one is ready.
//!
//! The loop reports a source of a part as a single number. The three fixed sources have 0 to 2. The
//! three kinds that have an id are interleaved from 3 on, so that none needs a fixed range:
//! `Client(0)` is 3, `Script(0)` is 4, `HttpClient(0)` is 5, `Client(1)` is 6. Ids are counters,
//! and are not reused.
//!
//! `tokens::Source` is the loop's own list of sources, in which all of these are `Part(number)`.

use std::io;

use mio::{Registry, Token, event};
use villein::internal::os::tokens;

/// A source of readiness events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// Unix signals.
    Signals,
    /// The RPC listener.
    RpcListener,
    /// The HTTP listener.
    HttpListener,
    /// An RPC connection.
    Client(u64),
    /// A pipe to or from an event handler script.
    Script(u64),
    /// An HTTP connection.
    HttpClient(u64),
}

/// The first number of the sources with an id. Their kinds are interleaved from here on.
const FIRST_WITH_ID: usize = 3;
/// Number of kinds of sources that have an id.
const KINDS: usize = 3;

impl Source {
    /// Returns the token under which this source is registered.
    pub(crate) const fn token(self) -> Token {
        tokens::Source::Part(self.number()).token()
    }

    /// Registers a connection as this source, for reading and writing.
    pub(crate) fn watch(self, socket: &mut dyn event::Source, poll: &Registry) -> io::Result<()> {
        tokens::Source::Part(self.number()).watch(socket, poll)
    }

    #[expect(
        clippy::cast_possible_truncation,
        reason = "ids count connections, and even a 32-bit token has room for 2^30 of each kind"
    )]
    const fn number(self) -> usize {
        match self {
            Self::Signals => 0,
            Self::RpcListener => 1,
            Self::HttpListener => 2,
            Self::Client(id) => FIRST_WITH_ID + KINDS * id as usize,
            Self::Script(id) => FIRST_WITH_ID + KINDS * id as usize + 1,
            Self::HttpClient(id) => FIRST_WITH_ID + KINDS * id as usize + 2,
        }
    }

    /// Returns the source with the number that the loop reports.
    pub(crate) const fn of_number(number: usize) -> Self {
        match number {
            0 => Self::Signals,
            1 => Self::RpcListener,
            2 => Self::HttpListener,
            _ => {
                let index = number - FIRST_WITH_ID;
                let id = (index / KINDS) as u64;
                match index % KINDS {
                    0 => Self::Client(id),
                    1 => Self::Script(id),
                    _ => Self::HttpClient(id),
                }
            }
        }
    }

    /// Returns the source for a token, or `None` if it is one of the driver's own.
    #[cfg(test)]
    pub(crate) const fn of(token: Token) -> Option<Self> {
        match tokens::Source::of(token) {
            tokens::Source::Part(number) => Some(Self::of_number(number)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_leads_back_to_its_source() {
        for source in [
            Source::Signals,
            Source::RpcListener,
            Source::HttpListener,
            Source::HttpClient(3),
            Source::Client(0),
            Source::Client(1 << 40),
            Source::Script(0),
            Source::Script(5),
        ] {
            assert_eq!(Source::of(source.token()), Some(source));
        }
    }
}
