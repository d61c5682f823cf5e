//! Formats the results of `sim tune` as text and as JSON.
//!
//! Detection times are measured for two kinds of failure, which the two formats name differently:
//!
//! | Field of [`Findings`] | Failure | Text | JSON |
//! |---|---|---|---|
//! | `killed` | the process dies, and its host refuses connections | "crash" | `kill_*` |
//! | `lost` | the host loses power, and nothing answers | "host loss" | `crash_*`, `unnoticed` |
//!
//! The time limits that the text spells out, such as "ten minutes", are constants of `measures.rs`.

use std::fmt::Write as _;

use serde_json::{Value, json as object};

use super::measures::RATE_MAX;
use super::{Detection, Findings, Plan};
use crate::measure::experiment::Times;
use crate::units::Bytes;

/// Seconds in a day.
const DAY: u64 = 86_400;

/// Formats the values of one configuration as text, or those of two, which are called A and B.
pub fn text(all: &[(&Plan, &Findings)]) -> String {
    let labels = if all.len() > 1 {
        ["A  ", "B  "]
    } else {
        ["", ""]
    };
    let mut text = String::new();
    for (label, (plan, _)) in labels.iter().zip(all) {
        let Plan {
            nodes,
            loss,
            delay,
            seeds,
            ..
        } = plan;
        let settings = plan.settings.shown.join(", ");
        let _ = writeln!(
            text,
            "{label}{nodes} nodes, {settings}, loss {loss}, delay {delay}; clusters per measurement: {seeds}"
        );
    }
    text.push('\n');
    let tables = Vec::from_iter(all.iter().map(|(plan, found)| rows(plan, found)));
    for (row, (name, _)) in tables[0].iter().enumerate() {
        for (index, (label, table)) in labels.iter().zip(&tables).enumerate() {
            // The line of B stands below that of A, and does not repeat the name.
            let heading = if index == 0 { *name } else { "" };
            let (_, value) = &table[row];
            let _ = writeln!(text, "{heading:<37}{label}{value}");
        }
    }
    text
}

/// Returns the name and the text of each figure.
fn rows(plan: &Plan, found: &Findings) -> [(&'static str, String); 10] {
    let first = |found: &Detection| times(&found.first_ms, "crashes");
    let last = |found: &Detection| {
        times_and_late(&found.last_ms, "crashes", found.unnoticed, "ten minutes")
    };
    let bytes = per_second(found, found.bytes);
    let packets = packets(found);
    [
        ("crash detected by one member", first(&found.killed)),
        ("crash detected by all members", last(&found.killed)),
        ("host loss detected by one member", first(&found.lost)),
        ("host loss detected by all members", last(&found.lost)),
        ("false failure reports", false_failures(plan, found)),
        (
            "idle traffic per node",
            match found.node_seconds {
                0 => "not measured".to_owned(),
                _ => format!("{bytes} bytes/s, {packets} packets/s (sent, without headers)"),
            },
        ),
        (
            "billed traffic per node, when idle",
            match billed_per_day(found) {
                None => "not measured".to_owned(),
                Some(bytes) => format!("{} a day (sent and received, with headers)", Bytes(bytes)),
            },
        ),
        (
            "event delivered to all members",
            times_and_late(&found.spread_ms, "events", found.late, "ten seconds"),
        ),
        ("maximum event rate per sender", capacity(&found.capacity)),
        (
            "recovery from a 60 s partition",
            times_and_late(
                &found.heal_ms,
                "partitions",
                found.unhealed,
                "twenty minutes",
            ),
        ),
    ]
}

/// Formats the values as a JSON object.
pub fn json(plan: &Plan, found: &Findings) -> Value {
    let summary = |times: &[u64]| {
        let times = Times::new(times.to_vec());
        object!({ "median_ms": times.at(Times::MEDIAN), "p99_ms": times.at(Times::P99), "samples": times.count() })
    };
    object!({
        "kind": "tune",
        "nodes": plan.nodes,
        "seeds": plan.seeds,
        "loss": plan.loss,
        "delay": plan.delay,
        "settings": plan.settings.shown,
        // Unlike in the text, "crash" is a lost host here, and "kill" a killed process.
        "crash_first": summary(&found.lost.first_ms),
        "crash_last": summary(&found.lost.last_ms),
        "unnoticed": found.lost.unnoticed,
        "kill_first": summary(&found.killed.first_ms),
        "kill_last": summary(&found.killed.last_ms),
        "kill_unnoticed": found.killed.unnoticed,
        "false_failures": found.false_failures,
        "node_seconds": found.node_seconds,
        "bytes_per_second": found.bytes.checked_div(found.node_seconds),
        "billed_bytes_per_day": billed_per_day(found),
        "packets": found.packets,
        "events_late": found.late,
        "event_spread": summary(&found.spread_ms),
        "events_per_second": median_rate(&found.capacity),
        "heal": summary(&found.heal_ms),
        "unhealed": found.unhealed,
    })
}

/// Describes the measured times, and the number of cases that exceeded the time `limit`.
fn times_and_late(measured: &[u64], what: &str, late: u64, limit: &str) -> String {
    if late == 0 {
        times(measured, what)
    } else if measured.is_empty() {
        format!("all {late} took over {limit}")
    } else {
        format!("{}; {late} more took over {limit}", times(measured, what))
    }
}

fn times(times: &[u64], what: &str) -> String {
    let times = Times::new(times.to_vec());
    let (Some(median), Some(p99)) = (times.at(Times::MEDIAN), times.at(Times::P99)) else {
        return format!("no {what} measured");
    };
    if times.count() == 1 {
        return format!("{} (measured once)", seconds(median));
    }
    format!(
        "median {}, p99 {} ({} {what})",
        seconds(median),
        seconds(p99),
        times.count()
    )
}

fn seconds(millis: u64) -> String {
    match millis {
        0 => "under 1 ms".to_owned(),
        1..1_000 => format!("{millis} ms"),
        _ => format!("{}.{:02} s", millis / 1_000, millis % 1_000 / 10),
    }
}

/// Formats the false failures per day in the whole cluster. If there were none, it gives an upper
/// limit by the "rule of three": with 95 % confidence, the true rate is below three in the observed
/// time.
fn false_failures(plan: &Plan, found: &Findings) -> String {
    let watched = found.node_seconds / u64::from(plan.nodes).max(1);
    let hundredths = found.node_seconds * 100 / DAY;
    let days = format!("{}.{:02} node-days", hundredths / 100, hundredths % 100);
    if watched == 0 {
        return "not measured".to_owned();
    }
    let a_day = |count: u64| {
        let tenths = count * 10 * DAY / watched;
        format!("{}.{}", tenths / 10, tenths % 10)
    };
    if found.false_failures == 0 {
        return format!(
            "none in {days}; at most {} a day in the cluster with 95 % confidence",
            a_day(3)
        );
    }
    format!(
        "{} a day in the cluster ({} in {days})",
        a_day(found.false_failures),
        found.false_failures
    )
}

fn per_second(found: &Findings, count: u64) -> u64 {
    count.checked_div(found.node_seconds).unwrap_or_default()
}

fn billed_per_day(found: &Findings) -> Option<u64> {
    (found.billed_bytes * DAY).checked_div(found.node_seconds)
}

fn packets(found: &Findings) -> String {
    let hundredths = per_second(found, found.packets * 100);
    format!("{}.{:02}", hundredths / 100, hundredths % 100)
}

fn median_rate(rates: &[u64]) -> Option<u64> {
    Times::new(rates.to_vec()).at(Times::MEDIAN)
}

/// Formats the highest event rate that each cluster has sustained. `rates` is sorted. An event counts
/// as delivered even if gossip missed it and a later push/pull brought it.
fn capacity(rates: &[u64]) -> String {
    let (Some(least), Some(most)) = (rates.first(), rates.last()) else {
        return "not measured".to_owned();
    };
    let median = median_rate(rates).unwrap_or_default();
    // No higher rate is tried.
    let bound = if median == RATE_MAX { "at least " } else { "" };
    let spread = match rates.len() {
        1 => "measured once".to_owned(),
        count => format!("{least} to {most} in {count} clusters"),
    };
    format!("{bound}{median}/s, counting late deliveries ({spread})")
}
