//! The queue from a program to its driver.
//!
//! Sending never blocks, because a simulated driver runs in the sender's thread. Only commands and
//! runs are refused when the queue is full: a busy agent must still be able to stop or list its
//! members.

use std::collections::VecDeque;
use std::fmt;
use std::mem;
use std::panic::RefUnwindSafe;
use std::sync::{Arc, Weak};
use std::time::Duration;

use mio::Waker;
use villein_core::run::{Run, RunUpdate};
use villein_core::{Command, Node, Reply, Time};

use crate::limits::CONTROLS_MAX;
use crate::os::threads::Watched;

/// A control message from a program to a running driver. Functions in it must not block.
pub enum Control {
    /// Pass a command to the node, and each of its replies to the function.
    Command(Box<Command>, OnReply),
    /// Start a run, and pass each of its updates to the function.
    Run(Box<Run>, OnUpdate),
    /// Call a function with the node.
    Inspect(Inspector),
    /// Call an observer now, and whenever the members may have changed.
    Observe(Box<dyn Observer>),
    /// Log a warning.
    Warn(String),
    /// Leave the cluster, then stop.
    Leave,
    /// Drop everything at once, as if the process had been killed.
    Kill,
}

/// A function that is called with each reply to a command. It is dropped after the last one.
pub type OnReply = Box<dyn FnMut(Reply) + Send>;

/// A function that is called with each update of a run. It returns `false` to abandon the run.
pub type OnUpdate = Box<dyn FnMut(RunUpdate) -> bool + Send>;

type Inspector = Box<dyn FnOnce(&Node, Counters) + Send>;

/// Follows the member list from inside the driver.
pub trait Observer: Send {
    /// Reads the node. It may also be called if nothing has changed, and must not block.
    fn observe(&mut self, node: &Node, now: Time) -> NextCall;
}

/// When an [`Observer`] wants to be called again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextCall {
    /// When the members may have changed.
    OnChange,
    /// The same, but at this time at the latest.
    OnChangeOrAt(Time),
    /// It is done, and is dropped.
    Never,
}

/// What a driver has counted since its start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    pub(crate) bytes_sent: u64,
    pub(crate) bytes_received: u64,
    pub(crate) refused_requests: u64,
    pub(crate) missed_events: u64,
}

/// What a simulated driver does in place of the operating system's threads and clock.
pub(crate) trait Simulation: Send + Sync + RefUnwindSafe {
    /// Tells the driver that a control message is waiting for the agent on this host.
    fn wake(&self, host: usize);

    /// Advances the simulated time until `is_ready` returns `true`, by `timeout` at most.
    fn wait(&self, timeout: Duration, is_ready: &dyn Fn() -> bool);

    /// Panics if a panic has stopped the simulation.
    fn repeat_panic(&self);

    /// Adds a task, which stands in for a thread.
    fn spawn(&self, task: Task);
}

/// Does the work that is waiting. Returns `false` once no more can come.
pub(crate) type Task = Box<dyn FnMut() -> bool + Send>;

/// The kind of driver behind a [`Controls`].
#[derive(Clone)]
pub(crate) enum Backend {
    Thread(Arc<Waker>),
    #[cfg_attr(not(feature = "testing"), expect(dead_code))]
    Simulated {
        /// Weak, because the simulation itself holds `Controls`.
        simulation: Weak<dyn Simulation>,
        host: usize,
    },
}

/// A handle that controls a driver from any thread.
#[derive(Clone)]
pub struct Controls {
    queue: Arc<Watched<Queue>>,
    pub(super) backend: Backend,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Control>,
    /// The number of refused messages that the driver has not logged yet.
    refused: u64,
    is_closed: bool,
}

impl fmt::Debug for Controls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Controls").finish_non_exhaustive()
    }
}

impl Controls {
    pub(super) fn new(backend: Backend) -> Self {
        let queue = Arc::default();
        Self { queue, backend }
    }

    /// Sends a control message. If the agent has ended, it is dropped.
    ///
    /// # Errors
    /// Returns a command or a run if too many messages are waiting already.
    pub fn send(&self, control: Control) -> Result<(), Control> {
        let mut queue = self.queue.lock();
        if queue.is_closed {
            return Ok(());
        }
        if queue.waiting.len() >= CONTROLS_MAX
            && matches!(control, Control::Command(..) | Control::Run(..))
        {
            queue.refused += 1;
            return Err(control);
        }
        queue.waiting.push_back(control);
        drop(queue);
        match &self.backend {
            // Waking fails only if the agent has ended.
            Backend::Thread(waker) => _ = waker.wake(),
            Backend::Simulated { simulation, host } => {
                if let Some(simulation) = simulation.upgrade() {
                    simulation.wake(*host);
                }
            }
        }
        Ok(())
    }

    /// Sends a message of a kind that is never refused.
    pub(crate) fn notify(&self, control: Control) {
        let sent = self.send(control);
        debug_assert!(sent.is_ok());
    }

    /// Returns the simulation, unless the agent is real.
    pub(crate) fn simulation(&self) -> Option<Weak<dyn Simulation>> {
        match &self.backend {
            Backend::Thread(_) => None,
            Backend::Simulated { simulation, .. } => Some(simulation.clone()),
        }
    }

    /// Removes the oldest message that is wanted.
    pub(crate) fn take(&self, is_wanted: impl Fn(&Control) -> bool) -> Option<Control> {
        let waiting = &mut self.queue.lock().waiting;
        waiting.remove(waiting.iter().position(is_wanted)?)
    }

    pub(super) fn len(&self) -> usize {
        self.queue.lock().waiting.len()
    }

    /// Returns how many messages were refused since the last call.
    pub(super) fn take_refused(&self) -> u64 {
        mem::take(&mut self.queue.lock().refused)
    }

    /// Drops the waiting messages and all later ones, which fails their pending results.
    pub(super) fn close(&self) {
        self.queue.lock().is_closed = true;
        // One by one, so that each is dropped while the queue is unlocked.
        while self.take(|_| true).is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use mio::{Poll, Token};

    use super::*;

    #[test]
    fn a_full_queue_refuses_commands_but_not_a_stop() {
        let poll = Poll::new().expect("a poll");
        let waker = Waker::new(poll.registry(), Token(0)).expect("a waker");
        let controls = Controls::new(Backend::Thread(waker.into()));
        let command = || controls.send(Control::Command(Command::Rejoin.into(), Box::new(drop)));
        assert!((0..CONTROLS_MAX).all(|_| command().is_ok()));
        assert!(command().is_err());
        controls.take(|_| true);
        assert!(command().is_ok(), "there is room again");
        assert!(controls.send(Control::Kill).is_ok());
        assert_eq!(
            (controls.len(), controls.take_refused()),
            (CONTROLS_MAX + 1, 1)
        );
    }
}
