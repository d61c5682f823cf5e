//! Looks up host names for the core. A name server can hang, so each lookup has a thread, which wakes
//! the loop when the result is there.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};

use mio::Waker;
use villein_core::{Host, ResolveError, ResolveId};

use crate::limits::NAMES_WAITING_MAX;
use crate::os::errors::os_error;
use crate::os::resolve::{Query, STACK_BYTES};
use crate::os::shortage::Shortage;
use crate::os::threads;

/// The result of a lookup.
pub type Addrs = Result<Box<[SocketAddr]>, ResolveError>;

/// A command of the daemon that prints the addresses to join.
pub trait SeedCommand: Send + Sync {
    /// Returns the join target that stands for the command.
    fn label(&self) -> &str;
    /// Returns the addresses, with port 0 where none is named. It blocks, and may set a warning.
    fn resolve(&self, warning: &mut Option<String>) -> Addrs;
    /// Ends the run in progress.
    fn stop(&self);
}

/// A lookup that is running.
struct Lookup {
    id: ResolveId,
    name: String,
    result: Receiver<(Addrs, Option<String>)>,
}

/// A lookup that has ended.
pub(crate) struct Finished {
    pub(crate) id: ResolveId,
    pub(crate) name: String,
    pub(crate) result: Addrs,
    /// A line for the log.
    pub(crate) warning: Option<String>,
}

/// Resolves each name in a thread of its own, so that a slow lookup delays no other. The core has
/// at most one for each target, and one for a join command. So the limit of pending lookups is
/// only a safeguard.
pub(crate) struct Resolver {
    waker: Arc<Waker>,
    commands: Vec<Arc<dyn SeedCommand>>,
    pending: Vec<Lookup>,
    /// Why the last lookup got no thread, until the core is told.
    pub(crate) shortage: Option<Shortage>,
}

impl Drop for Resolver {
    fn drop(&mut self) {
        // Nobody would enforce a command's timeout after the agent's exit.
        self.commands.iter().for_each(|command| command.stop());
    }
}

impl Resolver {
    /// Creates a resolver without a thread.
    pub(crate) const fn new(waker: Arc<Waker>, commands: Vec<Arc<dyn SeedCommand>>) -> Self {
        Self {
            waker,
            commands,
            pending: Vec::new(),
            shortage: None,
        }
    }

    /// Starts a lookup. The waker wakes the loop when the result is available.
    ///
    /// # Errors
    /// Fails if too many lookups are pending, or if no thread can be started.
    pub(crate) fn ask(&mut self, id: ResolveId, host: Box<Host>) -> Result<(), ResolveError> {
        let name = host.name.clone();
        let refused = |why: &str| ResolveError(format!("lookup {name}: {why}"));
        if self.pending.len() == NAMES_WAITING_MAX {
            let why = format!("{NAMES_WAITING_MAX} other names are being looked up");
            return Err(refused(&why));
        }
        let (sender, result) = sync_channel(1);
        let command = self.commands.iter().find(|it| it.label() == name).cloned();
        let waker = Arc::clone(&self.waker);
        #[expect(clippy::disallowed_methods, reason = "runs in this new thread")]
        let spawned = threads::spawn("resolver", STACK_BYTES, move || {
            let mut warning = None;
            let addrs = match command {
                Some(command) => command.resolve(&mut warning),
                None => Query::new(&host.name, host.port)
                    .resolve_fully()
                    .map(Box::from)
                    .map_err(ResolveError),
            };
            if sender.send((addrs, warning)).is_ok() {
                // If this fails, the loop takes the result in its next iteration.
                let _ = waker.wake();
            }
        });
        if let Err(error) = spawned {
            self.shortage = Shortage::of_spawn(&error);
            return Err(refused(&format!("no thread for it: {}", os_error(&error))));
        }
        self.pending.push(Lookup { id, name, result });
        Ok(())
    }

    /// Drops the results of the lookups that are running.
    #[cfg(feature = "record")]
    pub(crate) fn reset(&mut self) {
        self.pending.clear();
    }

    /// Returns the next available result.
    pub(crate) fn take(&mut self) -> Option<Finished> {
        for index in 0..self.pending.len() {
            let (result, warning) = match self.pending[index].result.try_recv() {
                Ok(answer) => answer,
                Err(TryRecvError::Empty) => continue,
                Err(TryRecvError::Disconnected) => {
                    (Err(ResolveError("the resolver has ended".into())), None)
                }
            };
            let Lookup { id, name, .. } = self.pending.remove(index);
            return Some(Finished {
                id,
                name,
                result,
                warning,
            });
        }
        None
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
        let mut resolver = Resolver::new(waker, Vec::new());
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
            villein_testing::wait_for_events(&mut poll, &mut events);
        }
        assert_eq!(ask(&mut resolver, 1_000), Ok(()));
    }

    #[test]
    fn each_lookup_gets_its_own_result() {
        let mut poll = Poll::new().expect("a poll");
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).expect("a waker"));
        let mut resolver = Resolver::new(waker, Vec::new());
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
                Some(lookup) => found.push((lookup.id, lookup.result)),
                None => villein_testing::wait_for_events(&mut poll, &mut events),
            }
        }
        found.sort_by_key(|(id, _)| id.0);
        let want = ["127.0.0.9:7", "127.0.0.8:7"].map(|addr| addr.parse().expect("an address"));
        for (index, (id, result)) in found.into_iter().enumerate() {
            assert_eq!(
                (id, result),
                (ResolveId(index as u64), Ok([want[index]].into()))
            );
        }
        assert!(resolver.pending.is_empty());
    }
}
