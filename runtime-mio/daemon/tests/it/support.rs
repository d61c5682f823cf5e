//! Agents in threads, and their output.

use std::io;
use std::net::SocketAddr;
use std::thread::JoinHandle;

use villein::internal::driver::controls::{Control, Controls};
use villein::internal::driver::options::{Exit, Options as DriverOptions};
use villein_core::{Config, JoinTarget, Level, Profile};
use villein_daemon::config::fingerprints::Fingerprints;
use villein_daemon::sys::Signal;
use villein_daemon::{
    CheckedSettings, Daemon, DaemonOptions, EventScript, Options, Reload, SignalSender, StartError,
};
use villein_testing::{Client, Output, poll};

/// Returns options for an agent whose gossip and RPC ports the system chooses.
pub(crate) fn options(name: &str, output: &Output) -> Options {
    let bind: SocketAddr = "127.0.0.1:0".parse().expect("an address");
    let mut config = Config::new(name.into(), bind.into(), Profile::Local);
    config.serf.coalesce = Some(villein_core::config::Coalesce::AGENT);
    let settings = CheckedSettings {
        rpc_addr: "127.0.0.1:0".to_owned(),
        ..CheckedSettings::default()
    };
    let daemon = DaemonOptions {
        time_zone: Some(String::new()),
        banner: format!("                      Node name: '{name}'"),
        dump: Box::new(io::sink()),
        ..DaemonOptions::new(settings)
    };
    let driver = DriverOptions {
        sink: Box::new(output.clone()),
        ..DriverOptions::new(config, bind)
    };
    Options { driver, daemon }
}

pub(crate) fn handlers(scripts: &[&str]) -> Vec<EventScript> {
    scripts
        .iter()
        .flat_map(|script| EventScript::parse(script).expect("reads"))
        .collect()
}

/// Gives an agent event handlers, and the log level at which their output is shown.
pub(crate) fn with_handlers(options: &mut Options, scripts: &[&str]) {
    options.driver.log_level = Level::Debug;
    options.daemon.settings.event_handlers = handlers(scripts);
}

/// Returns the result of a successful reload.
pub(crate) fn reloaded(settings: CheckedSettings) -> Result<Reload, Vec<String>> {
    Ok(Reload {
        errors: Vec::new(),
        state_files: Fingerprints::new(),
        changed: Vec::new(),
        warnings: vec!["read again".to_owned()],
        log_level: Ok(Level::Debug),
        tags: None,
        settings,
    })
}

/// An agent in its own thread. Dropping it kills the agent.
pub(crate) struct Running {
    pub(crate) gossip: SocketAddr,
    pub(crate) rpc: SocketAddr,
    pub(crate) output: Output,
    controls: Controls,
    signals: SignalSender,
    thread: Option<JoinHandle<Exit>>,
}

impl Running {
    pub(crate) fn start(name: &str, change: impl FnOnce(&mut Options)) -> Self {
        Self::try_start(name, change).unwrap_or_else(|(error, _)| panic!("{error}"))
    }

    pub(crate) fn try_start(
        name: &str,
        change: impl FnOnce(&mut Options),
    ) -> Result<Self, (StartError, Output)> {
        let output = Output::default();
        let mut options = options(name, &output);
        change(&mut options);
        let agent = match Daemon::start(options) {
            Ok(agent) => agent,
            Err(error) => return Err((error, output)),
        };
        let (gossip, rpc, controls) = (
            agent.gossip_addr(),
            agent.rpc_addr().expect("a port"),
            agent.controls(),
        );
        let signals = agent.signal_sender();
        let thread = std::thread::spawn(move || agent.run());
        Ok(Self {
            gossip,
            rpc,
            output,
            controls,
            signals,
            thread: Some(thread),
        })
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(self.rpc)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.signals.send(signal);
    }

    fn send(&self, control: Control) {
        assert!(self.controls.send(control).is_ok(), "there is room");
    }

    /// Waits until the agent ends. Returns how it ended and its output.
    #[track_caller]
    pub(crate) fn wait(mut self) -> (Exit, Output) {
        (
            self.thread
                .take()
                .expect("is waited for once")
                .join()
                .expect("no panic"),
            self.output.clone(),
        )
    }

    /// Ends the agent at once, as a crash does.
    pub(crate) fn kill(self) {
        self.send(Control::Kill);
        self.wait();
    }

    /// Waits until the members are as `wanted`, for example `n1 alive, n2 failed`.
    #[track_caller]
    pub(crate) fn wait_for_members(&self, wanted: &str) {
        let mut client = self.client();
        let members = poll(|| client.members(), |members| members == wanted);
        assert_eq!(members.as_deref(), Ok(wanted), "{}", self.output.text());
    }

    /// Returns a change of options that makes another agent join this one at its start.
    pub(crate) fn join(&self) -> impl Fn(&mut Options) + use<> {
        let target = JoinTarget::from(self.gossip.to_string().as_str());
        move |options| options.daemon.settings.start_join = vec![target.clone()]
    }
}

/// Waits until each of the agents lists the members as `wanted`.
#[track_caller]
pub(crate) fn wait_for_members<'a>(agents: impl IntoIterator<Item = &'a Running>, wanted: &str) {
    for agent in agents {
        agent.wait_for_members(wanted);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(thread) = self.thread.take() {
            self.send(Control::Kill);
            // A panic of the agent is ignored, because the test itself may already be panicking.
            let _ = thread.join();
        }
    }
}
