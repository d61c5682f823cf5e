//! The steps of a scenario. Each `[[step]]` of its file has a time and one action, its [`Verb`],
//! such as `crash = ["a"]`. `world/steps.rs` performs them.

#![deny(clippy::wildcard_enum_match_arm)]

use std::sync::OnceLock;
use std::time::Duration;

use villein_core::config::Wire;
use villein_core::internal::rotation::Timing;
use villein_core::{Activity, Command, JoinTarget, Name, Time};

use super::{HostId, Like, LinkRule, UplinkRule};
use crate::faults::{Counter, RequestedFault};
use crate::scenario::Route;
use crate::units::Delay;

/// A step of a scenario.
#[derive(Clone, Debug)]
pub struct Step {
    /// Time of the step.
    pub at: Time,
    /// Line in the scenario file.
    pub line: usize,
    /// The action.
    pub(crate) verb: Verb,
    /// The `[[step]]` that it comes from.
    pub series: Series,
    /// Its text as the cause of a loss, in full and abbreviated. It is kept because folding a
    /// thousand names takes long, and a cut of that size causes half a million reports.
    pub(crate) as_cause: OnceLock<[String; 2]>,
}

impl Step {
    /// Returns the number of its single actions, as a measure of its work.
    pub fn actions(&self) -> u64 {
        self.verb.nodes().len().max(1) as u64 * self.verb.count()
    }

    /// Returns the hosts that it moves to their other address.
    pub fn moved(&self) -> &[HostId] {
        if let Verb::Move { nodes, .. } = &self.verb {
            nodes
        } else {
            &[]
        }
    }
}

/// Identifies a `[[step]]`, which `every` expands to several steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series {
    /// Its index in the file.
    pub table: usize,
    /// The time between its steps.
    pub every: Duration,
}

/// The action of a step.
///
/// Every match that a new variant concerns lists all variants, so the compiler names it. The type is
/// private so that a variant without a parser is an error too.
#[derive(Clone, Debug)]
#[deny(
    dead_code,
    reason = "a step needs a row in `VERBS` of scenario/parse/steps.rs"
)]
pub(crate) enum Verb {
    /// Cuts all links between groups of nodes.
    Cut {
        /// The groups.
        groups: Vec<Vec<HostId>>,
        /// `true` if streams across the cut are reset at once. Otherwise they time out.
        reset: bool,
    },
    /// Cuts links in one direction only.
    CutOneWay {
        /// The senders.
        from: Vec<HostId>,
        /// The receivers.
        to: Vec<HostId>,
    },
    /// Ends cuts: all of them, or those between the groups.
    Heal(Option<Vec<Vec<HostId>>>),
    /// Kills processes without a leave.
    Crash {
        /// The nodes to kill.
        nodes: Vec<HostId>,
        /// `true` if the whole host goes down. Connections to it then time out instead of being
        /// refused.
        power: bool,
    },
    /// Restarts processes.
    Restart {
        /// The nodes to restart.
        nodes: Vec<HostId>,
        /// `true` if the disk keeps its content, `false` if it is erased.
        disk: bool,
        /// Join targets. `None` joins as at the start of the scenario.
        join: Option<Vec<JoinTarget>>,
        /// Name of the new process. `None` uses the node's own name.
        name: Option<String>,
        /// New gossip encoding. `None` keeps the current one.
        wire: Option<Wire>,
        /// New program. `None` keeps the current one.
        like: Option<Like>,
    },
    /// Restarts one node after the other.
    Rolling(Box<Rolling>),
    /// Switches hosts to their other address. Their agents follow without a restart.
    Move {
        /// The hosts that move.
        nodes: Vec<HostId>,
        /// `true` if the address that a host leaves still reaches it.
        keep_old: bool,
    },
    /// Asks members directly, as `serf watch` and `serf status` do.
    Ask {
        /// The nodes that ask.
        nodes: Vec<HostId>,
        /// The question.
        inquiry: Inquiry,
        /// The members to ask. `None` means all that the node lists.
        members: Option<Vec<Name>>,
    },
    /// Makes processors slow, or fast again.
    Cpu {
        /// The nodes whose processors are affected.
        nodes: Vec<HostId>,
        /// Time that each input takes. `None` ends the fault.
        by: Option<Delay>,
    },
    /// Sets the time of day. Timers do not depend on it.
    WallClock {
        /// The nodes whose clocks jump.
        nodes: Vec<HostId>,
        /// Size of the jump, in nanoseconds. A negative one goes back.
        by: i64,
    },
    /// Freezes processes. Their sockets still receive data.
    Pause(Vec<HostId>),
    /// Resumes frozen processes.
    Resume(Vec<HostId>),
    /// Gives nodes a command.
    Command {
        /// The nodes that run it.
        nodes: Vec<HostId>,
        /// The command.
        command: Command,
    },
    /// Makes nodes leave.
    Leave {
        /// The nodes that leave.
        nodes: Vec<HostId>,
        /// `true` if the process keeps running.
        stay: bool,
    },
    /// Sends user events.
    Event {
        /// The nodes that send them.
        nodes: Vec<HostId>,
        /// Name of the events. `{}` is replaced by the number of the event.
        name: String,
        /// Payload of the events. `{}` is replaced as in the name.
        payload: String,
        /// `true` if events with the same name may be coalesced. `None` if the step does not say.
        coalesce: Option<bool>,
        /// Numbers of the events.
        numbers: std::ops::Range<u64>,
    },
    /// Runs a handler on many members.
    Run {
        /// The nodes that ask.
        nodes: Vec<HostId>,
        /// The run.
        run: Box<villein_core::run::Run>,
    },
    /// Changes or lists the cluster's keys.
    Key {
        /// The nodes that run the command.
        nodes: Vec<HostId>,
        /// The operation.
        operation: KeyOperation,
    },
    /// Takes network interfaces down. Nothing arrives, and sending fails at once.
    Unplug(Vec<HostId>),
    /// Takes network interfaces up again.
    Plug(Vec<HostId>),
    /// Sets or ends a disk fault.
    Disk {
        /// The nodes whose disks are affected.
        nodes: Vec<HostId>,
        /// The fault.
        disk: DiskFault,
    },
    /// Sets clocks forward, as after a machine's sleep.
    Clock {
        /// The nodes whose clocks jump.
        nodes: Vec<HostId>,
        /// Size of the jump.
        forward: Duration,
    },
    /// Sends packets from an attacker.
    Forge {
        /// The nodes that receive them.
        nodes: Vec<HostId>,
        /// The number of packets to each node.
        count: u64,
        /// `true` if the attacker has the cluster's key and sends false messages. Otherwise it
        /// replays recorded packets.
        key: bool,
    },
    /// Changes properties of links.
    Link(LinkRule),
    /// Changes the rates or the queue of an uplink.
    Uplink(UplinkRule),
    /// Changes the responses of the name server.
    Dns(Vec<(String, Answer)>),
    /// Holds the output of some activities back, which stops them.
    Stall {
        /// The affected nodes.
        nodes: Vec<HostId>,
        /// The activities to stop.
        activities: Vec<Activity>,
    },
    /// Sends the output that a `Stall` held back, and resumes the activities.
    Unstall {
        /// The affected nodes.
        nodes: Vec<HostId>,
        /// The activities to resume.
        activities: Vec<Activity>,
    },
}

/// What a step `ping` or `releases` wants to know of members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inquiry {
    /// Whether they answer now.
    Ping,
    /// Which software they run.
    Releases,
}

impl Inquiry {
    /// Returns the name of its step.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Ping => "ping",
            Self::Releases => "releases",
        }
    }
}

/// A restart of some nodes, each when the one before is a member again.
#[derive(Clone, Debug)]
pub(crate) struct Rolling {
    /// The restarts, in their order.
    pub(crate) turns: Vec<Turn>,
    /// Time from the end of a process to the start of the next.
    pub(crate) down: Duration,
    /// Time from the moment at which a node is a member to the next turn.
    pub(crate) wait: Duration,
}

/// The restart of one node within a [`Rolling`].
#[derive(Clone, Debug)]
pub(crate) struct Turn {
    /// The step that ends the old process.
    pub(crate) end: Verb,
    /// The step that starts the new one.
    pub(crate) start: Verb,
}

/// A fault of a host that lasts until another step ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HostFault {
    /// The process has crashed or was stopped.
    Down,
    Paused,
    Unplugged,
    SlowCpu,
    Disk,
}

/// The beginning or the end of a [`HostFault`].
pub(crate) struct Lasting<'a> {
    pub(crate) fault: HostFault,
    pub(crate) nodes: &'a [HostId],
    /// The label of the fault that begins. `None` if the step ends the fault.
    pub(crate) begins: Option<String>,
}

impl Verb {
    /// Returns this verb, and those that it consists of.
    pub(crate) fn with_parts(&self) -> impl Iterator<Item = &Self> + Clone {
        let turns: &[Turn] = if let Self::Rolling(rolling) = self {
            &rolling.turns
        } else {
            &[]
        };
        std::iter::once(self).chain(turns.iter().flat_map(|turn| [&turn.end, &turn.start]))
    }

    /// Returns the nodes whose processes or hosts the step acts on.
    pub(crate) fn nodes(&self) -> &[HostId] {
        match self {
            Self::Pause(nodes) | Self::Resume(nodes) | Self::Unplug(nodes) | Self::Plug(nodes) => {
                nodes
            }
            Self::Crash { nodes, .. }
            | Self::Restart { nodes, .. }
            | Self::Move { nodes, .. }
            | Self::Ask { nodes, .. }
            | Self::Cpu { nodes, .. }
            | Self::WallClock { nodes, .. }
            | Self::Command { nodes, .. }
            | Self::Leave { nodes, .. }
            | Self::Event { nodes, .. }
            | Self::Key { nodes, .. }
            | Self::Run { nodes, .. }
            | Self::Disk { nodes, .. }
            | Self::Clock { nodes, .. }
            | Self::Forge { nodes, .. }
            | Self::Stall { nodes, .. }
            | Self::Unstall { nodes, .. } => nodes,
            Self::Cut { .. }
            | Self::CutOneWay { .. }
            | Self::Heal(_)
            | Self::Rolling(_)
            | Self::Link(_)
            | Self::Uplink(_)
            | Self::Dns(_) => &[],
        }
    }

    /// Returns a step that gives nodes a command.
    pub(super) const fn order(nodes: Vec<HostId>, command: Command) -> Self {
        Self::Command { nodes, command }
    }

    /// Returns the command of a [`Verb::Command`].
    pub(crate) const fn command(&self) -> Option<&Command> {
        if let Self::Command { command, .. } = self {
            Some(command)
        } else {
            None
        }
    }

    /// Returns how many events or packets each of its nodes sends or gets. Other steps count as one.
    pub(crate) const fn count(&self) -> u64 {
        match self {
            Self::Event { numbers, .. } => numbers.end - numbers.start,
            Self::Forge { count, .. } => *count,
            Self::Cut { .. }
            | Self::CutOneWay { .. }
            | Self::Heal(_)
            | Self::Crash { .. }
            | Self::Restart { .. }
            | Self::Rolling(_)
            | Self::Move { .. }
            | Self::Ask { .. }
            | Self::Cpu { .. }
            | Self::WallClock { .. }
            | Self::Pause(_)
            | Self::Resume(_)
            | Self::Command { .. }
            | Self::Leave { .. }
            | Self::Run { .. }
            | Self::Key { .. }
            | Self::Unplug(_)
            | Self::Plug(_)
            | Self::Disk { .. }
            | Self::Clock { .. }
            | Self::Link(_)
            | Self::Uplink(_)
            | Self::Dns(_)
            | Self::Stall { .. }
            | Self::Unstall { .. } => 1,
        }
    }

    /// Returns the fault that the step causes.
    pub(crate) fn fault(&self) -> Option<RequestedFault> {
        let (name, count): (_, Counter) = match self {
            Self::Cut { .. } | Self::CutOneWay { .. } => ("cut", |faults| faults.cut),
            Self::Crash { .. } => ("crash", |faults| faults.crashes),
            Self::Restart { .. } => ("restart", |faults| faults.restarts),
            Self::Move { .. } => ("move", |faults| faults.address_changes),
            Self::Pause(_) => ("pause", |faults| faults.pauses),
            Self::Unplug(_) => ("unplug", |faults| faults.unsent),
            Self::Clock { .. } | Self::WallClock { .. } => ("clock", |faults| faults.clock_steps),
            Self::Cpu { by: Some(_), .. } => ("cpu_slow", |faults| faults.slow_inputs),
            Self::Forge { .. } => ("forge", |faults| faults.forged),
            Self::Stall { .. } => ("stall", |faults| faults.stalled),
            Self::Disk { disk, .. } => match disk {
                DiskFault::None => return None,
                DiskFault::Full => ("disk_full", |faults| faults.unwritten),
                DiskFault::Slow(_) => ("disk_slow", |faults| faults.slow_writes),
            },
            Self::Command {
                command: Command::Stop,
                ..
            } => ("stop", |faults| faults.stops),
            Self::Heal(_)
            | Self::Rolling(_)
            | Self::Cpu { by: None, .. }
            | Self::Resume(_)
            | Self::Command { .. }
            | Self::Leave { .. }
            | Self::Event { .. }
            | Self::Key { .. }
            | Self::Run { .. }
            | Self::Ask { .. }
            | Self::Plug(_)
            | Self::Link(_)
            | Self::Uplink(_)
            | Self::Dns(_)
            | Self::Unstall { .. } => return None,
        };
        Some(RequestedFault::new(name, count))
    }

    /// Returns the fault of hosts that the step begins or ends.
    pub(crate) fn lasting(&self) -> Option<Lasting<'_>> {
        let begins = |label: &str| Some(label.to_owned());
        let (fault, nodes, begins) = match self {
            Self::Crash { nodes, power: true } => (HostFault::Down, nodes, begins("power off")),
            Self::Crash { nodes, .. } => (HostFault::Down, nodes, begins("crash")),
            Self::Command {
                nodes,
                command: Command::Stop,
            } => (HostFault::Down, nodes, begins("stop")),
            Self::Restart { nodes, .. } => (HostFault::Down, nodes, None),
            Self::Pause(nodes) => (HostFault::Paused, nodes, begins("pause")),
            Self::Resume(nodes) => (HostFault::Paused, nodes, None),
            Self::Unplug(nodes) => (HostFault::Unplugged, nodes, begins("unplug")),
            Self::Plug(nodes) => (HostFault::Unplugged, nodes, None),
            Self::Cpu { nodes, by } => (
                HostFault::SlowCpu,
                nodes,
                by.map(|by| format!("cpu slow by {by}")),
            ),
            Self::Disk { nodes, disk } => {
                let text = match disk {
                    DiskFault::None => None,
                    DiskFault::Full => begins("disk full"),
                    DiskFault::Slow(by) => Some(format!("disk slow by {by}")),
                };
                (HostFault::Disk, nodes, text)
            }
            Self::Cut { .. }
            | Self::CutOneWay { .. }
            | Self::Heal(_)
            | Self::Rolling(_)
            | Self::Move { .. }
            | Self::Ask { .. }
            | Self::WallClock { .. }
            | Self::Command { .. }
            | Self::Leave { .. }
            | Self::Event { .. }
            | Self::Run { .. }
            | Self::Key { .. }
            | Self::Clock { .. }
            | Self::Forge { .. }
            | Self::Link(_)
            | Self::Uplink(_)
            | Self::Dns(_)
            | Self::Stall { .. }
            | Self::Unstall { .. } => return None,
        };
        Some(Lasting {
            fault,
            nodes,
            begins,
        })
    }

    /// Returns `true` if the step ends the process of a host, and starts none.
    pub(crate) fn ends_process(&self, host: HostId) -> bool {
        if let Self::Leave { nodes, stay } = self {
            return !stay && nodes.contains(&host);
        }
        self.lasting().is_some_and(|it| {
            it.fault == HostFault::Down && it.begins.is_some() && it.nodes.contains(&host)
        })
    }

    const fn category(&self) -> Category {
        match self {
            Self::Event { .. }
            | Self::Run { .. }
            | Self::Ask { .. }
            | Self::Key { .. }
            | Self::Command {
                command: Command::Query(_) | Command::SetTags { .. } | Command::Why(_),
                ..
            } => Category::Traffic,
            Self::Cut { .. }
            | Self::CutOneWay { .. }
            | Self::Heal(_)
            | Self::Link(_)
            | Self::Uplink(_)
            | Self::Unplug(_)
            | Self::Plug(_) => Category::Links,
            Self::Crash { .. }
            | Self::Restart { .. }
            | Self::Rolling(_)
            | Self::Move { .. }
            | Self::Cpu { .. }
            | Self::WallClock { .. }
            | Self::Pause(_)
            | Self::Resume(_)
            | Self::Command { .. }
            | Self::Leave { .. }
            | Self::Disk { .. }
            | Self::Clock { .. }
            | Self::Forge { .. }
            | Self::Dns(_)
            | Self::Stall { .. }
            | Self::Unstall { .. } => Category::Other,
        }
    }

    pub(crate) const fn is_traffic(&self) -> bool {
        matches!(self.category(), Category::Traffic)
    }

    pub(crate) const fn changes_links(&self) -> bool {
        matches!(self.category(), Category::Links)
    }
}

/// What a step acts on.
enum Category {
    /// It only uses the cluster, and neither disturbs nor repairs it.
    Traffic,
    /// It can change which packets pass between two hosts.
    Links,
    /// It changes hosts, processes, their membership or DNS.
    Other,
}

/// Returns every pair of a sender and a receiver from two different groups.
pub(crate) fn across(groups: &[Vec<HostId>]) -> impl Iterator<Item = Route> {
    groups.iter().enumerate().flat_map(move |(place, group)| {
        let others = groups[..place].iter().chain(&groups[place + 1..]).flatten();
        others.flat_map(move |&to| group.iter().map(move |&from| Route { from, to }))
    })
}

/// Returns every pair of a sender and a different receiver.
pub(crate) fn one_way(from: &[HostId], to: &[HostId]) -> impl Iterator<Item = Route> {
    let links = |&from| to.iter().map(move |&to| Route { from, to });
    from.iter()
        .flat_map(links)
        .filter(|route| route.from != route.to)
}

/// A disk fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskFault {
    /// No fault.
    #[default]
    None,
    /// The disk is full. Writes fail.
    Full,
    /// Each write takes longer by this delay.
    Slow(Delay),
}

/// An operation on the cluster's keys. Each key has a name, from which it is derived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyOperation {
    /// Installs a key.
    Install(String),
    /// Makes a key the primary one.
    Use(String),
    /// Removes a key.
    Remove(String),
    /// Lists the keys.
    List,
    /// Runs `serf keys -rotate`.
    Rotate(Rotate),
    /// Copies the keyring to these hosts.
    CopyTo(Vec<HostId>),
    /// Copies the keyring to the hosts that rotations have named.
    FollowAdvice,
}

impl KeyOperation {
    /// Returns the name of the key that it installs.
    pub(crate) const fn installed(&self) -> Option<&String> {
        match self {
            Self::Install(key) | Self::Rotate(Rotate { key, .. }) => Some(key),
            Self::Use(_) | Self::Remove(_) | Self::List | Self::CopyTo(_) | Self::FollowAdvice => {
                None
            }
        }
    }
}

/// One command `serf keys -rotate`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rotate {
    /// The name of the new key.
    pub(crate) key: String,
    pub(crate) timing: Timing,
    /// The time after which the operator presses Ctrl-C.
    pub(crate) interrupt_after: Option<Duration>,
}

/// A response of the name server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The addresses in their order, or the text of an error. The port is that of the request.
    pub result: Result<Vec<std::net::IpAddr>, String>,
    /// The time that a lookup takes in addition to the usual one.
    pub after: Duration,
}
