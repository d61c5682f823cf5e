//! Memberlist's failure detection (protocol.md 1.4 and 1.5).
//!
//! The prober pings one member in each interval. Without an ack, it tries TCP and asks *helpers*
//! (indirect probers) to ping the target. A helper that gets no ack either answers with a nack.
//! This file has all three roles: prober, target and helper.
//!
//! Part of the simulator's model of HashiCorp's agent (`mod.rs`). A mark such as (U-01) names a
//! defect that the model keeps on purpose (deviations.md).

use std::collections::BTreeMap;
use std::net::SocketAddr;

use villein_core::diagnosis::{Coordinate, SwimState};
use villein_core::internal::types::SeqNo;
use villein_core::internal::wire::{Ack, Alive, IndirectPing, Message, Ping, ReplyTo};
use villein_core::{Activity, Log, Name, Time};

use super::io::{Io, Timer, encoded};
use super::streams::{Role, Streams};
use super::table::{Table, accuse};

struct Running {
    seq: SeqNo,
    /// The target as it was known at the start.
    target: Alive,
    deadline: Time,
    /// Helpers that have not sent their nack. `None` until there are helpers.
    silent: Option<i8>,
    /// `true` if the target has answered over TCP.
    has_tcp_ack: bool,
}

#[derive(Default)]
pub(super) struct Prober {
    running: Option<Running>,
    /// `true` if a tick came during the running probe. The next probe then follows at once.
    is_due: bool,
    /// The requests that this member works on as a helper, with the address for the answer.
    helping: BTreeMap<SeqNo, (IndirectPing, SocketAddr)>,
}

impl Prober {
    pub(super) fn on_tick(&mut self, io: &mut Io, table: &mut Table) {
        io.at_tick(io.config.swim.probe_interval, Timer::ProbeTick);
        self.is_due = true;
        self.begin(io, table);
    }

    fn begin(&mut self, io: &mut Io, table: &mut Table) {
        if self.running.is_some() || !std::mem::take(&mut self.is_due) {
            return;
        }
        let deadline = io.now + io.config.swim.probe_interval * (u32::from(table.health) + 1);
        let Some(entry) = table.next_target(io) else {
            return;
        };
        let seq = SeqNo(io.number() as u32);
        let target = entry.alive.clone();
        let ping = Message::Ping(ping(io, seq, &target.node));
        let to = target.addr.socket_addr();
        if entry.state == SwimState::Suspect {
            let suspect = Message::Suspect(accuse(&target, &io.config.name));
            io.send_bare(
                Activity::Probe,
                to,
                &[encoded(&ping), encoded(&suspect)],
                true,
            );
        } else {
            io.send(Activity::Probe, to, Some(&ping));
        }
        io.after(io.config.swim.probe_timeout, Timer::ProbeTimeout(seq));
        self.running = Some(Running {
            seq,
            target,
            deadline,
            silent: None,
            has_tcp_ack: false,
        });
    }

    fn running(&mut self, seq: SeqNo) -> Option<&mut Running> {
        self.running.as_mut().filter(|running| running.seq == seq)
    }

    /// Drops the probe whose ping could not be sent. This release suspects nobody for that.
    pub(super) fn on_send_failed(&mut self) {
        self.running.take_if(|running| running.silent.is_none());
    }

    /// Asks the helpers and tries TCP.
    pub(super) fn on_timeout(
        &mut self,
        io: &mut Io,
        table: &Table,
        streams: &mut Streams,
        seq: SeqNo,
    ) {
        let Some(running) = self.running(seq) else {
            return;
        };
        let target = &running.target;
        let count = io.config.swim.indirect_checks;
        io.log(Log::PingFailed(target.node.clone()));
        let helpers = table.draw(io, count, |entry| {
            entry.state == SwimState::Alive && entry.alive.node != target.node
        });
        running.silent = (!helpers.is_empty()).then_some(helpers.len() as i8);
        let ping = ping(io, seq, &target.node);
        let request = Message::IndirectPing(IndirectPing {
            seq,
            node: target.node.clone(),
            target: target.addr,
            nack: true,
            source: ping.source.clone(),
        });
        for helper in helpers {
            io.send(Activity::Probe, helper.addr.socket_addr(), Some(&request));
        }
        if io.config.swim.stream_ping {
            let to = target.addr.socket_addr();
            streams.open(io, to, Role::Ping(ping), running.deadline);
        }
        io.at(running.deadline, Timer::ProbeDeadline(seq));
    }

    pub(super) fn on_deadline(&mut self, io: &mut Io, table: &mut Table, seq: SeqNo) {
        let Some(running) = self.running.take_if(|running| running.seq == seq) else {
            return;
        };
        let name = running.target.node.clone();
        if running.has_tcp_ack {
            io.log(Log::TcpOnly(name));
            table.add_health(io, -1);
        } else {
            io.log(Log::Suspect(name));
            table.add_health(io, running.silent.unwrap_or(1).max(0));
            table.on_suspect(io, accuse(&running.target, &io.config.name));
        }
        self.begin(io, table);
    }

    pub(super) fn on_ack(&mut self, io: &mut Io, table: &mut Table, seq: SeqNo) {
        if let Some((request, to)) = self.helping.remove(&seq) {
            let ack = Message::Ack(Ack {
                seq: request.seq,
                coordinate: None,
            });
            io.send(Activity::Receiver, to, Some(&ack));
        } else if self.running.take_if(|running| running.seq == seq).is_some() {
            table.add_health(io, -1);
            self.begin(io, table);
        }
    }

    pub(super) fn on_tcp_ack(&mut self, seq: SeqNo) {
        if let Some(running) = self.running(seq) {
            running.has_tcp_ack = true;
        }
    }

    pub(super) fn on_nack(&mut self, seq: SeqNo) {
        if let Some(running) = self.running(seq) {
            running.silent = running.silent.map(|silent| silent.saturating_sub(1));
        }
    }

    pub(super) fn on_indirect_ping(&mut self, io: &mut Io, from: SocketAddr, ask: IndirectPing) {
        let seq = SeqNo(io.number() as u32);
        let ping = Message::Ping(ping(io, seq, &ask.node));
        io.send(Activity::Receiver, ask.target.socket_addr(), Some(&ping));
        // The nack waits for the whole timeout, so it reaches a healthy prober too late (U-01).
        io.after(io.config.swim.probe_timeout, Timer::Nack(seq));
        let to = reply_to(ask.source.as_ref(), from);
        self.helping.insert(seq, (ask, to));
    }

    pub(super) fn on_nack_timeout(&mut self, io: &mut Io, seq: SeqNo) {
        if let Some((request, to)) = self.helping.remove(&seq).filter(|(ask, _)| ask.nack) {
            io.send(Activity::Nack, to, Some(&Message::Nack(request.seq)));
        }
    }
}

/// Answers a ping over UDP.
pub(super) fn on_ping(io: &mut Io, from: SocketAddr, ping: &Ping) {
    if is_for_us(io, ping) {
        let ack = Message::Ack(Ack {
            seq: ping.seq,
            coordinate: io.config.serf.coordinates.then(Coordinate::start),
        });
        let to = reply_to(ping.source.as_ref(), from);
        io.send(Activity::Receiver, to, Some(&ack));
    }
}

pub(super) fn is_for_us(io: &Io, ping: &Ping) -> bool {
    ping.node.as_bytes().is_empty() || ping.node == io.config.name
}

fn ping(io: &Io, seq: SeqNo, node: &Name) -> Ping {
    Ping {
        seq,
        node: node.clone(),
        source: Some(ReplyTo {
            addr: io.config.advertise,
            node: io.config.name.clone(),
        }),
    }
}

fn reply_to(stated: Option<&ReplyTo>, source: SocketAddr) -> SocketAddr {
    stated.map_or(source, |stated| stated.addr.socket_addr())
}
