//! Makes your program a member of a [Serf](https://github.com/hashicorp/serf) cluster. It sees the
//! other members come and go, publishes tags, and sends and answers events and queries. HashiCorp's
//! agents are members like any other.
//!
//! ```no_run
//! use villein::{Agent, Event};
//!
//! # async fn run() -> Result<(), villein::Error> {
//! let me = Agent::builder("web-7").bind("10.0.0.7").join(["10.0.0.1"]).tag("role", "web").start()?;
//! let mut events = me.events();
//! me.event("deploy", "v2").await?;
//! while let Some(event) = events.next().await {
//!     match event {
//!         Event::Joined(member) => println!("{} joined: {:?}", member.name, member.tags),
//!         Event::Left(member) | Event::Failed(member) => println!("{} is gone", member.name),
//!         Event::User(event) if event.name == "stop" => break,
//!         Event::Query(query) if query.name == "version" => query.answer("0.3"),
//!         _ => {}
//!     }
//! }
//! me.leave().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Test your service
//!
//! With the feature `testing`, your tests get ordinary agents on a simulated network and clock. They
//! can cut it, crash hosts and lose packets, and a seed repeats the run. The guide is the documentation
//! of the module `testing`.
//!
//! ```test_harness
//! # use {std::time::Duration, tokio::time::sleep, villein::Agent};
//! #[tokio::test(start_paused = true)]
//! async fn a_partition_is_noticed() -> Result<(), villein::Error> {
//!     let cluster = villein::testing::Cluster::new(7);
//!     tokio::spawn(cluster.clone().drive(sleep));
//!     let a = cluster.start(Agent::builder("a"))?;
//!     let b = cluster.start(Agent::builder("b").join(["a"]))?;
//!     b.joined(Duration::from_secs(5)).await?;
//!
//!     cluster.cut(&["a"], &["b"]);
//!     sleep(Duration::from_secs(60)).await;
//!     assert!(!a.members()[1].is_alive());
//!     Ok(())
//! }
//! ```
//!
//! # Tasks and threads
//!
//! The agent runs in a thread of its own and needs no runtime. Requests return a [`Pending`]
//! result. A task awaits it, with tokio, smol or any other runtime. A thread calls
//! [`Pending::wait`]. The same program with threads:
//!
//! ```no_run
//! # use villein::{Agent, Event};
//! # fn run(me: Agent) -> Result<(), villein::Error> {
//! me.event("deploy", "v2").wait()?;
//! for event in me.events() {
//!     println!("{event:?}");
//! }
//! # Ok(())
//! # }
//! ```
//!
//! The agent answers other members even while your program is busy. If 4,096 events of one kind are
//! waiting, the next ones are dropped, and [`Event::Lost`] tells how many. More user events than that
//! can wait in a [`Feed`] while they fit into 4 MiB, the size of a member's memory of recent events.
//!
//! # Which calls block
//!
//! | Calls | How long they block their thread |
//! |---|---|
//! | `wait`, `wait_for`, iterating over a [`Feed`] | Until there is a result |
//! | [`Agent::members`], [`Agent::contact`], [`Agent::events`], [`Agent::on_query`], [`Agent::stats`], [`Agent::health`], [`Agent::round_trip`] | Until the agent has taken the earlier requests, which is brief except after a burst |
//! | [`Builder::start`] | While it resolves its own addresses and reads the snapshot |
//! | Dropping the last clone of an [`Agent`] | Until it has left |
//!
//! No other call blocks. In a task, prefer [`Agent::watch_members`] and [`Agent::shutdown`].
//!
//! # Queries
//!
//! ```no_run
//! # use villein::{Agent, Question};
//! # fn run(me: Agent) -> Result<(), villein::Error> {
//! // Answers in a thread of its own, so that it also answers while this thread waits below.
//! me.on_query("load", |_| "0.3")?;
//! let question = Question::new("load").to_tag("role", "^web$");
//! for answer in me.query(question).wait()? {
//!     println!("{}: {}", answer.from, answer.text());
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # The start
//!
//! [`Builder::start`] returns before the agent has joined. Until then it knows only itself. Its
//! events reach the others after the join, but nobody answers its queries. A program that makes
//! decisions about the whole cluster awaits [`Agent::joined`] first. Its [`JoinError`]
//! tells a wrong key from a cluster that does not run yet. [`Builder::snapshot`] remembers the members
//! for the next start.
//!
//! # When this member is cut off
//!
//! A service that divides its work among the members takes over the share of one that has failed.
//! But that member may be running behind a broken network, and needs half a minute to give up on
//! the others. It notices within three seconds that nobody answers, and should stop working then:
//!
//! ```no_run
//! use villein::{Agent, Contact, Event};
//!
//! # fn work_on_share_of(_: &[String]) {}
//! # fn stop_working() {}
//! # fn reload_progress() {}
//! # async fn run(me: Agent) {
//! let mut events = me.events();
//! while let Some(event) = events.next().await {
//!     if let Event::DeclaredFailed = event {
//!         // The others have done this member's jobs meanwhile.
//!         reload_progress();
//!     }
//!     match me.contact() {
//!         Contact::Connected | Contact::Alone => {
//!             let alive = me.members().into_iter().filter(|it| it.is_alive());
//!             work_on_share_of(&Vec::from_iter(alive.map(|it| it.name)));
//!         }
//!         _ => stop_working(),
//!     }
//! }
//! # }
//! ```
//!
//! The loop also waits while the member is [`Contact::Joining`]. Give every member join targets
//! other than itself, or a [snapshot](Builder::snapshot): otherwise one that restarts is
//! [`Contact::Alone`], and takes all the work until the others find it.
//!
//! **This is no lock.** It makes double work rare and short, but two members can still work on the
//! same job:
//!
//! - Members that are cut off together answer each other, and stay [`Contact::Connected`]. To stop
//!   them too, work only while a majority of the members that you expect are alive and not
//!   [suspected](Member::is_suspected). That can take half a minute.
//! - A process that was stalled continues its job before it can read any event.
//! - After an outage, the member lists differ for a few seconds.
//!
//! If a job must never run twice, use a lock or a conditional write in your database. Note also that
//! the last survivor of a cluster is `CutOff`, because it cannot tell whether the others have
//! crashed. [`Agent::force_leave`] of the failed members makes it [`Contact::Alone`], as long as they
//! are listed. If its last peer has left instead, it also becomes `Alone` once it has forgotten them.
//!
//! # The end
//!
//! When the last clone of an [`Agent`] is dropped, it leaves the cluster, and the others see
//! [`Event::Left`]. That blocks for about two seconds. In a task, await [`Agent::shutdown`] first,
//! and the drop takes no time. [`Agent::stop`] ends an agent with several clones, and all its feeds.
//! Call it before you wait for a thread that reads one.
//!
//! A program that ends without a leave is a failure for the others. They usually see
//! [`Event::Failed`] after four seconds, and after half a minute if few members are left. That also
//! happens if `main` returns while a thread has a clone, or if the program does not handle the
//! signals of Ctrl-C and `kill`.
//!
//! # Security
//!
//! Without a key, everyone who reaches the port can read and join. [`Builder::key`] encrypts all
//! traffic. [`new_key`] makes a key, and so does `serf keygen`.
//!
//! # Features
//!
//! - `testing`: a simulated cluster for your tests.
//! - `serde`: `Serialize` and `Deserialize` for [`Member`], [`UserEvent`], [`Answer`], [`Stats`],
//!   [`Profile`] and the other plain data. [`Event`] and [`Query`] have only `Serialize`.
//! - `tracing`: unless [`Builder::log`] is set, log lines become events of the crate `tracing`, with
//!   the target `villein` and the agent's name in the field `member`. They come from a thread of the
//!   agent, so they need a global subscriber.
//! - `record`: recordings for the simulator, with [`Builder::record`](Builder).

#![deny(clippy::print_stdout)]
// Tests may wait for files and threads.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

// The modules stand in layers: each imports only from those that follow it. A test checks that.
//
// testing  A simulated driver, for the tests of programs.
// agent    The interface for programs: `Agent`, `Builder`, and the feeds of events.
// driver   The poll loop around one node. Its header says which threads there are.
// gossip   Datagrams, streams and name lookups for the core.
// files    Snapshots, tags, keys and recordings.
// log      The log, its rate limits and its output.
// os       Clocks, threads, sockets and addresses.
// limits   The limits of the library. The daemon has its own.

#[cfg(feature = "testing")]
pub mod testing;

mod agent;

mod driver;

mod gossip;

mod files;

mod log;

mod os;

mod limits;

pub use agent::{
    Agent, Answer, Builder, Error, Event, Feed, Iter, JoinError, JoinErrorKind, KeyReport, Keys,
    LogLevel, Member, Missed, Pending, Profile, Query, Question, Run, RunResult, Stats, Status,
    UserEvent, WeakAgent, new_key,
};
pub use villein_core::Contact;
pub use villein_core::run::{Amount, RunStatus};

/// The layers below [`Agent`], on which `villein-daemon` builds. They change without notice.
///
/// They share one name here, because `use villein::*` must not bring a `log` into a program's scope.
#[doc(hidden)]
pub mod internal {

    pub mod driver {
        pub use crate::driver::*;
    }
    pub mod gossip {
        pub use crate::gossip::*;
    }
    pub mod files {
        pub use crate::files::*;
    }
    pub mod log {
        pub use crate::log::*;
    }
    pub mod os {
        pub use crate::os::*;
    }
    pub mod limits {
        pub use crate::limits::*;
    }
}
