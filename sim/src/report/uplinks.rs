//! Reports what the uplinks have carried, and when their queues were full.

use std::cmp::Reverse;

use serde_json::{Value, json};
use villein_page::Bar;

use super::bars::Lane;
use crate::describe::words::{self, counted};
use crate::play::Outcome;
use crate::results::cause::FullQueue;
use crate::results::usage::{Carried, UplinkUsage};
use crate::scenario::Scenario;
use crate::units::{Bytes, TimeExt};

/// Maximum number of uplinks in a folded report.
const LINES_MAX: usize = 20;
/// Maximum number of periods with a full queue on a page.
const BARS_MAX: usize = 2_000;

/// Returns a line for each uplink. If there are too many, those with the most drops and bytes are shown.
pub(super) fn lines(scenario: &Scenario, outcome: &Outcome) -> Vec<String> {
    let mut shown = Vec::from_iter(&outcome.uplinks);
    if !scenario.selection.is_unfolded && shown.len() > LINES_MAX + 1 {
        shown.sort_by_key(|it| {
            Reverse((it.up.dropped + it.down.dropped, it.up.bytes + it.down.bytes))
        });
        shown.truncate(LINES_MAX);
    }
    let carried = |it: Carried| match it.dropped {
        0 => format!("{}, no drops", Bytes(it.bytes)),
        dropped => format!(
            "{}, {} dropped",
            Bytes(it.bytes),
            counted(dropped, "packet")
        ),
    };
    let line = |it: &&UplinkUsage| {
        let nodes = words::hosts_or_count(scenario, &it.nodes);
        format!(
            "uplink    {nodes}: up {}; down {}",
            carried(it.up),
            carried(it.down)
        )
    };
    let mut lines = Vec::from_iter(shown.iter().map(line));
    let more = outcome.uplinks.len() - shown.len();
    if more > 0 {
        lines.push(format!(
            "uplink    … {more} more with fewer drops or bytes; --timeline=full shows them"
        ));
    }
    lines
}

/// Returns a list with an object for each uplink.
pub(super) fn json(scenario: &Scenario, outcome: &Outcome) -> Value {
    let object = |it: &UplinkUsage| {
        json!({
            "nodes": Vec::from_iter(it.nodes.iter().map(|&host| scenario.name(host))),
            "up_bytes": it.up.bytes, "up_drops": it.up.dropped,
            "down_bytes": it.down.bytes, "down_drops": it.down.dropped,
        })
    };
    outcome.uplinks.iter().map(object).collect()
}

/// Returns a bar for each period in which a queue was full, or else a mark which says that none was.
pub(super) fn bars(scenario: &Scenario, outcome: &Outcome) -> Vec<Bar> {
    let lane = Lane::Uplink.name();
    if outcome.full_queues.is_empty() && !outcome.uplinks.is_empty() {
        let text = format!(
            "{}: no queue was ever full",
            counted(outcome.uplinks.len(), "uplink")
        );
        return vec![Bar {
            lane,
            from: 0,
            until: None,
            text,
        }];
    }
    let bar = |it: &FullQueue| Bar {
        lane,
        from: it.from.whole_millis(),
        until: Some(it.until.whole_millis()),
        text: format!(
            "{}: {} queue full, {} dropped",
            words::hosts_or_count(scenario, &it.nodes),
            it.direction,
            counted(it.dropped, "packet")
        ),
    };
    let mut bars = Vec::from_iter(outcome.full_queues.iter().take(BARS_MAX).map(bar));
    if let Some(rest @ [first, ..]) = outcome.full_queues.get(BARS_MAX..) {
        bars.push(Bar {
            until: rest.iter().map(|it| it.until.whole_millis()).max(),
            text: format!("{} more periods with a full queue", rest.len()),
            ..bar(first)
        });
    }
    bars
}
