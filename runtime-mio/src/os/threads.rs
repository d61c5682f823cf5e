//! Threads for work that can block, and the state that they share with the loop.

use std::any::Any;
use std::io;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

/// The stack size that the standard library gives a thread.
pub const DEFAULT_STACK_BYTES: usize = 2 << 20;

/// Starts a thread with a name and a stack of this size.
pub fn spawn(
    name: &str,
    stack_bytes: usize,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    // With one type of closure, the binary has the code that starts a thread only once.
    let work: Box<dyn FnOnce() + Send> = Box::new(work);
    let builder = Builder::new().name(name.to_owned());
    builder.stack_size(stack_bytes).spawn(work)
}

/// Returns the message of a caught panic.
pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let message = formatted.or_else(|| panic.downcast_ref::<&str>().copied());
    message.unwrap_or("see standard error")
}

/// State that several threads change, and whose changes they can wait for. Nobody holds its lock
/// during a call that can block, so the loop may take it. `clippy.toml` forbids the waits.
#[derive(Default)]
pub struct Watched<T> {
    state: Mutex<T>,
    changed: Condvar,
}

#[expect(clippy::disallowed_methods, reason = "callers that wait say why")]
impl<T> Watched<T> {
    /// Wraps the initial state.
    pub const fn new(state: T) -> Self {
        Self {
            state: Mutex::new(state),
            changed: Condvar::new(),
        }
    }

    /// Locks the state. A panic cannot leave it inconsistent, so a poisoned lock is used as it is.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes the threads that wait for a change.
    pub fn notify(&self) {
        self.changed.notify_all();
    }

    /// Waits until the state is ready, for `timeout` at most. Returns it in both cases.
    pub fn wait(&self, timeout: Duration, ready: impl Fn(&T) -> bool) -> MutexGuard<'_, T> {
        let waits = |state: &mut T| !ready(state);
        let waited = self.changed.wait_timeout_while(self.lock(), timeout, waits);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }
}
