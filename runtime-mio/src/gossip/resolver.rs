//! Looks up host names in a separate thread.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};

use mio::Waker;
use villein_core::io::{Host, ResolveError, ResolveId};

use crate::limits::NAMES_WAITING_MAX;
use crate::os::errors::os_error;
use crate::os::names::TargetNames;
use crate::os::threads;

/// Stack size of the thread in bytes. The system's resolver needs far less.
const STACK_BYTES: usize = 512 << 10;

/// The result of a lookup.
pub(crate) type Found = (ResolveId, Result<Box<[SocketAddr]>, ResolveError>);

/// Resolves names in a thread that starts with the first lookup and ends after the last one.
pub(crate) struct Resolver {
    waker: Arc<Waker>,
    worker: Option<Worker>,
}

struct Worker {
    names: SyncSender<(ResolveId, Box<Host>)>,
    found: Receiver<Found>,
    waiting: usize,
}

impl Resolver {
    /// Creates a resolver without a thread.
    pub(crate) const fn new(waker: Arc<Waker>) -> Self {
        Self {
            waker,
            worker: None,
        }
    }

    /// Queues a lookup. The waker wakes the loop when the result is available.
    ///
    /// # Errors
    /// Fails if too many lookups are pending, or if no thread can be started.
    pub(crate) fn ask(&mut self, id: ResolveId, host: Box<Host>) -> Result<(), ResolveError> {
        let name = host.name.clone();
        let refused = |why: &str| ResolveError(format!("lookup {name}: {why}"));
        let no_thread = |error| refused(&format!("no thread for it: {}", os_error(&error)));
        let worker = match &mut self.worker {
            Some(worker) => worker,
            none => none.insert(Worker::start(&self.waker).map_err(no_thread)?),
        };
        if worker.waiting == NAMES_WAITING_MAX {
            let why = format!("{NAMES_WAITING_MAX} other names are being looked up");
            return Err(refused(&why));
        }
        let sent = worker.names.try_send((id, host));
        sent.map_err(|_| refused("the resolver has ended"))?;
        worker.waiting += 1;
        Ok(())
    }

    /// Returns the next available result.
    pub(crate) fn take(&mut self) -> Option<Found> {
        let worker = self.worker.as_mut()?;
        let found = worker.found.try_recv();
        if found.is_ok() {
            worker.waiting -= 1;
        }
        if worker.waiting == 0 || found == Err(TryRecvError::Disconnected) {
            self.worker = None;
        }
        found.ok()
    }
}

impl Worker {
    fn start(waker: &Arc<Waker>) -> io::Result<Self> {
        let (names, asked) = sync_channel::<(ResolveId, Box<Host>)>(NAMES_WAITING_MAX);
        let (answers, found) = sync_channel(NAMES_WAITING_MAX);
        let waker = Arc::clone(waker);
        #[expect(clippy::disallowed_methods, reason = "runs in this new thread")]
        threads::spawn("resolver", STACK_BYTES, move || {
            let mut names = TargetNames::default();
            for (id, host) in asked {
                let result = names.look_up(&host.name, host.port).map_err(ResolveError);
                if answers.send((id, result)).is_err() || waker.wake().is_err() {
                    return;
                }
            }
        })?;
        Ok(Self {
            names,
            found,
            waiting: 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::{Events, Poll, Token};

    #[test]
    fn names_that_wait_are_bounded() {
        let mut poll = Poll::new().expect("a poll");
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).expect("a waker"));
        let mut resolver = Resolver::new(waker);
        let ask = |resolver: &mut Resolver, id| {
            resolver.ask(
                ResolveId(id),
                Box::new(Host {
                    name: "127.0.0.9".into(),
                    port: 7,
                }),
            )
        };
        // A lookup counts as pending until its result is taken, however fast it is.
        for id in 0..NAMES_WAITING_MAX as u64 {
            assert_eq!(ask(&mut resolver, id), Ok(()));
        }
        let refusal =
            format!("lookup 127.0.0.9: {NAMES_WAITING_MAX} other names are being looked up");
        assert_eq!(ask(&mut resolver, 1_000), Err(ResolveError(refusal)));
        let mut events = Events::with_capacity(1);
        while resolver.take().is_none() {
            crate::os::wait(&mut poll, &mut events);
        }
        assert_eq!(ask(&mut resolver, 1_000), Ok(()));
    }

    #[test]
    fn names_are_looked_up_by_a_thread_that_ends_with_the_last_of_them() {
        let mut poll = Poll::new().expect("a poll");
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).expect("a waker"));
        let mut resolver = Resolver::new(waker);
        for (id, name) in ["127.0.0.9", "127.0.0.8"].into_iter().enumerate() {
            let host = Host {
                name: name.to_owned(),
                port: 7,
            };
            resolver
                .ask(ResolveId(id as u64), Box::new(host))
                .expect("is asked");
        }
        let mut found = Vec::new();
        let mut events = Events::with_capacity(1);
        while found.len() < 2 {
            match resolver.take() {
                Some(answer) => found.push(answer),
                None => crate::os::wait(&mut poll, &mut events),
            }
        }
        let want = ["127.0.0.9:7", "127.0.0.8:7"].map(|addr| addr.parse().expect("an address"));
        for (index, (id, result)) in found.into_iter().enumerate() {
            assert_eq!(
                (id, result),
                (ResolveId(index as u64), Ok([want[index]].into()))
            );
        }
        assert!(
            resolver.worker.is_none(),
            "the thread has nothing left to do"
        );
    }
}
