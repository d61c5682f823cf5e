//! The driver's part of `serf run`.
//!
//! The core has no handlers. It offers a run with an `Output::Run`, and the driver answers with a `Report`,
//! as the daemon does in production. On the asker, the replies are the progress of the run. Both sides
//! go to [`RunRules`], which compares what the asker reports with what the handlers have done.

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::internal::limits::{RESTART_WAIT_MAX, RUN_SILENCE_MAX};
use villein_core::internal::time::scaled;
use villein_core::run::{Run, RunId, RunOffer, RunResult, RunStatus, RunUpdate};
use villein_core::{Command, RequestId, Status, Stimulus, Time};

use crate::check::Broken;
use crate::check::runs::{ONE_RESULT, RunRules};
use crate::describe::reply::ReplyLine;
use crate::describe::words;
use crate::scenario::{HandlerAnswer, HostId, Scenario, Series};
use crate::world::handlers::{Exit, Handler, State};
use crate::world::hosts::{Hosts, Inbound};
use crate::world::network::Arrival;
use crate::world::schedule::{ProcessEvent, Schedule, WorldEvent};

/// The runs that steps have started.
pub(super) struct Runs<'a> {
    scenario: &'a Scenario,
    asked: BTreeMap<(HostId, RequestId), Asked>,
    /// All handlers that have started.
    handlers: Vec<Handler>,
    /// Set once a host has run the model of HashiCorp's agent, whose handlers are not tracked.
    has_legacy_agent: bool,
    rules: RunRules,
}

/// A run in progress.
struct Asked {
    run: Run,
    /// The step that has started it.
    step: Option<Series>,
    /// The id that the core has drawn. It is 0 until the members are selected.
    id: RunId,
    /// The true time of its start.
    started_at: Time,
    /// The time that it may take.
    time_limit: Duration,
}

impl<'a> Runs<'a> {
    pub(super) fn new(scenario: &'a Scenario) -> Self {
        Self {
            scenario,
            asked: BTreeMap::new(),
            handlers: Vec::new(),
            has_legacy_agent: false,
            rules: RunRules::default(),
        }
    }

    fn handlers_on(&mut self, host: HostId) -> impl Iterator<Item = &mut Handler> {
        self.handlers.iter_mut().filter(move |it| it.host == host)
    }

    /// Forgets the runs that a process has asked for. Its handlers continue.
    pub(super) fn on_process_end(&mut self, host: HostId, exit: Exit) {
        self.forget_asked(host);
        for handler in self.handlers_on(host) {
            handler.on_agent_end(exit);
        }
    }

    /// Forgets the runs that a node has asked for, and returns their commands.
    pub(super) fn forget_asked(&mut self, host: HostId) -> Vec<String> {
        let runs = self.asked.extract_if(.., |(whose, _), _| *whose == host);
        runs.map(|(_, asked)| words::run(&asked.run)).collect()
    }

    pub(super) fn on_power_loss(&mut self, host: HostId) {
        for handler in self.handlers.iter_mut().filter(|it| it.host == host) {
            handler.on_power_loss();
            self.rules.handler_ended(handler.run, &handler.member);
        }
    }

    /// Forgets the records of a host's handlers, because its disk is erased.
    pub(super) fn erase_records(&mut self, host: HostId) {
        for handler in self.handlers_on(host) {
            handler.is_recorded = false;
        }
    }

    /// Lets the next process learn of all handlers, even without a snapshot. The `restart` of a
    /// handler may announce no stop, so this is how it counts as orderly.
    pub(super) fn record_all(&mut self, host: HostId) {
        for handler in self.handlers_on(host) {
            handler.is_recorded = true;
        }
    }

    /// Lets a new process adopt the recorded handlers. Returns its first inputs.
    pub(super) fn on_process_start(
        &mut self,
        host: HostId,
        hosts: &mut Hosts<'_>,
        schedule: &mut Schedule,
    ) -> Vec<Inbound> {
        if hosts[host].core().is_none() {
            self.has_legacy_agent = true;
            return Vec::new();
        }
        let mut reports = Vec::new();
        for (index, handler) in self.handlers.iter_mut().enumerate() {
            if handler.host != host {
                continue;
            }
            if handler.member != *hosts[host].name() {
                handler.is_recorded = false;
            }
            if let Some(report) = handler.on_agent_start() {
                reports.push(Inbound::from_driver(report));
            }
            if handler.state == State::Adopted
                && let Some(queue) = hosts[host].handlers_mut()
            {
                queue.begin_run(handler.run);
            }
            if handler.state == State::Adopted && handler.times_out_at <= schedule.now() {
                // Its timeout has passed while no agent was there to enforce it.
                schedule.push(Duration::ZERO, WorldEvent::Handler(index));
            }
        }
        reports
    }

    /// Ends a handler if that is due. Returns its run and the news for its agent.
    pub(super) fn advance_handler(
        &mut self,
        index: usize,
        hosts: &Hosts<'_>,
        schedule: &mut Schedule,
    ) -> Option<(RunId, Arrival)> {
        let handler = &mut self.handlers[index];
        if !handler.is_running() {
            return None;
        }
        let host = handler.host;
        let news = handler.advance(schedule.now());
        if !handler.is_running() {
            self.rules.handler_ended(handler.run, &handler.member);
        }
        if let Some(down) = handler.restart
            && handler.has_succeeded()
            && hosts[host].node().is_some()
        {
            schedule.push_for(
                host,
                Duration::from_nanos(1),
                ProcessEvent::Restart { down },
            );
        }
        let input = Inbound::from_driver(news?);
        Some((handler.run, Arrival { host, input }))
    }

    /// Returns the host whose process has asked for a run, unless that process has ended.
    fn asker_of(&self, id: RunId) -> Option<HostId> {
        let (&(asker, _), _) = self.asked.iter().find(|(_, asked)| asked.id == id)?;
        Some(asker)
    }

    /// Starts the handler of a confirmed run.
    pub(super) fn start_handler(
        &mut self,
        host: HostId,
        offer: &RunOffer,
        hosts: &mut Hosts<'_>,
        schedule: &mut Schedule,
    ) -> Result<(), Broken> {
        let now = schedule.now();
        let answer = self.scenario.answer(host, &offer.name);
        let answer = answer.expect("only runs with a handler become ready");
        let member = hosts[host].name().clone();
        self.rules.started(offer.id, &member)?;
        let allowed = offer.until.since(hosts[host].local(now));
        if !allowed.is_zero()
            && let Some(asker) = self.asker_of(offer.id)
        {
            let askers_now = hosts[asker].local(now);
            self.rules
                .handler_runs(offer.id, &member, askers_now, allowed)?;
        }
        let handler = Handler {
            host,
            member,
            run: offer.id,
            ends_at: now + hosts.handler_time(answer),
            times_out_at: now + allowed,
            result: result_of(answer),
            restart: answer.restart.map(|down| down.draw(hosts.timing())),
            is_recorded: hosts.records_handlers(host),
            state: State::Supervised,
            exits: Vec::new(),
        };
        for at in [handler.ends_at, handler.times_out_at] {
            schedule.push_at(at, WorldEvent::Handler(self.handlers.len()));
        }
        self.handlers.push(handler);
        Ok(())
    }

    /// Returns a run that has not ended in time, although its asker was not disturbed.
    pub(super) fn overdue(&self, hosts: &Hosts<'_>, now: Time) -> Option<(HostId, Broken)> {
        for (&(host, _), asked) in &self.asked {
            if let Some(steady_since) = hosts[host].steady_since()
                && steady_since.max(asked.started_at) + asked.time_limit <= now
            {
                let seen = format!("run {} never ended", asked.id);
                return Some((
                    host,
                    Broken {
                        rule: ONE_RESULT,
                        seen,
                    },
                ));
            }
        }
        None
    }

    /// Returns the command that starts a run, or the reply if the host cannot start one.
    pub(super) fn start(
        &mut self,
        (host, id): (HostId, RequestId),
        run: &Run,
        step: Option<Series>,
        hosts: &Hosts<'_>,
        now: Time,
    ) -> Result<Inbound, Box<ReplyLine>> {
        let node = hosts[host]
            .core()
            .ok_or_else(|| reply(run, "no Villein process runs"))?;
        // One member after the other may use each of its limits, and then fall silent.
        let limits = (run.timeout + run.wait_for_restart.unwrap_or_default() + run.pause) * 2;
        let each = limits + RUN_SILENCE_MAX + node.config().swim.probe_interval * 20;
        let rounds = match run.batch {
            Some(_) => self.scenario.nodes.len() as u64,
            None => 2,
        };
        let asked = Asked {
            run: run.clone(),
            step,
            id: RunId(0),
            started_at: now,
            time_limit: scaled(each, rounds, 1) + RESTART_WAIT_MAX,
        };
        self.asked.insert((host, id), asked);
        let command = Command::Run(Box::new(run.clone()));
        Ok(Inbound::other(Stimulus::Command { id, command }))
    }

    /// Checks the progress that an asker reports. Returns the reply if the run has ended.
    pub(super) fn on_update(
        &mut self,
        host: HostId,
        request: RequestId,
        update: RunUpdate,
        now: Time,
        hosts: &Hosts<'_>,
    ) -> Result<Option<ReplyLine>, Broken> {
        let Some(Asked { run, id, step, .. }) = self.asked.get_mut(&(host, request)) else {
            return Ok(None);
        };
        let mut text = match update {
            RunUpdate::Selected {
                id: drawn, members, ..
            } => {
                *id = drawn;
                let asker = hosts[host].core();
                let statuses = members.iter().filter_map(|name| Some(asker?.status(name)));
                let alive = statuses.filter(|&it| it == Status::Alive).count();
                self.rules.selected(drawn, &members, alive, run, now);
                return Ok(None);
            }
            RunUpdate::Started(name) => {
                self.rules.confirmed(*id, &name, now)?;
                return Ok(None);
            }
            RunUpdate::Deferred(name) => {
                self.rules.deferred(*id, &name);
                return Ok(None);
            }
            RunUpdate::Deselected(name) => {
                self.rules.deselected(*id, &name)?;
                return Ok(None);
            }
            RunUpdate::Result(name, result) => {
                let mut handlers = self.handlers.iter();
                let handler = handlers.rfind(|it| it.run == *id && it.member == name);
                if result.status == RunStatus::Ok && (handler.is_some() || !self.has_legacy_agent) {
                    let truth = handler.map(Handler::truth).unwrap_or_default();
                    self.rules.success(*id, &name, truth, now)?;
                }
                self.rules.result(*id, &name, &result, now)?;
                return Ok(None);
            }
            RunUpdate::Refused(error) => reply(run, &format!("error: {error}")),
            RunUpdate::Done => ReplyLine::of_members(&words::run(run), &self.rules.done(*id)?),
            RunUpdate::Left(..)
            | RunUpdate::Restarting(..)
            | RunUpdate::AskerIsNext
            | RunUpdate::AskerStops
            | RunUpdate::Interrupted(..)
            | RunUpdate::Fetching(..)
            | RunUpdate::Latecomer(..) => return Ok(None),
        };
        text.step = *step;
        self.asked.remove(&(host, request));
        Ok(Some(text))
    }
}

fn result_of(handler: &HandlerAnswer) -> RunResult {
    let mut result = match handler.exit {
        0 => RunResult::new(RunStatus::Ok, ""),
        code => RunResult::new(RunStatus::Failed, format!("exit {code}")),
    };
    result.exit_code = Some(handler.exit);
    result.stdout = handler.payload.clone().into();
    result
}

fn reply(run: &Run, text: &str) -> ReplyLine {
    ReplyLine::plain(&words::run(run), text)
}
