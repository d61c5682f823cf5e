//! The properties of a link between two hosts, such as `loss` and `delay`, and the rules with which
//! a scenario changes them. Each property is declared once here, with its type, parser, text and
//! fault counter. Its effect on packets is in `world/network/links.rs`.

use std::fmt;
use std::time::Duration;

use super::parse::Names;
use super::parse::read::{Parsed, Problem, Table, Value};
use super::{HostId, Route};
use crate::faults::{Counter, Faults, RequestedFault};
use crate::units::{Chance, Delay, Length, Span, duration};

/// The value of a property.
trait PropertyValue: Copy {
    fn read(value: &Value<'_>) -> Parsed<Self>;

    /// Returns the text for reports.
    fn text(self, name: &str) -> String;

    /// Returns `true` if the value can do harm.
    fn is_fault(self) -> bool;
}

/// Declares the properties of a link once: key, variant of [`LinkProperty`], type, value in a
/// perfect network, and the counter in [`Faults`] if the property can do harm.
macro_rules! properties {
    ($($(#[$doc:meta])* $name:ident as $variant:ident: $type:ty = $perfect:expr $(, counted by $counter:expr)?;)*) => {
        /// Identifies a field of [`Link`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum LinkProperty {
            $($variant,)*
        }

        /// Shown as its key in a scenario.
        impl fmt::Display for LinkProperty {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(Self::$variant => stringify!($name),)*
                })
            }
        }

        /// Properties of a link for packets and streams.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct Link {
            $($(#[$doc])* pub $name: $type,)*
        }

        impl Link {
            /// A local network without faults and with a delay of 0.2 ms.
            pub const PERFECT: Self = Self { $($name: $perfect,)* };

            /// Returns a rule that sets the faults of this link on all links, if it has any.
            pub(crate) fn faulty_rule(&self) -> Option<LinkRule> {
                let mut rule = LinkRule::default();
                $(if self.$name.is_fault() {
                    rule.$name = Some(self.$name);
                })*
                if rule == LinkRule::default() { None } else { Some(rule) }
            }

            /// Returns the faults of the link.
            pub fn faults(&self) -> Vec<RequestedFault> {
                let mut faults = Vec::new();
                $($(if self.$name.is_fault() {
                    faults.push(RequestedFault::new(stringify!($name), $counter));
                })?)*
                faults.extend(self.block.fault());
                faults
            }
        }

        /// A change of some links. Properties that are `None` stay unchanged, and `Some(None)`
        /// removes the MTU.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct LinkRule {
            /// Senders. `None` selects all.
            pub from: Option<Vec<HostId>>,
            /// Receivers. `None` selects all.
            pub to: Option<Vec<HostId>>,
            /// `true` if the rule also applies in the opposite direction.
            pub both: bool,
            $($(#[$doc])* pub $name: Option<$type>,)*
        }

        impl LinkRule {
            /// Applies the rule to `link`.
            pub fn apply(&self, link: &mut Link) {
                $(link.$name = self.$name.unwrap_or(link.$name);)*
            }

            /// Replaces the properties that both rules have.
            fn replace_in(&self, other: &mut Self) {
                $(other.$name = other.$name.map(|value| self.$name.unwrap_or(value));)*
            }

            /// Parses the keys of a rule. The table may have others.
            pub(super) fn read(table: &Table<'_>, names: &Names) -> Parsed<Self> {
                refuse_rate(table)?;
                let hosts = |key| table.read(key, |value| names.list(&value, key));
                Ok(Self {
                    from: hosts("from")?,
                    to: hosts("to")?,
                    both: table.flag("both", false)?,
                    $($name: table.read(stringify!($name), |value| PropertyValue::read(&value))?,)*
                })
            }

            /// Returns the properties that the rule changes.
            pub(crate) fn properties(&self) -> impl Iterator<Item = LinkProperty> {
                [$(self.$name.map(|_| LinkProperty::$variant),)*].into_iter().flatten()
            }

            /// Lists the properties that the rule changes.
            pub(crate) fn text(&self) -> String {
                let all = [$(self.$name.map(|value| value.text(stringify!($name))),)*];
                all.into_iter().flatten().collect::<Vec<_>>().join(", ")
            }
        }
    };
}

/// Points to `[[uplink]]` if a link has a key that seems to be about its bandwidth.
fn refuse_rate(table: &Table<'_>) -> Parsed<()> {
    let keys = ["rate", "bandwidth", "up", "down", "queue"];
    match table.entries().iter().find(|(key, _)| keys.contains(&&**key)) {
        Some((key, value)) => Err(value.error(Problem::Misplaced(format!(
            "a link has no \"{key}\"; to limit the bandwidth, add [[uplink]] with nodes = [\"a\"], up = \"256kbit/s\" and down = \"2Mbit/s\""
        )))),
        None => Ok(()),
    }
}

/// Returns the number of lost datagrams and segments. Cuts and filters make streams repeat segments, too.
const fn lost(faults: &Faults) -> u64 {
    faults.lost
        + faults
            .resent
            .saturating_sub(faults.cut + faults.tcp_blocked)
}

properties! {
    /// Travel time of a packet.
    delay as Delay: Delay = Delay::Fixed(Duration::from_micros(200));
    /// Probability that a packet is lost. Streams send the segment again, which delays them.
    loss as Loss: Chance = Chance(0), counted by lost;
    /// Probability that a packet gets a copy, which arrives even if the packet is lost.
    duplicate as Duplicate: Chance = Chance(0), counted by |it| it.duplicated;
    /// Probability that a packet is held back.
    reorder as Reorder: Chance = Chance(0), counted by |it| it.reordered;
    /// Additional delay of packets that are held back.
    reorder_delay as ReorderDelay: Delay = Delay::Uniform(Duration::from_millis(5), Duration::from_millis(50));
    /// Probability that bits of a packet are flipped.
    corrupt as Corrupt: Chance = Chance(0), counted by |it| it.corrupted;
    /// Probability that a packet is truncated.
    truncate as Truncate: Chance = Chance(0), counted by |it| it.truncated;
    /// Probability that a connection is refused.
    refuse as Refuse: Chance = Chance(0), counted by |it| it.refused;
    /// Probability that a stream segment causes a reset of its stream.
    reset as Reset: Chance = Chance(0), counted by |it| it.resets;
    /// Size of the largest datagram that passes, in bytes. `None` means no limit.
    mtu as Mtu: Option<u32> = None, counted by |it| it.oversized;
    /// Interval at whose multiples held-back datagrams are released together. Zero disables this.
    clog as Clog: Duration = Duration::ZERO, counted by |it| it.clogged;
    /// Traffic that the link blocks.
    block as Block: Block = Block::Nothing;
    /// The memory of a filter that lets answers pass.
    stateful as Stateful: Stateful = Stateful::No;
}

impl LinkRule {
    /// Returns `true` if the rule applies to packets from one host to another.
    pub(crate) fn covers(&self, Route { from, to }: Route) -> bool {
        let has =
            |hosts: &Option<Vec<_>>, host| hosts.as_ref().is_none_or(|all| all.contains(&host));
        let matches = |from, to| has(&self.from, from) && has(&self.to, to);
        matches(from, to) || (self.both && matches(to, from))
    }

    /// Returns `true` if the rule sets all that an earlier one did, on the same links.
    pub(crate) fn replaces(&self, earlier: &Self) -> bool {
        let is_set = |property| self.properties().any(|it| it == property);
        (&self.from, &self.to, self.both) == (&earlier.from, &earlier.to, earlier.both)
            && earlier.properties().all(is_set)
    }

    /// Returns `true` if the rule applies to all links between this number of hosts.
    pub(crate) fn is_general(&self, hosts: usize) -> bool {
        let is_all = |some: &Option<Vec<_>>| some.as_ref().is_none_or(|it| it.len() == hosts);
        is_all(&self.from) && is_all(&self.to)
    }

    /// Applies the rule of `--set`. It replaces what a file says about all links, but not its rules
    /// for some links: these are the incident.
    pub(super) fn set_in(&self, link: &mut Link, rules: &mut [Self], hosts: usize) {
        self.apply(link);
        for rule in rules {
            if rule.is_general(hosts) {
                self.replace_in(rule);
            }
        }
    }
}

/// A filter on a link, like that of a firewall.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Block {
    /// Passes everything.
    #[default]
    Nothing,
    /// Blocks datagrams.
    Datagrams,
    /// Blocks streams.
    Streams,
    /// Blocks both.
    All,
}

/// Whether the filter of a link lets answers pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stateful {
    /// It treats all packets alike.
    No,
    /// It passes answers to a datagram of the host behind it for this time. It also passes the
    /// streams that this host opens.
    For(Duration),
}

impl Stateful {
    /// The time for which Linux remembers a flow of datagrams in both directions.
    pub(super) const USUAL_TIMEOUT: Duration = Duration::from_secs(120);

    /// Returns `true` if answers pass.
    pub(crate) const fn is_on(self) -> bool {
        matches!(self, Self::For(_))
    }
}

impl PropertyValue for Stateful {
    fn read(value: &Value<'_>) -> Parsed<Self> {
        let timeout = match value.flag() {
            Ok(true) => Self::USUAL_TIMEOUT,
            Ok(false) => Duration::ZERO,
            Err(_) => value.parsed(duration)?,
        };
        Ok(if timeout.is_zero() {
            Self::No
        } else {
            Self::For(timeout)
        })
    }

    fn text(self, name: &str) -> String {
        match self {
            Self::No => format!("not {name}"),
            Self::For(timeout) => format!("{name} for {}", Span(timeout)),
        }
    }

    fn is_fault(self) -> bool {
        false
    }
}

impl PropertyValue for Chance {
    fn read(value: &Value<'_>) -> Parsed<Self> {
        value.parsed(Self::read)
    }

    fn text(self, name: &str) -> String {
        format!("{name} {self}")
    }

    fn is_fault(self) -> bool {
        self.is_possible()
    }
}

impl PropertyValue for Delay {
    fn read(value: &Value<'_>) -> Parsed<Self> {
        value.parsed(Self::read)
    }

    fn text(self, name: &str) -> String {
        format!("{name} {self}")
    }

    fn is_fault(self) -> bool {
        false
    }
}

/// The interval of `clog`.
impl PropertyValue for Duration {
    fn read(value: &Value<'_>) -> Parsed<Self> {
        value.parsed(duration)
    }

    fn text(self, name: &str) -> String {
        format!("{name} {}", Length(self))
    }

    fn is_fault(self) -> bool {
        !self.is_zero()
    }
}

/// A number of bytes, or `"none"`.
impl PropertyValue for Option<u32> {
    fn read(value: &Value<'_>) -> Parsed<Self> {
        if value.is_text() {
            return value.word(&[("none", None)]);
        }
        Ok(u32::try_from(value.number(1, i64::from(u32::MAX))?).ok())
    }

    fn text(self, name: &str) -> String {
        self.map_or_else(|| format!("no {name}"), |bytes| format!("{name} {bytes}"))
    }

    fn is_fault(self) -> bool {
        self.is_some()
    }
}

impl PropertyValue for Block {
    /// Each filter has a counter of its own, so [`Self::fault`] reports it.
    fn is_fault(self) -> bool {
        false
    }

    fn read(value: &Value<'_>) -> Parsed<Self> {
        value.word(&[
            ("none", Self::Nothing),
            ("udp", Self::Datagrams),
            ("tcp", Self::Streams),
            ("all", Self::All),
        ])
    }

    fn text(self, _name: &str) -> String {
        let what = match self {
            Self::Nothing => "nothing",
            Self::Datagrams => "udp",
            Self::Streams => "tcp",
            Self::All => "udp and tcp",
        };
        format!("{what} blocked")
    }
}

impl Block {
    /// Returns `true` if the filter stops datagrams.
    pub(crate) const fn stops_datagrams(self) -> bool {
        matches!(self, Self::Datagrams | Self::All)
    }

    /// Returns `true` if the filter stops streams.
    pub(crate) const fn stops_streams(self) -> bool {
        matches!(self, Self::Streams | Self::All)
    }

    /// Returns the fault that the filter causes. Each filter has a counter of its own.
    fn fault(self) -> Option<RequestedFault> {
        let (name, count): (_, Counter) = match self {
            Self::Nothing => return None,
            Self::Datagrams => ("block = \"udp\"", |faults| faults.udp_blocked),
            Self::Streams => ("block = \"tcp\"", |faults| faults.tcp_blocked),
            Self::All => ("block = \"all\"", |faults| {
                faults.udp_blocked + faults.tcp_blocked
            }),
        };
        Some(RequestedFault {
            name,
            count,
            is_filter: true,
        })
    }
}

/// Parses `[link]` or `[[link]]`. Without `from` and `to`, a section applies to all links.
pub(super) fn links(value: &Value<'_>, names: &Names) -> Parsed<(Link, Vec<LinkRule>)> {
    let mut link = Link::PERFECT;
    if value.is_table() {
        let rule = value.whole(|table| LinkRule::read(table, names))?;
        if rule.from.is_some() || rule.to.is_some() {
            return Ok((link, vec![rule]));
        }
        rule.apply(&mut link);
        return Ok((link, Vec::new()));
    }
    let rules = value.each(|item| item.whole(|table| LinkRule::read(table, names)))?;
    Ok((link, rules))
}
