//! The standard streams, which wait for their other end even if they are non-blocking.
//!
//! That flag is shared between processes, and a parent such as Node.js sets it on the streams that it passes
//! on. A write to a full pipe then fails, although the reader is only late. Clearing the flag would break the
//! parent, so [`Blocking`] polls and tries again.

use std::io::{self, ErrorKind, Read, StderrLock, StdinLock, StdoutLock, Write};

use crate::os::sys::{self, AsStream, Direction};

/// A stream whose reads and writes never fail with `WouldBlock`.
#[derive(Debug)]
pub struct Blocking<T>(pub T);

/// Locks standard input.
pub fn stdin() -> Blocking<StdinLock<'static>> {
    Blocking(io::stdin().lock())
}

/// Locks standard output.
pub fn stdout() -> Blocking<StdoutLock<'static>> {
    Blocking(io::stdout().lock())
}

/// Locks standard error.
pub fn stderr() -> Blocking<StderrLock<'static>> {
    Blocking(io::stderr().lock())
}

impl<T: AsStream> Blocking<T> {
    fn repeat<R>(
        &mut self,
        direction: Direction,
        mut call: impl FnMut(&mut T) -> io::Result<R>,
    ) -> io::Result<R> {
        loop {
            match call(&mut self.0) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    sys::wait_for_stream(&self.0, direction)?
                }
                result => return result,
            }
        }
    }
}

impl<T: AsStream + Read> Read for Blocking<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.repeat(Direction::Read, |it| it.read(buffer))
    }
}

impl<T: AsStream + Write> Write for Blocking<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.repeat(Direction::Write, |it| it.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.repeat(Direction::Write, T::flush)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_non_blocking_pipe_carries_more_than_it_holds() {
        let (writer, reader) = mio::unix::pipe::new().expect("a pipe");
        let sent = Vec::from_iter((0..4 << 20).map(|it: u32| it as u8));
        let mut received = Vec::new();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                Blocking(writer)
                    .write_all(&sent)
                    .expect("it waits for room")
            });
            Blocking(reader)
                .read_to_end(&mut received)
                .expect("it waits for data");
        });
        assert!(received == sent);
    }
}
