//! The picture as JSON. docs/operators/xray.md describes the keys.
//!
//! All views together would grow with the square of the cluster. So the document has the most
//! frequent belief about each member, and for each observer only where it differs.
//!
//! `picture.rs` defines *picture*, *observer* and *side*. A *belief* is the status that one member
//! lists for another.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Map, Value, json};
use villein_core::internal::wire::tags;
use villein_page::Belief;

use super::links::{Link, Links};
use super::picture::{Absence, Finding, Observer, Opinion, Picture, usual_opinion, word};
use super::text::notes;
use super::walk::{Member, Survey};
use crate::output::{lossy, object};

/// Returns the object for one scan.
pub(super) fn render(survey: &Survey<'_>, picture: &Picture, links: Option<&Links>) -> Value {
    let is_serf = survey.is_serf();
    let mut usual = Vec::new();
    let mut members = Map::new();
    for &member in &picture.listed {
        let opinion = usual_opinion(survey, member);
        usual.push(opinion);
        members.insert(
            name(survey, member),
            about(survey, member, opinion, is_serf),
        );
    }
    let mut differ = Map::new();
    for observer in picture.observers(survey) {
        let others = differences(survey, picture, &observer, &usual);
        if !others.is_empty() {
            differ.insert(name(survey, observer.member), json!(others));
        }
    }
    let names =
        |side: Vec<Observer<'_>>| Value::from_iter(side.iter().map(|it| name(survey, it.member)));
    let sides = Value::from_iter(picture.sides(survey).into_iter().map(names));
    let mut tested = Vec::new();
    if let Some(links) = links {
        for (&(from, to), &result) in links {
            tested.push(link(survey, from, to, result));
        }
    }
    // Do not count an answer from an address that no member advertises, such as a forwarded port.
    // It is a second way to some member, not one more member.
    let aliases = survey.views().filter(|(_, view)| view.me.is_none()).count();
    json!({
        "asked": survey.answers.len() - aliases,
        "answered": survey.views().count() - aliases,
        "sample": survey.estimate.is_some(),
        "bytes": survey.bytes,
        "ms": survey.took.as_millis() as u64,
        "agree": picture.findings.is_empty(),
        "members": members,
        "differ": differ,
        "sides": sides,
        "findings": Value::from_iter(picture.findings.iter().map(|own| finding(survey, own))),
        "links": tested,
        "notes": notes(survey, picture),
    })
}

/// Returns a member's real name, which the text may replace by its address.
fn name(survey: &Survey<'_>, member: Member) -> String {
    lossy(survey.members[member].name.as_bytes())
}

/// Returns the members that this observer sees differently from the majority, grouped by its belief
/// and incarnation, such as `suspect@3`. `usual` has the majority's opinion about each listed
/// member.
fn differences(
    survey: &Survey<'_>,
    picture: &Picture,
    observer: &Observer<'_>,
    usual: &[Opinion],
) -> BTreeMap<String, Vec<String>> {
    let mut members: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (&member, usual) in picture.listed.iter().zip(usual) {
        let cell = observer.view.cell(member);
        let has_other_incarnation = cell.is_live() && cell.incarnation != usual.incarnation;
        if cell.belief == usual.belief && !has_other_incarnation {
            continue;
        }
        let mut key = word(cell.belief).to_owned();
        if cell.is_live() {
            key += &format!("@{}", cell.incarnation);
        }
        members.entry(key).or_default().push(name(survey, member));
    }
    members
}

fn link(survey: &Survey<'_>, from: Member, to: Member, link: Link) -> Value {
    json!({
        "from": name(survey, from),
        "to": name(survey, to),
        "way": if link.is_one_way { "one" } else { "both" },
        "ok": link.took.is_some(),
        "ms": link.took.map(millis),
    })
}

/// Returns the object of one member.
fn about(survey: &Survey<'_>, member: Member, usual: Opinion, is_serf: bool) -> Value {
    let Opinion {
        belief,
        incarnation,
    } = usual;
    let entry = survey.members[member].entry.as_ref();
    let addr = survey.addr_of(member);
    let answer = addr.and_then(|addr| survey.answers.get(&addr));
    let view = match answer {
        Some(Ok(view)) if view.me == Some(member) => Some(view),
        _ => None,
    };
    let tags = match entry {
        Some(entry) if is_serf => Vec::from_iter(tags::decode(&entry.meta)),
        _ => Vec::new(),
    };
    json!({
        "addr": addr.map(|addr| addr.to_string()),
        "belief": word(belief),
        "incarnation": incarnation,
        "versions": entry.map(|entry| entry.versions.0),
        "tags": object(&tags),
        "answer": match answer {
            Some(Ok(_)) if view.is_some() => "ok",
            Some(Ok(_)) => Absence::Replaced.code(),
            Some(Err(silence)) => silence.code(),
            None => "not-asked",
        },
        "ms": view.map(|view| millis(view.took)),
    })
}

fn finding(survey: &Survey<'_>, finding: &Finding) -> Value {
    let name = |&member: &Member| name(survey, member);
    let mut object =
        json!({ "kind": finding.kind.name(), "member": finding.member.as_ref().map(name) });
    if let Some(absence) = &finding.absence
        && let Some(member) = finding.member
    {
        let accusers = survey
            .views()
            .filter(|(_, view)| view.me.is_some() && view.cell(member).belief == Belief::Failed);
        object["error"] = absence.code().into();
        object["failed_to"] = accusers.count().into();
    }
    object["with"] = finding.with.iter().map(name).collect();
    object["text"] = finding.text.clone().into();
    object
}

/// Returns milliseconds with one decimal.
fn millis(time: Duration) -> f64 {
    (time.as_secs_f64() * 10_000.0).round() / 10.0
}
