//! `sim init`, and the edits that its scenarios catch.

use serde_json::{Value, json};
use tempfile::TempDir;
use villein_testing::KEY;

use crate::incident::sim;
use crate::{assert_output, write};

const CHECK: &str = "run tests --seeds 0..2 --snapshot=check";

fn deployed() -> Value {
    json!({
        "retry_join": ["exec=list --token hush"], "encrypt_key": KEY, "event_handlers": ["hush"],
        "snapshot_path": "/no/snapshot", "leave_on_terminate": true, "rejoin_after_leave": true,
        "tags": { "team.name": "\"c++\"", "version": "v1.2" },
    })
}

fn initialised() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for file in ["conf/agent.json", "old.json"] {
        write(&dir, file, &deployed().to_string());
    }
    assert_output(
        &sim(&dir, "init conf --nodes 4"),
        0,
        &["run tests --seeds 0..5 --snapshot=check"],
    );
    dir
}

fn edit(dir: &TempDir, changes: Value) {
    let mut config = deployed();
    for (key, value) in changes.as_object().unwrap() {
        config[key] = value.clone();
    }
    write(dir, "conf/agent.json", &config.to_string());
}

#[test]
fn each_scenario_fails_an_expectation_for_some_edit() {
    let dir = initialised();
    for (scenario, changes, wanted) in [
        (
            "failures",
            json!({ "gossip": { "probe_interval": "20s" } }),
            "to see n4 failed",
        ),
        (
            "partition",
            json!({ "reconnect_timeout": "30s", "reconnect_interval": "24h", "retry_join": [] }),
            "none",
        ),
        (
            "late-seeds",
            json!({ "retry_max_attempts": 3 }),
            "ran out of join attempts",
        ),
        (
            "cold-start",
            json!({ "rejoin_after_leave": false }),
            "sees n4 left",
        ),
        (
            "messages",
            json!({ "query_size_limit": 500 }),
            "exceeds limit",
        ),
        (
            "messages",
            json!({ "tags": { "version": "v1.2" } }),
            "filters exclude",
        ),
        (
            "idle",
            json!({ "gossip": { "push_pull_interval": "1s" } }),
            "TCP connections",
        ),
        (
            "idle",
            json!({ "gossip": { "probe_interval": "100ms", "probe_timeout": "80ms" } }),
            "UDP packets",
        ),
        ("rollout", json!({ "replay_on_join": true }), "earlier"),
        (
            "messages",
            json!({ "tags": {}, "tags_file": "/no/tags" }),
            "tags_file",
        ),
        (
            "rollout",
            json!({ "label": "blue" }),
            "label: unset -> blue",
        ),
        (
            "rollout",
            json!({ "encrypt_key": "AAAAAAAAAAAAAAAAAAAAAA==" }),
            "Omit --previous",
        ),
    ] {
        edit(&dir, changes);
        let output = sim(
            &dir,
            &format!("run tests/{scenario}.toml --snapshot=update --previous old.json"),
        );
        assert_output(&output, 1, &[wanted, "not met"]);
        assert!(
            !output.1.contains(KEY) && !output.1.contains("hush"),
            "{}",
            output.1
        );
    }
    assert_output(&sim(&dir, CHECK), 0, &["7 of 7"]);
}

#[test]
fn harmless_edits_pass_and_no_secret_is_shown() {
    let dir = initialised();
    let changes = json!({
        "tags": { "team.name": "\"c++\"", "version": "v2", "new": "x" }, "gossip": { "suspicion_mult": 5 },
        "retry_join": ["a.example"], "event_handlers": ["hush more"], "rpc_auth": "hush",
    });
    edit(&dir, changes);
    let output = sim(&dir, &format!("{CHECK} --previous old.json"));
    assert_output(
        &output,
        0,
        &[
            "rpc_auth: changed",
            "yourself: tags, retry_join, rpc_auth, event_handlers\n",
        ],
    );
    let mut all = output.1 + &sim(&dir, &format!("{CHECK} --previous old.json --format=json")).1;
    assert!(
        all.starts_with("Changed settings:") && all.contains(r#""kind":"change""#),
        "{all}"
    );
    for file in dir.path().join("tests").read_dir().unwrap() {
        all += &std::fs::read_to_string(file.unwrap().path()).unwrap();
    }
    assert!(
        !all.contains(KEY) && !all.contains("hush") && !all.contains("warning"),
        "{all}"
    );
}

#[cfg(unix)]
#[test]
fn a_link_to_the_same_configuration_names_no_other_files() {
    let dir = tempfile::tempdir().unwrap();
    write(&dir, "prod/a.json", "{}");
    std::os::unix::fs::symlink("prod", dir.path().join("conf")).unwrap();
    assert_output(&sim(&dir, "init prod/a.json --nodes 3"), 0, &[]);
    let again = sim(&dir, "init conf/a.json --nodes 3");
    assert_output(&again, 0, &["kept"]);
    assert!(!again.1.contains("names other files"), "{}", again.1);
}

#[test]
fn an_omitted_scenario_can_be_added_later_and_nothing_is_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    assert_output(
        &sim(&dir, "init --nodes 3"),
        0,
        &[
            "No configuration file was named",
            "Set snapshot_path",
            "notice no edit",
        ],
    );
    assert_output(&sim(&dir, CHECK), 0, &["6 of 6"]);
    write(&dir, "tests/idle.toml", "mine");
    write(&dir, "a.json", r#"{"snapshot_path": "s"}"#);
    assert_output(
        &sim(&dir, "init a.json --nodes 3"),
        0,
        &["kept", "names other files"],
    );
    assert_output(
        &sim(&dir, "run tests/cold-start.toml --snapshot=check"),
        0,
        &[],
    );
    assert_eq!(
        std::fs::read(dir.path().join("tests/idle.toml")).unwrap(),
        b"mine"
    );
}

#[test]
fn the_file_of_one_host_is_accepted_but_not_a_key_that_an_edit_adds() {
    let dir = tempfile::tempdir().unwrap();
    write(
        &dir,
        "a.json",
        r#"{"bind": "10.1.2.3:8000", "retry_join": ["a.example:8000"]}"#,
    );
    assert_output(&sim(&dir, "init a.json --nodes 3"), 0, &["its own bind."]);
    for (file, code, wanted) in [
        (
            r#"{"bind": "10.9.9.9:8000", "retry_join": ["a.example:8000"]}"#,
            0,
            "0..1",
        ),
        (
            r#"{"bind": "10.1.2.3:9000", "retry_join": ["a.example:8000"]}"#,
            2,
            "9000",
        ),
        (r#"{"bind": "127.0.0.1:8000"}"#, 2, "loopback"),
        (
            r#"{"bind": "10.1.2.3", "node_name": "web"}"#,
            2,
            "the same name",
        ),
        (
            r#"{"bind": "10.1.2.3", "advertise": "10.1.2.4"}"#,
            2,
            "the same address",
        ),
    ] {
        write(&dir, "a.json", file);
        assert_output(
            &sim(&dir, "run tests/idle.toml --seeds 0..1"),
            code,
            &[wanted],
        );
    }
}

#[test]
fn a_wildcard_is_not_recorded_as_the_address_of_one_host() {
    let dir = tempfile::tempdir().unwrap();
    write(&dir, "a.json", r#"{"bind": "0.0.0.0"}"#);
    assert_output(
        &sim(&dir, "init a.json --nodes 3"),
        0,
        &["supply a retry-join"],
    );
    write(&dir, "a.json", r#"{"bind": "10.1.2.3"}"#);
    assert_output(&sim(&dir, CHECK), 2, &["the same address"]);
}

#[test]
fn input_that_cannot_be_used_gets_advice_and_leaves_no_files() {
    let dir = tempfile::tempdir().unwrap();
    for (file, flags, wanted) in [
        (
            "{}",
            " -encrypt=hush -retry-join a",
            "-encrypt is the key \"encrypt_key\"",
        ),
        (
            r#"{"node_name": {{ name }} }"#,
            "",
            "render it for one host",
        ),
        (r#"{"bind": "127.0.0.1"}"#, "", "loopback"),
        (
            r#"{"gossip": {"probe_interval": "200m"}}"#,
            "",
            "the unit of probe_interval",
        ),
        ("{\n\"event_handlers\": {\"hush\": 1}}", "", "a.json:2"),
    ] {
        write(&dir, "a.json", file);
        let output = sim(&dir, &format!("init a.json{flags}"));
        assert_output(&output, 2, &[wanted]);
        assert!(!output.1.contains("hush"), "{}", output.1);
        assert!(!dir.path().join("tests").exists());
    }
    write(&dir, "a.json", r#"{"encrypt_key": "{{ vault_key }}"}"#);
    assert_output(&sim(&dir, "init a.json"), 2, &["render it for one host"]);
    write(&dir, "a.json", r#"{"event_handlers": ["echo $X"],}"#);
    assert!(!sim(&dir, "init a.json").1.contains("template"));
    assert_output(&sim(&dir, "run a.json"), 2, &["sim init"]);
}

#[test]
fn the_agents_warnings_appear_once_and_added_ones_again_at_the_end() {
    let dir = initialised();
    edit(
        &dir,
        json!({ "retry_interval": "1ms", "event_handlers": ["user:hush"] }),
    );
    let (_, output) = sim(&dir, "run tests/idle.toml tests/messages.toml");
    assert_eq!(
        output.matches("'RetryInterval' is too low").count(),
        1,
        "{output}"
    );
    assert!(
        output.contains("has no '='") && !output.contains("hush"),
        "{output}"
    );

    let junit = |previous: &str| {
        let line =
            format!("run tests/idle.toml tests/rollout.toml --previous {previous} --junit x.xml");
        assert_output(&sim(&dir, &line), 0, &[]);
        std::fs::read_to_string(dir.path().join("x.xml")).unwrap()
    };
    assert!(junit("old.json").contains("is too low"));
    std::fs::copy(
        dir.path().join("conf/agent.json"),
        dir.path().join("same.json"),
    )
    .unwrap();
    assert!(!junit("same.json").contains("is too low"));
}

#[test]
fn only_hosts_with_the_same_discover_name_find_each_other() {
    let dir = tempfile::tempdir().unwrap();
    for file in ["a.json", "old.json"] {
        write(&dir, file, r#"{"discover": "blue"}"#);
    }
    assert_output(&sim(&dir, "init a.json --nodes 4"), 0, &[]);
    let rollout = "run tests/rollout.toml --previous old.json";
    assert_output(&sim(&dir, rollout), 0, &[]);
    write(&dir, "a.json", r#"{"discover": "green"}"#);
    assert_output(&sim(&dir, rollout), 1, &["not met"]);
}

#[test]
fn a_changed_setting_is_listed_for_review_unless_a_scenario_of_the_run_exercises_it() {
    let dir = initialised();
    edit(
        &dir,
        json!({ "query_size_limit": 1100, "reconnect_timeout": "2h" }),
    );
    let listed = |files: &str| {
        let (_, output) = sim(&dir, &format!("run {files} --previous old.json"));
        let line = output
            .lines()
            .find(|line| line.contains("review them yourself"));
        line.expect(&output).to_owned()
    };
    assert!(listed("tests/idle.toml tests/rollout.toml").contains("reconnect_timeout"));
    assert!(listed("tests").ends_with("yourself: reconnect_timeout"));
}

#[test]
fn only_the_tags_that_init_names_may_change_their_values() {
    let dir = tempfile::tempdir().unwrap();
    let set_tags = |role: &str, build: &str| {
        let config = json!({ "tags": { "role": role, "build": build, "zone": "west" } });
        write(&dir, "a.json", &config.to_string());
    };
    set_tags("gpu-rtx4090", "build4711");
    assert_output(
        &sim(&dir, "init a.json --nodes 3"),
        0,
        &["any value of these tags: build\n"],
    );
    let (_, again) = sim(&dir, "init a.json --nodes 3");
    assert!(!again.contains("any value"), "a kept file may be edited");
    set_tags("gpu-rtx4090", "build4712");
    assert_output(&sim(&dir, "run tests/messages.toml"), 0, &[]);
    set_tags("gpu-rtx5090", "build4711");
    assert_output(
        &sim(&dir, "run tests/messages.toml"),
        1,
        &["filters exclude"],
    );
}

#[test]
fn a_translated_port_hides_no_broken_join() {
    let dir = tempfile::tempdir().unwrap();
    write(
        &dir,
        "a.json",
        r#"{"retry_join": ["lb.example:17946", "lb.example:27946"]}"#,
    );
    assert_output(&sim(&dir, "init a.json --nodes 3"), 0, &["load balancer"]);
    write(&dir, "a.json", r#"{"retry_join": ["lb.example:27946"]}"#);
    assert_output(&sim(&dir, CHECK), 0, &[]);
    write(
        &dir,
        "a.json",
        r#"{"retry_join": ["other.example:1", "lb.example:27946"], "bind": ":8000"}"#,
    );
    assert_output(
        &sim(&dir, CHECK),
        2,
        &["forwards port 27946 to 7946, but n1 listens on port 8000"],
    );
    write(&dir, "a.json", "{}");
    assert_output(&sim(&dir, CHECK), 1, &["no effect without retry_join"]);
    write(&dir, "a.json", r#"{"retry_join": ["lb.example:1"]}"#);
    assert_output(
        &sim(&dir, &format!("{CHECK} --set retry_join={{targets='n1'}}")),
        2,
        &["at port 1,"],
    );
    write(&dir, "a.json", r#"{"retry_join": ["127.0.0.1"]}"#);
    assert_output(&sim(&dir, CHECK), 2, &["own host"]);
}

#[test]
fn many_tags_and_a_leave_without_rejoin_omit_no_scenario() {
    let dir = tempfile::tempdir().unwrap();
    let tags = Value::from_iter((0..50).map(|number| (format!("t{number}"), "web")));
    let config = json!({ "tags": tags, "snapshot_path": "s", "leave_on_terminate": true });
    write(&dir, "a.json", &config.to_string());
    assert_output(
        &sim(&dir, "init a.json --nodes 3"),
        0,
        &["Set rejoin_after_leave", "no room to check these tags: t3"],
    );
    assert_output(&sim(&dir, CHECK), 0, &["7 of 7"]);
}

#[test]
fn a_fault_of_the_previous_file_is_not_blamed_on_the_edit() {
    let dir = tempfile::tempdir().unwrap();
    write(&dir, "old.json", r#"{"bind": "a:b:c"}"#);
    for file in ["old.json", "missing.json"] {
        let output = sim(&dir, &format!("run x.toml --previous {file} --junit x.xml"));
        assert_output(&output, 2, &[file, "Omit --previous"]);
        assert!(
            std::fs::read_to_string(dir.path().join("x.xml"))
                .unwrap()
                .contains("<error")
        );
    }
}
