//! Decides from the scans whether the agent moves, and what it logs. This file does no I/O.
//!
//! An agent that *follows* its address moves:
//!
//! - to a new address on the same interface, once the old one is gone, and
//! - from a provisional address to a better one ([`Standing`]), unless a live member is in its network.
//!   That member, such as a container on the bridge, may not reach the better one. If the agent chose
//!   its address before the name server had answered, it moves despite such members. Otherwise several
//!   hosts that started too early would keep each other at their wrong addresses.
//!
//! Two scans in a row must agree, because a network that is being set up passes through many states.
//! Any other address might be on a network that the cluster does not reach, so the agent only logs
//! that a restart may help. Each change is logged once.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::{fmt, mem};

use super::scan::{Scan, are_resolved};
use crate::os::address::is_link_local;
use crate::os::default_address::{DefaultAddress, Standing, is_private};
use crate::os::interfaces::Interface;

/// Where the announced address comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::driver) enum Origin {
    /// The agent has chosen it.
    Chosen(Standing),
    /// The configuration names its interface.
    Interface,
    /// The configuration names its label, such as `eth0:1`.
    Label,
}

impl Origin {
    pub(in crate::driver) fn named(name: &str) -> Self {
        if name.contains(':') {
            Self::Label
        } else {
            Self::Interface
        }
    }

    pub(in crate::driver) const fn is_configured(self) -> bool {
        self.standing().is_none()
    }

    pub(super) const fn standing(self) -> Option<Standing> {
        match self {
            Self::Chosen(standing) => Some(standing),
            Self::Interface | Self::Label => None,
        }
    }
}

/// The address to which the agent should move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::driver) struct Move {
    pub(in crate::driver) ip: IpAddr,
    pub(in crate::driver) origin: Origin,
    /// Its interface, and why it was chosen.
    pub(in crate::driver) reason: String,
}

/// The announced address, and what the scans have shown about it.
pub(in crate::driver) struct Watch {
    pub(super) ip: IpAddr,
    pub(super) origin: Origin,
    follows: bool,
    /// The announced address, from the last scan that has found it.
    last_seen: Option<Interface>,
    /// For each address of the host, the number of the scan since which it has been there.
    since: BTreeMap<IpAddr, u64>,
    /// The number of the next scan. The first one that finds the announced address is 0.
    scans: u64,
    /// Set while the host does not have the address.
    is_lost: bool,
    /// The better address that the log has named last.
    suggested: Option<IpAddr>,
    /// The move that the last scan has proposed.
    proposed: Option<Move>,
}

impl Watch {
    pub(in crate::driver) const fn new(ip: IpAddr, origin: Origin, follows: bool) -> Self {
        Self {
            ip,
            origin,
            follows,
            last_seen: None,
            since: BTreeMap::new(),
            scans: 0,
            is_lost: false,
            suggested: None,
            proposed: None,
        }
    }

    /// Returns `true` if the agent follows its address, and no scan has proposed a move yet.
    pub(super) const fn may_propose_move(&self) -> bool {
        self.follows && self.proposed.is_none()
    }

    /// Handles a scan. Returns the move that is due, and what to log. `members` returns the addresses of
    /// the live members.
    pub(super) fn on_scan<'a>(
        &mut self,
        scan: &'a Scan,
        members: impl FnOnce() -> Vec<IpAddr>,
    ) -> (Option<Move>, Vec<Notice<'a>>) {
        let due = self.decide(scan, members);
        // A move is logged when it happens, and needs no restart.
        if self.proposed.is_some() {
            return (due, Vec::new());
        }
        let was_lost = mem::replace(&mut self.is_lost, scan.find(self.ip).is_none());
        (due, self.notices(scan, was_lost))
    }

    /// Returns `true` if a move is likely enough to scan more often.
    pub(super) fn expects_move(&self) -> bool {
        let is_on_bridge = self.origin == Origin::Chosen(Standing::LastChoice);
        self.follows && (self.is_lost || self.proposed.is_some() || is_on_bridge)
    }

    /// Returns the move that this scan and the one before it propose.
    fn decide(&mut self, scan: &Scan, members: impl FnOnce() -> Vec<IpAddr>) -> Option<Move> {
        self.remember(scan);
        let own = scan.find(self.ip);
        let has_neighbour = |own: &Interface| {
            members()
                .into_iter()
                .any(|ip| ip != own.ip && own.is_in_network(ip))
        };
        let proposed = match self.better(scan) {
            _ if !self.follows => None,
            Some(_) if !self.is_early() && own.is_some_and(has_neighbour) => None,
            Some(better) => Some(Move {
                ip: scan.lasting(better.ip),
                origin: Origin::Chosen(better.standing),
                reason: better.reason.clone(),
            }),
            None if own.is_some() => None,
            None => self.successor(scan).map(|found| Move {
                ip: found.ip,
                origin: self.origin,
                reason: format!("{}, which no longer has the old address", found.name),
            }),
        };
        let before = mem::replace(&mut self.proposed, proposed.clone());
        match (before, proposed) {
            (Some(before), Some(now)) if before.ip == now.ip => Some(now),
            _ => None,
        }
    }

    /// Records since when each address is there, and whether a guess has turned out right.
    fn remember(&mut self, scan: &Scan) {
        if let Some(own) = scan.find(self.ip) {
            self.last_seen = Some(own.clone());
            // Missing addresses are forgotten only while the announced one is present. Otherwise all
            // addresses of an interface that was down for a while would look new when it comes back.
            self.since.retain(|&ip, _| scan.find(ip).is_some());
        }
        if self.last_seen.is_some() {
            for found in &scan.interfaces {
                self.since.entry(found.ip).or_insert(self.scans);
            }
            self.scans += 1;
        }
        if self.is_early() && scan.targets.is_some() && self.better(scan).is_none() {
            self.origin = Origin::Chosen(Standing::Guess);
        }
        let confirms = |it: &DefaultAddress| {
            it.standing == Standing::Final && scan.is_same_choice(self.ip, it.ip)
        };
        if self.origin == Origin::Chosen(Standing::Guess)
            && scan.targets.as_ref().is_some_and(are_resolved)
            && scan.preferred.as_ref().is_some_and(confirms)
        {
            self.origin = Origin::Chosen(Standing::Final);
        }
    }

    pub(super) fn is_provisional(&self) -> bool {
        matches!(self.origin, Origin::Chosen(standing) if standing != Standing::Final)
    }

    fn is_early(&self) -> bool {
        self.origin == Origin::Chosen(Standing::Early)
    }

    /// Returns the address that the agent would rather have, if that is another one.
    pub(super) fn better<'a>(&self, scan: &'a Scan) -> Option<&'a DefaultAddress> {
        scan.preferred
            .as_ref()
            .filter(|it| !scan.is_same_choice(self.ip, it.ip))
    }

    /// Returns the address that has replaced the announced one on its interface. The newest is
    /// likeliest to be a new lease, while an older one may be that of a service that moves between hosts.
    fn successor<'a>(&self, scan: &'a Scan) -> Option<&'a Interface> {
        let old = self.last_seen.as_ref()?;
        let since = |it: &Interface| self.since.get(&it.ip).copied().unwrap_or_default();
        let may_be_public = self.origin.is_configured() || !is_private(old.ip);
        let candidates = scan.interfaces.iter().filter(|it| {
            // While a lease is being renewed, the interface may have only an address that is there
            // for another network, or that of a service, as a /32 or with a label.
            let is_floating = it.ip.is_ipv4() && it.prefix == 32 && old.prefix < 32;
            let fits_label =
                it.alias == old.alias || (it.alias == it.name && self.origin != Origin::Label);
            let is_new = since(it) > 0;
            it.name == old.name
                && fits_label
                && it.is_up
                && it.ip.is_ipv4() == old.ip.is_ipv4()
                && (is_new || old.is_in_network(it.ip))
                && !is_floating
                && (is_private(it.ip) || (may_be_public && !is_link_local(it.ip)))
        });
        candidates.min_by_key(|it| {
            (
                scan.short_lived.contains(&it.ip),
                Reverse(since(it)),
                it.alias != old.alias,
            )
        })
    }

    /// Returns the changes that have not been logged yet.
    fn notices<'a>(&mut self, scan: &'a Scan, was_lost: bool) -> Vec<Notice<'a>> {
        let ip = self.ip;
        let routed = scan
            .default
            .as_ref()
            .filter(|it| it.has_route && !scan.is_same_choice(ip, it.ip));
        let better = self.better(scan).or(routed);
        let new_suggestion = better.filter(|it| self.suggested != Some(it.ip));
        if let Some(better) = new_suggestion {
            self.suggested = Some(better.ip);
        }

        let mut notices = Vec::new();
        if !self.is_lost {
            if was_lost {
                notices.push(Notice::Back(ip));
            }
            if let Some(better) = new_suggestion {
                notices.push(Notice::Outdated(ip, better));
            }
        } else if !was_lost || new_suggestion.is_some() {
            notices.push(Notice::Lost(ip, better));
        }
        notices
    }
}

/// A change of the announced address that does not lead to a move. It may name the address that a
/// restart would choose.
pub(super) enum Notice<'a> {
    Lost(IpAddr, Option<&'a DefaultAddress>),
    Back(IpAddr),
    Outdated(IpAddr, &'a DefaultAddress),
}

impl fmt::Display for Notice<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lost(ip, Some(better)) => write!(
                f,
                "This host no longer has the announced address {ip}. Restart the agent to announce {} ({})",
                better.ip, better.reason
            ),
            Self::Lost(ip, None) => write!(
                f,
                "This host no longer has the announced address {ip}. No other host reaches the agent until it is back"
            ),
            Self::Back(ip) => write!(f, "This host has the announced address {ip} again"),
            Self::Outdated(ip, better) => write!(
                f,
                "This agent announces {ip}, but a new start would announce {} ({}). Restart it if other hosts do not reach it",
                better.ip, better.reason
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::interfaces::tests::host;

    const CHOSEN: Origin = Origin::Chosen(Standing::Final);

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    /// Returns a scan in which IPv6 addresses that end in `e` are short-lived.
    fn scan(text: &str) -> Scan {
        let interfaces = host(text);
        let ips = interfaces.iter().map(|it| it.ip);
        Scan {
            short_lived: ips.filter(|it| it.to_string().ends_with('e')).collect(),
            interfaces,
            ..Scan::default()
        }
    }

    /// Returns the move that is due after each scan, for an agent at the first address.
    fn moves(origin: Origin, scans: &[&str]) -> Vec<String> {
        let mut watch = Watch::new(host(scans[0])[0].ip, origin, true);
        let decide = |text: &&str| {
            let due = watch.decide(&scan(text), Vec::new);
            due.map_or_else(String::new, |to| to.ip.to_string())
        };
        scans.iter().map(decide).collect()
    }

    #[test]
    fn a_move_needs_two_equal_scans_in_a_row() {
        let [old, one, other] = ["eth0 10.0.0.5/24", "eth0 10.0.0.6/24", "eth0 10.7.0.7/24"];
        assert_eq!(
            moves(CHOSEN, &[old, one, old, one, other, other]),
            ["", "", "", "", "", "10.7.0.7"]
        );
    }

    #[test]
    fn an_agent_that_does_not_follow_never_moves() {
        let mut watch = Watch::new([10, 0, 0, 5].into(), CHOSEN, false);
        for text in ["eth0 10.0.0.5/24", "eth0 10.0.0.6/24", "eth0 10.0.0.6/24"] {
            assert_eq!(watch.decide(&scan(text), Vec::new), None);
        }
    }

    #[test]
    fn a_move_prefers_the_newest_address() {
        let (start, floating) = ("eth0 10.0.0.5/24", "eth0 10.0.0.5/24, eth0 10.0.0.100/24");
        let after = "eth0 10.0.0.100/24, eth0 10.0.0.6/24";
        for between in [floating, "lo 127.0.0.1/8", &format!("{start}, {after}")] {
            assert_eq!(
                moves(CHOSEN, &[start, floating, between, after, after])[4],
                "10.0.0.6"
            );
        }
    }

    #[test]
    fn a_short_lived_address_is_taken_last() {
        let before = "eth0 fd00::1e/64, eth0 fd00::5/64";
        for (after, want) in [
            ("eth0 fd00::2e/64, eth0 fd00::5/64", "fd00::5"),
            ("eth0 fd00::2e/64", "fd00::2e"),
        ] {
            assert_eq!(moves(CHOSEN, &[before, after, after])[2], want);
        }
    }

    #[test]
    fn a_move_respects_labels() {
        let (plain, labelled) = (
            "eth0 10.0.0.5/24, eth0:1 10.0.0.9/24",
            "eth0:1 10.0.0.9/24, eth0 10.0.0.5/24",
        );
        for (origin, before, after, want) in [
            (CHOSEN, plain, "eth0:1 10.0.0.9/24", ""),
            (CHOSEN, plain, "eth0:2 10.0.0.6/24", ""),
            (Origin::Interface, labelled, "eth0 10.0.0.5/24", "10.0.0.5"),
            (Origin::Label, labelled, "eth0 10.0.0.6/24", ""),
            (Origin::Label, labelled, "eth0:1 10.0.0.6/24", "10.0.0.6"),
        ] {
            assert_eq!(moves(origin, &[before, after, after])[2], want, "{after}");
        }
    }

    #[test]
    fn a_member_in_its_network_keeps_the_agent_at_a_provisional_address() {
        let mut scan = scan("docker0 172.17.0.1/16, wg0 fd00::e/64, wg0 fd00::5/64");
        scan.preferred = Some(DefaultAddress {
            ip: ip("fd00::e"),
            reason: String::new(),
            has_route: false,
            is_doubtful: false,
            standing: Standing::Final,
        });
        let mut early = Watch::new(ip("172.17.0.1"), Origin::Chosen(Standing::Early), true);
        let moves = [(); 2].map(|()| early.decide(&scan, || vec![ip("172.17.0.2")]).is_some());
        assert_eq!(
            moves,
            [false, true],
            "a late answer corrects the start anyway"
        );
        for standing in [Standing::Guess, Standing::LastChoice] {
            let mut watch = Watch::new(ip("172.17.0.1"), Origin::Chosen(standing), true);
            let moves = ["172.17.0.2", "172.17.0.2", "172.17.0.1", "10.0.0.2"]
                .map(|member| watch.decide(&scan, || vec![ip(member)]).map(|to| to.ip));
            assert_eq!(moves, [None, None, None, Some(ip("fd00::5"))]);
        }
    }

    #[test]
    fn only_a_successor_on_the_same_interface_is_followed() {
        let before = "eth0 10.0.0.5/24, eth0 10.0.0.9/24, eth0 192.168.0.5/24, eth1 10.1.0.5/24";
        for (origin, after, want) in [
            (CHOSEN, "eth0 10.0.0.5/24, eth0 10.0.0.6/24", ""),
            (CHOSEN, "eth1 10.0.0.6/24", ""),
            (CHOSEN, "!eth0 10.0.0.6/24", ""),
            (CHOSEN, "eth0 fd00::6/64", ""),
            (CHOSEN, "eth0 10.0.0.100/32", ""),
            (CHOSEN, "eth0 192.168.0.5/24", ""),
            (CHOSEN, "eth0 192.168.0.5/24, eth0 10.2.0.6/24", "10.2.0.6"),
            (CHOSEN, "eth0 10.0.0.9/24", "10.0.0.9"),
            (CHOSEN, "eth0 8.8.4.4/24", ""),
            (Origin::Interface, "eth0 8.8.4.4/24", "8.8.4.4"),
            (Origin::Interface, "eth0 169.254.3.4/16", ""),
        ] {
            assert_eq!(moves(origin, &[before, after, after])[2], want, "{after}");
        }
    }
}
