//! The parts that only the program `serf` needs: RPC clients, event handlers, metrics, signals,
//! mDNS.
//!
//! Each part is a type with its own fields. [`Daemon`] calls them and passes to each what it needs
//! of the others.

pub(in crate::driver) mod clients;
mod configuration;
mod discovery;
mod metrics;
pub(crate) mod options;
mod pages;
mod ready;
mod scripts;
mod signals;

use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mio::{Registry, Waker};
use villein_core::command::{Command, JoinErrors, Reply};
use villein_core::event::Event;
use villein_core::io::PersistId;
use villein_core::types::JoinTarget;
use villein_core::{Node, Note, Output, Request, RunUpdate, Time};

use crate::driver::End;
use crate::driver::daemon::clients::{Clients, Pending, stats};
use crate::driver::daemon::configuration::Configuration;
use crate::driver::daemon::discovery::Joiner;
use crate::driver::daemon::metrics::Metrics;
use crate::driver::daemon::options::DaemonOptions;
use crate::driver::daemon::ready::{Readiness, Supervisor};
use crate::driver::daemon::scripts::Scripts;
use crate::driver::daemon::signals::SignalSource;
use crate::driver::desk::{Asker, Desk};
use crate::driver::options::StartError;
use crate::driver::parts::{Parts, Polled};
use crate::gossip::Arrival;
use crate::handlers::Cause;
use crate::http::HttpServer;
use crate::log::Journal;
use crate::log::text::{Breaks, LogText};
use crate::os::clock::Clock;
use crate::os::local_time::Zone;
use crate::os::tokens::Source;

/// The parts that only the program `serf` needs.
pub(crate) struct Daemon {
    banner: String,
    start_join: Vec<JoinTarget>,
    replay: bool,
    joiner: Option<Joiner>,
    signals: SignalSource,
    configuration: Configuration,
    scripts: Scripts,
    clients: Clients,
    http: Option<HttpServer>,
    readiness: Readiness,
    /// Set if systemd expects messages from this process.
    supervisor: Option<Supervisor>,
    metrics: Metrics,
}

/// The purpose of a command, which decides who gets the reply.
#[derive(Debug)]
pub(crate) enum Ticket {
    /// The start-up join.
    Start,
    /// A signal that requested a leave.
    Signal,
    /// A configuration reload that sets the tags.
    Reload,
    /// An event handler that responds to a query.
    Handler(Cause),
    /// The mDNS discovery, which joins these agents.
    Discovery(Vec<SocketAddr>),
    /// An RPC client.
    Client(Box<Pending>),
}

impl DaemonOptions {
    /// Prepares the log and prints its first line.
    pub(crate) fn begin_log(&mut self, journal: &mut Journal) {
        journal.set_zone(Zone::load(self.time_zone.as_deref()));
        journal.set_format(self.log_format);
        if self.log_to_journal {
            journal.add_priorities();
        }
        journal.set_syslog(self.syslog.take());
        journal.print(format_args!("==> Starting Serf agent..."));
    }

    /// Logs what was noticed while the configuration was read.
    pub(crate) fn log_first_lines(&mut self, journal: &mut Journal) {
        for (level, line) in mem::take(&mut self.first_log_lines) {
            journal.log(level, format_args!("agent: {line}"));
        }
    }
}

impl Daemon {
    /// Opens the servers.
    pub(crate) fn start(
        options: DaemonOptions,
        node: &Node,
        registry: &Registry,
        waker: &Arc<Waker>,
        journal: &mut Journal,
    ) -> Result<Self, StartError> {
        let joiner = options
            .mdns
            .map(|mdns| Joiner::start(mdns, node, waker, journal))
            .transpose()?;
        let clients = Clients::open(&options.rpc_addr, options.rpc_auth, registry)?;
        let http = Some(options.telemetry.http.as_str()).filter(|addr| !addr.is_empty());
        let http = http
            .map(|addr| HttpServer::open(addr, registry))
            .transpose()
            .map_err(StartError::Http)?;
        journal.print(format_args!("==> Starting Serf agent RPC..."));
        Ok(Self {
            banner: options.banner,
            start_join: options.start_join,
            replay: options.replay,
            readiness: Readiness::new(joiner.is_some()),
            joiner,
            signals: SignalSource::new(options.signals, Arc::clone(waker)),
            configuration: Configuration::new(options.reload, options.live, Arc::clone(waker)),
            scripts: Scripts::new(waker),
            clients,
            http,
            supervisor: options.signals.then(Supervisor::find).flatten(),
            metrics: Metrics::new(&options.telemetry, options.dump, waker),
        })
    }

    pub(crate) const fn rpc_addr(&self) -> Option<SocketAddr> {
        self.clients.local_addr()
    }

    pub(crate) fn http_addr(&self) -> Option<SocketAddr> {
        self.http.as_ref().map(HttpServer::local_addr)
    }

    /// Ends the start-up. From now on, log lines are written and signals no longer kill the
    /// process.
    fn open_gate(&self, desk: &mut Desk<'_>) {
        self.signals.handle_all(desk.journal);
        desk.journal.print(format_args!(
            "\n==> Log data will now stream in as it occurs:\n"
        ));
        desk.open_gate();
    }

    /// Handles the result of the start-up join.
    fn start_joined(&self, desk: &mut Desk<'_>, reply: Reply) {
        if let Reply::Joined { contacted, .. } = reply
            && contacted > 0
        {
            desk.journal.print(format_args!(
                "    Join completed. Synced with {contacted} initial agents"
            ));
            return self.open_gate(desk);
        }
        let problem =
            join_failure(&reply).unwrap_or_else(|| format!("the join was answered with {reply:?}"));
        let problem = LogText(format_args!("{problem}"), Breaks::List);
        desk.journal.print(format_args!("==> {problem}"));
        desk.stop(End::ABRUPT);
    }

    /// Tells the core about the queries that no handler will respond to any more. A client with a
    /// stream may still respond.
    fn decline_queries(&mut self, desk: &mut Desk<'_>) {
        let finished = self.scripts.take_finished();
        if !finished.is_empty() && !self.clients.is_subscribed() {
            for query in finished {
                desk.request(Asker::Nobody, Request::Decline(query));
            }
        }
    }

    fn serve_clients(&mut self, desk: &mut Desk<'_>) -> Polled {
        let (node, handlers) = (desk.node, &self.configuration.live().event_handlers);
        let now = desk.now;
        let stats = || stats::sections(node, handlers, &self.scripts.load(now));
        if self.clients.poll(desk, &mut self.metrics, &stats) {
            Polled::GoesOn
        } else {
            Polled::Done("RPC clients")
        }
    }
}

impl Parts for Daemon {
    fn begin(&mut self, desk: &mut Desk<'_>) {
        self.scripts.warn(desk, self.configuration.live(), &[]);
        desk.journal
            .print(format_args!("==> Serf agent running!\n{}", self.banner));
        self.signals.listen(desk);
        let targets = mem::take(&mut self.start_join);
        if targets.is_empty() {
            return self.open_gate(desk);
        }
        let replay = self.replay;
        desk.journal
            .print(format_args!("==> Joining cluster...(replay: {replay})"));
        desk.command(Ticket::Start, Command::Join { targets, replay });
    }

    fn on_ready(&mut self, source: Source, readable: bool, writable: bool) {
        match (source, &mut self.http) {
            (Source::RpcListener | Source::Client(_), _) => {
                self.clients.on_ready(source, readable, writable);
            }
            (Source::HttpListener, Some(http)) => http.listener_ready(),
            (Source::HttpClient(client), Some(http)) => http.client_ready(client),
            (Source::Script(pipe), _) => self.scripts.on_ready(pipe),
            // Signals are read in each housekeeping. The other sources belong to the loop.
            (Source::Signals | Source::Waker, _)
            | (Source::Udp | Source::Listener | Source::Stream(_), _)
            | (Source::HttpListener | Source::HttpClient(_), None) => {}
        }
    }

    fn on_event(&mut self, desk: &mut Desk<'_>, event: &Event) {
        self.metrics.on_event(event, desk.now);
        self.clients.publish(desk, event);
        self.scripts
            .on_event(desk, self.configuration.live(), event);
    }

    fn on_reply(&mut self, desk: &mut Desk<'_>, ticket: &Ticket, reply: Reply) {
        match ticket {
            Ticket::Start => self.start_joined(desk, reply),
            Ticket::Signal => signals::left(desk, &reply),
            Ticket::Client(request) => {
                self.clients.answer(desk, &mut self.metrics, request, reply);
            }
            Ticket::Reload => configuration::tags_set(desk, &reply),
            Ticket::Discovery(hosts) => self
                .joiner
                .iter_mut()
                .for_each(|joiner| joiner.joined(desk, hosts, &reply)),
            Ticket::Handler(cause) => self.scripts.answered(desk, cause, &reply),
        }
    }

    fn on_update(&mut self, desk: &mut Desk<'_>, ticket: &Ticket, update: RunUpdate) {
        if let Ticket::Client(request) = ticket {
            self.clients.report(desk, request, update);
        }
    }

    fn on_note(&mut self, desk: &mut Desk<'_>, note: &Note) {
        self.scripts.on_note(desk, self.configuration.live(), note);
    }

    fn on_tags(&mut self, desk: &mut Desk<'_>) {
        self.scripts.warn_of_tags(desk, self.configuration.live());
    }

    fn poll(&mut self, part: usize, desk: &mut Desk<'_>) -> Option<Polled> {
        Some(Polled::Done(match part {
            0 => {
                self.joiner.iter_mut().for_each(|joiner| joiner.poll(desk));
                for signal in self.signals.take() {
                    self.on_signal(desk, signal);
                }
                self.configuration.poll(desk, &mut self.scripts);
                "signals and the configuration"
            }
            1 => {
                self.scripts
                    .poll(desk, self.configuration.live(), &mut self.metrics);
                self.decline_queries(desk);
                "event handlers"
            }
            2 => return Some(self.serve_clients(desk)),
            3 => {
                if let Some(http) = &mut self.http {
                    http.serve(desk.now, |path| {
                        pages::page(path, desk, &mut self.readiness, &mut self.metrics)
                    });
                }
                "HTTP clients"
            }
            4 => {
                if let Some(supervisor) = &mut self.supervisor {
                    supervisor.poll(desk, &mut self.readiness);
                }
                "the service manager"
            }
            5 => {
                self.metrics.poll(desk);
                "metrics"
            }
            _ => return None,
        }))
    }

    fn is_due(&self, now: Time) -> bool {
        self.metrics.is_due(now)
    }

    fn deadline(&self, desk: &Desk<'_>) -> Option<Time> {
        let now = desk.now;
        let deadlines = [
            self.joiner
                .as_ref()
                .and_then(|joiner| joiner.deadline(desk)),
            self.scripts.handlers().deadline(now),
            self.clients.deadline(now),
            self.http.as_ref().and_then(|http| http.deadline(now)),
            self.supervisor.as_ref().and_then(Supervisor::deadline),
            self.metrics.deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn is_busy(&self) -> bool {
        self.scripts.handlers().is_busy()
    }

    fn log_undone(&mut self, desk: &mut Desk<'_>) {
        self.scripts.handlers().log_unhandled(desk.journal);
        desk.request(Asker::Nobody, self.scripts.handlers().unhandled());
        self.clients.log_missed(desk.journal);
    }

    fn settle_debts(&mut self, desk: &mut Desk<'_>) -> bool {
        self.clients.flush(desk)
    }

    fn finish(&mut self, timeout: Duration) {
        self.metrics.finish(timeout);
    }

    fn measure_core(&mut self, node: &Node, at: Time, clock: &Clock) {
        self.metrics.on_core(node, at, clock);
    }

    fn measure_output(&mut self, output: &Output, at: Time) {
        self.metrics.on_output(output, at);
    }

    fn measure_arrival(&mut self, arrival: &Arrival, now: Time) {
        self.metrics.on_arrival(arrival, now);
    }

    fn measure_persisted(&mut self, id: PersistId, now: Time) {
        self.metrics.on_persisted(id, now);
    }
}

/// Returns the reason if a join has reached nobody.
fn join_failure(reply: &Reply) -> Option<String> {
    match reply {
        Reply::Joined { contacted, errors } => {
            (*contacted == 0).then(|| JoinErrors(errors).to_string())
        }
        Reply::Failed(error) => Some(error.to_string()),
        _ => None,
    }
}
