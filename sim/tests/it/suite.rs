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
    for page in ["README", "snapshot-tests"] {
        let path = shipped().join(format!("../docs/simulator/{page}.md"));
        let text = std::fs::read_to_string(path).expect("the page");
        let blocks = text.split("```").filter_map(|it| it.strip_prefix("toml"));
        let mut scenarios = Vec::new();
        for block in blocks {
            // `manual.rs` runs the one with a configuration.
            if block.contains("[run]") && !block.contains("agent_config") {
                scenarios.push(block.to_owned());
            } else if block.contains("[[expect]]") {
                scenarios[0] += block;
            }
        }
        for (number, scenario) in scenarios.iter().enumerate() {
            write(&dir, &format!("{page}-{number}.toml"), scenario);
        }
    }
    let (code, text) = sim(&dir, "run . --seeds 0..10");
    assert!(
        code == 0 && text.contains("4 of 4 scenarios passed"),
        "{text}"
    );
}
