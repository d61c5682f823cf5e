//! Events and queries of real agents: restarts, handlers under pressure, and large answers.

use rustix::process::Signal;
use villein_testing::{Folder, installed, is_thorough};

use crate::support::events::{blocking_handler, on_terminal, seen_until, send, wait_for_info};
use crate::support::process::{Agent, wait_for_members};

/// Returns a handler that appends the payloads of `deploy` events to the file `seen`.
fn deploy_handler(folder: &Folder) -> String {
    folder.write("seen", "");
    format!("-event-handler=user:deploy=cat >>{}", folder.path("seen"))
}

#[test]
fn a_restarted_agent_that_the_cluster_finds_runs_no_old_events() {
    let (net, folder) = (net!(), Folder::new());
    let one = Agent::start(net, 11, "n1", &[]);
    let two = Agent::start(net, 12, "n2", &["-join", &one.ip]);
    send(&one, "deploy", "old");
    drop(two);
    one.wait_for_members("n1 alive, n2 failed");
    let two = Agent::start(net, 12, "n2", &[&deploy_handler(&folder)]);
    wait_for_members([&one, &two], "n1 alive, n2 alive");
    two.ask(&["join", &one.ip]);
    send(&one, "deploy", "new");
    assert_eq!(seen_until(&two, &folder, "new"), "new\n");
}

#[test]
fn a_snapshot_and_a_join_run_missed_events_with_or_without_replay() {
    let (net, folder) = (net!(), Folder::new());
    let one = Agent::start(net, 11, "n1", &[]);
    let handler = deploy_handler(&folder);
    let words = [
        &*handler,
        "-join",
        &one.ip,
        "-snapshot",
        &folder.path("snapshot"),
    ];
    let mut two = Agent::start(net, 12, "n2", &words);
    for replay in ["-replay=false", "-replay"] {
        two.process.end_by(Signal::TERM, 1);
        folder.write("seen", "");
        send(&one, "deploy", "missed");
        two = Agent::start(net, 12, "n2", &[&words[..], &[replay]].concat());
        wait_for_members([&one, &two], "n1 alive, n2 alive");
        send(&one, "deploy", "new");
        assert_eq!(seen_until(&two, &folder, "new"), "missed\nnew\n");
    }
}

#[test]
fn an_event_that_waits_at_shutdown_runs_after_the_restart() {
    let (net, folder) = (net!(), Folder::new());
    let (deploy, block) = (deploy_handler(&folder), blocking_handler(&folder));
    let words = [&*deploy, &block, "-snapshot", &folder.path("snapshot")];
    let one = Agent::start(net, 11, "n1", &[]);
    let two = Agent::start(net, 12, "n2", &words);
    two.ask(&["join", &one.ip]);
    send(&one, "deploy", "v1");
    send(&one, "block", "");
    send(&one, "deploy", "v2");
    seen_until(&two, &folder, "v1");
    wait_for_info(&two, "blocked_seconds = 1");
    let log = two.process.end_by(Signal::TERM, 1);
    assert!(
        log.contains("Not handled at shutdown: user-event: deploy (LTime: 3)"),
        "{log}"
    );
    let two = Agent::start(net, 12, "n2", &words);
    assert_eq!(seen_until(&two, &folder, "v2"), "v1\nv2\n");
}

#[test]
fn a_stop_sends_the_large_events_that_wait_for_their_batch() {
    let (net, folder) = (net!(), Folder::new());
    let config = folder.write("serf.json", r#"{"user_event_size_limit": 9000}"#);
    let one = Agent::start(net, 11, "n1", &["-config-file", &config]);
    // This agent gets them in batches, like HashiCorp's.
    let two = Agent::start(
        net,
        12,
        "n2",
        &[&deploy_handler(&folder), "-wire=memberlist"],
    );
    one.ask(&["join", &two.ip]);
    let payloads = ["a", "b", "c"].map(|it| it.repeat(2_000));
    payloads.iter().for_each(|it| send(&one, "deploy", it));
    one.process.end_by(Signal::TERM, 1);
    assert_eq!(seen_until(&two, &folder, &payloads[2]).lines().count(), 3);
}

/// Writes the snapshot of an agent called `own` that has joined `member` before the cluster's first event.
fn own_snapshot(folder: &Folder, own: &str, member: &Agent) -> String {
    let (name, ip) = (&member.name, &member.ip);
    let lines = format!("alive: {own} {ip}:1\nalive: {name} {ip}:7946\n# events: 0 0 1\n");
    folder.write("snapshot", &lines)
}

#[test]
fn a_missed_event_is_recorded_before_its_handler_starts_and_holds_up_no_subscriber() {
    let (net, folder) = (net!(), Folder::new());
    let one = Agent::start(net, 11, "n1", &[]);
    for name in ["first", "second", "third"] {
        send(&one, name, "");
    }
    let snapshot = own_snapshot(&folder, "n2", &one);
    let (copy, go) = (folder.path("copy"), folder.path("go"));
    let script = format!("cp {snapshot} {copy}; until [ -e {go} ]; do sleep 0.05; done");
    let handler = format!("-event-handler=user:first,user:second={script}");
    let two = Agent::start(net, 12, "n2", &[&handler, "-snapshot", &snapshot]);
    // An event without a handler is logged when the node delivers it.
    two.process.output.wait_for("user-event: third");
    villein_testing::wait_until(|| {
        std::fs::read_to_string(&copy).is_ok_and(|it| it.contains("# attempt: 1 "))
    });
    folder.write("go", "");
    two.process.output.wait_for("user-event: second");
}

#[test]
fn a_repair_of_many_events_reaches_the_handlers_in_order() {
    // Both counts exceed what a push/pull carries, and each event starts a shell.
    let count = if is_thorough() { 1_300 } else { 520 };
    let (net, folder) = (net!(), Folder::new());
    let one = Agent::start(net, 11, "n1", &[]);
    let mut client = one.client();
    (1..=count).for_each(|number| client.event("deploy", &number.to_string()));
    let snapshot = own_snapshot(&folder, "n2", &one);
    let two = Agent::start(
        net,
        12,
        "n2",
        &[&deploy_handler(&folder), "-snapshot", &snapshot],
    );
    let wanted: String = (1..=count).map(|number| format!("{number}\n")).collect();
    assert!(seen_until(&two, &folder, &count.to_string()) == wanted);
    assert!(!two.run(&["health"]).stdout.contains("missed"));
}

#[test]
fn a_long_queue_delays_no_stream_and_no_member_event_and_fails_the_health_check() {
    let (net, folder) = (net!(), Folder::new());
    folder.write("seen", "");
    let leave = format!(
        "-event-handler=member-leave=cut -f1 >>{}",
        folder.path("seen")
    );
    let noise = format!("-event-handler=user:noise=cat >>{}", folder.path("seen"));
    let one = Agent::start(net, 11, "n1", &[&blocking_handler(&folder), &leave, &noise]);
    let two = Agent::start(net, 12, "n2", &["-join", &one.ip]);
    let mut client = one.client();
    client.event("block", "");
    (0..1_100).for_each(|_| client.event("unhandled", ""));
    one.ask(&["health", "-max-queue=9999"]);
    let mut reader = one.client();
    let seq = reader.stream("user");
    (1..=1_100).for_each(|number| client.event("noise", &number.to_string()));
    (0..1_100).for_each(|_| drop(reader.record(seq)));
    let health = one.run(&["health"]);
    assert_eq!(health.code, Some(1));
    let warning = "the queue of event handlers is long: 1100 events wait";
    assert!(health.stdout.contains(warning), "{}", health.stdout);
    two.ask(&["leave"]);
    wait_for_info(&one, "events_waiting = 1101");
    std::fs::remove_file(folder.path("blocked")).expect("it exists");
    one.wait_until(
        "n2 first",
        |_| folder.read("seen"),
        |seen| seen.starts_with("n2\n1\n"),
    );
    // Each of the other events starts a shell.
    if is_thorough() {
        let seen = seen_until(&one, &folder, "1100");
        assert_eq!(seen.lines().count(), 1_101);
    }
}

#[test]
fn health_warns_of_missed_events_unless_told_not_to() {
    let (net, folder) = (net!(), Folder::new());
    let config = folder.write("serf.json", r#"{"user_event_size_limit": 9000}"#);
    let one = Agent::start(net, 11, "n1", &["-profile=lan", "-config-file", &config]);
    let mut client = one.client();
    // These are more than the members remember.
    (0..600).for_each(|_| client.event("e", &"x".repeat(8_900)));
    let snapshot = own_snapshot(&folder, "n2", &one);
    let two = Agent::start(net, 12, "n2", &["-profile=lan", "-snapshot", &snapshot]);
    two.process.output.wait_for("Missed user events");
    assert!(
        two.run(&["health"])
            .stdout
            .contains("has missed user events")
    );
    assert!(
        !two.run(&["health", "-ignore-missed"])
            .stdout
            .contains("missed")
    );
}

#[test]
fn health_warns_about_a_handler_that_blocks_others() {
    let (net, folder) = (net!(), Folder::new());
    let one = Agent::start(net, 11, "n1", &[&blocking_handler(&folder)]);
    send(&one, "block", "1");
    send(&one, "block", "2");
    let health = |agent: &Agent| agent.run(&["health", "-max-blocked=0"]).stdout;
    one.wait_until("a warning", health, |text| {
        text.contains("has blocked others")
    });
    one.ask(&["health"]);
}

#[test]
fn a_run_within_its_timeout_is_no_stuck_handler() {
    let (net, folder) = (net!(), Folder::new());
    let handler = blocking_handler(&folder);
    let one = Agent::start(
        net,
        11,
        "n1",
        &[&handler, &handler.replacen("user", "query", 1)],
    );
    std::thread::scope(|scope| {
        scope.spawn(|| one.ask(&["run", "block"]));
        one.wait_until(
            "the run",
            |it| it.ask(&["info"]),
            |it| it.contains("running_handlers"),
        );
        send(&one, "block", "1");
        // This takes five seconds, for which the event waits.
        one.ask(&["why"]);
        let (waiting, health) = (one.ask(&["info"]), one.run(&["health", "-max-blocked=0"]));
        std::fs::remove_file(folder.path("blocked")).expect("it exists");
        assert!(waiting.contains("events_waiting = 1"), "{waiting}");
        assert_eq!(health.code, Some(0), "{}", health.stdout);
    });
}

#[test]
fn a_pipe_gets_the_exact_bytes_of_an_answer() {
    let handler = r"-event-handler=query=printf 'Release: 7\r\n'";
    let one = Agent::start(net!(), 11, "n1", &[handler]);
    let output = one.ask(&["query", "release"]);
    assert!(output.contains("'n1': Release: 7\r\n"), "{output:?}");
}

#[test]
fn a_terminal_is_told_which_members_did_not_answer() {
    let net = net!();
    let one = Agent::start(net, 11, "n1", &["-event-handler=query=echo ok"]);
    let _two = Agent::start(
        net,
        12,
        "n2",
        &["-join", &one.ip, "-event-handler=query=exit 3"],
    );
    one.wait_for_members("n1 alive, n2 alive");
    // Without a terminal, standard error stays empty.
    one.ask(&["query", "-timeout=1s", "deploy"]);
    let Some(script) = installed("script") else {
        return;
    };
    let text = |one: &Agent| on_terminal(&script, one, "query -timeout=3s deploy >/dev/null");
    one.wait_until("n2", text, |text| {
        text.starts_with("No response from n2 (acknowledged")
    });
}

#[test]
fn one_setting_allows_answers_of_one_mebibyte() {
    let (net, folder) = (net!(), Folder::new());
    let config = folder.write("c.json", r#"{"query_response_size_limit": 1048576}"#);
    let handler = r"-event-handler=query=head -c 1048576 /dev/zero | tr '\0' '#'";
    let flags = ["-profile=lan", "-config-file", &config, handler];
    let agents = crate::support::process::three(net, &flags);
    let output = agents[1].ask(&["query", "-timeout=60s", "dump"]);
    assert_eq!(output.matches('#').count(), 3 << 20);
}

#[test]
fn a_terminal_gets_no_escape_sequences_of_an_answer() {
    let Some(script) = installed("script") else {
        return;
    };
    let one = Agent::start(
        net!(),
        11,
        "n1",
        &[r"-event-handler=query=printf '\033[2J'"],
    );
    let text = on_terminal(&script, &one, "query clear");
    assert!(text.contains(r"'n1': \x1b[2J"), "{text:?}");
}

#[test]
fn a_failed_start_up_join_neither_loses_nor_repeats_missed_events() {
    let (net, folder) = (net!(), Folder::new());
    let n2 = Agent::start(net, 12, "n2", &[]);
    for version in ["v1", "v2"] {
        n2.ask(&["event", "-coalesce=false", "deploy", version]);
    }
    let snapshot = own_snapshot(&folder, "n1", &n2);
    let handler = format!("-event-handler=user=cat >>{}", folder.write("handled", ""));
    // This target never answers, so the rejoin through the snapshot is faster.
    let _silent = std::net::TcpListener::bind((net.ip(13), 7946)).expect("a free port");
    let flags = ["-snapshot", &snapshot, &handler, "-join", &net.ip(13)];
    assert_eq!(Agent::refused(net, 11, "n1", &flags).0, Some(1));
    let _n1 = Agent::start(net, 11, "n1", &flags[..3]);
    villein_testing::wait_until(|| folder.read("handled") == "v1\nv2\n");
}

#[test]
fn a_crash_loses_no_event_that_waits_for_its_handler() {
    let (net, folder) = (net!(), Folder::new());
    let (deploy, block) = (deploy_handler(&folder), blocking_handler(&folder));
    let one = Agent::start(net, 11, "n1", &[]);
    let snapshot = folder.path("snapshot");
    let words = [
        &*deploy,
        &block,
        "-snapshot",
        &snapshot,
        "-replay",
        "-join",
        &one.ip,
    ];
    let two = Agent::start(net, 12, "n2", &words);
    for (name, payload) in [
        ("deploy", "v1"),
        ("block", ""),
        ("deploy", "v2"),
        ("other", ""),
    ] {
        send(&one, name, payload);
    }
    let is_recorded = |file: &String| file.contains("event-clock: 4\n");
    two.wait_until("the record", |_| folder.read("snapshot"), is_recorded);
    seen_until(&two, &folder, "v1");
    let has_all = |file: &String| file.matches("# handled").count() == 3;
    two.wait_until("three events", |_| folder.read("snapshot"), has_all);
    drop(two);
    std::fs::remove_file(folder.path("blocked")).expect("it exists");
    let two = Agent::start(net, 12, "n2", &words);
    assert_eq!(seen_until(&two, &folder, "v2"), "v1\nv2\n");
}

#[test]
fn a_slow_client_is_told_of_its_gap_and_raises_no_alarm() {
    let (net, folder) = (net!(), Folder::new());
    let config = folder.write("serf.json", r#"{"user_event_size_limit": 9000}"#);
    let one = Agent::start(net, 11, "n1", &["-config-file", &config]);
    let (mut slow, mut sender) = (one.client(), one.client());
    let seq = slow.stream("user,missed");
    let (count, payload) = (2_000, "x".repeat(8_900));
    (0..count).for_each(|_| sender.event("e", &payload));
    one.process
        .output
        .wait_for("an RPC client did not read its stream");
    one.ask(&["health", "-max-queue=9999"]);
    let mut records = 0;
    while records < count {
        let record = slow.record(seq);
        records += match &*record.field("Event").text() {
            "missed" => record.field("Count").uint(),
            _ => 1,
        };
    }
    assert_eq!(records, count);
}

#[test]
fn a_signal_ends_the_wait_for_a_confirmation_in_time_for_the_leave_handlers() {
    let (net, folder) = (net!(), Folder::new());
    let handler = format!(
        "-event-handler=member-leave=cut -f1 >>{}",
        folder.write("seen", "")
    );
    // Without a limit, this profile would wait 25 s.
    let one = Agent::start(net, 11, "n1", &["-profile=wan", &handler]);
    let two = Agent::start(net, 12, "n2", &["-profile=wan", "-join", &one.ip]);
    wait_for_members([&one, &two], "n1 alive, n2 alive");
    two.process.signal(Signal::STOP);
    send(&one, "deploy", "v1");
    #[expect(clippy::disallowed_methods, reason = "the promise is a time limit")]
    let began = std::time::Instant::now();
    one.process.signal(Signal::INT);
    let (_, log) = one.process.end();
    assert!(began.elapsed().as_secs() < 20, "{log}");
    assert!(
        log.contains("No member confirmed the last user events"),
        "{log}"
    );
    assert_eq!(folder.read("seen"), "n1\n");
}
