//! Channels from the agent to the threads and tasks of its program.
//!
//! The agent must never wait for a reader, and a reader may be a thread, an async task or a test on a
//! simulated clock. So a feed is a queue under a lock, whose sender wakes both a waiting thread and a
//! waiting task. A [`Pending`] result is a feed with one item.
//!
//! A feed of events has a [`Bound`] for each [`Lane`], so that a flood of one kind does not displace
//! the others. A full lane leaves a gap in the queue, and counts what it drops until the reader has
//! reached that gap. There the reader gets one item with the count.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::Duration;

use futures_core::Stream;

use crate::agent::request::Error;
use crate::driver::controls::{Simulation, Task};
use crate::os::threads::{Watched, panic_message};

/// Events or answers, in their order. A thread iterates over them or calls [`Feed::wait`]. A task
/// awaits [`Feed::next`], or uses the feed as a `Stream` of the package `futures`.
pub struct Feed<T>(Arc<Watched<State<T>>>);

/// The other end of a [`Feed`], which ends when this is dropped.
pub(crate) struct Sender<T>(Arc<Watched<State<T>>>);

struct State<T> {
    items: VecDeque<Entry<T>>,
    bound: Option<Bound<T>>,
    /// Indexed by [`Lane`].
    lanes: [Usage; 3],
    /// A blocking read has to advance the simulation, because no thread does.
    simulation: Option<Weak<dyn Simulation>>,
    /// The task that waits for the next item.
    task: Option<Waker>,
    /// Set once the sender is dropped.
    is_over: bool,
}

enum Entry<T> {
    Item(Lane, T),
    /// The place where a lane began to drop items.
    Gap(Lane),
}

/// A kind of item with a bound of its own. Items of all lanes are read in one order.
#[derive(Clone, Copy)]
pub(super) enum Lane {
    UserEvents,
    Queries,
    Other,
}

#[derive(Default)]
struct Usage {
    queued: usize,
    bytes: usize,
    /// Number of dropped items. The lane takes nothing until the reader has received it, so that the
    /// lane has a single gap.
    lost: u64,
}

/// The size of each lane, and the item that stands for lost ones.
pub(crate) struct Bound<T> {
    pub(super) items: usize,
    /// The lane of user events takes more items while they have fewer bytes than this.
    pub(super) user_bytes: usize,
    pub(super) bytes_of: fn(&T) -> usize,
    pub(super) lost: fn(u64) -> T,
}

/// Creates a feed. Without a bound, the sender itself must limit the number of items.
pub(crate) fn feed<T>(
    simulation: Option<Weak<dyn Simulation>>,
    bound: Option<Bound<T>>,
) -> (Sender<T>, Feed<T>) {
    let state = State {
        items: VecDeque::new(),
        bound,
        lanes: Default::default(),
        simulation,
        task: None,
        is_over: false,
    };
    let shared = Arc::new(Watched::new(state));
    (Sender(Arc::clone(&shared)), Feed(shared))
}

impl<T> State<T> {
    fn take(&mut self) -> Option<T> {
        match self.items.pop_front()? {
            Entry::Item(lane, item) => {
                let bytes = self.bytes_of(&item);
                let usage = &mut self.lanes[lane as usize];
                usage.queued -= 1;
                usage.bytes -= bytes;
                Some(item)
            }
            Entry::Gap(lane) => {
                let bound = self.bound.as_ref()?;
                let count = mem::take(&mut self.lanes[lane as usize].lost);
                Some((bound.lost)(count))
            }
        }
    }

    /// Returns `false` if the item was dropped.
    fn push(&mut self, lane: Lane, item: T) -> bool {
        if !self.has_room(lane) {
            let usage = &mut self.lanes[lane as usize];
            if usage.lost == 0 {
                self.items.push_back(Entry::Gap(lane));
            }
            usage.lost += 1;
            return false;
        }
        let bytes = self.bytes_of(&item);
        let usage = &mut self.lanes[lane as usize];
        usage.queued += 1;
        usage.bytes += bytes;
        self.items.push_back(Entry::Item(lane, item));
        true
    }

    fn has_room(&self, lane: Lane) -> bool {
        let Some(bound) = &self.bound else {
            return true;
        };
        let usage = &self.lanes[lane as usize];
        if usage.lost > 0 {
            return false;
        }
        usage.queued < bound.items
            || (matches!(lane, Lane::UserEvents) && usage.bytes < bound.user_bytes)
    }

    fn bytes_of(&self, item: &T) -> usize {
        self.bound
            .as_ref()
            .map_or(0, |bound| (bound.bytes_of)(item))
    }
}

impl<T> Sender<T> {
    /// Returns `false` if nobody reads the feed any more.
    pub(super) fn is_read(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    pub(super) fn len(&self) -> usize {
        self.0.lock().lanes.iter().map(|it| it.queued).sum()
    }

    /// Changes the state, and wakes the reader after the lock is released.
    fn change<R>(&self, change: impl FnOnce(&mut State<T>) -> R) -> R {
        let mut state = self.0.lock();
        let result = change(&mut state);
        let task = state.task.take();
        drop(state);
        self.0.notify();
        if let Some(task) = task {
            task.wake();
        }
        result
    }

    pub(crate) fn send(&self, item: T) {
        self.send_in(Lane::Other, item);
    }

    /// Returns `false` if the item was dropped.
    pub(super) fn send_in(&self, lane: Lane, item: T) -> bool {
        self.change(|state| state.push(lane, item))
    }

    /// Sends an item in place of the unread one.
    pub(super) fn replace(&self, item: T) {
        self.change(|state| {
            state.take();
            state.push(Lane::Other, item);
        });
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.change(|state| state.is_over = true);
    }
}

impl<T> Feed<T> {
    /// Waits for the next item. Returns `None` at the end. No item is lost if the task drops this
    /// future, for example in `tokio::select!`.
    pub async fn next(&mut self) -> Option<T> {
        std::future::poll_fn(|context| self.poll(context)).await
    }

    /// Blocks until there is an item. Returns `None` at the end.
    pub fn wait(&mut self) -> Option<T> {
        self.wait_for(Duration::MAX)
    }

    /// Same as [`Feed::wait`], but also returns `None` if there is no item within `timeout`.
    /// [`Feed::is_over`] tells the two apart.
    #[expect(clippy::disallowed_methods, reason = "runs in the program's threads")]
    pub fn wait_for(&mut self, timeout: Duration) -> Option<T> {
        let is_ready = |state: &State<T>| state.is_over || !state.items.is_empty();
        let Some(simulation) = self.simulation() else {
            return self.0.wait(timeout, is_ready).take();
        };
        // The feeds of a simulation that was dropped have ended.
        if let Some(simulation) = simulation.upgrade() {
            simulation.wait(timeout, &|| is_ready(&self.0.lock()));
        }
        self.try_take()
    }

    pub(super) fn try_take(&self) -> Option<T> {
        self.0.lock().take()
    }

    fn simulation(&self) -> Option<Weak<dyn Simulation>> {
        self.0.lock().simulation.clone()
    }

    /// Returns `true` if the feed has ended and all its items were read.
    pub fn is_over(&self) -> bool {
        let state = self.0.lock();
        state.is_over && state.items.is_empty()
    }

    fn poll(&self, context: &Context<'_>) -> Poll<Option<T>> {
        let mut state = self.0.lock();
        match state.take() {
            None if !state.is_over => {
                state.task = Some(context.waker().clone());
                Poll::Pending
            }
            None => {
                drop(state);
                // The feed may have ended because a panic has stopped the simulation.
                if let Some(simulation) = self.simulation().and_then(|it| it.upgrade()) {
                    simulation.repeat_panic();
                }
                Poll::Ready(None)
            }
            item => Poll::Ready(item),
        }
    }
}

impl<T: Send + 'static> Feed<T> {
    /// Passes all items to a function in a new thread, or in a task of the simulation. If it panics,
    /// the thread calls `on_panic` and goes on, whereas a simulation fails its test.
    pub(super) fn consume(
        self,
        name: String,
        mut read: impl FnMut(T) + Send + 'static,
        on_panic: impl Fn(&str) + Send + 'static,
    ) -> io::Result<()> {
        if let Some(simulation) = self.simulation().and_then(|it| it.upgrade()) {
            simulation.spawn(self.into_task(read));
            return Ok(());
        }
        let serve = move || {
            for item in self {
                if let Err(panic) = catch_unwind(AssertUnwindSafe(|| read(item))) {
                    on_panic(panic_message(&*panic));
                }
            }
        };
        thread::Builder::new().name(name).spawn(serve).map(drop)
    }

    pub(crate) fn into_task(self, mut read: impl FnMut(T) + Send + 'static) -> Task {
        Box::new(move || {
            while let Some(item) = self.try_take() {
                read(item);
            }
            !self.is_over()
        })
    }
}

impl<T> fmt::Debug for Feed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Feed").finish_non_exhaustive()
    }
}

impl<T> Stream for Feed<T> {
    type Item = T;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.poll(context)
    }
}

impl<T> IntoIterator for Feed<T> {
    type Item = T;
    type IntoIter = Iter<T>;

    /// Returns an iterator that blocks until there is an item.
    fn into_iter(self) -> Iter<T> {
        Iter(self)
    }
}

/// A blocking iterator over a [`Feed`].
#[derive(Debug)]
pub struct Iter<T>(Feed<T>);

impl<T> Iterator for Iter<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.0.wait()
    }
}

/// The result of a request. A task awaits it, a thread calls [`Pending::wait`].
///
/// The request starts with the call, not with the first poll, and dropping the result does not cancel
/// it. So an event is also sent from a branch of `tokio::select!` that loses, and a leave goes on
/// after a timeout.
#[derive(Debug)]
pub struct Pending<T>(Feed<Result<T, Error>>);

/// Creates a pending result and its sender.
pub(super) fn pending<T>(
    simulation: Option<Weak<dyn Simulation>>,
) -> (Sender<Result<T, Error>>, Pending<T>) {
    let (sender, feed) = feed(simulation, None);
    (sender, Pending(feed))
}

impl<T> Pending<T> {
    /// Returns a result without a request.
    pub(super) fn done(result: Result<T, Error>) -> Self {
        let (sender, pending) = pending(None);
        sender.send(result);
        pending
    }

    /// Blocks until the result is there.
    ///
    /// # Errors
    /// Fails if the request was refused, or if the agent has ended.
    pub fn wait(mut self) -> Result<T, Error> {
        self.0.wait().unwrap_or(Err(Error::Ended))
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T, Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T, Error>> {
        self.0
            .poll(context)
            .map(|result| result.unwrap_or(Err(Error::Ended)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_that_is_too_slow_learns_how_much_it_has_missed() {
        let (sender, mut feed) = feed(
            None,
            Some(Bound {
                items: 3,
                user_bytes: 0,
                bytes_of: |_| 0,
                lost: |count| -i64::try_from(count).expect("a few"),
            }),
        );
        (1..=5).for_each(|item| sender.send(item));
        assert_eq!(feed.wait(), Some(1));
        sender.send(6);
        let read: Vec<_> = std::iter::from_fn(|| feed.wait_for(Duration::ZERO)).collect();
        assert_eq!(
            read,
            [2, 3, -3],
            "the loss is told although nothing follows"
        );
        sender.send(7);
        drop(sender);
        assert!(!feed.is_over());
        assert_eq!(feed.into_iter().collect::<Vec<_>>(), [7]);
    }

    #[test]
    fn only_user_events_have_room_by_their_bytes() {
        let bound = Bound {
            items: 1,
            user_bytes: 10,
            bytes_of: |&bytes| bytes,
            lost: |_| 0,
        };
        let (sender, mut feed) = feed(None, Some(bound));
        assert!(
            [6, 3]
                .iter()
                .all(|&it| sender.send_in(Lane::UserEvents, it))
        );
        feed.wait();
        let sent = [6, 1, 1].map(|it| sender.send_in(Lane::UserEvents, it));
        assert_eq!(sent, [true, true, false]);
        assert_eq!(
            [1, 1].map(|it| sender.send_in(Lane::Queries, it)),
            [true, false]
        );
    }

    #[test]
    fn a_thread_and_a_task_wait_for_an_item_and_for_the_end() {
        let (sender, mut feed) = feed(None, None);
        let mut context = Context::from_waker(Waker::noop());
        assert!(Pin::new(&mut feed).poll_next(&mut context).is_pending());
        let thread = thread::spawn(move || (feed.wait(), feed.wait()));
        sender.send('x');
        assert!(sender.is_read());
        drop(sender);
        assert_eq!(thread.join().expect("no panic"), (Some('x'), None));
    }

    #[test]
    fn a_result_that_will_never_come_is_an_error() {
        let (sender, result) = pending::<()>(None);
        drop(sender);
        assert_eq!(result.wait(), Err(Error::Ended));
    }
}
