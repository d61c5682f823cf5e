//! Finds the steps that have sent what an unmet expectation lacks: an event, a query or a command. By
//! the deadline, the fault that lost it has often ended, so reports look at the times of these steps.

use villein_core::{Command, Time};

use crate::check::Mismatch;
use crate::check::expectations::Unmet;
use crate::describe::words;
use crate::scenario::{Counted, Expectation, Scenario, Step, Verb};

/// Returns those steps in the order of their times. There are several if a count is too low.
pub(super) fn steps<'a>(scenario: &'a Scenario, unmet: &Unmet) -> Vec<&'a Step> {
    let expect = &scenario.expects[unmet.index];
    let past = scenario.steps.iter().filter(|step| step.at < unmet.at);
    let all = |sends: &dyn Fn(&Verb) -> bool| {
        let steps = past.clone().filter(|it| sends(&it.verb));
        let (before, within): (Vec<_>, Vec<_>) = steps.partition(|it| it.at < expect.from);
        // What was sent earlier can be expected to arrive late.
        if within.is_empty() { before } else { within }
    };
    let last = |end: Time, sends: &dyn Fn(&Verb) -> bool| {
        Vec::from_iter(past.clone().rfind(|it| it.at <= end && sends(&it.verb)))
    };
    let asker = unmet.seen.names().first().map(ToString::to_string);
    let is_at_asker = |verb: &Verb| {
        let mut names = verb.nodes().iter().map(|&host| scenario.name(host));
        names.any(|name| Some(name) == asker.as_deref())
    };
    let counted = match (&unmet.seen, &expect.what) {
        (Mismatch::MissedEvent { event, .. }, _) => {
            // The label has only the beginnings of long texts.
            let is_exact =
                |name: &str, payload: &str| name == event.name && payload == event.payload;
            let is_longer = |name: &str, payload: &str| {
                name.starts_with(&event.name) && payload.starts_with(&event.payload)
            };
            let exact = all(&|verb| sends_event(verb, is_exact));
            return if exact.is_empty() {
                all(&|verb| sends_event(verb, is_longer))
            } else {
                exact
            };
        }
        (Mismatch::IncompleteQuery { at, query, .. }, _) => {
            return last(at.previous(), &|verb| {
                is_at_asker(verb) && sends_query(verb, Some(query))
            });
        }
        (_, Expectation::Count { what, .. }) if unmet.missing => what,
        _ => return Vec::new(),
    };
    match counted {
        Counted::Received {
            query: false,
            name,
            payload,
        } => {
            let fits =
                |wanted: &Option<String>, sent: &str| wanted.as_ref().is_none_or(|it| it == sent);
            all(&|verb| sends_event(verb, |one, other| fits(name, one) && fits(payload, other)))
        }
        Counted::Received { name, .. } => all(&|verb| sends_query(verb, name.as_deref())),
        Counted::Answers(name) => all(&|verb| is_at_asker(verb) && sends_query(verb, Some(name))),
        Counted::Replies { .. } => match &unmet.closest_reply {
            Some(reply) => last(reply.at, &|verb| {
                is_at_asker(verb)
                    && reply_start(scenario, verb).is_some_and(|it| reply.line.starts_with(&it))
            }),
            None => all(&|verb| is_at_asker(verb) && reply_start(scenario, verb).is_some()),
        },
        Counted::Members { .. } | Counted::Logs(_) | Counted::Drops { .. } => Vec::new(),
    }
}

/// Returns how the reply to a step begins, if the timeline shows one.
pub(super) fn reply_start(scenario: &Scenario, verb: &Verb) -> Option<String> {
    let command = match verb {
        Verb::Command { command, .. } => words::command(scenario, command),
        Verb::Run { run, .. } => words::run(run),
        Verb::Key { operation, .. } => words::keys(scenario, operation),
        Verb::Leave { .. } => "leave".to_owned(),
        Verb::Cut { .. }
        | Verb::CutOneWay { .. }
        | Verb::Heal(_)
        | Verb::Crash { .. }
        | Verb::Restart { .. }
        | Verb::Rolling(_)
        | Verb::Move { .. }
        | Verb::Ask { .. }
        | Verb::Cpu { .. }
        | Verb::WallClock { .. }
        | Verb::Pause(_)
        | Verb::Resume(_)
        | Verb::Event { .. }
        | Verb::Unplug(_)
        | Verb::Plug(_)
        | Verb::Disk { .. }
        | Verb::Clock { .. }
        | Verb::Forge { .. }
        | Verb::Link(_)
        | Verb::Uplink(_)
        | Verb::Dns(_)
        | Verb::Stall { .. }
        | Verb::Unstall { .. } => return None,
    };
    Some(command + ": ")
}

fn sends_query(verb: &Verb, name: Option<&str>) -> bool {
    let Some(Command::Query(query)) = verb.command() else {
        return false;
    };
    name.is_none_or(|name| *query.name == *name.as_bytes())
}

/// Returns `true` if a step sends an event whose name and payload fit.
fn sends_event(verb: &Verb, fits: impl Fn(&str, &str) -> bool) -> bool {
    let Verb::Event {
        name,
        payload,
        numbers,
        ..
    } = verb
    else {
        return false;
    };
    let mut numbers = numbers.clone().map(|number| number.to_string());
    numbers.any(|number| {
        fits(
            &name.replace("{}", &number),
            &payload.replace("{}", &number),
        )
    })
}
