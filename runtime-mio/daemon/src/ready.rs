//! Tells systemd and load balancers whether the agent is ready (sd_notify(3)).

use std::io::ErrorKind;
use std::time::Duration;

use villein_core::Time;

use crate::parts::Context;
use crate::sys::socket_file::Notifier;
use villein::internal::driver::Stage;

/// Time after which an agent is ready although it has not found the cluster. It may be the first
/// member.
const JOIN_WAIT: Duration = Duration::from_secs(10);

/// Minimum time between two looks at the state, because counting the members of a large cluster
/// takes time.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Time that systemd should give a start beyond its own limit, counted from each message. A start
/// that joins silent hosts takes 10 to 30 s for each of them.
const START_EXTENSION: Duration = Duration::from_secs(60);

/// The connection to systemd, for a unit with `Type=notify`.
pub(super) struct Supervisor {
    manager: Notifier,
    /// The last status line that was sent.
    status: String,
    /// Interval of the signs of life that systemd's watchdog waits for: half of its limit.
    alive_every: Option<Duration>,
    sent_at: Option<Time>,
    looked_at: Option<Time>,
    /// Time of the next look at the state if nothing happens before.
    next: Option<Time>,
}

/// Tells systemd, if it expects that, that a command has started.
#[expect(clippy::disallowed_methods, reason = "only commands call it")]
pub fn notify_ready() {
    let Some(supervisor) = Supervisor::find() else {
        return;
    };
    // systemd's queue can be full during a boot.
    while !supervisor.send("READY=1\n") {
        std::thread::sleep(LOOK_INTERVAL);
    }
}

impl Supervisor {
    /// Returns `None` if systemd expects no messages from this process.
    pub(super) fn find() -> Option<Self> {
        let manager = Notifier::new(&std::env::var_os("NOTIFY_SOCKET")?)?;
        let variable = |name| std::env::var(name).ok();
        let alive_every = watchdog_interval(
            variable("WATCHDOG_USEC"),
            variable("WATCHDOG_PID"),
            std::process::id(),
        );
        Some(Self::new(manager, alive_every))
    }

    const fn new(manager: Notifier, alive_every: Option<Duration>) -> Self {
        Self {
            manager,
            status: String::new(),
            alive_every,
            sent_at: None,
            looked_at: None,
            next: None,
        }
    }

    /// Returns the time of the next look at the state if nothing happens before.
    pub(super) const fn deadline(&self) -> Option<Time> {
        self.next
    }

    /// Reports readiness, the status line and signs of life to systemd, if one of them is due.
    pub(super) fn poll(&mut self, context: &Context<'_>, readiness: &mut Readiness) {
        let now = context.now;
        if let Some(looked_at) = self.looked_at
            && now < looked_at + LOOK_INTERVAL
        {
            let next = looked_at + LOOK_INTERVAL;
            self.next = Some(self.next.map_or(next, |due| due.min(next)));
            return;
        }
        let (is_ready, status) = readiness.status(context);
        let is_stopping = !matches!(context.stage(), Stage::Starting | Stage::Running);
        let is_starting = !is_ready && !is_stopping;
        self.looked_at = Some(now);
        let extension = is_starting.then_some(START_EXTENSION / 4);
        let every = self.alive_every.into_iter().chain(extension).min();
        let due = |sent_at: Option<Time>| sent_at.zip(every).map(|(at, every)| at + every);
        if self.status != status || due(self.sent_at).is_some_and(|due| due <= now) {
            let state = match (is_ready, is_stopping) {
                (true, _) => "READY=1".to_owned(),
                (false, true) => "STOPPING=1".to_owned(),
                (false, false) => format!("EXTEND_TIMEOUT_USEC={}", START_EXTENSION.as_micros()),
            };
            if !self.send(&format!("STATUS={status}\nWATCHDOG=1\n{state}\n")) {
                self.next = Some(now + LOOK_INTERVAL);
                return;
            }
            self.status = status;
            self.sent_at = Some(now);
        }
        let join_ends = Time::ZERO + JOIN_WAIT;
        let join = (is_starting && now < join_ends).then_some(join_ends);
        self.next = due(self.sent_at).into_iter().chain(join).min();
    }

    /// Sends a message. Returns `false` if it must be sent again, because the queue of the receiver
    /// is full.
    fn send(&self, message: &str) -> bool {
        let sent = self.manager.send(message);
        // Without systemd, nobody needs these messages, so other errors do not matter.
        !sent.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }
}

/// Returns the interval of the messages for the watchdog (sd_watchdog_enabled(3)). The variables
/// may be meant for a parent of this process.
fn watchdog_interval(limit: Option<String>, process: Option<String>, own: u32) -> Option<Duration> {
    let is_meant = process.is_none_or(|process| process.parse() == Ok(own));
    let limit = limit?.parse().ok().filter(|limit| is_meant && *limit > 0)?;
    Some(Duration::from_micros(limit) / 2)
}

/// Whether the agent is ready. Once it has been, it stays so while it runs.
pub(super) struct Readiness {
    /// Set if mDNS finds agents to join.
    discovers: bool,
    was_ready: bool,
}

impl Readiness {
    pub(super) const fn new(discovers: bool) -> Self {
        Self {
            discovers,
            was_ready: false,
        }
    }

    /// Returns `true` once the agent has joined other members, if it should, or has waited for them
    /// long enough. The text has the number of members, as in `12 members, 1 failed`, or the reason
    /// why the agent is not ready.
    pub(super) fn status(&mut self, context: &Context<'_>) -> (bool, String) {
        let stats = context.node.stats();
        let (members, failed) = (stats.members - stats.left, stats.failed);
        let joins = self.discovers || context.node.config().serf.retry_join.is_some();
        let has_joined = !joins || members - failed > 1 || context.now >= Time::ZERO + JOIN_WAIT;
        match context.stage() {
            Stage::Running if self.was_ready || has_joined => self.was_ready = true,
            Stage::Starting | Stage::Running => return (false, "joining the cluster".to_owned()),
            Stage::Leaving(_) | Stage::Finishing { .. } | Stage::Stopping(_) => {
                return (false, "leaving the cluster".to_owned());
            }
        }
        let noun = if members == 1 { "member" } else { "members" };
        match failed {
            0 => (true, format!("{members} {noun}")),
            _ => (true, format!("{members} {noun}, {failed} failed")),
        }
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
