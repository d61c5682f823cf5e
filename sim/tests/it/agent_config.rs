//! Scenarios that take their settings from an agent's files.

use std::time::Duration;

use tempfile::TempDir;
use villein_core::Profile;
use villein_core::config::Wire;
use villein_sim::scenario::Scenario;
use villein_testing::KEY;

use crate::incident::sim;
use crate::{assert_output, expects, steps, write};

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
        assert!(node.serf.rejoins_after_leave() && !node.delivery.accept_runs);
    }
    write(&dir, "tests/db.json", r#"{"profile": "lan"}"#);
    let (code, text) = sim(&dir, "run tests/x.toml");
    assert!(code == 0 && text.contains("mixed profiles"), "{text}");
}

#[test]
fn secrets_and_unused_settings_leave_no_trace() {
    let config = format!(
        r#"{{"encrypt_key": "{KEY}", "rpc_auth": "hush", "interface": "hush0", "tags_file": "/hush", "retry_interval": "5s",
            "event_handlers": ["hush"], "refused_grace": "2s", "rejoin_after_leave": true, "snapshot_path": "/hush2"}}"#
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
    assert!(!node.delivery.replay && !node.serf.retry_join.as_ref().unwrap().replay);
}

/// Runs n1 with one configuration, and n2 and n3 with another. `more` continues the entry of n1.
fn two_files([one, other]: [&str; 2], more: &str) -> (i32, String) {
    let dir = tempfile::tempdir().unwrap();
    write(&dir, "one.json", one);
    write(&dir, "other.json", other);
    let text = format!(
        "run = {{ until = '90s' }}\ncluster = {{ count = 3, start = 'apart' }}\n\
         [[node]]\nname = 'n2..n3'\nagent_config = 'other.json'\n\
         [[node]]\nname = 'n1'\nagent_config = 'one.json'\n{more}"
    );
    write(&dir, "x.toml", &text);
    sim(&dir, "run x.toml")
}

const ALL_ALIVE: &str = "[[expect]]\nsees = { '*' = 'alive' }\n";

#[test]
fn the_file_decides_whether_and_how_a_node_joins() {
    let late_seed = format!(
        "down = true\n{}{ALL_ALIVE}",
        steps(&[("70s", "restart = 'n1'")])
    );
    for (config, more, code, wanted) in [
        ("{}", ALL_ALIVE, 1, "n1 sees n2 none"),
        (r#"{"start_join": ["a.example"]}"#, ALL_ALIVE, 0, "joined"),
        (
            r#"{"start_join": ["a.example"]}"#,
            &late_seed,
            1,
            "n2,n3: shuts down (no target of start_join",
        ),
        (r#"{"retry_join": ["exec=list"]}"#, &late_seed, 0, "joined"),
        (r#"{"discover": "web"}"#, &late_seed, 0, "joined"),
        (
            r#"{"retry_join": ["a.example"], "retry_max_attempts": 1}"#,
            &late_seed,
            1,
            "ran out of join attempts",
        ),
    ] {
        assert_output(&two_files([config; 2], more), code, &[wanted]);
    }
}

#[test]
fn keys_and_profiles_belong_to_each_node() {
    let joining =
        format!(r#"{{"retry_join": ["a.example"], "encrypt_key": "{KEY}", "profile": "wan"}}"#);
    let other_key = r#"{"encrypt_key": "AAAAAAAAAAAAAAAAAAAAAA==", "profile": "wan"}"#;
    assert_output(
        &two_files([other_key, &joining], ALL_ALIVE),
        1,
        &["could decrypt"],
    );
    assert_output(
        &two_files([r#"{"keyring_file": "k"}"#, &joining], ALL_ALIVE),
        0,
        &["mixed profiles"],
    );
}

#[test]
fn sigterm_obeys_leave_on_terminate() {
    let config =
        r#"{"retry_join": ["a.example"], "leave_on_terminate": true, "snapshot_path": "s"}"#;
    let more = "answers = { upgrade = { payload = '', restart = '20s' } }\n".to_owned()
        + &steps(&[
            ("5s", "stop = 'n3'"),
            (
                "15s",
                "run = { nodes = 'n2', name = 'upgrade', for = 'n1' }",
            ),
        ])
        + &expects(&[
            "by = '30s'\nsees = { n1 = 'left', n3 = 'left' }",
            "at = 'n1'\nsees = { n1 = 'alive' }",
        ]);
    let output = two_files([config; 2], &more);
    assert_output(&output, 0, &["n3: stop: has left"]);
    assert!(!output.1.contains("warning"), "{}", output.1);
}

#[test]
fn files_with_which_agents_cannot_work_are_refused() {
    for (config, wanted) in [
        (r#"{"node_name": "web"}"#, "n2 and n3 the same name"),
        (r#"{"advertise": "10.1.2.3"}"#, "the same address"),
        (r#"{"advertise": "0.0.0.0"}"#, "no agent would start"),
        (r#"{"bind": "[::1]"}"#, "loopback"),
        (r#"{"retry_join": ["0.0.0.0", "exec="]}"#, "own host"),
        (
            r#"{"bind": ":1", "retry_join": ["a.example"]}"#,
            "at port 1, but n1 listens on port 7946",
        ),
        (r#"{"retry_join": ["token=hush"]}"#, "malformed"),
        (r#"{"start_join": ["exec=hush"]}"#, "cannot name a command"),
        (
            r#"{"role": "a", "tags_file": "t"}"#,
            "Tags config not allowed",
        ),
        (r#"{"encrypt_key": "hush"}"#, "this key has 3 bytes"),
        (
            r#"{"encrypt_key": "hush", "keyring_file": "k"}"#,
            "while using a keyring",
        ),
        (r#"{"event_handlers": ["x", "TOKEN=hush x"]}"#, "Entry 2"),
        (
            r#"{"snapshot_path": "/no/a", "tags_file": "/no/a"}"#,
            "would both use",
        ),
        (r#"{"metrics_addr": ":7373"}"#, "use another port"),
        (r#"{"log_level": "loud"}"#, "other.json:1"),
    ] {
        let output = two_files(["{}", config], "");
        assert_output(&output, 2, &[wanted]);
        assert!(!output.1.contains("hush"), "{}", output.1);
    }
    let other_port = r#"{"bind": ":1", "interface": "eth9", "retry_join": ["a.example:7946"]}"#;
    assert_output(&two_files(["{}", other_port], ALL_ALIVE), 0, &[]);
}
