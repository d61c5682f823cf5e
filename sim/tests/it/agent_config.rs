//! Scenarios that take their settings from an agent's files.

use std::time::Duration;

use tempfile::TempDir;
use villein_core::{Profile, Wire};
use villein_sim::scenario::Scenario;
use villein_testing::KEY;

use crate::incident::sim;
use crate::write;

/// Creates `deploy/agent.json`, and `tests/x.toml` with these further lines.
fn repository(config: &str, more: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    write(&dir, "deploy/agent.json", config);
    let head =
        "[run]\nuntil = '40s'\n[cluster]\ncount = 3\nstart = 'joined'\nagent_config = '../deploy'";
    write(&dir, "tests/x.toml", &format!("{head}\n{more}\n"));
    dir
}

#[test]
fn files_are_merged_and_the_scenario_wins() {
    let dir = repository(
        r#"{"profile": "wan", "label": "l", "tags": {"dc": "a"}, "retry_interval": "7s", "retry_max_attempts": 3,
            "retry_join": ["real.example"], "snapshot_path": "/no/such", "rejoin_after_leave": true, "disable_runs": true}"#,
        "retry_join = { targets = 'n1', max = 5 }\nconfig = { gossip_nodes = 9 }\n\
         [[node]]\nname = 'n2'\nagent_config = ['db.json']\ntags = { x = 'y' }",
    );
    write(
        &dir,
        "tests/db.json",
        r#"{"role": "db", "gossip": {"gossip_nodes": 2, "suspicion_mult": 8}}"#,
    );
    let scenario = Scenario::load(&dir.path().join("tests/x.toml")).unwrap();
    assert_eq!(scenario.profile, Profile::Wan);
    for (node, own) in scenario.nodes.iter().zip([(6, 1), (8, 3), (6, 1)]) {
        assert_eq!((node.swim.suspicion_mult, node.tags.len()), own);
        assert_eq!(
            (node.swim.gossip_nodes, &*node.label, node.wire),
            (9, "l", Wire::Auto)
        );
        let retry = node.serf.retry_join.as_ref().unwrap();
        assert_eq!((retry.interval, retry.max), (Duration::from_secs(7), 5));
        assert_eq!(retry.targets, ["10.0.0.1:7946".into()]);
        assert!(node.serf.rejoins_after_leave() && !node.options.accept_runs);
    }
    write(&dir, "tests/db.json", r#"{"profile": "lan"}"#);
    let (code, text) = sim(&dir, "run tests/x.toml");
    assert!(
        code == 2 && text.contains("x.toml:11: agent_config: the profile is lan"),
        "{text}"
    );
    assert_eq!(sim(&dir, "run tests/x.toml --set profile=local").0, 0);
}

#[test]
fn secrets_and_unused_settings_leave_no_trace() {
    let config = format!(
        r#"{{"encrypt_key": "{KEY}", "rpc_auth": "hush", "interface": "hush0", "tags_file": "/hush", "retry_interval": "5s",
            "event_handlers": ["hush"], "refused_grace": "2s", "rejoin_after_leave": true}}"#
    );
    let dir = repository(&config, "");
    for flags in ["--logs=debug", "--seeds 0..2 --against like=serf-0.9"] {
        let (code, text) = sim(&dir, &format!("run tests/x.toml {flags}"));
        assert!(
            code == 0 && text.contains(", encrypted,") && text.contains("refused_grace=2s"),
            "{text}"
        );
        assert!(
            [KEY, "hush", "warning"].iter().all(|it| !text.contains(it)),
            "{text}"
        );
    }
}

#[test]
fn an_invalid_or_missing_file_is_an_error() {
    for (config, wanted) in [
        ("{\n\"profil\": \"wan\"}", "agent.json:2"),
        (r#"{"wire": "x"}"#, "agent.json:1"),
    ] {
        let (code, text) = sim(&repository(config, ""), "run tests");
        assert!(
            code == 2 && text.contains("x.toml:6") && text.contains(wanted),
            "{text}"
        );
    }
    let (code, text) = sim(&repository("{}", ""), "run tests --set agent_config=.");
    assert!(code == 2 && text.contains("no file whose name"), "{text}");
}

#[test]
fn a_shrunk_scenario_runs_from_where_it_is_written() {
    let dir = repository(
        r#"{"gossip": {"probe_interval": "15s"}}"#,
        "[[step]]\nat = '1s'\ncrash = { nodes = 'n3', power = true }\n[[expect]]\nsees = { n3 = 'failed' }",
    );
    write(
        &dir,
        "a/b/printed.toml",
        &sim(&dir, "shrink tests/x.toml").1,
    );
    sim(&dir, "shrink tests/x.toml --out a/b/written.toml");
    let written = std::fs::read_to_string(dir.path().join("a/b/written.toml")).unwrap();
    assert!(written.contains("\"../../deploy\""), "{written}");
    for name in ["printed", "written"] {
        let (code, text) = sim(&dir, &format!("run a/b/{name}.toml"));
        assert!(code == 1 && text.contains("probe_interval=15s"), "{text}");
    }
}

#[test]
fn errors_quote_no_value_and_the_header_names_what_is_overridden() {
    let config = r#"{"keyring_file": ["hush"], "event_handlers": [{"a": "hush"}], "retry_join": "key=hush"}"#;
    let (code, text) = sim(&repository(config, ""), "run tests");
    assert!(
        code == 2 && text.contains("keyring_file") && !text.contains("hush"),
        "{text}"
    );
    let dir = repository(
        r#"{"profile": "wan", "replay_on_join": true}"#,
        "profile = 'lan'\nretry_join = { targets = 'n1', replay = false }",
    );
    assert!(sim(&dir, "run tests").1.contains("; overridden: profile\n"));
    let node = &Scenario::load(&dir.path().join("tests/x.toml"))
        .unwrap()
        .nodes[1];
    assert!(!node.options.replay && !node.serf.retry_join.as_ref().unwrap().replay);
}
