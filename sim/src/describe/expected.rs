//! Describes a scenario's expectations in words, for the reports of runs.

use villein_core::Tags;

use crate::describe::words;
use crate::scenario::{Counted, Expect, Expectation, HostId, Scenario, Standing, TrafficUnit};
use crate::units::{Seconds, join};

/// Maximum number of members that the text of an expectation lists with their statuses.
pub(crate) const LISTED_MAX: usize = 8;

/// Returns the text of the expectation.
pub fn expected(scenario: &Scenario, expect: &Expect) -> String {
    let from = Seconds::at(expect.from);
    let by = Seconds::at(expect.by);
    match &expect.what {
        Expectation::Sees(sees) => format!("to see {}", listed(scenario, sees)),
        Expectation::Addresses(members) => {
            let text = |&(of, at)| {
                format!(
                    "{} at the address of {}",
                    scenario.name(of),
                    scenario.name(at)
                )
            };
            format!("to see {}", join(members.iter().map(text), ", "))
        }
        Expectation::NeverSees(sees) => {
            format!("from {from} on, never to see {}", listed(scenario, sees))
        }
        Expectation::Ordered => {
            format!("from {from} on, user events in Lamport order")
        }
        Expectation::Count { what, min, max } => {
            let is_one = *max == 1 || (*min, *max) == (1, u64::MAX);
            let range = range(*min, *max);
            let what = counted(scenario, what, is_one);
            format!("{range} {what} between {from} and {by}")
        }
        Expectation::Tags(members) => {
            let text = |(host, tags): &(_, _)| format!("{}:{}", scenario.name(*host), shown(tags));
            format!("to see the tags {}", first_few(members.iter().map(text)))
        }
        Expectation::Keys(words) => format!("the keys {}", words.join(", ")),
        Expectation::CanDecrypt => "the nodes to have each other's primary keys".to_owned(),
        Expectation::Shutdown(nodes) => match nodes[..] {
            [] => "no node to shut down".to_owned(),
            _ => format!(
                "only {} to shut down by {by}",
                words::abbreviated_hosts(scenario, nodes)
            ),
        },
        Expectation::Converged => "all running nodes that reach each other to agree".to_owned(),
        Expectation::TagsAgree => {
            "all running nodes that reach each other to list each other's current tags".to_owned()
        }
        Expectation::Traffic(unit, max) => {
            let what = match unit {
                TrafficUnit::Packets => "UDP packets",
                TrafficUnit::Connections => "TCP connections",
                TrafficUnit::SentBytes => "sent bytes",
                TrafficUnit::ReceivedBytes => "received bytes",
            };
            format!("{} {what} between {from} and {by}", range(0, *max))
        }
        Expectation::Delivered => "all events and responses to be delivered".to_owned(),
    }
}

/// Returns the text for something that is counted.
fn counted(scenario: &Scenario, what: &Counted, is_one: bool) -> String {
    let (s, ies) = if is_one { ("", "y") } else { ("s", "ies") };
    match what {
        Counted::Members { kind, of: None } => kind.to_string(),
        Counted::Members { kind, of: Some(of) } => {
            format!(
                "{kind} of {}",
                words::abbreviated_hosts(scenario, &Vec::from_iter(of.clone()))
            )
        }
        Counted::Received {
            query,
            name,
            payload,
        } => {
            let quoted = |text| format!(" \"{text}\"");
            let texts: String = name.iter().chain(payload).map(quoted).collect();
            if *query {
                format!("quer{ies}{texts}")
            } else {
                format!("user event{s}{texts}")
            }
        }
        Counted::Answers(name) => format!("response{s} to \"{name}\""),
        Counted::Replies {
            text,
            is_whole: true,
        } => format!("repl{ies} with exactly the text \"{text}\""),
        Counted::Replies { text, .. } => format!("repl{ies} containing \"{text}\""),
        Counted::Logs(text) => format!("log line{s} containing \"{text}\""),
        Counted::Drops { .. } => format!("drop{s} because of a limit"),
    }
}

fn listed(scenario: &Scenario, sees: &[(HostId, Standing)]) -> String {
    let text = |&(host, status)| format!("{} {status}", scenario.name(host));
    first_few(sees.iter().map(text))
}

fn first_few(texts: impl ExactSizeIterator<Item = String>) -> String {
    let more = if texts.len() > LISTED_MAX {
        ", …"
    } else {
        ""
    };
    join(texts.take(LISTED_MAX), ", ") + more
}

pub(crate) fn shown(tags: &Tags) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    tags.iter()
        .map(|(key, value)| format!(" {}={}", text(key), text(value)))
        .collect()
}

fn range(min: u64, max: u64) -> String {
    match (min, max) {
        (0, 0) => "no".to_owned(),
        (min, u64::MAX) => format!("at least {min}"),
        (0, max) => format!("at most {max}"),
        (min, max) if min == max => format!("exactly {min}"),
        (min, max) => format!("{min} to {max}"),
    }
}
