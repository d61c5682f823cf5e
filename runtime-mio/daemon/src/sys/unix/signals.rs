//! Unix signals as events of the poll loop.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use mio::{Interest, Registry, Token, Waker};
use nix::sys::signal::SigSet;
use signal_hook::consts::{
    FORBIDDEN, SIGCHLD, SIGHUP, SIGINT, SIGPIPE, SIGQUIT, SIGTERM, SIGTTIN, SIGTTOU, SIGUSR1,
    SIGUSR2, SIGXFSZ,
};
use signal_hook::flag;
use signal_hook_mio::v1_0::Signals as Pipe;
use villein::internal::os::threads::{self, DEFAULT_STACK_BYTES};

use crate::sys::Signal;

/// The exit code after SIGQUIT, which is that of Go.
const QUIT_CODE: i32 = 2;

const NUMBERS: [(Signal, i32); 4] = [
    (Signal::Interrupt, SIGINT),
    (Signal::Terminate, SIGTERM),
    (Signal::Hangup, SIGHUP),
    (Signal::Measurements, SIGUSR1),
];

/// The signal handlers of this process.
pub(crate) struct Signals(Pipe);

impl Signals {
    /// Installs handlers for SIGUSR1 and for SIGUSR2, which is ignored.
    ///
    /// SIGQUIT ends the process at once (cli.md 3.5), also if the parent ignores it, as a script
    /// does for `serf agent &`.
    pub(crate) fn listen(registry: &Registry, token: Token, _: &Arc<Waker>) -> io::Result<Self> {
        flag::register_conditional_shutdown(SIGQUIT, QUIT_CODE, Arc::new(AtomicBool::new(true)))?;
        let mut pipe = Pipe::new([SIGUSR1, SIGUSR2])?;
        registry.register(&mut pipe, token, Interest::READABLE)?;
        Ok(Self(pipe))
    }

    /// Installs the handlers for SIGINT, SIGTERM and SIGHUP. Until then these signals end the
    /// process, apart from SIGHUP after [`catch_hangup`].
    pub(crate) fn listen_to_all(&self) -> io::Result<()> {
        [SIGINT, SIGTERM, SIGHUP]
            .into_iter()
            .try_for_each(|number| self.0.add_signal(number))
    }

    /// Returns the received signals, each once.
    pub(crate) fn take(&mut self) -> impl Iterator<Item = Signal> {
        self.0.pending().filter_map(signal_of)
    }
}

/// Undoes the signal settings that this process has inherited. It must be called before a thread starts.
///
/// A blocked signal would never arrive, and while SIGCHLD is ignored, the system discards the exit status of
/// children. Children would inherit both. A handler without effect ignores a signal too, but only for this
/// process, so each ignored signal gets one.
pub fn reset_signals() {
    /// These stay ignored. `nohup` means SIGHUP for the children too, and the standard library takes care of
    /// SIGPIPE. With a handler for the other two, access to the terminal would be repeated for ever.
    const KEPT: [i32; 4] = [SIGHUP, SIGPIPE, SIGTTIN, SIGTTOU];
    let ignored = ignored_signals().unwrap_or_else(|| vec![SIGCHLD]);
    for number in ignored {
        if !KEPT.contains(&number) && !FORBIDDEN.contains(&number) {
            // This fails only for a signal that cannot be caught.
            _ = flag::register(number, Arc::default());
        }
    }
    // This fails only for invalid arguments.
    _ = SigSet::empty().thread_set_mask();
}

/// Returns the numbers of the signals that this process ignores. Only Linux tells them without `sigaction`,
/// which needs unsafe code.
fn ignored_signals() -> Option<Vec<i32>> {
    let status = crate::sys::read_proc("self/status")?;
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))?;
    let mask = u128::from_str_radix(mask.trim(), 16).ok()?;
    Some(Vec::from_iter(
        (1..=128).filter(|number| mask >> (number - 1) & 1 != 0),
    ))
}

/// Keeps SIGHUP from ending the process. Returns a flag that it sets instead.
pub fn catch_hangup() -> Arc<AtomicBool> {
    let has_come = Arc::default();
    // This fails only for a signal that cannot be caught.
    _ = flag::register(SIGHUP, Arc::clone(&has_come));
    has_come
}

/// Makes a write beyond `ulimit -f` fail like one to a full disk, instead of ending the process before it
/// can clean up.
pub fn survive_file_size_limit() {
    // This fails only for a signal that cannot be caught.
    _ = flag::register(SIGXFSZ, Arc::default());
}

fn signal_of(number: i32) -> Option<Signal> {
    let (signal, _) = NUMBERS.into_iter().find(|&(_, known)| known == number)?;
    Some(signal)
}

/// Calls `act` in a new thread whenever one of these signals arrives. Each signal can have one such
/// function.
///
/// # Errors
/// Returns the system's error if no handler or thread can be created.
pub fn on_signal(wanted: &[Signal], act: impl FnMut(Signal) + Send + 'static) -> io::Result<()> {
    let numbers = NUMBERS.iter().filter(|(signal, _)| wanted.contains(signal));
    let mut signals = signal_hook::iterator::Signals::new(numbers.map(|(_, number)| number))?;
    let wait = move || signals.forever().filter_map(signal_of).for_each(act);
    threads::spawn("signals", DEFAULT_STACK_BYTES, wait).map(drop)
}

/// Returns `true` if this process was started with SIGHUP ignored, as by `nohup`.
#[expect(clippy::disallowed_methods, reason = "only commands call it")]
pub fn ignores_hangup() -> bool {
    if let Some(ignored) = ignored_signals() {
        return ignored.contains(&SIGHUP);
    }
    // A child inherits the disposition.
    let child = super::process::shell("kill -HUP $$").status();
    child.is_ok_and(|status| status.success())
}

/// Ends the process with SIGPIPE, like any program that writes to a closed pipe. A shell shows this
/// as exit code 141.
///
/// This is necessary because Rust's runtime ignores SIGPIPE. It does nothing if the signal cannot
/// be raised.
pub fn die_of_broken_pipe() {
    // This fails only for an invalid signal number.
    let _ = signal_hook::low_level::emulate_default_handler(SIGPIPE);
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::{Events, Poll};
    use std::time::Duration;

    #[test]
    fn signals_of_the_process_wake_the_loop() {
        let mut poll = Poll::new().expect("a poll");
        let mut signals = Signals::listen(
            poll.registry(),
            Token(0),
            &Arc::new(Waker::new(poll.registry(), Token(9)).expect("a waker")),
        )
        .expect("listens");
        signals.listen_to_all().expect("listens");
        for number in [SIGUSR2, SIGHUP] {
            signal_hook::low_level::raise(number).expect("is raised");
        }
        let mut events = Events::with_capacity(1);
        let woken = poll.poll(&mut events, Some(Duration::from_secs(10)));
        // A signal may also interrupt the wait itself.
        assert!(woken.is_err() || !events.is_empty());
        assert_eq!(signals.take().collect::<Vec<_>>(), [Signal::Hangup]);
        signal_hook::low_level::raise(SIGTERM).expect("is raised");
        assert_eq!(signals.take().collect::<Vec<_>>(), [Signal::Terminate]);
        signal_hook::low_level::raise(SIGUSR1).expect("is raised");
        assert_eq!(signals.take().collect::<Vec<_>>(), [Signal::Measurements]);
    }
}
