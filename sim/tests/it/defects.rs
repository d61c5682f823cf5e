//! Plants defects in a running world, to show that the safety rules catch them unless a fault excuses them.

use std::time::Duration;

use villein_core::{
    Event, Input, LamportTime, Log, MemberEventKind, MemberInfo, Node, Output, QueryEvent, QueryId,
    QueryKey, Saved, Seed, Status, Stimulus,
};
use villein_sim::scenario::{HostId, Scenario};
use villein_sim::testing::World;

/// Runs a scenario for some seconds. No rule may be broken.
fn run_for(scenario: &Scenario, seconds: u64) -> World<'_> {
    let mut world = World::checked(scenario, 1);
    world.run_for(Duration::from_secs(seconds));
    assert_eq!(world.broken(), None);
    world
}

fn scenario(nodes: &str, more: &str) -> Scenario {
    let text = format!("[run]\nuntil = \"60s\"\n[cluster]\nnodes = {nodes}\n{more}");
    Scenario::parse("reach", &text).unwrap_or_else(|error| panic!("{error}"))
}

/// Runs a cluster of three nodes with these steps for 30 seconds, then lets `a` report `b` as
/// failed. Returns `true` if the check catches the report.
fn is_caught(steps: &str) -> bool {
    report_breaks("a healthy, reachable member does not fail", 30, steps)
}

fn report_breaks(rule: &str, seconds: u64, steps: &str) -> bool {
    let more = format!("start = \"joined\"\nencrypt = true\n{steps}");
    let scenario = scenario(r#"["a", "b", "c"]"#, &more);
    let mut world = run_for(&scenario, seconds);
    let node = world.node(HostId(0)).expect("it runs");
    assert_eq!(node.status(&"a".into()), Status::Alive, "{steps}");
    let member = MemberInfo {
        status: Status::Failed,
        ..node.member(&"b".into()).expect("it is listed").info
    };
    let event = Event::Members {
        kind: MemberEventKind::Failed,
        members: vec![member],
    };
    world.forge(HostId(0), Output::Event(event.into()));
    is_broken(&world, rule)
}

fn is_broken(world: &World<'_>, rule: &str) -> bool {
    world.broken().is_some_and(|broken| broken.rule == rule)
}

#[test]
fn a_defect_that_a_node_logs_is_caught_at_once() {
    let scenario = scenario(r#"["a"]"#, "");
    let mut world = run_for(&scenario, 1);
    let defect = Log::Defect("somewhere".into());
    world.forge(HostId(0), Output::Log(defect.into()));
    assert!(is_broken(&world, "the node's own invariants hold"));
}

#[test]
fn a_node_is_checked_once_more_when_its_process_ends() {
    let scenario = scenario(r#"["a"]"#, "");
    let mut world = run_for(&scenario, 1);
    let at = world.now();
    let node = world.node(HostId(0)).expect("it runs");
    node.provoke_defect();
    let _ = node.handle(Input {
        at,
        stimulus: Stimulus::Tick,
    });
    world.power_off(HostId(0));
    assert!(is_broken(&world, "the node's own invariants hold"));
}

fn step(at: &str, verb: &str) -> String {
    format!("[[step]]\nat = \"{at}\"\n{verb}\n")
}

#[test]
fn a_false_report_is_caught_when_nothing_has_been_wrong_between_the_two() {
    assert!(is_caught(""));
    // A fault that ended long ago, or that hit other nodes, does not excuse the report.
    assert!(is_caught(
        &(step("20s", "cut = [[\"a\"], [\"b\"]]") + &step("20.5s", "heal = \"all\""))
    ));
    assert!(is_caught(&step("29s", "cut = [[\"a\", \"b\"], [\"c\"]]")));
    assert!(is_caught(&step("29s", "pause = [\"c\"]")));
    assert!(is_caught(&step(
        "29s",
        "link = { from = [\"a\"], to = [\"c\"], loss = \"50%\" }"
    )));
    assert!(is_caught(&step(
        "29s",
        "link = { delay = \"1ms..50ms\", duplicate = \"10%\", block = \"tcp\" }"
    )));
}

#[test]
fn a_member_that_keeps_its_neighbours_and_is_missing_in_a_list_for_long_is_caught() {
    assert_eq!(seconds_until_missing(r#"["a", "b", "c"]"#), 30);
    // In a large cluster, the list first has to wait for its turn.
    let allowed = 4 * 17 + 2 * 30;
    assert!((allowed..allowed + 17).contains(&seconds_until_missing(r#"["n1..n17"]"#)));
}

/// Empties the list of the first node, and returns the time until the check catches that.
fn seconds_until_missing(nodes: &str) -> u64 {
    let scenario = scenario(nodes, "start = \"joined\"\n");
    let mut world = run_for(&scenario, 40);
    let at = world.now();
    let node = world.node(HostId(0)).expect("it runs");
    assert_eq!(node.members().len(), scenario.nodes.len());
    // An empty member list, as an attack might leave it.
    let config = node.config().clone();
    *node = Node::new(config, Seed::simulated(9), at, Saved::default()).expect("it is valid");
    let _ = node.handle(Input {
        at,
        stimulus: Stimulus::Tick,
    });
    let is_caught = |_: &u64| {
        world.skip_second();
        is_broken(&world, "a healthy, reachable member keeps its place")
    };
    (0..1_000).find(is_caught).expect("it is caught")
}

#[test]
fn a_silent_member_of_a_healthy_cluster_is_caught() {
    let (nodes, joined) = (r#"["a", "b", "c"]"#, "start = \"joined\"\n");
    let blocked = "[link]\nfrom = \"a\"\nto = \"b\"\nblock = \"udp\"";
    let blocked = scenario(nodes, &format!("{joined}{blocked}"));
    let mut alarmed = run_for(&blocked, 100);
    let healthy = scenario(nodes, joined);
    let mut world = run_for(&healthy, 100);
    let has_alarm = |world: &mut World<'_>| {
        (0..3).any(|_| {
            world.skip_second();
            is_broken(world, "a healthy cluster raises no alarm")
        })
    };
    assert!(!has_alarm(&mut world));
    std::mem::swap(
        world.node(HostId(0)).expect("it runs"),
        alarmed.node(HostId(0)).expect("it runs"),
    );
    assert!(has_alarm(&mut world));
}

#[test]
fn a_query_that_reaches_a_member_outside_its_filter_is_caught() {
    let query = step(
        "50s",
        "query = { nodes = \"a\", name = \"q\", for = \"b\" }",
    );
    let scenario = scenario(r#"["a", "b", "c"]"#, &query);
    for (host, is_target) in [(HostId(1), true), (HostId(2), false)] {
        let mut world = run_for(&scenario, 1);
        let event = QueryEvent {
            key: QueryKey {
                ltime: LamportTime(0),
                id: QueryId(1),
            },
            from: "a".into(),
            name: b"q".as_slice().into(),
            payload: Box::default(),
        };
        world.forge(host, Output::Event(Event::Query(event).into()));
        assert_eq!(
            is_broken(&world, "a filtered query reaches only its targets"),
            !is_target
        );
    }
}

#[test]
fn a_member_that_restarts_while_streams_are_blocked_may_miss_others() {
    let steps = step("5s", "link = { block = \"tcp\" }") + &step("10s", "restart = [\"b\"]");
    let scenario = scenario(r#"["a", "b"]"#, &steps);
    let mut world = run_for(&scenario, 59);
    let mut lists =
        |host, name: &str| world.node(host).expect("it runs").status(&name.into()) == Status::Alive;
    assert!(lists(HostId(0), "b") && !lists(HostId(1), "a"));
}

#[test]
fn a_report_after_a_fault_between_the_two_is_no_defect() {
    for (begin, end) in [
        ("cut = [[\"a\"], [\"b\"]]", "heal = \"all\""),
        (
            "cut_one_way = { from = [\"b\"], to = [\"a\"] }",
            "heal = [[\"a\"], [\"b\"]]",
        ),
        ("pause = [\"b\"]", "resume = [\"b\"]"),
        ("pause = [\"a\"]", "resume = [\"a\"]"),
        ("stall = [\"b\"]", "unstall = [\"b\"]"),
        ("unplug = [\"a\"]", "plug = [\"a\"]"),
        ("crash = [\"b\"]", "restart = [\"b\"]"),
        (
            "clock = { nodes = [\"a\"], forward = \"1s\" }",
            "clock = { nodes = [\"b\"], forward = \"1s\" }",
        ),
        ("link = { loss = \"1%\" }", "link = { loss = \"0%\" }"),
        ("link = { corrupt = \"1%\" }", "link = { corrupt = \"0%\" }"),
        (
            "link = { truncate = \"1%\" }",
            "link = { truncate = \"0%\" }",
        ),
        ("link = { clog = \"1ms\" }", "link = { clog = \"0s\" }"),
        ("link = { block = \"udp\" }", "link = { block = \"none\" }"),
        ("link = { mtu = 500 }", "link = { mtu = \"none\" }"),
        ("link = { delay = \"200ms\" }", "link = { delay = \"1ms\" }"),
    ] {
        let begun = step("27.5s", begin);
        assert!(!is_caught(&begun), "{begin}");
        assert!(!is_caught(&(begun + &step("28s", end))), "{begin}, {end}");
    }
}

#[test]
fn members_that_left_or_were_forced_to_leave_may_be_reported() {
    assert!(!is_caught(&step(
        "20s",
        "leave = { nodes = [\"b\"], stay = true }"
    )));
    assert!(!is_caught(&step(
        "20s",
        "force_leave = { nodes = [\"c\"], target = \"b\" }"
    )));
}

#[test]
fn a_member_that_missed_a_change_of_keys_may_be_reported() {
    let [install, change, remove] = [
        "install = \"second\"",
        "use = \"second\"",
        "remove = \"first\"",
    ]
    .map(|what| format!("key = {{ nodes = [\"a\"], {what} }}"));
    assert!(is_caught(
        &(step("1s", &install) + &step("6s", &change) + &step("11s", &remove))
    ));
    let missed = step("1s", "pause = [\"b\"]")
        + &step("2s", &install)
        + &step("7s", &change)
        + &step("12s", &remove);
    assert!(!is_caught(
        &(missed + &step("17s", "restart = { nodes = [\"b\"], join = [] }"))
    ));
}

#[test]
fn a_false_report_about_a_member_that_others_reach_is_caught() {
    let rule = "a member that others reach does not fail";
    assert!(report_breaks(rule, 30, &step("1s", "cut = [['a'], ['b']]")));
    // Without `ask_first`, the suspicions of all nodes must have expired first.
    let believing = &("config = { ask_first = false }\n".to_owned()
        + &step("0s", "unplug = '*'")
        + &step("0.1s", "plug = '*'"));
    assert!(!report_breaks(rule, 30, believing));
    assert!(report_breaks(rule, 59, believing));
    let slow = "[[node]]\nname = 'c'\nconfig = { suspicion_mult = 8 }";
    assert!(!report_breaks(rule, 59, &format!("{believing}{slow}")));
}
