//! Runs the random driver of the core on seeded bytes, and checks that it reaches the whole interface.

use std::collections::BTreeSet;

use villein_core::{Command, Report};
use villein_fuzz::{history, seeds};
use villein_testing::{is_thorough, repetitions};

/// What must occur besides each command and request: carriers, outputs, and the starts of log lines.
const REACHED: &[&str] = &[
    "_serf_delivery1",
    "_serf_run1",
    "_serf_why1",
    "CommandError::AlreadyResponded",
    "CommandError::NotKept",
    "CommandError::PastDeadline",
    "Member::Failed",
    "Member::Join",
    "Member::Leave",
    "Member::Reap",
    "Member::Update",
    "Event::Missed",
    "Reply::Pinged",
    "RunStep::Confirmed",
    "RunStep::Withdrawn",
    "Output::DatagramFromNewPort",
    "Reply::Keys",
    "Reply::QueryDone",
    "Reply::QueryResponse",
    "Reply::Responded",
    "Reply::TagsSet",
    "Reply::Why",
    "RunUpdate::Fetching",
    "RunUpdate::Restarting",
    "RunUpdate::Result",
    "agent: joined:",
    "agent: maximum",
    "memberlist: Conflicting",
    "memberlist: Decrypt",
    "memberlist: Marking",
    "memberlist: Push/Pull",
    "memberlist: Refuting",
    "memberlist: Was",
    "memberlist: n1",
    "memberlist: failed",
    "memberlist: skipped",
    "serf: attempting",
    "serf: reconnect",
    "serf: timeout",
];

/// Returns the variants of an enum, which serde lists in its error for an unknown one.
fn variants(kind: &str, error: &serde_json::Error) -> Vec<String> {
    let text = error.to_string();
    let (_, list) = text.split_once("expected one of").expect("a list");
    let names = list.split('`').skip(1).step_by(2);
    names.map(|name| format!("{kind}::{name}")).collect()
}

#[test]
fn the_contract_holds_whatever_comes() {
    let mut seen = BTreeSet::new();
    let mut failed = Vec::new();
    for seed in repetitions(5, 0..150) {
        match std::panic::catch_unwind(|| history(&seeds::random(seed, 3_000))) {
            Ok(kinds) => seen.extend(kinds),
            Err(_) => failed.push(seed),
        }
    }
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
    if !is_thorough() {
        return;
    }

    let unknown = r#""?""#;
    let mut missing = Vec::from_iter(REACHED.iter().map(ToString::to_string));
    missing.extend(variants(
        "Command",
        &serde_json::from_str::<Command>(unknown).unwrap_err(),
    ));
    missing.extend(variants(
        "Report",
        &serde_json::from_str::<Report>(unknown).unwrap_err(),
    ));
    missing.retain(|kind| !seen.contains(kind));
    assert!(missing.is_empty(), "no history has {missing:?}");
}
