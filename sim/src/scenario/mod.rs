//! A scenario: the cluster, its network, the steps and the expectations. `parse/` reads it from
//! TOML, in the format that `sim/SCENARIOS.md` documents.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use villein_core::config::{SerfConfig, SwimConfig, Versions, Wire};
use villein_core::internal::saved_text::{SavedText, decode};
use villein_core::{JoinTarget, Level, Name, Profile, Tags, Time};

use crate::sys::read_bounded;
use crate::units::{Chance, Delay, TimeExt};

mod addresses;
mod agent_config;
#[cfg(feature = "cli")]
pub mod config_paths;
mod expect;
mod futile;
mod link;
mod node;
mod parse;
mod step;
mod steps;
mod uplink;
mod vacuous;
mod warning;
pub(crate) mod writer;

pub(crate) use addresses::{Address, addr, host_at, mapped, mapped_host};
use agent_config::AgentConfig;
#[cfg(feature = "cli")]
pub use agent_config::changes::{Change, changes, check_deployable};
#[cfg(feature = "cli")]
pub(crate) use agent_config::read::chooses_address;
#[cfg(feature = "cli")]
pub use agent_config::warnings::{added_warnings, agent_warnings};
pub use expect::{Counted, Expect, Expectation, Standing, TrafficUnit};
pub(crate) use link::LinkProperty;
pub use link::{Block, Link, LinkRule, Stateful};
pub(crate) use node::{config, entropy, gossip_addr, key, key_names, model_draw, seed};
pub(crate) use parse::{ACTIVITIES, expand, key_and_value, settings};
pub use parse::{ConfigList, config_lists, effective};
pub use parse::{Problem, ScenarioError};
pub use step::{Answer, DiskFault, Inquiry, KeyOperation, Rotate, Series, Step};
pub(crate) use step::{HostFault, Lasting, Rolling, Turn, Verb, across, one_way};
pub use steps::Steps;
pub(crate) use uplink::{Direction, Uplink, UplinkRule};
pub use vacuous::Vacuity;
pub(crate) use warning::WarningGroup;
pub use warning::{Doubt, Miss, NoEffectReason, RestartProgress, Separation, StepProblem, Warning};

/// The name of the user events and queries that a `forge` step sends.
pub(crate) const FORGED_NAME: &str = "forged";

/// The times between two scans for the host's address, as in `runtime-mio/src/driver/own_address/`:
/// the usual one, and that while the announced address is missing.
pub(crate) const SCAN_INTERVAL: Duration = Duration::from_secs(15);
pub(crate) const CONFIRM_INTERVAL: Duration = Duration::from_secs(5);

/// The beginning of a comment line in each scenario that `sim sweep` has drawn.
pub(crate) const DRAWN_MARK: &str = "# Drawn by `sim sweep`";

/// A host, identified by its index in the cluster's list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize)]
pub struct HostId(pub u32);

impl HostId {
    /// Returns the index.
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

impl From<HostId> for u32 {
    fn from(host: HostId) -> Self {
        host.0
    }
}

/// The direction from one host to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Route {
    pub(crate) from: HostId,
    pub(crate) to: HostId,
}

impl Route {
    pub(crate) const fn new(from: HostId, to: HostId) -> Self {
        Self { from, to }
    }

    /// Returns the way back.
    pub(crate) const fn reversed(self) -> Self {
        Self::new(self.to, self.from)
    }
}

/// An option of the command line that has changed a scenario.
#[derive(Clone, Debug)]
pub struct Flag {
    /// The option, such as `--set`.
    pub option: &'static str,
    /// Its value, as it was typed. Empty if it takes none.
    pub value: String,
}

impl Flag {
    /// Returns `true` if it changes what happens, rather than what is shown.
    pub fn changes_run(&self) -> bool {
        matches!(self.option, "--set" | "--previous")
    }
}

/// What the timeline of a run shows. It has no effect on the run.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// The nodes that it is about. `None` shows all.
    pub hosts: Option<Vec<HostId>>,
    /// The first time.
    pub from: Time,
    /// The last time. `None` is the end of the run.
    pub to: Option<Time>,
    /// `true` for every entry instead of the folded story.
    pub is_unfolded: bool,
    /// `true` if it has the packets.
    pub has_packets: bool,
}

impl Selection {
    /// Returns `true` if a time is selected. The timeline rounds times down to 10 ms, so `to` includes
    /// all that is shown with its time.
    pub(crate) fn has(&self, at: Time) -> bool {
        self.from <= at
            && self
                .to
                .is_none_or(|to| at.whole_millis() / 10 <= to.whole_millis() / 10)
    }

    /// Returns `true` if a selected node is involved in something.
    pub(crate) fn has_any(&self, is_involved: impl FnMut(HostId) -> bool) -> bool {
        self.hosts
            .as_ref()
            .is_none_or(|hosts| hosts.iter().copied().any(is_involved))
    }
}

/// Ports of the join targets in `agent_config`, each with the port that a load balancer forwards it to.
pub type JoinPorts = BTreeMap<u16, u16>;

/// A checked scenario.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// Path of the file, as given.
    pub file: String,
    /// Short title.
    pub title: String,
    /// `false` in a file of an earlier release, whose `event` steps coalesce only if they say so.
    pub(crate) coalesces_by_default: bool,
    /// `true` if a step that never acts and an expectation that checks nothing only get a warning.
    /// That suits a scenario whose parts a program has chosen.
    pub(crate) tolerates_idle_parts: bool,
    /// The scenario as its file has it, if the command line has changed it. A step that acts there only
    /// gets a warning if it never acts here.
    pub as_written: Option<Arc<Self>>,
    /// Seed to use if the command line gives none.
    pub seed: u64,
    /// Number of plays per `sim run`: 2 shows that the scenario is deterministic, 1 is for
    /// scenarios that take long.
    pub plays: u8,
    /// End of the scenario.
    pub until: Time,
    /// Minimum level of the nodes' log lines in the timeline. `None` shows no log lines.
    pub logs: Option<Level>,
    /// What the timeline shows.
    pub selection: Selection,
    /// The options of the command line that have changed the scenario.
    pub flags: Vec<Flag>,
    /// The profile of the cluster. A node can have another one from its `agent_config`.
    pub profile: Profile,
    /// The way in which the cluster forms.
    pub start: Start,
    join_ports: JoinPorts,
    /// The keys of `agent_config` for which each host has a value of its own.
    per_host: BTreeSet<&'static str>,
    /// `true` if nodes with the same `discover` name find each other.
    has_mdns: bool,
    /// `true` if a process gets the files of the last one with its name, whichever host that ran on.
    pub disk_follows_name: bool,
    /// The nodes.
    pub nodes: Vec<NodeSpec>,
    /// Default properties of the links.
    pub link: Link,
    /// Changes of some links. Later rules override earlier ones.
    pub rules: Vec<LinkRule>,
    /// The uplinks at the start.
    pub(crate) uplinks: Vec<UplinkRule>,
    /// The steps, sorted by time.
    pub steps: Steps,
    /// The expectations, in the order of the file.
    pub expects: Vec<Expect>,
    /// Warnings about values that are valid, but probably mean something else than intended.
    pub(crate) doubts: BTreeSet<Warning>,
}

/// The way in which the cluster forms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The nodes start at 0 s. All others join the first one within a second.
    Join,
    /// The nodes have formed a cluster over a perfect network before 0 s.
    Joined,
    /// The nodes start at 0 s. They join others only if a step or a retry-join asks for it.
    Apart,
}

/// The program that a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Like {
    /// Villein's core, as in production.
    Villein,
    /// The model of HashiCorp's Serf 0.9.
    Serf,
}

impl Like {
    /// All programs by their names.
    pub(crate) const ALL: [(&str, Self); 2] =
        [("villein", Self::Villein), ("serf-0.9", Self::Serf)];

    /// Returns the name that a scenario uses.
    pub const fn name(self) -> &'static str {
        Self::ALL[self as usize].0
    }
}

/// A gateway that translates the addresses of the hosts behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Nat {
    /// Number of the gateway. Hosts behind the same one reach each other directly.
    pub gateway: u32,
    /// `true` if the host's own address can be reached from outside.
    pub forward: bool,
    /// Time for which answers to a datagram are let in.
    pub timeout: Duration,
}

/// The settings of one node.
#[derive(Clone, Debug)]
pub struct NodeSpec {
    /// Name of the node.
    pub name: String,
    /// The files that the other fields start from.
    pub(crate) agent_config: Option<Arc<AgentConfig>>,
    /// `true` if those are the files of `--previous`.
    pub has_previous_config: bool,
    /// Profile with the default timings.
    pub profile: Profile,
    /// The protocol versions that it announces.
    versions: Versions,
    /// The nodes that the join targets of its files stand for.
    join_targets: Option<Vec<JoinTarget>>,
    /// `true` if the scenario gives it a `retry_join`, which replaces that of its files.
    has_own_retry_join: bool,
    /// The targets of the join at each start. The process exits if none responds.
    pub start_join: Vec<JoinTarget>,
    /// `true` if SIGTERM makes it leave.
    pub leave_on_terminate: bool,
    /// The program.
    pub like: Like,
    /// Settings for failure detection and gossip.
    pub swim: SwimConfig,
    /// Settings for Serf: events, queries, reaping and reconnects.
    pub serf: SerfConfig,
    /// The agent's `retry_interval` and `retry_max_attempts`. They override those of `retry_join`.
    retry_interval: Option<Duration>,
    retry_max: Option<u32>,
    /// The agent's setting, which overrides that of `snapshot`.
    rejoin_after_leave: Option<bool>,
    /// Which events and runs Villein's agent delivers.
    pub delivery: villein_core::config::DeliveryConfig,
    /// The address of a load balancer that passes TCP connections on to this host.
    pub balancer: Option<SocketAddr>,
    /// Tags at the start.
    pub tags: Tags,
    /// Label of the cluster. Nodes with different labels ignore each other.
    pub label: String,
    /// Name of the first key. `None` disables encryption.
    pub key: Option<String>,
    /// Gossip encoding of Villein's agent.
    pub wire: Wire,
    /// `true` if the agent listens on all addresses, as without `bind`. It then announces its IPv4
    /// address in 16 bytes.
    pub any_address: bool,
    /// The address that the agent announces instead of its own.
    pub advertise: Option<SocketAddr>,
    /// The gateway in front of the host.
    pub nat: Option<Nat>,
    /// `true` if a step moves the host to its second address.
    pub(crate) moves: bool,
    /// `true` if packets in memberlist's encoding are compressed.
    pub compress: bool,
    /// `true` if the node stores its incarnation on its disk.
    pub persist: bool,
    /// `true` if the node starts only with a `restart` step.
    pub down: bool,
    /// Clock drift in parts per million. A clock with positive drift runs fast.
    pub drift_ppm: i32,
    /// Responses to queries by name, as from an agent with event handlers.
    pub answers: BTreeMap<String, HandlerAnswer>,
    /// The limits of those handlers.
    pub concurrency: Concurrency,
}

impl NodeSpec {
    /// Returns `true` if a new process joins others without a command.
    pub const fn joins_by_itself(&self) -> bool {
        self.serf.retry_join.is_some() || !self.start_join.is_empty()
    }
}

/// The numbers of handlers that an agent runs at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Concurrency {
    /// The agent's `event_handler_concurrency`.
    pub events: usize,
    /// Its `run_concurrency`. With 0, runs wait among the events.
    pub runs: usize,
}

impl Concurrency {
    /// The default of Villein's agent, and all that HashiCorp's can do.
    pub(crate) const ONE_AT_A_TIME: Self = Self { events: 1, runs: 0 };
}

/// The response of a query handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandlerAnswer {
    /// Payload of the response.
    pub payload: String,
    /// Time that the handler takes.
    pub after: Delay,
    /// Its exit code. A handler that fails does not respond to a query.
    pub exit: i32,
    /// If set, a run that succeeds ends the process, and a new one starts after this time.
    pub restart: Option<Delay>,
}

impl Scenario {
    /// Reads a scenario file.
    ///
    /// # Errors
    /// Returns the file, the line, the problem and what would be valid.
    pub fn load(path: &Path) -> Result<Self, ScenarioError> {
        Self::parse(&path.display().to_string(), &Self::read(path)?)
    }

    /// Returns the text of a scenario file.
    ///
    /// # Errors
    /// The file cannot be read, is too large, or is neither UTF-8 nor UTF-16 with a byte-order mark.
    pub fn read(path: &Path) -> Result<String, ScenarioError> {
        Self::read_up_to(path, Self::FILE_BYTES_MAX)
    }

    /// The size limit of a scenario file. Parsing one takes 20 times its size.
    pub const FILE_BYTES_MAX: usize = 8 << 20;

    /// Same as [`Scenario::read`], for a text file with another limit.
    ///
    /// # Errors
    /// As for [`Scenario::read`].
    pub fn read_up_to(path: &Path, bytes_max: usize) -> Result<String, ScenarioError> {
        let file = path.display().to_string();
        let wrong = |line, problem: String| ScenarioError::new(file.clone(), line, problem);
        let bytes = read_bounded(path, bytes_max)
            .map_err(|error| wrong(0, format!("cannot be read: {error}")))?;
        let SavedText { text, invalid_line } = decode(&bytes);
        if let Some(line) = invalid_line {
            let problem = "a character is not UTF-8: save the file as UTF-8";
            return Err(wrong(line, problem.to_owned()));
        }
        Ok(text)
    }

    /// Parses a scenario. Errors and reports refer to it as `file`.
    ///
    /// # Errors
    /// As for [`Scenario::load`].
    pub fn parse(file: &str, text: &str) -> Result<Self, ScenarioError> {
        Self::parse_with(file, text, &[])
    }

    /// Parses a scenario, and overrides some of its keys for all nodes. Each setting has the form
    /// `key=value`. Of two with one key, the later one counts.
    ///
    /// # Errors
    /// As for [`Scenario::load`]. An invalid setting takes the place of the file.
    pub fn parse_with(file: &str, text: &str, settings: &[String]) -> Result<Self, ScenarioError> {
        Self::parse_rollout(file, text, settings, &[])
    }

    /// Like [`Scenario::parse_with`]. The nodes with `previous = true` get these files, if there are
    /// any, in the place of their `agent_config`.
    ///
    /// # Errors
    /// As for [`Scenario::parse_with`].
    pub fn parse_rollout(
        file: &str,
        text: &str,
        settings: &[String],
        previous: &[PathBuf],
    ) -> Result<Self, ScenarioError> {
        parse::scenario(file, text, settings, None, previous)
    }

    /// Parses a scenario whose `agent_config` may have only the `readable` paths.
    ///
    /// # Errors
    /// As for [`Scenario::load`].
    pub fn parse_confined(
        file: &str,
        text: &str,
        readable: &[String],
    ) -> Result<Self, ScenarioError> {
        parse::scenario(file, text, &[], Some(readable), &[])
    }

    /// Limits the timeline to the steps, and to the entries of these nodes or about them.
    ///
    /// # Errors
    /// Returns the unknown name and the valid ones.
    pub fn show_only(&mut self, words: &[String]) -> Result<(), String> {
        self.selection.hosts = parse::selected(&self.nodes, words)?;
        Ok(())
    }

    /// Returns the nodes that a word selects, or `None` if it is invalid.
    pub fn select(&self, word: &str) -> Option<Vec<HostId>> {
        parse::selected(&self.nodes, &[word.to_owned()]).ok()?
    }

    /// Returns the same scenario with `coalesce = false` in each `event` step that does not have that
    /// key, and the lines of those steps. Returns `None` if that would change nothing.
    pub(crate) fn without_implied_coalescing(&self) -> Option<(Self, Vec<usize>)> {
        let steps = self.steps.distinct();
        let implied = steps.filter(|it| matches!(it.verb, Verb::Event { coalesce: None, .. }));
        let lines = BTreeSet::from_iter(implied.map(|it| it.line));
        (self.coalesces_by_default && !lines.is_empty()).then(|| {
            let plain = Self {
                coalesces_by_default: false,
                ..self.clone()
            };
            (plain, Vec::from_iter(lines))
        })
    }

    /// Returns the same scenario with `coalesce = false` in all `event` steps, unless none coalesces.
    pub(crate) fn without_coalescing(&self) -> Option<Self> {
        let mut steps = self.steps.to_vec();
        let mut has_changed = false;
        for step in &mut steps {
            if let Verb::Event { coalesce, .. } = &mut step.verb {
                has_changed |= coalesce.replace(false).unwrap_or(self.coalesces_by_default);
            }
        }
        has_changed.then(|| Self {
            steps: Steps::new(steps),
            ..self.clone()
        })
    }

    /// Returns the values of `--set`.
    pub fn settings(&self) -> impl Iterator<Item = &str> {
        let flags = self.flags.iter().filter(|flag| flag.option == "--set");
        flags.map(|flag| flag.value.as_str())
    }

    /// Returns the verbs of all steps, with those that `rolling` steps consist of.
    pub(crate) fn verbs(&self) -> impl Iterator<Item = &Verb> + Clone {
        self.steps.iter().flat_map(|step| step.verb.with_parts())
    }

    /// Returns `true` if any of those verbs passes a test. Repeated steps are tested only once.
    pub(crate) fn has_verb(&self, test: impl FnMut(&Verb) -> bool) -> bool {
        let steps = self.steps.distinct();
        steps.flat_map(|step| step.verb.with_parts()).any(test)
    }

    /// Returns `true` if an attacker forges messages that the nodes can decrypt.
    pub(crate) fn has_keyed_attacker(&self) -> bool {
        self.has_verb(|verb| matches!(verb, Verb::Forge { key: true, .. }))
    }

    /// Returns `true` if a node runs the model of HashiCorp's agent at any time.
    pub(crate) fn has_model(&self) -> bool {
        let starts_one = |verb: &Verb| {
            matches!(
                verb,
                Verb::Restart {
                    like: Some(Like::Serf),
                    ..
                }
            )
        };
        self.nodes.iter().any(|node| node.like == Like::Serf) || self.has_verb(starts_one)
    }

    /// Parses a scenario that the simulator has written for a measurement.
    pub(crate) fn generated(text: &str) -> Self {
        Self::parse("experiment", text).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Returns the file, with the title if there is one.
    pub(crate) fn heading(&self) -> String {
        match self.title.as_str() {
            "" => self.file.clone(),
            title => format!("{} ({title})", self.file),
        }
    }

    /// Returns the names of all hosts in their order.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().map(|node| node.name.as_str())
    }

    /// Returns the hosts by their names.
    pub(crate) fn places(&self) -> BTreeMap<Name, HostId> {
        self.names().map(Name::from).zip(self.hosts()).collect()
    }

    /// Returns the name of a host.
    pub fn name(&self, host: HostId) -> &str {
        &self.nodes[host.index()].name
    }

    /// Returns the handler that a host has for the queries and runs with this name.
    pub(crate) fn answer(&self, host: HostId, name: &[u8]) -> Option<&HandlerAnswer> {
        let answers = &self.nodes[host.index()].answers;
        answers.get(&*String::from_utf8_lossy(name))
    }

    /// Returns `true` if the agent on a host chooses its address, as it does without `bind`.
    pub(crate) fn chooses_address(&self, host: HostId) -> bool {
        let node = &self.nodes[host.index()];
        node.any_address && node.advertise.is_none()
    }

    /// Returns the address that the agent on a host announces, unless the host has moved.
    pub(crate) fn announced(&self, host: HostId) -> SocketAddr {
        let advertise = self.nodes[host.index()].advertise;
        advertise.unwrap_or_else(|| addr(host))
    }

    /// Returns `true` if two hosts have the same label, which makes them one cluster.
    pub(crate) fn is_one_cluster(&self, one: HostId, other: HostId) -> bool {
        self.nodes[one.index()].label == self.nodes[other.index()].label
    }

    fn is_stateful(&self) -> bool {
        let mut changes = self.link_rules().filter_map(|rule| rule.stateful);
        self.link.stateful.is_on() || changes.any(Stateful::is_on)
    }

    /// Returns the members that are not always at the address of their own host.
    pub(crate) fn movers(&self) -> BTreeSet<Name> {
        let moved = self.verbs().filter_map(|verb| match verb {
            Verb::Restart { name, .. } => name.as_deref(),
            _ => None,
        });
        let nodes = self.nodes.iter();
        let elsewhere = nodes.filter(|node| node.moves || node.advertise.is_some());
        moved
            .chain(elsewhere.map(|node| &*node.name))
            .map(Name::from)
            .collect()
    }

    /// Returns `true` if a gateway or a filter has to remember which hosts have sent datagrams.
    pub(crate) fn tracks_flows(&self) -> bool {
        self.is_stateful() || self.nodes.iter().any(|node| node.nat.is_some())
    }

    /// Returns the rules about links from the start, and then those of the steps.
    pub(crate) fn link_rules(&self) -> impl Iterator<Item = &LinkRule> {
        let stepped = self.verbs().filter_map(|verb| match verb {
            Verb::Link(rule) => Some(rule),
            _ => None,
        });
        self.rules.iter().chain(stepped)
    }

    /// Returns `true` if chance decides whether a message arrives, or what an attacker sends.
    pub(crate) fn has_random_faults(&self) -> bool {
        let is_unreliable = |link: Link| {
            [
                link.loss,
                link.corrupt,
                link.truncate,
                link.refuse,
                link.reset,
            ]
            .into_iter()
            .any(|chance| chance != Chance(0))
        };
        let changed = self.link_rules().map(|rule| {
            let mut link = self.link;
            rule.apply(&mut link);
            link
        });
        self.has_attacker() || changed.chain([self.link]).any(is_unreliable)
    }

    /// Returns `true` if a step sends forged packets.
    pub(crate) fn has_attacker(&self) -> bool {
        self.has_verb(|verb| matches!(verb, Verb::Forge { .. }))
    }

    /// Returns all hosts.
    pub fn hosts(&self) -> impl Iterator<Item = HostId> + Clone + use<> {
        (0..u32::try_from(self.nodes.len()).unwrap_or(u32::MAX)).map(HostId)
    }
}
