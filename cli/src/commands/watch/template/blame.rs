//! Finds out whether a rendering has failed because of a member or because of the template.
//!
//! A member that lacks a tag must not block the file, and a typo must not remove members. The
//! engine's error does not tell the two apart, and not every missing name is a problem: the template
//! may have a default for it. So the rendering is repeated with values for the names that it has
//! missed last. The *cause* is the one that gets it past the error.
//!
//! # Invariants
//!
//! - A member is left out only for a tag that it lacks and another selected member has.
//! - A hidden value counts as lacking, unless the member is installed, and the text of its entry needs
//!   that tag or the value still selects it (`selector.rs`).
//! - If that tag only decides a condition, the member is left out only if it would print nothing
//!   anyway. Otherwise `{% if m.tags.backup %}` would leave only the backup.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use minijinja::{Error, ErrorKind, Value};

use super::RenderError;
use super::jinja::{Template, is_about, is_in_print, is_wrong_call};
use super::selector::is_deselected;
use super::values::{Anything, Lookups, Miss, Scope, View};
use crate::client::stopwatch;
use crate::commands::watch::member::Member;
use crate::output::lossy;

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
    /// The members that are left out, by their index, each with the cause and the reason.
    pub(super) blamed: BTreeMap<usize, (Miss, String)>,
}

type Failure = (Error, Lookups);

impl Search<'_> {
    /// Returns the output, after leaving out the members that lack a tag.
    pub(super) fn render(&mut self, installed: &[Member]) -> Result<Vec<u8>, RenderError> {
        let began = stopwatch();
        let (mut explained, mut printed) = (BTreeSet::new(), BTreeSet::new());
        loop {
            let failure = match self.attempt(BTreeMap::new()) {
                Ok(output) => {
                    self.check_hidden_values(&output, installed)?;
                    return self.check_conditions(output, printed);
                }
                Err(failure) => failure,
            };
            let (error, Lookups { misses, member, .. }) = &failure;
            let message = self.template.describe(error);
            if is_wrong_call(error) {
                return Err(RenderError::Mistake(message));
            }
            if self.blamed.len() >= LEFT_OUT_UNTIMED && began.elapsed() > SEARCH_TIME_MAX {
                let advice = "too many members lack a tag. Select the others with -tag";
                return Err(RenderError::Mistake(format!("{message}: {advice}")));
            }
            // This saves the trials if many members lack the same tag.
            let reason =
                |it: &Miss| format!("{message}: the tag {} is missing or hidden. {HINT}", it.key);
            let is_repeat = |it: &Miss| it.member == *member && explained.contains(&reason(it));
            let repeat = misses.last().cloned().filter(is_repeat);
            let needed = repeat.map_or_else(|| self.needed_misses(&failure), |it| vec![it]);
            let Some(cause) = needed.last() else {
                return Err(RenderError::Unexplained(
                    message,
                    Template::part_after(error),
                ));
            };
            if !cause.scope.has_tags() {
                return Err(RenderError::Mistake(message));
            }
            // A filter such as `map` misses the tag of many members before it fails.
            let is_alike = |it: &&Miss| (it.scope, &it.key) == (cause.scope, &cause.key);
            for miss in needed.iter().filter(is_alike) {
                if self.has_bad_value(miss, &failure, installed) {
                    return Err(RenderError::Unexplained(message, None));
                }
                let blame = (miss.clone(), reason(cause));
                self.blamed.insert(miss.member, blame);
            }
            if tag_among(self.selected, cause).is_none() {
                let problem = format!("no selected member has the tag {}", cause.key);
                return Err(RenderError::Mistake(format!(
                    "{message}: {problem}. {HINT}"
                )));
            }
            if is_in_print(error) && is_about(error, &cause.key) {
                printed.insert(reason(cause));
            }
            explained.insert(reason(cause));
        }
    }

    /// Returns `true` if the member is installed, and one of its values may have caused the failure.
    fn has_bad_value(&self, miss: &Miss, (error, lookups): &Failure, installed: &[Member]) -> bool {
        let new = &self.list[miss.member];
        let Some(old) = installed.iter().find(|it| it.name == new.name) else {
            return false;
        };
        let had = |it: &Miss| it.scope.tag(old, it.key.as_bytes()).is_some();
        let is_hidden = |it: &Miss| new.tags.contains_key(it.key.as_bytes());
        if had(miss) {
            // A deletion is deliberate, whatever else has changed. For a hidden value,
            // `check_hidden_values` decides, unless no member is left with that tag.
            return is_hidden(miss) && tag_among(self.selected, miss).is_none();
        }
        // The installed entry did without this tag, so a new value has led the template to it.
        let is_newly_hidden = |it: &Miss| it.member == miss.member && is_hidden(it) && had(it);
        lookups.misses.iter().any(is_newly_hidden) || !is_about(error, &miss.key)
    }

    /// Fails if `output` lacks an installed member because of a hidden value that does not deselect it.
    fn check_hidden_values(
        &mut self,
        output: &[u8],
        installed: &[Member],
    ) -> Result<(), RenderError> {
        for (index, (cause, reason)) in self.blamed.clone() {
            let new = &self.list[index];
            if new.tags.contains_key(cause.key.as_bytes())
                && let Some(old) = installed.iter().find(|it| it.name == new.name)
            {
                self.blamed.remove(&index);
                if !is_deselected(self, &cause, old, output) {
                    let message = format!("{reason}. To test a hidden value, use raw_tags");
                    return Err(RenderError::Unexplained(message, None));
                }
                self.blamed.insert(index, (cause, reason));
            }
        }
        Ok(())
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
    pub(super) fn variables(&self, substitutes: BTreeMap<Miss, Value>) -> (Value, View) {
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

    pub(super) fn attempt(&self, substitutes: BTreeMap<Miss, Value>) -> Result<Vec<u8>, Failure> {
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

    /// Fails if a member is left out for a tag that only decides how it is printed. Two values that
    /// a condition rejects alike give the same output then. Indentation does not count as output.
    /// The `harmless` reasons need no test.
    fn check_conditions(
        &mut self,
        output: Vec<u8>,
        mut harmless: BTreeSet<String>,
    ) -> Result<Vec<u8>, RenderError> {
        for (index, (cause, reason)) in self.blamed.clone() {
            if harmless.contains(&reason) {
                continue;
            }
            self.blamed.remove(&index);
            let with = |value: Value| self.attempt([(cause.clone(), value)].into()).ok();
            let (as_false, as_text) = (with(false.into()), with("-80000".into()));
            // A comparison, with zero or of lengths too, tells neither pair apart. A printed value
            // does so for at least one, even if it is clamped, divided or cut off.
            let are_numbers_alike =
                || as_text == with("-70000".into()) && with("70000".into()) == with("80000".into());
            let is_silent = |it: &Vec<u8>| prints_nothing(&self.list[index], it, &output);
            if !as_false.iter().chain(&as_text).any(is_silent)
                && (as_false.is_some() && as_false == with(vec![0; 0].into())
                    || as_text.is_some() && are_numbers_alike())
            {
                let message = format!("for {}, {reason}", lossy(&self.list[index].name));
                return Err(RenderError::Unexplained(message, None));
            }
            harmless.extend(as_false.or(as_text).map(|_| reason.clone()));
            self.blamed.insert(index, (cause, reason));
        }
        Ok(output)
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

/// Returns `true` if a member adds nothing to an output, apart from indentation and a total such as
/// `members | length`.
pub(super) fn prints_nothing(member: &Member, with: &[u8], without: &[u8]) -> bool {
    // Another member may have taken its place, and differ only in digits.
    let is_mentioned_equally = |word: &[u8]| {
        let count = |text: &[u8]| text.windows(word.len()).filter(|it| *it == word).count();
        count(with) == count(without)
    };
    is_same_text(with, without)
        && is_mentioned_equally(&member.name)
        && is_mentioned_equally(member.addr.ip().to_string().as_bytes())
}

/// Compares two outputs, apart from white space and the values of numbers.
pub(super) fn is_same_text(one: &[u8], other: &[u8]) -> bool {
    outline(one).eq(outline(other))
}

/// Returns a text without its white space, and with a zero for each number.
pub(super) fn outline(text: &[u8]) -> impl Iterator<Item = u8> {
    let pieces = text.chunk_by(|left, right| left.is_ascii_digit() && right.is_ascii_digit());
    pieces.filter_map(|piece| match piece[0] {
        b'0'..=b'9' => Some(b'0'),
        byte if byte.is_ascii_whitespace() => None,
        byte => Some(byte),
    })
}
