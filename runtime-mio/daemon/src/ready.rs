//! Tells systemd and load balancers whether the agent is ready (sd_notify(3)).
//!
//! Services that start after the agent expect it to know the cluster. So an agent that joins in the
//! background is ready only when it has found another member, or has waited for [`JOIN_WAIT`].
//! [`Readiness`] decides this for both the page `/readyz` and systemd. The [`Status`] goes from
//! `Joining` to `Ready` to `Leaving`, and never back.
//!
//! [`Supervisor`] sends the status to systemd whenever it changes, and repeats it if systemd would
//! otherwise give up on the agent:
//!
//! | While | The message is repeated after |
//! |---|---|
//! | the unit has a watchdog | half of `WatchdogSec` |
//! | the status is `Joining` | [`EXTENSION_INTERVAL`], each time asking for a longer start |
//!
//! The status is checked when the loop wakes up, but at most once per [`CHECK_INTERVAL`]. An idle
//! agent wakes up only for these repetitions and for the end of [`JOIN_WAIT`].

use std::fmt;
use std::io::ErrorKind;
use std::time::Duration;

use villein::internal::driver::Stage;
use villein_core::Time;

use crate::context::Context;
use crate::deadline::earliest;
use crate::sys::socket_file::Notifier;

/// Time after which an agent is ready although it has not found the cluster. It may be the first
/// member.
const JOIN_WAIT: Duration = Duration::from_secs(10);

/// Minimum time between two checks of the status, because counting the members of a large cluster
/// takes time.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Time that systemd should give a start beyond its own limit, counted from each message. A start
/// that joins silent hosts takes 10 to 30 s for each of them.
const START_EXTENSION: Duration = Duration::from_secs(60);

/// Time between two requests for [`START_EXTENSION`], so that each arrives well before the last one
/// runs out.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(START_EXTENSION.as_secs() / 4);

/// Whether the agent is ready. `Display` writes the line for `systemctl status` and `/readyz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Joining,
    Ready {
        /// The members that have not left, including the failed ones.
        members: usize,
        failed: usize,
    },
    Leaving,
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Joining => f.write_str("joining the cluster"),
            Self::Leaving => f.write_str("leaving the cluster"),
            Self::Ready { members, failed } => {
                let noun = if members == 1 { "member" } else { "members" };
                write!(f, "{members} {noun}")?;
                if failed > 0 {
                    write!(f, ", {failed} failed")?;
                }
                Ok(())
            }
        }
    }
}

/// Decides the [`Status`].
pub(super) struct Readiness {
    uses_mdns: bool,
    /// Keeps an agent ready if it later loses all other members.
    was_ready: bool,
}

impl Readiness {
    pub(super) const fn new(uses_mdns: bool) -> Self {
        Self {
            uses_mdns,
            was_ready: false,
        }
    }

    pub(super) fn status(&mut self, context: &Context<'_>) -> Status {
        match context.stage() {
            Stage::Starting => return Status::Joining,
            Stage::Running => {}
            Stage::Leaving(_) | Stage::Finishing { .. } | Stage::Stopping(_) => {
                return Status::Leaving;
            }
        }
        let stats = context.node.stats();
        let members = stats.members - stats.left;
        let failed = stats.failed;
        let joins_in_background = self.uses_mdns || context.node.config().serf.retry_join.is_some();
        let is_alone = members - failed <= 1;
        let awaits_join = joins_in_background && is_alone && context.now < Time::ZERO + JOIN_WAIT;
        if awaits_join && !self.was_ready {
            return Status::Joining;
        }
        self.was_ready = true;
        Status::Ready { members, failed }
    }
}

/// The connection to systemd, for a unit with `Type=notify`.
pub(super) struct Supervisor {
    manager: Notifier,
    /// Interval of the messages that systemd's watchdog waits for. `None` without a watchdog.
    watchdog_interval: Option<Duration>,
    last_sent: Option<Sent>,
    checked_at: Option<Time>,
    /// Time of the next check if nothing wakes the loop before.
    next_check: Option<Time>,
}

/// A status that systemd has received.
#[derive(Clone, Copy)]
struct Sent {
    status: Status,
    at: Time,
}

/// Tells systemd, if it expects that, that a CLI command has finished starting up.
#[expect(clippy::disallowed_methods, reason = "only commands call it")]
pub fn notify_ready() {
    let Some(supervisor) = Supervisor::find() else {
        return;
    };
    // systemd's queue can be full during a boot.
    while !supervisor.send("READY=1\n") {
        std::thread::sleep(CHECK_INTERVAL);
    }
}

impl Supervisor {
    /// Returns `None` if systemd expects no messages from this process.
    pub(super) fn find() -> Option<Self> {
        let manager = Notifier::new(&std::env::var_os("NOTIFY_SOCKET")?)?;
        let variable = |name| std::env::var(name).ok();
        let interval = watchdog_interval(
            variable("WATCHDOG_USEC"),
            variable("WATCHDOG_PID"),
            std::process::id(),
        );
        Some(Self::new(manager, interval))
    }

    const fn new(manager: Notifier, watchdog_interval: Option<Duration>) -> Self {
        Self {
            manager,
            watchdog_interval,
            last_sent: None,
            checked_at: None,
            next_check: None,
        }
    }

    /// Returns the time of the next check if nothing wakes the loop before.
    pub(super) const fn deadline(&self) -> Option<Time> {
        self.next_check
    }

    /// Sends the status to systemd if it has changed or must be repeated.
    pub(super) fn poll(&mut self, context: &Context<'_>, readiness: &mut Readiness) {
        let now = context.now;
        if let Some(checked_at) = self.checked_at
            && now < checked_at + CHECK_INTERVAL
        {
            // Whatever woke the loop may have changed the status, so the check is only postponed.
            self.check_by(checked_at + CHECK_INTERVAL);
            return;
        }
        self.checked_at = Some(now);
        let status = readiness.status(context);
        let has_changed = self.last_sent.is_none_or(|sent| sent.status != status);
        if has_changed || self.repeat_at().is_some_and(|at| at <= now) {
            if !self.send(&message(status)) {
                self.next_check = Some(now + CHECK_INTERVAL);
                return;
            }
            self.last_sent = Some(Sent { status, at: now });
        }
        self.next_check = self.repeat_at();
        // A lone agent becomes ready by time alone, which no event announces.
        let join_wait_ends = Time::ZERO + JOIN_WAIT;
        if status == Status::Joining && now < join_wait_ends {
            self.check_by(join_wait_ends);
        }
    }

    fn check_by(&mut self, at: Time) {
        self.next_check = earliest([self.next_check, Some(at)]);
    }

    /// Returns when the last message must be sent again, or `None` if systemd does not wait for one.
    fn repeat_at(&self) -> Option<Time> {
        let sent = self.last_sent?;
        let for_watchdog = self.watchdog_interval.map(|interval| sent.at + interval);
        match sent.status {
            Status::Joining => earliest([for_watchdog, Some(sent.at + EXTENSION_INTERVAL)]),
            Status::Ready { .. } | Status::Leaving => for_watchdog,
        }
    }

    /// Sends a message. Returns `false` if it must be sent again, because the queue of the receiver
    /// is full.
    fn send(&self, message: &str) -> bool {
        let sent = self.manager.send(message);
        // Without systemd, nobody needs these messages, so other errors do not matter.
        !sent.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }
}

/// Returns the message that reports a status. Each one also satisfies the watchdog.
fn message(status: Status) -> String {
    let state = match status {
        Status::Joining => format!("EXTEND_TIMEOUT_USEC={}", START_EXTENSION.as_micros()),
        Status::Ready { .. } => "READY=1".to_owned(),
        Status::Leaving => "STOPPING=1".to_owned(),
    };
    format!("STATUS={status}\nWATCHDOG=1\n{state}\n")
}

/// Returns the interval of the messages for the watchdog: half of its limit, as
/// sd_watchdog_enabled(3) recommends.
fn watchdog_interval(
    limit_micros: Option<String>,
    watched_pid: Option<String>,
    own_pid: u32,
) -> Option<Duration> {
    // The variables may be meant for a parent of this process.
    if watched_pid.is_some_and(|pid| pid.parse() != Ok(own_pid)) {
        return None;
    }
    match limit_micros?.parse().ok()? {
        0 => None,
        micros => Some(Duration::from_micros(micros) / 2),
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use super::*;
    use crate::start::tests::{TestAgent, agent};

    /// Returns an agent in its start-up with its connection, and the socket to which it reports.
    fn reporting() -> (TestAgent, Supervisor, UnixDatagram, tempfile::TempDir) {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("notify");
        let systemd = UnixDatagram::bind(&path).expect("binds");
        systemd.set_nonblocking(true).expect("a socket");
        let manager = Notifier::new(path.as_os_str()).expect("an address");
        let supervisor = Supervisor::new(manager, None);
        (agent(), supervisor, systemd, folder)
    }

    fn report(agent: &mut TestAgent, supervisor: &mut Supervisor, now: Time) {
        agent.call(now, |_, context| {
            supervisor.poll(context, &mut Readiness::new(false));
        });
    }

    fn received(systemd: &UnixDatagram) -> Option<String> {
        let mut buffer = [0; 1_024];
        let len = systemd.recv(&mut buffer).ok()?;
        Some(String::from_utf8_lossy(&buffer[..len]).into_owned())
    }

    #[test]
    fn a_long_start_asks_systemd_for_more_time_until_it_ends() {
        let (mut agent, mut supervisor, systemd, _folder) = reporting();
        let mut now = Time::ZERO;
        let mut allowed_until = now;
        while now < Time::ZERO + Duration::from_secs(300) {
            report(&mut agent, &mut supervisor, now);
            if let Some(message) = received(&systemd) {
                assert_eq!(
                    message,
                    "STATUS=joining the cluster\nWATCHDOG=1\nEXTEND_TIMEOUT_USEC=60000000\n"
                );
                allowed_until = now + START_EXTENSION;
            }
            now = supervisor.deadline().expect("there is more to send");
            assert!(now < allowed_until, "{now:?}");
        }
        agent.call(Time::ZERO, |_, context| context.open_gate());
        report(&mut agent, &mut supervisor, now);
        assert_eq!(
            received(&systemd).as_deref(),
            Some("STATUS=0 members\nWATCHDOG=1\nREADY=1\n")
        );
        assert_eq!(supervisor.deadline(), None);
    }

    #[test]
    fn a_supervisor_that_does_not_read_stops_nothing_and_gets_the_message_later() {
        let (mut agent, mut supervisor, systemd, folder) = reporting();
        let other = UnixDatagram::unbound().expect("a socket");
        other.set_nonblocking(true).expect("a socket");
        while other.send_to(b"x", folder.path().join("notify")).is_ok() {}
        agent.call(Time::ZERO, |_, context| context.open_gate());
        report(&mut agent, &mut supervisor, Time::ZERO);
        while received(&systemd).is_some_and(|message| message == "x") {}
        assert_eq!(received(&systemd), None);
        let now = supervisor.deadline().expect("there is more to send");
        report(&mut agent, &mut supervisor, now);
        assert_eq!(
            received(&systemd).as_deref(),
            Some("STATUS=0 members\nWATCHDOG=1\nREADY=1\n")
        );
    }

    #[cfg(all(target_os = "linux", not(feature = "posix")))]
    #[test]
    fn a_socket_without_a_file_gets_the_messages_too() {
        use std::os::linux::net::SocketAddrExt as _;
        let name = format!("villein-test-{}", std::process::id());
        let addr = std::os::unix::net::SocketAddr::from_abstract_name(&name).expect("an address");
        let systemd = UnixDatagram::bind_addr(&addr).expect("binds");
        systemd.set_nonblocking(true).expect("a socket");
        let manager = Notifier::new(format!("@{name}").as_ref()).expect("a socket");
        assert!(Supervisor::new(manager, None).send("READY=1\n"));
        assert_eq!(received(&systemd).as_deref(), Some("READY=1\n"));
    }

    #[test]
    fn the_watchdog_of_another_process_gets_no_messages() {
        let text = |text: &str| Some(text.to_owned());
        assert_eq!(
            watchdog_interval(text("60000000"), None, 7),
            Some(Duration::from_secs(30))
        );
        assert_eq!(
            watchdog_interval(text("60000000"), text("7"), 7),
            Some(Duration::from_secs(30))
        );
        assert_eq!(watchdog_interval(text("60000000"), text("8"), 7), None);
        assert_eq!(watchdog_interval(text("0"), None, 7), None);
        assert_eq!(watchdog_interval(text("soon"), None, 7), None);
        assert_eq!(watchdog_interval(None, None, 7), None);
    }
}
