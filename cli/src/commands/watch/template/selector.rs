//! Tells a tag that only selects members from one that the text of an entry needs.
//!
//! `role=` takes a server out of `for m in members if m.tags.role == "web"` on purpose. But `port=`
//! is what an unset variable in a script produces, and must not remove a healthy server. The engine
//! reports both alike. So the rendering is repeated with made-up values, as in `blame.rs`.
//!
//! `role=web,cache` is hidden too, but still meets `if "web" in m.tags.role`. So one trial has the real
//! value. No trial's output or error leaves this module, because a hidden value must not reach the file.
//!
//! # Limits
//!
//! The trials compare outputs, so they can misjudge. The manual's remedy is to select by `raw_tags`.
//!
//! - A member that its hidden value still selects is removed once one of its lines would be printed
//!   differently or in another section. That catches a move from an `if` to an `elif`, but also a further
//!   role that adds a word to the line or shifts a running number.
//! - An entry's need for a tag is overlooked if the template stores the tag with `set`, tests it, and prints it
//!   only through a filter such as `min` or `tojson`. An empty value then removes the member.
//! - A member is deselected only if the whole template prints nothing for it with an unknown value, apart from
//!   totals such as `members | length`. So it keeps its entry, even an outdated one, if the template has an
//!   `else`, tests with `!=`, prints the member outside the condition, or uses the value as the key of a table.
//! - A kept entry does not follow later changes of the member's other tags. A new member, or any member after a
//!   restart of the watcher, has no entry to keep.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use minijinja::Value;

use super::blame::{Search, is_same_text, outline, prints_nothing};
use super::jinja::SHOWS_MARKS;
use super::values::{Miss, Scope};
use super::words;
use crate::commands::watch::member::Member;
use crate::output::lossy;

/// Lookups of one member's tag that are examined. Nested loops repeat them for each other member.
const LOOKUPS_MAX: usize = 16;

/// Returns `true` if `tag` decides only whether its member is printed, and its hidden value does not
/// select the member. `old` is the member's installed entry, and `without_member` the output if it
/// is left out.
pub(super) fn is_deselected(
    search: &Search<'_>,
    tag: &Miss,
    old: &Member,
    without_member: &[u8],
) -> bool {
    // Several tags may have become hidden at once.
    let mut old_values = BTreeMap::from([(tag.clone(), Value::from("1"))]);
    for key in old.tags.keys() {
        if let Some(value) = tag.scope.tag(old, key) {
            let key = lossy(key);
            old_values.insert(Miss { key, ..*tag }, value);
        }
    }
    let deselects = |value: Value| {
        let substitutes = old_values.keys().map(|it| (it.clone(), value.clone()));
        let output = search.attempt(substitutes.collect());
        output.is_ok_and(|it| prints_nothing(&search.list[tag.member], &it, without_member))
    };
    (deselects(false.into()) || deselects("-80000".into()))
        && !is_printed(search, tag, &old_values)
        && !is_printed_unchanged(search, tag, &old_values)
        && !is_printed_number(search, tag, &old_values)
        && !is_still_selected(search, tag, &old_values, without_member)
}

/// Returns `true` if the template would print the member if it could see the hidden values.
fn is_still_selected(
    search: &Search<'_>,
    tag: &Miss,
    old_values: &BTreeMap<Miss, Value>,
    without_member: &[u8],
) -> bool {
    let member = &search.list[tag.member];
    // A deleted tag gets no value, because a deletion always removes the member.
    let real_values = BTreeMap::from_iter(member.tags.iter().map(|(key, value)| {
        let key = lossy(key);
        (Miss { key, ..*tag }, Value::from(lossy(value)))
    }));
    let real_value = real_values.get(tag).map(|it| (tag.clone(), it.clone()));
    let output = search.attempt(real_values.clone()).or_else(|_| {
        // The error may be about another hidden value, such as `port=`, which removes no member.
        let mut substitutes = old_values.clone();
        substitutes.retain(|it, _| real_values.contains_key(it));
        substitutes.extend(real_value.clone());
        search.attempt(substitutes)
    });
    let Ok(output) = output else {
        return false;
    };
    // What stays is the installed entry, so it must not stay in a pool that the member has left.
    let has_moved = search.attempt(old_values.clone()).is_ok_and(|old_output| {
        let [old, new] = [&old_output, &output].map(|it| changed_part(without_member, it));
        // Only the selecting tag changes in this trial, because other hidden values remove no member.
        let mut substitutes = old_values.clone();
        substitutes.extend(real_value);
        let loses_line =
            |output: Vec<u8>| lacks_own_line(member, &output, &old_output, without_member);
        old.end() < new.start()
            || new.end() < old.start()
            || search.attempt(substitutes).is_ok_and(loses_line)
    });
    !prints_nothing(member, &output, without_member) && !has_moved
}

/// Returns `true` if `output` lacks one of the lines that a member has added to `old_output`. If the
/// member only shares lines with others, as in a list on one line, its items stand for them.
fn lacks_own_line(
    member: &Member,
    output: &[u8],
    old_output: &[u8],
    without_member: &[u8],
) -> bool {
    let breaks = |text: &[u8]| text.iter().filter(|&&byte| byte == b'\n').count();
    let has_own_lines = breaks(old_output).max(breaks(output)) > breaks(without_member);
    let split = if has_own_lines { lines } else { items };
    let [new, old, others] = [output, old_output, without_member].map(split);
    let form = |part: &String| Vec::from_iter(outline(part.as_bytes()));
    // A total changes with the member too, but it neither names the member nor has a form that the member adds.
    let ip = member.addr.ip().to_string();
    let names_member =
        |part: &String| part.contains(&ip) || words(part.as_bytes()).contains(&lossy(&member.name));
    let own_forms = surplus(old.iter().map(form), others.iter().map(form));
    let own = surplus(old.iter(), others.iter());
    let lost = surplus(old.iter(), new.iter());
    own.intersection(&lost)
        .any(|part| names_member(part) || own_forms.contains(&form(part)))
}

/// Returns the lines that are not blank, without their indentation.
fn lines(text: &[u8]) -> Vec<String> {
    let lines = text.split(|&byte| byte == b'\n').map(<[u8]>::trim_ascii);
    lines.filter(|line| !line.is_empty()).map(lossy).collect()
}

/// Returns the items of a text, which white space or the usual separators of a list divide.
fn items(text: &[u8]) -> Vec<String> {
    let items = text.split(|byte| byte.is_ascii_whitespace() || b",;|".contains(byte));
    items.filter(|item| !item.is_empty()).map(lossy).collect()
}

/// Returns the items that occur more often in `items` than in `others`.
fn surplus<T: Ord>(items: impl Iterator<Item = T>, others: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut counts = BTreeMap::<T, isize>::new();
    for (item, change) in items.map(|it| (it, 1)).chain(others.map(|it| (it, -1))) {
        *counts.entry(item).or_default() += change;
    }
    counts.retain(|_, count| *count > 0);
    counts.into_keys().collect()
}

/// Returns the positions in the [`outline`] of `text` between which `other` differs from it. If repeated
/// text leaves the place of an insertion open, that is the range of its possible places.
fn changed_part(text: &[u8], other: &[u8]) -> RangeInclusive<usize> {
    let [text, other] = [text, other].map(|it| Vec::from_iter(outline(it)));
    let is_equal = |(one, other): &(&u8, &u8)| one == other;
    let start = text.iter().zip(&other).take_while(is_equal).count();
    let backwards = text.iter().rev().zip(other.iter().rev());
    let end = text.len() - backwards.take_while(is_equal).count();
    start.min(end)..=start.max(end)
}

/// Returns `true` if the old value itself reaches the output, for example through a variable. It is
/// marked as safe HTML for that, which no comparison notices.
fn is_printed_unchanged(
    search: &Search<'_>,
    tag: &Miss,
    old_values: &BTreeMap<Miss, Value>,
) -> bool {
    let mut substitutes = old_values.clone();
    let switch = Miss {
        member: 0,
        scope: Scope::Variables,
        key: SHOWS_MARKS.into(),
    };
    substitutes.insert(switch, true.into());
    let unmarked = search.attempt(substitutes.clone()).ok();
    substitutes.insert(
        tag.clone(),
        Value::from_safe_string(old_values[tag].to_string()),
    );
    search.attempt(substitutes).ok() != unmarked
}

/// Returns `true` if a neighbour of the old number changes the numbers in the output, and nothing else.
/// Unlike a made-up value, it passes a range check, as in `{% set port = … %}{% if port < 65536 %}`.
fn is_printed_number(search: &Search<'_>, tag: &Miss, old_values: &BTreeMap<Miss, Value>) -> bool {
    let Ok(number) = old_values[tag].to_string().parse::<u32>() else {
        return false;
    };
    let Ok(old_output) = search.attempt(old_values.clone()) else {
        return false;
    };
    [number.saturating_add(1), number.saturating_sub(1)]
        .into_iter()
        .any(|neighbour| {
            let mut substitutes = old_values.clone();
            substitutes.insert(tag.clone(), neighbour.to_string().into());
            let output = search.attempt(substitutes);
            output
                .is_ok_and(|it| is_same_text(&it, &old_output) && words(&it) != words(&old_output))
        })
}

/// Returns `true` if a tag that selects its member is printed too.
///
/// A made-up value would not get past the condition, so the first lookups get the old value. The
/// later ones get one of two values, which a condition treats alike, and which print differently.
fn is_printed(search: &Search<'_>, tag: &Miss, old_values: &BTreeMap<Miss, Value>) -> bool {
    let render = |old_lookups: usize, later_value: &str| {
        let mut substitutes = old_values.clone();
        substitutes.insert(tag.clone(), later_value.into());
        let (variables, view) = search.variables(substitutes);
        view.lookups().first_substitutes =
            vec![(tag.clone(), old_values[tag].clone()); old_lookups];
        let output = search.template.render(variables).ok();
        let lookups = view.lookups().misses.iter().filter(|it| *it == tag).count();
        (output, lookups)
    };
    for old_lookups in 0..LOOKUPS_MAX {
        let (output, lookups) = render(old_lookups, "70000");
        if lookups <= old_lookups {
            break;
        }
        // A lookup table fails for a made-up value.
        if output.is_none() || output != render(old_lookups, "80000").0 {
            return true;
        }
    }
    false
}
