//! Maps mio tokens to event sources.
//!
//! The poll reports a ready socket only by its token, which is a number. The source is encoded in that
//! number, so the loop needs no table to look it up.

use std::io;

use mio::{Interest, Registry, Token, event};
use villein_core::StreamId;

/// A source of readiness events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A wake-up from another thread, for example the resolver, or from the embedding program.
    Waker,
    /// Gossip datagrams.
    Udp,
    /// The gossip listener.
    Listener,
    /// A gossip stream.
    Stream(StreamId),
    /// A socket or pipe of the driver's parts, which choose the numbers.
    Part(usize),
}

/// The first token of the parts. They get three quarters of all tokens, because the daemon has three
/// kinds of connections.
const FIRST_PART: usize = 3;
/// The first token of the gossip streams.
const FIRST_STREAM: usize = usize::MAX / 4 * 3;

impl Source {
    /// Returns the token for this source.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "ids count connections, and even a 32-bit token has room for 2^30 of each kind"
    )]
    pub const fn token(self) -> Token {
        Token(match self {
            Self::Waker => 0,
            Self::Udp => 1,
            Self::Listener => 2,
            Self::Stream(StreamId(id)) => FIRST_STREAM + id as usize,
            Self::Part(number) => FIRST_PART + number,
        })
    }

    /// Registers a connection as this source, for reading and writing.
    pub fn watch(self, socket: &mut dyn event::Source, poll: &Registry) -> io::Result<()> {
        let interest = Interest::READABLE | Interest::WRITABLE;
        poll.register(socket, self.token(), interest)
    }

    /// Returns the source for a token.
    pub const fn of(token: Token) -> Self {
        match token.0 {
            0 => Self::Waker,
            1 => Self::Udp,
            2 => Self::Listener,
            part @ FIRST_PART..FIRST_STREAM => Self::Part(part - FIRST_PART),
            stream => Self::Stream(StreamId((stream - FIRST_STREAM) as u64)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_leads_back_to_its_source() {
        for source in [
            Source::Waker,
            Source::Udp,
            Source::Listener,
            Source::Stream(StreamId(0)),
            Source::Stream(StreamId(7)),
            Source::Part(0),
            Source::Part(1 << 30),
        ] {
            assert_eq!(Source::of(source.token()), source);
        }
    }
}
