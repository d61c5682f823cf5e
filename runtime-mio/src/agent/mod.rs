//! The interface for programs: an [`Agent`] and the types of its requests and results.
//!
//! An `Agent` is a handle, and the node lives in the thread of its driver. Each call sends a
//! [`Control`] message there, usually with a function for the replies. That function runs in the
//! driver's thread, and passes the result back through a [`Feed`] (`feed.rs`). Events take the same
//! way, through `readers.rs`. The simulated driver of `testing/` serves the same messages, so a
//! program cannot tell the two apart.
//!
//! `builder.rs` starts an agent, and `request.rs` sends a command. Most other files have one kind of
//! request each.

pub(crate) mod builder;
mod events;
pub(crate) mod feed;
mod join;
mod keys;
mod log;
mod members;
mod query;
pub(crate) mod readers;
mod request;
mod run;
mod stats;

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use villein_core::{Command, Contact, JoinTarget, Name, Node, Tags};

pub use builder::{Builder, Profile};
pub use events::{Event, Member, Missed, Query, Status, UserEvent};
pub use feed::{Feed, Iter, Pending};
pub use join::{JoinError, JoinErrorKind};
pub use keys::{KeyReport, Keys, new_key};
pub use log::LogLevel;
pub use query::{Answer, Question};
pub use request::Error;
pub use run::{Run, RunResult};
pub use stats::Stats;

use crate::agent::events::text;
use crate::agent::readers::{Reader, Readers};
use crate::agent::request::{done, request, request_or_warn_if_too_long};
use crate::driver::controls::{Control, Controls, Counters, Simulation};
use crate::driver::options::Exit;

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

/// What the clones of an [`Agent`] share. Dropping it ends the agent.
struct Running {
    name: String,
    addr: SocketAddr,
    controls: Controls,
    readers: Readers,
    /// The addresses of [`Builder::join`].
    join: Vec<JoinTarget>,
    crashes_on_drop: bool,
    replay: bool,
    /// The driver's thread. A simulated agent has none.
    thread: Option<JoinHandle<Exit>>,
    /// Keeps a simulated cluster running after the test has dropped its own handle.
    _simulation: Option<Arc<dyn Simulation>>,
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
    ///
    /// Unlike the handlers of `serf agent`, a feed gets each event at once, even one that coalesces.
    ///
    /// With [`Builder::replay`] or a [snapshot](Builder::snapshot), the first feed also has the user
    /// events that have arrived since the start. For the snapshot, an event counts as handled when it
    /// arrives, even if nobody has read it.
    ///
    /// This call [blocks briefly](crate#which-calls-block).
    pub fn events(&self) -> Feed<Event> {
        self.subscribe(None)
    }

    /// Returns all members that the cluster knows, sorted by name, also those that have failed or
    /// left. Returns none if the agent has ended. Members that failed before this agent started are
    /// listed without an event.
    ///
    /// This call [blocks briefly](crate#which-calls-block), unlike [`Agent::watch_members`].
    pub fn members(&self) -> Vec<Member> {
        self.inspect(|node, _| node.members().iter().map(Member::listed).collect())
            .unwrap_or_default()
    }

    /// Returns whether this member is in touch with its cluster, and so whether [`Agent::members`]
    /// can be trusted. [`Event::Contact`] reports each change. An agent that has ended is
    /// [`Contact::CutOff`]. The crate's documentation shows
    /// [how a service uses it](crate#when-this-member-is-cut-off).
    ///
    /// This call [blocks briefly](crate#which-calls-block).
    pub fn contact(&self) -> Contact {
        self.inspect(|node, _| node.contact())
            .unwrap_or(Contact::CutOff)
    }

    /// Returns a feed with the list of [`Agent::members`] now, and again whenever it changes. A new
    /// list replaces an unread one, so a slow reader skips to the latest. This call never blocks.
    ///
    /// ```no_run
    /// # async fn run(me: villein::Agent) {
    /// let mut watch = me.watch_members();
    /// while let Some(members) = watch.next().await {
    ///     println!("{} alive", members.iter().filter(|it| it.is_alive()).count());
    /// }
    /// # }
    /// ```
    pub fn watch_members(&self) -> Feed<Vec<Member>> {
        members::watch(&self.0.controls)
    }

    /// Waits until this agent knows another member that is alive, for `timeout` at most. It then
    /// also knows the rest of the cluster. The error has the reason, for example a wrong key. To
    /// learn the reason before the timeout, call [`Agent::join`]. After the timeout, the agent
    /// keeps trying to join.
    ///
    /// The first member of a cluster always gets the error. It cannot know whether the others have
    /// not started yet or are out of reach. A program that must not decide alone waits until
    /// [`Agent::members`] has a majority of the members that it expects.
    ///
    /// The kind of the error tells the normal start of the first member from a wrong configuration:
    ///
    /// ```no_run
    /// use villein::{Error, JoinErrorKind};
    ///
    /// # async fn run(me: villein::Agent) -> Result<(), Error> {
    /// match me.joined(std::time::Duration::from_secs(10)).await {
    ///     Err(Error::Join(error)) if error.kind() != JoinErrorKind::WrongKey => {
    ///         println!("starting alone: {error}");
    ///     }
    ///     result => result?,
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn joined(&self, timeout: Duration) -> Pending<()> {
        let attempt = self.join_command(self.0.join.clone());
        join::joined(&self.0.controls, timeout, attempt)
    }

    /// Joins the cluster of these addresses. The result is how many of them have answered. It is an
    /// error if none has.
    ///
    /// An address is a host name or an IP address, with a port if that differs from this agent's.
    /// [`Builder::join`] is the better way for addresses that are known at the start: it tries them
    /// until one answers.
    pub fn join(&self, addrs: impl IntoIterator<Item: fmt::Display>) -> Pending<u32> {
        let targets = addrs.into_iter().map(|it| it.to_string().as_str().into());
        join::join(&self.0.controls, self.join_command(targets.collect()))
    }

    /// Sends an event to all members, also to this one. The result arrives when the event is on its
    /// way. Name and payload can have about 480 bytes together, unless [`Builder::setting`] raises
    /// the limit.
    ///
    /// In the agent's first 5 seconds, an event waits for the join, or other members could skip it as
    /// outdated. Unlike `serf event`, it does not coalesce.
    ///
    /// Events with the same name and payload may count as one if they are sent at the same moment, or
    /// by members that cannot hear each other. If each of them matters, put a version into the payload.
    pub fn event(&self, name: impl AsRef<[u8]>, payload: impl AsRef<[u8]>) -> Pending<()> {
        let command = Command::UserEvent {
            name: name.as_ref().into(),
            payload: payload.as_ref().into(),
            coalesce: false,
        };
        request_or_warn_if_too_long(&self.0.controls, command, "event", text(name.as_ref()))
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
    /// If the function panics, that query gets no answer and the log has a warning. Later queries are
    /// answered again.
    ///
    /// **The thread has no async runtime**, so `tokio::spawn` panics in the function. A simulated
    /// cluster hides that, because it calls the function in the test's own thread, where a call
    /// such as `blocking_lock` panics instead. With tokio, answer [`Event::Query`] in a task.
    ///
    /// # Errors
    /// Fails if the system starts no thread.
    pub fn on_query<T: AsRef<[u8]>>(
        &self,
        name: impl Into<String>,
        mut answer: impl FnMut(&Query) -> T + Send + 'static,
    ) -> Result<(), Error> {
        let name = name.into();
        let queries = self.subscribe(Some(name.clone()));
        let respond = move |event| {
            if let Event::Query(query) = event {
                query.answer(answer(&query));
            }
        };
        let controls = self.0.controls.clone();
        let query = name.clone();
        let warn = move |message: &str| {
            let warning = format!("agent: The function for query '{query}' panicked: {message}");
            controls.notify(Control::Warn(warning));
        };
        let started = queries.consume(name, respond, warn);
        started.map_err(|error| Error::Refused(format!("the system starts no thread: {error}")))
    }

    /// Sets a tag of this member. The result arrives after the change has been sent to the others.
    /// An overloaded agent can refuse the change, or confirm it while it is still queued.
    pub fn set_tag(&self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Pending<()> {
        self.set_tags([(key, value)])
    }

    /// Sets several tags in one change, so that no member sees only some of them. Other tags stay.
    pub fn set_tags<K: Into<Vec<u8>>, V: Into<Vec<u8>>>(
        &self,
        tags: impl IntoIterator<Item = (K, V)>,
    ) -> Pending<()> {
        let pair = |(key, value): (K, V)| (key.into(), value.into());
        let set = Tags::from_iter(tags.into_iter().map(pair));
        let names = Vec::from_iter(set.keys().map(|key| text(key))).join(", ");
        let delete = Vec::new();
        let command = Command::SetTags { set, delete };
        request_or_warn_if_too_long(&self.0.controls, command, "the change of tag", names)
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
    /// has left, and later requests fail. To wait for that, use [`Agent::shutdown`].
    pub fn stop(&self) {
        self.0.controls.notify(Control::Leave);
    }

    /// Same as [`Agent::stop`], with a result that arrives when the agent has ended. Its port is then
    /// free, and dropping it takes no time. The result is always `Ok`.
    pub fn shutdown(&self) -> Pending<()> {
        let (sender, pending) = feed::pending(self.0.controls.simulation());
        self.0.readers.await_end(sender);
        self.stop();
        pending
    }

    /// Joins the cluster again after [`Agent::leave`]. The others see it soon after the result has
    /// arrived.
    pub fn rejoin(&self) -> Pending<()> {
        self.request(Command::Rejoin)
    }

    /// Estimates the time of a packet to a member and back, from the network coordinates. Returns
    /// `None` if one of the two members has none yet.
    ///
    /// This call [blocks briefly](crate#which-calls-block).
    pub fn round_trip(&self, name: &str) -> Option<Duration> {
        let name = Name::from(name);
        self.inspect(move |node, _| {
            let own = node.coordinate(&node.config().name)?;
            Some(own.distance(&node.coordinate(&name)?))
        })?
    }

    /// Returns the health score of this member: 0 is healthy. Up to 8 means that its process is
    /// slow, or that its network loses packets. The score is also 0 while no other member is alive,
    /// so use [`Agent::contact`] to find out whether this member is cut off.
    ///
    /// This call [blocks briefly](crate#which-calls-block).
    pub fn health(&self) -> u8 {
        self.inspect(|node, _| node.stats().health_score)
            .unwrap_or_default()
    }

    /// Returns counters and queue lengths, which are all zero if the agent has ended.
    ///
    /// This call [blocks briefly](crate#which-calls-block).
    pub fn stats(&self) -> Stats {
        let readers = self.0.readers.clone();
        self.inspect(move |node, counters| Stats::new(node, counters, &readers))
            .unwrap_or_default()
    }

    fn join_command(&self, targets: Vec<JoinTarget>) -> Command {
        let replay = self.0.replay;
        Command::Join { targets, replay }
    }

    fn subscribe(&self, only_query: Option<String>) -> Feed<Event> {
        let (reader, feed) = Reader::new(self.0.controls.simulation(), only_query);
        let readers = self.0.readers.clone();
        // Wait until the driver has added the reader, so that the feed cannot miss an event that is
        // sent right after this call.
        self.inspect(move |node, _| readers.add(reader, &node.members()));
        feed
    }

    fn request(&self, command: Command) -> Pending<()> {
        request(&self.0.controls, command, done)
    }

    /// Returns what a function reads from the node. Returns `None` if the agent has ended.
    fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Node, Counters) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, mut feed) = feed::feed(self.0.controls.simulation(), None);
        let inspect = move |node: &Node, counters| sender.send(read(node, counters));
        self.0.controls.notify(Control::Inspect(Box::new(inspect)));
        match self.0.controls.simulation() {
            // The result is there without advancing the cluster, which a read must not do.
            Some(_) => feed.wait_for(Duration::ZERO),
            None => feed.wait(),
        }
    }
}

impl Drop for Running {
    #[expect(clippy::disallowed_methods, reason = "runs in the program's threads")]
    fn drop(&mut self) {
        self.controls.notify(if self.crashes_on_drop {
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
