//! Starts the driver of `villein` with the daemon's parts.

use std::mem;
use std::net::SocketAddr;

use villein::internal::driver::Driver;
use villein::internal::driver::controls::Controls;
use villein::internal::driver::options::Exit;
use villein::internal::driver::parts::{Setup, Startup};
use villein::internal::log::Logger;
use villein::internal::os::local_time::Zone;

use crate::config::options::{DaemonOptions, Options};
use crate::error::StartError;
use crate::log::OutputFormat;
use crate::log::syslog::SyslogQueue;
use crate::parts::DaemonParts;
use crate::signals::SignalSender;

/// An agent whose sockets and files are open. [`Daemon::run`] runs it.
pub struct Daemon(Driver<DaemonParts>);

impl Daemon {
    /// Opens the sockets and files, and creates the node.
    ///
    /// # Errors
    /// Fails if an address is in use or not local, or if the configuration is invalid.
    pub fn start(mut options: Options) -> Result<Self, StartError> {
        options.driver.config.measure = true;
        Driver::start(options.driver, DaemonSetup(options.daemon)).map(Self)
    }

    /// Runs the agent until it is stopped.
    pub fn run(self) -> Exit {
        self.0.run()
    }

    /// Returns the address advertised to peers, with the actual port.
    pub fn gossip_addr(&self) -> SocketAddr {
        self.0.gossip_addr()
    }

    /// Returns the TCP address of the RPC server, or `None` if RPC is off or uses a socket file.
    pub const fn rpc_addr(&self) -> Option<SocketAddr> {
        self.0.parts.rpc_addr()
    }

    /// Returns a handle that controls the agent from another thread.
    pub fn controls(&self) -> Controls {
        self.0.controls()
    }

    /// Returns a handle that passes signals to this agent alone.
    pub fn signal_sender(&self) -> SignalSender {
        self.0.parts.signal_sender()
    }
}

struct DaemonSetup(DaemonOptions);

impl Setup for DaemonSetup {
    type Parts = DaemonParts;
    type Error = StartError;

    fn prepare_log(&mut self, logger: &mut Logger) {
        let options = &mut self.0;
        logger.set_zone(Zone::load(options.time_zone.as_deref()));
        logger.set_format(OutputFormat {
            format: options.settings.log_format,
            has_priorities: options.log_to_journal,
        });
        if let Some(syslog) = options.syslog.take() {
            logger.set_mirror(SyslogQueue::new(syslog));
        }
        logger.print(format_args!("==> Starting Serf agent..."));
    }

    /// Logs what was noticed while the configuration was read.
    fn log_first_lines(&mut self, logger: &mut Logger) {
        for (level, line) in mem::take(&mut self.0.first_log_lines) {
            logger.log(level, format_args!("agent: {line}"));
        }
    }

    fn start(self, startup: Startup<'_>) -> Result<DaemonParts, StartError> {
        DaemonParts::start(self.0, startup)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::io::{self, ErrorKind};
    use std::time::Duration;

    use villein::internal::driver::End;
    use villein::internal::driver::options::Options as DriverOptions;
    use villein::internal::limits::{CLIENT_GOODBYE_MAX, OUTPUT_END_MAX};
    use villein::internal::log::outlet::Sink;
    use villein::internal::os::clock::Clock;
    use villein_core::{Config, Level, Profile, Time};
    use villein_testing::{PATIENCE, stalled};

    use super::*;
    use crate::config::CheckedSettings;
    use crate::rpc::clients::tests::{client_of, owe, serve};
    use crate::sys::Signal;

    /// An agent whose loop does not run, so that a test can call its parts.
    pub(crate) type TestAgent = Driver<DaemonParts>;

    pub(crate) fn agent() -> TestAgent {
        agent_with(Box::new(io::sink()), Box::new(io::sink()))
    }

    fn agent_with(sink: Sink, dump: Sink) -> TestAgent {
        let bind: SocketAddr = "127.0.0.1:0".parse().expect("an address");
        let driver = DriverOptions {
            log_level: Level::Err,
            sink,
            ..DriverOptions::new(Config::new("t1".into(), bind.into(), Profile::Local), bind)
        };
        let settings = CheckedSettings {
            rpc_addr: "127.0.0.1:0".to_owned(),
            ..CheckedSettings::default()
        };
        let daemon = DaemonOptions {
            dump,
            ..DaemonOptions::new(settings)
        };
        Daemon::start(Options { driver, daemon }).expect("starts").0
    }

    /// Waits until a socket is ready and records it. Other tests of the process cause signals, which
    /// interrupt the wait.
    pub(crate) fn wake(agent: &mut TestAgent) {
        loop {
            match agent.wait_for_sources(PATIENCE) {
                Ok(ready) => return assert!(ready > 0, "nothing happens"),
                Err(error) => assert_eq!(error.kind(), ErrorKind::Interrupted),
            }
        }
    }

    #[test]
    fn a_daemon_ends_in_time_although_clients_and_readers_are_all_stuck() {
        let (output, log) = stalled();
        let (measurements, dump) = stalled();
        let mut agent = agent_with(Box::new(log), Box::new(dump));
        agent.call(agent.now(), |parts, context| {
            context.open_gate();
            parts.on_signal(context, Signal::Measurements);
        });
        let _stream = client_of(&mut agent, &[]);
        serve(&mut agent);
        owe(&mut agent);
        let clock = Clock::start();
        assert_eq!(agent.shut_down(End::ABRUPT), Exit::Abrupt);
        let took = clock.now().since(Time::ZERO);
        let allowed = CLIENT_GOODBYE_MAX + OUTPUT_END_MAX;
        assert!(took < allowed + Duration::from_secs(2), "{took:?}");
        output.read_on();
        measurements.read_on();
    }
}
