//! Advances a simulated cluster in the thread of the test.
//!
//! Real agents call the functions of `on_query` and `log` in threads. Here they are tasks, which may
//! use their agent and even block. So:
//! - Tasks run and are dropped only while the state is unlocked.
//! - A task that blocks advances the cluster from within its call. It is not called again meanwhile.
//! - A call that only reads, such as `Agent::members`, runs no task, because its caller may hold a
//!   lock that the task needs.

use std::mem;
use std::sync::MutexGuard;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ThreadId};
use std::time::Duration;

use villein_core::Time;

use crate::driver::controls::{Simulation, Task};
use crate::os::threads::Watched;
use crate::testing::world::World;

/// How far a wait without a timeout advances the cluster before it gives up.
const WAIT_MAX: Duration = Duration::from_hours(1);
/// A longer timeout counts as none, because simulating it would take minutes.
const TIMEOUT_MAX: Duration = Duration::from_hours(48);
/// After this long without activity of the program, `drive` takes its longest steps.
const IDLE_AFTER: Duration = Duration::from_mins(5);
/// The number of timeline entries that a failed test prints.
const LINES_SHOWN: usize = 40;

pub(super) struct Scheduler {
    pub(super) seed: u64,
    state: Watched<State>,
    /// Not part of the state, because control messages are also sent while that is locked.
    has_controls: AtomicBool,
}

pub(super) struct State {
    pub(super) world: World,
    /// `None` for a task that is running or has ended.
    tasks: Vec<Option<Task>>,
    /// The thread that has last advanced the cluster on purpose, or has created it.
    owner: ThreadId,
    /// The end of the current sleep of `drive`, which cannot tell how much of it has passed. Calls
    /// in the meantime take effect at its end, so that no timeout expires early.
    horizon: Time,
    /// When the program last got something.
    active_at: Time,
    pub(super) is_driven: bool,
}

impl Scheduler {
    pub(super) fn new(seed: u64) -> Self {
        let state = State {
            world: World::new(seed),
            tasks: Vec::new(),
            owner: thread::current().id(),
            horizon: Time::ZERO,
            active_at: Time::ZERO,
            is_driven: false,
        };
        Self {
            seed,
            state: Watched::new(state),
            has_controls: AtomicBool::new(false),
        }
    }

    /// Locks the state, after all earlier calls of the program have taken effect.
    pub(super) fn settle(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        let horizon = state.horizon;
        if state.world.env.now < horizon {
            while state.world.step(horizon) {}
        }
        while self.has_controls.swap(false, Ordering::AcqRel) {
            state.world.take_controls();
        }
        state
    }

    pub(super) fn run_for(&self, duration: Duration) {
        let mut state = self.settle();
        state.owner = thread::current().id();
        let end = state.world.env.now + duration;
        drop(state);
        self.advance(end, &|| false);
    }

    /// Returns how long `drive` sleeps next, in whole milliseconds, which is tokio's resolution.
    ///
    /// Requests wait for the end of the sleep, so it is short while they are likely. But an hour of
    /// short sleeps would take half a minute in a debug build.
    pub(super) fn plan_sleep(&self) -> Duration {
        const MILLISECOND: u64 = 1_000_000;
        let mut state = self.settle();
        let now = state.world.env.now;
        let step = match now.since(state.active_at) {
            Duration::ZERO => MILLISECOND,
            quiet if quiet < IDLE_AFTER => 10 * MILLISECOND,
            _ => 100 * MILLISECOND,
        };
        // Tests mostly act at round times, and then need not wait.
        let end = (now.as_nanos() / step + 1) * step;
        let nanos = end
            .min(state.world.next().0.as_nanos())
            .saturating_sub(now.as_nanos());
        let sleep = Duration::from_millis(nanos.div_ceil(MILLISECOND).max(1));
        state.horizon = now + sleep;
        sleep
    }

    /// Ends all agents, so that nothing waits for a cluster that has stopped advancing.
    pub(super) fn abort(&self) {
        let world = &mut self.state.lock().world;
        world.record("crash all, because of a panic while the cluster advanced".into());
        world.kill_all();
    }

    pub(super) fn stop_driving(&self) {
        self.state.lock().is_driven = false;
    }

    fn advance(&self, end: Time, is_ready: &dyn Fn() -> bool) {
        loop {
            let mut state = self.settle();
            let has_news = mem::take(&mut state.world.env.has_news);
            if has_news {
                state.active_at = state.world.env.now;
            }
            if mem::take(&mut state.world.env.has_log) || has_news {
                drop(state);
                self.run_tasks();
            } else if is_ready() || !state.world.step(end) {
                return;
            }
        }
    }

    fn run_tasks(&self) {
        let count = self.state.lock().tasks.len();
        for index in 0..count {
            let Some(mut task) = self.state.lock().tasks[index].take() else {
                continue;
            };
            if task() {
                self.state.lock().tasks[index] = Some(task);
            }
        }
    }
}

impl Simulation for Scheduler {
    fn wake(&self) {
        self.has_controls.store(true, Ordering::Release);
    }

    fn wait(&self, timeout: Duration, is_ready: &dyn Fn() -> bool) {
        let state = self.settle();
        let (now, owner) = (state.world.env.now, state.owner);
        drop(state);
        if is_ready() || timeout.is_zero() {
            return;
        }
        assert!(
            owner == thread::current().id(),
            "a second thread waits for a simulated agent, which would make the test nondeterministic. \
             Read the feed in the test's thread or in an async task"
        );
        // If this is a task, those after it have not had their turn yet.
        self.run_tasks();
        if timeout <= TIMEOUT_MAX {
            return self.advance(now + timeout, is_ready);
        }
        self.advance(now + WAIT_MAX, is_ready);
        assert!(
            is_ready(),
            "a blocking wait got nothing in one hour of simulated time. Is the agent paused, or does a loop \
             read `events()` to their end? Use `wait_for` with a timeout, or `.await` if another task has to act"
        );
    }

    fn spawn(&self, task: Task) {
        self.state.lock().tasks.push(Some(task));
    }
}

impl Drop for Scheduler {
    fn drop(&mut self) {
        if thread::panicking() {
            let env = &self.state.lock().world.env;
            let timeline = env.timeline.to_string();
            let lines = Vec::from_iter(timeline.lines());
            let last = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
            let (seed, now) = (self.seed, env.now);
            eprintln!("The cluster with seed {seed} was at {now}. Its timeline ends with:\n{last}");
        }
    }
}
