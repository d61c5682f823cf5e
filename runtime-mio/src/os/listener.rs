//! Accepts connections without starving the rest of the loop.
//!
//! The system reports a listener as ready only once, however many connections wait. A turn accepts a
//! limited number of them, so the listener remembers that it is still ready. After an error, such as
//! a lack of file descriptors, it pauses: trying again at once would spin.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use mio::event::Source;
use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};
use villein_core::Time;

use crate::limits::ACCEPTED_PER_TURN;
use crate::os::address::canonical;
use crate::os::sockets::keep_alive;

/// Pause after a failed accept, for example because the process has no free file descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

/// A registered listening socket. It pauses after an error.
pub struct Listener<C> {
    /// Takes the next connection from the socket.
    take: Box<dyn Fn() -> io::Result<C> + Send>,
    is_ready: bool,
    paused_until: Option<Time>,
}

/// Accepts a TCP connection, with keep-alive. Returns it with the address of its other end.
pub fn accept_tcp(socket: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let (socket, from) = socket.accept()?;
    keep_alive(&socket);
    Ok((socket, canonical(from)))
}

/// Returns `true` if accepting failed only because the peer has closed the connection already.
fn has_ended(error: &io::Error) -> bool {
    match error.kind() {
        ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset => true,
        // macOS can return such a connection without an address, which mio refuses.
        ErrorKind::InvalidInput => error.raw_os_error().is_none(),
        _ => false,
    }
}

impl<C: 'static> Listener<C> {
    /// Registers `socket` for reading. `take` accepts one of its connections.
    pub fn new<S: Source + Send + 'static>(
        mut socket: S,
        take: fn(&S) -> io::Result<C>,
        registry: &Registry,
        token: Token,
    ) -> io::Result<Self> {
        registry.register(&mut socket, token, Interest::READABLE)?;
        Ok(Self {
            take: Box::new(move || take(&socket)),
            is_ready: false,
            paused_until: None,
        })
    }

    /// Returns a listener without a socket, to which nobody can connect.
    pub fn closed() -> Self {
        Self {
            take: Box::new(|| Err(ErrorKind::WouldBlock.into())),
            is_ready: false,
            paused_until: None,
        }
    }

    /// Handles a readiness event.
    pub const fn set_ready(&mut self) {
        self.is_ready = true;
    }

    /// Returns when [`Self::accept`] must be called without a readiness event; `now` if it is
    /// ready.
    pub fn deadline(&self, now: Time) -> Option<Time> {
        match self.paused_until {
            Some(until) => Some(until),
            None if self.is_ready => Some(now),
            None => None,
        }
    }

    /// Accepts pending connections, up to the limit for one turn. Passes on an error, and pauses
    /// after it.
    pub fn accept(&mut self, now: Time, mut on_accepted: impl FnMut(io::Result<C>)) {
        if self.paused_until.is_some_and(|until| now < until) {
            return;
        }
        if self.paused_until.take().is_some() {
            self.is_ready = true;
        }
        for _ in 0..ACCEPTED_PER_TURN {
            if !self.is_ready {
                return;
            }
            match (self.take)() {
                Ok(connection) => on_accepted(Ok(connection)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_ready = false,
                Err(error) if has_ended(&error) => {}
                Err(error) => {
                    self.paused_until = Some(now + ACCEPT_PAUSE);
                    on_accepted(Err(error));
                    return;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::Poll;

    #[test]
    fn so_many_connections_are_taken_in_one_turn() {
        let _files = villein_testing::lock_many_files();
        let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("binds");
        socket.set_nonblocking(true).expect("does not block");
        let addr = socket.local_addr().expect("is bound");
        let poll = Poll::new().expect("a poll");
        let mut listener = Listener::new(
            TcpListener::from_std(socket),
            accept_tcp,
            poll.registry(),
            Token(0),
        )
        .expect("registers");
        let _peers: Vec<_> = (0..=ACCEPTED_PER_TURN)
            .map(|_| std::net::TcpStream::connect(addr).expect("connects"))
            .collect();
        villein_testing::settle();
        listener.set_ready();
        let taken = [(); 3].map(|()| {
            let mut taken = 0;
            listener.accept(Time::ZERO, |accept| taken += usize::from(accept.is_ok()));
            taken
        });
        assert_eq!(taken, [ACCEPTED_PER_TURN, 1, 0]);
    }

    #[test]
    fn a_connection_that_has_ended_does_not_pause_the_listener() {
        for kind in [
            ErrorKind::ConnectionAborted,
            ErrorKind::ConnectionReset,
            ErrorKind::InvalidInput,
        ] {
            let mut listener = Listener::<()> {
                take: Box::new(move || Err(kind.into())),
                is_ready: true,
                paused_until: None,
            };
            listener.accept(Time::ZERO, |error| panic!("{error:?} is reported"));
            assert_eq!(listener.deadline(Time::ZERO), Some(Time::ZERO));
        }
    }
}
