//! Finds the members that a rendering fails for because they lack a tag.
//!
//! The engine's error does not name the member, and not every missing name is a problem: the template may have
//! a default for it. So the rendering is repeated with values for the names that it has missed last. The
//! *cause* is the one that gets it past the error. A hidden tag counts as a missing one.
//!
//! For any other error, `partial.rs` finds the members by halving the list.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use minijinja::{Error, ErrorKind, Value};

use super::jinja::{Template, is_wrong_call};
use super::values::{Anything, Lookups, Miss, Scope, View};
use crate::client::stopwatch;
use crate::commands::watch::member::Member;

/// Time for all renderings of a list. The limits of a single one are in `jinja.rs`.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(5);
/// Members that can be left out even after that time, so that a busy host refuses no ordinary list.
const LEFT_OUT_UNTIMED: usize = 100;
/// A template that computes the keys of tags could ask for new ones without end.
const TRIAL_TAGS_MAX: usize = 100;
const HINT: &str = "If it is optional, test it with `is defined`";

/// The renderings of one list.
pub(super) struct Search<'a> {
    pub(super) template: &'a Template,
    pub(super) list: Arc<[Member]>,
    pub(super) selected: &'a [Member],
    /// The members that are left out, by their index, each with the reason.
    pub(super) blamed: BTreeMap<usize, String>,
    /// The keys of the tags that they lack.
    pub(super) lacking: BTreeSet<String>,
}

type Failure = (Error, Lookups);

impl Search<'_> {
    /// Returns the output, after leaving out the members that lack a tag.
    pub(super) fn render(&mut self) -> Result<Vec<u8>, String> {
        let began = stopwatch();
        let mut explained = BTreeSet::new();
        loop {
            let failure = match self.attempt(BTreeMap::new()) {
                Ok(output) => return Ok(output),
                Err(failure) => failure,
            };
            let (error, Lookups { misses, member, .. }) = &failure;
            let message = self.template.describe(error);
            if is_wrong_call(error) {
                return Err(message);
            }
            if self.blamed.len() >= LEFT_OUT_UNTIMED && began.elapsed() > SEARCH_TIME_MAX {
                let advice = "too many members lack a tag. Select the others with -tag";
                return Err(format!("{message}: {advice}"));
            }
            let selected = self.selected;
            let reason = |it: &Miss| match tag_among(selected, it) {
                Some(_) => format!("{message}: the tag {} is missing or hidden. {HINT}", it.key),
                None => format!(
                    "{message}: no selected member has the tag {}. {HINT}",
                    it.key
                ),
            };
            // This saves the trials if many members lack the same tag.
            let is_repeat = |it: &Miss| it.member == *member && explained.contains(&reason(it));
            let repeat = misses.last().cloned().filter(is_repeat);
            let needed = repeat.map_or_else(|| self.needed_misses(&failure), |it| vec![it]);
            let Some(cause) = needed.last().filter(|it| it.scope.has_tags()) else {
                return Err(message);
            };
            // A filter such as `map` misses the tag of many members before it fails.
            let is_alike = |it: &&Miss| (it.scope, &it.key) == (cause.scope, &cause.key);
            let reason = reason(cause);
            for miss in needed.iter().filter(is_alike) {
                self.blamed.insert(miss.member, reason.clone());
            }
            self.lacking.insert(cause.key.clone());
            explained.insert(reason);
        }
    }

    /// Finds mistakes with a made-up member, which gets each tag that the template asks for.
    pub(super) fn try_out(&self) -> Result<(), Error> {
        // It may take none of the branches that set a variable.
        let is_set = |it: &Miss| self.template.assigned.contains(&it.key);
        let unset = self.unknown_variables().filter(is_set);
        let mut tags = BTreeMap::from_iter(unset.map(|it| (it, Value::from_object(Anything))));
        while let Err(failure) = self.attempt(tags.clone()) {
            let count = tags.len();
            let misses = failure.1.misses.iter().filter(|it| it.scope.has_tags());
            tags.extend(misses.map(|it| (it.clone(), Value::from("1"))));
            if tags.len() == count || count > TRIAL_TAGS_MAX {
                let kind = failure.0.kind();
                // After other errors, real members may have the values that the template expects.
                let is_mistake = matches!(kind, ErrorKind::OutOfFuel | ErrorKind::WriteFailure)
                    || is_wrong_call(&failure.0)
                    || self
                        .needed_misses(&failure)
                        .last()
                        .is_some_and(|it| !it.scope.has_tags());
                return if is_mistake { Err(failure.0) } else { Ok(()) };
            }
        }
        Ok(())
    }

    /// Returns the variables for a rendering, and a view that gets its lookups.
    fn variables(&self, substitutes: BTreeMap<Miss, Value>) -> (Value, View) {
        let view = View {
            list: Arc::clone(&self.list),
            member: 0,
            scope: Scope::Attributes,
            lookups: Arc::default(),
        };
        let listed = (0..self.list.len()).filter(|index| !self.blamed.contains_key(index));
        let members = listed.map(|member| {
            Value::from_object(View {
                member,
                ..view.clone()
            })
        });
        let unknown = substitutes
            .iter()
            .filter(|(it, _)| it.scope == Scope::Variables);
        let unknown = unknown.map(|(it, value)| (it.key.as_str(), value.clone()));
        let variables = Value::from_pairs(unknown.chain([("members", members.collect())]));
        view.lookups().substitutes = substitutes;
        (variables, view)
    }

    fn attempt(&self, substitutes: BTreeMap<Miss, Value>) -> Result<Vec<u8>, Failure> {
        let (variables, view) = self.variables(substitutes);
        let result = self.template.render(variables);
        result.map_err(|error| (error, std::mem::take(&mut *view.lookups())))
    }

    /// Returns the fewest of the last misses that need values to get past the failure, backwards, so
    /// that they end with the cause, or only that if it suffices. An earlier one may avoid the
    /// failure too, but only by choosing another branch.
    fn needed_misses(&self, failure: &Failure) -> Vec<Miss> {
        let variables = self.unknown_variables();
        let misses = Vec::from_iter(variables.chain(failure.1.misses.iter().rev().cloned()));
        let place = |(error, lookups): &Failure| (error.range(), lookups.member);
        // Another member's value may be bad too. Those in the list have often passed already.
        let made_up = |miss: &Miss, donors| match tag_among(donors, miss) {
            _ if !miss.scope.has_tags() => (miss.clone(), Value::from_object(Anything)),
            value => (miss.clone(), value.unwrap_or_else(|| "1".into())),
        };
        let fails_with = |given: &[Miss]| {
            [self.selected, &self.list, &[]].into_iter().all(|donors| {
                let mut substitutes = failure.1.substitutes.clone();
                substitutes.extend(given.iter().map(|it| made_up(it, donors)));
                self.attempt(substitutes)
                    .is_err_and(|it| place(&it) == place(failure))
            })
        };
        let last = |count: usize| &misses[..count.min(misses.len())];
        let still_fails = |&count: &usize| fails_with(last(count));
        let mut counts = (0..=misses.len().next_power_of_two().ilog2()).map(|power| 1 << power);
        let Some(enough) = counts.find(|count| !still_fails(count)) else {
            return Vec::new();
        };
        let fewer = Vec::from_iter(enough / 2 + 1..enough);
        match last(enough / 2 + 1 + fewer.partition_point(still_fails)) {
            [_, .., cause] if !fails_with(std::slice::from_ref(cause)) => vec![cause.clone()],
            needed => needed.to_vec(),
        }
    }

    fn unknown_variables(&self) -> impl Iterator<Item = Miss> {
        let (member, scope) = (0, Scope::Variables);
        let keys = self.template.unknown_variables();
        keys.map(move |key| Miss { member, scope, key })
    }
}

fn tag_among(members: &[Member], miss: &Miss) -> Option<Value> {
    let value = |member| miss.scope.tag(member, miss.key.as_bytes());
    members.iter().find_map(value)
}
