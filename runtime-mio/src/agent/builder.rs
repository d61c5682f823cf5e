//! Settings and start of an agent.
//!
//! A [`Builder`] only collects values, so all errors come from the start. [`Builder::start`] opens the
//! sockets in the caller's thread, and then moves the driver into its own. `testing::Cluster` starts a
//! simulated agent from the same builder, and shares the functions `config` and `into_agent`.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use villein_core::config::{RetryJoin, SnapshotConfig};
use villein_core::internal::settings::agent_keys;
use villein_core::{Config, JoinTarget, Key, Level, Profile as CoreProfile};

use crate::agent::log::{LogLevel, LogLines, OnLog, Queued};
use crate::agent::readers::{EndFeeds, Readers};
use crate::agent::{Agent, Error, Running};
use crate::driver::Driver;
use crate::driver::controls::{Control, Controls};
use crate::driver::options::{Exit, Options, StartError};
use crate::driver::parts::{NoParts, Setup, Startup};
#[cfg(feature = "record")]
use crate::files::recorder::RecordOptions;
use crate::log::Logger;
use crate::os::address::{self, GOSSIP_PORT};

/// Time between two attempts to reach the addresses of [`Builder::join`].
const JOIN_INTERVAL: Duration = Duration::from_secs(5);
#[cfg(feature = "record")]
/// Bytes of a recording on the disk. The oldest part is deleted first.
const RECORD_BYTES: u64 = 1 << 30;

/// The settings of an agent. [`Agent::builder`] creates them and [`Builder::start`] starts the
/// agent. Clones share the function of [`Builder::log`].
#[derive(Clone)]
#[must_use]
pub struct Builder {
    pub(crate) name: String,
    pub(crate) bind: String,
    pub(crate) advertise: Option<String>,
    join: Vec<JoinTarget>,
    tags: Vec<(Vec<u8>, Vec<u8>)>,
    keys: Vec<String>,
    label: String,
    profile: Profile,
    settings: Vec<Setting>,
    pub(crate) snapshot: Option<PathBuf>,
    #[cfg(feature = "record")]
    pub(crate) record: Option<PathBuf>,
    log: Option<OnLog>,
    crashes_on_drop: bool,
    replay: bool,
}

/// One call of `Builder::setting`. It is a closure, so that the table of settings is linked only
/// into programs that call that method.
type Setting = Arc<dyn Fn(&mut Config) -> Result<(), String> + Send + Sync>;

/// The distances between the members. All members of a cluster need the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "lowercase")
)]
#[non_exhaustive]
pub enum Profile {
    /// One site.
    #[default]
    Lan,
    /// Distant sites. A failure is found later, and lost packets cause no false one.
    Wan,
    /// One machine, for tests. A failure is found sooner.
    Local,
}

impl FromStr for Profile {
    type Err = Error;

    /// Parses `lan`, `wan` or `local`, in any letter case.
    fn from_str(text: &str) -> Result<Self, Error> {
        match CoreProfile::from_name(&text.trim().to_ascii_lowercase()) {
            Some(CoreProfile::Lan) => Ok(Self::Lan),
            Some(CoreProfile::Wan) => Ok(Self::Wan),
            Some(CoreProfile::Local) => Ok(Self::Local),
            None => Err(Error::Start(format!(
                "unknown profile {text:?}. The profiles are: lan, wan, local"
            ))),
        }
    }
}

impl Builder {
    pub(super) fn new(name: String) -> Self {
        Self {
            name,
            bind: "0.0.0.0".to_owned(),
            advertise: None,
            join: Vec::new(),
            tags: Vec::new(),
            keys: Vec::new(),
            label: String::new(),
            profile: Profile::default(),
            settings: Vec::new(),
            snapshot: None,
            #[cfg(feature = "record")]
            record: None,
            log: None,
            crashes_on_drop: false,
            replay: false,
        }
    }

    /// Replaces the name, so that clones of one builder can start several agents.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets the address for the traffic with other members, with a port if that is not 7946. Port 0
    /// takes a free one, which [`Agent::addr`] returns. UDP and TCP are used. Without this setting,
    /// the agent listens on all addresses of the host, and advertises a private one. Unlike `serf agent`,
    /// it keeps that address if the host gets another, and only logs that a restart would choose the new one.
    pub fn bind(mut self, addr: impl fmt::Display) -> Self {
        self.bind = addr.to_string();
        self
    }

    /// Sets the address that other members use, if it is another one, for example because of NAT.
    ///
    /// Without a port it is 7946, as in Serf, and the log has a warning if another one is bound. If
    /// [`Builder::bind`] has port 0, it is the port that the system has chosen.
    pub fn advertise(mut self, addr: impl fmt::Display) -> Self {
        self.advertise = Some(addr.to_string());
        self
    }

    /// Adds members to join: host names or IP addresses, with a port if that differs from this agent's.
    /// Some of them are enough, and this member itself may be among them. They are tried until one
    /// answers, and again if the cluster is lost. [`Agent::joined`] waits for that.
    pub fn join(mut self, addrs: impl IntoIterator<Item: fmt::Display>) -> Self {
        let targets = addrs.into_iter().map(|it| it.to_string().as_str().into());
        self.join.extend(targets);
        self
    }

    /// Adds a tag, which all members see. All tags together have 512 bytes at most.
    pub fn tag(mut self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Self {
        self.tags.push((key.into(), value.into()));
        self
    }

    /// Adds an encryption key of the cluster in base64, as [`new_key`](crate::new_key) makes it.
    /// The first one encrypts, and all of them decrypt. Without a key, the traffic is not
    /// encrypted.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.keys.push(key.into());
        self
    }

    /// Sets the label of the cluster. Members with different labels ignore each other.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.label = label.into();
        self
    }

    /// Sets the profile of the cluster.
    pub const fn profile(mut self, profile: Profile) -> Self {
        self.profile = profile;
        self
    }

    /// Sets a protocol parameter or size limit by its key in the configuration of `serf agent`. It
    /// overrides the profile. [`Builder::start`] fails if the name or the value is invalid.
    ///
    /// ```
    /// let builder = villein::Agent::builder("web-7")
    ///     .setting("probe_interval", "2s")
    ///     .setting("suspicion_mult", 6)
    ///     .setting("query_response_size_limit", 65_536);
    /// ```
    ///
    /// | Type | Names |
    /// |---|---|
    /// | Bytes | `user_event_size_limit`, `query_size_limit`, `query_response_size_limit` |
    /// | Number | `indirect_checks`, `suspicion_mult`, `suspicion_max_mult`, `gossip_nodes`, `retransmit_mult` |
    /// | Duration | `probe_interval`, `probe_timeout`, `gossip_interval`, `gossip_to_dead`, `push_pull_interval`, `dead_reclaim`, `reconnect_interval`, `reconnect_timeout`, `tombstone_timeout`, `retry_interval`, `broadcast_timeout`, `refused_grace` |
    /// | Boolean | `disable_coordinates`, `disable_key_queries`, `disable_direct_send`, `disable_runs`, `disable_name_resolution`, `validate_node_names` |
    ///
    /// They mean the same as in the configuration files of `serf agent`. The prefix `gossip.` that
    /// some have there is optional, and `retry_interval` is 5 s by default. Zero is refused, because it
    /// means "not set" in those files. A negative duration turns off `gossip_to_dead`,
    /// `push_pull_interval`, `dead_reclaim` and `refused_grace`.
    pub fn setting(mut self, name: impl Into<String>, value: impl fmt::Display) -> Self {
        let name = name.into();
        let value = value.to_string();
        self.settings.push(Arc::new(move |config| {
            agent_keys::apply(&name, &value, config)
        }));
        self
    }

    /// Sets a file in which the agent remembers the members, so that it finds them again after a
    /// restart without [`Builder::join`]. This also works after it has left.
    ///
    /// A restarted agent then gets the user events that it has missed. With [`Builder::join`] and without
    /// [`Builder::replay`], it gets [`Event::Missed`](crate::Event::Missed) in place of those that are over
    /// 10 minutes old.
    pub fn snapshot(mut self, path: impl Into<PathBuf>) -> Self {
        self.snapshot = Some(path.into());
        self
    }

    /// Also receives the user events that were sent before the agent joined, as far as the cluster
    /// remembers them. With a [snapshot](Builder::snapshot), these are all that it has missed.
    ///
    /// They wait for the first call of [`Agent::events`], so you can await [`Agent::joined`] first.
    pub const fn replay(mut self) -> Self {
        self.replay = true;
        self
    }

    /// Sets a directory for a recording, which `sim replay` plays again. It contains the key and
    /// all messages. Only the newest GiB is kept. Needs the feature `record`.
    #[cfg(feature = "record")]
    pub fn record(mut self, directory: impl Into<PathBuf>) -> Self {
        self.record = Some(directory.into());
        self
    }

    /// Sets a function for log lines. It is called in a thread of its own, also after it has
    /// panicked. Without one, the lines go to `tracing` if that [feature](crate#features) is on.
    pub fn log(mut self, line: impl FnMut(LogLevel, &str) + Send + 'static) -> Self {
        self.log = Some(OnLog::new(line));
        self
    }

    /// Ends the agent without a leave when it is dropped, so that the others see a failure. This is
    /// for tests.
    pub const fn crash_on_drop(mut self) -> Self {
        self.crashes_on_drop = true;
        self
    }

    /// Starts the agent. It joins other members while the program goes on.
    ///
    /// # Errors
    /// Fails if an address is in use or not local, or if a setting is invalid.
    #[expect(clippy::disallowed_methods, reason = "runs in the program's threads")]
    pub fn start(mut self) -> Result<Agent, Error> {
        let bind = address::resolve(&self.bind)
            .map_err(|error| Error::Start(format!("bind address: {error}")))?;
        let advertise = self.advertise.as_deref().map(address::resolve).transpose();
        let advertise =
            advertise.map_err(|error| Error::Start(format!("advertised address: {error}")))?;
        let readers = Readers::new(self.catches_up());
        let mut options = self.take_driver_options(bind, advertise)?;
        options.feeds = Some(Box::new(readers.clone()));
        let driver = Driver::start(options, Embedded).map_err(failure)?;
        let addr = driver.gossip_addr();
        let controls = driver.controls();
        let feeds = EndFeeds(readers.clone());
        let run = move || {
            let _feeds = feeds;
            driver.run()
        };
        let thread = thread::Builder::new()
            .name("villein".to_owned())
            .spawn(run)
            .map_err(|error| Error::Start(error.to_string()))?;
        Ok(self.into_agent(bind.port(), addr, controls, readers, Some(thread)))
    }

    /// Returns the options of a real driver, and moves the paths and the log function into them.
    fn take_driver_options(
        &mut self,
        bind: SocketAddr,
        advertise: Option<SocketAddr>,
    ) -> Result<Options, Error> {
        let config = self.config(bind)?;
        let mut options = Options::new(config, bind);
        options.advertise = advertise;
        options.advertises_bound_port = self.advertises_no_port() && bind.port() == 0;
        options.files.snapshot = self.snapshot.take();
        #[cfg(feature = "record")]
        if let Some(directory) = self.record.take() {
            options.record = Some(RecordOptions {
                directory,
                limit: RECORD_BYTES,
            });
        }
        if let Some(on_log) = self.take_log() {
            options.log_level = Level::Debug;
            options.sink = Box::new(LogLines(on_log));
        } else {
            options.log_level = Level::Err;
            options.sink = Box::new(io::sink());
        }
        Ok(options)
    }

    /// Returns the handle of an agent whose driver has started.
    pub(crate) fn into_agent(
        self,
        bind_port: u16,
        addr: SocketAddr,
        controls: Controls,
        readers: Readers,
        thread: Option<JoinHandle<Exit>>,
    ) -> Agent {
        if self.advertises_no_port() && ![0, GOSSIP_PORT].contains(&bind_port) {
            controls.notify(Control::Warn(format!(
                "agent: Advertising {addr}, but listening on port {bind_port}. Unless that port is forwarded, add ':{bind_port}' to the advertised address"
            )));
        }
        Agent(Arc::new(Running {
            name: self.name,
            addr,
            _simulation: controls.simulation().and_then(|it| it.upgrade()),
            controls,
            readers,
            join: self.join,
            crashes_on_drop: self.crashes_on_drop,
            replay: self.replay,
            thread,
        }))
    }

    /// Returns `true` if the agent can get events from before its start.
    pub(crate) const fn catches_up(&self) -> bool {
        self.replay || self.snapshot.is_some()
    }

    pub(crate) fn take_log(&mut self) -> Option<OnLog> {
        #[cfg(feature = "tracing")]
        if self.log.is_none() {
            return Some(OnLog::tracing(self.name.clone()));
        }
        self.log.take()
    }

    pub(crate) fn advertises_no_port(&self) -> bool {
        self.advertise.as_deref().is_some_and(address::lacks_port)
    }

    /// Returns the configuration of the node. The driver sets the advertised address.
    pub(crate) fn config(&self, bind: SocketAddr) -> Result<Config, Error> {
        if let Some(error) = self.join.iter().find_map(|target| target.problem()) {
            return Err(Error::Start(format!("address to join: {error}")));
        }
        let profile = match self.profile {
            Profile::Lan => CoreProfile::Lan,
            Profile::Wan => CoreProfile::Wan,
            Profile::Local => CoreProfile::Local,
        };
        let mut config = Config::new(self.name.as_str().into(), bind.into(), profile);
        config.tags = self.tags.iter().cloned().collect();
        config.label = self.label.as_bytes().into();
        for key in &self.keys {
            config.keys.push(
                Key::from_base64(key)
                    .map_err(|error| Error::Start(format!("invalid key: {error}")))?,
            );
        }
        if !self.join.is_empty() {
            let targets = self.join.clone();
            config.serf.retry_join = Some(RetryJoin {
                targets,
                interval: JOIN_INTERVAL,
                max: 0,
                replay: self.replay,
            });
        }
        // Set `rejoin_after_leave`: an embedded agent leaves whenever its program stops, and must
        // still find the others at its next start.
        config.serf.snapshot = if self.snapshot.is_some() {
            Some(SnapshotConfig {
                rejoin_after_leave: true,
            })
        } else {
            None
        };
        config.delivery.replay = self.replay;
        for setting in &self.settings {
            setting(&mut config).map_err(Error::Start)?;
        }
        Ok(config)
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("name", &self.name)
            .field("bind", &self.bind)
            .finish_non_exhaustive()
    }
}

/// Sets up a driver for a program, which adds no parts.
struct Embedded;

impl Setup for Embedded {
    type Parts = NoParts;
    type Error = StartError;

    fn prepare_log(&mut self, logger: &mut Logger) {
        logger.set_format(Queued);
    }

    fn start(self, _: Startup<'_>) -> Result<NoParts, StartError> {
        Ok(NoParts)
    }
}

/// Converts a start error for the library's API, without the prefixes that `serf agent` prints,
/// such as `Failed to start the Serf agent`.
fn failure(error: StartError) -> Error {
    match error {
        StartError::Address(ErrorKind::AddrInUse, problem) => Error::AddressInUse(problem),
        other => Error::Start(other.problem()),
    }
}
