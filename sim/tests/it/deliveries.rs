//! User events across restarts and partitions, the warnings about them, and the rule `delivered`.

use villein_sim::play::Verdict;

use super::{expects, joined, met, play, play_with, steps};

const CATCHES_UP: &str = "snapshot = { rejoin_after_leave = true }\nreplay = true";
const DELIVERED: &str = "delivered = true";
const NO_REPORT: &str = "logs = { contains = \"Missed user events\", count = 0 }";
const NO_WARNING: &str = "logs = { contains = \"No member confirmed\", count = 0 }";

/// Returns a step that sends `times` events at 25 per second.
fn stream(sender: &str, times: usize) -> String {
    let event = format!(
        "{{ nodes = [{sender:?}], name = {sender:?}, coalesce = false, payload = \"{{}}\" }}"
    );
    format!("every = \"40ms\"\ntimes = {times}\nevent = {event}")
}

fn burst(sender: &str, count: usize) -> String {
    format!(
        "event = {{ nodes = [{sender:?}], name = \"e\", coalesce = false, payload = \"{{}}\", count = {count} }}"
    )
}

fn check(cluster: String, script: &[(&str, &str)], wanted: &[&str]) {
    met(&play(&(cluster + &steps(script) + &expects(wanted))));
}

#[test]
fn a_restart_loses_no_event_of_the_other_side_of_a_partition() {
    for end in ["leave", "stop", "crash"] {
        let script = [
            ("4s", "cut = [[\"a\"], [\"b\", \"c\"]]"),
            ("5s", &stream("a", 50)),
            ("5s", &stream("b", 100)),
            ("10s", &format!("{end} = \"c\"")),
            ("15s", "restart = \"c\""),
            ("20s", "heal = \"all\""),
        ];
        let outcome =
            play(&(joined("a b c", "60s", CATCHES_UP) + &steps(&script) + &expects(&[DELIVERED])));
        met(&outcome);
        assert_eq!(outcome.owed.line(), "450 deliveries owed; excused: none");
    }
}

#[test]
fn events_survive_a_rolling_restart_for_a_member_that_is_down() {
    let script = [
        ("2s", "stop = \"c\""),
        ("5s", &burst("a", 1_000)),
        ("10s", "rolling = { nodes = [\"a\", \"b\"], wait = \"5s\" }"),
        ("40s", "restart = \"c\""),
    ];
    let all = "at = \"c\"\nevents = { kind = \"user\", count = 1000 }";
    check(joined("a b c", "60s", CATCHES_UP), &script, &[all]);
}

#[test]
fn missed_events_come_first_after_a_restart_and_after_any_partition() {
    let (sides, heal) = ("cut = [[\"a\", \"b\"], [\"c\", \"d\"]]", "heal = \"all\"");
    let (long, short) = (stream("a", 900), stream("c", 100));
    let (longer, crash, restart) = (stream("c", 490), "crash = \"d\"", "restart = \"d\"");
    for (back, script) in [
        ("13s", vec![("10s", crash), ("13s", restart)]),
        ("25s", vec![("4s", sides), ("5s", &longer), ("25s", heal)]),
        (
            "16s",
            vec![
                ("8s", sides),
                ("10s", "pause = \"d\""),
                ("12s", heal),
                ("16s", "resume = \"d\""),
            ],
        ),
        // The failure detector does not notice these.
        (
            "11s",
            vec![
                ("7s", &short),
                ("7s", crash),
                ("8s", sides),
                ("9s", restart),
                ("11s", heal),
            ],
        ),
        ("11s", vec![("7s", &short), ("8s", sides), ("11s", heal)]),
    ] {
        let script = [&[("5s", &*long)], &script[..]].concat();
        let in_order = format!("at = \"d\"\nfrom = {back:?}\nin_order = true");
        let cluster = joined("a b c d", "60s", CATCHES_UP) + "[link]\ndelay = \"20ms\"\n";
        check(cluster, &script, &[&in_order, DELIVERED]);
    }
}

#[test]
fn nothing_from_before_a_host_joined_is_reported() {
    // Only c keeps its disk in the power cut, and it comes back last.
    let script = [
        ("5s", &*burst("a", 1_000)),
        (
            "20s",
            "crash = { nodes = [\"a\", \"b\", \"c\"], power = true }",
        ),
        (
            "30s",
            "restart = { nodes = [\"a\", \"b\"], disk = \"lost\" }",
        ),
        ("40s", "restart = \"c\""),
        ("60s", "rolling = [\"b\"]"),
    ];
    check(
        joined("a b c", "15m", CATCHES_UP),
        &script,
        &[DELIVERED, NO_REPORT],
    );
}

#[test]
fn a_loss_is_reported_once_across_restarts() {
    let script = [
        ("2s", "stop = \"c\""),
        ("5s", &*burst("a", 600)),
        ("11m", "restart = \"c\""),
        ("12m", "rolling = [\"c\"]"),
    ];
    let report = "at = \"c\"\nlogs = { contains = \"Missed user events (count: 88,\", count = 1 }";
    check(
        joined("a b c", "25m", CATCHES_UP),
        &script,
        &[DELIVERED, report],
    );
}

#[test]
fn a_sender_warns_if_its_event_is_too_old_when_it_reconnects() {
    let cut = ("2s", "cut = [[\"a\", \"b\"], [\"c\"]]");
    let (history, fresh) = (
        burst("a", 600),
        "event = { nodes = [\"c\"], name = \"late\", coalesce = false }",
    );
    let script = [
        cut,
        ("5s", &history),
        ("11m", fresh),
        ("661s", "heal = \"all\""),
    ];
    let warning = "at = \"c\"\nlogs = \"(count: 1, LTime: 1 to 1), and they are now too old\"";
    check(joined("a b c", "12m", ""), &script, &[warning]);
    // The others skip past events when they restart, and so have a floor without having forgotten.
    let script = [
        cut,
        ("5s", &*burst("a", 20)),
        ("10s", "rolling = { nodes = [\"b\"], join = [\"a\"] }"),
        ("30s", "crash = \"a\""),
        ("40s", fresh),
        ("50s", "heal = \"all\""),
    ];
    check(joined("a b c", "90s", ""), &script, &[warning]);
}

#[test]
fn an_event_that_the_join_target_skips_reaches_another_member_after_a_cut() {
    let script = [
        ("0s", "cut = [[\"late\"], [\"a\", \"b\"]]"),
        ("16s", "event = { nodes = \"a\", name = \"first\" }"),
        ("17s", "event = { nodes = \"late\", name = \"second\" }"),
        ("20s", "restart = \"a\""),
        ("22s", "heal = [[\"a\"], [\"late\"]]"),
        ("50s", "heal = \"all\""),
    ];
    for seed in 1..=5 {
        let cluster = format!(
            r#"
[run]
seed = {seed}
until = "120s"
[cluster]
nodes = ["a", "b", "late"]
start = "apart"
retry_join = {{ targets = ["a", "b"], interval = "5s" }}
[link]
delay = "1ms..5ms"
"#
        );
        check(cluster, &script, &[DELIVERED]);
    }
}

#[test]
fn an_event_from_before_the_join_outlives_the_member_that_confirmed_it() {
    let script = [
        ("0s", "cut = [[\"late\"], [\"a\", \"b\"]]"),
        ("16s", "event = { nodes = \"a\", name = \"first\" }"),
        ("17s", "event = { nodes = \"late\", name = \"second\" }"),
        ("20s", "cut = [[\"a\"], [\"b\"]]"),
        ("22s", "heal = [[\"a\"], [\"late\"]]"),
        ("45s", "restart = \"a\""),
        ("60s", "heal = \"all\""),
    ];
    let cluster = r#"
[run]
until = "150s"
[cluster]
nodes = ["a", "b", "late"]
start = "apart"
retry_join = { targets = ["a", "b"], interval = "5s" }
"#;
    check(cluster.to_owned(), &script, &[DELIVERED]);
}

#[test]
fn a_sender_warns_of_an_event_from_before_it_noticed_the_cut() {
    let script = [
        ("1s", "cut = [[\"a\"], [\"b\", \"c\"]]"),
        ("2s", &burst("a", 1)),
        ("2s", &burst("b", 10)),
        (
            "12s",
            "rolling = { nodes = [\"b\", \"c\"], disk = \"lost\", join = [\"b\", \"c\"] }",
        ),
        ("50s", "heal = \"all\""),
    ];
    let warning = "at = \"a\"\nlogs = \"No member confirmed user events\"";
    check(joined("a b c", "120s", ""), &script, &[warning]);
}

#[test]
fn a_leave_warns_of_an_unconfirmed_event_of_any_age_and_of_no_other() {
    let (cut, event) = ("cut = [[\"a\", \"b\"], [\"c\"]]", burst("c", 1));
    let leave = ("200s", "leave = \"c\"");
    let warning = "at = \"c\"\nlogs = \"No member confirmed the last\"";
    let script = [("2s", cut), ("30s", &event), ("31s", "stop = \"c\"")];
    check(joined("a b c", "40s", ""), &script, &[warning]);
    check(
        joined("a b c", "210s", ""),
        &[("2s", cut), ("30s", &event), leave],
        &[warning],
    );
    check(
        joined("a b c", "210s", ""),
        &[("30s", &event), ("33s", cut), leave],
        &[NO_WARNING],
    );
}

#[test]
fn a_leave_does_not_wait_for_members_that_cannot_confirm() {
    let cluster =
        joined("a b c", "13s", "") + "[[node]]\nname = [\"a\", \"b\"]\nlike = \"serf-0.9\"\n";
    let script = [("10s", &*burst("c", 1)), ("10s", "leave = \"c\"")];
    check(
        cluster,
        &script,
        &["at = \"c\"\nreplies = \"left\"", NO_WARNING],
    );
}

#[test]
fn the_rule_counts_the_events_that_coalescing_excuses() {
    let event = |payload| {
        format!(
            "event = {{ nodes = [\"a\"], name = \"e\", payload = \"{payload}\", coalesce = true }}"
        )
    };
    let script = steps(&[("5s", &event(1)), ("5.1s", &event(2))]);
    let cluster = joined("a b", "30s", "config = { coalesce = true }");
    let outcome = play(&format!("{cluster}{script}{}", expects(&[DELIVERED])));
    assert_eq!(
        outcome.owed.line(),
        "4 deliveries owed; excused: coalesced 2"
    );
}

#[test]
fn the_rule_owes_an_event_that_only_its_sender_has() {
    // The event is too large for a datagram, and no stream gets through.
    let event = format!(
        "event = {{ nodes = [\"a\"], name = \"e\", coalesce = false, payload = {:?} }}",
        "x".repeat(2_000)
    );
    let cluster = joined("a b", "60s", "config = { user_event_bytes = 9216 }");
    let script = steps(&[("2s", "link = { block = \"tcp\" }"), ("5s", &event)]);
    let outcome = play(&format!("{cluster}{script}{}", expects(&[DELIVERED])));
    assert_eq!(outcome.verdict, Verdict::Failed);
    let crash = steps(&[("6s", "crash = \"a\"")]);
    let outcome = play(&format!(
        "{cluster}{script}{crash}{}",
        expects(&[DELIVERED])
    ));
    assert_eq!(
        outcome.owed.line(),
        "2 deliveries owed; excused: holders_stopped 1"
    );
}

#[test]
fn members_that_skip_past_events_cause_no_warning_of_a_busy_sender() {
    let busy = "every = \"10ms\"\ntimes = 1500\nevent = { nodes = [\"a\"], name = \"e\", coalesce = false, count = 3 }";
    let others = "[\"c\", \"d\", \"e\", \"f\", \"g\"]";
    let (crash, restart) = (format!("crash = {others}"), format!("restart = {others}"));
    let script = [("2s", &*crash), ("5s", busy), ("15s", &restart)];
    check(joined("a b c d e f g", "30s", ""), &script, &[NO_WARNING]);
}

#[test]
fn with_hashicorps_encoding_only_a_sender_that_is_cut_off_or_had_an_answer_warns() {
    let cluster = joined("a b c", "40s", "wire = \"memberlist\"");
    let script = [
        ("5s", "unplug = \"c\""),
        ("6s", &burst("c", 1)),
        ("10s", "leave = \"c\""),
    ];
    check(
        cluster.clone(),
        &script,
        &["at = \"c\"\nlogs = \"No member confirmed\""],
    );
    let cluster = cluster + "[[node]]\nname = \"a\"\nlike = \"serf-0.9\"\n";
    let events = burst("c", 300);
    let script = [
        ("2s", &*events),
        ("10s", "leave = \"b\""),
        ("20s", &events),
        ("25s", "leave = \"c\""),
    ];
    check(cluster, &script, &[NO_WARNING]);
}

#[test]
fn hosts_that_were_cut_off_together_each_report_a_small_gap() {
    let steps = steps(&[
        (
            "2s",
            "event = { nodes = 'a', name = 'before', coalesce = false }",
        ),
        ("5s", "cut = [['a', 'b'], ['c', 'd']]"),
        (
            "1m",
            "event = { nodes = 'a', name = 'x{}', coalesce = false, count = 545 }",
        ),
        ("12m", "heal = 'all'"),
    ]);
    let expects = expects(&["at = ['c', 'd']\nlogs = 'Missed user events (count: 33'"]);
    met(&play_with(
        &joined("a b c d", "13m", &(steps + &expects)),
        &[],
    ));
}

#[test]
fn a_relayed_response_may_exceed_a_packet() {
    let payload = String::from_iter((0..1_500).map(|number| number.to_string()));
    let settings =
        format!("answers = {{ load = {payload:?} }}\nconfig = {{ query_response_bytes = 9000 }}");
    let query = "query = { nodes = [\"a\"], name = \"load\", relay_factor = 1 }";
    let outcome = play(
        &(joined("a b c", "30s", &settings) + &steps(&[("5s", query)]) + &expects(&[DELIVERED])),
    );
    assert_eq!(outcome.verdict, Verdict::AsExpected);
}

#[test]
fn a_stall_excuses_no_event_that_is_sent_after_its_end() {
    let cluster = joined("a b c", "100s", "config = { push_pull_interval = '0s' }");
    let deploy =
        |payload| format!("event = {{ nodes = 'a', name = 'deploy', payload = '{payload}' }}");
    let isolate_c =
        "link = { from = ['a', 'b'], to = ['c'], both = true, block = 'udp', refuse = '100%' }";
    let script = steps(&[
        ("5s", &deploy("v1")),
        ("5s", "event = { nodes = 'b', name = 'other' }"),
        ("10s", "stall = { nodes = 'b', activities = ['probe'] }"),
        ("10.01s", "unstall = 'b'"),
        ("29.9s", isolate_c),
        ("30s", &deploy("v2")),
        ("33s", "link = { block = 'none' }"),
        ("40s", "unstall = '*'"),
    ]);
    let outcome = play(&(cluster + &script + &expects(&[DELIVERED])));
    let failure = outcome.failure().map(|it| it.to_string());
    let is_missed = |it: &String| it.contains("c missed the event deploy \"v2\"");
    assert!(failure.as_ref().is_some_and(is_missed), "{failure:?}");
}

#[test]
fn a_stall_excuses_the_newest_event_if_another_looks_newer() {
    let outcome = play(include_str!(
        "../seeds/a-stall-makes-the-newest-event-look-older.toml"
    ));
    met(&outcome);
    assert!(outcome.owed.excused.contains_key("looked_older"));
}
