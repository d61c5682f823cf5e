//! The guarantees of a run: at most one start per member, none on a member that was reported as not
//! started, the size of the batch, and one result for each member.

use std::collections::{BTreeMap, BTreeSet};

use villein_core::{Name, RunId, RunStatus};

use super::Broken;

/// The histories of all runs.
#[derive(Default)]
pub(crate) struct RunRules {
    runs: BTreeMap<RunId, History>,
}

#[derive(Default)]
struct History {
    batch: usize,
    /// The selected members, with their results.
    members: BTreeMap<Name, Option<RunStatus>>,
    /// The members that were confirmed and have no result yet.
    running: BTreeSet<Name>,
    started: BTreeSet<Name>,
}

fn check(holds: bool, rule: &'static str, seen: impl FnOnce() -> String) -> Result<(), Broken> {
    holds
        .then_some(())
        .ok_or_else(|| Broken { rule, seen: seen() })
}

impl History {
    /// Checks that the status of a member agrees with whether it has started.
    fn agrees(&self, name: &Name) -> Result<(), Broken> {
        let status = self.members.get(name).copied().flatten();
        let never = matches!(
            status,
            Some(RunStatus::Unreachable | RunStatus::Skipped | RunStatus::NoHandler)
        );
        let rule = "a run never starts on a member that is reported as not started";
        check(!(never && self.started.contains(name)), rule, || {
            format!(
                "{name} has started, and is reported as {}",
                status.map_or("", RunStatus::as_str)
            )
        })
    }
}

impl RunRules {
    pub(crate) fn selected(&mut self, id: RunId, members: &[Name], batch: usize) {
        let history = self.runs.entry(id).or_default();
        history.batch = batch;
        history
            .members
            .extend(members.iter().map(|name| (name.clone(), None)));
    }

    /// Records that the asker has confirmed a member.
    pub(crate) fn confirmed(&mut self, id: RunId, name: &Name) -> Result<(), Broken> {
        let History { running, batch, .. } = self.runs.entry(id).or_default();
        running.insert(name.clone());
        check(running.len() <= *batch, "a run keeps to its batch", || {
            format!("{} members run in a batch of {batch}", running.len())
        })
    }

    /// Records that a member starts its handler.
    pub(crate) fn started(&mut self, id: RunId, name: &Name) -> Result<(), Broken> {
        let history = self.runs.entry(id).or_default();
        let rule = "a run starts at most once on a member, and only on a selected one";
        let is_due = history.members.contains_key(name) && history.started.insert(name.clone());
        check(is_due, rule, || format!("{name} starts run {id}"))?;
        history.agrees(name)
    }

    pub(crate) fn result(
        &mut self,
        id: RunId,
        name: &Name,
        status: RunStatus,
    ) -> Result<(), Broken> {
        let history = self.runs.entry(id).or_default();
        history.running.remove(name);
        let is_first = history.members.insert(name.clone(), Some(status)) == Some(None);
        check(is_first, ONE_RESULT, || format!("{name} has another one"))?;
        history.agrees(name)
    }

    /// Records the end of a run. Returns its members by status.
    pub(crate) fn done(&self, id: RunId) -> Result<BTreeMap<RunStatus, Vec<String>>, Broken> {
        let mut members = BTreeMap::<_, Vec<_>>::new();
        for (name, status) in self.runs.get(&id).into_iter().flat_map(|it| &it.members) {
            check(status.is_some(), ONE_RESULT, || format!("{name} has none"))?;
            status
                .iter()
                .for_each(|&it| members.entry(it).or_default().push(name.to_string()));
        }
        Ok(members)
    }
}

pub(crate) const ONE_RESULT: &str = "a run has one result for each selected member";

#[cfg(test)]
mod tests {
    use super::*;

    const ID: RunId = RunId(1);

    fn two_members() -> (RunRules, Name, Name) {
        let (mut rules, a, b) = (RunRules::default(), Name::from("a"), Name::from("b"));
        rules.selected(ID, &[a.clone(), b.clone()], 1);
        (rules, a, b)
    }

    #[test]
    fn second_and_unselected_starts_are_found() {
        let (mut rules, a, _) = two_members();
        assert!(rules.started(ID, &a).is_ok());
        assert!(rules.started(ID, &a).is_err());
        assert!(rules.started(ID, &"c".into()).is_err());
    }

    #[test]
    fn a_start_on_an_unreachable_member_is_found_in_either_order() {
        let (mut rules, a, b) = two_members();
        assert!(rules.result(ID, &a, RunStatus::Unreachable).is_ok());
        assert!(rules.started(ID, &a).is_err());
        assert!(rules.started(ID, &b).is_ok());
        assert!(rules.result(ID, &b, RunStatus::Skipped).is_err());
    }

    #[test]
    fn a_large_batch_and_a_wrong_number_of_results_are_found() {
        let (mut rules, a, b) = two_members();
        assert!(rules.confirmed(ID, &a).is_ok());
        assert!(rules.confirmed(ID, &b).is_err());
        assert!(rules.result(ID, &a, RunStatus::Ok).is_ok());
        assert!(rules.done(ID).is_err());
        assert!(rules.result(ID, &a, RunStatus::Ok).is_err());
    }
}
