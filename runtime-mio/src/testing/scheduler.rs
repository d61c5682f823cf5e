//! Advances a simulated cluster in the thread of the test.
//!
//! Real agents call the functions of `on_query` and `log` in threads. Here they are tasks, which may
//! use their agent. So:
//! - Tasks run and are dropped only while the state is unlocked.
//! - A task cannot wait for time to pass. Without a thread of its own, it would hold up all other
//!   tasks and the async runtime, and the test would see timeouts that real agents do not have.
//! - A call that only reads, such as `Agent::members`, runs no task, because its caller may hold a
//!   lock that the task needs.
//! - Requests are executed in the order of the calls, so a read between them does not change a run.

use std::collections::VecDeque;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::MutexGuard;
use std::thread::{self, ThreadId};
use std::time::Duration;

use villein_core::Time;

use crate::driver::controls::{Simulation, Task};
use crate::os::threads::{Watched, panic_message};
use crate::testing::hosts::HostId;
use crate::testing::world::World;

/// How far a wait without a timeout advances the cluster before it gives up.
const WAIT_MAX: Duration = Duration::from_hours(1);
/// A longer timeout counts as none, because simulating it would take minutes.
const TIMEOUT_MAX: Duration = Duration::from_hours(48);
/// The time that a blocking wait takes if its result is there, so that a retry loop makes progress.
const WAIT_MIN: Duration = Duration::from_micros(10);
/// Tasks that run or wait this often at one instant are in an endless loop.
const SPINS_MAX: u32 = 100_000;
/// After this long without activity of the program, `drive` takes its longest steps.
const IDLE_AFTER: Duration = Duration::from_secs(300);
/// The number of timeline entries that a failed test prints.
const LINES_SHOWN: usize = 40;

pub(super) struct Scheduler {
    pub(super) seed: u64,
    state: Watched<State>,
    /// For each waiting control message, the host that it is for. This has its own lock, because
    /// messages are also sent while `state` is locked.
    woken: Watched<VecDeque<HostId>>,
}

pub(super) struct State {
    pub(super) world: World,
    tasks: Vec<Task>,
    is_in_task: bool,
    /// How often tasks have run or waited again at the instant `spun_at`.
    spins: u32,
    spun_at: Time,
    /// The message of a panic while the cluster advanced. Async runtimes hide those, so the test's
    /// next call repeats it.
    panic: Option<String>,
    /// The only thread that may block on the cluster: the last one to call `run_for`, or else the
    /// one that created it.
    owner: ThreadId,
    /// The simulated time at which the current sleep of `Cluster::drive` ends. There is no way to
    /// tell how much of that sleep has passed, so calls during it take effect at its end. That way
    /// no timeout expires early.
    horizon: Time,
    /// When the program last got a reply or an event.
    active_at: Time,
    /// Set while a task runs `Cluster::drive`, which then advances the time.
    pub(super) is_driven: bool,
}

impl State {
    fn repeat_panic(&self) {
        if let Some(message) = &self.panic
            && !thread::panicking()
        {
            panic!("the cluster has stopped after a panic: {message}");
        }
    }

    fn count_spin(&mut self) {
        let now = self.world.env.now;
        if self.spun_at == now {
            self.spins += 1;
        } else {
            self.spun_at = now;
            self.spins = 0;
        }
        assert!(
            self.spins < SPINS_MAX,
            "a function of `on_query` or `log` keeps sending requests, so the simulated time cannot advance"
        );
    }
}

impl Scheduler {
    pub(super) fn new(seed: u64) -> Self {
        let state = State {
            world: World::new(seed),
            tasks: Vec::new(),
            is_in_task: false,
            spins: 0,
            spun_at: Time::ZERO,
            panic: None,
            owner: thread::current().id(),
            horizon: Time::ZERO,
            active_at: Time::ZERO,
            is_driven: false,
        };
        Self {
            seed,
            state: Watched::new(state),
            woken: Watched::default(),
        }
    }

    /// Locks the state, after all earlier calls of the program have taken effect.
    pub(super) fn settle(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.repeat_panic();
        let horizon = state.horizon;
        if state.world.env.now < horizon {
            while state.world.step(horizon) {}
        }
        // Use a closure, so that the lock is released before the loop's body runs. Handling a
        // message may send more.
        let next = || self.woken.lock().pop_front();
        while let Some(host) = next() {
            state
                .world
                .with_process(host, |process, env| _ = process.take_control(env));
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
        // End the sleep at a multiple of the step. Tests mostly act at round times, and their
        // requests then need not wait.
        let end = (now.as_nanos() / step + 1) * step;
        let nanos = end
            .min(state.world.next().at.as_nanos())
            .saturating_sub(now.as_nanos());
        let sleep = Duration::from_millis(nanos.div_ceil(MILLISECOND).max(1));
        state.horizon = now + sleep;
        sleep
    }

    pub(super) fn stop_driving(&self) {
        self.state.lock().is_driven = false;
    }

    /// Runs the simulation until `is_ready` returns `true`, or until the time `end`.
    ///
    /// After a panic this ends all agents, so that nothing waits for a cluster that has stopped.
    fn advance(&self, end: Time, is_ready: &dyn Fn() -> bool) {
        let Err(panic) = catch_unwind(AssertUnwindSafe(|| self.step_until(end, is_ready))) else {
            return;
        };
        let mut state = self.state.lock();
        state.panic = Some(panic_message(&*panic).into());
        state.world.kill_all();
        drop(state);
        resume_unwind(panic);
    }

    fn step_until(&self, end: Time, is_ready: &dyn Fn() -> bool) {
        loop {
            let mut state = self.settle();
            let has_output = mem::take(&mut state.world.env.has_program_output);
            let has_log = mem::take(&mut state.world.env.has_log_output);
            if has_output {
                state.active_at = state.world.env.now;
            }
            if has_output || has_log {
                drop(state);
                self.run_tasks();
            } else if is_ready() || !state.world.step(end) {
                return;
            }
        }
    }

    fn run_tasks(&self) {
        let mut state = self.state.lock();
        let mut tasks = mem::take(&mut state.tasks);
        state.is_in_task = true;
        drop(state);
        tasks.retain_mut(|task| task());
        let mut state = self.state.lock();
        state.is_in_task = false;
        // Tasks that were spawned meanwhile come last.
        state.tasks.splice(..0, tasks);
        if !self.woken.lock().is_empty() {
            state.count_spin();
        }
    }
}

impl Simulation for Scheduler {
    fn wake(&self, host: HostId) {
        self.woken.lock().push_back(host);
    }

    fn wait(&self, timeout: Duration, is_ready: &dyn Fn() -> bool) {
        let mut state = self.settle();
        if state.is_in_task {
            state.count_spin();
        }
        if timeout.is_zero() {
            return;
        }
        assert!(
            state.owner == thread::current().id(),
            "a second thread waits for a simulated agent, which would make the test nondeterministic. \
             Read the feed in the test's thread or in an async task"
        );
        if state.is_in_task {
            assert!(
                is_ready(),
                "a function of `on_query` or `log` cannot wait for the simulated network. Omit the `wait`, \
                 or answer `Event::Query` from `events()` in an async task"
            );
            return;
        }
        let now = state.world.env.now;
        drop(state);
        if is_ready() {
            return self.advance(now + WAIT_MIN.min(timeout), &|| false);
        }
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

    fn repeat_panic(&self) {
        self.state.lock().repeat_panic();
    }

    fn spawn(&self, task: Task) {
        self.state.lock().tasks.push(task);
    }
}

impl Drop for Scheduler {
    fn drop(&mut self) {
        let state = self.state.lock();
        if thread::panicking() || state.panic.is_some() {
            let env = &state.world.env;
            let lines = env.timeline.summary();
            let last = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
            let seed = self.seed;
            let now = env.now;
            eprintln!("The cluster with seed {seed} was at {now}. Its timeline ends with:\n{last}");
            if now == Time::ZERO && state.horizon == now && state.panic.is_none() {
                eprintln!("No time has passed. Spawn `Cluster::drive`, or call `run_for`.");
            }
        }
        state.repeat_panic();
    }
}
