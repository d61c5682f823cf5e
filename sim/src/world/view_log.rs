//! Follows the member list of each host through a run, to suggest expectations.

use villein_core::{Name, Status, Time};

use super::observer::timing::TableState;
use super::{POLL_INTERVAL, World};

/// The status that a host lists for each name of the scenario. Empty while it has no process.
pub type View = Vec<Status>;

/// The views of one host from 0 s on, each with the time from which an expectation would find it.
pub(crate) type ViewLog = Vec<(Time, View)>;

impl<'a> World<'a> {
    /// Runs the scenario. Returns the log of each host, unless the cluster does not form.
    pub(crate) fn log_views(mut self, tick: &'a dyn Fn(Time)) -> Option<Vec<ViewLog>> {
        self.tick = tick;
        self.bring_up().then_some(())?;
        let names = Vec::from_iter(self.scenario.names().map(Name::from));
        let mut hosts = vec![(None, ViewLog::new()); names.len()];
        let (steps, mut at) = (&self.scenario.steps, Time::ZERO);
        loop {
            // A verdict precedes all else that happens at its time.
            self.run_until(self.true_time(at).previous().max(self.zero()));
            for (host, (table, log)) in self.hosts.iter().zip(&mut hosts) {
                if table.replace(TableState::of(host)) != *table {
                    let view = View::from_iter(
                        names
                            .iter()
                            .filter_map(|name| Some(host.node()?.status(name))),
                    );
                    if log.last().is_none_or(|(_, last)| *last != view) {
                        log.push((at, view));
                    }
                }
            }
            if at == self.scenario.until {
                return Some(hosts.into_iter().map(|(_, log)| log).collect());
            }
            let step = steps.get(steps.partition_point(|step| step.at <= at));
            at = (at + POLL_INTERVAL).min(step.map_or(Time::MAX, |step| step.at));
            at = at.min(self.scenario.until);
        }
    }
}
