//! What nodes tell their operators: member events, user events, queries, replies and log lines. Each
//! is checked, counted for the expectations, and added to the timeline and the history.

use std::fmt::Display;
use std::time::Duration;

use villein_core::{
    Event, Level, Log, MemberEventKind, MemberInfo, Name, Reply, RequestId, UserEvent,
};

use super::Observer;
use crate::check::{Broken, INVARIANTS_HOLD};
use crate::describe::reply::ReplyLine;
use crate::describe::words::{self, ExitReason};
use crate::results::history::SpreadId;
use crate::results::timeline::{Entry, Place};
use crate::scenario::HostId;
use crate::world::meter::{Delivery, MemberReport};
use crate::world::schedule::Schedule;
use crate::world::state::WorldState;

impl Observer<'_> {
    /// Records a log record of a node.
    pub(crate) fn on_log(&mut self, world: WorldState<'_>, host: HostId, log: &Log) {
        // In a large cluster, the next check of this node may never come.
        if let Log::Defect(_) = log {
            let broken = Broken {
                rule: INVARIANTS_HOLD,
                seen: log.to_string(),
            };
            self.fail(world.schedule, Some(host), broken);
        }
        if let Some(meter) = &mut self.meter {
            meter.suspicions += u64::from(matches!(log, Log::Suspect(_)));
            return;
        }
        // A suspicion has no member event.
        if let Log::Suspect(member) = log {
            self.on_suspicion(world, host, member);
        }
        if let Log::Dropped(limit, _) = log {
            let now = world.schedule.scenario_time();
            self.judge.on_drop(now, host, limit, log);
        }
        self.on_change_of_member(world, host, log);
        self.on_log_line(world, host, log.level(), log);
        self.narrate_log(world, host, log);
    }

    fn on_suspicion(&mut self, world: WorldState<'_>, host: HostId, member: &Name) {
        let now = world.schedule.scenario_time();
        if self.judge.wants_view(now, host)
            && let Some(node) = world.hosts[host].node()
        {
            self.judge
                .view_member(now, host, member, node.member(member).as_ref());
        }
        if let Some(history) = &mut self.history
            && let Some(cause) = world.explain(host, member)
        {
            history.explain(now, host, member, cause);
        }
    }

    /// Records a line of a node's log.
    pub(super) fn on_log_line(
        &mut self,
        world: WorldState<'_>,
        host: HostId,
        level: Level,
        line: &dyn Display,
    ) {
        self.judge
            .on_log(world.schedule.scenario_time(), host, line);
        if self.scenario.logs.is_some_and(|least| level >= least) {
            let text = match world.hosts[host].ahead() {
                0 => format!("[{level}] {line}"),
                ahead => format!("(its clock {}) [{level}] {line}", words::jump(ahead)),
            };
            self.record(world.schedule, Entry::Log { host, text });
        }
    }

    /// Checks an event that a node reports.
    pub(crate) fn on_event(&mut self, world: WorldState<'_>, host: HostId, event: &Event) {
        match event {
            Event::Members { kind, members } => {
                for member in members {
                    self.on_member_event(world, host, *kind, member);
                }
            }
            Event::User(event) => self.on_user_event(world.schedule, host, event),
            Event::Query(query) => {
                self.check_filters(world, host, query);
                let checked = self.checkers.asked(host, query.key);
                self.check(world.schedule, host, checked);
            }
            Event::Shutdown(reason) => self.on_shutdown(world, host, (*reason).into()),
            Event::Missed(_)
            | Event::Contact(_)
            | Event::DeclaredFailed
            | Event::InheritedReaped(_) => {}
        }
    }

    /// Records a user event that the node has taken back before its handlers started.
    pub(crate) fn on_withdrawn(&mut self, host: HostId, event: &Event) {
        if let Event::User(user) = event {
            self.checkers.withdrawn(host, user);
        }
        self.on_dropped(host, event);
    }

    /// Records an event whose handlers start, after it has `waited` for others.
    pub(crate) fn on_handled(
        &mut self,
        world: WorldState<'_>,
        host: HostId,
        event: &Event,
        waited: Duration,
    ) {
        if self.measures() {
            return;
        }
        let (schedule, now) = (world.schedule, world.schedule.scenario_time());
        if !waited.is_zero() {
            self.deliveries
                .on_delayed(schedule.now(), host, event, waited);
        }
        match event {
            Event::Members { kind, members } => {
                for member in members {
                    let is_own = member.name == *world.hosts[host].name();
                    self.judge
                        .on_member_event(now, host, *kind, &member.name, is_own);
                    if !is_own {
                        self.record_member_event(world, host, *kind, member);
                    }
                }
            }
            Event::User(event) => {
                self.judge.on_user_event(now, host, event);
                let [name, payload] = [&*event.name, &*event.payload].map(String::from_utf8_lossy);
                let text = words::event(&name, &payload);
                self.record_received(schedule, host, SpreadId::Event(event.ltime), text);
            }
            Event::Query(query) => {
                self.judge.on_query(now, host, &query.name);
                let text = format!("query {}", String::from_utf8_lossy(&query.name));
                let id = SpreadId::Query(query.key.ltime, query.key.id);
                self.record_received(schedule, host, id, text);
            }
            // These have no handlers.
            _ => {}
        }
    }

    /// Records an event whose handlers will never start.
    pub(crate) fn on_dropped(&mut self, host: HostId, event: &Event) {
        if let Event::User(event) = event {
            self.deliveries.on_dropped(host, event);
        }
    }

    fn on_member_event(
        &mut self,
        world: WorldState<'_>,
        host: HostId,
        kind: MemberEventKind,
        member: &MemberInfo,
    ) {
        let schedule = world.schedule;
        if let Some(meter) = &mut self.meter {
            let report = MemberReport {
                at: schedule.now(),
                by: host,
                kind,
                member: member.name.clone(),
            };
            return meter.member_events.push(report);
        }
        if self.watches(host) && !self.is_model[host.index()] {
            self.check_member_event(world, host, kind, member);
        }
        let name = &member.name;
        if kind == MemberEventKind::Join && self.scenario.has_attacker() {
            self.joined
                .entry(host)
                .or_default()
                .insert(name.clone(), schedule.now());
        }
        let now = schedule.scenario_time();
        if let (Some(history), Some(node)) = (&mut self.history, world.hosts[host].node()) {
            history.member(now, host, name, node.member(name).as_ref());
        }
    }

    fn check_member_event(
        &mut self,
        world: WorldState<'_>,
        host: HostId,
        kind: MemberEventKind,
        member: &MemberInfo,
    ) {
        if kind == MemberEventKind::Failed
            && let Some(reach) = world.reach_for_report(host, member)
        {
            let interval = self.scenario.nodes[host.index()].swim.probe_interval;
            let checked = self.checkers.failed(&member.name, reach, interval);
            self.check(world.schedule, host, checked);
        }
        let checked = self.checkers.event(host, kind, &member.name, member.status);
        self.check(world.schedule, host, checked);
    }

    /// Adds a member event to the timeline.
    fn record_member_event(
        &mut self,
        world: WorldState<'_>,
        host: HostId,
        kind: MemberEventKind,
        member: &MemberInfo,
    ) {
        // The entry is built only if it is kept, because a large cluster has millions.
        if self.narration.is_none() && !self.timeline.has_room() {
            return self.timeline.leave_out();
        }
        let name = &member.name;
        let mut cause = None;
        if kind == MemberEventKind::Failed {
            cause = world.explain(host, name).map(Box::new);
        }
        let mut place = None;
        if self.movers.contains(name) {
            place = Some(Box::new(Place::new(
                self.scenario,
                name,
                member.addr.socket_addr(),
            )));
        }
        let entry = Entry::Member {
            host,
            kind,
            name: name.to_string(),
            place,
            cause,
        };
        self.record(world.schedule, entry);
    }

    fn on_user_event(&mut self, schedule: &Schedule, host: HostId, event: &UserEvent) {
        if let Some(meter) = &mut self.meter {
            return meter.deliveries.push(Delivery {
                at: schedule.now(),
                host,
                ltime: event.ltime,
            });
        }
        let checked = self.checkers.user_event(host, event);
        self.check(schedule, host, checked);
    }

    /// Adds a user event or a query to the history and the timeline.
    fn record_received(&mut self, schedule: &Schedule, host: HostId, id: SpreadId, text: String) {
        if let Some(history) = &mut self.history {
            history.hear(schedule.scenario_time(), host, id, &text);
        }
        self.record(schedule, Entry::Received { host, text });
    }

    /// Records that a node asks to be stopped. Expectations do not count it if an attacker can be
    /// the reason, but then the node must have been out of touch with most members.
    pub(crate) fn on_shutdown(&mut self, world: WorldState<'_>, host: HostId, reason: ExitReason) {
        let has_failed_to_start =
            matches!(reason, ExitReason::NoAddress | ExitReason::StartJoinFailed);
        if self.scenario.has_attacker() && !has_failed_to_start {
            let checked = world.outvoted(host, self.joined.get(&host));
            self.check(world.schedule, host, checked);
        } else {
            self.judge.on_shutdown(world.schedule.scenario_time(), host);
        }
        self.record(world.schedule, Entry::Shutdown { host, reason });
    }

    /// Checks a reply to a command. Acknowledged tags must be on the disk. That is skipped during a
    /// backlog, because the node may not have read yet that newer tags were stored.
    pub(crate) fn on_reply(
        &mut self,
        world: WorldState<'_>,
        host: HostId,
        id: RequestId,
        reply: &Reply,
    ) {
        let schedule = world.schedule;
        let state = &world.hosts[host];
        if let (Some(meter), Reply::Why(diagnosis)) = (&mut self.meter, reply) {
            meter.diagnosis = Some(diagnosis.clone());
        }
        self.judge
            .on_reply(schedule.scenario_time(), host, id, reply);
        let checked = self.checkers.reply(host, id, reply);
        self.check(schedule, host, checked);
        for counted in self.keys.on_reply(host, id, reply, schedule.now()) {
            self.check_keys(world, counted);
        }
        if !state.has_backlog()
            && let Some(node) = state.core()
        {
            let checked = self
                .checkers
                .tags_set(reply, &node.tags(), state.disk().tags());
            self.check(schedule, host, checked);
        }
    }

    /// Records the line with a command and its last reply.
    pub(crate) fn on_reply_line(&mut self, schedule: &Schedule, host: HostId, line: ReplyLine) {
        self.count_reply_line(schedule, host, &line);
        self.record_reply(schedule, host, line);
    }

    /// Shows such a line to the expectations only.
    pub(crate) fn count_reply_line(&mut self, schedule: &Schedule, host: HostId, line: &ReplyLine) {
        self.judge
            .on_reply_line(schedule.scenario_time(), host, line);
    }
}
