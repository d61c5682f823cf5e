//! Starts runs, and stands in for the handlers of their members.

use std::collections::BTreeMap;

use villein_core::limits::RUN_SILENCE_MAX;
use villein_core::time::nanos;
use villein_core::{
    Name, Note, Request, RequestId, Run, RunId, RunOffer, RunResult, RunStatus, RunUpdate, Time,
};

use crate::check::Broken;
use crate::check::runs::{ONE_RESULT, RunRules};
use crate::record::words;
use crate::scenario::{HandlerAnswer, HostId, Scenario};
use crate::units::join;
use crate::world::agenda::{Agenda, ProcessEvent};
use crate::world::hosts::{Hosts, Inbound};

/// The runs that steps have started.
pub(super) struct Runs<'a> {
    scenario: &'a Scenario,
    asked: BTreeMap<(HostId, RequestId), Asked>,
    requests: u64,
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
            rules: RunRules::default(),
        }
    }

    /// Forgets the runs of a process that has ended.
    pub(super) fn forget(&mut self, host: HostId, name: &Name) {
        self.rules.process_ended(name);
        self.asked.retain(|(whose, _), _| *whose != host);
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
        let handler = |offer: &RunOffer| {
            let name = String::from_utf8_lossy(&offer.name);
            self.scenario.nodes[host.index()].answers.get(&*name)
        };
        let (after, request) = match note {
            Note::Run(request, update) => {
                return self.on_update(host, request, *update, now);
            }
            Note::RunOffered(offer) if handler(&offer).is_some() => {
                (0, Request::RunReady(offer.id))
            }
            Note::RunOffered(offer) => (
                0,
                Request::RunEnded(offer.id, Box::new(RunResult::new(RunStatus::NoHandler, ""))),
            ),
            Note::RunConfirmed(offer) => {
                let handler = handler(&offer).expect("only runs with a handler become ready");
                self.rules.started(offer.id, hosts[host].name())?;
                let allowed = nanos(offer.until.since(hosts[host].local(agenda.now())));
                let takes = handler.after.draw(hosts.schedule());
                let result = if takes < allowed {
                    result_of(handler)
                } else {
                    RunResult::new(RunStatus::Timeout, "")
                };
                if let Some(down) = handler.restart.filter(|_| result.status == RunStatus::Ok) {
                    let down = down.draw(hosts.schedule());
                    agenda.push_for(host, takes + 1, ProcessEvent::Restart { down });
                }
                (
                    takes.min(allowed),
                    Request::RunEnded(offer.id, Box::new(result)),
                )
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
            | Note::Missed(..)
            | Note::RunReported(..)
            | Note::Pinged(..)
            | Note::Contact(..)
            | Note::DeclaredFailed
            | Note::Inherited(..)
            | _ => return Ok(None),
        };
        agenda.arrive(
            host,
            after,
            Inbound::Request(RequestId(0), Box::new(request)),
        );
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
            RunUpdate::Result(name, result) => {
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
            | RunUpdate::Fetching(..)
            | _ => return Ok(None),
        };
        Ok(self
            .asked
            .remove(&(host, request))
            .map(|asked| reply(&asked.run, &text)))
    }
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
