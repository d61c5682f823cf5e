//! Parses the `[[expect]]` sections of a scenario file: a window of time, the nodes to check, and a
//! condition. `sim/SCENARIOS.md` documents the format.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use villein_core::{Command, MemberEventKind, Status, Tags, Time};

use super::cluster::tags;
use super::hints::{hint, meant};
use super::read::{Parsed, Table, Value};
use super::{Names, budget, examples};
use crate::scenario::{
    Counted, Expect, Expectation, FORGED_NAME, HostId, Scenario, Standing, Step, TrafficUnit, Verb,
};
use crate::units::{Seconds, TimeExt, duration};

const KINDS: [&str; 18] = [
    "sees",
    "addresses",
    "never",
    "events",
    "never_events",
    "in_order",
    "replies",
    "tags",
    "keys",
    "logs",
    "shutdown",
    "converged",
    "answers",
    "delivered",
    "tags_agree",
    "traffic",
    "can_decrypt",
    "drops",
];

const STATUSES: [(&str, Standing); 7] = [
    ("alive", Standing::Status(Status::Alive)),
    ("leaving", Standing::Status(Status::Leaving)),
    ("left", Standing::Status(Status::Left)),
    ("failed", Standing::Status(Status::Failed)),
    ("none", Standing::Status(Status::None)),
    ("absent", Standing::Status(Status::None)),
    ("suspect", Standing::Suspect),
];

const EVENTS: [(&str, MemberEventKind); 5] = [
    ("member-join", MemberEventKind::Join),
    ("member-leave", MemberEventKind::Leave),
    ("member-failed", MemberEventKind::Failed),
    ("member-update", MemberEventKind::Update),
    ("member-reap", MemberEventKind::Reap),
];

/// Parses all sections. `has_all_steps` is `false` if a mistake has left out some of the scenario's steps.
pub(super) fn expects(
    root: &Table<'_>,
    names: &Names,
    scenario: &Scenario,
    has_all_steps: bool,
) -> Parsed<Vec<Expect>> {
    let source = root.source;
    let mut expects = Vec::new();
    for (index, item) in root.items("expect")?.iter().enumerate() {
        let mistakes = source.mistakes();
        let section = section(index, item, names, scenario, has_all_steps);
        expects.extend(source.recover(section)?.into_iter().flatten());
        source.add_example(mistakes, example_for(item));
    }
    Ok(expects)
}

/// Returns the example of the expectation that a section has, or probably means.
fn example_for(item: &Value<'_>) -> Option<&'static str> {
    let mut keys = item.table().ok()?.entries();
    keys.retain(|(key, _)| !["at", "by", "from"].contains(&key.as_str()));
    let exact = keys
        .iter()
        .find_map(|(key, _)| KINDS.into_iter().find(|kind| kind == key));
    let kind = exact.or_else(|| keys.iter().find_map(|(key, _)| meant(key, &KINDS)))?;
    examples::of(examples::EXPECTATIONS, kind)
}

/// Parses the `[[expect]]` with this index.
fn section(
    index: usize,
    item: &Value<'_>,
    names: &Names,
    scenario: &Scenario,
    has_all_steps: bool,
) -> Parsed<Vec<Expect>> {
    let until = scenario.until;
    let mut expects = Vec::new();
    let table = item.table()?.named("[[expect]]");
    let by = table.time("by")?.unwrap_or(until);
    let begin = table.time("from")?;
    let from = begin.unwrap_or(Time::ZERO);
    for (key, time, limit, end) in [
        ("by", by, "until", until),
        ("from", from, "until", until),
        ("from", from, "by", by),
    ] {
        if time > end {
            let time = time.since_start();
            let end = end.since_start();
            table.recover::<()>(Err(table.error(format!(
                "{key} = \"{time:?}\" is later than {limit} = \"{end:?}\""
            ))))?;
            break;
        }
    }
    let at = table.read("at", |value| checked_nodes(&value, names))?;
    let mut found = Vec::from_iter(KINDS.iter().filter_map(|kind| table.take(kind))).into_iter();
    table.finish()?;
    let Some(value) = found.next() else {
        let known = KINDS.join(", ");
        return Err(table.error(format!("[[expect]] has no expectation; expected: {known}")));
    };
    if let Some(other) = found.next() {
        return Err(other.error("[[expect]] has two expectations; use one [[expect]] for each"));
    }
    let kind = value.what.as_str();
    let conditions = what(kind, &value, names)?;
    let has_window = conditions.iter().any(Expectation::has_window);
    if !has_window && begin.is_some() {
        return Err(value.error(format!(
            "{kind} is checked only once, at \"by\"; remove \"from\""
        )));
    }
    if has_window && from == by && !table.has_failed() {
        let at = Seconds::at(by);
        return Err(value.error(format!("the window from {at} to {at} is empty")));
    }
    if ["converged", "shutdown", "delivered", "tags_agree"].contains(&kind) && at.is_some() {
        return Err(value.error(format!("{kind} applies to all nodes; remove \"at\"")));
    }
    let line = value.source.line(&value.span);
    for what in conditions {
        if let Expectation::Count { what, max: 0, .. } = &what
            && let Counted::Received { query, name, .. } = what
            && let Some(name) = name
            && has_all_steps
        {
            can_be_sent(*query, name, &value, &scenario.steps)?;
        }
        if let Expectation::Count { what, .. } = &what
            && let Counted::Answers(name) = what
            && has_all_steps
        {
            can_be_sent(true, name, &value, &scenario.steps)?;
        }
        // It is followed at each node.
        budget::spend(&value, scenario.nodes.len() as u64)?;
        expects.push(Expect {
            line,
            table: index,
            from,
            by,
            at: at.clone(),
            what,
        });
    }
    Ok(expects)
}

/// Parses `at`, which is easily confused with the time of a step.
fn checked_nodes(value: &Value<'_>, names: &Names) -> Parsed<Vec<HostId>> {
    names.list(value, "at").map_err(|error| match value.text() {
        Ok(time) if duration(time).is_ok() => value.error(format!(
            "in [[expect]], \"at\" selects nodes; for a time, write by = \"{time}\""
        )),
        _ => error,
    })
}

/// Returns an error if an expectation excludes a user event or query that no step sends, because
/// its name is probably misspelt.
fn can_be_sent(query: bool, excluded: &str, value: &Value<'_>, steps: &[Step]) -> Parsed<()> {
    let mut known = BTreeSet::new();
    for step in steps {
        if query && let Some(Command::Query(question)) = step.verb.command() {
            known.insert(String::from_utf8_lossy(&question.name).into());
        }
        match &step.verb {
            Verb::Event { name, numbers, .. } if !query => {
                if is_numbered(name, numbers, excluded) {
                    return Ok(());
                }
                known.insert(name.clone());
            }
            Verb::Forge { .. } => _ = known.insert(FORGED_NAME.to_owned()),
            _ => {}
        }
    }
    if known.contains(excluded) {
        return Ok(());
    }
    let what = if query { "query" } else { "user event" };
    let mut problem = format!("no step sends the {what} \"{excluded}\"");
    if !known.is_empty() {
        problem += &hint(excluded, known.iter().map(String::as_str));
    }
    Err(value.error(problem))
}

/// Returns `true` if `name` is `sent` with one of the numbers in place of each `{}`. Reads the
/// number from the name, because there may be billions of numbers to try.
pub(in crate::scenario) fn is_numbered(sent: &str, numbers: &Range<u64>, name: &str) -> bool {
    let Some((before, _)) = sent.split_once("{}") else {
        return sent == name;
    };
    let Some(rest) = name.strip_prefix(before) else {
        return false;
    };
    let digits = rest.bytes().take(20).take_while(u8::is_ascii_digit).count();
    (1..=digits)
        .filter_map(|length| rest[..length].parse().ok())
        .any(|number: u64| {
            numbers.contains(&number) && sent.replace("{}", &number.to_string()) == name
        })
}

fn what(kind: &str, value: &Value<'_>, names: &Names) -> Parsed<Vec<Expectation>> {
    Ok(vec![match kind {
        "sees" => {
            let (mut sees, alone) = sees(value, names)?;
            // The status of a single name overrides that of a group.
            sees.retain(|(host, status)| alone.get(host).is_none_or(|alone| alone == status));
            Expectation::Sees(sees)
        }
        "addresses" => Expectation::Addresses(addresses(value, names)?),
        "never" => {
            let (sees, _) = value.whole(|table| sees(&table.need("sees")?, names))?;
            Expectation::NeverSees(sees)
        }
        "events" => events(value, names)?,
        "never_events" => {
            let kinds = value.texts(|_, item| item.word(&EVENTS))?;
            if kinds.is_empty() {
                return Err(value.error("never_events needs at least one event"));
            }
            let never = |kind| Expectation::Count {
                what: Counted::Members { kind, of: None },
                min: 0,
                max: 0,
            };
            return Ok(kinds.into_iter().map(never).collect());
        }
        "logs" => texts(value, Counted::Logs)?,
        "drops" => drops(value)?,
        "replies" => replies(value)?,
        "in_order" | "converged" | "delivered" | "tags_agree" | "can_decrypt"
            if !value.flag()? =>
        {
            return Err(value.error(format!("{kind} must be true")));
        }
        "in_order" => Expectation::Ordered,
        "converged" => Expectation::Converged,
        "tags_agree" => Expectation::TagsAgree,
        "can_decrypt" => Expectation::CanDecrypt,
        "delivered" => Expectation::Delivered,
        "answers" => value.whole(|table| {
            let (min, max) = counts(table)?;
            let what = Counted::Answers(table.need("name")?.text()?.to_owned());
            Ok(Expectation::Count { what, min, max })
        })?,
        "tags" => Expectation::Tags(tags_of_members(value, names)?),
        "traffic" => return traffic(value),
        "keys" => Expectation::Keys(value.texts(|word, _| Ok(word.to_owned()))?),
        "shutdown" if value.is_list() && value.each(Ok)?.is_empty() => {
            Expectation::Shutdown(Vec::new())
        }
        "shutdown" => Expectation::Shutdown(names.list(value, kind)?),
        other => unreachable!("{other} is not in KINDS"),
    }])
}

/// Parses members, each with the host whose address it has.
fn addresses(table: &Value<'_>, names: &Names) -> Parsed<Vec<(HostId, HostId)>> {
    let mut members = Vec::new();
    for (name, value) in some_entries(table)? {
        let host = |name| names.one(name, &value, "addresses");
        members.push((host(&name)?, host(value.text()?)?));
    }
    Ok(members)
}

/// Parses members with their tags. A single name overrides a group.
fn tags_of_members(table: &Value<'_>, names: &Names) -> Parsed<Vec<(HostId, Tags)>> {
    let entries = some_entries(table)?;
    let alone = BTreeSet::from_iter(entries.iter().filter_map(|(name, _)| names.find(name)));
    let mut members = Vec::new();
    for (name, value) in &entries {
        let mut hosts = names.some(name, value, "tags")?;
        if names.find(name).is_none() {
            hosts.retain(|host| !alone.contains(host));
        }
        budget::copies(value, hosts.len())?;
        let tags = tags(value)?;
        members.extend(hosts.into_iter().map(|host| (host, tags.clone())));
    }
    Ok(members)
}

/// Parses `traffic`, which has an expectation for each of its limits.
fn traffic(value: &Value<'_>) -> Parsed<Vec<Expectation>> {
    let table = value.table()?;
    let mut limits = Vec::new();
    for (key, unit) in [
        ("max_packets", TrafficUnit::Packets),
        ("max_connections", TrafficUnit::Connections),
        ("max_bytes", TrafficUnit::SentBytes),
        ("max_received_bytes", TrafficUnit::ReceivedBytes),
    ] {
        let max = match unit {
            TrafficUnit::Packets | TrafficUnit::Connections => table.number(key, 0, i64::MAX)?,
            TrafficUnit::SentBytes | TrafficUnit::ReceivedBytes => table.bytes(key, 0, i64::MAX)?,
        };
        limits.extend(max.map(|max| Expectation::Traffic(unit, max)));
    }
    table.finish()?;
    if limits.is_empty() {
        return Err(value
            .error("traffic needs max_packets, max_connections, max_bytes or max_received_bytes"));
    }
    Ok(limits)
}

/// Members with statuses.
type Seen = Vec<(HostId, Standing)>;

/// Returns all members with their statuses, and separately those that are not named as part of a
/// group.
fn sees(value: &Value<'_>, names: &Names) -> Parsed<(Seen, BTreeMap<HostId, Standing>)> {
    let mut sees = Vec::new();
    let mut alone = BTreeMap::new();
    for (name, value) in some_entries(value)? {
        // A table with a status comes from a name with a dot, which has its own hint.
        let is_tags = |table: Table<'_>| {
            table
                .entries()
                .iter()
                .any(|(_, it)| !it.is_table() && it.word(&STATUSES).is_err())
        };
        if value.table().is_ok_and(is_tags) && names.find(&name).is_some() {
            return Err(value.error(format!(
                "sees takes a status, as in {name} = \"alive\"; to check tags, write tags = {{ {name} = {{ role = \"db\" }} }}"
            )));
        }
        let status = value.word(&STATUSES)?;
        let hosts = names.some(&name, &value, "sees")?;
        sees.extend(hosts.into_iter().map(|host| (host, status)));
        alone.extend(names.find(&name).map(|host| (host, status)));
    }
    Ok((sees, alone))
}

/// Returns the entries of a table that names members. An empty table is an error, because its
/// expectation would always be met.
fn some_entries<'a>(value: &Value<'a>) -> Parsed<Vec<(String, Value<'a>)>> {
    let entries = value.table()?.entries();
    if entries.is_empty() {
        Err(value.error(format!("{} needs at least one member", value.what)))
    } else {
        Ok(entries)
    }
}

fn events(value: &Value<'_>, names: &Names) -> Parsed<Expectation> {
    let table = value.table()?;
    let (min, max) = counts(&table)?;
    let mut kinds = EVENTS.map(|(word, kind)| (word, Some(kind))).to_vec();
    kinds.extend([("user", None), ("query", None)]);
    let kind = table.need("kind")?;
    let what = match kind.word(&kinds)? {
        Some(kind) => {
            let of = table.read("of", |value| names.list(&value, "of"))?;
            let of = of.map(BTreeSet::from_iter);
            Counted::Members { kind, of }
        }
        None => {
            let query = kind.text()? == "query";
            Counted::Received {
                query,
                name: table.text("name")?,
                payload: if query { None } else { table.text("payload")? },
            }
        }
    };
    table.finish()?;
    Ok(Expectation::Count { what, min, max })
}

/// Parses a text that must occur at least once, or a table with a text and a count.
fn texts(value: &Value<'_>, what: fn(String) -> Counted) -> Parsed<Expectation> {
    let ((min, max), text) = if value.is_table() {
        value.whole(|table| Ok((counts(table)?, table.need("contains")?.text()?)))?
    } else {
        ((1, u64::MAX), value.text()?)
    };
    let what = what(text.to_owned());
    Ok(Expectation::Count { what, min, max })
}

/// Parses `drops`: a count, and the limits that it leaves out.
fn drops(value: &Value<'_>) -> Parsed<Expectation> {
    value.whole(|table| {
        let (min, max) = counts(table)?;
        let except = table.read("except", |it| it.texts(|word, _| Ok(word.to_owned())))?;
        let what = Counted::Drops {
            except: except.unwrap_or_default(),
        };
        Ok(Expectation::Count { what, min, max })
    })
}

/// Parses `replies`, whose table can have `exactly` in the place of `contains`.
fn replies(value: &Value<'_>) -> Parsed<Expectation> {
    if let Ok(count) = value.number(0, i64::MAX) {
        return Err(value.error(format!(
            "replies takes a string; to count the responses to a query, write answers = {{ name = \"QUERY\", count = {count} }}"
        )));
    }
    if !value.is_table() {
        return texts(value, |text| Counted::Replies {
            text,
            is_whole: false,
        });
    }
    value.whole(|table| {
        let (min, max) = counts(table)?;
        let (text, is_whole) = match (table.text("contains")?, table.text("exactly")?) {
            (Some(text), None) => (text, false),
            (None, Some(text)) => (text, true),
            _ => {
                table.finish()?;
                return Err(table.error("replies needs either \"contains\" or \"exactly\""));
            }
        };
        let what = Counted::Replies { text, is_whole };
        Ok(Expectation::Count { what, min, max })
    })
}

/// Parses `count`, or `min` and `max`. The default is at least one.
fn counts(table: &Table<'_>) -> Parsed<(u64, u64)> {
    let number = |key| table.number(key, 0, i64::MAX);
    match (number("count")?, number("min")?, number("max")?) {
        (Some(count), None, None) => Ok((count, count)),
        (Some(_), _, _) => Err(table.error("use either \"count\" or \"min\" and \"max\"")),
        (None, None, None) => Ok((1, u64::MAX)),
        (None, Some(min), Some(max)) if min > max => {
            Err(table.error("min must not be greater than max"))
        }
        (None, min, max) => Ok((min.unwrap_or(0), max.unwrap_or(u64::MAX))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_numbered_event_is_known_by_its_numbers() {
        for (sent, name, want) in [
            ("deploy", "deploy", true),
            ("deploy", "deploi", false),
            ("v{}", "v12", true),
            ("v{}", "v13", false),
            ("v{}", "v", false),
            ("v{}0-{}", "v10-1", true),
            ("v{}0-{}", "v10-2", false),
        ] {
            assert_eq!(is_numbered(sent, &(1..13), name), want, "{sent} {name}");
        }
    }
}
