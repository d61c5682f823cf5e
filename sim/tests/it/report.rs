//! The HTML page of `--report`: reproducible, self-contained, and checked in a browser.

use std::process::{Command, Output};

use serde_json::json;
use tempfile::TempDir;
use villein_core::Time;
use villein_sim::report::html::{self, Ending};
use villein_sim::results::history::History;
use villein_sim::results::recordings::Recordings;
use villein_sim::scenario::Scenario;
use villein_testing::wait_until;

use crate::browser::Page;
use crate::chromium::has_chromium;
use crate::incident;

/// A partition with two unmet expectations: the first at 40 s, the second at 89 s.
const PARTITION: &str = r#"[run]
until = "120s"
plays = 1
title = "a partition </script> & more"
[cluster]
nodes = ["a", "b", "c", "d", "e"]
start = "joined"
[[step]]
at = "10s"
cut = [["a", "b"], ["c", "d", "e"]]
[[step]]
at = "50s"
event = { nodes = ["c"], name = "deploy", coalesce = false }
[[step]]
at = "60s"
pause = ["d"]
[[step]]
at = "61s"
resume = ["d"]
[[step]]
at = "90s"
heal = "all"
[[expect]]
by = "40s"
at = ["c"]
sees = { a = "alive" }
[[expect]]
by = "89s"
at = ["a"]
sees = { b = "failed" }
"#;

fn sim(dir: &TempDir, text: &str, more: &[&str]) -> Output {
    std::fs::write(dir.path().join("x.toml"), text).expect("it is written");
    let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
    command
        .args(["run", "x.toml"])
        .args(more)
        .current_dir(dir.path())
        .output()
        .expect("the program runs")
}

fn read(dir: &TempDir, file: &str) -> String {
    std::fs::read_to_string(dir.path().join(file)).expect("the page is written")
}

#[test]
fn a_report_has_the_same_bytes_each_time_and_changes_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let without = sim(&dir, PARTITION, &["--format=json"]);
    let one = sim(&dir, PARTITION, &["--format=json", "--report=one.html"]);
    sim(&dir, PARTITION, &["--report", "other.html"]);
    assert_eq!(
        one.status.code(),
        Some(1),
        "the page of a run that fails is wanted most"
    );
    assert_eq!(
        String::from_utf8_lossy(&one.stdout),
        String::from_utf8_lossy(&without.stdout)
    );
    assert_eq!(read(&dir, "one.html"), read(&dir, "other.html"));
    sim(&dir, PARTITION, &["--report=third.html", "--seed=2"]);
    assert_ne!(read(&dir, "one.html"), read(&dir, "third.html"));
}

#[test]
fn a_report_needs_nothing_but_itself() {
    let dir = tempfile::tempdir().expect("a directory");
    sim(&dir, PARTITION, &["--report=x.html"]);
    let page = read(&dir, "x.html");
    for foreign in [
        "http://", "https://", "src=", "@import", "url(", "<link", "fetch(", "import(",
    ] {
        assert!(!page.contains(foreign), "{foreign}");
    }
    assert_eq!(
        page.matches("</script>").count(),
        2,
        "a text of the scenario ends no script"
    );
    assert!(page.len() < 100_000, "{} bytes", page.len());
}

#[test]
fn a_report_that_cannot_be_written_or_shown_is_bad_usage() {
    let dir = tempfile::tempdir().expect("a directory");
    for path in ["nowhere/x.html", "nowhere/"] {
        let output = sim(&dir, PARTITION, &[&format!("--report={path}")]);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        assert!(
            stderr.starts_with(&format!("{path}: the report cannot be written: ")),
            "{stderr}"
        );
        assert_eq!(output.stdout, b"", "nothing is played in vain");
    }
    let output = sim(
        &dir,
        "[run]\nuntil = \"1s\"\n[cluster]\ncount = 1001\n",
        &["--report=x.html"],
    );
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{stderr}");
    assert_eq!(stderr, "--report shows up to 1000 nodes; x.toml has 1001\n");
}

/// A script that simulates clicks and keys in the page, and then lists what the page shows.
const HANDS: &str = include_str!("report/hands.js");

/// The result of a page in a browser: the lines that the script has written, and the title.
struct Seen {
    said: String,
    title: String,
}

impl Seen {
    fn check(&self, name: &str, want: &str) {
        let line = self
            .said
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        assert_eq!(line, Some(want), "{name} in\n{}", self.said);
    }
}

/// Opens a file in a browser, and waits until its scripts have run.
fn open(dir: &TempDir, file: &str) -> Page {
    let mut page = Page::open("about:blank");
    page.resize(1_500, 1_300);
    let url = format!("file://{}/{file}", dir.path().display());
    page.call("Page.navigate", json!({ "url": url }));
    let is_loaded = "location.protocol == 'file:' && document.readyState == 'complete'";
    wait_until(|| page.evaluate(is_loaded) == true);
    page
}

fn look(dir: &TempDir, script: &str) -> Seen {
    let html = format!("{}<script>{HANDS}{script}</script>", read(dir, "x.html"));
    std::fs::write(dir.path().join("hands.html"), html).expect("it is written");
    let mut page = open(dir, "hands.html");
    let [said, title] = [
        "document.getElementById('said').textContent",
        "document.title",
    ]
    .map(|it| page.evaluate(it).as_str().expect(it).to_owned());
    Seen { said, title }
}

/// Checks that a screenshot of the page is not blank.
fn check_picture(dir: &TempDir) {
    let picture = open(dir, "x.html").call("Page.captureScreenshot", json!({}));
    let length = picture["data"].as_str().expect("a PNG in base64").len();
    // A screenshot of a single colour has about a tenth of this size.
    assert!(length > 66_000, "{length} characters");
}

#[test]
fn clicks_and_keys_lead_through_a_report_of_five_nodes() {
    if !has_chromium() {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    sim(&dir, PARTITION, &["--report=x.html"]);
    let seen = look(&dir, include_str!("report/five.js"));
    seen.check("begin", "40.00s");
    seen.check("verdict", "failed");
    seen.check("findings", "2");
    seen.check("second finding", "89.00s");
    seen.check("cell", "at 40.00s c sees a as failed (incarnation 1)");
    seen.check("colours", "true");
    seen.check("strip", "true");
    seen.check(
        "earlier",
        "at 5.00s c sees a as alive (incarnation 1), since 0.00s",
    );
    seen.check("key", "6.00s");
    seen.check(
        "hover",
        "at 6.00s a sees e as alive (incarnation 1), since 0.00s",
    );
    seen.check("bar", "10.00s");
    seen.check("entry", "true");
    seen.check("now", "true");
    seen.check("entry chooses its cell", "true");
    seen.check("event", "50.00s");
    seen.check("filter", "true");
    seen.check("frozen", "true");
    seen.check("address", "#t=60.5&cell=c,a");
    assert_eq!(seen.title, "x.toml");
    check_picture(&dir);
}

#[test]
fn a_failed_run_opens_at_its_first_mistake_and_leads_to_the_packet_and_the_fault() {
    if !has_chromium() {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let text = "[run]\nuntil = \"60s\"\nplays = 1\n[cluster]\ncount = 4\n[[step]]\nat = \"10s\"\nunplug = \"n4\"\n\
                [[expect]]\nnever_events = [\"member-failed\"]\n";
    sim(&dir, text, &["--report=x.html"]);
    let seen = look(&dir, include_str!("report/cause.js"));
    seen.check("opens at the first report", "true");
    seen.check("cell", "sees n4 as failed");
    seen.check("packet", "because the ping from X to n4 was lost");
    seen.check("fault", "fault: unplug n4 (line 8)");
    seen.check("fault begins", "10.00s");
    seen.check("stays", "2");
    seen.check("alive", "0");
}

#[test]
fn a_wrong_reply_is_shown_first_and_in_full() {
    if !has_chromium() {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let text = super::joined("a b <i>", "3m", "answers = { up = 'yes' }")
        + &super::steps(&[
            ("1s", "crash = '<i>'"),
            ("2s", "run = { nodes = 'a', name = 'up' }"),
        ])
        + &super::expects(&["at = 'a'\nreplies = '3 ok'"]);
    sim(&dir, &text, &["--report=x.html"]);
    let seen = look(&dir, include_str!("report/reply.js"));
    seen.check("opens at the reply", "true");
    seen.check("result", "2 ok (a,b) / 1 unreachable (<i>)");
    seen.check("totals among the faults", "false");
    seen.check("cut off", "0");
}

#[test]
fn the_page_folds_its_timeline_and_tells_long_names_apart() {
    if !has_chromium() {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let host = |numbers| format!("ip-10-0-12-{numbers}.eu-central-1.compute.internal");
    let steps = super::steps(&[
        (
            "1s",
            &format!(
                "query = {{ nodes = '{0}', name = 'load', for = '{0}' }}",
                host("101")
            ),
        ),
        ("5s", &format!("crash = '{}'", host("112"))),
    ]);
    sim(
        &dir,
        &super::joined(&host("[101-112]"), "20s", &steps),
        &["--report=x.html"],
    );
    let seen = look(&dir, include_str!("report/folded.js"));
    seen.check("distinct labels", "12");
    seen.check("query", &format!("reached {}", host("101")));
    seen.check("folded", &host("[101-111]"));
    seen.check("unfolded has more", "true");
}

#[test]
fn the_page_follows_a_member_to_another_host() {
    if !has_chromium() {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let text = r#"
        run = { until = "60s", plays = 1 }
        cluster = { nodes = ["a", "b", "c", "spare"], start = "joined" }
        node = [{ name = "spare", down = true }]
        step = [
            { at = "5s", crash = "c" },
            { at = "6s", restart = { nodes = "spare", as = "c" } },
            { at = "30s", restart = "spare" },
        ]"#;
    sim(&dir, text, &["--report=x.html"]);
    let seen = look(&dir, include_str!("report/moved.js"));
    seen.check("entry", "a,b,c (10.0.0.4 on spare) joined about a,b,c");
    seen.check("guest", "spare (as c): 2 alive, 1 unknown");
    seen.check("itself again", "spare: 2 alive, 1 failed");
}

#[test]
fn the_page_of_recordings_shows_each_fault_in_wall_clock_time() {
    let dir = incident::record(&incident::NIGHT, "abc", Recordings::default());
    assert_eq!(incident::sim(&dir, "replay a b c --report=x.html").0, 0);
    if !has_chromium() {
        return;
    }
    let seen = look(&dir, include_str!("report/incident.js"));
    seen.check("badge", "3 faults");
    seen.check(
        "faults",
        "the process of b was paused; about 45 % of the packets between a and c were lost; d was killed or crashed",
    );
    seen.check("bars", "pause,link,crash");
    seen.check("begin", "00:00:4");
    seen.check("cause", "fault: the process of b was paused");
    seen.check("unrecorded", "there is no recording of e");
    seen.check("lost", "0");
    seen.check("lost on request", "true");
    check_picture(&dir);
}

#[test]
fn each_report_names_its_lost_packet_and_the_step_that_lost_it() {
    for (fault, want) in [
        (
            r#"crash = "c""#,
            "the ping from a to c got no reply: crash c (line 8)",
        ),
        (
            r#"pause = "c""#,
            "the ping from a to c was not read: pause c (line 8)",
        ),
        (
            r#"cut = [["a", "b"], ["c"]]"#,
            "the ping from a to c was lost: cut a,b | c (line 8)",
        ),
        (
            r#"cut_one_way = { from = "c", to = ["a", "b"] }"#,
            "the ack from c to a was lost: cut c -> a,b (line 8)",
        ),
        (
            r#"link = { to = "c", loss = "100%" }"#,
            "the ping from a to c was lost: link all -> c: loss 100% (line 8)",
        ),
        (
            r#"link = { to = "c", delay = "50s" }"#,
            "the ping from a to c was delayed: link all -> c: delay 50000ms (line 8)",
        ),
    ] {
        let head = "[run]\nuntil = \"40s\"\nplays = 1\n[cluster]\nnodes = [\"a\", \"b\", \"c\"]\n";
        // The later steps touch the same hosts, but lose nothing.
        let harmless = r#"link = { to = "c", reorder = "0%" }"#;
        let text = head.to_owned() + &super::steps(&[("10s", fault), ("11s", harmless)]);
        let dir = tempfile::tempdir().expect("a directory");
        let json = String::from_utf8(sim(&dir, &text, &["--format=json"]).stdout).expect("text");
        let mut lines = json
            .lines()
            .map(|line| serde_json::from_str::<serde_json::Value>(line).expect(line));
        let report = lines
            .find(|line| line["kind"] == "member-failed" && line["node"] == "a")
            .expect(fault);
        let [packet, step] =
            ["packet", "fault"].map(|key| report["cause"][key].as_str().expect(fault));
        assert_eq!(format!("{packet}: {step}"), want);
        assert_eq!(report["cause"]["fault_t_ns"], 10_000_000_000_u64);
    }
}

#[test]
fn a_report_of_many_nodes_is_small_and_can_be_looked_at() {
    let dir = tempfile::tempdir().expect("a directory");
    let steps = [
        ("1s", r#"crash = ["n50"]"#),
        (
            "2s",
            r#"event = { nodes = ["n7"], name = "deploy", coalesce = false }"#,
        ),
    ];
    let head = "[run]\nuntil = \"14s\"\nplays = 1\n[cluster]\ncount = 120\nstart = \"joined\"\n";
    let text = head.to_owned() + &super::steps(&steps);
    let output = sim(&dir, &text, &["--report=x.html"]);
    assert_eq!(
        output.status.code(),
        Some(0),
        "{}",
        String::from_utf8_lossy(&output.stdout)
    );
    let bytes = read(&dir, "x.html").len();
    assert!(bytes < 300_000, "{bytes} bytes");
    if !has_chromium() {
        return;
    }
    let seen = look(&dir, include_str!("report/many.js"));
    seen.check("end", "14.00s");
    seen.check("cell", "at 14.00s n120 sees n50 as failed (incarnation 1)");
    seen.check(
        "summary",
        "119 of 120 agents running; their views of other members: 14042 alive, 119 failed",
    );
    seen.check("down", "at 14.00s no process runs on n50");
    seen.check(
        "before",
        "120 of 120 agents running; all see each other as alive",
    );
    seen.check("colours", "true");
    seen.check("event", "119 of 120");
    seen.check("rows", "true");
    check_picture(&dir);
}

#[test]
fn a_failed_run_names_what_is_still_apart_and_the_command_that_repeats_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let text = "[run]\nuntil = \"30s\"\n[cluster]\nnodes = [\"a\", \"b\", \"c\"]\n[[step]]\nat = \"10s\"\nunplug = [\"a\"]\n\
        [[step]]\nat = \"20s\"\nheal = \"all\"\n[[expect]]\nat = [\"b\"]\nsees = { a = \"alive\" }\n";
    let output = sim(&dir, text, &["--seed=3"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        text.contains(
            "\nwarning: still unplugged at the end: a; add a `plug` step if that is not intended\n"
        ),
        "{text}"
    );
    super::assert_ends_with_command(&text, "run x.toml --seed 3");
}

#[test]
fn a_scenario_in_another_encoding_is_refused_with_its_line() {
    let dir = tempfile::tempdir().expect("a directory");
    let run = |bytes: &[u8]| {
        std::fs::write(dir.path().join("x.toml"), bytes).expect("it is written");
        let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
        let output = command
            .args(["run", "x.toml"])
            .current_dir(dir.path())
            .output()
            .expect("the program runs");
        (
            output.status.code(),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    };
    let text = "[run]\nuntil = \"2s\"\n[cluster]\nnodes = [\"a\"]\n";
    assert_eq!(
        run(&[b"\xef\xbb\xbf", text.as_bytes()].concat()),
        (Some(0), String::new()),
        "a byte-order mark"
    );
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(
        run(&[b"\xff\xfe", &*utf16].concat()),
        (Some(0), String::new()),
        "as PowerShell writes it"
    );
    let (code, error) = run(&utf16);
    assert!(
        code == Some(2) && error.contains("x.toml:1: a character is not UTF-8"),
        "{error}"
    );
    let (code, error) = run(b"[run]\ntitle = \"K\xf6ln\"\nuntil = \"2s\"\n");
    assert_eq!(
        (code, error.contains("x.toml:2: a character is not UTF-8")),
        (Some(2), true),
        "{error}"
    );
}

#[test]
fn the_page_of_a_panic_has_what_is_known() {
    let scenario =
        Scenario::parse("<x>.toml", &crate::joined("a b c d", "9s", "")).expect("a scenario");
    let mut history = History::new(&scenario).expect("few nodes");
    history.reach(Time::from_millis(4_000));
    let page = html::page(
        &scenario,
        7,
        &history,
        Ending::Panicked("index out of bounds"),
    );
    assert!(
        page.contains(r#""findings":[[4000,"the core panicked: index out of bounds"]]"#),
        "{page}"
    );
    assert!(
        page.contains("<title>&lt;x>.toml</title>")
            && page.contains(r#""heading":"\u003cx>.toml""#)
    );
}
