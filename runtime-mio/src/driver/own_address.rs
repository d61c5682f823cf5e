//! Notices when the host loses the address that the agent has chosen and announces, or gets a
//! better one.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use mio::Waker;
use villein_core::Time;

use crate::log::Journal;
use crate::os::background::Background;
use crate::os::interfaces::{self, DefaultAddress};

/// Time between two looks at the host's addresses.
const LOOK_INTERVAL: Duration = Duration::from_secs(20);

/// Looks at the host's addresses from time to time, in a thread, because the kernel may make the
/// caller wait.
pub(super) struct OwnAddress {
    ip: IpAddr,
    /// Set while the host does not have the address.
    is_lost: bool,
    /// The better address that the log has named last.
    better: Option<IpAddr>,
    next: Time,
    look: Background<Found>,
}

/// Whether the host has the address, and the one that a new start would choose if it is on the
/// default route.
type Found = (bool, Option<DefaultAddress>);

impl OwnAddress {
    pub(super) const fn new(ip: IpAddr, now: Time, waker: Arc<Waker>) -> Self {
        Self {
            ip,
            is_lost: false,
            better: None,
            next: now,
            look: Background::new("addresses", waker),
        }
    }

    /// Returns the time of the next look.
    pub(super) const fn deadline(&self) -> Time {
        self.next
    }

    /// Starts a look if one is due. Returns the result of the last one.
    fn look(&mut self, now: Time) -> Option<Found> {
        if self.next <= now {
            self.next = now + LOOK_INTERVAL;
            let ip = self.ip;
            let look = move || {
                let has_it = interfaces::all().iter().any(|found| found.ip == ip);
                (
                    has_it,
                    interfaces::default_address().filter(|found| found.has_route),
                )
            };
            if !self.look.is_busy() {
                // Without a thread, the next look may have one.
                let _ = self.look.start(look);
            }
        }
        self.look.take().ok()
    }

    /// Logs when the host has lost the announced address and when it has it again, and once for
    /// each address on the default route that a new start would choose instead. Before that, the
    /// agent may have started without the host's usual address.
    pub(super) fn poll(&mut self, now: Time, journal: &mut Journal) {
        let Some((has_it, chosen)) = self.look(now) else {
            return;
        };
        let ip = self.ip;
        let better = chosen.filter(|chosen| chosen.ip != ip);
        let better_ip = better.as_ref().map(|better| better.ip);
        let is_news = better_ip.is_some() && better_ip != self.better;
        self.better = better_ip.or(self.better);
        let has_changed = self.is_lost == has_it;
        self.is_lost = !has_it;
        if has_it && has_changed {
            journal.info(format_args!(
                "agent: This host has the announced address {ip} again"
            ));
        }
        let problem = match (has_it, better) {
            (false, Some(better)) if has_changed || is_news => format!(
                "This host no longer has the announced address {ip}. Restart the agent to announce {} ({})",
                better.ip, better.reason
            ),
            (false, None) if has_changed => {
                format!(
                    "This host no longer has the announced address {ip}. No other host reaches the agent until it is back"
                )
            }
            (true, Some(better)) if is_news => format!(
                "This agent announces {ip}, but a new start would announce {} ({}). Restart it if other hosts do not reach it",
                better.ip, better.reason
            ),
            _ => return,
        };
        journal.warn(format_args!("agent: {problem}"));
    }
}
