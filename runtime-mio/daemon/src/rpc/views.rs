//! Converts values of the core to their RPC form (rpc.md 6): members, events, and the results of
//! commands.
//!
//! Villein's own commands can ask for [`Extras`] in a member list. Those that need the node are added
//! by [`complete`], because a search (`search.rs`) has only its copy of the list.

use std::time::Duration;

use serde_json::{Value, json};
use villein::internal::os::clock::Clock;
use villein::internal::os::local_time::rfc3339;
use villein_core::internal::node::Absentees;
use villein_core::internal::time::nanos;
use villein_core::{
    Coordinate, Diagnosis, Encoding, Event, Finding, KeyOutcome, MemberInfo, MemberView, Name,
    Node, Status, SwimState,
};

use crate::rpc_protocol::{self as rpc, KeyOperation, StreamEvent};

/// The optional fields that a client wants in a member list.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Extras {
    /// The encoding and the last failure.
    pub(crate) encodings: bool,
    /// What `serf status` shows: [`rpc::Details`].
    pub(crate) details: bool,
}

/// Converts an entry of the member list. [`complete`] adds the extras that need the node.
pub(crate) fn listed(view: &MemberView, extras: Extras) -> rpc::Member {
    let mut member = member(&view.info);
    if extras.encodings {
        let encoding = if view.native {
            Encoding::Native
        } else {
            Encoding::Memberlist
        };
        member.encoding = Some(encoding.name().into());
    }
    if extras.details {
        member.details = Some(rpc::Details {
            is_suspected: view.state == Some(SwimState::Suspect),
            ..rpc::Details::default()
        });
    }
    member
}

/// Fills in the extras of a member list.
pub(crate) fn complete(mut reply: rpc::Reply, node: &Node, clock: &Clock) -> rpc::Reply {
    let rpc::Body::Members(members) = &mut reply.body else {
        return reply;
    };
    let idle = clock.now().since(node.last_input_at());
    let wall = u64::try_from(Clock::wall_nanos()).unwrap_or_default();
    let has_extras = |it: &&mut rpc::Member| it.encoding.is_some() || it.details.is_some();
    for member in members.iter_mut().filter(has_extras) {
        let name = Name::new(&member.name);
        let failure = node.failure(&name);
        if let Some(details) = &mut member.details
            && let Some(known) = node.details(&name)
        {
            details.age = known.status_age.map(|age| nanos(age.saturating_add(idle)));
            details.since = details
                .age
                .map(|age| Duration::from_nanos(wall.saturating_sub(age)).as_secs());
            details.release = known
                .release
                .map(|it| it.to_string())
                .unwrap_or_default()
                .into();
            details.is_pending = known.is_pending;
            if let Some(failure) = &failure
                && node.status(&name) == Status::Failed
            {
                details.reason = failure.summary().into();
            }
        }
        if member.encoding.is_some() {
            member.failure = failure.map(|failure| failure.to_string().into_bytes());
        }
    }
    reply
}

/// Converts the whole member list, without encodings.
pub(crate) fn members(node: &Node) -> impl Iterator<Item = rpc::Member> {
    node.members().into_iter().map(|view| member(&view.info))
}

/// Converts a member.
pub(crate) fn member(info: &MemberInfo) -> rpc::Member {
    let versions = info.versions;
    rpc::Member {
        name: info.name.as_bytes().to_vec(),
        addr: info.addr.ip_bytes().to_vec(),
        port: info.addr.port(),
        tags: info.tags().into_iter().collect(),
        status: info.status.to_string().into_bytes(),
        protocol: [
            versions.protocol_min(),
            versions.protocol_max(),
            versions.protocol_current(),
        ],
        delegate: [
            versions.delegate_min(),
            versions.delegate_max(),
            versions.delegate_current(),
        ],
        encoding: None,
        failure: None,
        details: None,
    }
}

/// Returns a member as `serf members -format=json` and the page `/members` show it. Invalid UTF-8
/// is replaced.
pub fn member_json(member: &rpc::Member) -> Value {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let [min, max, version] = member.delegate;
    let mut json = json!({
        "name": text(&member.name),
        "addr": member.address(),
        "port": member.port,
        "tags": member.tags.iter().map(|(key, value)| (text(key), text(value))).collect::<Value>(),
        "status": text(&member.status),
        "protocol": {
            "max": max,
            "min": min,
            "version": version,
        },
    });
    if let Some(encoding) = &member.encoding {
        json["encoding"] = text(encoding).into();
    }
    if let Some(failure) = &member.failure {
        json["last_failure"] = text(failure).into();
    }
    json
}

/// Converts a diagnosis that has just ended.
pub(crate) fn diagnosis(diagnosis: Diagnosis) -> rpc::WhyReport {
    let texts = |texts: Vec<String>| texts.into_iter().map(String::into_bytes).collect();
    let bytes = |name: &Name| name.as_bytes().to_vec();
    let finding = |finding: Finding| rpc::WhyFinding {
        cause: finding.cause.name().into(),
        member: bytes(&finding.member),
        with: finding.with.iter().map(bytes).collect(),
        since: rfc3339(
            Clock::wall().saturating_sub_unsigned(finding.age.unwrap_or_default().as_secs()),
        )
        .into(),
        text: finding.text.into_bytes(),
        evidence: texts(finding.evidence),
    };
    let rows = diagnosis.matrix.into_iter();
    rpc::WhyReport {
        asked: diagnosis.asked.into(),
        answered: diagnosis.answered.into(),
        findings: diagnosis.findings.into_iter().map(finding).collect(),
        notes: texts(diagnosis.notes),
        evidence: texts(diagnosis.evidence),
        matrix: rows.map(|(name, row)| (bytes(&name), texts(row))).collect(),
    }
}

/// Converts a network coordinate.
pub(crate) fn coordinate(coordinate: Coordinate) -> rpc::Coordinate {
    rpc::Coordinate {
        adjustment: coordinate.adjustment,
        error: coordinate.error,
        height: coordinate.height,
        vec: coordinate.vec.to_vec(),
    }
}

/// Converts the result of a key operation. Includes only what the operation asked for.
pub(crate) fn keys(outcome: KeyOutcome, operation: KeyOperation, node: &Node) -> rpc::KeyReport {
    let mut report = rpc::KeyReport {
        nodes: outcome.nodes.into(),
        errors: outcome.errors.into(),
        responses: outcome.responses.into(),
        ..rpc::KeyReport::default()
    };
    for (name, text) in outcome.messages {
        report
            .messages
            .push((name.as_bytes().to_vec(), text.into_bytes()));
    }
    if operation.is_question() {
        let counts = outcome.keys.into_iter();
        report.keys = Some(
            counts
                .map(|(key, count)| (key.into_bytes(), count.into()))
                .collect(),
        );
    }
    if operation == KeyOperation::Status {
        let mut rings = rpc::Rings::new();
        for (name, ring) in outcome.rings {
            let keys = ring.into_iter().map(String::into_bytes).collect();
            rings.push((name.as_bytes().to_vec(), Some(keys)));
        }
        for name in &outcome.missing {
            rings.push((name.as_bytes().to_vec(), None));
        }
        report.rings = Some(rings);
        let Absentees {
            just_left,
            unseen,
            suspects,
        } = node.absentees();
        for (name, age) in just_left {
            report
                .just_left
                .get_or_insert_default()
                .push((name.as_bytes().to_vec(), nanos(age)));
        }
        report.unseen = (!unseen.is_empty()).then(|| names(&unseen));
        report.suspects = (!suspects.is_empty()).then(|| names(&suspects));
    }
    report
}

pub(crate) fn names(names: &[Name]) -> Vec<Vec<u8>> {
    names.iter().map(|name| name.as_bytes().to_vec()).collect()
}

/// Converts an event for a stream. Returns `None` if streams do not show it.
pub(crate) fn stream_event(event: &Event) -> Option<StreamEvent> {
    Some(match event {
        Event::Members { kind, members } => StreamEvent::Members {
            kind: *kind,
            members: members.iter().map(member).collect(),
        },
        Event::User(event) => StreamEvent::User {
            ltime: event.ltime.0,
            name: event.name.to_vec(),
            payload: payload(&event.payload),
            coalesce: event.coalesce,
        },
        Event::Query(query) => StreamEvent::Query {
            ltime: query.key.ltime.0,
            name: query.name.to_vec(),
            payload: payload(&query.payload),
        },
        Event::Shutdown(_) => return None,
    })
}

/// Converts the payload of a record. An empty payload becomes nil, as upstream encodes it (rpc.md
/// 2).
pub(crate) fn payload(bytes: &[u8]) -> Option<Vec<u8>> {
    if bytes.is_empty() {
        None
    } else {
        Some(bytes.to_vec())
    }
}
