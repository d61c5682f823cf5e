//! The links between hosts: the type, parser, text and counter of each property. Its effect is in
//! `world/network/links.rs`.

use super::HostId;
use super::parse::Names;
use super::parse::read::{Parsed, Table, Value};
use crate::faults::{Counter, Faults};
use crate::units::{Chance, Delay, Length, SECOND, Span, nanos};

/// The value of a property.
trait Property: Copy {
    fn read(value: &Value<'_>) -> Parsed<Self>;

    /// Returns the text for reports.
    fn text(self, name: &str) -> String;

    /// Returns `true` if the value can do harm.
    fn is_fault(self) -> bool;
}

/// Declares the properties of a link once: type, value in a perfect network, and the counter in
/// [`Faults`] if the property can do harm.
macro_rules! properties {
    ($($(#[$doc:meta])* $name:ident: $type:ty = $perfect:expr $(, counted by $counter:expr)?;)*) => {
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
                let is_fault = |name| self.faults().any(|(fault, _)| fault == name);
                let rule = LinkRule {
                    $($name: is_fault(stringify!($name)).then_some(self.$name),)*
                    ..LinkRule::default()
                };
                (rule != LinkRule::default()).then_some(rule)
            }

            /// Returns the faults of the link, each with its counter.
            pub fn faults(&self) -> impl Iterator<Item = (&'static str, Counter)> {
                let all: [(bool, _, Counter); _] = [
                    $($((self.$name.is_fault(), stringify!($name), $counter),)?)*
                ];
                let faults = all.into_iter().filter(|(is_fault, ..)| *is_fault);
                faults.map(|(_, name, counter)| (name, counter)).chain(self.block.fault())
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
            pub(super) fn read(table: &Table<'_>, names: &Names<'_>) -> Parsed<Self> {
                let hosts = |key| table.read(key, |value| names.list(&value, key));
                Ok(Self {
                    from: hosts("from")?,
                    to: hosts("to")?,
                    both: table.flag("both", false)?,
                    $($name: table.read(stringify!($name), |value| Property::read(&value))?,)*
                })
            }

            /// Returns the names of the properties that the rule changes.
            pub(crate) fn properties(&self) -> impl Iterator<Item = &'static str> {
                [$(self.$name.map(|_| stringify!($name)),)*].into_iter().flatten()
            }


            /// Lists the properties that the rule changes.
            pub(crate) fn text(&self) -> String {
                let all = [$(self.$name.map(|value| value.text(stringify!($name))),)*];
                all.into_iter().flatten().collect::<Vec<_>>().join(", ")
            }
        }
    };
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
    delay: Delay = Delay::Fixed(200_000);
    /// Probability that a packet is lost. Streams send the segment again, which delays them.
    loss: Chance = Chance(0), counted by lost;
    /// Probability that a packet gets a copy, which arrives even if the packet is lost.
    duplicate: Chance = Chance(0), counted by |it| it.duplicated;
    /// Probability that a packet is held back.
    reorder: Chance = Chance(0), counted by |it| it.reordered;
    /// Additional delay of packets that are held back.
    reorder_delay: Delay = Delay::Uniform(5_000_000, 50_000_000);
    /// Probability that bits of a packet are flipped.
    corrupt: Chance = Chance(0), counted by |it| it.corrupted;
    /// Probability that a packet is truncated.
    truncate: Chance = Chance(0), counted by |it| it.truncated;
    /// Probability that a connection is refused.
    refuse: Chance = Chance(0), counted by |it| it.refused;
    /// Probability that a stream segment causes a reset of its stream.
    reset: Chance = Chance(0), counted by |it| it.resets;
    /// Size of the largest datagram that passes, in bytes. `None` means no limit.
    mtu: Option<u32> = None, counted by |it| it.oversized;
    /// Interval in nanoseconds at whose multiples held-back datagrams are released together. 0
    /// disables this.
    clog: u64 = 0, counted by |it| it.clogged;
    /// Traffic that the link blocks.
    block: Block = Block::Nothing;
    /// The memory of a filter that lets answers pass.
    stateful: Stateful = Stateful(0);
}

impl LinkRule {
    /// Returns `true` if the rule applies to packets from one host to another.
    pub(crate) fn covers(&self, from: HostId, to: HostId) -> bool {
        let has =
            |hosts: &Option<Vec<_>>, host| hosts.as_ref().is_none_or(|all| all.contains(&host));
        let leads = |from, to| has(&self.from, from) && has(&self.to, to);
        leads(from, to) || (self.both && leads(to, from))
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
        let general = rules.iter_mut().filter(|rule| rule.is_general(hosts));
        general.for_each(|rule| self.replace_in(rule));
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

/// The time in nanoseconds for which a filter passes answers to a datagram of the host behind it. It
/// then also passes the streams that this host opens. 0 is a filter without a memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stateful(pub u64);

impl Stateful {
    /// The time for which Linux remembers a flow of datagrams in both directions.
    pub(super) const USUAL: Self = Self(120 * SECOND);
}

impl Property for Stateful {
    fn read(value: &Value<'_>) -> Parsed<Self> {
        match value.flag() {
            Ok(is_on) => Ok(if is_on { Self::USUAL } else { Self(0) }),
            Err(_) => value.parsed(nanos).map(Self),
        }
    }

    fn text(self, name: &str) -> String {
        match self.0 {
            0 => format!("not {name}"),
            time => format!("{name} for {}", Span(time)),
        }
    }

    fn is_fault(self) -> bool {
        false
    }
}

impl Property for Chance {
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

impl Property for Delay {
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

/// A time in nanoseconds, such as the interval of `clog`.
impl Property for u64 {
    fn read(value: &Value<'_>) -> Parsed<Self> {
        value.parsed(nanos)
    }

    fn text(self, name: &str) -> String {
        format!("{name} {}", Length(self))
    }

    fn is_fault(self) -> bool {
        self > 0
    }
}

/// A number of bytes, or `"none"`.
impl Property for Option<u32> {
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

impl Property for Block {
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
    /// Returns the fault that the filter causes. Each filter has a counter of its own.
    fn fault(self) -> Option<(&'static str, Counter)> {
        match self {
            Self::Nothing => None,
            Self::Datagrams => Some(("block = \"udp\"", |faults| faults.udp_blocked)),
            Self::Streams => Some(("block = \"tcp\"", |faults| faults.tcp_blocked)),
            Self::All => Some(("block = \"all\"", |faults| {
                faults.udp_blocked + faults.tcp_blocked
            })),
        }
    }
}

/// Parses `[link]` or `[[link]]`. Without `from` and `to`, a section applies to all links.
pub(super) fn links(value: &Value<'_>, names: &Names<'_>) -> Parsed<(Link, Vec<LinkRule>)> {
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
