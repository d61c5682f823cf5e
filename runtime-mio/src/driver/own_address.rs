//! Notices when the host loses the address that the agent has chosen and announces, or gets a
//! better one.
//!
//! An agent chooses its address at its start, when the host may not have its usual one yet. So it
//! scans the interfaces from time to time. An agent that *follows* its address moves (`moving.rs`):
//!
//! - to a new address on the same interface, once the old one is gone, and
//! - from a provisional address to a better one ([`Standing`]), unless a live member is in its network.
//!   That member, such as a container on the bridge, may not reach the better one. A choice that was
//!   only too early for the name server is corrected anyway, or such hosts would hold each other back.
//!
//! Two scans in a row must agree, because a network that is being set up passes through many states.
//! Any other address might be on a network that the cluster does not reach, so the agent only logs
//! that a restart may help. Each change is logged once.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::mem;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use mio::Waker;
use villein_core::{Node, Status, Time};

use crate::log::Logger;
use crate::os::address::is_link_local;
use crate::os::background::Background;
use crate::os::default_address::{
    DefaultAddress, Hints, Standing, default_address, is_private, preferred_to,
};
use crate::os::interfaces::{self, Interface};
use crate::os::reachability::Listed;
use crate::os::{paths, resolve};

/// Time between two scans of the host's addresses.
const SCAN_INTERVAL: Duration = Duration::from_secs(15);
/// The same while a move may be near, and so also the time between the two scans that decide it.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(5);

/// The addresses of each join target. One that has not resolved has none.
type Targets = Vec<Vec<IpAddr>>;

/// Runs the scans.
pub(super) struct OwnAddress {
    watch: Watch,
    hints: Hints,
    next_scan_at: Time,
    /// Scans run in a thread, because the kernel may make the caller wait.
    scanner: Background<Scan>,
    /// Lookups run in another one, so that a silent name server delays no scan.
    resolver: Background<Targets>,
    /// The addresses of the join targets, once they have been looked up.
    targets: Option<Targets>,
    /// What the joins have found. `None` after the warning that is based on it, or if none can be due.
    listed: Option<Listed>,
}

#[derive(Default)]
struct Scan {
    interfaces: Vec<Interface>,
    short_lived: Vec<IpAddr>,
    /// What a new start without join targets would choose.
    default: Option<DefaultAddress>,
    /// The choice for which a provisional address is given up. It may be that same address.
    preferred: Option<DefaultAddress>,
    /// What `preferred` is based on, or `None` if the first lookups had not ended.
    targets: Option<Targets>,
}

/// Where the announced address comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The agent has chosen it.
    Chosen(Standing),
    /// The configuration names its interface.
    Interface,
    /// The configuration names its label, such as `eth0:1`.
    Label,
}

impl Origin {
    pub(super) fn named(name: &str) -> Self {
        if name.contains(':') {
            Self::Label
        } else {
            Self::Interface
        }
    }

    pub(super) const fn is_configured(self) -> bool {
        matches!(self, Self::Interface | Self::Label)
    }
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

impl OwnAddress {
    pub(super) fn new(watch: Watch, hints: Hints, now: Time, waker: Arc<Waker>) -> Self {
        Self {
            listed: (!watch.origin.is_configured()).then(|| Listed::new(&hints.targets)),
            watch,
            hints,
            next_scan_at: now,
            scanner: Background::new("addresses", Arc::clone(&waker)),
            resolver: Background::new("names", waker),
            targets: None,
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

    /// Handles the end of a join's lookup. `addrs` is empty if it has failed.
    pub(super) fn on_lookup(&mut self, now: Time, host: &str, addrs: &[SocketAddr]) {
        let may_warn = self
            .listed
            .as_mut()
            .is_some_and(|listed| listed.on_lookup(host, addrs));
        // A warning should appear next to the join. But an early scan must not hasten a move.
        if may_warn && !self.watch.is_provisional() && !self.watch.expects_move() {
            self.next_scan_at = now;
        }
    }

    /// Starts a scan if one is due, and logs what the last one has found. Returns the move that is
    /// due. It is returned again after each scan until [`Self::on_moved`].
    pub(super) fn poll(&mut self, now: Time, node: &Node, logger: &mut Logger) -> Option<Move> {
        if let Ok(targets) = self.resolver.take() {
            let is_first_answer = self
                .targets
                .as_ref()
                .is_none_or(|old| !are_resolved(old) && are_resolved(&targets));
            if is_first_answer {
                self.next_scan_at = self.next_scan_at.min(now + CONFIRM_INTERVAL);
            }
            self.targets = Some(targets);
        }
        if self.next_scan_at <= now {
            self.next_scan_at = now + SCAN_INTERVAL;
            self.start_scan();
        }
        let scan = self.scanner.take().ok()?;
        let due = self.watch.decide(&scan, || live_ips(node));
        self.warn_if_unlisted(&scan, node, logger);
        self.watch.log_changes(scan, logger);
        if self.watch.expects_move() {
            self.next_scan_at = now + CONFIRM_INTERVAL;
        }
        due
    }

    /// Logs the warning of `os/reachability.rs` once, unless a move or another warning is on its way.
    fn warn_if_unlisted(&mut self, scan: &Scan, node: &Node, logger: &mut Logger) {
        let awaits_targets = self.watch.is_provisional() && scan.targets.is_none();
        let is_lost = scan.find(self.watch.ip).is_none();
        if awaits_targets || is_lost || self.watch.better(scan).is_some() {
            return;
        }
        let chosen = node.config().advertise.socket_addr();
        if let Some(listed) = &self.listed
            && let Some(warning) = listed.warning(chosen, &scan.interfaces)
        {
            logger.warn(format_args!("agent: {warning}"));
            self.listed = None;
        }
    }

    /// Starts a scan, and the lookups for the next one. If no thread starts, that one tries again.
    fn start_scan(&mut self) {
        let origin = self.watch.origin;
        if !self.scanner.is_busy() {
            let (targets, has_key) = (self.targets.clone(), self.hints.has_key);
            let _ = self
                .scanner
                .start(move || Scan::run(origin, targets, has_key));
        }
        if self.watch.is_provisional() && !self.resolver.is_busy() {
            let targets = self.hints.targets.clone();
            let _ = self.resolver.start(move || {
                paths::resolve_within(&targets, resolve::PATIENT)
                    .map(Option::unwrap_or_default)
                    .collect()
            });
        }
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
            last_seen: None,
            since: BTreeMap::new(),
            scans: 0,
            is_lost: false,
            suggested: None,
            proposed: None,
        }
    }

    fn expects_move(&self) -> bool {
        let is_on_bridge = self.origin == Origin::Chosen(Standing::LastChoice);
        self.follows && (self.is_lost || self.proposed.is_some() || is_on_bridge)
    }

    /// Returns the move that this scan and the one before it propose. `members` returns the addresses
    /// of the live members.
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
        proposed.filter(|to| before.is_some_and(|it| it.ip == to.ip))
    }

    /// Records since when each address is there, and whether a guess has turned out right.
    fn remember(&mut self, scan: &Scan) {
        if let Some(own) = scan.find(self.ip) {
            self.last_seen = Some(own.clone());
            // Only now, or the addresses of an interface that was down for a while would look new.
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

    fn is_provisional(&self) -> bool {
        matches!(self.origin, Origin::Chosen(standing) if standing != Standing::Final)
    }

    fn is_early(&self) -> bool {
        self.origin == Origin::Chosen(Standing::Early)
    }

    fn better<'a>(&self, scan: &'a Scan) -> Option<&'a DefaultAddress> {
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

    fn log_changes(&mut self, scan: Scan, logger: &mut Logger) {
        // The move will be logged, and no restart is needed.
        if self.proposed.is_some() {
            return;
        }
        let ip = self.ip;
        let is_lost = scan.find(ip).is_none();
        let was_lost = mem::replace(&mut self.is_lost, is_lost);
        if was_lost && !is_lost {
            logger.info(format_args!(
                "agent: This host has the announced address {ip} again"
            ));
        }
        let routed = scan
            .default
            .as_ref()
            .filter(|it| it.has_route && !scan.is_same_choice(ip, it.ip));
        let better = self.better(&scan).or(routed);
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
        logger.warn(format_args!("agent: {problem}"));
    }
}

impl Scan {
    fn run(origin: Origin, targets: Option<Targets>, has_key: bool) -> Self {
        let mut scan = Self::default();
        if let Origin::Chosen(standing) = origin {
            scan.preferred = targets
                .as_ref()
                .and_then(|it| preferred_to(standing, it.concat(), has_key));
            scan.targets = targets;
            scan.default = default_address(&Hints::default());
        }
        scan.interfaces = interfaces::all();
        scan.short_lived = interfaces::short_lived();
        scan
    }

    fn find(&self, ip: IpAddr) -> Option<&Interface> {
        self.interfaces.iter().find(|found| found.ip == ip)
    }

    /// Returns a lasting address in the network of a short-lived `ip` if there is one, or else `ip`.
    fn lasting(&self, ip: IpAddr) -> IpAddr {
        let Some(own) = self.find(ip).filter(|_| self.short_lived.contains(&ip)) else {
            return ip;
        };
        let lasts = |it: &&Interface| {
            it.name == own.name && own.is_in_network(it.ip) && !self.short_lived.contains(&it.ip)
        };
        self.interfaces.iter().find(lasts).map_or(ip, |it| it.ip)
    }

    fn is_same_choice(&self, announced: IpAddr, chosen: IpAddr) -> bool {
        announced == chosen || announced == self.lasting(chosen)
    }
}

fn are_resolved(targets: &Targets) -> bool {
    !targets.iter().any(Vec::is_empty)
}

fn live_ips(node: &Node) -> Vec<IpAddr> {
    let members = node.members().into_iter().map(|it| it.info);
    let live = members.filter(|it| matches!(it.status, Status::Alive | Status::Leaving));
    live.map(|it| it.addr.ip()).collect()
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
