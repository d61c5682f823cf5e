//! The rules in which the model follows the agent. `dev/conformance/` compares them with real ones.

use std::collections::BTreeSet;

use villein_core::{GossipAddr, Time};
use villein_daemon::config::{AgentConfig, CommandLine, check_serf, plan, start_options};
use villein_sim::play::play_once;
use villein_sim::report;
use villein_sim::scenario::{Concurrency, HostId, Scenario};
use villein_sim::testing::World;

use crate::{expects, joined, met, play, play_with, run, steps, warnings, write};

const SLOW_HANDLER: &str = "answers = { slow = { payload = 'x', after = '2s' } }\n";

fn snapshot(text: &str) -> String {
    let scenario = Scenario::parse("x", text).unwrap();
    report::snapshot(&scenario, &play_once(&scenario, 1))
}

#[test]
fn a_node_has_the_settings_of_the_daemon() {
    let tuned = r#", "profile": "wan", "replay_on_join": true, "event_handler_concurrency": 3, "run_concurrency": 2"#;
    let file = "agent_config = 'agent.json'";
    for (settings, keys) in [("", ""), ("", file), (tuned, file)] {
        let dir = tempfile::tempdir().unwrap();
        let json = format!(r#"{{"node_name": "a"{settings}}}"#);
        write(&dir, "agent.json", &json);
        write(&dir, "x.toml", &joined("a", "1s", keys));
        let mut line = CommandLine::default();
        line.flags.config_paths.push(dir.path().join("agent.json"));
        let mut agent = AgentConfig::load(&line).unwrap();
        let concurrency = Concurrency {
            events: agent.checked.event_handler_concurrency,
            runs: agent.checked.run_concurrency,
        };
        let (plan, stored) = (plan(&agent).unwrap(), check_serf(&mut agent).unwrap());
        let mut daemon = start_options(agent, plan, stored, line).driver;

        // The one exception: only this lets a node encrypt with a reproducible seed.
        daemon.config.simulation = true;
        // These are no differences. The driver sets them when it opens its files and sockets.
        assert_eq!(
            (daemon.advertise, daemon.bind.ip().is_unspecified()),
            (None, true)
        );
        daemon.config.advertise = GossipAddr::in_16_bytes("10.0.0.1:7946".parse().unwrap());
        daemon.config.sends_from_advertise = false;
        assert_eq!(daemon.files.snapshot, None);
        daemon.config.serf.snapshot = None;
        daemon.config.bind_port = Some(daemon.bind.port());

        let scenario = Scenario::load(&dir.path().join("x.toml")).unwrap();
        let mut world = World::checked(&scenario, 1);
        let configs = [world.node(HostId(0)).unwrap().config(), &daemon.config];
        let [simulated, real] = configs.map(|it| format!("{it:?}"));
        assert_eq!(simulated, real);
        assert_eq!(scenario.nodes[0].concurrency, concurrency);
    }
}

#[test]
fn the_age_of_a_joined_cluster_depends_on_the_seed() {
    let text = joined("a b c", "5s", "") + &expects(&["never_events = ['member-join']"]);
    let scenario = Scenario::parse("x", &text).unwrap();
    let age = |seed| World::checked(&scenario, seed).now().since(Time::ZERO);
    let quarters = BTreeSet::from_iter((0..20).map(|seed| age(seed).as_secs() / 16));
    assert_eq!(quarters, [0, 1, 2, 3].into());
    met(&play_once(&scenario, 1));
}

#[test]
fn an_old_cluster_has_resolved_its_join_targets() {
    let retry = "retry_join = { targets = ['seed.example'], interval = '1s', max = 1 }";
    let text = joined("a b", "5s", retry);
    let (code, output) = run(&text, "");
    assert!(
        code == 1 && output.contains("give it a target that runs"),
        "{output}"
    );
    met(&play(
        &(text + &steps(&[("0s", "dns = { 'seed.example' = ['a', 'b'] }")])),
    ));
}

#[test]
fn ageing_uses_up_no_join_attempts() {
    let retry = "retry_join = { targets = ['seed.example'], interval = '5s', max = 1 }";
    let text = joined("a b", "10s", retry)
        + &steps(&[("0.5s", "dns = { 'seed.example' = ['a', 'b'] }")])
        + &expects(&["shutdown = []"]);
    let (code, output) = run(&text, "--seeds 0..5");
    assert_eq!(code, 0, "{output}");
}

#[test]
fn a_waiting_event_is_not_delivered_yet() {
    let text = joined("a b", "5s", SLOW_HANDLER)
        + &steps(&[
            ("1s", "query = { nodes = 'a', name = 'slow' }"),
            (
                "1.5s",
                "event = { nodes = 'a', name = 'e', coalesce = false }",
            ),
        ])
        + &expects(&["by = '2.5s'\ndelivered = true", "delivered = true"]);
    let outcome = play(&text);
    assert_eq!((outcome.unmet.len(), outcome.met), (1, 1));
}

#[test]
fn a_new_process_with_a_snapshot_waits_for_an_old_query_handler() {
    let text = joined("a b", "5s", &format!("{SLOW_HANDLER}snapshot = true"))
        + &steps(&[
            ("1s", "query = { nodes = 'a', name = 'slow' }"),
            ("1.5s", "restart = 'b'"),
            (
                "2s",
                "event = { nodes = 'a', name = 'e', coalesce = false }",
            ),
        ])
        + &expects(&["at = 'b'\nfrom = '3s'\nevents = { kind = 'user', count = 1 }"]);
    met(&play(&text));
    assert_eq!(play_with(&text, &["snapshot=false"]).met, 0);
}

#[test]
fn a_tie_with_the_quiet_period_goes_either_way() {
    let event = "every = '1s'\ntimes = 2\nevent = { nodes = 'a', name = 'e' }";
    let text = joined("a", "5s", "")
        + &steps(&[("1s", event)])
        + &expects(&["events = { kind = 'user', count = 1 }"]);
    let scenario = Scenario::parse("x", &text).unwrap();
    let results = BTreeSet::from_iter((0..10).map(|seed| play_once(&scenario, seed).met));
    assert_eq!(results, [0, 1].into());
}

#[test]
fn a_handler_that_needs_all_of_its_timeout_is_too_late() {
    let text = joined("a b", "10s", SLOW_HANDLER)
        + &steps(&[
            ("1s", "run = { nodes = 'a', name = 'slow', timeout = '2s' }"),
            (
                "5s",
                "query = { nodes = 'a', name = 'slow', timeout = '2s' }",
            ),
        ])
        + &expects(&[
            "at = 'a'\nreplies = '2 timeout'",
            "at = 'a'\nreplies = '0 answers'",
        ]);
    let (code, output) = run(&text, "--seeds 0..8");
    assert_eq!(code, 0, "{output}");
}

#[test]
fn the_senders_of_one_step_race_but_precede_the_next_step() {
    let query = ("1s", "query = { nodes = ['a', 'b'], name = 'slow' }");
    let results = |list: &[_], wanted| {
        let text = joined("a b", "6s", SLOW_HANDLER) + &steps(list) + &expects(&[wanted]);
        let scenario = Scenario::parse("x", &text).unwrap();
        BTreeSet::from_iter((0..40).map(|seed| play_once(&scenario, seed).met))
    };
    assert_eq!(
        results(&[query], "at = 'a'\nreplies = '2 answers'"),
        [0, 1].into()
    );
    let gets_both = "at = 'a'\nevents = { kind = 'query', count = 2 }";
    assert_eq!(
        results(&[query, ("1s", "crash = 'b'")], gets_both),
        [1].into()
    );
}

#[test]
fn a_move_takes_two_scans() {
    let moves = [
        ("1s", "move = 'c'"),
        ("30s", "move = 'b'"),
        ("32s", "move = 'b'"),
    ];
    let wanted = [
        "by = '5.9s'\nnever_events = ['member-join', 'member-update']",
        "by = '15s'\naddresses = { c = 'c' }",
        "from = '30s'\nnever_events = ['member-join', 'member-update']",
    ];
    met(&play(
        &(joined("a b c", "60s", "") + &steps(&moves) + &expects(&wanted)),
    ));
}

#[test]
fn queries_take_turns_up_to_the_concurrency() {
    let text = joined("a b", "10s", SLOW_HANDLER)
        + &steps(&[(
            "1s",
            "every = '100ms'\ntimes = 3\nquery = { nodes = 'a', name = 'slow' }",
        )]);
    let with_answers = |count| {
        text.clone()
            + &expects(&[&format!(
                "at = 'a'\nanswers = {{ name = 'slow', count = {count} }}"
            )])
    };
    met(&play(&with_answers(2)));
    met(&play_with(
        &with_answers(4),
        &["event_handler_concurrency=2"],
    ));
}

#[test]
fn a_run_keeps_events_waiting_unless_runs_have_their_own_queue() {
    let text = joined("a b", "10s", SLOW_HANDLER)
        + &steps(&[
            ("1s", "run = { nodes = 'a', name = 'slow' }"),
            (
                "2s",
                "event = { nodes = 'a', name = 'e', coalesce = false }",
            ),
        ]);
    let handled = |window| {
        text.clone()
            + &expects(&[&format!(
                "{window}\nevents = {{ kind = 'user', count = 1 }}"
            )])
    };
    met(&play(&handled("from = '3s'")));
    met(&play_with(&handled("by = '2.1s'"), &["run_concurrency=1"]));
}

#[test]
fn a_stop_leaves_waiting_events_to_the_next_process() {
    let text = joined(
        "a b",
        "20s",
        &format!("{SLOW_HANDLER}snapshot = true\nreplay = true"),
    ) + &steps(&[
        (
            "0.5s",
            "event = { nodes = 'a', name = 'handled', coalesce = false }",
        ),
        ("1s", "query = { nodes = 'a', name = 'slow' }"),
        (
            "1.5s",
            "event = { nodes = 'a', name = 'waiting', coalesce = false }",
        ),
        ("2s", "stop = 'b'"),
        ("5s", "restart = 'b'"),
    ]) + &expects(&[
        "at = 'b'\nfrom = '5s'\nevents = { kind = 'user', count = 1 }",
        "delivered = true",
    ]);
    met(&play(&text));
}

#[test]
fn a_leave_waits_for_the_last_handlers() {
    let text = joined("a b", "10s", &SLOW_HANDLER.replace("2s", "5s"))
        + &steps(&[
            ("1s", "query = { nodes = 'a', name = 'slow' }"),
            (
                "1.1s",
                "event = { nodes = 'a', name = 'e', coalesce = false }",
            ),
            ("1.2s", "leave = 'b'"),
        ])
        + &expects(&["at = 'b'\nfrom = '5.9s'\nevents = { kind = 'user', count = 1 }"]);
    met(&play(&text));
}

#[test]
fn a_stop_sends_the_accepted_events_first() {
    // An event of this size takes a stream, which an exit would cut short.
    let event = format!(
        "event = {{ nodes = 'a', name = 'e', payload = '{}' }}",
        "x".repeat(8_000)
    );
    let text = joined(
        "a b c",
        "10s",
        "config = { user_event_bytes = 9216 }\n[link]\ndelay = '50ms'",
    ) + &steps(&[("1s", &event), ("1s", "stop = 'a'")])
        + &expects(&["at = ['b', 'c']\nevents = { kind = 'user', count = 1 }"]);
    met(&play(&text));
}

#[test]
fn a_query_from_the_end_of_a_pause_is_answered() {
    let text = joined("a b c", "15s", "answers = { q = '1' }")
        + &steps(&[
            ("1s", "pause = 'c'"),
            ("5s", "query = { nodes = 'a', name = 'q' }"),
            ("5.5s", "resume = 'c'"),
        ])
        + &expects(&["at = 'a'\nanswers = { name = 'q', count = 3 }"]);
    met(&play(&text));
}

#[test]
fn a_pause_keeps_the_order_of_events() {
    let text = joined("a b c", "15s", "")
        + &steps(&[
            ("5s", "pause = 'b'"),
            ("5.1s", "query = { nodes = 'a', name = 'q' }"),
            (
                "5.2s",
                "event = { nodes = 'a', name = 'stop', coalesce = false }",
            ),
            (
                "5.21s",
                "event = { nodes = 'a', name = 'start', coalesce = false }",
            ),
            ("7s", "resume = 'b'"),
        ])
        + &expects(&["in_order = true"]);
    met(&play(&text));
}

#[test]
fn a_syn_is_repeated_after_seven_seconds() {
    let text = joined("a b", "15s", "").replace("joined", "apart")
        + &steps(&[
            ("0s", "cut = [['a'], ['b']]"),
            ("1s", "join = { nodes = 'b', targets = 'a' }"),
            ("7.5s", "heal = 'all'"),
        ])
        + &expects(&["at = 'b'\nfrom = '8s'\nby = '8.3s'\nreplies = 'contacted 1'"]);
    met(&play(&text));
}

#[test]
fn an_unplugged_host_reaches_only_itself() {
    let text = joined("a b", "3s", "")
        + &steps(&[
            ("1s", "unplug = 'a'"),
            ("2s", "join = { nodes = 'a', targets = ['a', 'b'] }"),
        ])
        + &expects(&["at = 'a'\nreplies = 'contacted 1'"]);
    met(&play(&text));
}

#[test]
fn hashicorps_agent_repeats_an_update_with_later_member_events() {
    let text = joined("a b c", "20s", "like = 'serf-0.9'")
        + &steps(&[
            ("4s", "tags = { nodes = 'b', set = { v = '1' } }"),
            ("8s", "event = { nodes = 'a', name = 'e' }"),
            ("12s", "leave = 'c'"),
        ])
        + &expects(&["at = 'a'\nevents = { kind = 'member-update', count = 2 }"]);
    met(&play(&text));
    assert_eq!(warnings(&play(&text)), [""; 0]);
}

#[test]
fn an_agent_that_has_to_choose_its_address_exits_on_an_unplugged_host() {
    let script = steps(&[
        ("1s", "unplug = 'b'"),
        ("3s", "restart = 'b'"),
        ("4s", "plug = 'b'"),
    ]);
    let text = joined("a b", "60s", "") + &script;
    let exited = expects(&["shutdown = ['b']", "at = 'a'\nsees = { b = 'failed' }"]);
    met(&play(&(text.clone() + &exited)));
    let started = expects(&["shutdown = []", "at = 'a'\nsees = { b = 'alive' }"]);
    met(&play_with(&(text + &started), &["any_address=false"]));
}

#[test]
fn a_snapshot_names_the_keys_if_they_differ() {
    let text = |keys| {
        joined("a b c", "10s", keys)
            + &steps(&[
                ("1s", "key = { nodes = 'a', install = 'second' }"),
                ("3s", "restart = 'c'"),
                ("6s", "key = { nodes = 'a', list = true }"),
            ])
    };
    let lost = snapshot(&text("encrypt = true"));
    for line in [
        "answered; first on 3 (primary on 3), second on 2\n",
        "keys of a,b: first (primary), second\n",
        "keys of c: first (primary)\n",
    ] {
        assert!(lost.contains(line), "{lost}");
    }
    assert!(!snapshot(&text("encrypt = true\nkeyring_file = true")).contains("keys of"));
}

#[test]
fn a_snapshot_shortens_long_values_and_still_shows_their_changes() {
    let with = |value: &str| {
        snapshot(
            &(joined("a b", "10s", &format!("answers = {{ q = '{value}' }}"))
                + &steps(&[
                    (
                        "1s",
                        &format!(
                            "event = {{ nodes = 'a', name = 'e{{}}', payload = '{value}', count = 5 }}"
                        ),
                    ),
                    (
                        "2s",
                        &format!("tags = {{ nodes = 'a', set = {{ t = '{value}' }} }}"),
                    ),
                    ("5s", "query = { nodes = 'a', name = 'q' }"),
                ])),
        )
    };
    let longest = "é".repeat(64);
    assert_eq!(with(&longest).matches(&longest).count(), 6);
    let [one, other] = ["x", "y"].map(|end| with(&format!("{longest}{end}")));
    assert_eq!(one.matches("… (129 bytes, crc32 ").count(), 6, "{one}");
    assert_eq!(one.matches(" and 4 more").count(), 2, "{one}");
    let changed = one
        .lines()
        .zip(other.lines())
        .filter(|(one, other)| one != other);
    assert_eq!(changed.count(), 6);
}

#[test]
fn an_event_at_boot_waits_for_the_join() {
    let text = joined(
        "a b",
        "30s",
        "retry_join = { targets = 'a' }\n[[node]]\nname = 'b'\ndown = true",
    ) + &steps(&[
        ("1s", "event = { nodes = 'a', name = 'booted', count = 3 }"),
        ("20s", "restart = 'b'"),
        (
            "20s",
            "event = { nodes = 'b', name = 'booted', payload = 'b' }",
        ),
    ]) + &expects(&["events = { kind = 'user', payload = 'b', count = 1 }"]);
    met(&play(&text));
}

#[test]
fn replay_applies_to_a_retry_join() {
    let keys = "replay = true\nretry_join = { targets = 'a' }";
    let scenario = Scenario::parse("x", &joined("a b", "1s", keys)).unwrap();
    assert!(scenario.nodes[1].serf.retry_join.as_ref().unwrap().replay);
}

#[test]
fn a_repeated_syn_can_be_a_little_late() {
    let text = joined("a b", "5s", "").replace("joined", "apart")
        + &steps(&[
            ("0s", "cut = [['a'], ['b']]"),
            ("1s", "join = { nodes = 'b', targets = 'a' }"),
            ("2.015s", "heal = 'all'"),
        ])
        + &expects(&["at = 'b'\nby = '2.1s'\nreplies = 'contacted 1'"]);
    let scenario = Scenario::parse("x", &text).unwrap();
    let results = BTreeSet::from_iter((0..10).map(|seed| play_once(&scenario, seed).met));
    assert_eq!(results, [0, 1].into());
}

#[test]
fn hashicorps_agent_prunes_a_live_member_before_it_tells_the_others() {
    let text = joined("a b c", "20s", "like = 'serf-0.9'")
        + &steps(&[
            ("1s", "pause = 'c'"),
            (
                "1s",
                "force_leave = { nodes = 'a', target = 'c', prune = true }",
            ),
        ])
        + &expects(&["at = 'a'\nfrom = '7s'\nreplies = 'force-leave'"]);
    met(&play(&text));
}
