//! Parses the `[[step]]` sections of a scenario file. Each has a time and one *verb*, the key that
//! names its action, as in `crash = ["a"]`. `sim/SCENARIOS.md` documents the format.

use std::net::IpAddr;
use std::time::Duration;

use villein_core::internal::time::scaled;
use villein_core::{Activity, Command, Time};

use self::Form::{Any, Keys, Nodes, NodesOrKeys};
use super::hints::{hint, meant};
use super::read::{Parsed, Problem, Table, Value};
use super::{Names, budget, commands, examples, moves, restarts};
use crate::scenario::{
    Answer, DiskFault, Doubt, HostId, LinkRule, Scenario, Series, Step, Steps, UplinkRule, Verb,
    addr,
};
use crate::units::{Delay, Seconds, duration, join, signed_nanos, time};

/// The form of a verb's value, with the function that makes a step of it.
#[derive(Clone, Copy)]
enum Form {
    /// A list of nodes.
    Nodes(fn(Vec<HostId>) -> Verb),
    /// A table with the keys that the function takes.
    Keys(fn(&Table<'_>, &Names) -> Parsed<Verb>),
    /// A list of nodes, or a table with `nodes` and the keys that the function takes.
    NodesOrKeys(fn(Vec<HostId>, &Table<'_>, &Names) -> Parsed<Verb>),
    /// A value that the function checks itself.
    Any(fn(&Value<'_>, &Names) -> Parsed<Verb>),
}

impl Form {
    /// Parses the value of a verb.
    fn read(self, value: &Value<'_>, names: &Names) -> Parsed<Verb> {
        match self {
            Nodes(verb) => names.list(value, &value.what).map(verb),
            Keys(read) => value.whole(|table| read(table, names)),
            NodesOrKeys(read) if value.is_table() => {
                value.whole(|table| read(names.nodes(table)?, table, names))
            }
            NodesOrKeys(read) => {
                let no_keys = toml::de::DeTable::new();
                let table = Table::new(value.source, &value.what, value.span.clone(), &no_keys);
                read(names.list(value, &value.what)?, &table, names)
            }
            Any(read) => read(value, names),
        }
    }
}

/// The verbs by name.
const VERBS: &[(&str, Form)] = &[
    ("cut", Any(cut)),
    ("cut_one_way", Keys(cut_one_way)),
    ("heal", Any(heal)),
    ("crash", NodesOrKeys(crash)),
    ("stop", Nodes(|nodes| Verb::order(nodes, Command::Stop))),
    ("restart", NodesOrKeys(restarts::restart)),
    ("rolling", NodesOrKeys(restarts::rolling)),
    ("move", NodesOrKeys(moves::step)),
    ("pause", Any(pause)),
    ("resume", Nodes(Verb::Resume)),
    ("join", Keys(commands::join)),
    ("leave", NodesOrKeys(leave)),
    ("rejoin", Nodes(|nodes| Verb::order(nodes, Command::Rejoin))),
    ("force_leave", Keys(commands::force_leave)),
    ("event", Keys(commands::event)),
    ("query", Keys(commands::query)),
    ("run", Keys(commands::run)),
    ("tags", Keys(commands::change_tags)),
    ("key", Keys(commands::key)),
    ("why", Nodes(|nodes| Verb::order(nodes, Command::Why(None)))),
    ("ping", NodesOrKeys(commands::ping)),
    ("releases", NodesOrKeys(commands::releases)),
    ("unplug", Nodes(Verb::Unplug)),
    ("plug", Nodes(Verb::Plug)),
    ("disk_full", Nodes(|nodes| disk(nodes, DiskFault::Full))),
    ("disk_slow", Keys(disk_slow)),
    ("disk_freed", Nodes(|nodes| disk(nodes, DiskFault::None))),
    ("cpu_slow", Keys(cpu_slow)),
    ("cpu_freed", Nodes(|nodes| Verb::Cpu { nodes, by: None })),
    ("clock", Keys(clock)),
    ("wall_clock", Keys(wall_clock)),
    ("forge", Keys(forge)),
    ("link", Keys(link)),
    ("uplink", Keys(uplink)),
    ("dns", Any(dns)),
    ("stall", NodesOrKeys(stall)),
    ("unstall", NodesOrKeys(unstall)),
];

/// Maximum number of repetitions of a step, and of packets per `forge`.
const TIMES_MAX: i64 = 100_000;

pub(super) fn steps(root: &Table<'_>, names: &Names, scenario: &Scenario) -> Parsed<Steps> {
    let mut steps = Vec::new();
    for (index, item) in root.items("step")?.iter().enumerate() {
        let series = root
            .source
            .recover(series(index, item, names, scenario.until))?;
        steps.extend(series.into_iter().flatten());
    }
    Ok(Steps::new(steps))
}

/// Parses the `[[step]]` with this index, and returns its repetitions.
fn series(index: usize, item: &Value<'_>, names: &Names, until: Time) -> Parsed<Vec<Step>> {
    let table = item.table()?.named("[[step]]");
    let source = table.source;
    let start = source.recover(start(&table, names))?;
    let (every, times) = source
        .recover(repeats(&table))?
        .unwrap_or((Duration::ZERO, 1));
    let (value, form) = one_verb(&table)?;
    let line = source.line(&value.span);
    let mistakes = source.mistakes();
    let verb = source.recover(budget::repeated(&value, times, || form.read(&value, names)))?;
    nodes_beside_action(&table)?;
    table.finish()?;
    source.add_example(mistakes, examples::of(examples::ACTIONS, &value.what));
    let mut steps = Vec::new();
    let (Some((at, at_value)), Some(verb)) = (start, verb) else {
        return Ok(steps);
    };
    for round in 0..times {
        let at = at + scaled(every, round, 1);
        if at > until {
            let at = Seconds::at(at);
            return Err(at_value.error(match round {
                0 => format!("at: {at} is after the end of the run"),
                _ => format!(
                    "repetition {} of {times} would be at {at}, after the end of the run; use times = {round}, or a later \"until\"",
                    round + 1
                ),
            }));
        }
        let mut verb = verb.clone();
        if let Verb::Event { numbers, .. } = &mut verb {
            let before = round * (numbers.end - numbers.start);
            *numbers = numbers.start + before..numbers.end + before;
        }
        let series = Series {
            table: index,
            every,
        };
        steps.push(Step {
            at,
            line,
            verb,
            series,
            as_cause: Default::default(),
        });
    }
    Ok(steps)
}

/// Reports the keys with which people name the nodes of a step outside its action.
fn nodes_beside_action(table: &Table<'_>) -> Parsed<()> {
    for (key, value) in table.entries() {
        if matches!(key.as_str(), "node" | "nodes" | "on") {
            table.recover::<()>(Err(value.error(Problem::UnknownKey {
                key: key.into(),
                table: table.what.as_str().into(),
                hint: "; name the nodes in the action".into(),
            })))?;
        }
    }
    Ok(())
}

/// Parses `at`, and also returns its value.
fn start<'a>(table: &Table<'a>, names: &Names) -> Parsed<(Time, Value<'a>)> {
    let value = table.need("at")?;
    match value.parsed(time) {
        Ok(at) => Ok((at, value)),
        Err(_) if names.list(&value, "at").is_ok() => Err(value
            .error("in [[step]], \"at\" is a time such as \"5s\"; name the nodes in the action")),
        Err(error) => Err(error),
    }
}

/// Parses `every` and `times`.
fn repeats(table: &Table<'_>) -> Parsed<(Duration, u64)> {
    match (table.take("every"), table.take("times")) {
        (None, None) => Ok((Duration::ZERO, 1)),
        (Some(every), Some(times)) => Ok((
            every.parsed(duration)?,
            times.number(1, TIMES_MAX)?.unsigned_abs(),
        )),
        (Some(_), None) => Err(table.error("\"every\" needs \"times\"")),
        (None, Some(_)) => Err(table.error("\"times\" needs \"every\"")),
    }
}

fn one_verb<'a>(table: &Table<'a>) -> Parsed<(Value<'a>, Form)> {
    let take = |&(verb, form)| Some((table.take(verb)?, form));
    let verbs: Vec<_> = VERBS.iter().filter_map(take).collect();
    let known = VERBS.iter().map(|&(verb, _)| verb);
    match &verbs[..] {
        [verb] => Ok(verb.clone()),
        [] => {
            let mut others = table.entries();
            others.retain(|(name, _)| !["at", "every", "times"].contains(&name.as_str()));
            let verbs = Vec::from_iter(known.clone());
            // Beside the action, there may be keys that belong into it.
            let action = others
                .iter()
                .find(|(name, _)| meant(name, &verbs).is_some());
            if let Some((name, value)) = action.or_else(|| others.first()) {
                let mut problem = Problem::UnknownAction {
                    key: name.as_str().into(),
                    hint: hint(name, known).into(),
                };
                let verb = meant(name, &verbs);
                if let Some(example) = verb.and_then(|it| examples::of(examples::ACTIONS, it)) {
                    problem.add_example(example);
                }
                return Err(value.error(problem));
            }
            let known = join(known, ", ");
            Err(table.error(format!("[[step]] has no action; expected: {known}")))
        }
        [_, (second, _), ..] => Err(second.error(format!(
            "[[step]] has {} actions ({}); use one step for each",
            verbs.len(),
            join(verbs.iter().map(|(value, _)| &value.what), ", ")
        ))),
    }
}

/// Parses groups of nodes. One of them may be `"*"`, for all nodes that are in no other.
fn groups(value: &Value<'_>, names: &Names, verb: &str) -> Parsed<Vec<Vec<HostId>>> {
    let mut groups = value.each(|group| names.list(&group, verb))?;
    let words = value.each(|group| group.texts(|word, _| Ok(word)))?;
    if let Some(rest) = words.iter().position(|words| words == &["*"]) {
        let mut others = std::mem::take(&mut groups[rest]);
        let named = std::collections::BTreeSet::from_iter(groups.concat());
        others.retain(|host| !named.contains(host));
        if others.is_empty() {
            return Err(value.error(format!(
                "\"*\" in {verb} means all other nodes, but the other groups leave none"
            )));
        }
        groups[rest] = others;
    }
    let mut seen = std::collections::BTreeSet::new();
    if groups.len() < 2 {
        return Err(value.error(format!(
            "{verb} needs at least two groups; add the group [\"*\"] for all other nodes"
        )));
    }
    if groups.iter().flatten().any(|host| !seen.insert(*host)) {
        return Err(value.error(format!(
            "{verb} needs at least two groups, and no node may be in two of them"
        )));
    }
    Ok(groups)
}

fn cut(value: &Value<'_>, names: &Names) -> Parsed<Verb> {
    let (groups, reset) = if value.is_table() {
        value.whole(|table| {
            let groups = groups(&table.need("groups")?, names, "cut")?;
            Ok((groups, table.flag("reset", false)?))
        })?
    } else {
        (groups(value, names, "cut")?, false)
    };
    Ok(Verb::Cut { groups, reset })
}

fn cut_one_way(table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    let from = names.list(&table.need("from")?, "cut_one_way")?;
    let to = names.list(&table.need("to")?, "cut_one_way")?;
    Ok(Verb::CutOneWay { from, to })
}

fn heal(value: &Value<'_>, names: &Names) -> Parsed<Verb> {
    match value.text() {
        Ok("all") => Ok(Verb::Heal(None)),
        _ if value.is_list() => Ok(Verb::Heal(Some(groups(value, names, "heal")?))),
        _ => Err(value.error(
            "invalid value of heal: expected \"all\" or groups such as [[\"a\"], [\"b\", \"c\"]]",
        )),
    }
}

fn pause(value: &Value<'_>, names: &Names) -> Parsed<Verb> {
    if value.is_table() {
        return Err(value.error(
            "pause takes only nodes, as in pause = \"a\"; a later step with resume ends it",
        ));
    }
    names.list(value, "pause").map(Verb::Pause)
}

fn crash(nodes: Vec<HostId>, table: &Table<'_>, _: &Names) -> Parsed<Verb> {
    let power = table.flag("power", false)?;
    Ok(Verb::Crash { nodes, power })
}

fn leave(nodes: Vec<HostId>, table: &Table<'_>, _: &Names) -> Parsed<Verb> {
    let stay = table.flag("stay", false)?;
    Ok(Verb::Leave { nodes, stay })
}

const fn disk(nodes: Vec<HostId>, disk: DiskFault) -> Verb {
    Verb::Disk { nodes, disk }
}

fn disk_slow(table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    let by = table.need("by")?.parsed(Delay::read)?;
    Ok(disk(names.nodes(table)?, DiskFault::Slow(by)))
}

fn clock(table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    let nodes = names.nodes(table)?;
    let forward = table.need("forward")?.parsed(duration)?;
    Ok(Verb::Clock { nodes, forward })
}

fn wall_clock(table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    let by = table.need("by")?.parsed(signed_nanos)?;
    let nodes = names.nodes(table)?;
    Ok(Verb::WallClock { nodes, by })
}

fn cpu_slow(table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    let nodes = names.nodes(table)?;
    let by = table.need("by")?.parsed(Delay::read)?;
    Ok(Verb::Cpu {
        nodes,
        by: Some(by),
    })
}

fn forge(table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    let count = table.number("count", 1, TIMES_MAX)?.unwrap_or(1);
    let key = table.flag("key", true)?;
    let nodes = names.nodes(table)?;
    Ok(Verb::Forge { nodes, count, key })
}

fn link(table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    LinkRule::read(table, names).map(Verb::Link)
}

fn uplink(table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    UplinkRule::read(table, names).map(Verb::Uplink)
}

fn stall(nodes: Vec<HostId>, table: &Table<'_>, _: &Names) -> Parsed<Verb> {
    activities(table).map(|activities| Verb::Stall { nodes, activities })
}

fn unstall(nodes: Vec<HostId>, table: &Table<'_>, _: &Names) -> Parsed<Verb> {
    activities(table).map(|activities| Verb::Unstall { nodes, activities })
}

fn dns(value: &Value<'_>, names: &Names) -> Parsed<Verb> {
    let mut answers = Vec::new();
    for (name, value) in value.table()?.entries() {
        if names.find(&name).is_some() || !name.contains('.') {
            return Err(value.error(format!(
                "dns: invalid name \"{name}\": expected a name with a dot that is not the name of a node"
            )));
        }
        let answer = if value.is_table() {
            value.whole(|table| {
                Ok(Answer {
                    result: dns_result(&name, &table.need("answer")?, names)?,
                    after: table.need("after")?.parsed(duration)?,
                })
            })?
        } else {
            Answer {
                result: dns_result(&name, &value, names)?,
                after: Duration::ZERO,
            }
        };
        answers.push((name, answer));
    }
    Ok(Verb::Dns(answers))
}

/// Parses the list of addresses that `name` resolves to, or the text of its error.
fn dns_result(name: &str, value: &Value<'_>, names: &Names) -> Parsed<Result<Vec<IpAddr>, String>> {
    let Ok(text) = value.text() else {
        let ips = value.texts(|text, item| addresses(text, item, names))?;
        return Ok(Ok(ips.concat()));
    };
    if addresses(text, value, names).is_ok() {
        let (name, text) = (name.to_owned(), text.to_owned());
        value.warn(Doubt::DnsError { name, text });
    }
    Ok(Err(text.to_owned()))
}

/// Parses a word of a DNS answer: an IP address, or nodes.
fn addresses(word: &str, value: &Value<'_>, names: &Names) -> Parsed<Vec<IpAddr>> {
    if let Ok(ip) = word.parse() {
        return Ok(vec![ip]);
    }
    let hosts = names.some(word, value, "dns")?;
    Ok(hosts.into_iter().map(|host| addr(host).ip()).collect())
}

/// The activities that can be stalled: all except `Upkeep`.
pub(crate) const ACTIVITIES: [(&str, Activity); 7] = [
    ("probe", Activity::Probe),
    ("gossip", Activity::Gossip),
    ("push_pull", Activity::PushPull),
    ("receiver", Activity::Receiver),
    ("nack", Activity::Nack),
    ("stream", Activity::Stream),
    ("serf", Activity::Serf),
];

/// Parses `activities`. By default these are all of them.
fn activities(table: &Table<'_>) -> Parsed<Vec<Activity>> {
    match table.take("activities") {
        Some(value) => value.texts(|_, item| item.word(&ACTIVITIES)),
        None => Ok(ACTIVITIES.iter().map(|&(_, activity)| activity).collect()),
    }
}
