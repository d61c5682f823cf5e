//! Performs the outputs of a simulated node as the runtime does.

use std::net::SocketAddr;

use villein_core::command::{Command, Reply};
use villein_core::event::Event;
use villein_core::io::{Activity, RequestId, StreamAction};
use villein_core::{Output, Request};

use crate::scenario::HostId;
use crate::world::World;
use crate::world::agenda::ProcessEvent;
use crate::world::effects::is_refusal;
use crate::world::hosts::Inbound;

impl World<'_> {
    /// Performs one output of a node.
    pub(super) fn perform(&mut self, host: HostId, output: Output) {
        let (hosts, agenda) = (&mut self.hosts, &mut self.agenda);
        let Some(output) = hosts.release(host, output, agenda) else {
            return;
        };
        match output {
            Output::Datagram {
                activity,
                to,
                bytes,
            } => {
                let from = (host, activity);
                if !self
                    .network
                    .fails_to_send(from, (to, &bytes), hosts, agenda)
                {
                    self.observer.datagram(agenda, host, activity, &bytes);
                    self.network.send(host, to, bytes, hosts, agenda);
                }
            }
            Output::Stream { id, action, .. } => {
                if let StreamAction::Write(bytes) = &action {
                    let is_open = self.network.has_stream(host, id);
                    self.observer.written(agenda, bytes.len(), is_open);
                }
                self.network.stream_action((host, id), action, agenda);
            }
            Output::Resolve { id, host: question } => {
                let after = 1_000_000 + hosts.schedule().below(4_000_000);
                agenda.push_for(host, after, ProcessEvent::LookupDone(id, question));
            }
            Output::Event(event) => self.event(host, *event),
            Output::Reply { id, reply } => self.reply(host, id, *reply),
            Output::Persist { id, record } => hosts.write(host, id, record, agenda),
            Output::Log(log) => self.observe(|observer, scene| observer.log(scene, host, &log)),
        }
    }

    /// Sends a datagram that no stateful filter takes for a reply. Ports are not modelled otherwise.
    pub(super) fn send_from_new_port(&mut self, host: HostId, to: SocketAddr, bytes: Box<[u8]>) {
        if !self.network.drops_new_flow(host, to) {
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
        let sent = Inbound::Request(RequestId(0), Box::new(Request::SentFromNewPort(to)));
        self.agenda.arrive(host, 0, sent);
    }

    /// Handles the reply to a command.
    fn reply(&mut self, host: HostId, id: RequestId, reply: Reply) {
        self.observe(|observer, scene| observer.reply(scene, host, id, &reply));
        if reply == Reply::Rejoined {
            self.hosts.disturb(&[host], self.agenda.now());
        }
        let (stops, shown) = (reply == Reply::Stopping, reply != Reply::EventSent);
        let refused = self.script.line(host, id).filter(|_| is_refusal(&reply));
        if let Some((text, ends)) = self.script.reply(host, id, reply, self.agenda.now()) {
            if let Some(line) = refused
                && let Some(warning) = self.scene().refusal(line, host, &text)
            {
                self.warnings.entry(line).or_insert(warning);
            }
            if ends {
                self.faults.stops += u64::from(stops);
                let revives = false;
                self.agenda
                    .push_for(host, 0, ProcessEvent::Stop { revives });
            }
            self.observer.answered(&self.agenda, host, text, shown);
        }
    }

    /// Handles an event that a node reports.
    pub(super) fn event(&mut self, host: HostId, event: Event) {
        match event {
            Event::Members { kind, members } => self.observe(|observer, scene| {
                for member in members {
                    observer.member_event(scene, host, kind, member);
                }
            }),
            Event::User(event) => self.observer.user_event(&self.agenda, host, &event),
            Event::Query(query) => {
                self.observer.query(&self.agenda, host, &query);
                let name = String::from_utf8_lossy(&query.name);
                let answer = self.scenario.nodes[host.index()].answers.get(&*name);
                if let Some(answer) = answer.filter(|answer| answer.exit == 0) {
                    let respond = Command::Respond {
                        query: query.key,
                        payload: answer.payload.as_bytes().into(),
                    };
                    let after = answer.after.draw(self.hosts.schedule());
                    let answer = Box::new((format!("answer to {name}"), respond));
                    self.agenda
                        .push_for(host, after, ProcessEvent::Answer(answer));
                }
            }
            Event::Shutdown(reason) => {
                self.observe(|observer, scene| observer.shutdown(scene, host, reason));
                // Exit code 1 makes a supervisor restart the agent.
                let revives = self.scenario.has_attacker();
                self.agenda
                    .push_for(host, 0, ProcessEvent::Stop { revives });
            }
        }
    }
}
