//! Standard output for the report of a run.
//!
//! A cancelled CI job may stop reading before it sends SIGTERM, and a blocked write cannot be
//! interrupted. So a thread writes, and the command stops waiting for it once it has to exit.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use villein::internal::os::threads::{self, DEFAULT_STACK_BYTES};
use villein_daemon::sys;

use crate::client::stopwatch;

/// The usual size of a pipe. A smaller report is written before `head` can close it.
pub(super) const BUFFER_BYTES: usize = 64 << 10;
/// How long all writes together may block when the command has to exit.
const BLOCKED_MAX: Duration = Duration::from_secs(2);

/// Standard output behind a thread.
///
/// Must not be used after an error, because the thread may still be in that write.
pub(super) struct Stdout {
    chunks: SyncSender<Vec<u8>>,
    results: Receiver<io::Result<usize>>,
    must_exit: Arc<AtomicBool>,
    /// The rest of [`BLOCKED_MAX`].
    patience: Duration,
    /// Set when the reader has accepted something.
    pub(super) has_written: bool,
}

impl Stdout {
    pub(super) fn open(must_exit: Arc<AtomicBool>) -> io::Result<Self> {
        let mut out = sys::stdout()?;
        let (chunks, unwritten) = sync_channel::<Vec<u8>>(1);
        let (written, results) = sync_channel(1);
        threads::spawn("stdout", DEFAULT_STACK_BYTES, move || {
            for chunk in unwritten {
                let count = out.write(&chunk);
                _ = written.send(count.and_then(|count| out.flush().map(|()| count)));
            }
        })?;
        Ok(Self {
            chunks,
            results,
            must_exit,
            patience: BLOCKED_MAX,
            has_written: false,
        })
    }
}

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = bytes[..bytes.len().min(BUFFER_BYTES)].to_vec();
        self.chunks.send(chunk).map_err(io::Error::other)?;
        while !self.patience.is_zero() {
            let began = stopwatch();
            let received = self.results.recv_timeout(self.patience);
            if self.must_exit.load(Ordering::Relaxed) {
                self.patience = self.patience.saturating_sub(began.elapsed());
            }
            if let Ok(result) = received {
                self.has_written |= result.is_ok();
                return result;
            }
        }
        Err(io::Error::other("its reader is blocked or too slow"))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
