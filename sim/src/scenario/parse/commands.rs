//! Parses steps that run operator commands: user events, queries, runs, tags, keys, pings and
//! force-leave.

use villein_core::internal::rotation::Timing;
use villein_core::run::{Amount, Run};
use villein_core::{Command, Filter, Name, Question};

use super::Names;
use super::cluster::tags;
use super::read::{Parsed, Table, Value};
use crate::scenario::{HostId, Inquiry, KeyOperation, Rotate, Verb};

/// Maximum number of events per step.
const COUNT_MAX: i64 = 100_000;

/// Maximum size of a payload that is given by its size: twice the largest response.
const PAYLOAD_BYTES_MAX: i64 = 2 << 20;

/// Parses a payload: a string, or a table with its size.
pub(super) fn payload(value: &Value<'_>) -> Parsed<String> {
    if !value.is_table() {
        return Ok(value.text()?.to_owned());
    }
    let bytes = value.whole(|table| table.need("bytes")?.number(0, PAYLOAD_BYTES_MAX))?;
    Ok("x".repeat(bytes as usize))
}

fn optional_payload(table: &Table<'_>) -> Parsed<String> {
    Ok(table
        .read("payload", |value| payload(&value))?
        .unwrap_or_default())
}

pub(super) fn join(table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    let targets = names.targets(&table.need("targets")?)?;
    let nodes = names.nodes(table)?;
    let replay = table.flag("replay", false)?;
    Ok(Verb::order(nodes, Command::Join { targets, replay }))
}

pub(super) fn force_leave(table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    let target = table.need("target")?;
    names.one(target.text()?, &target, "force_leave")?;
    let command = Command::ForceLeave {
        node: Name::from(target.text()?),
        prune: table.flag("prune", false)?,
    };
    Ok(Verb::order(names.nodes(table)?, command))
}

pub(super) fn event(table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    let count: u64 = table.number("count", 1, COUNT_MAX)?.unwrap_or(1);
    Ok(Verb::Event {
        nodes: names.nodes(table)?,
        name: table.need("name")?.text()?.to_owned(),
        payload: optional_payload(table)?,
        coalesce: table.read("coalesce", |value| value.flag())?,
        numbers: 1..count + 1,
    })
}

pub(super) fn query(table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    let mut filters = Vec::new();
    if let Some(value) = table.take("for") {
        let hosts = value.texts(|word, item| names.some(word, item, "for"))?;
        let name = |host: &HostId| names.all[host.index()].as_str().into();
        let asked = hosts.iter().flatten().map(name).collect();
        filters.push(Filter::Nodes(asked));
    }
    if let Some(value) = table.take("tags") {
        filters.extend(tags(&value)?.into_iter().map(|(key, pattern)| Filter::Tag {
            key: key.into(),
            pattern: pattern.into(),
        }));
    }
    let timeout = table.duration("timeout")?;
    let relay_factor = table.number("relay_factor", 0, 255)?.unwrap_or(0);
    let question = Question {
        name: table.need("name")?.text()?.as_bytes().into(),
        payload: optional_payload(table)?.as_bytes().into(),
        filters,
        ack: table.flag("ack", true)?,
        relay_factor,
        timeout,
    };
    let command = Command::Query(Box::new(question));
    Ok(Verb::order(names.nodes(table)?, command))
}

pub(super) fn run(table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    let amount = |value: Value<'_>| {
        if value.is_text() {
            value.parsed(|text| text.parse().map_err(String::from))
        } else {
            Ok(Amount::Count(value.number(0, COUNT_MAX)? as u32))
        }
    };
    let mut run = Run::new(table.need("name")?.text()?);
    run.payload = optional_payload(table)?.as_bytes().into();
    run.nodes = members(table, "for", names)?;
    run.exclude = members(table, "exclude", names)?.unwrap_or_default();
    run.tags.extend(
        table
            .read("tags", |value| tags(&value))?
            .unwrap_or_default(),
    );
    run.batch = table.read("batch", amount)?;
    run.max_errors = table.read("max_errors", amount)?.unwrap_or(run.max_errors);
    run.timeout = table.duration("timeout")?.unwrap_or(run.timeout);
    run.pause = table.duration("pause")?.unwrap_or_default();
    run.wait_for_restart = table.duration("wait_for_restart")?;
    run.apply_default_batch();
    run.check()
        .map_err(|error| table.error(format!("run: {error}")))?;
    let nodes = names.nodes(table)?;
    let run = Box::new(run);
    Ok(Verb::Run { nodes, run })
}

pub(super) fn ping(nodes: Vec<HostId>, table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    ask(Inquiry::Ping, nodes, table, names)
}

pub(super) fn releases(nodes: Vec<HostId>, table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    ask(Inquiry::Releases, nodes, table, names)
}

fn ask(inquiry: Inquiry, nodes: Vec<HostId>, table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    Ok(Verb::Ask {
        nodes,
        inquiry,
        members: members(table, "for", names)?,
    })
}

/// Parses a key that selects members by their names.
fn members(table: &Table<'_>, key: &'static str, names: &Names) -> Parsed<Option<Vec<Name>>> {
    table.read(key, |value| {
        let hosts = names.list(&value, key)?.into_iter();
        Ok(hosts
            .map(|host| names.all[host.index()].as_str().into())
            .collect())
    })
}

pub(super) fn change_tags(table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    let set = table.read("set", |value| tags(&value))?.unwrap_or_default();
    let delete = table.read("delete", |value| value.texts(|key, _| Ok(key.into())))?;
    let nodes = names.nodes(table)?;
    let delete = delete.unwrap_or_default();
    Ok(Verb::order(nodes, Command::SetTags { set, delete }))
}

pub(super) fn key(table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    let nodes = names.nodes(table)?;
    let mut operations = Vec::new();
    operations.extend(table.text("install")?.map(KeyOperation::Install));
    operations.extend(table.text("use")?.map(KeyOperation::Use));
    operations.extend(table.text("remove")?.map(KeyOperation::Remove));
    operations.extend(table.flag("list", false)?.then_some(KeyOperation::List));
    if let Some(key) = table.text("rotate")? {
        operations.push(KeyOperation::Rotate(rotate(table, key)?));
    }
    let copy_to = table.read("copy_to", |value| names.list(&value, "copy_to"))?;
    operations.extend(copy_to.map(KeyOperation::CopyTo));
    let follows_advice = table.flag("follow_advice", false)?;
    operations.extend(follows_advice.then_some(KeyOperation::FollowAdvice));
    if operations.is_empty() {
        // A misspelled key gets a better hint.
        table.finish()?;
    }
    match <[_; 1]>::try_from(operations) {
        Ok([operation]) => Ok(Verb::Key { nodes, operation }),
        Err(_) => Err(table.error(
            "key needs exactly one of install, use, remove, rotate (each with the key's name), list = true, \
             copy_to and follow_advice = true",
        )),
    }
}

fn rotate(table: &Table<'_>, key: String) -> Parsed<Rotate> {
    let timing = Timing {
        patience: table
            .duration("patience")?
            .unwrap_or(Timing::DEFAULT.patience),
        grace: table.duration("grace")?.unwrap_or(Timing::DEFAULT.grace),
    };
    Ok(Rotate {
        key,
        timing,
        interrupt_after: table.duration("interrupt_after")?,
    })
}
