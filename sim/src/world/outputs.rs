//! Performs the outputs of a simulated node, such as datagrams and replies, as the runtime does for
//! a real one.

use std::net::SocketAddr;
use std::time::Duration;

use villein_core::command::{Command, Reply};
use villein_core::event::{Event, QueryEvent};
use villein_core::io::{Activity, RequestId, StreamAction};
use villein_core::keyring::Keyring;
use villein_core::wire::{Budget, Envelope, Incoming};
use villein_core::{
    MemberView, Name, Output, Request, Stimulus, may_exceed_packet, may_fill_lone_packet,
};

use crate::scenario::{HostId, Scenario};
use crate::world::effects::is_refusal;
use crate::world::hosts::{Agent, Host, Inbound};
use crate::world::network::CHECKSUM;
use crate::world::schedule::ProcessEvent;
use crate::world::{Invocation, World};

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
                if let StreamAction::Write(bytes) = &action {
                    let is_open = self.network.has_stream(host, id);
                    self.observer
                        .on_stream_write(&self.schedule, bytes.len(), is_open);
                }
                self.network
                    .stream_action(host, id, action, &self.hosts, &mut self.schedule);
            }
            Output::Resolve { id, host: question } => {
                let after = LOOKUP_MIN + self.hosts.timing().duration_below(LOOKUP_SPREAD);
                self.schedule
                    .push_for(host, after, ProcessEvent::LookupDone(id, question));
            }
            Output::Event(event) => self.on_node_event(host, *event),
            Output::Reply { id, reply } => self.on_reply(host, id, *reply),
            Output::Persist { id, record } => {
                self.hosts.write(host, id, record, &mut self.schedule)
            }
            Output::Log(log) => self.observe(|observer, world| observer.on_log(world, host, &log)),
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
        if self.network.links.is_unplugged(host) {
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
    pub(super) fn send_from_new_port(&mut self, host: HostId, to: SocketAddr, bytes: Box<[u8]>) {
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
        let sent = Inbound::from_driver(Request::SentFromNewPort(to));
        self.schedule.arrive(host, Duration::ZERO, sent);
    }

    /// Handles the reply to a command.
    fn on_reply(&mut self, host: HostId, id: RequestId, reply: Reply) {
        self.observe(|observer, world| observer.on_reply(world, host, id, &reply));
        if reply == Reply::Rejoined {
            self.hosts.disturb(&[host], self.schedule.now());
        }
        let Some(answered) = self
            .pending_commands
            .on_reply(host, id, &reply, self.schedule.now())
        else {
            return;
        };
        if is_refusal(&reply)
            && let Some(line) = answered.line
            && let Some(warning) = self.state().refused_step(line, host, &answered.reply.text)
        {
            self.warnings.entry(line).or_insert(warning);
        }
        if answered.ends_process {
            self.faults.stops += u64::from(reply == Reply::Stopping);
            self.exit(host, false);
        }
        if reply == Reply::EventSent {
            // The nodes that receive the event add their own timeline entries.
            self.observer
                .count_reply_line(&self.schedule, host, &answered.reply);
        } else {
            self.observer
                .on_reply_line(&self.schedule, host, answered.reply);
        }
    }

    /// Handles an event that a node reports.
    fn on_node_event(&mut self, host: HostId, event: Event) {
        match event {
            Event::Members { kind, members } => self.observe(|observer, world| {
                for member in members {
                    observer.on_member_event(world, host, kind, member);
                }
            }),
            Event::User(event) => self.observer.on_user_event(&self.schedule, host, &event),
            Event::Query(query) => {
                self.observe(|observer, world| observer.on_query(world, host, &query));
                self.start_query_handler(host, &query);
            }
            Event::Shutdown(reason) => {
                self.observe(|observer, world| observer.on_shutdown(world, host, reason));
                // Exit code 1 makes a supervisor restart the agent.
                self.exit(host, self.scenario.has_attacker());
            }
        }
    }

    /// Schedules the response to a query, if the node has a handler for it that succeeds.
    fn start_query_handler(&mut self, host: HostId, query: &QueryEvent) {
        let name = String::from_utf8_lossy(&query.name);
        let Some(answer) = self.scenario.nodes[host.index()].answers.get(&*name) else {
            return;
        };
        if answer.exit != 0 {
            return;
        }
        let respond = Command::Respond {
            query: query.key,
            payload: answer.payload.as_bytes().into(),
        };
        let respond = Invocation::new(format!("answer to {name}"), respond);
        let after = answer.after.draw(self.hosts.timing());
        self.schedule
            .push_for(host, after, ProcessEvent::Answer(Box::new(respond)));
    }

    /// Lets a process exit once its current outputs have been performed.
    fn exit(&mut self, host: HostId, revives: bool) {
        self.schedule
            .push_for(host, Duration::ZERO, ProcessEvent::Stop { revives });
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
    let envelope = Envelope {
        keyring: &Keyring::new(host.sending_keys().cloned().collect()),
        label: &config.label,
    };
    let mut incoming = Incoming::default();
    _ = incoming.open(datagram, envelope, &mut Budget::datagram(datagram.len()));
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
