//! The poll loop's side of the discovery: starts the thread, and chooses which addresses to join.
//!
//! Every agent answers every query, so the same addresses arrive once a minute. Each should be
//! joined once, and one that cannot be joined should be tried ever less often. An address waits in
//! [`Discovery::waiting`], and then has a [`Host`] state: `Joining`, followed by `Joined` or `Failed`.
//! Only one join is in progress at a time.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

use mio::{Poll, Waker};
use villein_core::error::JoinError;
use villein_core::internal::limits::JOIN_TARGETS_MAX;
use villein_core::{Name, Time};

use super::candidates::Candidates;
use super::links::Sockets;
use super::{Announcement, Found, MdnsOptions, Names, STACK_BYTES, WAKER, Worker};
use crate::limits::{
    MDNS_HOSTS_MAX, MDNS_JOIN_TARGETS_MAX, MDNS_JOINS_WAITING_MAX, MDNS_WAITING_MAX,
};
use villein::internal::os::clock::Clock;
use villein::internal::os::dns::Message;
use villein::internal::os::errors::os_error;
use villein::internal::os::threads;

/// Number of failures after which the delay between two attempts stops growing.
const FAILURES_MAX: u32 = 4;

/// State of a discovered address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Host {
    Joined,
    /// A join is in progress, after this number of failed attempts.
    Joining {
        failures: u32,
    },
    /// The last join failed. The next `wait` answers from this address are ignored.
    Failed {
        failures: u32,
        wait: u32,
    },
}

/// The discovery thread and the state of all discovered addresses.
pub(crate) struct Discovery {
    pub(crate) hosts: BTreeMap<SocketAddr, Host>,
    /// Addresses that have not been joined yet.
    pub(super) waiting: Candidates,
    /// `true` while a join is in progress.
    pub(crate) is_joining: bool,
    pub(crate) found: Receiver<Found>,
    /// Tells the thread of the agent's new address.
    moves: SyncSender<SocketAddr>,
    /// Tells the thread to end, once `waker` has woken it.
    pub(crate) stopped: Arc<AtomicBool>,
    pub(crate) waker: Arc<Waker>,
    pub(crate) thread: Option<JoinHandle<()>>,
}

impl Discovery {
    /// Starts the thread. It answers for `node` at `addr` and wakes the poll loop through `waker`.
    ///
    /// # Errors
    /// Returns upstream's message, if it has one (cli.md 3.3, step 13).
    pub(crate) fn start(
        options: MdnsOptions,
        node: &Name,
        addr: SocketAddr,
        waker: &Arc<Waker>,
    ) -> Result<Self, String> {
        let failed = |error: std::io::Error| os_error(&error);
        let names = Names::new(&options.cluster, node)?;
        let poll = Poll::new().map_err(failed)?;
        let own_waker = Arc::new(Waker::new(poll.registry(), WAKER).map_err(failed)?);
        let (sender, found) = sync_channel(MDNS_WAITING_MAX);
        let (moves, moved) = sync_channel(MDNS_WAITING_MAX);
        let stopped = Arc::new(AtomicBool::new(false));
        let mut worker = Worker {
            records: names.records(&options.cluster, addr),
            question: Message::query(&names.service).encode(),
            names,
            options,
            poll,
            sockets: Sockets::default(),
            clock: Clock::start(),
            next_query: Time::ZERO,
            report_at: None,
            report_by: Time::ZERO,
            hosts: Candidates::new(JOIN_TARGETS_MAX),
            answers_left: 0,
            renew_answers_at: Time::ZERO,
            failures: 0,
            found: sender,
            moved,
            loop_waker: Arc::clone(waker),
            stopped: Arc::clone(&stopped),
        };
        worker.follow_links();
        if worker.sockets.is_empty() {
            return Err("No multicast listeners could be started".to_owned());
        }
        let thread = threads::spawn("mdns", STACK_BYTES, move || worker.run()).map_err(failed)?;
        Ok(Self::new(found, moves, stopped, own_waker, Some(thread)))
    }

    pub(crate) const fn new(
        found: Receiver<Found>,
        moves: SyncSender<SocketAddr>,
        stopped: Arc<AtomicBool>,
        waker: Arc<Waker>,
        thread: Option<JoinHandle<()>>,
    ) -> Self {
        let waiting = Candidates::new(MDNS_JOINS_WAITING_MAX);
        Self {
            hosts: BTreeMap::new(),
            waiting,
            is_joining: false,
            found,
            moves,
            stopped,
            waker,
            thread,
        }
    }

    /// Answers with a new address from now on, and starts the discovery again.
    pub(crate) fn move_to(&mut self, addr: SocketAddr) {
        self.hosts.clear();
        self.is_joining = false;
        // Both fail only if the thread has ended, which has been reported.
        if self.moves.try_send(addr).is_ok() {
            let _ = self.waker.wake();
        }
    }

    /// Queues the discovered addresses that should be joined.
    pub(crate) fn enqueue(&mut self, found: Vec<Announcement>) {
        for Announcement { from, addr } in found {
            match self.hosts.get_mut(&addr) {
                Some(Host::Joined | Host::Joining { .. }) => (),
                Some(Host::Failed { failures: _, wait }) if *wait > 0 => *wait -= 1,
                Some(Host::Failed { .. }) | None => _ = self.waiting.insert(from, addr),
            }
        }
    }

    /// Returns the addresses to join next. Returns `None` if there are none or a join is in
    /// progress.
    pub(crate) fn next_join(&mut self) -> Option<Vec<SocketAddr>> {
        if self.is_joining {
            return None;
        }
        let next: Vec<_> = std::iter::from_fn(|| self.next_host())
            .take(MDNS_JOIN_TARGETS_MAX)
            .collect();
        if next.is_empty() {
            return None;
        }
        self.is_joining = true;
        Some(next)
    }

    /// Returns the next queued address. Skips addresses whose state cannot be stored because the
    /// table is full.
    pub(crate) fn next_host(&mut self) -> Option<SocketAddr> {
        while let Some(addr) = self.waiting.draw() {
            let failures = match self.hosts.get(&addr) {
                Some(Host::Failed { failures, .. }) => *failures,
                Some(Host::Joined | Host::Joining { .. }) | None => 0,
            };
            if self.hosts.contains_key(&addr)
                || self.hosts.len() < MDNS_HOSTS_MAX
                || self.forget_one()
            {
                self.hosts.insert(addr, Host::Joining { failures });
                return Some(addr);
            }
        }
        None
    }

    /// Returns `true` if a join can start now.
    pub(crate) fn has_next_join(&self) -> bool {
        !self.is_joining && !self.waiting.is_empty()
    }

    /// Removes the address with the most failed joins. Returns `false` if no join has failed.
    /// Without this, a host that announces invented agents could prevent the discovery of real
    /// ones.
    fn forget_one(&mut self) -> bool {
        let failed = self.hosts.iter().filter_map(|(addr, host)| match host {
            Host::Failed { failures, .. } => Some((*failures, *addr)),
            Host::Joined | Host::Joining { .. } => None,
        });
        let Some((_, addr)) = failed.max() else {
            return false;
        };
        self.hosts.remove(&addr);
        true
    }

    /// Stores the result of a join. A failed address is tried again at its next answer, then at
    /// every 2nd, 4th, 8th and finally 16th answer. This keeps agents that cannot be joined from
    /// filling the log.
    pub(crate) fn joined(&mut self, hosts: &[SocketAddr], failed: impl Fn(&SocketAddr) -> bool) {
        self.is_joining = false;
        for host in hosts {
            let Some(state) = self.hosts.get_mut(host) else {
                continue;
            };
            *state = match *state {
                Host::Joining { failures } if failed(host) => Host::Failed {
                    failures: failures + 1,
                    wait: (1 << failures.min(FAILURES_MAX)) - 1,
                },
                Host::Joining { .. } | Host::Joined | Host::Failed { .. } => Host::Joined,
            };
        }
    }
}

impl Drop for Discovery {
    #[expect(clippy::disallowed_methods, reason = "runs only at the end")]
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::Relaxed);
        if self.waker.wake().is_ok()
            && let Some(thread) = self.thread.take()
        {
            // This fails only if the thread has panicked, which has already been reported.
            let _ = thread.join();
        }
    }
}

/// Returns `true` if a join error is about this host. A contact error contains no port, so only the
/// IP address is compared.
pub(crate) fn concerns(error: &JoinError, host: &SocketAddr) -> bool {
    match error {
        JoinError::Resolve { target, reason: _ } => *target == host.to_string(),
        JoinError::Contact { host: ip, .. } => *ip == host.ip().to_string(),
    }
}
