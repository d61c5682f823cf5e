//! Output written by a separate thread, so that a slow reader blocks only that thread.
//!
//! The loop puts texts into a bounded queue and never waits. A thread starts with the first text, and
//! stays, because a host that is out of processes would refuse a new one just when there is something
//! to say. A queue that has overflowed refuses all texts until it is half empty. The thread wakes the
//! loop at that point, and when a write fails.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::mem;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mio::Waker;

use crate::limits::{OUTPUT_BYTES_MAX, OUTPUT_END_MAX, OUTPUT_TEXTS_MAX};
use crate::os::threads::{self, Watched};

/// The destination of an agent's output, such as standard output or a buffer. A separate thread
/// writes to it.
pub type Sink = Box<dyn Write + Send>;

/// Stack size of the thread in bytes. Writing needs far less.
const STACK_BYTES: usize = 128 << 10;

/// A sink and its queue.
pub struct Outlet {
    shared: Arc<Shared>,
    /// Set once waiting for the last output has timed out. Later waits are skipped.
    has_stalled: bool,
}

struct Shared {
    /// Notified when texts are queued or written.
    state: Watched<State>,
    /// Locked by the thread that writes.
    sink: Mutex<Sink>,
    /// Set if `failure` contains an error. The loop can check this in every turn without locking
    /// `state`.
    has_failed: AtomicBool,
    /// The lines that could not be written before the last write that has worked.
    lost_lines: AtomicUsize,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<String>,
    /// Number and total bytes of unwritten texts, including the one being written.
    texts: usize,
    bytes: usize,
    /// Set when a text finds no room, and cleared when the queue is half empty. Without that gap, a
    /// slow reader would get a warning about lost lines after almost every line.
    is_full: bool,
    has_thread: bool,
    is_closing: bool,
    failure: Option<io::Error>,
    /// The lines that could not be written since the last write that has worked.
    failed_lines: usize,
    waker: Option<Arc<Waker>>,
}

impl State {
    const fn has_room_for(&self, bytes: usize) -> bool {
        // An empty queue takes a text of any size, such as the metrics that SIGUSR1 prints.
        self.texts == 0
            || !self.is_full
                && self.texts < OUTPUT_TEXTS_MAX
                && self.bytes.saturating_add(bytes) <= OUTPUT_BYTES_MAX
    }
}

impl Outlet {
    /// Creates an outlet without a thread.
    pub fn new(sink: Sink) -> Self {
        let shared = Shared {
            state: Watched::default(),
            sink: Mutex::new(sink),
            has_failed: AtomicBool::new(false),
            lost_lines: AtomicUsize::new(0),
        };
        Self {
            shared: Arc::new(shared),
            has_stalled: false,
        }
    }

    /// Sets the waker of the loop. It is used when a write fails, and when a full queue has room
    /// again.
    pub fn set_waker(&mut self, waker: Arc<Waker>) {
        self.shared.state.lock().waker = Some(waker);
    }

    /// Queues a text for writing. Returns `false` if there is no room for it.
    pub fn put(&mut self, text: &str) -> bool {
        if text.is_empty() {
            return true;
        }
        let mut state = self.shared.state.lock();
        if !state.has_room_for(text.len()) {
            state.is_full = true;
            return false;
        }
        state.waiting.push_back(text.to_owned());
        state.texts += 1;
        state.bytes += text.len();
        self.wake_thread(&mut state);
        true
    }

    /// Starts the thread, or wakes it if it runs. If the system starts none, the next text tries
    /// again: writing here could block the loop.
    fn wake_thread(&self, state: &mut State) {
        if state.has_thread {
            self.shared.state.notify();
            return;
        }
        let shared = Arc::clone(&self.shared);
        state.has_thread = threads::spawn("output", STACK_BYTES, move || shared.write()).is_ok();
    }

    /// Returns the last write error, once.
    pub fn failure(&mut self) -> Option<io::Error> {
        if !self.shared.has_failed.swap(false, Ordering::Acquire) {
            return None;
        }
        self.shared.state.lock().failure.take()
    }

    /// Takes the number of lines whose write has failed. They count only once a write has worked again,
    /// because a report would otherwise fail too, and cause the next one.
    pub fn take_lost_lines(&mut self) -> usize {
        self.shared.lost_lines.swap(0, Ordering::Relaxed)
    }

    /// Waits until all is written, for `timeout` at most. Returns `true` if it is.
    #[expect(clippy::disallowed_methods, reason = "runs only at the end")]
    pub fn finish(&mut self, timeout: Duration) -> bool {
        if !self.has_stalled {
            if self.shared.state.lock().texts > 0 {
                // The thread may have failed to start with the last text.
                self.wake_thread(&mut self.shared.state.lock());
            }
            let state = self.shared.state.wait(timeout, |state| state.texts == 0);
            self.has_stalled = state.texts > 0;
        }
        !self.has_stalled
    }
}

impl Drop for Outlet {
    fn drop(&mut self) {
        self.finish(OUTPUT_END_MAX);
        self.shared.state.lock().is_closing = true;
        self.shared.state.notify();
    }
}

impl Shared {
    /// Writes queued texts until the outlet is dropped.
    #[expect(clippy::disallowed_methods, reason = "waits in the thread that writes")]
    fn write(&self) {
        let mut sink = self.sink.lock().unwrap_or_else(PoisonError::into_inner);
        let has_work = |state: &State| state.is_closing || !state.waiting.is_empty();
        loop {
            let mut state = self.state.wait(Duration::MAX, has_work);
            let Some(text) = state.waiting.pop_front() else {
                return;
            };
            drop(state);
            let written = sink.write_all(text.as_bytes()).and_then(|()| sink.flush());
            self.on_written(&mut self.state.lock(), &text, written);
        }
    }

    fn on_written(&self, state: &mut State, text: &str, written: io::Result<()>) {
        state.texts -= 1;
        state.bytes -= text.len();
        let has_room = state.is_full
            && state.texts <= OUTPUT_TEXTS_MAX / 2
            && state.bytes <= OUTPUT_BYTES_MAX / 2;
        if has_room {
            state.is_full = false;
        }
        let has_failed = written.is_err();
        if let Err(error) = written {
            state.failure = Some(error);
            state.failed_lines += text.matches('\n').count();
            self.has_failed.store(true, Ordering::Release);
        } else {
            self.lost_lines
                .fetch_add(mem::take(&mut state.failed_lines), Ordering::Relaxed);
        }
        if (has_room || has_failed)
            && let Some(waker) = &state.waker
        {
            // This fails only if the loop has ended.
            let _ = waker.wake();
        }
        self.state.notify();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::{Events, Poll, Token};
    use villein_testing::stalled;

    impl Outlet {
        /// Waits until at most `texts` texts are left to write.
        pub(crate) fn wait_until_left(&self, texts: usize) {
            let is_left = |state: &State| state.texts <= texts;
            drop(self.shared.state.wait(Duration::MAX, is_left));
        }
    }

    #[test]
    fn a_reader_that_stalls_holds_up_nobody_and_gets_everything_in_order() {
        let (reader, sink) = stalled();
        let mut outlet = Outlet::new(Box::new(sink));
        let texts: Vec<String> = (0..1_000).map(|number| format!("{number}\n")).collect();
        assert!(texts.iter().all(|text| outlet.put(text)));
        assert_eq!(reader.text(), "");
        reader.read_on();
        outlet.wait_until_left(0);
        assert_eq!(reader.text(), texts.concat());
    }

    #[test]
    fn texts_and_bytes_that_wait_are_bounded() {
        let refuses = |count: usize, text: &str| {
            let (reader, sink) = stalled();
            let mut outlet = Outlet::new(Box::new(sink));
            let refuses = (0..count).all(|_| outlet.put(text)) && !outlet.put("x");
            reader.read_on();
            refuses
        };
        assert!(refuses(OUTPUT_TEXTS_MAX, "x"));
        assert!(refuses(16, &"x".repeat(OUTPUT_BYTES_MAX / 16)));
        assert!(
            refuses(1, &"x".repeat(OUTPUT_BYTES_MAX + 1)),
            "a single one may be longer"
        );
    }

    #[test]
    fn there_is_room_again_when_half_is_read_and_then_the_loop_is_woken() {
        let mut poll = Poll::new().expect("a poll");
        let (reader, sink) = stalled();
        let mut outlet = Outlet::new(Box::new(sink));
        outlet.set_waker(Arc::new(
            Waker::new(poll.registry(), Token(0)).expect("a waker"),
        ));
        while outlet.put("x") {}
        reader.read(OUTPUT_TEXTS_MAX / 2 - 1);
        outlet.wait_until_left(OUTPUT_TEXTS_MAX / 2 + 1);
        assert!(!outlet.put("x"));
        let mut events = Events::with_capacity(1);
        poll.poll(&mut events, Some(Duration::ZERO)).expect("polls");
        assert!(events.is_empty());
        reader.read(1);
        outlet.wait_until_left(OUTPUT_TEXTS_MAX / 2);
        villein_testing::wait_for_events(&mut poll, &mut events);
        assert!(!events.is_empty() && outlet.put("x"));
        reader.read_on();
    }

    #[test]
    fn failed_lines_count_as_lost_once_a_write_works_again() {
        struct Refusing;
        impl Write for Refusing {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                match bytes {
                    b"fits\n" => Ok(bytes.len()),
                    _ => Err(io::ErrorKind::StorageFull.into()),
                }
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let mut outlet = Outlet::new(Box::new(Refusing));
        for (text, lost) in [("a\nb\n", 0), ("c\n", 0), ("fits\n", 3), ("fits\n", 0)] {
            outlet.put(text);
            outlet.wait_until_left(0);
            assert_eq!(outlet.take_lost_lines(), lost);
        }
    }

    #[test]
    fn the_thread_ends_with_the_outlet() {
        let (reader, sink) = stalled();
        let mut outlet = Outlet::new(Box::new(sink));
        reader.read_on();
        assert!(outlet.put("one"));
        let shared = Arc::downgrade(&outlet.shared);
        drop(outlet);
        villein_testing::wait_until(|| shared.strong_count() == 0);
        assert_eq!(reader.text(), "one");
    }

    #[test]
    fn a_reader_that_has_gone_is_a_failure_that_wakes_the_loop() {
        let mut poll = Poll::new().expect("a poll");
        let (reader, sink) = stalled();
        let mut outlet = Outlet::new(Box::new(sink));
        outlet.set_waker(Arc::new(
            Waker::new(poll.registry(), Token(0)).expect("a waker"),
        ));
        assert!(outlet.put("x") && outlet.failure().is_none());
        reader.close();
        let mut events = Events::with_capacity(1);
        villein_testing::wait_for_events(&mut poll, &mut events);
        assert!(!events.is_empty());
        assert_eq!(
            outlet.failure().map(|error| error.kind()),
            Some(io::ErrorKind::BrokenPipe)
        );
        assert!(outlet.failure().is_none(), "it is told once");
    }
}
