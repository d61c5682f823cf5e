//! Console events, as Go maps them to signals. Ctrl-C and Ctrl-Break are [`Signal::Interrupt`].
//! Closing the console, logging off and shutting down are [`Signal::Terminate`].
//!
//! After one of the last three, Windows ends the process as soon as the event's handler returns, or
//! after about 5 s. Tokio's handler never returns, which leaves that time for an orderly exit.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::task::{Context, Poll};
use std::{future, io, thread};

use mio::{Registry, Token, Waker};
use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close, ctrl_logoff, ctrl_shutdown};

use crate::sys::Signal;

pub(crate) struct Signals {
    waker: Arc<Waker>,
    sender: SyncSender<Signal>,
    received: Receiver<Signal>,
}

impl Signals {
    pub(crate) fn listen(_: &Registry, _: Token, waker: &Arc<Waker>) -> io::Result<Self> {
        // The first signal starts a leave, and the second ends it.
        let (sender, received) = sync_channel(2);
        Ok(Self {
            waker: Arc::clone(waker),
            sender,
            received,
        })
    }

    pub(crate) fn listen_to_all(&self) -> io::Result<()> {
        let (waker, sender) = (Arc::clone(&self.waker), self.sender.clone());
        on_signal(&[Signal::Interrupt, Signal::Terminate], move |signal| {
            let _ = sender.try_send(signal);
            // If this fails, the next timer wakes the loop.
            let _ = waker.wake();
        })
    }

    pub(crate) fn take(&mut self) -> impl Iterator<Item = Signal> {
        self.received.try_iter()
    }
}

/// Polls for one kind of console event.
type Listener = Box<dyn FnMut(&mut Context<'_>) -> Poll<Option<()>> + Send>;

fn listeners(signal: Signal) -> io::Result<Vec<Listener>> {
    // The listeners have different types, and no common trait.
    macro_rules! listen {
        ($($event:ident),*) => {
            vec![$({
                let mut events = $event()?;
                Box::new(move |context| events.poll_recv(context))
            }),*]
        };
    }
    Ok(match signal {
        Signal::Interrupt => listen![ctrl_c, ctrl_break],
        Signal::Terminate => listen![ctrl_close, ctrl_logoff, ctrl_shutdown],
        Signal::Hangup | Signal::Measurements => Vec::new(),
    })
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
    let mut all = Vec::new();
    for &signal in wanted {
        all.extend(listeners(signal)?.into_iter().map(|poll| (signal, poll)));
    }
    let forever = future::poll_fn(move |context| {
        for (signal, poll) in &mut all {
            while poll(context) == Poll::Ready(Some(())) {
                act(*signal);
            }
        }
        Poll::<()>::Pending
    });
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let wait = move || runtime.block_on(forever);
    thread::Builder::new().spawn(wait).map(drop)
}

/// Returns a flag that is never set, because there is no SIGHUP.
pub fn catch_hangup() -> Arc<AtomicBool> {
    Arc::default()
}

/// Does nothing, because there is no such limit.
pub const fn survive_file_size_limit() {}

/// Does nothing, because a process inherits no signal mask.
pub const fn reset_signals() {}

/// Returns `false`, because there is no SIGHUP.
pub const fn ignores_hangup() -> bool {
    false
}

/// Ends the process with the exit code that SIGPIPE gives on Unix.
pub fn die_of_broken_pipe() {
    std::process::exit(141)
}
