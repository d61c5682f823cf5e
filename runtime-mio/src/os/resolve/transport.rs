//! Exchanges messages with a name server over UDP or TCP, within a deadline.

use std::io::{self, Read, Write as _};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use socket2::{SockRef, Socket};

use crate::os::clock::Deadline;
use crate::os::errors::attempt;

/// Sends a question on a connected socket, and returns the first datagram with the same id.
pub(super) fn ask_over_udp(
    socket: &UdpSocket,
    question: &[u8],
    timeout: Duration,
) -> io::Result<Vec<u8>> {
    let deadline = Deadline::after(timeout);
    // An earlier question may have ended with a read after its deadline.
    socket.set_nonblocking(false)?;
    socket.send(question)?;
    let mut buffer = [0; 4096];
    loop {
        let len = read_until(deadline, &SockRef::from(socket), &mut buffer)?;
        let answer = &buffer[..len];
        if answer.get(..2) == question.get(..2) {
            return Ok(answer.to_vec());
        }
        if deadline.remaining().is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
    }
}

/// A connection to a name server, which cannot extend the deadline by sending slowly.
pub(super) struct Connection {
    stream: TcpStream,
    deadline: Deadline,
}

impl Connection {
    pub(super) fn open(server: SocketAddr, timeout: Duration) -> io::Result<Self> {
        let deadline = Deadline::after(timeout);
        let stream = TcpStream::connect_timeout(&server, timeout)?;
        Ok(Self { stream, deadline })
    }

    pub(super) fn ask(&mut self, question: &[u8]) -> io::Result<Vec<u8>> {
        let len = u16::try_from(question.len()).map_err(io::Error::other)?;
        // The questions fit into the socket's buffer, so writing does not wait.
        self.stream
            .write_all(&[&len.to_be_bytes(), question].concat())?;
        let mut len = [0; 2];
        self.read_exact(&mut len)?;
        let mut answer = vec![0; u16::from_be_bytes(len).into()];
        self.read_exact(&mut answer)?;
        Ok(answer)
    }
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        read_until(self.deadline, &SockRef::from(&self.stream), buffer)
    }
}

/// Reads from a connected socket, and again after a signal. What has arrived is read even after the
/// deadline, because this process may have been stopped while the server answered in time.
fn read_until(deadline: Deadline, mut socket: &Socket, buffer: &mut [u8]) -> io::Result<usize> {
    let len = attempt(|| {
        match deadline.remaining() {
            Duration::ZERO => socket.set_nonblocking(true)?,
            // A timeout that is rounded down to zero would mean none.
            left => socket.set_read_timeout(Some(left.max(Duration::from_millis(1))))?,
        }
        socket.read(buffer)
    });
    len?.ok_or_else(|| io::ErrorKind::TimedOut.into())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn an_answer_that_has_arrived_is_read_after_the_deadline() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut connection =
            Connection::open(listener.local_addr().unwrap(), Duration::from_secs(60)).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        server.write_all(b"\0\x02ok").unwrap();
        connection.stream.peek(&mut [0]).unwrap();
        connection.deadline = Deadline::after(Duration::ZERO);
        assert_eq!(connection.ask(b"first").unwrap(), b"ok");
        let error = connection.ask(b"second").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
