//! Notices when the host loses the address that the agent has chosen and announces, or gets a
//! better one.
//!
//! An agent chooses its address at its start, when the host may not have its usual one yet. So it
//! scans the interfaces from time to time (`scan.rs`). `watch.rs` decides what follows from a scan,
//! and `driver/moving.rs` carries a move out.

mod scan;
mod watch;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use mio::Waker;
use villein_core::{Node, Status, Time};

use crate::log::Logger;
use crate::os::background::Background;
use crate::os::default_address::Hints;
use crate::os::reachability::Listed;
use crate::os::{paths, resolve};
use scan::{Scan, Targets, are_resolved};
use watch::Notice;

pub(super) use watch::{Move, Origin, Watch};

/// Time between two scans of the host's addresses.
const SCAN_INTERVAL: Duration = Duration::from_secs(15);
/// Time between two scans while a move is likely, and so between the two scans that decide a move.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(5);

/// Runs the scans.
pub(super) struct OwnAddress {
    watch: Watch,
    hints: Hints,
    next_scan_at: Time,
    /// Scans run in a thread, because the kernel may make the caller wait.
    scanner: Background<Scan>,
    /// Lookups run in a second thread, so that a silent name server delays no scan.
    resolver: Background<Targets>,
    /// The addresses of the join targets, once they have been looked up.
    targets: Option<Targets>,
    /// The addresses that the lookups of joins have found, for the warning about an unlisted address.
    /// `None` once that warning was logged, or if the address is configured.
    listed: Option<Listed>,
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
        if self.watch.may_propose_move() {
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
        let (due, notices) = self.watch.on_scan(&scan, || live_ips(node));
        self.warn_if_unlisted(&scan, node, logger);
        for notice in notices {
            match notice {
                Notice::Back(_) => logger.info(format_args!("agent: {notice}")),
                Notice::Lost(..) | Notice::Outdated(..) => {
                    logger.warn(format_args!("agent: {notice}"))
                }
            }
        }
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

    /// Starts a scan, and the lookups for the next scan. If a thread cannot be started, the next scan
    /// tries again.
    fn start_scan(&mut self) {
        let standing = self.watch.origin.standing();
        if !self.scanner.is_busy() {
            let (targets, has_key) = (self.targets.clone(), self.hints.has_key);
            let _ = self
                .scanner
                .start(move || Scan::run(standing, targets, has_key));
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

fn live_ips(node: &Node) -> Vec<IpAddr> {
    let members = node.members().into_iter().map(|it| it.info);
    let live = members.filter(|it| matches!(it.status, Status::Alive | Status::Leaving));
    live.map(|it| it.addr.ip()).collect()
}
