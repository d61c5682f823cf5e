//! Converts values of the core to their RPC form (rpc.md 6): members, events, and the results of
//! commands. `listing.rs` writes whole member lists.

use villein::internal::os::clock::Clock;
use villein::internal::os::local_time::rfc3339;
use villein_core::config::Versions;
use villein_core::diagnosis::{Coordinate, Diagnosis, Finding};
use villein_core::internal::node::Absentees;
use villein_core::internal::time::nanos;
use villein_core::internal::wire::tags;
use villein_core::{Event, GossipAddr, KeyOutcome, MemberInfo, Name, Node, Status};

use crate::rpc_protocol::{self as rpc, KeyOperation, StreamEvent};

/// Converts a member.
pub(crate) fn member(info: &MemberInfo) -> rpc::Member {
    let (mut member, mut pairs) = (rpc::Member::default(), Vec::new());
    tags::decode_into(&info.meta, &mut pairs);
    fill_member(
        &mut member,
        &info.name,
        info.addr,
        info.status,
        info.versions,
        &pairs,
    );
    member
}

/// Overwrites the fields of a member that Serf has too, and reuses their memory.
pub(crate) fn fill_member(
    member: &mut rpc::Member,
    name: &Name,
    addr: GossipAddr,
    status: Status,
    versions: Versions,
    tags: &[(&[u8], &[u8])],
) {
    name.as_bytes().clone_into(&mut member.name);
    addr.ip_bytes().clone_into(&mut member.addr);
    member.port = addr.port();
    member.tags.resize_with(tags.len(), Default::default);
    for (pair, &(key, value)) in member.tags.iter_mut().zip(tags) {
        key.clone_into(&mut pair.0);
        value.clone_into(&mut pair.1);
    }
    status.as_str().as_bytes().clone_into(&mut member.status);
    member.protocol = [
        versions.protocol_min(),
        versions.protocol_max(),
        versions.protocol_current(),
    ];
    member.delegate = [
        versions.delegate_min(),
        versions.delegate_max(),
        versions.delegate_current(),
    ];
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
        Event::Shutdown(_)
        | Event::Missed(_)
        | Event::Contact(_)
        | Event::DeclaredFailed
        | Event::InheritedReaped(_) => return None,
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
