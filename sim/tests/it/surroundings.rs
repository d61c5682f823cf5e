//! Firewalls, gateways, volumes, slow processors, rolling restarts and suspects in scenarios.

use villein_sim::play::Outcome;
use villein_sim::results::timeline::Entry;

use super::{expects, joined, met, play, play_with, steps};

const SECOND: u64 = 1_000_000_000;
const BOTH: [&str; 2] = ["like=villein", "like=serf-0.9"];

/// Returns the steps that a run has performed, with their times in milliseconds.
fn performed(outcome: &Outcome) -> Vec<(u64, &str)> {
    let entries = outcome.timeline.entries().iter();
    let steps = entries.filter_map(|(at, entry)| match entry {
        Entry::Step { text } => Some((at.as_nanos() / 1_000_000, text.as_str())),
        _ => None,
    });
    steps.collect()
}

/// Returns the causes of the reports of a run.
fn causes(outcome: &Outcome) -> String {
    let entries = outcome.timeline.entries().iter();
    let causes = entries.filter_map(|(_, entry)| match entry {
        Entry::Member { cause, .. } => Some(format!("{}\n", cause.as_ref()?)),
        _ => None,
    });
    causes.collect()
}

#[test]
fn a_stateful_firewall_lets_only_answers_in() {
    let text = |filter| {
        joined("a b", "60s", "")
            + &steps(&[(
                "5s",
                &format!("link = {{ to = \"b\", block = \"all\", {filter} }}"),
            )])
            + &expects(&[
                "at = \"b\"\nnever_events = [\"member-failed\"]",
                "at = \"a\"\nnever = { sees = { b = \"suspect\" } }",
            ])
    };
    for like in BOTH {
        let failed = |filter| {
            Vec::from_iter(
                play_with(&text(filter), &[like])
                    .unmet
                    .iter()
                    .map(|unmet| unmet.index),
            )
        };
        assert_eq!(failed("stateful = true"), [0; 0], "{like}");
        // The acks for b arrive within that time, and the pings of a do not.
        assert_eq!(failed("stateful = \"1ms\""), [1], "{like}");
        assert_eq!(failed("stateful = false"), [1, 0], "{like}");
    }
}

#[test]
fn a_memory_without_a_filter_gives_a_warning() {
    let warnings = super::warnings(&play(&joined("a b", "2s", "[link]\nstateful = true")));
    assert_eq!(warnings, ["warning: stateful has no effect without block"]);
}

#[test]
fn waiting_for_a_host_that_never_runs_under_its_name_gives_a_warning() {
    let text = joined("a b spare", "9s", "[[node]]\nname = \"spare\"\ndown = true")
        + &expects(&["sees = { \"*\" = \"alive\" }"]);
    let warnings = |step| super::warnings(&play(&(text.clone() + &steps(&[("1s", step)]))));
    let moved = warnings("restart = { nodes = \"spare\", as = \"b\" }");
    let ending = "no process is ever named spare; leave it out, or add spare = \"none\"";
    assert!(moved.iter().any(|it| it.ends_with(ending)), "{moved:?}");
    assert_eq!(warnings("restart = \"spare\""), [""; 0]);
}

#[test]
fn a_setting_for_all_links_leaves_the_rules_for_some_as_they_are() {
    let text = joined(
        "a b c",
        "30s",
        "[[link]]\nloss = \"100%\"\n[[link]]\nto = \"c\"\nloss = \"100%\"",
    ) + &expects(&["at = \"a\"\nsees = { b = \"alive\", c = \"failed\" }"]);
    met(&play_with(&text, &["loss=0%"]));
}

#[test]
fn a_setting_for_all_links_also_leaves_a_rule_alone_that_a_general_one_follows() {
    let links = "[[link]]\nto = \"c\"\nloss = \"100%\"\n[[link]]\ndelay = \"1ms\"";
    let text = joined("a b c", "30s", links) + &expects(&["at = \"a\"\nsees = { c = \"failed\" }"]);
    met(&play_with(&text, &["loss=1%"]));
}

#[test]
fn a_setting_replaces_a_rule_that_names_all_hosts() {
    let links = "[[link]]\nfrom = \"*\"\nto = [\"b\", \"a\"]\nloss = \"100%\"";
    let text = joined("a b", "30s", links) + &expects(&["never_events = [\"member-failed\"]"]);
    met(&play_with(&text, &["loss=0%"]));
}

#[test]
fn a_setting_with_its_section_keeps_the_other_keys_there() {
    let text = joined("a b", "9s", "config = { probe_interval = \"3s\" }");
    let digest = |setting| play_with(&text, &[setting]).digest;
    assert_eq!(
        digest("config.suspicion_mult=5"),
        digest("suspicion_mult=5")
    );
}

#[test]
fn loss_gives_no_warning_if_it_is_switched_off_or_hits_only_streams() {
    let text = "[run]\nuntil = \"9s\"\n[cluster]\ncount = 2\n[link]\nloss = \"30%\"";
    for setting in ["loss=0%", "loss=100%"] {
        assert_eq!(
            super::warnings(&play_with(text, &[setting])),
            [""; 0],
            "{setting}"
        );
    }
}

#[test]
fn forbidding_something_about_a_member_that_never_exists_fails() {
    for what in [
        "never = { sees = { spare = \"failed\" } }",
        "events = { kind = \"member-failed\", of = \"spare\", count = 0 }",
    ] {
        let text = joined("a b spare", "2s", "[[node]]\nname = \"spare\"\ndown = true");
        let seen = play(&(text + &expects(&[what]))).unmet[0].seen();
        assert!(seen.contains("no process is ever named spare"), "{what}");
    }
}

#[test]
fn a_stateful_firewall_passes_the_streams_that_its_host_opens() {
    let join = |from, to| format!("join = {{ nodes = \"{from}\", targets = \"{to}\" }}");
    let text = joined(
        "a b",
        "30s",
        "[[link]]\nto = \"b\"\nblock = \"tcp\"\nstateful = true",
    ) + &steps(&[("1s", &join("a", "b")), ("1s", &join("b", "a"))])
        + &expects(&[
            "at = \"a\"\nreplies = \"contacted 0\"",
            "at = \"b\"\nreplies = \"contacted 1\"",
        ]);
    met(&play(&text));
}

#[test]
fn hosts_behind_a_gateway_reach_each_other_and_are_reached_only_if_it_forwards() {
    let text = |nat| {
        joined(
            "a b c",
            "60s",
            &format!("[[node]]\nname = [\"b\", \"c\"]\nnat = {nat}"),
        ) + &expects(&[
            "at = \"a\"\nnever = { sees = { b = \"suspect\" } }",
            "at = \"b\"\nlogs = { contains = \"Suspect c\", count = 0 }",
        ])
    };
    for like in BOTH {
        met(&play_with(&text("{ forward = true }"), &[like]));
        let closed = play_with(&text("true"), &[like]);
        assert!(
            closed.faults.unmapped > 0 && closed.broken.is_none(),
            "{like}"
        );
        assert_eq!(
            Vec::from_iter(closed.unmet.iter().map(|unmet| unmet.index)),
            [0],
            "{like}"
        );
    }
}

#[test]
fn an_answer_to_the_port_of_a_gateway_comes_in_until_its_timeout() {
    // The acks for an agent with `bind` go to the source of its ping, and take 0.4 ms there and back.
    let suspects = |timeout| {
        let text = joined(
            "a b",
            "2s",
            &format!(
                "any_address = false\nconfig = {{ stream_ping = false }}\n[[node]]\nname = \"b\"\nnat = {{ timeout = {timeout:?} }}"
            ),
        ) + &expects(&["at = \"b\"\nlogs = \"Suspect a\""]);
        play(&text).unmet.is_empty()
    };
    assert_eq!([suspects("1s"), suspects("0.1ms")], [false, true]);
}

#[test]
fn an_advertised_address_that_no_host_has_is_named_as_the_cause() {
    let text = "[run]\nuntil = \"60s\"\n[cluster]\nnodes = [\"a\", \"b\", \"c\"]\n[[node]]\nname = \"c\"\nadvertise = \"172.17.0.2\"\n";
    for like in BOTH {
        let causes = causes(&play_with(text, &[like]));
        assert!(
            causes.contains("to c reached no host: it advertises 172.17.0.2:7946"),
            "{like}: {causes}"
        );
    }
}

#[test]
fn a_disk_follows_the_name_to_another_host_if_the_cluster_says_so() {
    let text = joined("a b c", "30s", "tags_file = true")
        + &steps(&[
            ("1s", "tags = { nodes = \"b\", set = { volume = \"b\" } }"),
            ("1s", "tags = { nodes = \"c\", set = { volume = \"c\" } }"),
            ("5s", "leave = [\"b\", \"c\"]"),
            ("10s", "restart = { nodes = \"b\", as = \"c\" }"),
            ("10s", "restart = { nodes = \"c\", as = \"b\" }"),
        ])
        + &expects(&["tags = { b = { volume = \"b\" }, c = { volume = \"c\" } }"]);
    for like in BOTH {
        met(&play_with(&text, &[like, "disk_follows=name"]));
        assert_eq!(
            play_with(&text, &[like]).unmet[0].seen(),
            "a sees b: volume=c"
        );
    }
}

#[test]
fn a_slow_processor_delays_answers_until_it_is_freed() {
    let text = joined("a b c", "5m", "")
        + &steps(&[
            ("5s", "cpu_slow = { nodes = \"c\", by = \"2s\" }"),
            ("60s", "cpu_freed = \"c\""),
        ])
        + &expects(&[
            "by = \"60s\"\nat = \"a\"\nlogs = \"Suspect c\"",
            "from = \"3m\"\nlogs = { contains = \"Suspect\", count = 0 }",
            "converged = true",
        ]);
    for like in BOTH {
        let outcome = play_with(&text, &[like]);
        met(&outcome);
        assert!(
            (20..=28).contains(&outcome.faults.slow_inputs),
            "{like}: {:?}",
            outcome.faults
        );
    }
    met(&play(&text));
}

#[test]
fn an_overloaded_processor_still_reads_its_commands() {
    let text = joined("a b c d e f g h", "2m", "")
        + &steps(&[
            ("5s", "cpu_slow = { nodes = \"c\", by = \"200ms\" }"),
            ("20s", "event = { nodes = \"c\", name = \"deploy\" }"),
        ])
        + &expects(&["at = \"a\"\nevents = { kind = \"user\", name = \"deploy\", count = 1 }"]);
    met(&play(&text));
}

#[test]
fn a_jump_of_the_wall_clock_shows_in_the_log_and_moves_no_timer() {
    let text =
        |jump: &[_]| joined("a b", "20s", "") + &steps(jump) + &steps(&[("5s", "crash = \"b\"")]);
    let jumped = play_with(
        &text(&[("1s", "wall_clock = { nodes = \"a\", by = \"-17520h\" }")]),
        &["logs=info"],
    );
    assert_eq!(jumped.digest, play_with(&text(&[]), &[]).digest);
    let is_marked = |(_, entry): &(_, Entry)| matches!(entry, Entry::Log { text, .. } if text.starts_with("(its clock -17520h) [INFO]"));
    assert!(jumped.timeline.entries().iter().any(is_marked));
}

#[test]
fn a_rolling_restart_waits_until_each_node_is_a_member() {
    let text = joined(
        "a b c",
        "60s",
        "any_address = false\nretry_join = { targets = [\"a\", \"c\"], interval = \"1s\" }",
    ) + &steps(&[
        ("1s", "unplug = \"b\""),
        (
            "2s",
            "rolling = { nodes = [\"b\", \"c\"], end = \"crash\", down = \"2s\", wait = \"5s\" }",
        ),
        ("20s", "plug = \"b\""),
    ]) + &expects(&["converged = true"]);
    let outcome = play(&text);
    met(&outcome);
    let [
        _,
        _,
        (2_000, "crash b"),
        (4_000, "restart b"),
        _,
        (end, "crash c"),
        (start, "restart c"),
    ] = performed(&outcome)[..]
    else {
        panic!("{:?}", performed(&outcome));
    };
    assert!(
        (25_000..28_000).contains(&end) && start == end + 2_000,
        "{end}"
    );
    let stuck = play(&text.replace("\nplug = \"b\"", "\npause = \"a\""));
    let warning = "at 60.00s rolling has done 0 of 2 nodes: b has not rejoined yet";
    assert!(
        super::warnings(&stuck)[0].ends_with(warning),
        "{:?}",
        super::warnings(&stuck)
    );
}

#[test]
fn a_rolling_restart_moves_hashicorps_agents_onto_new_hosts_with_villein() {
    let text = joined(
        "a b c x y z",
        "90s",
        "like = \"serf-0.9\"\n[[node]]\nname = \"x..z\"\ndown = true",
    ) + &steps(&[(
        "1s",
        "rolling = { nodes = \"a..c\", onto = \"x..z\", end = \"leave\", like = \"villein\" }",
    )]) + &expects(&[
        "addresses = { a = \"x\", b = \"y\", c = \"z\" }",
        "at = \"x..z\"\nlogs = \"encoding to native\"",
        "converged = true",
    ]);
    met(&play(&text));
}

#[test]
fn a_suspect_is_alive_too_and_is_seen_at_once() {
    let text = joined("a b c", "20s", "")
        + &steps(&[("1s", "pause = \"c\"")])
        + &expects(&[
            "by = \"4.5s\"\nat = \"a\"\nsees = { c = \"suspect\" }",
            "by = \"4.5s\"\nat = \"a\"\nsees = { c = \"alive\" }",
            "never = { sees = { c = \"suspect\" } }",
        ]);
    for like in BOTH {
        let outcome = play_with(&text, &[like]);
        let [unmet] = &outcome.unmet[..] else {
            panic!("{like}: {:?}", outcome.unmet);
        };
        assert!(
            unmet.seen().ends_with("sees c suspect")
                && (2 * SECOND..4 * SECOND).contains(&unmet.at.as_nanos()),
            "{unmet:?}"
        );
    }
}

#[test]
fn a_step_fails_if_and_only_if_it_has_no_effect() {
    for (first, second, reason) in [
        (
            "crash = \"c\"",
            "crash = \"c\"",
            Some("no process runs there"),
        ),
        (
            "crash = \"c\"",
            "leave = \"c\"",
            Some("no process runs there"),
        ),
        ("crash = \"c\"", "crash = [\"b\", \"c\"]", None),
        ("pause = \"b\"", "resume = \"c\"", Some("it is not frozen")),
        ("pause = \"b\"", "resume = \"*\"", None),
        (
            "cut = [[\"a\"], [\"b\"]]",
            "heal = [[\"a\"], [\"c\"]]",
            Some("nothing is cut there"),
        ),
        ("cut = [[\"a\"], [\"b\"]]", "heal = \"all\"", None),
        ("unplug = \"a\"", "heal = \"all\"", Some("nothing is cut")),
        (
            "unplug = \"a\"",
            "plug = \"b\"",
            Some("it is not unplugged"),
        ),
        (
            "link = { loss = \"50%\" }",
            "link = { to = \"a\", loss = \"50%\" }",
            Some("the links already have these settings"),
        ),
        (
            "pause = \"a\"",
            "cpu_freed = \"a\"",
            Some("the CPU is not slow"),
        ),
        (
            "pause = \"a\"",
            "cpu_slow = { nodes = \"b\", by = \"0s\" }",
            Some("its time is zero"),
        ),
        (
            "pause = \"a\"",
            "dns = { \"a.example\" = [\"a\"] }",
            Some("no join target has that name"),
        ),
        (
            "join = { nodes = \"a\", targets = \"a.example:7946\" }",
            "dns = { \"a.example\" = [\"a\"] }",
            None,
        ),
        (
            "pause = \"a\"",
            "disk_freed = \"a\"",
            Some("the disk has no fault"),
        ),
        (
            "stall = { nodes = \"a\", activities = [\"receiver\"] }",
            "unstall = \"a\"",
            None,
        ),
    ] {
        let script = steps(&[("1s", first), ("6s", second)]);
        let idle = play(&joined("a b c", "12s", &script)).idle_steps;
        let found = idle.iter().map(|it| (it.line, it.problem.to_string()));
        let found = Vec::from_iter(found);
        let reasons = found
            .iter()
            .map(|(line, text)| (*line, text.rsplit(": ").next()));
        assert!(
            reasons.eq(reason.map(|it| (11, Some(it)))),
            "{second}: {idle:?}"
        );
    }
}

#[test]
fn of_two_faults_that_each_suffice_the_earlier_one_is_named_as_the_cause() {
    let (crash, off) = ("crash = \"c\"", r#"crash = { nodes = "c", power = true }"#);
    let (cut, unplug) = (r#"cut = [["c"], ["a", "b"]]"#, "unplug = \"c\"");
    for (first, second) in [
        (cut, crash),
        (crash, cut),
        (unplug, crash),
        (off, crash),
        (crash, off),
    ] {
        let faults = steps(&[("1s", first), ("1001ms", second)]);
        let causes = causes(&play(&(joined("a b c", "30s", "") + &faults)));
        assert!(
            causes.contains("(line 9)") && !causes.contains("(line 12)"),
            "{first}, {second}: {causes}"
        );
    }
}

#[test]
fn an_explicit_packet_size_of_1200_is_a_limit() {
    let event = format!(
        "event = {{ nodes = 'a', name = 'e', coalesce = false, payload = '{}' }}",
        "x".repeat(1250)
    );
    let script = steps(&[("1s", "link = { mtu = 1200 }"), ("5s", &event)]);
    for (setting, is_limit) in [("", false), ("packet_bytes = 1200,", true)] {
        let more =
            format!("compress = false\nconfig = {{ {setting} user_event_bytes = 2000 }}\n{script}");
        assert_eq!(
            play(&joined("a b c", "10s", &more)).faults.oversized == 0,
            is_limit
        );
    }
}
