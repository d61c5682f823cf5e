//! Maps mio tokens to event sources.

use std::io;

use mio::{Interest, Registry, Token, event};
use villein_core::io::StreamId;

/// A source of readiness events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// A wake-up from another thread, for example the resolver, or from the embedding program.
    Waker,
    /// Unix signals.
    Signals,
    /// Gossip datagrams.
    Udp,
    /// The gossip listener.
    Listener,
    /// The RPC listener.
    RpcListener,
    /// The HTTP listener.
    HttpListener,
    /// A gossip stream.
    Stream(StreamId),
    /// An RPC connection.
    Client(u64),
    /// A pipe to or from an event handler script.
    Script(u64),
    /// An HTTP connection.
    HttpClient(u64),
}

const FIRST: usize = 8;
/// Number of kinds of sources that have an id.
const KINDS: usize = 4;

impl Source {
    /// Returns the token for this source.
    ///
    /// A token has as many bits as a pointer. Ids count up from zero, so 64 bits are never
    /// exhausted.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "an id names a live socket: fewer than 2^31 have existed"
    )]
    pub(crate) const fn token(self) -> Token {
        Token(match self {
            Self::Waker => 0,
            Self::Signals => 1,
            Self::Udp => 2,
            Self::Listener => 3,
            Self::RpcListener => 4,
            Self::HttpListener => 5,
            Self::Stream(StreamId(id)) => FIRST + KINDS * id as usize,
            Self::Client(id) => FIRST + KINDS * id as usize + 1,
            Self::Script(id) => FIRST + KINDS * id as usize + 2,
            Self::HttpClient(id) => FIRST + KINDS * id as usize + 3,
        })
    }

    /// Registers a connection as this source, for reading and writing.
    pub(crate) fn watch(self, socket: &mut dyn event::Source, poll: &Registry) -> io::Result<()> {
        let interest = Interest::READABLE | Interest::WRITABLE;
        poll.register(socket, self.token(), interest)
    }

    /// Returns the source for a token. Returns `None` for an unassigned token.
    pub(crate) const fn of(token: Token) -> Option<Self> {
        Some(match token.0 {
            0 => Self::Waker,
            1 => Self::Signals,
            2 => Self::Udp,
            3 => Self::Listener,
            4 => Self::RpcListener,
            5 => Self::HttpListener,
            6..FIRST => return None,
            number => {
                let id = ((number - FIRST) / KINDS) as u64;
                match (number - FIRST) % KINDS {
                    0 => Self::Stream(StreamId(id)),
                    1 => Self::Client(id),
                    2 => Self::Script(id),
                    _ => Self::HttpClient(id),
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_leads_back_to_its_source() {
        for source in [
            Source::Waker,
            Source::Signals,
            Source::Udp,
            Source::Listener,
            Source::RpcListener,
            Source::HttpListener,
            Source::HttpClient(3),
            Source::Stream(StreamId(0)),
            Source::Stream(StreamId(7)),
            Source::Client(0),
            Source::Client(1 << 40),
            Source::Script(0),
            Source::Script(5),
        ] {
            assert_eq!(Source::of(source.token()), Some(source));
        }
        assert_eq!(Source::of(Token(FIRST - 1)), None);
    }
}
