//! The pipes between the poll loop and a script.
//!
//! A script may never read its input, and may write without end. So no pipe blocks, each turn reads
//! only a limited amount, and only the [`Tail`] of the output is kept. Each pipe has an id, under
//! which the loop reports it as ready (`Source::Script`). That happens only once for each change, so
//! a pipe remembers its readiness until a read or a write would block.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Write};

use mio::{Interest, Registry};
use villein::internal::os::errors::attempt;

use crate::limits::SCRIPT_OUTPUT_BYTES_MAX;
use crate::source::Source;
use crate::sys;
use crate::sys::process::{self, Reader, Writer};

/// The pipe to a script's stdin.
pub(super) struct InputPipe {
    id: u64,
    pipe: Writer,
    bytes: Box<[u8]>,
    written: usize,
    writable: bool,
}

impl InputPipe {
    pub(super) fn new(
        id: u64,
        mut pipe: Writer,
        bytes: Box<[u8]>,
        registry: &Registry,
    ) -> io::Result<Self> {
        registry.register(&mut pipe, Source::Script(id).token(), Interest::WRITABLE)?;
        Ok(Self {
            id,
            pipe,
            bytes,
            written: 0,
            writable: true,
        })
    }

    /// Writes as much as the pipe accepts. Returns `true` if there is more to write. A script that
    /// closes its stdin is no error.
    pub(super) fn write(&mut self) -> bool {
        while self.writable {
            let rest = self.bytes.get(self.written..).unwrap_or_default();
            if rest.is_empty() {
                return false;
            }
            match attempt(|| self.pipe.write(rest)) {
                Ok(Some(len)) => self.written += len,
                Ok(None) => self.writable = false,
                Err(_) => return false,
            }
        }
        true
    }

    /// Handles a readiness event for a pipe.
    pub(super) const fn on_ready(&mut self, pipe: u64) {
        self.writable |= self.id == pipe;
    }

    /// Passes the rest of the input to something that outlives the agent.
    pub(super) fn hand_over(mut self) -> io::Result<()> {
        self.pipe = process::feed_after_exit(self.pipe)?;
        self.writable = true;
        if self.write() {
            return Err(io::Error::other("it is too long for a pipe"));
        }
        Ok(())
    }

    /// Returns a file with the whole input, if the system can keep one in memory.
    pub(super) fn to_file(&self) -> Option<File> {
        sys::memory_file(&self.bytes).ok()
    }
}

/// An output pipe, and what has been read from it.
pub(super) struct Capture {
    pub(super) pipe: OutputPipe,
    pub(super) tail: Tail,
}

impl Capture {
    pub(super) const fn new(pipe: OutputPipe, limit: usize) -> Self {
        Self {
            pipe,
            tail: Tail::new(limit),
        }
    }

    /// Reads what has arrived, with at most `reads` reads.
    pub(super) fn read(&mut self, reads: usize, buffer: &mut [u8]) {
        self.pipe.read(reads, buffer, |bytes| self.tail.push(bytes));
    }
}

/// The pipe from a script's stdout and stderr.
pub(crate) struct OutputPipe {
    id: u64,
    pipe: Reader,
    readable: bool,
    /// `true` if all writers have closed the pipe.
    ended: bool,
}

impl OutputPipe {
    pub(crate) fn new(id: u64, mut pipe: Reader, registry: &Registry) -> io::Result<Self> {
        registry.register(&mut pipe, Source::Script(id).token(), Interest::READABLE)?;
        Ok(Self {
            id,
            pipe,
            readable: false,
            ended: false,
        })
    }

    /// Handles a readiness event for a pipe.
    pub(crate) const fn on_ready(&mut self, pipe: u64) {
        self.readable |= self.id == pipe && !self.ended;
    }

    /// Makes the next read try the pipe, without a readiness event.
    pub(super) const fn assume_ready(&mut self) {
        self.readable |= !self.ended;
    }

    /// Returns `true` if there may be unread output for which no further readiness event will come.
    pub(crate) const fn is_ready(&self) -> bool {
        self.readable
    }

    /// Returns `true` if all writers have closed the pipe.
    pub(crate) const fn has_ended(&self) -> bool {
        self.ended
    }

    /// Keeps the pipe open for its writers after the agent's exit.
    pub(crate) fn hand_over(self) -> io::Result<()> {
        if self.ended {
            return Ok(());
        }
        process::drain_after_exit(self.pipe)
    }

    /// Keeps the pipe open for its writers, without a descriptor of the agent.
    pub(super) fn release(mut self, registry: &Registry) -> io::Result<()> {
        registry.deregister(&mut self.pipe)?;
        process::drain_in_background(self.pipe)
    }

    /// Reads what has arrived, with at most `reads` reads.
    pub(crate) fn read(&mut self, reads: usize, buffer: &mut [u8], mut take: impl FnMut(&[u8])) {
        for _ in 0..reads {
            if !self.readable || self.ended {
                return;
            }
            match attempt(|| self.pipe.read(buffer)) {
                Ok(Some(0)) | Err(_) => {
                    self.readable = false;
                    self.ended = true;
                }
                Ok(Some(len)) => take(buffer.get(..len).unwrap_or_default()),
                Ok(None) => self.readable = false,
            }
        }
    }
}

/// The last bytes of the output and the total length.
#[derive(Clone, Debug)]
pub(crate) struct Tail {
    pub(crate) bytes: VecDeque<u8>,
    pub(crate) total: u64,
    /// The number of bytes that are kept.
    pub(crate) limit: usize,
}

impl Tail {
    pub(crate) const fn new(limit: usize) -> Self {
        Self {
            bytes: VecDeque::new(),
            total: 0,
            limit,
        }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.total += bytes.len() as u64;
        let limit = self.limit;
        let excess = |len: usize| len.saturating_sub(limit);
        self.bytes.extend(bytes.iter().skip(excess(bytes.len())));
        self.bytes.drain(..excess(self.bytes.len()));
    }

    /// Returns `true` if the start of the output was dropped.
    pub(crate) const fn is_truncated(&self) -> bool {
        self.total > self.limit as u64
    }

    /// Returns the part that Serf keeps: the last [`SCRIPT_OUTPUT_BYTES_MAX`] bytes.
    pub(crate) fn shortened(&self) -> Self {
        let start = self.bytes.len().saturating_sub(SCRIPT_OUTPUT_BYTES_MAX);
        Self {
            bytes: self.bytes.range(start..).copied().collect(),
            total: self.total,
            limit: SCRIPT_OUTPUT_BYTES_MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::SCRIPT_READS_PER_TURN;

    #[test]
    fn the_last_bytes_are_kept() {
        let mut tail = Tail::new(SCRIPT_OUTPUT_BYTES_MAX);
        tail.push(b"abc");
        assert_eq!((tail.total, tail.bytes.len()), (3, 3));
        tail.push(&[b'x'; SCRIPT_OUTPUT_BYTES_MAX - 3]);
        assert!(
            tail.bytes.len() == SCRIPT_OUTPUT_BYTES_MAX && tail.bytes.front() == Some(&b'a'),
            "the limit is reached"
        );
        tail.push(&[b'x'; SCRIPT_OUTPUT_BYTES_MAX]);
        tail.push(b"end");
        assert_eq!(tail.total, 2 * SCRIPT_OUTPUT_BYTES_MAX as u64 + 3);
        let bytes: Vec<u8> = tail.bytes.into();
        assert!(
            bytes.len() == SCRIPT_OUTPUT_BYTES_MAX
                && bytes.starts_with(b"x")
                && bytes.ends_with(b"xend")
        );
    }

    #[cfg_attr(windows, ignore = "a named pipe reads only after a poll")]
    #[test]
    fn of_a_script_that_talks_so_much_is_read_in_one_turn() {
        let poll = mio::Poll::new().expect("a poll");
        let (reader, mut writer) = process::pipe_from_child().expect("a pipe");
        let mut output = OutputPipe::new(0, reader, poll.registry()).expect("registers");
        writer
            .write_all(&[b'x'; SCRIPT_READS_PER_TURN + 1])
            .expect("there is room");
        output.on_ready(0);
        let mut read = 0;
        for total in [SCRIPT_READS_PER_TURN, SCRIPT_READS_PER_TURN + 1] {
            // The buffer has one byte, so each read returns one byte.
            output.read(SCRIPT_READS_PER_TURN, &mut [0], |bytes| read += bytes.len());
            assert_eq!(
                (read, output.is_ready()),
                (total, total == SCRIPT_READS_PER_TURN)
            );
        }
    }
}
