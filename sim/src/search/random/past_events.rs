//! Random scenarios about which past events a host handles, all under a stream of other events.
//!
//! The expectation `delivered` finds lost events. It allows a host to merge coalescing events, and does not
//! know every old event that a host must skip, so these scenarios have expectations of their own too.

use crate::draw::{Draw, Purpose};
use crate::scenario::writer::ScenarioWriter;

/// The time at which a host stops or is cut off. Like all times here, it is in milliseconds.
const BEGIN: u64 = 10_000;

/// Longer than the age from which a missed event is too old.
const EXPIRES: u64 = 610_000;

/// Time for the hosts to find each other, and to catch up.
const SETTLES: u64 = 90_000;

/// The settings of the production guide.
const PRODUCTION: &str = "start = \"joined\"\nsnapshot = { rejoin_after_leave = true }\n\
    retry_join = { targets = [\"a\", \"b\"] }";

const CRASHES: &str = "crashes during a catch-up";

/// Adds steps and expectations. Returns the time of the last step.
type Situation = fn(&mut Draw, &mut ScenarioWriter) -> u64;

/// The title, the settings of the cluster, and the steps.
const SITUATIONS: [(&str, &str, Situation); 5] = [
    ("a host catches up", PRODUCTION, catch_up),
    (CRASHES, PRODUCTION, crashes),
    ("a cut-off host sends last", PRODUCTION, cut_off_sender),
    (
        "an old event under a stream",
        "start = \"joined\"",
        old_event,
    ),
    ("two clusters merge", "start = \"apart\"", merge),
];

/// Returns the text of the scenario for `seed`.
pub(super) fn scenario(seed: u64) -> String {
    let mut draw = Draw::new(seed, Purpose::RandomScenario);
    let (title, settings, situation) = draw.one_of(&SITUATIONS);
    let head = format!(
        "[cluster]\nnodes = [\"a\", \"b\", \"c\", \"y\", \"z\"]\n{settings}\nwire = {:?}\ndirect_send = {}\n\
        \n[link]\ndelay = {:?}\n",
        draw.one_of(&["native", "auto", "memberlist"]),
        draw.chance(80),
        draw.one_of(&["0.2ms", "1ms..5ms", "5ms..50ms"]),
    );
    let mut writer = ScenarioWriter::default();
    let last = situation(&mut draw, &mut writer);
    writer.expect("delivered = true");
    if title == CRASHES {
        writer.expect("events = { kind = \"user\", name = \"kill\", max = 2 }");
    }
    let run = super::run_section(seed, title, last + SETTLES);
    format!("{run}{head}{writer}")
}

/// Lets `b` send events for 20 s.
fn stream(draw: &mut Draw, writer: &mut ScenarioWriter, from: u64) {
    let every = draw.one_of(&[100, 250, 1_000]);
    let event = "event = { nodes = [\"b\"], name = \"tick\", payload = \"{}\", coalesce = false }";
    let times = 20_000 / every;
    writer.step(
        from,
        &format!("every = \"{every}ms\"\ntimes = {times}\n{event}"),
    );
}

fn send(writer: &mut ScenarioWriter, at: u64, host: &str, name: &str) {
    let keys = format!("name = {name:?}, payload = \"{at}\", coalesce = true");
    writer.with(at, "event", [host], &keys);
}

/// `z` handles each event of its downtime, unless that is over 10 minutes old.
fn catch_up(draw: &mut Draw, writer: &mut ScenarioWriter) -> u64 {
    writer.on(BEGIN, draw.one_of(&["leave", "stop", "crash"]), ["z"]);
    send(writer, BEGIN + 5_000, "c", "poweroff");
    let is_long = draw.chance(50);
    let mut at = BEGIN + 6_000 + if is_long { EXPIRES } else { 0 };
    let count = 1 + draw.below(5);
    for _ in 0..count {
        at += 1 + draw.below(5_000);
        send(writer, at, draw.one_of(&["a", "c"]), "register");
        at += 500;
    }
    stream(draw, writer, at);
    let returns = at + 1_000 + draw.below(10_000);
    writer.on(returns, "restart", ["z"]);
    if draw.chance(50) {
        let joins = returns + 1 + draw.below(200);
        writer.with(joins, "join", ["z"], "targets = [\"c\"]");
    }
    writer.expect_event(["z"], "poweroff", u64::from(!is_long));
    writer.expect_event(["z"], "register", count);
    returns
}

/// `z` crashes again and again while it catches up, perhaps on a slow disk.
fn crashes(draw: &mut Draw, writer: &mut ScenarioWriter) -> u64 {
    let write_takes = draw.one_of(&[5, 50, 300]);
    let slow = format!("by = \"{write_takes}ms\"");
    writer.with(BEGIN, "disk_slow", ["z"], &slow);
    writer.on(BEGIN, "stop", ["z"]);
    send(writer, BEGIN + 5_000, "c", "kill");
    stream(draw, writer, BEGIN + 5_500);
    let mut at = BEGIN + 8_000;
    for _ in 0..2 + draw.below(4) {
        writer.on(at, "restart", ["z"]);
        at += 1 + draw.below(4 * write_takes);
        writer.on(at, "crash", ["z"]);
        at += 1_000 + draw.below(3_000);
    }
    writer.on(at, "restart", ["z"]);
    at
}

/// The last event has a lower Lamport time than the earlier ones.
fn cut_off_sender(draw: &mut Draw, writer: &mut ScenarioWriter) -> u64 {
    writer.on(BEGIN, "cut", ["z", "*"]);
    let mut at = BEGIN;
    for _ in 0..1 + draw.below(4) {
        at += 1 + draw.below(10_000);
        send(writer, at, "a", "deploy");
    }
    at += 4_000 + draw.below(20_000);
    send(writer, at, "z", "deploy");
    stream(draw, writer, at);
    let heals = at + draw.below(15_000);
    writer.on(heals, "heal", "all");
    writer.expect(&format!(
        "events = {{ kind = \"user\", name = \"deploy\", payload = \"{at}\", count = 1 }}"
    ));
    heals
}

/// A partition keeps an event from the side on which `z` starts afresh, and gossip brings it among new ones.
fn old_event(draw: &mut Draw, writer: &mut ScenarioWriter) -> u64 {
    writer.on(BEGIN, "crash", ["z"]);
    writer.on(BEGIN, "cut", ["a", "*"]);
    send(writer, BEGIN + 1_000, "a", "reboot");
    let starts = BEGIN + 5_000 + draw.below(30_000);
    writer.with(starts, "restart", ["z"], "join = [\"c\"]");
    stream(draw, writer, starts + 1_000);
    let heals = starts + 2_000 + draw.below(10_000);
    writer.on(heals, "heal", "all");
    writer.expect_event(["z"], "reboot", 0);
    writer.expect_event(["b", "c", "y"], "reboot", 1);
    heals
}

/// `c` has joined after the events of its own cluster, so an old event of the other one is below its mark.
fn merge(draw: &mut Draw, writer: &mut ScenarioWriter) -> u64 {
    writer.with(1_000, "join", ["b"], "targets = [\"a\"]");
    writer.with(1_000, "join", ["z"], "targets = [\"y\"]");
    writer.with(
        3_000,
        "event",
        ["a"],
        "name = \"past\", count = 20, coalesce = false",
    );
    writer.with(BEGIN, "join", ["c"], "targets = [\"a\"]");
    send(writer, BEGIN + 5_000, "y", "wipe");
    let merges = BEGIN + 5_000 + EXPIRES + draw.below(60_000);
    stream(draw, writer, merges - 5_000);
    let (host, target) = draw.one_of(&[("a", "y"), ("c", "z")]);
    writer.with(merges, "join", [host], &format!("targets = [{target:?}]"));
    writer.expect_event(["c"], "wipe", 0);
    merges
}
