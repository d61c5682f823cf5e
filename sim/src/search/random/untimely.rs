//! Random scenarios in which a host sends a message while it cannot reach its cluster.
//!
//! An event that is sent just before a join must still be handled. A query must not be handled long after
//! it has ended. The expectation `delivered` excuses an event that is skipped as outdated, and no invariant
//! looks at the age of a query, so these scenarios have expectations of their own.

use crate::draw::{Draw, Purpose};
use crate::scenario::writer::ScenarioWriter;

/// The time at which the sender starts or loses its cluster. Like all times here, it is in milliseconds.
const BEGIN: u64 = 20_000;

/// Longer than the timeout of any query here.
const EXPIRES: u64 = 8_000;

/// Time for the sender to notice that it is cut off.
const NOTICES_CUT: u64 = 3_000;

/// Time for the sender to find its cluster again.
const SETTLES: u64 = 70_000;

/// Adds steps and expectations. Returns the time at which the sender can reach the others.
type Situation = fn(&mut Draw, &mut ScenarioWriter) -> u64;

const SITUATIONS: [(&str, Situation); 4] = [
    ("an event before the join", event_before_join),
    ("an end before the join", end_before_join),
    ("a query during a cut", query_during_cut),
    ("a query before a pause", query_before_pause),
];

/// Returns the text of the scenario for `seed`. The sender is `n1`.
pub(super) fn scenario(seed: u64) -> String {
    let mut draw = Draw::new(seed, Purpose::RandomScenario);
    let head = format!(
        "[cluster]\ncount = {}\nstart = \"joined\"\nwire = {:?}\nsnapshot = {}\ndirect_send = {}\n\
        \n[link]\ndelay = {:?}\n",
        draw.one_of(&[3, 5, 12]),
        draw.one_of(&["native", "auto", "memberlist"]),
        draw.chance(50),
        draw.chance(80),
        draw.one_of(&["0.2ms", "1ms..5ms", "5ms..50ms"]),
    );
    let mut writer = ScenarioWriter::default();
    let (title, situation) = draw.one_of(&SITUATIONS);
    let returns = situation(&mut draw, &mut writer);
    writer.expect("converged = true");
    let run = super::run_section(seed, title, returns + SETTLES);
    format!("{run}{head}{writer}")
}

fn event_before_join(draw: &mut Draw, writer: &mut ScenarioWriter) -> u64 {
    let event = |payload| format!("name = \"booted\", payload = {payload:?}, coalesce = true");
    writer.on(1_000, "crash", "n1");
    for at in [2_000, 6_000] {
        writer.with(at, "event", ["n2"], &event("old"));
    }
    let returns = BEGIN + 100 + draw.below(2_500);
    cut_off(writer, BEGIN, returns);
    writer.with(BEGIN, "restart", ["n1"], "join = [\"n2\"]");
    writer.with(
        BEGIN + 1 + draw.below(returns - BEGIN),
        "event",
        ["n1"],
        &event("new"),
    );
    writer.expect("events = { kind = \"user\", payload = \"new\", count = 1 }");
    returns
}

/// A job sends an event, and ends while it is still cut off.
fn end_before_join(draw: &mut Draw, writer: &mut ScenarioWriter) -> u64 {
    writer.on(1_000, "crash", "n1");
    let returns = BEGIN + 100 + draw.below(2_500);
    cut_off(writer, BEGIN, returns);
    writer.with(BEGIN, "restart", ["n1"], "join = [\"n2\"]");
    let sends = BEGIN + 1 + draw.below(returns - BEGIN - 2);
    writer.with(sends, "event", ["n1"], "name = \"done\", coalesce = false");
    let ends = sends + 1 + draw.below(returns - sends);
    writer.on(ends, draw.one_of(&["stop", "leave"]), "n1");
    writer.expect("at = \"n2\"\nevents = { kind = \"user\", name = \"done\", count = 1 }");
    returns
}

fn query_during_cut(draw: &mut Draw, writer: &mut ScenarioWriter) -> u64 {
    let latest = draw.one_of(&[10_000, 300_000]);
    let asks = BEGIN + 1 + draw.below(latest);
    let returns = asks + NOTICES_CUT + EXPIRES + draw.below(30_000);
    cut_off(writer, BEGIN, returns);
    // A burst does not fit into one packet, but must not count as a backlog.
    let count = draw.one_of(&[1, 100]);
    ask_in_vain(draw, writer, asks, count);
    returns
}

fn query_before_pause(draw: &mut Draw, writer: &mut ScenarioWriter) -> u64 {
    let pauses = BEGIN + 2 + draw.below(200);
    let returns = pauses + EXPIRES + draw.below(30_000);
    // The cut ends early, so that pings wait for the paused sender.
    cut_off(writer, BEGIN, pauses + 100);
    ask_in_vain(draw, writer, BEGIN + 1, 1);
    writer.on(pauses, "pause", "n1");
    writer.on(returns, "resume", "n1");
    returns
}

fn cut_off(writer: &mut ScenarioWriter, from: u64, until: u64) {
    writer.on(from, "cut", ["n1", "*"]);
    writer.on(until, "heal", "all");
}

/// Sends `count` queries that must not spread.
fn ask_in_vain(draw: &mut Draw, writer: &mut ScenarioWriter, at: u64, count: u64) {
    let timeout = draw.one_of(&["1ms", "1s", "7s"]);
    let query = format!("name = \"restart\", payload = {{ bytes = 700 }}, timeout = {timeout:?}");
    for _ in 0..count {
        writer.with(at, "query", ["n1"], &query);
    }
    writer.expect("at = [\"n2\", \"n3\"]\nevents = { kind = \"query\", count = 0 }");
}
