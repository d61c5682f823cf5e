//! The guarantees of `serf run`:
//!
//! - A handler starts at most once per member, and never on one that is reported as not started.
//! - No member is confirmed after the error limit, or beyond the size of the batch.
//! - A member is `ok` only if its handler has earned that.
//! - Each selected member has exactly one result.
//!
//! The rules compare what the asker reports with what has really happened to the handlers, which
//! the world knows (`world/handlers.rs`). Times are those of the asker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use villein_core::internal::phrases::{NotAlive, OtherTags};
use villein_core::run::{Run, RunId, RunResult, RunStatus};
use villein_core::{Name, Time};

use super::{Broken, broken, require};

/// Smaller outputs arrive together with the status.
const FETCHED_BYTES_MIN: usize = 256;

/// The histories of all runs.
#[derive(Default)]
pub(crate) struct RunRules {
    runs: BTreeMap<RunId, History>,
}

/// What is known of one run.
#[derive(Default)]
struct History {
    /// The number of members that may run at the same time.
    batch: usize,
    pause: Duration,
    awaits_restart: bool,
    began: Option<Time>,
    /// `None` once the error limit is exceeded.
    errors_left: Option<usize>,
    /// When the slots of finished members become free.
    pausing: Vec<Time>,
    /// The members whose handler really runs, with the time at which it times out.
    busy: BTreeMap<Name, Time>,
    /// The selected members, with their results.
    results: BTreeMap<Name, Option<RunStatus>>,
    /// The members that were confirmed and have no result yet.
    running: BTreeSet<Name>,
    /// The members on which a handler has really started.
    started: BTreeSet<Name>,
}

/// What has really happened on a member since its handler started.
#[derive(Clone, Copy, Default)]
pub(crate) struct Truth {
    /// The handler has run to its end, and exited with 0.
    pub(crate) has_succeeded: bool,
    /// The handler has ended with its host, after an orderly stop of the agent.
    pub(crate) is_ended_by_reboot: bool,
    pub(crate) has_restarted: bool,
}

impl History {
    /// Checks that the status of a member agrees with whether it has started.
    fn agrees(&self, name: &Name) -> Result<(), Broken> {
        match self.results.get(name) {
            Some(Some(
                status @ (RunStatus::Unreachable | RunStatus::Skipped | RunStatus::NoHandler),
            )) if self.started.contains(name) => broken(
                "a run never starts on a member that is reported as not started",
                format!("{name} has started, and is reported as {}", status.as_str()),
            ),
            _ => Ok(()),
        }
    }
}

impl RunRules {
    /// Records the start of a run on these members, of which the asker lists `alive` as alive.
    pub(crate) fn selected(
        &mut self,
        id: RunId,
        members: &[Name],
        alive: usize,
        run: &Run,
        now: Time,
    ) {
        let history = self.runs.entry(id).or_default();
        let all = members.len();
        history.batch = run.batch_size(alive).unwrap_or(all);
        // Without a batch, all members start at once, so the error limit has nothing to stop.
        let errors_max = if run.batch.is_some() {
            run.max_errors.of(alive)
        } else {
            all
        };
        history.errors_left = Some(errors_max);
        history.pause = run.pause;
        history.began = Some(now);
        history.awaits_restart = run.wait_for_restart.is_some();
        history
            .results
            .extend(members.iter().map(|name| (name.clone(), None)));
    }

    /// Records that the asker has confirmed a member.
    pub(crate) fn confirmed(&mut self, id: RunId, name: &Name, now: Time) -> Result<(), Broken> {
        let history = self.runs.entry(id).or_default();
        let rule = "a run confirms no member after its error limit";
        require(history.errors_left.is_some(), rule, || {
            format!("{name} is confirmed")
        })?;
        history.running.insert(name.clone());
        history.pausing.retain(|&until| until > now);
        let taken = history.running.len() + history.pausing.len();
        let batch = history.batch;
        require(taken <= batch, "a run keeps to its batch", || {
            format!("{taken} members hold a slot in a batch of {batch}")
        })
    }

    /// Records that a member has not started after all.
    pub(crate) fn deferred(&mut self, id: RunId, name: &Name) {
        self.runs.entry(id).or_default().running.remove(name);
    }

    /// Records that a member which had just left counts as not selected.
    pub(crate) fn deselected(&mut self, id: RunId, name: &Name) -> Result<(), Broken> {
        let history = self.runs.entry(id).or_default();
        let is_untouched =
            history.results.remove(name) == Some(None) && !history.started.contains(name);
        let rule = "a run goes on without a member only if that has not started, and others remain";
        require(is_untouched && !history.results.is_empty(), rule, || {
            format!("{name} is deselected")
        })
    }

    /// Records that a handler really runs, and times out after `allowed`.
    pub(crate) fn handler_runs(
        &mut self,
        id: RunId,
        name: &Name,
        now: Time,
        allowed: Duration,
    ) -> Result<(), Broken> {
        let history = self.runs.entry(id).or_default();
        history.busy.retain(|_, &mut timeout| timeout > now);
        history.busy.insert(name.clone(), now + allowed);
        let busy = history.busy.len();
        let batch = history.batch;
        let rule = "no more handlers than the batch run within their timeout";
        require(busy <= batch, rule, || {
            format!("{busy} run in a batch of {batch} once {name} starts")
        })
    }

    pub(crate) fn handler_ended(&mut self, id: RunId, name: &Name) {
        self.runs.entry(id).or_default().busy.remove(name);
    }

    /// Checks a result `ok` against what has really happened.
    pub(crate) fn success(
        &mut self,
        id: RunId,
        name: &Name,
        truth: Truth,
        now: Time,
    ) -> Result<(), Broken> {
        let history = self.runs.entry(id).or_default();
        let awaits_restart = history.awaits_restart;
        let rule = "a member that has to restart is ok only with a new process";
        require(!awaits_restart || truth.has_restarted, rule, || {
            format!("{name} still has its old one")
        })?;
        let rule =
            "a member is ok only if its handler has succeeded, or an orderly reboot has ended it";
        let is_earned = truth.has_succeeded || (awaits_restart && truth.is_ended_by_reboot);
        require(is_earned, rule, || format!("{name} is ok"))?;
        let rule = "a member is ok only once its handler has ended or timed out";
        let is_busy = history.busy.get(name).is_some_and(|&timeout| timeout > now);
        require(!is_busy, rule, || format!("it still runs on {name}"))
    }

    /// Records that a member starts its handler.
    pub(crate) fn started(&mut self, id: RunId, name: &Name) -> Result<(), Broken> {
        let history = self.runs.entry(id).or_default();
        let rule = "a run starts at most once on a member, and only on a selected one";
        let is_due = history.results.contains_key(name) && history.started.insert(name.clone());
        require(is_due, rule, || format!("{name} starts run {id}"))?;
        history.agrees(name)
    }

    /// Records and checks the result that the asker reports for a member.
    pub(crate) fn result(
        &mut self,
        id: RunId,
        name: &Name,
        result: &RunResult,
        now: Time,
    ) -> Result<(), Broken> {
        let history = self.runs.entry(id).or_default();
        let status = result.status;
        let has_restarted = history.awaits_restart && status == RunStatus::Ok;
        // The pause comes before the result of a restart, and overlaps with fetching an output.
        let was_fetched = result.truncated || result.stdout.len() > FETCHED_BYTES_MIN;
        if history.running.remove(name)
            && !has_restarted
            && !was_fetched
            && status != RunStatus::Unreachable
        {
            history.pausing.push(now + history.pause);
        }
        let has_left = !history.awaits_restart && NotAlive::Left.is_reason_of(result);
        let was_absent = status == RunStatus::Unreachable
            && (history.began == Some(now) || has_left || OtherTags.is_reason_of(result));
        // A member that was gone before its turn does not count towards the error limit.
        if status != RunStatus::Ok && !was_absent {
            history.errors_left = history.errors_left.and_then(|left| left.checked_sub(1));
        }
        let is_first = history.results.insert(name.clone(), Some(status)) == Some(None);
        require(is_first, ONE_RESULT, || format!("{name} has another one"))?;
        history.agrees(name)
    }

    /// Records the end of a run. Returns its members by status.
    pub(crate) fn done(&self, id: RunId) -> Result<BTreeMap<RunStatus, Vec<String>>, Broken> {
        let mut members = BTreeMap::<_, Vec<_>>::new();
        let Some(history) = self.runs.get(&id) else {
            return Ok(members);
        };
        for (name, status) in &history.results {
            let Some(status) = status else {
                return Err(Broken {
                    rule: ONE_RESULT,
                    seen: format!("{name} has none"),
                });
            };
            members.entry(*status).or_default().push(name.to_string());
        }
        Ok(members)
    }
}

pub(crate) const ONE_RESULT: &str = "a run has one result for each selected member";

#[cfg(test)]
mod tests {
    use super::*;

    const ID: RunId = RunId(1);

    impl RunRules {
        fn end(&mut self, name: &Name, status: RunStatus) -> Result<(), Broken> {
            self.result(ID, name, &RunResult::new(status, ""), Time::ZERO)
        }
    }

    fn two_members(change: fn(&mut Run)) -> (RunRules, Name, Name) {
        let mut rules = RunRules::default();
        let a = Name::from("a");
        let b = Name::from("b");
        let mut run = Run::new("deploy");
        run.batch = Some(villein_core::run::Amount::Count(1));
        change(&mut run);
        rules.selected(ID, &[a.clone(), b.clone()], 2, &run, Time::ZERO);
        (rules, a, b)
    }

    #[test]
    fn second_and_unselected_starts_are_found() {
        let (mut rules, a, _) = two_members(|_| ());
        assert!(rules.started(ID, &a).is_ok());
        assert!(rules.started(ID, &a).is_err());
        assert!(rules.started(ID, &"c".into()).is_err());
    }

    #[test]
    fn a_start_on_an_unreachable_member_is_found_in_either_order() {
        let (mut rules, a, b) = two_members(|_| ());
        assert!(rules.end(&a, RunStatus::Unreachable).is_ok());
        assert!(rules.started(ID, &a).is_err());
        assert!(rules.started(ID, &b).is_ok());
        assert!(rules.end(&b, RunStatus::Skipped).is_err());
    }

    #[test]
    fn a_large_batch_and_a_wrong_number_of_results_are_found() {
        let (mut rules, a, b) = two_members(|_| ());
        assert!(rules.confirmed(ID, &a, Time::ZERO).is_ok());
        assert!(rules.confirmed(ID, &b, Time::ZERO).is_err());
        assert!(rules.end(&a, RunStatus::Ok).is_ok());
        assert!(rules.done(ID).is_err());
        assert!(rules.end(&a, RunStatus::Ok).is_err());
    }

    #[test]
    fn a_start_in_a_pause_or_after_the_error_limit_is_found() {
        for (status, wait, is_allowed) in [
            (RunStatus::Ok, 59, false),
            (RunStatus::Ok, 60, true),
            (RunStatus::Failed, 60, false),
        ] {
            let (mut rules, a, b) = two_members(|run| run.pause = Duration::from_secs(60));
            assert!(rules.confirmed(ID, &a, Time::ZERO).is_ok());
            assert!(rules.end(&a, status).is_ok());
            let later = Time::ZERO + Duration::from_secs(wait);
            assert_eq!(rules.confirmed(ID, &b, later).is_ok(), is_allowed);
        }
    }

    #[test]
    fn an_unearned_success_is_found() {
        for (awaits_restart, [has_succeeded, is_ended_by_reboot, has_restarted], is_ok) in [
            (false, [true, false, false], true),
            (false, [false, true, true], false),
            (true, [true, false, false], false),
            (true, [true, false, true], true),
            (true, [false, false, true], false),
            (true, [false, true, true], true),
        ] {
            let (mut rules, a, _) = if awaits_restart {
                two_members(|run| run.wait_for_restart = Some(Run::TIMEOUT))
            } else {
                two_members(|_| ())
            };
            let truth = Truth {
                has_succeeded,
                is_ended_by_reboot,
                has_restarted,
            };
            assert_eq!(rules.success(ID, &a, truth, Time::ZERO).is_ok(), is_ok);
        }
    }

    #[test]
    fn a_handler_occupies_its_slot_until_it_ends_or_times_out() {
        let truth = Truth {
            has_succeeded: true,
            ..Truth::default()
        };
        for (seconds, has_ended, is_ok) in [(59, false, false), (59, true, true), (60, false, true)]
        {
            let (mut rules, a, b) = two_members(|_| ());
            assert!(rules.handler_runs(ID, &a, Time::ZERO, Run::TIMEOUT).is_ok());
            if has_ended {
                rules.handler_ended(ID, &a);
            }
            let now = Time::ZERO + Duration::from_secs(seconds);
            assert_eq!(rules.success(ID, &a, truth, now).is_ok(), is_ok);
            assert_eq!(rules.handler_runs(ID, &b, now, Run::TIMEOUT).is_ok(), is_ok);
        }
    }
}
