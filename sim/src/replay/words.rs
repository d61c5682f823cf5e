//! Describes the inputs and outputs of a recorded agent for `sim replay`. Secrets are never shown:
//! neither gossip keys, nor the entropy from which nonces are made.

use villein_core::{
    Activity, Command, Event, KeyRequest, Output, Persist, Report, Stimulus, StreamAction,
    StreamEvent,
};

use crate::describe::words::{answer, printable, shutdown, tags};
use crate::units::join;

/// Describes a stimulus without its bytes.
pub(super) fn stimulus(stimulus: &Stimulus<'_>) -> String {
    printable(&match stimulus {
        Stimulus::Tick => "a timer".to_owned(),
        Stimulus::Datagram { from, bytes } => {
            format!("a datagram of {} bytes from {from}", bytes.len())
        }
        Stimulus::Unusable { from, error } => format!("an invalid datagram from {from}: {error}"),
        Stimulus::SendFailed { to, .. } => format!("sending to {to} failed"),
        Stimulus::Stream { id, event } => match event {
            StreamEvent::Accepted { from } => format!("stream {} accepted from {from}", id.0),
            StreamEvent::Connected => format!("stream {} connected", id.0),
            StreamEvent::Bytes(bytes) => format!("{} bytes of stream {}", bytes.len(), id.0),
            StreamEvent::Closed => format!("stream {} closed", id.0),
            StreamEvent::Failed(error) => format!("stream {} failed: {error}", id.0),
            StreamEvent::Sent(bytes) => format!("{bytes} bytes of stream {} sent", id.0),
        },
        Stimulus::Resolved { result, .. } => match result {
            Ok(addrs) => format!("a name resolved to [{}]", join(addrs, ", ")),
            Err(error) => format!("a name lookup failed: {error}"),
        },
        Stimulus::Persisted { result, .. } => match result {
            Ok(()) => "a disk write finished".to_owned(),
            Err(error) => format!("a disk write failed: {error}"),
        },
        Stimulus::Stalled { activity } => format!("sending stalled ({})", purpose(*activity)),
        Stimulus::Resumed { activity } => format!("sending resumed ({})", purpose(*activity)),
        Stimulus::Entropy { bytes } => format!("{} random bytes", bytes.len()),
        Stimulus::Command { command: given, .. } => command(given),
        Stimulus::Suspended { length, .. } => format!("the host was suspended for {length:.1?}"),
        Stimulus::Report(given) => report(given),
    })
}

fn command(command: &Command) -> String {
    match command {
        Command::Join { targets, .. } => format!("join {}", join(targets, ", ")),
        Command::Leave => "leave".to_owned(),
        Command::Rejoin => "rejoin".to_owned(),
        Command::ForceLeave { node, prune: true } => format!("force-leave -prune {node}"),
        Command::ForceLeave { node, .. } => format!("force-leave {node}"),
        Command::UserEvent { name, payload, .. } => named("send the event", name, payload),
        Command::Query(query) => named("send the query", &query.name, &query.payload),
        Command::Respond { payload, .. } => format!("respond with {} bytes", payload.len()),
        Command::SetTags { set, delete } => format!("tags{}", tags(set, delete)),
        Command::ReplaceTags(all) => format!("replace all tags{}", tags(all, &[])),
        Command::Key(request) => key(request),
        Command::Run(run) => named("run", &run.name, &run.payload),
        Command::JoinDiscovered(targets) => format!("join {} (discovered)", join(targets, ", ")),
        Command::Ping(names) => format!("ping {} members", names.len()),
        Command::FindReleases(names) => format!("ask {} members for their release", names.len()),
        Command::Stop => "stop".to_owned(),
        Command::Why(_) => "why".to_owned(),
    }
}

/// Describes a report of the agent. Most are shown only by their name.
fn report(report: &Report) -> String {
    if let Report::RunEnded(id, result) = report {
        return format!("run {id} ended: {}", result.status);
    }
    let mut text = "report:".to_owned();
    for char in format!("{report:?}")
        .chars()
        .take_while(char::is_ascii_alphabetic)
    {
        text.extend(char.is_ascii_uppercase().then_some(' '));
        text.push(char.to_ascii_lowercase());
    }
    text
}

fn named(action: &str, name: &[u8], payload: &[u8]) -> String {
    let name = String::from_utf8_lossy(name);
    format!("{action} {name} with {} bytes", payload.len())
}

const fn purpose(activity: Activity) -> &'static str {
    match activity {
        Activity::Probe => "probe",
        Activity::Gossip => "gossip",
        Activity::PushPull => "push/pull",
        Activity::Receiver => "ack or relayed ping",
        Activity::Nack => "nack",
        Activity::Stream => "inbound stream",
        Activity::Serf => "join, event or query",
        Activity::Upkeep => "timeout",
    }
}

fn key(request: &KeyRequest) -> String {
    match request {
        KeyRequest::Install(key) => format!("installing a key of {} bytes", key.len()),
        KeyRequest::Use(key) => format!("using a key of {} bytes", key.len()),
        KeyRequest::Remove(key) => format!("removing a key of {} bytes", key.len()),
        KeyRequest::List => "listing keys".to_owned(),
        KeyRequest::Status => "listing who has which keys".to_owned(),
    }
}

/// Describes an output without its bytes.
pub(super) fn output(output: &Output) -> String {
    printable(&match output {
        Output::Datagram {
            activity,
            to,
            bytes,
        } => format!(
            "send {} bytes to {to} ({})",
            bytes.len(),
            purpose(*activity)
        ),
        Output::Stream {
            activity,
            id,
            action,
        } => match action {
            StreamAction::Connect(to) => format!("connect to {to} ({})", purpose(*activity)),
            StreamAction::Write(bytes) => format!("write {} bytes to stream {}", bytes.len(), id.0),
            StreamAction::Finish => format!("close stream {}", id.0),
            StreamAction::Abort => format!("abort stream {}", id.0),
        },
        Output::Resolve { host, .. } => format!("look up {}", host.name),
        Output::Event(event) => match &**event {
            Event::Members { kind, members } => format!(
                "report {kind}: {}",
                join(members.iter().map(|it| &it.name), ", ")
            ),
            Event::User(event) => named("deliver the event", &event.name, &event.payload),
            Event::Query(query) => named("deliver the query", &query.name, &query.payload),
            Event::Shutdown(reason) => format!("shut down: {}", shutdown((*reason).into())),
            Event::Missed(missed) => format!("report {} missed events", missed.count),
            Event::Contact(contact) => format!("report the contact: {contact}"),
            Event::DeclaredFailed => "report that it was declared failed".to_owned(),
            Event::InheritedReaped(member) => format!("report that {} is forgotten", member.name),
        },
        Output::Reply { reply, .. } => format!("reply: {}", answer(reply)),
        Output::Persist { record, .. } => match &**record {
            Persist::Incarnation(number) => format!("save incarnation {number}"),
            Persist::Snapshot { .. } => "save the snapshot".to_owned(),
            Persist::Keyring(_) => "save the keyring".to_owned(),
            Persist::Tags(_) => "save the tags".to_owned(),
        },
        Output::Log(log) => format!("log: {log}"),
        Output::Run { step, offer } => format!("tell the handlers of run {}: {step:?}", offer.id),
        Output::Attempt {
            may_start: true, ..
        } => "let a missed event start".to_owned(),
        Output::Attempt { .. } => "withdraw a missed event".to_owned(),
        Output::Measurement(measurement) => format!("measure {measurement:?}"),
        Output::DatagramFromNewPort { to, bytes } => {
            format!("send {} bytes to {to} from a new port", bytes.len())
        }
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use villein_core::{Key, KeyOutcome, PersistId, Reply, RequestId};

    #[test]
    fn no_key_is_shown() {
        let bytes = [201; 16];
        let key = Key::new(&bytes).expect("16 bytes");
        let text = key.to_base64();
        let command = |request| Stimulus::Command {
            id: RequestId(1),
            command: Command::Key(request),
        };
        let count = || BTreeMap::from([(text.clone(), 3)]);
        let outcome = KeyOutcome {
            nodes: 3,
            responses: 3,
            keys: count(),
            primaries: count(),
            ..KeyOutcome::default()
        };
        let shown = [
            stimulus(&command(KeyRequest::Install(bytes.into()))),
            stimulus(&command(KeyRequest::Use(bytes.into()))),
            stimulus(&command(KeyRequest::Remove(bytes.into()))),
            stimulus(&Stimulus::Entropy { bytes: [201; 32] }),
            output(&Output::Reply {
                id: RequestId(1),
                reply: Box::new(Reply::Keys(Box::new(outcome))),
            }),
            output(&Output::Persist {
                id: PersistId(1),
                record: Box::new(Persist::Keyring(vec![key])),
            }),
        ];
        for words in shown {
            assert!(!words.contains("201") && !words.contains(&text), "{words}");
        }
    }
}
