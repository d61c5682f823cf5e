//! Notices when the host loses the address that the agent has chosen and announces, or gets a
//! better one.
//!
//! An agent chooses its address at its start, when the host may not have its usual one yet. So it
//! scans the interfaces from time to time. An agent that *follows* its address moves (`moving.rs`):
//!
//! - to a new address on the same interface, once the old one is gone, and
//! - from a container bridge that was its last choice, to whatever a new start would choose instead.
//!
//! Two scans in a row must agree, because a network that is being set up passes through many states.
//! Any other address might be on a network that the cluster does not reach, so the agent only logs
//! that a restart may help. Each change is logged once.

use std::mem;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use mio::Waker;
use villein_core::Time;

use crate::log::Journal;
use crate::os::address::is_link_local;
use crate::os::background::Background;
use crate::os::default_address::{DefaultAddress, Hints, default_address, is_private};
use crate::os::interfaces::{self, Interface};

/// Time between two scans of the host's addresses.
const SCAN_INTERVAL: Duration = Duration::from_secs(15);
/// The same while a move may be near, and so also the time between the two scans that decide it.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(5);

/// Runs the scans.
pub(super) struct OwnAddress {
    watch: Watch,
    hints: Hints,
    next_scan_at: Time,
    /// Scans run in a thread, because the kernel or a name server may make the caller wait.
    scanner: Background<Scan>,
}

struct Scan {
    interfaces: Vec<Interface>,
    /// What a new start would choose.
    default: Option<DefaultAddress>,
}

/// Where the announced address comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The agent has chosen it.
    Chosen,
    /// The same, but it is that of a container bridge, for lack of a better one.
    Bridge,
    /// The configuration names its interface.
    Interface,
}

/// The address to which the agent should move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Move {
    pub(super) ip: IpAddr,
    pub(super) origin: Origin,
    /// Its interface, and why it was chosen.
    pub(super) reason: String,
}

/// The announced address, and what the scans have shown about it.
pub(super) struct Watch {
    ip: IpAddr,
    origin: Origin,
    follows: bool,
    /// The host's addresses at the first scan that has found the announced one.
    first_seen: Vec<Interface>,
    /// Set while the host does not have the address.
    is_lost: bool,
    /// The better address that the log has named last.
    suggested: Option<IpAddr>,
    /// The move that the last scan has proposed.
    proposed: Option<Move>,
}

impl OwnAddress {
    pub(super) const fn new(watch: Watch, hints: Hints, now: Time, waker: Arc<Waker>) -> Self {
        Self {
            watch,
            hints,
            next_scan_at: now,
            scanner: Background::new("addresses", waker),
        }
    }

    /// Returns the time of the next scan.
    pub(super) const fn deadline(&self) -> Time {
        self.next_scan_at
    }

    /// Brings the next scan forward, because no member answers.
    pub(super) fn on_cut_off(&mut self, now: Time) {
        if self.watch.follows && self.watch.proposed.is_none() {
            self.next_scan_at = now;
        }
    }

    /// Starts a scan if one is due, and logs what the last one has found. Returns the move that is
    /// due. It is returned again after each scan until [`Self::on_moved`].
    pub(super) fn poll(&mut self, now: Time, journal: &mut Journal) -> Option<Move> {
        if self.next_scan_at <= now {
            self.next_scan_at = now + SCAN_INTERVAL;
            if !self.scanner.is_busy() {
                self.start_scan();
            }
        }
        let scan = self.scanner.take().ok()?;
        let due = self.watch.decide(&scan);
        self.watch.log_changes(scan, journal);
        if self.watch.expects_move() {
            self.next_scan_at = now + CONFIRM_INTERVAL;
        }
        due
    }

    fn start_scan(&mut self) {
        // Only the way off a bridge is worth asking a name server again and again.
        let hints = match self.watch.origin {
            Origin::Bridge => Some(self.hints.clone()),
            Origin::Chosen => Some(Hints::default()),
            Origin::Interface => None,
        };
        // If no thread starts, the next scan tries again.
        let _ = self.scanner.start(move || Scan {
            default: hints.and_then(|hints| default_address(&hints)),
            interfaces: interfaces::all(),
        });
    }

    /// Watches the new address from now on.
    #[cfg(feature = "record")]
    pub(super) fn on_moved(&mut self, now: Time, to: &Move) {
        self.watch = Watch::new(to.ip, to.origin, true);
        self.next_scan_at = now;
    }
}

impl Watch {
    pub(super) const fn new(ip: IpAddr, origin: Origin, follows: bool) -> Self {
        Self {
            ip,
            origin,
            follows,
            first_seen: Vec::new(),
            is_lost: false,
            suggested: None,
            proposed: None,
        }
    }

    fn expects_move(&self) -> bool {
        self.follows && (self.is_lost || self.proposed.is_some() || self.origin == Origin::Bridge)
    }

    /// Returns the move that this scan and the one before it propose.
    fn decide(&mut self, scan: &Scan) -> Option<Move> {
        let is_there = scan.has(self.ip);
        if is_there && self.first_seen.is_empty() {
            self.first_seen.clone_from(&scan.interfaces);
        }
        let proposed = match self.way_off_bridge(scan) {
            _ if !self.follows => None,
            Some(better) => Some(Move {
                ip: better.ip,
                origin: Origin::Chosen,
                reason: better.reason.clone(),
            }),
            None if is_there => None,
            None => self.successor(&scan.interfaces).map(|found| Move {
                ip: found.ip,
                origin: self.origin,
                reason: format!("{}, which no longer has the old address", found.name),
            }),
        };
        let before = mem::replace(&mut self.proposed, proposed.clone());
        proposed.filter(|to| before.is_some_and(|it| it.ip == to.ip))
    }

    fn way_off_bridge<'a>(&self, scan: &'a Scan) -> Option<&'a DefaultAddress> {
        let is_better = |it: &&DefaultAddress| !it.is_last_choice && it.ip != self.ip;
        let default = scan.default.as_ref();
        default.filter(|it| self.origin == Origin::Bridge && is_better(it))
    }

    /// Returns the address that has replaced the announced one on its interface.
    fn successor<'a>(&self, interfaces: &'a [Interface]) -> Option<&'a Interface> {
        let old = self.first_seen.iter().find(|it| it.ip == self.ip)?;
        let may_be_public = self.origin == Origin::Interface || !is_private(old.ip);
        interfaces.iter().find(|it| {
            // While a lease is being renewed, the interface may have only an address that is there
            // for another network, or the /32 of a service that moves between hosts.
            let is_new = !self.first_seen.iter().any(|seen| seen.ip == it.ip);
            let is_floating = it.ip.is_ipv4() && it.prefix == 32 && old.prefix < 32;
            it.name == old.name
                && it.is_up
                && it.ip.is_ipv4() == old.ip.is_ipv4()
                && (is_new || old.is_in_network(it.ip))
                && !is_floating
                && (is_private(it.ip) || (may_be_public && !is_link_local(it.ip)))
        })
    }

    fn log_changes(&mut self, scan: Scan, journal: &mut Journal) {
        // The move will be logged, and no restart is needed.
        if self.proposed.is_some() {
            return;
        }
        let ip = self.ip;
        let is_lost = !scan.has(ip);
        let was_lost = mem::replace(&mut self.is_lost, is_lost);
        if was_lost && !is_lost {
            journal.info(format_args!(
                "agent: This host has the announced address {ip} again"
            ));
        }
        let routed = scan
            .default
            .as_ref()
            .filter(|it| it.has_route && it.ip != ip);
        let better = self.way_off_bridge(&scan).or(routed);
        let is_new_suggestion =
            better.is_some_and(|it| self.suggested.replace(it.ip) != Some(it.ip));
        let is_newly_lost = is_lost && !was_lost;
        if !is_newly_lost && !is_new_suggestion {
            return;
        }
        let problem = match better {
            Some(better) if is_lost => format!(
                "This host no longer has the announced address {ip}. Restart the agent to announce {} ({})",
                better.ip, better.reason
            ),
            Some(better) => format!(
                "This agent announces {ip}, but a new start would announce {} ({}). Restart it if other hosts do not reach it",
                better.ip, better.reason
            ),
            None => format!(
                "This host no longer has the announced address {ip}. No other host reaches the agent until it is back"
            ),
        };
        journal.warn(format_args!("agent: {problem}"));
    }
}

impl Scan {
    fn has(&self, ip: IpAddr) -> bool {
        self.interfaces.iter().any(|found| found.ip == ip)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::interfaces::tests::host;

    /// Returns the move that is due after each scan, for an agent at 10.0.0.5.
    fn moves(origin: Origin, scans: &[&str]) -> Vec<String> {
        let mut watch = Watch::new([10, 0, 0, 5].into(), origin, true);
        let decide = |text: &&str| {
            let (interfaces, default) = (host(text), None);
            let due = watch.decide(&Scan {
                interfaces,
                default,
            });
            due.map_or_else(String::new, |to| to.ip.to_string())
        };
        scans.iter().map(decide).collect()
    }

    #[test]
    fn a_move_needs_two_equal_scans_in_a_row() {
        let [old, one, other] = ["eth0 10.0.0.5/24", "eth0 10.0.0.6/24", "eth0 10.7.0.7/24"];
        assert_eq!(
            moves(Origin::Chosen, &[old, one, old, one, other, other]),
            ["", "", "", "", "", "10.7.0.7"]
        );
    }

    #[test]
    fn an_agent_that_does_not_follow_never_moves() {
        let mut watch = Watch::new([10, 0, 0, 5].into(), Origin::Chosen, false);
        for text in ["eth0 10.0.0.5/24", "eth0 10.0.0.6/24", "eth0 10.0.0.6/24"] {
            let (interfaces, default) = (host(text), None);
            assert_eq!(
                watch.decide(&Scan {
                    interfaces,
                    default
                }),
                None
            );
        }
    }

    #[test]
    fn only_a_successor_on_the_same_interface_is_followed() {
        let before = "eth0 10.0.0.5/24, eth0 10.0.0.9/24, eth0 192.168.0.5/24, eth1 10.1.0.5/24";
        for (origin, after, want) in [
            (Origin::Chosen, "eth0 10.0.0.5/24, eth0 10.0.0.6/24", ""),
            (Origin::Chosen, "eth1 10.0.0.6/24", ""),
            (Origin::Chosen, "!eth0 10.0.0.6/24", ""),
            (Origin::Chosen, "eth0 fd00::6/64", ""),
            (Origin::Chosen, "eth0 10.0.0.100/32", ""),
            (Origin::Chosen, "eth0 192.168.0.5/24", ""),
            (
                Origin::Chosen,
                "eth0 192.168.0.5/24, eth0 10.2.0.6/24",
                "10.2.0.6",
            ),
            (Origin::Chosen, "eth0 10.0.0.9/24", "10.0.0.9"),
            (Origin::Chosen, "eth0 8.8.4.4/24", ""),
            (Origin::Interface, "eth0 8.8.4.4/24", "8.8.4.4"),
            (Origin::Interface, "eth0 169.254.3.4/16", ""),
        ] {
            assert_eq!(moves(origin, &[before, after, after])[2], want, "{after}");
        }
    }
}
