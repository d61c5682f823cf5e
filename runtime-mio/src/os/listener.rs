//! Accepts connections, with a limit for each turn of the poll loop.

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
const ACCEPT_REST: Duration = Duration::from_secs(1);

/// A registered listening socket. It pauses after an error.
pub struct Listener<C> {
    /// Takes the next connection from the socket.
    take: Box<dyn Fn() -> io::Result<C> + Send>,
    ready: bool,
    rests_until: Option<Time>,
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
            ready: false,
            rests_until: None,
        })
    }

    /// Returns a listener without a socket, to which nobody can connect.
    pub fn closed() -> Self {
        Self {
            take: Box::new(|| Err(ErrorKind::WouldBlock.into())),
            ready: false,
            rests_until: None,
        }
    }

    /// Handles a readiness event.
    pub const fn set_ready(&mut self) {
        self.ready = true;
    }

    /// Returns when [`Self::accept`] must be called without a readiness event; `now` if it is
    /// ready.
    pub fn deadline(&self, now: Time) -> Option<Time> {
        self.rests_until.or_else(|| self.ready.then_some(now))
    }

    /// Accepts pending connections, up to the limit for one turn. Passes on an error, and pauses
    /// after it.
    pub fn accept(&mut self, now: Time, mut each: impl FnMut(io::Result<C>)) {
        if self.rests_until.is_some_and(|until| now < until) {
            return;
        }
        if self.rests_until.take().is_some() {
            self.ready = true;
        }
        for _ in 0..ACCEPTED_PER_TURN {
            if !self.ready {
                return;
            }
            match (self.take)() {
                Ok(connection) => each(Ok(connection)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.ready = false,
                Err(error) if has_ended(&error) => {}
                Err(error) => {
                    self.rests_until = Some(now + ACCEPT_REST);
                    each(Err(error));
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
                ready: true,
                rests_until: None,
            };
            listener.accept(Time::ZERO, |error| panic!("{error:?} is reported"));
            assert_eq!(listener.deadline(Time::ZERO), Some(Time::ZERO));
        }
    }
}
