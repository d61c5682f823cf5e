//! Reports why the system refuses to send datagrams: a firewall, a missing route, an interface that
//! is down.
//!
//! To the protocol, a refused datagram looks like a dead peer, although the fault is on this host. So
//! each cause is logged, and the core is told the error for each address.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use villein_core::diagnosis::SendError;
use villein_core::internal::limits::PANEL_MAX;
use villein_core::{Activity, Time};

use crate::log::Logger;
use crate::os::errors::os_error;
use crate::os::shortage::Shortage;
use crate::os::sys;

/// Time without a refusal after which its cause is over. The next one is then logged again.
const QUIET: Duration = Duration::from_secs(60);

/// The refusals that have to be logged or reported.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// The causes of refused pings. Each is logged once while it lasts, because every ping may be
    /// refused for hours.
    causes: Vec<Cause>,
    /// The errors that the core has not been told, of any datagram.
    unreported: BTreeMap<SocketAddr, SendError>,
    next_report_at: Time,
}

/// The refusals with one system error. There are only a few errors, so the list stays short.
#[derive(Debug)]
struct Cause {
    error: io::Error,
    to: SocketAddr,
    /// When it was last seen by [`Refusals::log`].
    seen_at: Option<Time>,
    /// Whether there was a refusal since then.
    is_pending: bool,
}

impl Refusals {
    /// Counts a datagram that the system has refused. Only pings are logged: there is one per second,
    /// and other packets are refused for the same reasons.
    pub(super) fn add(&mut self, activity: Activity, to: SocketAddr, error: io::Error) {
        if let Some(kind) = kind_of(&error)
            && self.unreported.len() < PANEL_MAX
        {
            self.unreported.insert(to, kind);
        }
        if activity != Activity::Probe {
            return;
        }
        match self
            .causes
            .iter_mut()
            .find(|cause| cause.error.raw_os_error() == error.raw_os_error())
        {
            Some(cause) => {
                cause.to = to;
                cause.is_pending = true;
            }
            None => self.causes.push(Cause {
                error,
                to,
                seen_at: None,
                is_pending: true,
            }),
        }
    }

    /// Returns the errors since the last time, at most once per second.
    pub(super) fn take_unreported(&mut self, now: Time) -> BTreeMap<SocketAddr, SendError> {
        if self.unreported.is_empty() || now < self.next_report_at {
            return BTreeMap::new();
        }
        self.next_report_at = now + Duration::from_secs(1);
        std::mem::take(&mut self.unreported)
    }

    /// Logs the causes that are new. `from` is the address of the socket.
    pub(super) fn log(&mut self, now: Time, from: SocketAddr, logger: &mut Logger) {
        for cause in self.causes.iter_mut().filter(|cause| cause.is_pending) {
            cause.is_pending = false;
            let is_new = cause.seen_at.is_none_or(|at| now.since(at) > QUIET);
            cause.seen_at = Some(now);
            if is_new {
                let Cause { to, error, .. } = cause;
                let reason = match Shortage::of(error) {
                    Some(shortage) => shortage.to_string(),
                    None => format!(
                        "{}. Check the network interface, routes and firewall of this host",
                        os_error(error)
                    ),
                };
                logger.error(format_args!(
                    "memberlist: Failed to send ping: write udp {from}->{to}: sendto: {reason}"
                ));
            }
        }
    }
}

/// Classifies a send error for the core. Returns `None` unless it points to a fault on this host:
/// some systems also return an error when the receiver is down.
fn kind_of(error: &io::Error) -> Option<SendError> {
    Some(match error.kind() {
        io::ErrorKind::PermissionDenied => SendError::NotPermitted,
        io::ErrorKind::NetworkUnreachable | io::ErrorKind::NetworkDown => SendError::NoRoute,
        io::ErrorKind::HostUnreachable => SendError::NoRouteToHost,
        io::ErrorKind::InvalidInput | io::ErrorKind::AddrNotAvailable => SendError::Invalid,
        _ if sys::lacks_ipv6(error) => SendError::AddressFamily,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::Level;

    #[cfg_attr(not(target_os = "linux"), ignore = "has Linux's error numbers")]
    #[test]
    fn each_cause_is_logged_once_while_it_lasts() {
        let mut logger = Logger::new(Box::new(io::sink()), Level::Err);
        let (from, to) = (
            SocketAddr::from(([10, 0, 0, 1], 7946)),
            SocketAddr::from(([10, 0, 0, 2], 7946)),
        );
        let mut refusals = Refusals::default();
        let mut refuse = |second, errno| {
            for activity in [Activity::Probe, Activity::Gossip, Activity::Probe] {
                refusals.add(activity, to, io::Error::from_raw_os_error(errno));
            }
            let next = logger.next();
            refusals.log(Time::ZERO + Duration::from_secs(second), from, &mut logger);
            logger
                .since(next)
                .map(|line| line.text.clone())
                .collect::<Vec<_>>()
        };
        let first = refuse(0, 101);
        let wanted = "[ERR] memberlist: Failed to send ping: write udp 10.0.0.1:7946->10.0.0.2:7946: sendto: network is \
                      unreachable. Check the network interface";
        assert!(first.len() == 1 && first[0].contains(wanted), "{first:?}");
        for second in (1..3_600).step_by(50) {
            assert!(refuse(second, 101).is_empty(), "after {second} s");
        }
        assert!(
            refuse(3_600, 13)[0].contains("permission denied"),
            "another cause"
        );
        assert_eq!(refuse(7_200, 101).len(), 1, "it was over, and has returned");
    }
}
