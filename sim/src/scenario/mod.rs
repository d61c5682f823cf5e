//! A scenario: the cluster, its network, the steps and the expectations. `scenarios/README.md`
//! documents the format.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;

use villein_core::config::{Profile, SerfConfig, SwimConfig, Wire};
use villein_core::event::Status;
use villein_core::log::Level;
use villein_core::settings::Tunable;
use villein_core::types::{Name, Tags};

use crate::faults::{Counter, Faults};
use crate::units::Delay;

mod addresses;
mod expect;
mod link;
mod node;
mod parse;
pub(crate) mod script;
mod step;

pub(crate) use addresses::{addr, host_at, mapped, mapped_host};
pub use expect::{Counted, Expect, Expectation, Standing};
pub use link::{Block, Link, LinkRule, Stateful};
pub(crate) use node::{config, key, model_draw, seed};
pub use parse::ScenarioError;
pub use parse::effective;
pub(crate) use parse::{ACTIVITIES, expand, key_and_value, settings};
pub use step::{Answer, DiskFault, KeyOperation, Rolling, Step, Verb};
pub(crate) use step::{across, one_way};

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

/// A checked scenario.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// Path of the file, as given.
    pub file: String,
    /// Short title.
    pub title: String,
    /// Seed to use if the command line gives none.
    pub seed: u64,
    /// Number of plays per `sim run`: 2 shows that the scenario is deterministic, 1 is for
    /// scenarios that take long.
    pub plays: u8,
    /// End of the scenario, in nanoseconds.
    pub until: u64,
    /// Minimum level of the nodes' log lines in the timeline. `None` shows no log lines.
    pub logs: Option<Level>,
    /// The nodes that the timeline is about. `None` shows all.
    pub shown: Option<Vec<HostId>>,
    /// The options of the command line that have changed the scenario, as they were typed.
    pub flags: Vec<String>,
    /// Profile with the default timings of the nodes.
    pub profile: Profile,
    /// The way in which the cluster forms.
    pub start: Start,
    /// `true` if a process gets the files of the last one with its name, whichever host that ran on.
    pub disk_follows_name: bool,
    /// The nodes.
    pub nodes: Vec<NodeSpec>,
    /// Default properties of the links.
    pub link: Link,
    /// Changes of some links. Later rules override earlier ones.
    pub rules: Vec<LinkRule>,
    /// The steps, sorted by time.
    pub steps: Vec<Step>,
    /// The expectations, in the order of the file.
    pub expects: Vec<Expect>,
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
    /// Time for which answers to a datagram are let in, in nanoseconds.
    pub timeout: u64,
}

/// The settings of one node.
#[derive(Clone, Debug)]
pub struct NodeSpec {
    /// Name of the node.
    pub name: String,
    /// The program.
    pub like: Like,
    /// Settings for failure detection and gossip.
    pub swim: SwimConfig,
    /// Settings for Serf: events, queries, reaping and reconnects.
    pub serf: SerfConfig,
    /// More settings of Villein's agent.
    pub options: villein_core::Options,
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

/// Returns the number of the line that contains an offset, starting with 1.
fn line_at(text: &[u8], offset: usize) -> usize {
    let before = text.iter().take(offset);
    before.filter(|byte| **byte == b'\n').count() + 1
}

/// Returns the text of a file without its byte-order mark, or the line with the problem.
pub(crate) fn utf8(bytes: &[u8]) -> Result<&str, (usize, &'static str)> {
    if bytes.starts_with(b"\xff\xfe")
        || bytes.starts_with(b"\xfe\xff")
        || bytes.get(..4).is_some_and(|start| start.contains(&0))
    {
        return Err((1, "the file is UTF-16: save it as UTF-8"));
    }
    let text = str::from_utf8(bytes).map_err(|error| {
        let line = line_at(bytes, error.valid_up_to());
        (line, "a character is not UTF-8: save the file as UTF-8")
    })?;
    Ok(text.strip_prefix('\u{feff}').unwrap_or(text))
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
    /// The file cannot be read, or is not UTF-8.
    pub fn read(path: &Path) -> Result<String, ScenarioError> {
        let file = path.display().to_string();
        let wrong = |line, problem| ScenarioError {
            file: file.clone(),
            line,
            problem,
        };
        let bytes =
            std::fs::read(path).map_err(|error| wrong(0, format!("cannot be read: {error}")))?;
        let text = utf8(&bytes).map_err(|(line, problem)| wrong(line, problem.to_owned()))?;
        Ok(text.to_owned())
    }

    /// Returns a warning for each valid name that was probably meant as several nodes.
    pub(crate) fn doubtful_names(&self) -> impl Iterator<Item = String> {
        let doubtful = self
            .names()
            .filter(|name| name.contains("..") || name.contains([',', '[']));
        doubtful.map(|name| format!("warning: {name:?} is the name of a single node; for several, write [\"a\", \"b\"] or \"web1..web3\""))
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
        parse::scenario(file, text, settings)
    }

    /// Limits the timeline to the steps, and to the entries of these nodes or about them.
    ///
    /// # Errors
    /// Returns the unknown name and the valid ones.
    pub fn show_only(&mut self, words: &[String]) -> Result<(), String> {
        self.shown = parse::selected(&self.nodes, words)?;
        Ok(())
    }

    /// Returns the verbs of all steps, with those that `rolling` steps consist of.
    pub(crate) fn verbs(&self) -> impl Iterator<Item = &Verb> + Clone {
        self.steps.iter().flat_map(|step| step.verb.with_parts())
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
        self.nodes.iter().any(|node| node.like == Like::Serf) || self.verbs().any(starts_one)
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

    /// Returns the address that the agent on a host announces.
    pub(crate) fn announced(&self, host: HostId) -> SocketAddr {
        let advertise = self.nodes[host.index()].advertise;
        advertise.unwrap_or_else(|| addr(host))
    }

    /// Returns `true` if two hosts have the same label, which makes them one cluster.
    pub(crate) fn is_one_cluster(&self, one: HostId, other: HostId) -> bool {
        self.nodes[one.index()].label == self.nodes[other.index()].label
    }

    /// Returns a warning for each fault that the scenario asks for but that never happened.
    pub(crate) fn silent(&self, faults: &Faults) -> Vec<String> {
        let mut asked: BTreeMap<&str, Counter> = self.link.faults().collect();
        asked.extend(self.verbs().filter_map(Verb::fault));
        for rule in self.link_rules() {
            let mut link = self.link;
            rule.apply(&mut link);
            asked.extend(link.faults());
        }
        asked.retain(|_, count| count(faults) == 0);
        let warn = |name: &&str| match name.starts_with("block") && self.is_stateful() {
            true => format!("warning: {name} dropped nothing: a stateful filter lets answers pass"),
            false => format!("warning: the scenario asks for {name}, but it never happened"),
        };
        asked.keys().map(warn).collect()
    }

    /// Returns a warning for each setting that cannot have an effect, and for some expectations that
    /// cannot be met.
    pub fn idle_settings(&self) -> Vec<String> {
        let upgraded = self.verbs().flat_map(|verb| match verb {
            Verb::Restart { nodes, like, .. } if *like == Some(Like::Villein) => &nodes[..],
            _ => &[],
        });
        let upgraded = BTreeSet::from_iter(upgraded);
        let models = || {
            let others = self.hosts().filter(|host| !upgraded.contains(host));
            let nodes = others.map(|host| &self.nodes[host.index()]);
            nodes.filter(|node| node.like == Like::Serf)
        };
        let is_idle = |tunable: &&Tunable| {
            let is_set = |node: &NodeSpec| {
                tunable.value(&node.swim, &node.serf) != tunable.default(self.profile)
            };
            tunable.is_own && models().any(is_set)
        };
        let like = Like::Serf.name();
        let warn = |name| format!("warning: {name} has no effect on nodes like {like}");
        let idle = Tunable::all().filter(is_idle).map(|tunable| tunable.name);
        let wire = models()
            .any(|node| node.wire == Wire::Native)
            .then_some("wire");
        let persist = models().any(|node| !node.persist).then_some("persist");
        let mut warnings = Vec::from_iter(idle.chain(wire).chain(persist).map(warn));
        let mut blocks = self
            .link_rules()
            .filter_map(|rule| rule.block)
            .chain([self.link.block]);
        if self.is_stateful() && blocks.all(|block| block == Block::Nothing) {
            warnings.push("warning: stateful has no effect without block".to_owned());
        }
        warnings.extend(self.absent_members());
        warnings
    }

    /// Returns a warning for each expectation about a member that never exists, such as a spare host.
    fn absent_members(&self) -> impl Iterator<Item = String> {
        let starts = |member: HostId, verb: &Verb| match verb {
            Verb::Restart {
                name: Some(name), ..
            } => name == self.name(member),
            Verb::Restart { nodes, .. } => nodes.contains(&member),
            _ => false,
        };
        let is_absent = move |member: &HostId| {
            self.nodes[member.index()].down && !self.verbs().any(|verb| starts(*member, verb))
        };
        let listed = move |sees: &[(HostId, Standing)]| {
            let listed = sees
                .iter()
                .filter(|(_, it)| *it != Standing::Status(Status::None));
            listed
                .map(|(member, _)| *member)
                .filter(is_absent)
                .collect()
        };
        self.expects.iter().filter_map(move |expect| {
            // A ban for several members can still be broken by the others.
            let (absent, all): (Vec<HostId>, _) = match &expect.what {
                Expectation::Sees(sees) => (listed(sees), 1),
                Expectation::NeverSees(sees) => (listed(sees), sees.len()),
                Expectation::Count {
                    what: Counted::Members { of: Some(of), .. },
                    ..
                } => (of.iter().copied().filter(is_absent).collect(), of.len()),
                _ => return None,
            };
            let name = self.name(*absent.first().filter(|_| absent.len() >= all)?);
            let remedy = match expect.what {
                Expectation::Sees(_) => format!("leave it out, or add {name} = \"none\""),
                _ => "use the name that a restart gives it".to_owned(),
            };
            let line = expect.line;
            Some(format!(
                "warning: line {line}: no process is ever named {name}; {remedy}"
            ))
        })
    }

    fn is_stateful(&self) -> bool {
        let mut all = self
            .link_rules()
            .filter_map(|rule| rule.stateful)
            .chain([self.link.stateful]);
        all.any(|Stateful(time)| time > 0)
    }

    /// Returns the members that are not always at the address of their own host.
    pub(crate) fn movers(&self) -> BTreeSet<Name> {
        let moved = self.verbs().filter_map(|verb| match verb {
            Verb::Restart { name, .. } => name.as_deref(),
            _ => None,
        });
        let advertising = self.nodes.iter().filter(|node| node.advertise.is_some());
        moved
            .chain(advertising.map(|node| &*node.name))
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

    /// Returns `true` if a step sends forged packets.
    pub(crate) fn has_attacker(&self) -> bool {
        let mut steps = self.steps.iter();
        steps.any(|step| matches!(step.verb, Verb::Forge { .. }))
    }

    /// Returns all hosts.
    pub fn hosts(&self) -> impl Iterator<Item = HostId> + use<> {
        (0..u32::try_from(self.nodes.len()).unwrap_or(u32::MAX)).map(HostId)
    }
}
