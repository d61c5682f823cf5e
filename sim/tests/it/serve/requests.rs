//! What the server refuses, and how it edits and saves a text.

use serde_json::{Value, json};
use villein_testing::{is_thorough, wait_until};

use super::Server;
use crate::incident::sim;
use crate::{joined, steps};

fn job(number: u64) -> Value {
    json!({ "series": "test", "number": number })
}

fn run(server: &Server, text: &str, number: u64) -> (u16, Value) {
    server.call(json!({ "call": "run", "text": text, "job": job(number) }))
}

fn edit(server: &Server, text: &str, mut call: Value) -> String {
    call["text"] = text.into();
    let (status, result) = server.call(call);
    assert_eq!(status, 200, "{result}");
    result.as_str().unwrap().to_owned()
}

fn step(at: u64, verb: Value, nodes: &[&str]) -> Value {
    json!({ "call": "step", "at": at, "verb": verb, "nodes": nodes })
}

fn expect(at: u64) -> Value {
    json!({ "call": "expect", "at": at, "job": job(1) })
}

#[test]
fn a_foreign_host_or_origin_and_a_wrong_token_are_refused() {
    let server = Server::start(Some("old"));
    let Server { host, token, .. } = &server;
    let other = Server::start(None).token.clone();
    let save = json!({ "call": "save", "text": "new", "known": "old" }).to_string();
    let own = format!("Host: {host}");
    for (path, headers) in [
        (format!("/{token}/"), "Host: evil.example"),
        (format!("/{token}/"), "Host: localhost.evil.example:80"),
        (format!("/{token}/"), "Accept: */*"),
        (
            format!("/{token}/"),
            "Host: evil.example\r\nOrigin: http://evil.example",
        ),
        (
            format!("/{token}/"),
            &format!("{own}\r\nOrigin: http://evil.example"),
        ),
        (
            format!("/{token}/"),
            &format!("{own}\r\nOrigin: http://127.0.0.1:1"),
        ),
        (format!("/{token}/"), &format!("{own}\r\nOrigin: null")),
        ("/".to_owned(), &own),
        ("//".to_owned(), &own),
        (format!("/{}/", &token[..31]), &own),
        (format!("/{other}/"), &own),
    ] {
        for line in [format!("GET {path}"), format!("POST {path}call")] {
            assert_eq!(
                server.request(&line, headers, &save).0,
                403,
                "{line} {headers}"
            );
        }
    }
    for path in ["x.toml", "../x.toml", "call"] {
        assert_eq!(
            server.request(&format!("GET /{token}/{path}"), &own, "").0,
            404
        );
    }
    assert_eq!(server.file(), "old");
    let forwarded = "Host: localhost:8000\r\nOrigin: http://localhost:8000";
    assert_eq!(
        server
            .request(&format!("POST /{token}/call"), forwarded, &save)
            .0,
        200
    );
    assert_eq!(server.file(), "new");
}

#[test]
fn an_oversized_or_malformed_request_is_refused() {
    let server = Server::start(Some("old"));
    let text = "#".repeat(2 << 20);
    assert_eq!(
        server
            .call(json!({ "call": "save", "text": text, "known": "old" }))
            .0,
        413
    );
    assert_eq!(server.call(json!({ "call": "save" })).0, 400);
    assert_eq!(server.call(json!({ "call": "read" })), (200, json!("old")));
}

#[test]
fn a_scenario_beyond_a_limit_is_refused_with_a_pointer_to_sim_run() {
    let server = Server::start(None);
    let events = steps(&[("1s", r#"event = { nodes = "*", name = "x", count = 3000 }"#)]);
    for (text, limit) in [
        (joined("n1..n101", "1s", ""), "100 nodes"),
        (joined("n1..n50", "2001s", ""), "2000s"),
        (joined("a b", "9s", &events), "5000 steps"),
    ] {
        let (status, refusal) = run(&server, &text, 1);
        let message = refusal["error"].as_str().unwrap();
        assert_eq!(status, 422);
        assert!(
            message.contains(limit) && message.contains(" run scenario.toml"),
            "{message}"
        );
    }
}

#[test]
fn a_long_run_shows_progress_until_a_newer_edit_cancels_it() {
    let server = Server::start(None);
    let long = joined(
        "n1..n10",
        "10000s",
        "config = { probe_interval = \"200ms\", probe_timeout = \"100ms\" }",
    );
    std::thread::scope(|scope| {
        let first = scope.spawn(|| run(&server, &long, 1));
        wait_until(|| server.call(json!({ "call": "progress", "job": job(1) })).1 != 0);
        let (status, refusal) = run(&server, &joined("a b", "1s", "wrong = 1"), 2);
        assert_eq!((status, &refusal["line"]), (422, &json!(6)));
        assert_eq!(first.join().unwrap().0, 409);
    });
    assert_eq!(run(&server, &long, 1).0, 409, "it has arrived late");
}

#[test]
fn a_changed_file_is_not_overwritten_and_keeps_its_line_endings() {
    let server = Server::start(Some("\u{feff}one\r\n"));
    assert_eq!(server.call(json!({ "call": "read" })).1, "one\n");
    let save = |known: Value| {
        server
            .call(json!({ "call": "save", "text": "two\n", "known": known }))
            .1
    };
    for known in [json!("zero\n"), Value::Null] {
        assert_eq!(save(known), "one\n");
    }
    assert_eq!(server.file(), "\u{feff}one\r\n");
    assert_eq!(save(json!("one\n")), "two\n");
    assert_eq!(server.file(), "two\r\n");
    let shorter = json!({ "call": "save", "text": "3", "known": "two\n" });
    assert_eq!(
        (server.call(shorter).0, server.file()),
        (200, "3".to_owned())
    );
    assert_eq!(std::fs::read_dir(server.dir.path()).unwrap().count(), 1);
}

#[test]
#[cfg(unix)]
fn a_save_that_does_not_fit_leaves_the_file_as_it_was() {
    let mut limited = std::process::Command::new("sh");
    limited.args([
        "-c",
        r#"trap "" XFSZ; ulimit -f 1; exec "$0" "$@""#,
        env!("CARGO_BIN_EXE_sim"),
    ]);
    let server = Server::start_with(limited, Some("old"));
    let (status, refusal) =
        server.call(json!({ "call": "save", "text": "#".repeat(5_000), "known": "old" }));
    assert_eq!(
        (status, server.file()),
        (500, "old".to_owned()),
        "{refusal}"
    );
    std::fs::remove_file(server.dir.path().join("x.toml")).unwrap();
    assert_eq!(
        server
            .call(json!({ "call": "save", "text": "#".repeat(5_000) }))
            .0,
        500
    );
    assert_eq!(server.call(json!({ "call": "read" })), (200, Value::Null));
}

#[test]
fn a_file_that_cannot_be_used_is_bad_usage() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("latin.toml"), b"# K\xf6ln").unwrap();
    for (file, wanted) in [
        ("latin.toml", "not UTF-8"),
        (".", "cannot be read"),
        ("no/x.toml", "directory"),
    ] {
        let (code, output) = sim(&dir, &format!("serve {file}"));
        assert!(code == 2 && output.contains(wanted), "{output}");
    }
}

#[test]
fn edits_stand_in_the_order_of_their_times_and_keep_comments() {
    let server = Server::start(None);
    let mut text =
        "# Head\n[run]\nuntil = '100s'\nseed = 7 # lucky\n\n[cluster]\nnodes = ['n1..n7']\n\n\
        # At the end\n[[expect]]\nconverged = true\n# Tail\n"
            .to_owned();
    for action in [
        step(100_000, json!("heal"), &[]),
        step(10_000, json!("cut"), &["n5", "n1", "n2", "n3", "n4"]),
        step(10_000, json!({ "loss": "5%" }), &["n7"]),
        step(30_500, json!({ "event": "a \"b\"" }), &["n6"]),
        expect(99_000),
        json!({ "call": "seed" }),
    ] {
        text = edit(&server, &text, action);
    }
    insta::assert_snapshot!(text, @r#"
    # Head
    [run]
    until = '100s'
    seed = 8 # lucky

    [cluster]
    nodes = ['n1..n7']

    [[step]]
    at = "10s"
    cut = [["n1..n5"], ["*"]]

    [[step]]
    at = "10s"
    link = { from = ["n7"], both = true, loss = "5%" }

    [[step]]
    at = "30.5s"
    event = { nodes = ["n6"], name = 'a "b"' }

    [[step]]
    at = "100s"
    heal = "all"

    [[expect]]
    by = "99s"
    at = ["n1..n5"]
    sees = { "n1..n5" = "alive", n6 = "failed", n7 = "failed" }

    [[expect]]
    by = "99s"
    at = ["n6", "n7"]
    sees = { "n1..n5" = "failed", n6 = "alive", n7 = "alive" }

    # At the end
    [[expect]]
    converged = true
    # Tail
    "#);
}

#[test]
fn every_action_works_on_every_form_of_a_scenario() {
    let server = Server::start(None);
    let inline = r#"run = { until = "9s" }
        cluster.nodes = ["a b", "x\"y", "c"]
        step = [{ at = "8s", heal = "all" }]"#;
    let verbs = json!(["cut", "heal", "crash", "pause", "resume", "restart", "leave", { "loss": "0%" }, { "event": "e" }]);
    let mut text = edit(&server, inline, json!({ "call": "seed" }));
    for verb in verbs.as_array().unwrap() {
        text = edit(&server, &text, step(1_000, verb.clone(), &["a b", "x\"y"]));
    }
    let scenario = villein_sim::scenario::Scenario::parse("x", &text).unwrap();
    assert_eq!((scenario.steps.len(), scenario.seed), (10, 2));
    for mut call in [
        step(9_001, json!("crash"), &["c"]),
        step(0, json!("crash"), &["gone"]),
        expect(9_001),
    ] {
        call["text"] = text.clone().into();
        assert_eq!(server.call(call).0, 422);
    }
}

#[test]
fn an_added_expectation_holds_for_other_seeds_or_is_refused() {
    let server = Server::start(None);
    let faults = [
        ("1s", "leave = 'n1'"),
        ("9s", "crash = 'n2'"),
        ("30s", "crash = 'n3'"),
    ];
    let mut text = joined("n1..n5", "33s", &steps(&faults));
    for at in [1_000, 1_001, 9_000, 12_000] {
        text = edit(&server, &text, expect(at));
    }
    assert!(text.contains("left") && text.contains("failed"), "{text}");
    let end = if is_thorough() { 130 } else { 103 };
    assert_eq!(
        crate::run(&text, &format!("--seeds 100..{end}")).0,
        0,
        "{text}"
    );
    let mut call = expect(33_000);
    call["text"] = text.into();
    assert!(server.call(call).1.to_string().contains("comes too early"));
}

#[test]
fn moving_and_deleting_a_step_keeps_the_other_text() {
    let server = Server::start(None);
    let head = "run.until = '9s'\ncluster.count = 2\n";
    for (steps, rest) in [
        ("step = [{ at = '1s', crash = 'n1' }]\n", "step = []\n"),
        (
            "# Faults\n[[step]]\nat = '1s'\n[step.link]\nloss = '1%'\n# End\n",
            "# Faults\n# End\n",
        ),
    ] {
        let text = format!("{head}{steps}");
        let moved = edit(
            &server,
            &text,
            json!({ "call": "shift", "index": 0, "by": -5000 }),
        );
        assert_eq!(moved, text.replace("'1s'", "\"0s\""));
        assert_eq!(
            edit(&server, &text, json!({ "call": "delete", "index": 0 })),
            format!("{head}{rest}")
        );
    }
}

#[test]
fn a_busy_second_can_be_cancelled() {
    let server = Server::start(None);
    let config = "[[node]]\nname = 'c'\ndown = true\nconfig = { probe_interval = '2ns', probe_timeout = '1ns' }";
    let text = joined(
        "a b c",
        "9s",
        &format!("{config}\n{}", steps(&[("2.5s", "restart = 'c'")])),
    );
    let text = text.replace("\"joined\"", "\"join\"");
    std::thread::scope(|scope| {
        let first = scope.spawn(|| run(&server, &text, 1));
        wait_until(|| server.call(json!({ "call": "progress", "job": job(1) })).1 == 22);
        run(&server, "", 2);
        assert_eq!(first.join().unwrap().0, 409);
    });
}

#[test]
fn windows_line_endings_in_a_string_do_not_change_a_run() {
    let event = steps(&[(
        "1s",
        "event = { nodes = 'a', name = 'x', payload = \'\'\'1\n2\'\'\' }",
    )]);
    let text = joined("a b", "2s", &event);
    let [unix, windows] = [&text, &text.replace('\n', "\r\n")].map(|it| crate::play(it).digest);
    assert_eq!(unix, windows);
}

#[test]
fn a_window_has_the_packets_of_the_trace() {
    let server = Server::start(None);
    let faults = steps(&[("100s", "cut = [['a'], ['*']]"), ("300s", "heal = 'all'")]);
    let text = joined("a b c", "400s", &faults);
    let window = server
        .call(json!({ "call": "packets", "text": text, "job": job(1), "at": 120_000 }))
        .1;
    assert_eq!(
        (&window["from"], &window["to"]),
        (&json!(80_000), &json!(140_000))
    );
    let (_, output) = crate::run(&text, "--packets --format=json --from=80s --to=140s");
    let records = output
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let packets = Vec::from_iter(records.filter(|it| it["kind"] == "packet"));
    assert!(packets.iter().any(|it| it["lost"].is_string()));
    assert_eq!(window["packets"], Value::Array(packets));
}

#[test]
fn no_range_is_written_whose_numbers_mean_other_nodes() {
    let server = Server::start(None);
    let nodes = ["web1", "db1", "web2", "db2", "web3"];
    let text = joined(&format!("{} lb", nodes.join(" ")), "60s", "");
    let text = edit(&server, &text, step(10, "crash".into(), &nodes));
    assert!(text.contains(&format!("crash = {nodes:?}")), "{text}");
}

#[test]
fn other_programs_cannot_keep_the_page_out() {
    let server = Server::start(None);
    let get = |headers: String| {
        let headers = format!("Host: {}\r\n{headers}", server.host);
        server
            .request(&format!("GET /{}/", server.token), &headers, "")
            .0
    };
    let idle =
        Vec::from_iter((0..100).map(|_| std::net::TcpStream::connect(&server.host).unwrap()));
    assert_eq!(get("X: a\r\n".repeat(1_000)), 431);
    assert_eq!(get(format!("X: {}", "a".repeat(2 << 20))), 431);
    assert_eq!(
        get(format!("Cookie: {}", "user=José; ".repeat(10_000))),
        200
    );
    assert_eq!(idle[0].peek(&mut [0]).unwrap(), 0, "it is closed");
}
