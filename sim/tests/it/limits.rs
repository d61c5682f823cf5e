//! Files and scenarios that are too large.

use villein_sim::scenario::Scenario;

#[cfg(unix)]
use crate::incident::sim;

#[test]
#[cfg(unix)]
fn an_endless_file_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    crate::write(
        &dir,
        "s.toml",
        "[run]\nuntil = '1s'\n[cluster]\ncount = 2\n",
    );
    std::os::unix::fs::symlink("/dev/zero", dir.path().join("s.snap")).unwrap();
    for (line, wanted) in [
        ("run /dev/zero", "limit of 8 MiB"),
        ("serve /dev/zero", "limit of 8 MiB"),
        ("tune /dev/zero", "limit of 4 MiB"),
        ("merge /dev/zero", "limit of 32 MiB"),
        ("replay /dev/zero", "recording"),
        ("run s.toml --snapshot=check", "limit of 32 MiB"),
    ] {
        let (code, output) = sim(&dir, line);
        assert!(code == 2 && output.contains(wanted), "{line}: {output}");
    }
}

#[test]
fn repetitions_nodes_and_counts_share_one_budget() {
    let parse = |rest: &str| {
        Scenario::parse(
            "s",
            &format!("[run]\nuntil = '1h'\n[cluster]\ncount = 5000\n{rest}"),
        )
    };
    let step = |times: u32, action: &str| {
        format!("[[step]]\nat = '1s'\nevery = '1ms'\ntimes = {times}\n{action}\n")
    };
    assert!(parse(&step(1_000, "pause = '*'")).is_ok());
    for rest in [
        step(1_001, "pause = '*'"),
        step(600, "cut = [['n1'], '*']").repeat(2),
        step(100, "rolling = '*'"),
        step(
            1,
            "event = { nodes = '*', name = 'e', coalesce = false, count = 2000 }",
        ),
        step(
            100_000,
            &format!(
                "event = {{ nodes = 'n1', name = '{}', coalesce = false }}",
                "e".repeat(9_000)
            ),
        ),
        format!("answers = {{ a = '{}' }}", "x".repeat(40_000)),
        "retry_join = { targets = '*' }".to_owned(),
        "[[expect]]\nconverged = true\n".repeat(1_001),
    ] {
        let error = parse(&rest).map(drop).unwrap_err().to_string();
        assert!(error.contains("limit of 5000000"), "{error}");
    }
}
