//! The picture for programs: the most frequent belief about each member, and who differs.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Map, Value, json};
use villein_core::wire::tags;
use villein_page::Belief;

use super::links::Links;
use super::picture::{Finding, Picture, usual_belief, word};
use super::text::notes;
use super::walk::{Member, Survey};
use crate::output::{lossy, object};

pub(super) fn render(survey: &Survey<'_>, picture: &Picture, links: Option<&Links>) -> Value {
    let name = |member: Member| lossy(survey.members[member].name.as_bytes());
    let usual = Vec::from_iter(
        picture
            .listed
            .iter()
            .map(|&member| (member, usual_belief(survey, member))),
    );
    let observers = picture.observers(survey);
    let mut differ = Map::new();
    for observer in &observers {
        let mut others: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for &(member, (belief, incarnation)) in &usual {
            let cell = observer.view.cell(member);
            if cell.belief != belief || (cell.is_live() && cell.incarnation != incarnation) {
                let at = cell.is_live().then(|| format!("@{}", cell.incarnation));
                others
                    .entry(word(cell.belief) + &at.unwrap_or_default())
                    .or_default()
                    .push(name(member));
            }
        }
        differ.extend((!others.is_empty()).then(|| (name(observer.member), json!(others))));
    }
    let sides = picture.sides(survey);
    let sides = sides
        .iter()
        .map(|side| Value::from_iter(side.iter().map(|observer| name(observer.member))));
    let links = links.into_iter().flatten().map(|(&(from, to), link)| {
        let way = if link.is_one_way { "one" } else { "both" };
        json!({ "from": name(from), "to": name(to), "way": way, "ok": link.took.is_some(), "ms": link.took.map(millis) })
    });
    // A seed that is not the address of a member is no further member.
    let is_alias = |answer: &&Result<super::walk::View, _>| {
        answer.as_ref().is_ok_and(|view| view.me.is_none())
    };
    let is_serf = survey.is_serf();
    json!({
        "asked": survey.answers.values().filter(|answer| !is_alias(answer)).count(),
        "answered": survey.views().filter(|(_, view)| view.me.is_some()).count(),
        "sample": survey.estimate.is_some(),
        "bytes": survey.bytes,
        "ms": survey.took.as_millis() as u64,
        "agree": picture.findings.is_empty(),
        "members": Map::from_iter(usual.iter().map(|&(member, belief)| (name(member), about(survey, member, belief, is_serf)))),
        "differ": differ,
        "sides": Value::from_iter(sides),
        "findings": Value::from_iter(picture.findings.iter().map(|own| finding(survey, own))),
        "links": Value::from_iter(links),
        "notes": notes(survey, picture),
    })
}

fn about(
    survey: &Survey<'_>,
    member: Member,
    (belief, incarnation): (Belief, u32),
    is_serf: bool,
) -> Value {
    let (entry, addr) = (
        survey.members[member].entry.as_ref(),
        survey.addr_of(member),
    );
    let answer = addr.and_then(|addr| survey.answers.get(&addr));
    let view = answer
        .and_then(|answer| answer.as_ref().ok())
        .filter(|view| view.me == Some(member));
    let tags = entry
        .filter(|_| is_serf)
        .map(|entry| Vec::from_iter(tags::decode(&entry.meta)));
    json!({
        "addr": addr.map(|addr| addr.to_string()),
        "belief": word(belief),
        "incarnation": incarnation,
        "versions": entry.map(|entry| entry.versions.0),
        "tags": object(&tags.unwrap_or_default()),
        "answer": match answer {
            Some(Ok(_)) if view.is_some() => "ok",
            Some(Ok(_)) => "replaced",
            Some(Err(silence)) => silence.code(),
            None => "not-asked",
        },
        "ms": view.map(|view| millis(view.took)),
    })
}

fn finding(survey: &Survey<'_>, finding: &Finding) -> Value {
    let name = |&member: &Member| lossy(survey.members[member].name.as_bytes());
    let mut object =
        json!({ "kind": finding.kind.name(), "member": finding.member.as_ref().map(name) });
    if let Some((error, member)) = finding.error.zip(finding.member) {
        let accusers = survey
            .views()
            .filter(|(_, view)| view.me.is_some() && view.cell(member).belief == Belief::Failed);
        object["error"] = error.into();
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
