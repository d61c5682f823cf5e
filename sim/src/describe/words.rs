//! Short descriptions of steps, commands, replies and events, as the timeline and the reports show
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use villein_core::diagnosis::Finding;
use villein_core::internal::escape::{Breaks, LogText};
use villein_core::internal::ranges;
use villein_core::run::Run;
use villein_core::{
    Command, Filter, JoinTarget, KeyOutcome, MemberEventKind, Reply, ShutdownReason, Tags,
};

use crate::scenario::{Answer, DiskFault, HostId, KeyOperation, Rotate, Scenario, Verb, host_at};
use crate::units::{Seconds, Span, join};

/// Maximum length of a tag value that is shown in full, in characters.
const VALUE_MAX: usize = 32;
/// Maximum length of a list of nodes that is shown in full.
const NAMES_MAX: usize = 8;
/// A list of nodes with more characters than this is shortened if possible.
const LONG_TEXT: usize = 100;

/// Returns what has happened to a member.
pub(crate) const fn member_change(kind: MemberEventKind) -> &'static str {
    match kind {
        MemberEventKind::Join => "joined",
        MemberEventKind::Leave => "left",
        MemberEventKind::Failed => "failed",
        MemberEventKind::Update => "updated",
        MemberEventKind::Reap => "forgotten",
    }
}

/// Why a process ends by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// It has to choose its address at its start, and its host is unplugged.
    NoAddress,
    /// No target of its `start_join` has responded.
    StartJoinFailed,
    /// Its retry-join has used up its attempts.
    RetryJoinExhausted,
    /// Another member has its name.
    NameConflict,
}

impl From<ShutdownReason> for ExitReason {
    fn from(reason: ShutdownReason) -> Self {
        match reason {
            ShutdownReason::RetryJoinExhausted => Self::RetryJoinExhausted,
            ShutdownReason::NameConflict => Self::NameConflict,
        }
    }
}

pub(crate) const fn shutdown(reason: ExitReason) -> &'static str {
    match reason {
        ExitReason::NoAddress => "found no address, as it is unplugged and has any_address",
        ExitReason::StartJoinFailed => "no target of start_join responded",
        ExitReason::RetryJoinExhausted => "ran out of join attempts",
        ExitReason::NameConflict => "lost the name conflict",
    }
}

/// Returns the `reason` of a shutdown in JSON, which programs compare.
pub(crate) const fn shutdown_code(reason: ExitReason) -> &'static str {
    match reason {
        ExitReason::NoAddress => "no address",
        ExitReason::StartJoinFailed => "start-join failed",
        ExitReason::RetryJoinExhausted => "retry-join exhausted",
        ExitReason::NameConflict => "its name is another's",
    }
}

/// Returns a short text for a reply.
pub(crate) fn answer(reply: &Reply) -> String {
    match reply {
        Reply::Joined { contacted, errors } if errors.is_empty() => {
            format!("contacted {contacted}")
        }
        Reply::Joined { contacted, errors } => {
            format!("contacted {contacted}; {}", join(errors, "; "))
        }
        Reply::Left => "has left".to_owned(),
        Reply::Rejoined => "is a member again".to_owned(),
        Reply::Stopping => "stops".to_owned(),
        Reply::Why(diagnosis) if diagnosis.findings.is_empty() => "no fault found".to_owned(),
        Reply::Why(diagnosis) => {
            let line = |finding: &Finding| format!("[{}] {}", finding.cause.name(), finding.text);
            Vec::from_iter(diagnosis.findings.iter().map(line)).join(" ")
        }
        Reply::ForceLeft
        | Reply::EventSent
        | Reply::QueryStarted
        | Reply::Responded
        | Reply::QueryDone
        | Reply::ReleasesFound => "done".to_owned(),
        Reply::EventHeld => "waits for the join".to_owned(),
        Reply::Run(update) if update.is_last() => "the run is over".to_owned(),
        Reply::Run(_) => "the run goes on".to_owned(),
        Reply::Pinged(answered) => format!("{} members answered", answered.len()),
        Reply::TagsSet => "set".to_owned(),
        Reply::QueryAck { from } => format!("an ack of {from}"),
        Reply::QueryResponse { from, payload } => {
            format!("{from} \"{}\"", String::from_utf8_lossy(payload))
        }
        Reply::Keys(outcome) => key_outcome(outcome, &key_counts(outcome)),
        Reply::Failed(error) => format!("refused: {error}"),
    }
}

/// Returns a change of tags in the form of the command line.
pub(crate) fn tags(set: &Tags, delete: &[Vec<u8>]) -> String {
    tags_with(set, delete, |value| {
        if value.chars().count() > VALUE_MAX {
            format!("{value:.8}… ({} bytes)", value.len())
        } else {
            value.to_owned()
        }
    })
}

fn tags_with(set: &Tags, delete: &[Vec<u8>], shown: impl Fn(&str) -> String) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let set = set
        .iter()
        .map(|(key, value)| format!(" -set {}={}", text(key), shown(&text(value))));
    set.chain(delete.iter().map(|key| format!(" -delete {}", text(key))))
        .collect()
}

/// The length above which snapshots shorten a payload or the value of a tag, in characters.
const VALUE_CHARS_MAX: usize = 64;

/// Returns a payload or the value of a tag as a snapshot has it. A long one is shortened, and a hash
/// shows changes of the rest. The full timeline has whole values.
pub(crate) fn value(scenario: &Scenario, text: &str) -> String {
    if scenario.selection.is_unfolded || text.chars().count() <= VALUE_CHARS_MAX {
        return text.to_owned();
    }
    shortened(text)
}

/// The number of characters with which a shortened value begins.
const SHOWN_CHARS: usize = 24;

/// Returns the short form of a long value.
pub(crate) fn shortened(text: &str) -> String {
    let hash = crc32fast::hash(text.as_bytes());
    format!(
        "{text:.SHOWN_CHARS$}… ({} bytes, crc32 {hash:08x})",
        text.len()
    )
}

/// Finds the first result of [`shortened`] in a text. Returns its position, and the length of its value.
pub(crate) fn first_shortened(text: &str) -> Option<(usize, usize)> {
    let (before, _) = text.split_once(" bytes, crc32 ")?;
    let (before, bytes) = before.rsplit_once("… (")?;
    let (start, _) = before.char_indices().nth_back(SHOWN_CHARS - 1)?;
    Some((start, bytes.parse().ok()?))
}

/// Counts the keys of a list, without telling which is which.
fn key_counts(outcome: &KeyOutcome) -> String {
    let list = |counts: &BTreeMap<String, u32>| {
        let mut counts: Vec<u32> = counts.values().copied().collect();
        counts.sort_unstable_by(|one, other| other.cmp(one));
        join(counts, ", ")
    };
    let (keys, primaries) = (list(&outcome.keys), list(&outcome.primaries));
    format!(
        "{} keys on {keys} nodes, primary on {primaries}",
        outcome.keys.len()
    )
}

/// Returns the name of a key in base64. Only damage to a packet can bring an unknown one.
pub(crate) fn key_name<'n>(names: &BTreeMap<String, &'n str>, key: &str) -> &'n str {
    names.get(key).copied().unwrap_or("an unknown key")
}

/// Summarizes the result of a key operation. `keys` describes the keys that it lists, if any.
pub(super) fn key_outcome(outcome: &KeyOutcome, keys: &str) -> String {
    let mut text = format!("{} of {} nodes answered", outcome.responses, outcome.nodes);
    if !outcome.keys.is_empty() {
        text = format!("{text}; {keys}");
    }
    if let Some(error) = outcome.error() {
        text = format!("{text}; {error}");
    }
    for (from, message) in &outcome.messages {
        text = format!("{text}; {from}: {message}");
    }
    if !outcome.missing.is_empty() {
        text += &format!("; silent: {}", join(&outcome.missing, ","));
    }
    text
}

/// Returns a number with its noun in the singular or plural.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Returns a text of a real peer without control characters, which could command a terminal.
pub fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

/// Returns the text for a user event.
pub(crate) fn event(name: &str, payload: &str) -> String {
    match payload {
        "" => format!("event {name}"),
        _ => format!("event {name} \"{payload}\""),
    }
}

/// Returns a text of [`event`] with a shortened payload, if that is long.
pub(crate) fn shortened_event(scenario: &Scenario, text: &str) -> Option<String> {
    let (head, payload) = text.strip_suffix('"')?.split_once(" \"")?;
    let short = value(scenario, payload);
    (short != payload).then(|| format!("{head} \"{short}\""))
}

/// Returns one line with its control characters as `\n` or `\x1b`, so that text from a scenario can
/// neither forge a line nor command a terminal.
pub fn escaped(line: &str) -> String {
    LogText(format_args!("{line}"), Breaks::None).to_string()
}

/// Escapes each line, and ends it with a newline.
pub fn escaped_lines(lines: impl IntoIterator<Item: AsRef<str>>) -> String {
    lines
        .into_iter()
        .map(|line| escaped(line.as_ref()) + "\n")
        .collect()
}

/// Puts a log message with a list of errors, which Serf prints on several lines, on one.
pub(crate) fn one_line(message: &str) -> String {
    let message = message.replace(":\n\t* ", ": ").replace("\n\t* ", "; ");
    message.replace("\n\n", "")
}

/// Returns the names of all these hosts.
pub(crate) fn hosts(scenario: &Scenario, hosts: &[HostId]) -> String {
    nodes(
        scenario,
        &Vec::from_iter(hosts.iter().map(|&it| scenario.name(it))),
    )
}

/// Returns [`all_names`], or `all but a,b` if that is much shorter, as with names without numbers.
pub(crate) fn nodes(scenario: &Scenario, names: &[&str]) -> String {
    let list = all_names(names);
    if names.len() <= NAMES_MAX || list.len() <= LONG_TEXT {
        return list;
    }
    let names = BTreeSet::from_iter(names.iter().copied());
    let rest = Vec::from_iter(scenario.names().filter(|it| !names.contains(it)));
    // A member can have a name that no host has, or an address behind its name.
    let are_hosts = names.len() + rest.len() == scenario.nodes.len();
    match sorted_names(&rest) {
        rest if !are_hosts || rest.len() * 2 > list.len() => list,
        rest if rest.is_empty() => "all nodes".to_owned(),
        rest => format!("all but {rest}"),
    }
}

/// Returns the names of hosts as a [`name_list`].
pub(crate) fn abbreviated_hosts(scenario: &Scenario, hosts: &[HostId]) -> String {
    name_list(&Vec::from_iter(hosts.iter().map(|&it| scenario.name(it))))
}

/// Joins names with commas. A long list has ranges, such as `web[1-9,12]`.
pub(crate) fn all_names(names: &[&str]) -> String {
    if names.len() <= NAMES_MAX {
        return names.join(",");
    }
    let folded = ranges::fold(names.iter().map(|it| it.as_bytes()));
    let folded = String::from_utf8_lossy(&folded).into_owned();
    // `fold` tries only the first and the last number, so not the one that differs in
    // `ip-10-0-1-7.eu-west-1`. It would also escape the space between a member and its address.
    let runs = join(
        ranges::consecutive(names, 3).iter().map(|run| &run.text),
        ",",
    );
    if runs.len() * 2 < folded.len() || folded.contains('\\') {
        runs
    } else {
        folded
    }
}

/// Returns [`all_names`] in natural order.
pub(crate) fn sorted_names(names: &[impl ToString]) -> String {
    let mut names = Vec::from_iter(names.iter().map(ToString::to_string));
    names.sort_by_cached_key(|it| ranges::natural_order(it.as_bytes()));
    all_names(&Vec::from_iter(names.iter().map(String::as_str)))
}

/// Joins texts with commas. Shows only the first two if there are three or more.
pub(crate) fn first_two(texts: &[&str]) -> String {
    match texts {
        [one, other, _, rest @ ..] => format!("{one}, {other} and {} more", rest.len() + 1),
        texts => texts.join(", "),
    }
}

/// Joins the first ten items with commas, and marks that there are more.
pub(crate) fn first_ten(items: impl IntoIterator<Item: ToString>) -> String {
    let mut items = items.into_iter();
    join(items.by_ref().take(10), ", ") + items.next().map_or("", |_| ", …")
}

/// Joins names with commas. A long list shows only its first two names and its length.
pub(crate) fn name_list(names: &[impl std::borrow::Borrow<str>]) -> String {
    if names.len() <= NAMES_MAX {
        return names.join(",");
    }
    format!("{},… ({})", names[..2].join(","), names.len())
}

/// Returns the text for join targets. The address of a host is shown as the host's name.
fn targets(scenario: &Scenario, targets: &[JoinTarget]) -> String {
    let shown = targets.iter().map(|target| {
        let text = target.to_string();
        let host = text
            .parse()
            .ok()
            .and_then(|addr| host_at(addr, scenario.nodes.len()));
        host.map_or(text, |host| scenario.name(host).to_owned())
    });
    shown.collect::<Vec<_>>().join(",")
}

/// Returns a short text for a command of an operator.
pub(crate) fn command(scenario: &Scenario, command: &Command) -> String {
    match command {
        Command::Join { targets: list, .. } => format!("join {}", targets(scenario, list)),
        Command::ForceLeave { node, prune } => {
            format!("force-leave {}{node}", if *prune { "-prune " } else { "" })
        }
        Command::Query(question) => format!("query {}", String::from_utf8_lossy(&question.name)),
        Command::SetTags { set, delete } => format!("tags{}", tags(set, delete)),
        Command::Rejoin => "rejoin".to_owned(),
        Command::Stop => "stop".to_owned(),
        Command::Why(_) => "why".to_owned(),
        other => format!("{other:?}"),
    }
}

/// Returns that text with the tag values of a snapshot, and with the filters of a query.
pub(crate) fn whole_command(scenario: &Scenario, what: &Command) -> String {
    let text = String::from_utf8_lossy;
    match what {
        Command::SetTags { set, delete } => {
            format!("tags{}", tags_with(set, delete, |it| value(scenario, it)))
        }
        Command::Query(question) => {
            let filters = question.filters.iter().map(|filter| match filter {
                Filter::Nodes(names) => format!(" -node {}", sorted_names(names)),
                Filter::Tag { key, pattern } => format!(" -tag {}={}", text(key), text(pattern)),
                Filter::Unreadable => String::new(),
            });
            command(scenario, what) + &String::from_iter(filters)
        }
        _ => command(scenario, what),
    }
}

/// Returns a short text for an operation on the cluster's keys.
pub(crate) fn keys(scenario: &Scenario, operation: &KeyOperation) -> String {
    match operation {
        KeyOperation::Install(word) => format!("keys install {word}"),
        KeyOperation::Use(word) => format!("keys use {word}"),
        KeyOperation::Remove(word) => format!("keys remove {word}"),
        KeyOperation::List => "keys list".to_owned(),
        KeyOperation::Rotate(command) => rotate(command),
        KeyOperation::CopyTo(hosts) => {
            format!("keys copy to {}", abbreviated_hosts(scenario, hosts))
        }
        KeyOperation::FollowAdvice => "keys follow advice".to_owned(),
    }
}

pub(crate) fn rotate(command: &Rotate) -> String {
    format!("keys rotate {}", command.key)
}

/// Returns the command of a run.
pub(crate) fn run(run: &Run) -> String {
    format!("run {}", String::from_utf8_lossy(&run.name))
}

/// Returns a short text for a step.
pub(crate) fn verb(scenario: &Scenario, verb: &Verb) -> String {
    match verb {
        Verb::Command { nodes, command } => format!(
            "{} at {}",
            whole_command(scenario, command),
            hosts(scenario, nodes)
        ),
        _ => verb_with(scenario, verb, &|list| hosts(scenario, list)),
    }
}

/// Returns a step as the cause of something. The timeline has already shown its long lists.
pub(crate) fn short_verb(scenario: &Scenario, verb: &Verb) -> String {
    verb_with(scenario, verb, &|list| hosts_or_count(scenario, list))
}

/// Returns the names of hosts, or only their number if the list is long.
pub(crate) fn hosts_or_count(scenario: &Scenario, list: &[HostId]) -> String {
    match hosts(scenario, list) {
        long if long.len() > LONG_TEXT && list.len() > 1 => counted(list.len(), "node"),
        names => names,
    }
}

/// Returns the text of [`verb`] with long lists cut off, as scripts find it in JSON records and warnings.
pub(crate) fn abbreviated_verb(scenario: &Scenario, verb: &Verb) -> String {
    verb_with(scenario, verb, &|list| abbreviated_hosts(scenario, list))
}

fn verb_with(scenario: &Scenario, verb: &Verb, named: &dyn Fn(&[HostId]) -> String) -> String {
    let sides = |groups: &[Vec<HostId>]| join(groups.iter().map(|group| named(group)), " | ");
    match verb {
        Verb::Cut { groups, reset } => {
            let reset = if *reset { ", streams are reset" } else { "" };
            format!("cut {}{reset}", sides(groups))
        }
        Verb::CutOneWay { from, to } => format!("cut {} -> {}", named(from), named(to)),
        Verb::Heal(None) => "heal all".to_owned(),
        Verb::Heal(Some(list)) => format!("heal {}", sides(list)),
        Verb::Crash { nodes, power: true } => format!("crash {} (power off)", named(nodes)),
        Verb::Crash { nodes, .. } => format!("crash {}", named(nodes)),
        Verb::Restart {
            nodes,
            disk,
            name,
            wire,
            like,
            ..
        } => {
            let mut text = format!("restart {}", named(nodes));
            text.extend(name.iter().map(|name| format!(" as {name}")));
            text.extend(wire.map(|wire| format!(" with wire {wire}")));
            text.extend(like.map(|like| format!(" like {}", like.name())));
            text + if *disk { "" } else { " with an empty disk" }
        }
        Verb::Rolling(rolling) => {
            let ended = rolling.turns.iter().flat_map(|turn| turn.end.nodes());
            format!(
                "rolling restart of {}",
                named(&Vec::from_iter(ended.copied()))
            )
        }
        Verb::Move { nodes, keep_old } => {
            let kept = if *keep_old {
                ", keeping the old address"
            } else {
                ""
            };
            format!("move {}{kept}", named(nodes))
        }
        Verb::Ask {
            nodes,
            inquiry,
            members,
        } => {
            let members = members.iter().map(|it| format!(" {}", sorted_names(it)));
            format!(
                "{}{} at {}",
                inquiry.name(),
                String::from_iter(members),
                named(nodes)
            )
        }
        Verb::Cpu {
            nodes,
            by: Some(by),
        } => format!("cpu slow {} by {by}", named(nodes)),
        Verb::Cpu { nodes, by: None } => format!("cpu freed {}", named(nodes)),
        Verb::WallClock { nodes, by } => format!("wall clock {} by {}", named(nodes), jump(*by)),
        Verb::Pause(nodes) => format!("pause {}", named(nodes)),
        Verb::Resume(nodes) => format!("resume {}", named(nodes)),
        Verb::Link(rule) => {
            let end = |list: &Option<Vec<_>>| list.as_deref().map_or_else(|| "all".into(), named);
            let arrow = if rule.both { "<->" } else { "->" };
            let from = end(&rule.from);
            let to = end(&rule.to);
            format!("link {from} {arrow} {to}: {}", rule.text())
        }
        Verb::Uplink(rule) => format!("uplink {}: {}", named(&rule.nodes), rule.text()),
        Verb::Dns(answers) => {
            let parts = answers.iter().map(|(name, Answer { result, after })| {
                let text = match result {
                    Ok(ips) => format!("{name} = [{}]", join(ips, " ")),
                    Err(text) => format!("{name} = \"{text}\""),
                };
                if after.is_zero() {
                    text
                } else {
                    format!("{text} after {}", Seconds(*after))
                }
            });
            format!("dns {}", join(parts, ", "))
        }
        Verb::Stall { nodes, activities } => {
            format!("stall {} ({})", named(nodes), activity_names(activities))
        }
        Verb::Unstall { nodes, activities } => {
            format!("unstall {} ({})", named(nodes), activity_names(activities))
        }
        Verb::Unplug(nodes) => format!("unplug {}", named(nodes)),
        Verb::Plug(nodes) => format!("plug {}", named(nodes)),
        Verb::Disk { nodes, disk } => {
            let word = match disk {
                DiskFault::None => "freed",
                DiskFault::Full => "full",
                DiskFault::Slow(_) => "slow",
            };
            format!("disk {word} {}", named(nodes))
        }
        Verb::Clock { nodes, forward } => {
            format!("clock {} forward by {}", named(nodes), Seconds(*forward))
        }
        Verb::Forge { nodes, count, key } if *key => format!("forge {count} to {}", named(nodes)),
        Verb::Forge { nodes, count, .. } => {
            format!("repeat {count} recorded packets to {}", named(nodes))
        }
        Verb::Event {
            nodes,
            name,
            payload,
            numbers,
            ..
        } => {
            // A step that sends several events numbers them at `{}`. This shows the first.
            let text = event(name, payload).replace("{}", &numbers.start.to_string());
            let text = shortened_event(scenario, &text).unwrap_or(text);
            match numbers.end - numbers.start - 1 {
                0 => format!("{text} at {}", named(nodes)),
                more => format!("{text} and {more} more at {}", named(nodes)),
            }
        }
        Verb::Command {
            nodes,
            command: what,
        } => format!("{} at {}", command(scenario, what), named(nodes)),
        Verb::Leave { nodes, .. } => format!("leave {}", named(nodes)),
        Verb::Key { nodes, operation } => {
            format!("{} at {}", keys(scenario, operation), named(nodes))
        }
        Verb::Run { nodes, run: what } => format!("{} at {}", run(what), named(nodes)),
    }
}

/// Returns the text for the nanoseconds by which a clock is ahead.
pub(crate) fn jump(by: i64) -> String {
    format!(
        "{}{}",
        if by < 0 { '-' } else { '+' },
        Span(Duration::from_nanos(by.unsigned_abs()))
    )
}

pub(crate) fn activity_names(activities: &[villein_core::Activity]) -> String {
    if activities.len() == crate::scenario::ACTIVITIES.len() {
        return "all".to_owned();
    }
    let name = |activity| format!("{activity:?}").to_lowercase();
    join(activities.iter().map(name), ",")
}
