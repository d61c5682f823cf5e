//! Starts runs and the handlers of their members, and passes both to the checks.

use std::collections::BTreeMap;

use villein_core::limits::RUN_SILENCE_MAX;
use villein_core::time::nanos;
use villein_core::{
    Note, Request, RequestId, Run, RunId, RunOffer, RunResult, RunStatus, RunUpdate, Time,
};

use crate::check::Broken;
use crate::check::runs::{ONE_RESULT, RunRules};
use crate::record::words;
use crate::scenario::{DiskFault, HandlerAnswer, HostId, Scenario};
use crate::units::join;
use crate::world::agenda::{Agenda, ProcessEvent, WorldEvent};
use crate::world::handlers::{Exit, Handler, State};
use crate::world::hosts::{Hosts, Inbound};
use crate::world::network::Arrival;

/// The runs that steps have started.
pub(super) struct Runs<'a> {
    scenario: &'a Scenario,
    asked: BTreeMap<(HostId, RequestId), Asked>,
    requests: u64,
    /// All handlers that have started.
    handlers: Vec<Handler>,
    /// Set once a host has run the model of HashiCorp's agent, whose handlers are not tracked.
    has_legacy_agent: bool,
    rules: RunRules,
}

/// A run in progress.
struct Asked {
    run: Run,
    id: RunId,
    /// The time that it may take, in nanoseconds, and the true time of its start.
    patience: u64,
    since: u64,
}

impl<'a> Runs<'a> {
    pub(super) fn new(scenario: &'a Scenario) -> Self {
        Self {
            scenario,
            asked: BTreeMap::new(),
            requests: 0,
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
        self.asked.retain(|(whose, _), _| *whose != host);
        self.handlers_on(host).for_each(|it| it.on_agent_end(exit));
    }

    pub(super) fn on_power_loss(&mut self, host: HostId) {
        for handler in self.handlers.iter_mut().filter(|it| it.host == host) {
            handler.on_power_loss();
            self.rules.handler_ended(handler.run, &handler.member);
        }
    }

    pub(super) fn erase_records(&mut self, host: HostId) {
        self.handlers_on(host).for_each(|it| it.is_recorded = false);
    }

    /// Lets the next process learn of all handlers, even without a snapshot. The `restart` of a
    /// handler announces no stop, so this is how it counts as orderly.
    pub(super) fn record_all(&mut self, host: HostId) {
        self.handlers_on(host).for_each(|it| it.is_recorded = true);
    }

    /// Lets a new process adopt the recorded handlers. Returns its first inputs.
    pub(super) fn on_process_start(
        &mut self,
        host: HostId,
        hosts: &Hosts<'_>,
        agenda: &mut Agenda,
    ) -> Vec<Inbound> {
        if hosts[host].core().is_none() {
            self.has_legacy_agent = true;
            return Vec::new();
        }
        let mut requests = Vec::new();
        let all = self.handlers.iter_mut().enumerate();
        for (index, handler) in all.filter(|(_, it)| it.host == host) {
            handler.is_recorded &= handler.member == *hosts[host].name();
            requests.extend(handler.on_agent_start().map(from_driver));
            if handler.state == State::Adopted && handler.times_out_at <= agenda.now() {
                agenda.push(0, WorldEvent::Handler(index));
            }
        }
        requests
    }

    /// Ends a handler if that is due. Returns the news for its agent.
    pub(super) fn advance_handler(
        &mut self,
        index: usize,
        hosts: &Hosts<'_>,
        agenda: &mut Agenda,
    ) -> Option<Arrival> {
        let handler = Some(&mut self.handlers[index]).filter(|it| it.is_running())?;
        let (host, news) = (handler.host, handler.advance(agenda.now()));
        if !handler.is_running() {
            self.rules.handler_ended(handler.run, &handler.member);
        }
        if let Some(down) = handler.restart
            && handler.has_succeeded()
            && hosts[host].node().is_some()
        {
            agenda.push_for(host, 1, ProcessEvent::Restart { down });
        }
        Some((host, from_driver(news?)))
    }

    fn start_handler(
        &mut self,
        host: HostId,
        offer: &RunOffer,
        answer: &HandlerAnswer,
        hosts: &mut Hosts<'_>,
        agenda: &mut Agenda,
    ) -> Result<(), Broken> {
        let (now, member) = (agenda.now(), hosts[host].name().clone());
        self.rules.started(offer.id, &member)?;
        let allowed = offer.until.since(hosts[host].local(now));
        let asker = self.asked.iter().find(|(_, it)| it.id == offer.id);
        if let Some((&(asker, _), _)) = asker.filter(|_| !allowed.is_zero()) {
            let now = hosts[asker].local(now);
            self.rules.handler_runs(offer.id, &member, now, allowed)?;
        }
        let has_snapshot = self.scenario.nodes[host.index()].serf.snapshot.is_some();
        let handler = Handler {
            host,
            member,
            run: offer.id,
            ends_at: now.saturating_add(answer.after.draw(hosts.schedule())),
            times_out_at: now.saturating_add(nanos(allowed)),
            result: result_of(answer),
            restart: answer.restart.map(|down| down.draw(hosts.schedule())),
            is_recorded: has_snapshot && hosts[host].disk_fault() != DiskFault::Full,
            state: State::Supervised,
            exits: Vec::new(),
        };
        for at in [handler.ends_at, handler.times_out_at] {
            agenda.push_at(at, WorldEvent::Handler(self.handlers.len()));
        }
        self.handlers.push(handler);
        Ok(())
    }

    /// Returns a run that has not ended in time, although its asker was not disturbed.
    pub(super) fn overdue(&self, hosts: &Hosts<'_>, now: u64) -> Option<(HostId, Broken)> {
        let (&(host, _), late) = self.asked.iter().find(|((host, _), asked)| {
            let steady = hosts[*host].steady_since();
            steady
                .is_some_and(|steady| steady.max(asked.since).saturating_add(asked.patience) <= now)
        })?;
        let (rule, seen) = (ONE_RESULT, format!("run {} never ended", late.id));
        Some((host, Broken { rule, seen }))
    }

    /// Returns the request that starts a run, or the reply if the host cannot start one.
    pub(super) fn start(
        &mut self,
        host: HostId,
        run: &Run,
        hosts: &Hosts<'_>,
        since: u64,
    ) -> Result<Inbound, String> {
        let node = hosts[host]
            .core()
            .ok_or_else(|| reply(run, "no Villein process runs"))?;
        // One member after the other may use each of its limits, and then fall silent.
        let limits = (run.timeout + run.wait_for_restart.unwrap_or_default() + run.pause) * 2;
        let each = limits + RUN_SILENCE_MAX + node.config().swim.probe_interval * 20;
        let rounds = run.batch.map_or(2, |_| self.scenario.nodes.len() as u64);
        let asked = Asked {
            run: run.clone(),
            id: RunId(0),
            patience: nanos(each).saturating_mul(rounds),
            since,
        };
        self.requests += 1;
        let id = RequestId(self.requests);
        self.asked.insert((host, id), asked);
        Ok(Inbound::Request(
            id,
            Box::new(Request::Run(Box::new(run.clone()))),
        ))
    }

    /// Acts on a note of a node, and checks it. Returns the reply if a run has ended.
    pub(super) fn on_note(
        &mut self,
        host: HostId,
        now: Time,
        note: Note,
        hosts: &mut Hosts<'_>,
        agenda: &mut Agenda,
    ) -> Result<Option<String>, Broken> {
        let answers = &self.scenario.nodes[host.index()].answers;
        let answer = |offer: &RunOffer| answers.get(&*String::from_utf8_lossy(&offer.name));
        let request = match note {
            Note::Run(request, update) => {
                return self.on_update(host, request, *update, now);
            }
            Note::RunOffered(offer) if answer(&offer).is_some() => Request::RunReady(offer.id),
            Note::RunOffered(offer) => {
                Request::RunEnded(offer.id, Box::new(RunResult::new(RunStatus::NoHandler, "")))
            }
            Note::RunConfirmed(offer) => {
                let answer = answer(&offer).expect("only runs with a handler become ready");
                self.start_handler(host, &offer, answer, hosts, agenda)?;
                return Ok(None);
            }
            Note::Coalesced(..)
            | Note::Unhandled(..)
            | Note::RunWithdrawn(..)
            | Note::RunEnded(..)
            | Note::SendFromNewPort(..)
            | Note::Undecided(..)
            | Note::Undelivered(..)
            | Note::Unsent
            | Note::Unconfirmed
            | Note::TooOld(..)
            | Note::Missed(..)
            | Note::RunReported(..)
            | Note::Pinged(..)
            | Note::Contact(..)
            | Note::DeclaredFailed
            | Note::Inherited(..)
            | _ => return Ok(None),
        };
        agenda.arrive(host, 0, from_driver(request));
        Ok(None)
    }

    fn on_update(
        &mut self,
        host: HostId,
        request: RequestId,
        update: RunUpdate,
        now: Time,
    ) -> Result<Option<String>, Broken> {
        let Some(Asked { run, id, .. }) = self.asked.get_mut(&(host, request)) else {
            return Ok(None);
        };
        let text = match update {
            RunUpdate::Selected {
                id: drawn, members, ..
            } => {
                *id = drawn;
                self.rules.selected(drawn, &members, run, now);
                return Ok(None);
            }
            RunUpdate::Started(name) => {
                return self.rules.confirmed(*id, &name, now).map(|()| None);
            }
            RunUpdate::Deferred(name) => {
                self.rules.deferred(*id, &name);
                return Ok(None);
            }
            RunUpdate::Result(name, result) => {
                let mut handlers = self.handlers.iter();
                let handler = handlers.rfind(|it| it.run == *id && it.member == name);
                if result.status == RunStatus::Ok && (handler.is_some() || !self.has_legacy_agent) {
                    let truth = handler.map(Handler::truth).unwrap_or_default();
                    self.rules.success(*id, &name, truth, now)?;
                }
                return self.rules.result(*id, &name, &result, now).map(|()| None);
            }
            RunUpdate::Refused(error) => format!("error: {error}"),
            RunUpdate::Done => {
                let groups = self.rules.done(*id)?.into_iter();
                join(
                    groups.map(|(status, names)| {
                        format!("{} {status} ({})", names.len(), words::short(&names))
                    }),
                    ", ",
                )
            }
            RunUpdate::Left(..)
            | RunUpdate::Restarting(..)
            | RunUpdate::AskerIsNext
            | RunUpdate::AskerStops
            | RunUpdate::Interrupted(..)
            | RunUpdate::Fetching(..)
            | _ => return Ok(None),
        };
        Ok(self
            .asked
            .remove(&(host, request))
            .map(|asked| reply(&asked.run, &text)))
    }
}

fn from_driver(request: Request) -> Inbound {
    Inbound::Request(RequestId(0), Box::new(request))
}

fn result_of(handler: &HandlerAnswer) -> RunResult {
    let mut result = match handler.exit {
        0 => RunResult::new(RunStatus::Ok, ""),
        code => RunResult::new(RunStatus::Failed, format!("exit {code}")),
    };
    (result.exit_code, result.stdout) = (Some(handler.exit), handler.payload.clone().into());
    result
}

fn reply(run: &Run, text: &str) -> String {
    format!("run {}: {text}", String::from_utf8_lossy(&run.name))
}
