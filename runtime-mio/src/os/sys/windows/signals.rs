//! Ctrl-C and Ctrl-Break, which both count as [`Signal::Interrupt`]. There are no other signals.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mio::{Registry, Token, Waker};

use crate::os::signals::Signal;

pub(crate) struct Signals {
    waker: Arc<Waker>,
    is_interrupted: Arc<AtomicBool>,
}

impl Signals {
    pub(crate) fn listen(_: &Registry, _: Token, waker: &Arc<Waker>) -> io::Result<Self> {
        Ok(Self {
            waker: Arc::clone(waker),
            is_interrupted: Arc::default(),
        })
    }

    pub(crate) fn listen_to_all(&self) -> io::Result<()> {
        let (waker, flag) = (Arc::clone(&self.waker), Arc::clone(&self.is_interrupted));
        on_signal(&[Signal::Interrupt], move |_| {
            flag.store(true, Ordering::SeqCst);
            // If this fails, the next timer wakes the loop.
            let _ = waker.wake();
        })
    }

    pub(crate) fn take(&mut self) -> impl Iterator<Item = Signal> {
        let is_interrupted = self.is_interrupted.swap(false, Ordering::SeqCst);
        is_interrupted.then_some(Signal::Interrupt).into_iter()
    }
}

/// Calls `act` in a new thread whenever one of these signals arrives. Each signal can have one such
/// function.
///
/// # Errors
/// Returns the system's error if no handler or thread can be created.
pub fn on_signal(
    wanted: &[Signal],
    mut act: impl FnMut(Signal) + Send + 'static,
) -> io::Result<()> {
    if !wanted.contains(&Signal::Interrupt) {
        return Ok(());
    }
    ctrlc::set_handler(move || act(Signal::Interrupt)).map_err(io::Error::other)
}

/// Returns `false`, because there is no SIGHUP.
pub const fn ignores_hangup() -> bool {
    false
}

/// Ends the process with the exit code that SIGPIPE gives on Unix.
pub fn die_of_broken_pipe() {
    std::process::exit(141)
}
