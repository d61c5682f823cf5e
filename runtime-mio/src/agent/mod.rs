//! An agent as a part of a program.

mod builder;
mod events;
mod feed;
mod keys;
mod query;
mod request;
mod run;

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use villein_core::Time;
use villein_core::command::{Command, Reply};
use villein_core::types::{JoinTarget, Name};

pub use builder::{Builder, LogLevel, Profile};
pub use events::{Event, Member, Missed, Query, Status, UserEvent};
pub use feed::{Feed, Iter, Pending};
pub use keys::{KeyReport, Keys, new_key};
pub use query::{Answer, Question};
pub use request::Error;
pub use run::{Run, RunResult};

use crate::agent::events::{Readers, event_feed};
use crate::agent::request::{done, refusal, request};
use crate::driver::options::{Control, Controls, Exit};
use crate::os::clock::Clock;

/// This program's member of a cluster.
///
/// The agent runs in a thread of its own. So a program that is busy or blocked still counts as
/// alive. All clones are the same agent. When the last one is dropped, the agent leaves the
/// cluster, which takes about two seconds.
#[derive(Clone)]
pub struct Agent(Arc<Running>);

/// A handle of an [`Agent`] that does not keep it running, as `std::sync::Weak`.
#[derive(Clone)]
pub struct WeakAgent(Weak<Running>);

impl WeakAgent {
    /// Returns the agent. Returns `None` after its last clone was dropped.
    pub fn upgrade(&self) -> Option<Agent> {
        self.0.upgrade().map(Agent)
    }
}

impl fmt::Debug for WeakAgent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WeakAgent")
    }
}

struct Running {
    name: String,
    addr: SocketAddr,
    controls: Controls,
    readers: Readers,
    /// The addresses of [`Builder::join`].
    join: Vec<JoinTarget>,
    crashes_on_drop: bool,
    replay: bool,
    thread: Option<JoinHandle<Exit>>,
}

impl fmt::Debug for Agent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Agent")
            .field("name", &self.0.name)
            .field("addr", &self.0.addr)
            .finish_non_exhaustive()
    }
}

impl Agent {
    /// Creates the settings of an agent. Its name must be unique in the cluster.
    pub fn builder(name: impl Into<String>) -> Builder {
        Builder::new(name.into())
    }

    /// Returns a handle that does not keep the agent running.
    pub fn downgrade(&self) -> WeakAgent {
        WeakAgent(Arc::downgrade(&self.0))
    }

    /// Returns the name.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Returns the address at which other members reach this one.
    pub fn addr(&self) -> SocketAddr {
        self.0.addr
    }

    /// Returns everything that happens from now on. The feed begins with [`Event::Joined`] for each
    /// member that is alive, also for this one. When an event arrives, [`Agent::members`] already
    /// includes the change. The feed ends when the agent ends: after the last clone was dropped, or
    /// after [`Event::NameTaken`]. It does not end with [`Agent::leave`].
    pub fn events(&self) -> Feed<Event> {
        let (sender, feed) = event_feed();
        let readers = self.0.readers.clone();
        // This waits, because an event that is sent right after the call must not pass the feed.
        self.look(move |node| readers.add(sender, &node.members()));
        feed
    }

    /// Returns all members that the cluster knows, sorted by name, also those that have failed or
    /// left. Returns none if the agent has ended.
    pub fn members(&self) -> Vec<Member> {
        self.look(|node| {
            node.members()
                .iter()
                .map(|member| Member::of(&member.info))
                .collect()
        })
        .unwrap_or_default()
    }

    /// Waits until this agent knows another member that is alive, for `timeout` at most. It then
    /// also knows the rest of the cluster. The error has the reason, for example a wrong key.
    /// [`Agent::join`] returns it at once. The agent keeps trying after that.
    ///
    /// The first member of a cluster always gets the error. It cannot know whether the others have
    /// not started yet or are out of reach. A program that must not decide alone waits until
    /// [`Agent::members`] has a majority of the members that it expects.
    pub fn joined(&self, timeout: Duration) -> Pending<()> {
        let (sender, pending) = feed::pending();
        let (mut events, clock) = (self.events(), Clock::start());
        let (name, controls) = (self.0.name.clone(), self.0.controls.clone());
        let targets = (self.0.join.clone(), self.0.replay);
        let thread = thread::Builder::new()
            .name("joined".to_owned())
            .spawn(move || {
                let is_other =
                    |event| matches!(event, Event::Joined(member) if member.name != name);
                while let Some(event) =
                    events.wait_for(timeout.saturating_sub(clock.now().since(Time::ZERO)))
                {
                    if is_other(event) {
                        return sender.send(Ok(()));
                    }
                }
                // Another attempt has the reason.
                let reason = join(&controls, targets, |_, problems| {
                    let alone = "no other member has been found";
                    Err(Error::Join(if problems.is_empty() {
                        alone.to_owned()
                    } else {
                        problems
                    }))
                });
                sender.send(reason.wait().map(drop));
            });
        match thread {
            Ok(_) => pending,
            Err(error) => Pending::done(Err(no_thread(&error))),
        }
    }

    /// Joins the cluster of these addresses. The result is how many of them have answered. It is an
    /// error if none has.
    ///
    /// An address is a host name or an IP address, with a port if that is not 7946.
    /// [`Builder::join`] is the better way for addresses that are known at the start: it tries them
    /// until one answers.
    pub fn join<T: AsRef<str>>(&self, addrs: impl IntoIterator<Item = T>) -> Pending<u32> {
        let targets = addrs.into_iter().map(|addr| addr.as_ref().into()).collect();
        join(
            &self.0.controls,
            (targets, self.0.replay),
            |contacted, problems| {
                if contacted == 0 && !problems.is_empty() {
                    Err(Error::Join(problems))
                } else {
                    Ok(contacted)
                }
            },
        )
    }

    /// Sends an event to all members, also to this one. The result arrives when the event is on its
    /// way. Name and payload can have about 480 bytes together.
    pub fn event(&self, name: impl AsRef<[u8]>, payload: impl AsRef<[u8]>) -> Pending<()> {
        let (name, payload) = (name.as_ref().into(), payload.as_ref().into());
        self.request(Command::UserEvent {
            name,
            payload,
            coalesce: false,
        })
    }

    /// Sends a query to all members, or to those that the [`Question`] selects. The result is a
    /// feed of their answers. It ends when all members have answered, or with the timeout of the
    /// query. So it takes the whole time if one member has no answer. This member is one of them.
    ///
    /// Name and payload can have about 900 bytes together, and an answer, too.
    pub fn query(&self, question: impl Into<Question>) -> Pending<Feed<Answer>> {
        query::ask(&self.0.controls, question.into())
    }

    /// Runs a handler on the members that the [`Run`] selects, at most once on each, as `serf run`
    /// does. The feed has exactly one result for each of them, and then ends. Results are kept in
    /// memory until they are read. If the feed is dropped, no more members start.
    ///
    /// A member that is a program like this one sees the run as a query. Its answer is the output.
    ///
    /// ```no_run
    /// # fn run(me: villein::Agent) -> Result<(), villein::Error> {
    /// use villein::{Amount, Run, RunStatus};
    ///
    /// let run = Run::new("deploy").payload("v42").to_tag("role", "web").batch(Amount::Percent(10));
    /// for result in me.run(run).wait()? {
    ///     if result.status != RunStatus::Ok {
    ///         println!("{}: {} {}", result.member, result.status, result.reason);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use = "a run stops when nobody reads its results"]
    pub fn run(&self, run: impl Into<Run>) -> Pending<Feed<RunResult>> {
        run::start(&self.0.controls, run.into())
    }

    /// Answers all queries with this name by calling a function in a separate thread. So a program
    /// also answers its own queries while it waits for their answers. [`Agent::events`] has these
    /// queries, too.
    ///
    /// Call this once for each name, because a member can answer only once: a second function has
    /// no effect. A function that uses the agent holds a [`WeakAgent`], because the agent would
    /// never end with a clone in it:
    ///
    /// ```no_run
    /// # fn run(me: villein::Agent) -> Result<(), villein::Error> {
    /// let weak = me.downgrade();
    /// me.on_query("count", move |_| weak.upgrade().map_or(0, |me| me.members().len()).to_string())?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if the system starts no thread.
    pub fn on_query<T: AsRef<[u8]>>(
        &self,
        name: impl Into<String>,
        mut answer: impl FnMut(&Query) -> T + Send + 'static,
    ) -> Result<(), Error> {
        let (name, events) = (name.into(), self.events());
        let thread = thread::Builder::new().name(name.clone()).spawn(move || {
            for event in events {
                if let Event::Query(query) = event
                    && query.name == name
                {
                    query.answer(answer(&query));
                }
            }
        });
        thread.map(drop).map_err(|error| no_thread(&error))
    }

    /// Sets a tag of this member. The result arrives after the change has been sent to the others.
    pub fn set_tag(&self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Pending<()> {
        self.request(Command::SetTags {
            set: [(key.into(), value.into())].into(),
            delete: Vec::new(),
        })
    }

    /// Removes a tag of this member.
    pub fn remove_tag(&self, key: impl Into<Vec<u8>>) -> Pending<()> {
        self.request(Command::SetTags {
            set: [].into(),
            delete: vec![key.into()],
        })
    }

    /// Lists and replaces the encryption keys of all members.
    pub fn keys(&self) -> Keys<'_> {
        Keys(&self.0.controls)
    }

    /// Marks a failed member as left, so that the others stop trying to reach it. An unknown name
    /// is not an error.
    pub fn force_leave(&self, name: &str) -> Pending<()> {
        self.request(Command::ForceLeave {
            node: name.into(),
            prune: false,
        })
    }

    /// Leaves the cluster. The result arrives when the others know it. The agent keeps running, so
    /// that [`Agent::rejoin`] can join again. Events that it sends until then can be lost. To end
    /// it, drop it: that takes no time after a leave.
    pub fn leave(&self) -> Pending<()> {
        self.request(Command::Leave)
    }

    /// Leaves the cluster and ends the agent, also if there are other clones. All feeds end when it
    /// has left, and later requests fail.
    #[expect(clippy::disallowed_methods, reason = "runs in the program's threads")]
    pub fn stop(&self) {
        self.0.controls.send_waiting(Control::Leave);
    }

    /// Joins the cluster again after [`Agent::leave`]. The others see it soon after the result has
    /// arrived.
    pub fn rejoin(&self) -> Pending<()> {
        self.request(Command::Rejoin)
    }

    /// Estimates the time of a packet to a member and back, from the network coordinates. Returns
    /// `None` if one of the two members has none yet.
    pub fn round_trip(&self, name: &str) -> Option<Duration> {
        let name = Name::from(name);
        self.look(move |node| {
            let own = node.coordinate(&node.config().name)?;
            Some(own.distance(&node.coordinate(&name)?))
        })?
    }

    /// Returns the health score of this member: 0 is healthy. Up to 8 means that its process is
    /// slow, or that its network loses packets.
    pub fn health(&self) -> u8 {
        self.look(|node| node.stats().health_score)
            .unwrap_or_default()
    }

    fn request(&self, command: Command) -> Pending<()> {
        request(&self.0.controls, command, done)
    }

    /// Returns what a function reads from the node. Returns `None` if the agent has ended.
    #[expect(clippy::disallowed_methods, reason = "runs in the program's threads")]
    fn look<T: Send + 'static>(
        &self,
        read: impl FnOnce(&villein_core::Node) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, mut feed) = feed::feed(None);
        self.0
            .controls
            .send_waiting(Control::Look(Box::new(move |node| sender.send(read(node)))));
        feed.wait()
    }
}

/// Joins members. `read` gets the number of them that have answered, and the problems with the
/// others.
fn join(
    controls: &Controls,
    (targets, replay): (Vec<JoinTarget>, bool),
    read: fn(u32, String) -> Result<u32, Error>,
) -> Pending<u32> {
    request(controls, Command::Join { targets, replay }, move |reply| {
        let Reply::Joined { contacted, errors } = reply else {
            return Some(Err(refusal(reply)));
        };
        let problems: Vec<_> = errors.iter().map(ToString::to_string).collect();
        Some(read(contacted, problems.join("; ")))
    })
}

fn no_thread(error: &io::Error) -> Error {
    Error::Refused(format!("the system starts no thread: {error}"))
}

impl Drop for Running {
    #[expect(clippy::disallowed_methods, reason = "runs in the program's threads")]
    fn drop(&mut self) {
        self.controls.send_waiting(if self.crashes_on_drop {
            Control::Kill
        } else {
            Control::Leave
        });
        // A function that the agent calls may hold the last clone. The thread cannot wait for
        // itself.
        if let Some(thread) = self.thread.take()
            && thread.thread().id() != thread::current().id()
        {
            // A panic of the agent has already been printed.
            let _ = thread.join();
        }
    }
}
