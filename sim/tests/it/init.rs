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
            "yourself: retry_join, rpc_auth, event_handlers\n",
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

#[test]
fn an_omitted_scenario_can_be_added_later_and_nothing_is_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    assert_output(
        &sim(&dir, "init --nodes 3"),
        0,
        &["supply a retry-join", "Set snapshot_path"],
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
fn a_file_for_one_host_gets_advice() {
    let dir = tempfile::tempdir().unwrap();
    write(&dir, "a.json", r#"{"bind": "10.1.2.3"}"#);
    assert_output(
        &sim(&dir, "init a.json"),
        2,
        &["test only the shared files"],
    );
    assert!(!dir.path().join("tests").exists());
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
