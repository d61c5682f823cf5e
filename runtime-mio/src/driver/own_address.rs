//! Notices when the host loses the address that the agent has chosen and announces, or gets a
//! better one.
//!
//! An agent chooses its address once, at its start, when the host may not have its usual one yet. It
//! cannot change it while it runs, so it scans the interfaces from time to time, and its log says when
//! a restart would help. Each change is logged once.

use std::mem;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use mio::Waker;
use villein_core::Time;

use crate::log::Journal;
use crate::os::background::Background;
use crate::os::interfaces::{self, DefaultAddress};

/// Time between two scans of the host's addresses.
const SCAN_INTERVAL: Duration = Duration::from_secs(20);

/// The announced address, and what the log has said about it.
pub(super) struct OwnAddress {
    ip: IpAddr,
    /// Set while the host does not have the address.
    is_lost: bool,
    /// The better address that the log has named last.
    suggested: Option<IpAddr>,
    next_scan_at: Time,
    /// Scans run in a thread, because the kernel may make the caller wait.
    scanner: Background<Scan>,
}

/// The result of a scan.
struct Scan {
    is_lost: bool,
    /// Another address on the default route, which a new start would choose.
    better: Option<DefaultAddress>,
}

impl Scan {
    fn run(announced: IpAddr) -> Self {
        Self {
            is_lost: !interfaces::all().iter().any(|found| found.ip == announced),
            better: interfaces::default_address()
                .filter(|found| found.has_route && found.ip != announced),
        }
    }
}

impl OwnAddress {
    pub(super) const fn new(ip: IpAddr, now: Time, waker: Arc<Waker>) -> Self {
        Self {
            ip,
            is_lost: false,
            suggested: None,
            next_scan_at: now,
            scanner: Background::new("addresses", waker),
        }
    }

    /// Returns the time of the next scan.
    pub(super) const fn deadline(&self) -> Time {
        self.next_scan_at
    }

    /// Starts a scan if one is due, and logs what the last one has found.
    pub(super) fn poll(&mut self, now: Time, journal: &mut Journal) {
        if self.next_scan_at <= now {
            self.next_scan_at = now + SCAN_INTERVAL;
            if !self.scanner.is_busy() {
                let ip = self.ip;
                // If no thread starts, the next scan tries again.
                let _ = self.scanner.start(move || Scan::run(ip));
            }
        }
        if let Ok(scan) = self.scanner.take() {
            self.log_changes(scan, journal);
        }
    }

    fn log_changes(&mut self, scan: Scan, journal: &mut Journal) {
        let ip = self.ip;
        let was_lost = mem::replace(&mut self.is_lost, scan.is_lost);
        if was_lost && !scan.is_lost {
            journal.info(format_args!(
                "agent: This host has the announced address {ip} again"
            ));
        }
        let is_newly_lost = scan.is_lost && !was_lost;
        let mut is_new_suggestion = false;
        if let Some(better) = &scan.better {
            is_new_suggestion = self.suggested != Some(better.ip);
            self.suggested = Some(better.ip);
        }
        if !is_newly_lost && !is_new_suggestion {
            return;
        }
        let problem = match scan.better {
            Some(better) if scan.is_lost => format!(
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
