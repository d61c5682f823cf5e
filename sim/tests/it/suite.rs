//! `sim run` with several files and directories.

use super::incident::sim;
use super::{joined, shipped, write};

#[test]
fn every_file_runs_and_the_worst_result_is_the_exit_code() {
    let dir = tempfile::tempdir().expect("a directory");
    let failing = joined("a b", "2s", "[[expect]]\nsees = { a = 'left' }");
    write(&dir, "all/a.toml", &failing);
    write(&dir, "all/more/b.toml", &joined("a b", "2s", ""));
    write(&dir, "all/.hidden.toml", "?");
    write(&dir, "all/notes/readme.txt", "?");
    for (words, code, part) in [
        (
            "all",
            1,
            "FAILED    all/a.toml\nok        all/more/b.toml\n1 of 2 scenarios passed\n",
        ),
        ("all --seeds 0..2", 1, "1 of 2 scenarios passed\n"),
        ("none.toml all/more", 2, "INVALID   none.toml\nok  "),
        ("all/more all/notes", 2, "all/notes: no *.toml files"),
        ("all --report x.html", 2, "--report takes one scenario"),
    ] {
        let (found, text) = sim(&dir, &format!("run {words}"));
        assert!(
            found == code && text.replace('\\', "/").contains(part),
            "{words}: {text}"
        );
    }
    let (_, json) = sim(&dir, "run all --format json");
    assert!(json.lines().all(|line| line.starts_with('{')), "{json}");
    assert_eq!(json.matches(r#""kind":"verdict""#).count(), 2);
}

#[test]
fn the_scenarios_in_the_manual_pass() {
    let dir = tempfile::tempdir().expect("a directory");
    for page in ["README", "recipes", "snapshot-tests"] {
        let path = shipped().join(format!("../docs/simulator/{page}.md"));
        let text = std::fs::read_to_string(path).expect("the page");
        let blocks = text.split("```").filter_map(|it| it.strip_prefix("toml"));
        let mut scenarios = Vec::new();
        for block in blocks {
            if block.contains("[run]") {
                scenarios.push(block.to_owned());
            }
        }
        for (number, scenario) in scenarios.iter().enumerate() {
            write(&dir, &format!("{page}-{number}.toml"), scenario);
        }
    }
    let (code, text) = sim(&dir, "run . --seeds 0..10");
    assert!(
        code == 0 && text.contains("10 of 10 scenarios passed"),
        "{text}"
    );
}

#[test]
fn each_file_has_a_result_in_json_and_junit() {
    let dir = tempfile::tempdir().unwrap();
    write(&dir, "all/a.toml", &joined("a b", "2s", ""));
    write(&dir, "all/b.toml", &joined("a b", "2s", ""));
    assert_eq!(sim(&dir, "run all --snapshot=update").0, 0);
    write(&dir, "all/b.toml", &joined("a <&>", "2s", ""));
    write(
        &dir,
        "all/c.toml",
        &joined("a b", "2s", "[[expect]]\nsees = { a = 'left' }"),
    );
    write(&dir, "all/d.toml", "?");
    for (flag, changed) in [
        ("--seed=2", "ok"),
        ("--seeds=2..4", "ok"),
        ("--seed=1", "failed"),
        ("--snapshot=check", "failed"),
    ] {
        let (code, text) = sim(
            &dir,
            &format!("run all --format=json --junit out/sim.xml {flag}"),
        );
        let records = text
            .lines()
            .filter_map(|it| it.parse::<serde_json::Value>().ok());
        let results = Vec::from_iter(records.filter(|it| it["kind"] == "result"));
        let statuses = Vec::from_iter(results.iter().map(|it| &it["status"]));
        assert_eq!(statuses, ["ok", changed, "failed", "invalid"], "{text}");
        assert_eq!(results[1]["diff"].is_string(), changed == "failed");
        assert!(code == 2 && results[2]["repeat"].is_string(), "{text}");
    }
    let xml = std::fs::read_to_string(dir.path().join("out/sim.xml")).unwrap();
    for part in [
        r#"tests="4" failures="2" errors="1""#,
        "\n+    ",
        "&lt;&amp;&gt;",
        " --snapshot=check\n</failure>",
    ] {
        assert!(xml.contains(part), "{part}: {xml}");
    }
    assert_eq!(sim(&dir, "run --junit all/a.toml all/b.toml").0, 2);
    let (_, text) = sim(&dir, "run all/a.toml --format=json");
    assert!(
        text.lines().last().unwrap().contains(r#""kind":"verdict""#),
        "{text}"
    );
}
