//! Tests of how files and flags are merged.

use std::collections::BTreeMap;
use std::fs;

use villein::internal::driver::options::StartError as DriverError;

use super::*;
use crate::StartError;

/// Returns the command line that `serf` makes of valid flags.
pub(super) fn command_line(words: &[&str]) -> CommandLine {
    let mut flags = Flags::default();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let (name, value) = match word[1..].split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (&word[1..], None),
        };
        let setting = Setting::all().find(|setting| setting.flag_name() == name);
        let is_boolean = setting.is_some_and(|setting| !setting.flag.contains('='));
        let value = match value {
            Some(value) => value,
            None if is_boolean => "true",
            None => words.next().unwrap(),
        };
        match setting {
            Some(setting) => flags
                .values
                .entry(setting.key)
                .or_default()
                .push(value.into()),
            None if name.starts_with("config-") => flags.config_paths.push(value.into()),
            None => panic!("there is no flag {word}"),
        }
    }
    CommandLine {
        flags,
        ..CommandLine::default()
    }
}

/// Loads a command line whose words have no spaces.
pub(super) fn config_of(line: &str) -> AgentConfig {
    load(&Vec::from_iter(line.split_whitespace())).unwrap()
}

/// Loads such a line together with a file that has this content.
pub(super) fn with_file(content: &str, line: &str) -> AgentConfig {
    let (_directory, paths) = files(&[content]);
    load(&Vec::from_iter(
        line.split_whitespace().chain(["-config-file", &paths[0]]),
    ))
    .unwrap()
}

pub(super) fn load(words: &[&str]) -> Result<AgentConfig, String> {
    AgentConfig::load(&command_line(words)).map_err(|refusal| refusal.to_string())
}

fn settings(words: &[&str]) -> Settings {
    load(words).unwrap().settings
}

fn secs(nanos: i64) -> u64 {
    u64::try_from(nanos).unwrap_or(0) / 1_000_000_000
}

/// Creates a directory with one file for each content. Returns it with the paths.
fn files(contents: &[&str]) -> (tempfile::TempDir, Vec<String>) {
    let directory = tempfile::tempdir().unwrap();
    let write = |(i, content): (usize, &&str)| {
        let path = directory.path().join(format!("{i}.json"));
        fs::write(&path, content).unwrap();
        path.to_str().unwrap().to_string()
    };
    let paths = contents.iter().enumerate().map(write).collect();
    (directory, paths)
}

#[test]
fn defaults_stand_where_nothing_is_configured() {
    let AgentConfig {
        settings: config,
        warnings,
        ..
    } = load(&["-node", "n"]).unwrap();
    assert_eq!(
        (config.bind.as_str(), config.rpc_addr.as_str()),
        ("0.0.0.0", "127.0.0.1:7373")
    );
    assert_eq!(
        (
            config.profile.as_str(),
            config.log_level.as_str(),
            config.protocol
        ),
        ("lan", "INFO", 5)
    );
    assert_eq!(
        (secs(config.retry_interval), secs(config.broadcast_timeout)),
        (30, 5)
    );
    assert_eq!(
        (
            secs(config.reconnect_interval),
            secs(config.tombstone_timeout)
        ),
        (30, 86_400)
    );
    assert_eq!(
        (config.query_size_limit, config.user_event_size_limit),
        (1024, 512)
    );
    assert!(config.enable_compression && warnings.is_empty());
    assert!(!settings(&[]).node_name.is_empty(), "the host name");
}

#[test]
fn files_come_in_the_order_of_the_line_and_flags_last() {
    let (directory, paths) = files(&[
        r#"{"node_name": "first", "profile": "wan", "start_join": ["a"], "tags": {"x": "1", "y": "1"}}"#,
        r#"{"node_name": "second", "start_join": ["b"], "tags": {"y": "2"}, "protocol": 4}"#,
    ]);
    let other = tempfile::tempdir().unwrap();
    fs::write(
        other.path().join("c.json"),
        r#"{"start_join": ["c"], "node_name": "third"}"#,
    )
    .unwrap();
    let other = other.path().to_str().unwrap();
    let line = [
        "-join",
        "d",
        "-config-file",
        &paths[0],
        "-config-dir",
        other,
        "-config-file",
        &paths[1],
        "-tag",
        "x=3",
    ];
    let config = settings(&line);
    assert_eq!(config.node_name, b"second");
    assert_eq!(config.start_join, ["a", "c", "b", "d"]);
    assert_eq!((config.profile.as_str(), config.protocol), ("wan", 4));
    let tag = |key: &[u8], value: &[u8]| (key.to_vec(), value.to_vec());
    assert_eq!(
        config.tags,
        BTreeMap::from([tag(b"x", b"3"), tag(b"y", b"2")])
    );
    // Both flags accept files and directories.
    let whole = settings(&["-config-file", directory.path().to_str().unwrap()]);
    assert_eq!(whole.start_join, ["a", "b"]);
}

#[test]
fn true_stays_true_and_compression_follows_the_last_source() {
    let (_directory, paths) = files(&[
        r#"{"leave_on_terminate": true, "enable_compression": false, "replay_on_join": true}"#,
    ]);
    let config = settings(&["-config-file", &paths[0], "-replay=false"]);
    assert!(config.leave_on_terminate && config.replay_on_join && !config.enable_compression);
    assert!(
        settings(&["-config-file", &paths[0], "-disable-compression=false"]).enable_compression
    );
    assert!(!settings(&["-disable-compression"]).enable_compression);
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs the interface lo")]
#[test]
fn syslog_and_interface_merge_like_the_rest() {
    let (_directory, paths) = files(&[
        r#"{"enable_syslog": true, "syslog_facility": "DAEMON", "interface": "nosuch0"}"#,
        r#"{"enable_syslog": false, "syslog_facility": ""}"#,
    ]);
    let config = settings(&[
        "-config-file",
        &paths[0],
        "-config-file",
        &paths[1],
        "-syslog=false",
        "-iface=lo",
    ]);
    assert_eq!(
        (config.enable_syslog, config.syslog_facility.as_str()),
        (true, "DAEMON")
    );
    assert_eq!(config.interface, "lo");
    assert_eq!(settings(&["-syslog"]).syslog_facility, "LOCAL0");
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs the interface lo")]
#[test]
fn discovery_merges_like_the_rest() {
    let (_directory, paths) = files(&[
        r#"{"discover": "first", "mdns": {"interface": "nosuch0", "disable_ipv6": true}}"#,
        r#"{"discover": "second", "mdns": {"disable_ipv6": false}}"#,
    ]);
    let line = [
        "-config-file",
        &paths[0],
        "-config-file",
        &paths[1],
        "-mdns-iface=lo",
        "-mdns-disable-ipv4=false",
    ];
    let config = settings(&line);
    assert_eq!(
        (config.discover.as_str(), config.mdns_interface.as_str()),
        ("second", "lo")
    );
    assert_eq!(
        (config.mdns_disable_ipv4, config.mdns_disable_ipv6),
        (false, true)
    );
    let other = [
        "-config-file",
        &paths[1],
        "-mdns-disable-ipv4",
        "-discover",
        "third",
    ];
    let config = settings(&other);
    assert_eq!(
        (config.discover.as_str(), config.mdns_disable_ipv4),
        ("third", true)
    );
}

#[test]
fn a_role_is_a_tag_and_is_deprecated() {
    let AgentConfig {
        settings: config,
        warnings,
        notes,
        ..
    } = load(&["-role", "web", "-tag", "role=db"]).unwrap();
    assert_eq!(
        notes,
        ["'role' replaces the tag 'role', which has another value: remove one"]
    );
    assert_eq!(
        config.tags,
        BTreeMap::from([(b"role".to_vec(), b"web".to_vec())])
    );
    assert_eq!(
        warnings,
        ["Deprecation warning: 'Role' has been replaced with 'Tags'"]
    );
}

#[test]
fn short_intervals_are_raised_with_a_warning() {
    let AgentConfig {
        settings: config,
        warnings,
        ..
    } = load(&["-retry-interval", "10ms", "-broadcast-timeout=-5s"]).unwrap();
    assert_eq!(
        (secs(config.retry_interval), secs(config.broadcast_timeout)),
        (1, 1)
    );
    let wanted = [
        "Warning: 'RetryInterval' is too low. Setting to 1s",
        "Warning: 'BroadcastTimeout' is too low. Setting to 1s",
    ];
    assert_eq!(warnings, wanted);
    assert_eq!(
        secs(settings(&["-retry-interval", "0s"]).retry_interval),
        30
    );
}

#[test]
fn below_zero_members_are_forgotten_at_once_and_reconnects_come_each_second() {
    let all = |value: &str| {
        let set = [
            "reconnect_interval",
            "reconnect_timeout",
            "tombstone_timeout",
        ];
        let set = set
            .map(|name| format!("\"{name}\": \"{value}\""))
            .join(", ");
        let (_directory, paths) = files(&[&format!("{{{set}}}")]);
        let config = settings(&["-config-file", &paths[0]]);
        [
            config.reconnect_interval,
            config.reconnect_timeout,
            config.tombstone_timeout,
        ]
        .map(secs)
    };
    assert_eq!(all("-5s"), [1, 0, 0]);
    assert_eq!(all("5s"), [5; 3]);
    assert_eq!(all("0s"), [30, 86_400, 86_400]);
}

#[test]
fn handlers_of_files_run_before_those_of_flags() {
    let (_directory, paths) = files(&[r#"{"event_handlers": ["user:a=1.sh"]}"#]);
    let config = load(&["-event-handler", "2.sh", "-config-file", &paths[0]]).unwrap();
    let scripts: Vec<&str> = config
        .checked
        .event_handlers
        .iter()
        .map(|script| script.script.as_str())
        .collect();
    assert_eq!(scripts, ["1.sh", "2.sh"]);
}

#[test]
fn from_1_to_64_events_are_handled_at_the_same_time() {
    let set = |number: &str| {
        let (_directory, paths) =
            files(&[&format!(r#"{{"event_handler_concurrency": {number}}}"#)]);
        let config = load(&["-config-file", &paths[0]])
            .map_err(|error| error.lines().next().unwrap().to_owned());
        config.map(|config| config.checked.event_handler_concurrency)
    };
    assert_eq!([set("1"), set("64"), set("0")], [Ok(1), Ok(64), Ok(1)]);
    assert_eq!(load(&[]).unwrap().checked.event_handler_concurrency, 1);
    for number in ["65", "-1", "9223372036854775807"] {
        let text =
            format!("Invalid event_handler_concurrency: {number}. Must be in range: [1, 64]");
        assert_eq!(set(number), Err(text));
    }
    let (_directory, paths) = files(&[
        r#"{"event_handler_concurrency": 8}"#,
        r#"{"event_handler_concurrency": 2}"#,
    ]);
    let later = load(&["-config-file", &paths[0], "-config-file", &paths[1]]).unwrap();
    assert_eq!(later.checked.event_handler_concurrency, 2);
}

#[test]
fn refusals_come_in_the_order_of_the_original() {
    let (_directory, paths) = files(&[r#"{"event_handlers": ["a:b=c"]}"#]);
    for (line, text) in [
        (
            vec!["-tag", "foo", "-retry-interval", "x"],
            "Error: Invalid tag: 'foo'",
        ),
        (vec!["-tag", "=v"], "Error: Invalid tag: '=v'"),
        (
            vec!["-retry-interval", "x", "-broadcast-timeout", "y"],
            "Error: time: invalid duration \"x\"",
        ),
        (
            vec!["-broadcast-timeout", "30", "-config-file", "/nosuch"],
            "Error: time: missing unit in duration \"30\"",
        ),
        (
            vec!["-event-handler", "foo=x", "-config-file", "/nosuch"],
            "Error reading '/nosuch': open /nosuch: no such file or directory",
        ),
        (
            vec!["-event-handler", "q=r", "-config-file", &paths[0]],
            "Invalid event script: Event 'a:b' invoking 'c'",
        ),
        (
            vec!["-event-handler", "foo=x", "-iface", "nosuch0"],
            "Invalid event script: Event 'foo' invoking 'x'",
        ),
        (
            vec!["-iface", "nosuch0", "-log-level", "bogus"],
            "Invalid network interface: route ip+net: no such network interface",
        ),
        (
            vec!["-mdns-iface", "nosuch0"],
            "mDNS interface specified without enabling mDNS discovery",
        ),
        (
            vec!["-discover", "c", "-mdns-iface", "nosuch0"],
            "Invalid mDNS network interface: route ip+net: no such network interface",
        ),
        (
            vec!["-discover", "c", "-mdns-disable-ipv4", "-mdns-disable-ipv6"],
            "Invalid mDNS configuration: both IPv4 and IPv6 are disabled",
        ),
    ] {
        // Further lines have our own hints.
        assert_eq!(
            load(&line).unwrap_err().lines().next(),
            Some(text),
            "{line:?}"
        );
    }
}

#[test]
fn several_join_targets_in_one_text_are_warned_about() {
    let notes = load(&["-join", "127.0.0.1,127.0.0.2", "-retry-join=127.0.0.3"])
        .unwrap()
        .notes;
    assert_eq!(
        notes,
        [
            "-join: The join target '127.0.0.1,127.0.0.2' is read as one address: write each address on its own"
        ]
    );
}

#[test]
fn an_empty_key_on_the_command_line_is_warned_about() {
    let notes = load(&["-encrypt", "", "-iface="]).unwrap().notes;
    assert_eq!(
        notes,
        ["-encrypt is empty and encrypts nothing: a variable in quotes may be empty"]
    );
}

#[test]
fn a_value_that_an_empty_one_does_not_replace_is_named_with_both_places() {
    let (_directory, paths) = files(&[
        "{\"leave_on_terminate\": true,\n\"replay_on_join\": true, \"start_join\": [\"a\"]}",
        "{\n\"leave_on_terminate\": false, \"log_level\": \"\", \"start_join\": []}",
    ]);
    let (first, second) = (&paths[0], &paths[1]);
    let notes = load(&[
        "-config-file",
        first,
        "-config-file",
        second,
        "-replay=false",
    ])
    .unwrap()
    .notes;
    let why = "because false, 0 and empty text replace nothing: change it there";
    let wanted = [
        format!("{second}:2: 'leave_on_terminate' keeps its value from {first}:1, {why}"),
        format!("-replay: 'replay_on_join' keeps its value from {first}:2, {why}"),
    ];
    assert_eq!(notes, wanted);
}

#[test]
fn the_origin_of_a_setting_is_the_last_source_that_set_it_also_to_its_default() {
    let (_directory, paths) = files(&[
        r#"{"profile": "wan", "bind": "127.0.0.1", "reconnect_interval": "30s"}"#,
        r#"{"profile": "local"}"#,
    ]);
    let config = load(&[
        "-config-file",
        &paths[0],
        "-config-file",
        &paths[1],
        "-bind",
        "127.0.0.2",
    ])
    .unwrap();
    let origin = |key| config.origins.get(key).map(|origin| &*origin.source);
    assert_eq!(
        [origin("profile"), origin("bind"), origin("wire")],
        [Some(&*paths[1]), Some("-bind"), None]
    );
    assert_eq!(origin("reconnect_interval"), Some(&*paths[0]));
}

#[test]
fn a_number_that_is_ignored_replaced_or_refused_is_named_with_its_line() {
    let text =
        "{\"query_size_limit\": -1,\n\"gossip\": {\"indirect_checks\": 0,\n\"gossip_nodes\": 99}}";
    let (_directory, paths) = files(&[text]);
    let (path, config) = (&paths[0], load(&["-config-file", &paths[0]]).unwrap());
    assert_eq!(
        config.notes,
        [
            format!("{path}:1: 'query_size_limit' is out of range: 1 is used instead of -1"),
            format!(
                "{path}:2: 'gossip.indirect_checks' keeps the value of the profile, because 0 replaces nothing: remove it"
            )
        ]
    );
    let node = start::node_config(&config, &plan(&config_of("-bind 127.0.0.1")).unwrap());
    let refusal = StartError::Driver(DriverError::Config(node.validate().unwrap_err()));
    assert_eq!(
        Refusal::of_start(&refusal, &config.settings)
            .explain(&config.origins)
            .to_string(),
        format!(
            "{refusal}\n    {path}:3: change 'gossip_nodes' to a number from 0 to 64, or remove it"
        )
    );
}

#[test]
fn a_number_that_a_later_file_replaces_gets_no_warning() {
    let (_directory, paths) = files(&[
        r#"{"query_size_limit": -1, "gossip": {"indirect_checks": 0}}"#,
        r#"{"query_size_limit": 900, "gossip": {"indirect_checks": 2}}"#,
    ]);
    let config = load(&["-config-file", &paths[0], "-config-file", &paths[1]]).unwrap();
    assert_eq!(config.notes, [""; 0]);
}

#[test]
fn files_merge_like_the_rest() {
    let (_directory, paths) = files(&[
        r#"{"tags_file": "t1", "keyring_file": "k1", "snapshot_path": "s1", "rejoin_after_leave": true}"#,
        r#"{"tags_file": "t2", "keyring_file": "", "rejoin_after_leave": false}"#,
    ]);
    let AgentConfig {
        settings: config,
        warnings,
        ..
    } = load(&[
        "-config-file",
        &paths[0],
        "-config-file",
        &paths[1],
        "-snapshot",
        "s3",
    ])
    .unwrap();
    assert_eq!(
        (config.tags_file, config.keyring_file),
        ("t2".into(), "k1".into())
    );
    assert_eq!(
        (config.snapshot_path, config.rejoin_after_leave),
        ("s3".into(), true)
    );
    assert!(warnings.is_empty());
    let warnings = load(&["-rejoin", "-broadcast-timeout", "1ms", "-role", "x"])
        .unwrap()
        .warnings;
    let wanted = [
        "Deprecation warning: 'Role' has been replaced with 'Tags'",
        "Warning: 'BroadcastTimeout' is too low. Setting to 1s",
        "Warning: 'RejoinAfterLeave' enabled without snapshot file",
    ];
    assert_eq!(warnings, wanted);
}
