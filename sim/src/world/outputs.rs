//! Performs the outputs of a simulated node, such as datagrams and replies, as the runtime does for
//! a real one.

use std::net::SocketAddr;
use std::time::Duration;

use villein_core::internal::wire::{Budget, Incoming};
use villein_core::internal::{may_exceed_packet, may_fill_lone_packet};
use villein_core::run::RunUpdate;
use villein_core::{
    Activity, KeyOutcome, Log, MemberView, Name, Output, Reply, Report, RequestId, Status,
    Stimulus, StreamAction,
};

use crate::scenario::{HostId, KeyOperation, Scenario, TrafficUnit, Verb, key_names};
use crate::world::World;
use crate::world::hosts::{Agent, Host, Inbound};
use crate::world::network::{CHECKSUM, Reader};
use crate::world::pending_commands::{AfterReply, Answered};
use crate::world::schedule::ProcessEvent;

/// A name lookup takes this time, and up to the next constant more.
const LOOKUP_MIN: Duration = Duration::from_millis(1);
const LOOKUP_SPREAD: Duration = Duration::from_millis(4);

impl World<'_> {
    /// Performs one output of a node.
    pub(super) fn perform(&mut self, host: HostId, output: Output) {
        let Some(output) = self.hosts.release(host, output, &mut self.schedule) else {
            return;
        };
        match output {
            Output::Datagram {
                activity,
                to,
                bytes,
            } => self.send_datagram(host, activity, to, bytes),
            Output::Stream { id, action, .. } => {
                if let StreamAction::Connect(_) = action {
                    self.observer
                        .on_traffic(&self.schedule, host, TrafficUnit::Connections, 1);
                } else if let StreamAction::Write(bytes) = &action {
                    let is_open = self.network.has_stream(host, id);
                    self.observer
                        .on_stream_write(&self.schedule, bytes.len(), is_open);
                }
                self.network
                    .stream_action(host, id, action, &self.hosts, &mut self.schedule);
            }
            Output::Resolve { id, host: question } => {
                let usual = LOOKUP_MIN + self.hosts.timing().duration_below(LOOKUP_SPREAD);
                let after = usual + self.network.lookup_delay(&question.name);
                self.schedule
                    .push_for(host, after, ProcessEvent::LookupDone(id, question));
            }
            Output::Event(event) => self.on_node_event(host, *event),
            Output::Reply { id, reply } => self.on_reply(host, id, *reply),
            Output::Persist { id, record } => {
                self.hosts.write(host, id, record, &mut self.schedule)
            }
            Output::Log(log) => {
                self.hosts[host].has_joined |= matches!(*log, Log::Joined(_));
                self.observe(|observer, world| observer.on_log(world, host, &log));
            }
            Output::Run { step, offer } => self.on_run(host, step, &offer),
            Output::Attempt { event, may_start } => self.on_attempt(host, event, may_start),
            Output::DatagramFromNewPort { to, bytes } => self.send_from_new_port(host, to, bytes),
            Output::Measurement(_) => {}
        }
    }

    /// Sends a datagram. If the host's network interface is down, its process gets an error instead.
    fn send_datagram(
        &mut self,
        host: HostId,
        activity: Activity,
        to: SocketAddr,
        bytes: Box<[u8]>,
    ) {
        if self.network.lacks_route(host, to, &self.hosts) {
            self.network
                .note_unsent(host, to, activity, &bytes, &self.hosts, &self.schedule);
            let error = Inbound::other(Stimulus::SendFailed { to, activity });
            return self.schedule.arrive(host, Duration::ZERO, error);
        }
        let may_be_large =
            || is_large_by_design(self.scenario, &self.hosts[host], activity, &bytes);
        self.observer
            .on_datagram(&self.schedule, host, activity, &bytes, may_be_large);
        self.network
            .send(host, to, activity, bytes, &self.hosts, &mut self.schedule);
    }

    /// Sends a datagram that no stateful filter takes for a reply. Ports are not modelled otherwise.
    fn send_from_new_port(&mut self, host: HostId, to: SocketAddr, bytes: Box<[u8]>) {
        if !self
            .network
            .drops_new_flow(host, to, &bytes, &self.hosts, &self.schedule)
        {
            let activity = Activity::Serf;
            self.perform(
                host,
                Output::Datagram {
                    activity,
                    to,
                    bytes,
                },
            );
        }
        self.report_next(host, Report::SentFromNewPort(to));
    }

    /// Handles the reply to a command.
    fn on_reply(&mut self, host: HostId, id: RequestId, reply: Reply) {
        self.observe(|observer, world| observer.on_reply(world, host, id, &reply));
        match reply {
            Reply::Run(update) => return self.on_run_update(host, id, update),
            Reply::Pinged(answered) => return self.on_pinged(host, id, &answered),
            Reply::ReleasesFound => return self.on_releases_found(host, id),
            Reply::Stopping => self.on_stopped(host),
            _ => self.on_rotation_reply(host, id, &reply),
        }
        if reply == Reply::Rejoined {
            self.hosts.disturb(&[host], self.schedule.now());
        }
        let Some(mut answered) =
            self.pending_commands
                .on_reply(host, id, &reply, self.schedule.now())
        else {
            return;
        };
        if let Reply::Keys(outcome) = &reply {
            self.describe_keys(host, outcome, &mut answered);
        }
        if let Some(step) = answered.step {
            self.note_refusal(step, host, &reply, &answered.reply.text);
        }
        let has_started = answered.then == AfterReply::ExitIfAlone
            && matches!(reply, Reply::Joined { contacted: 1.., .. });
        if reply == Reply::EventSent || has_started {
            // The timeline has the user events or the joins that follow.
            self.observer
                .count_reply_line(&self.schedule, host, &answered.reply);
        } else {
            self.observer
                .on_reply_line(&self.schedule, host, answered.reply);
        }
        self.exit_after_reply(host, &reply, answered.then);
    }

    /// Checks the progress of a run, and shows its end.
    fn on_run_update(&mut self, host: HostId, id: RequestId, update: RunUpdate) {
        let now = self.hosts[host].last_at();
        match self.runs.on_update(host, id, update, now, &self.hosts) {
            Ok(Some(line)) => self.observer.on_reply_line(&self.schedule, host, line),
            Ok(None) => {}
            Err(broken) => self.observer.fail(&self.schedule, Some(host), broken),
        }
    }

    /// Adds the names of listed keys to a reply, and the warning of `serf keys` about failed members.
    fn describe_keys(&self, host: HostId, outcome: &KeyOutcome, answered: &mut Answered<'_>) {
        let names = key_names(self.scenario, self.hosts.seed());
        answered.reply.name_keys(outcome, &names);
        if let Some(Verb::Key { operation, .. }) = answered.step.map(|it| &it.verb)
            && matches!(operation, KeyOperation::Use(_) | KeyOperation::Remove(_))
            && let Some(node) = self.hosts[host].core()
        {
            let members = node.members().into_iter().map(|it| it.info);
            let failed = members.filter(|it| it.status == Status::Failed);
            answered
                .reply
                .warn_of_lockout(&Vec::from_iter(failed.map(|it| it.name)));
        }
    }
}

/// Returns `true` if a datagram may exceed `packet_bytes`.
fn is_large_by_design(
    scenario: &Scenario,
    host: &Host,
    activity: Activity,
    datagram: &[u8],
) -> bool {
    let Some(sender) = host.node() else {
        return false;
    };
    let config = sender.config();
    let mut incoming = Incoming::default();
    let mut budget = Budget::datagram(datagram.len());
    _ = Reader::Sender(host).decode(|envelope| incoming.open(datagram, envelope, &mut budget));
    let messages = &incoming.messages;
    if (may_fill_lone_packet(activity, messages) || matches!(sender, Agent::Serf(_)))
        && datagram.len() <= config.swim.lone_packet_bytes() + CHECKSUM
    {
        return true;
    }
    let may_send = |name: &Name| {
        messages
            .iter()
            .any(|it| may_exceed_packet(&it.message, name))
    };
    // As a relay, a node treats its own response like that of any other name.
    may_send(&config.name) || (may_be_own_relay(scenario, sender) && may_send(&"".into()))
}

/// Returns `true` if a node may receive what it has sent to a relay: an attacker replays it, or the
/// node still lists its predecessor at its own address.
fn may_be_own_relay(scenario: &Scenario, node: &Agent) -> bool {
    let is_here = |it: &&MemberView| it.info.addr == node.config().advertise;
    scenario.has_attacker() || node.members().iter().filter(is_here).count() > 1
}
