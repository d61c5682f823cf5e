//! Tags, keyring and snapshot files. A change is written before it is acknowledged (cli.md 3.8 and
//! 3.9).

use std::path::Path;

use villein::internal::files::KeptFile;
use villein_core::config::SnapshotConfig;
use villein_core::{Key, Level, Tags};
use villein_daemon::Options;
use villein_testing::{Folder, KEY, OTHER_KEY, map, text};

use crate::support::Running;

/// Encodes tags as lines. The tests check when the file is written, not its format.
fn tag_lines(tags: &Tags) -> Vec<u8> {
    tags.iter()
        .flat_map(|(key, value)| [key, b"=".as_slice(), value, b"\n"].concat())
        .collect()
}

fn key_lines(keys: &[Key]) -> Vec<u8> {
    keys.iter()
        .flat_map(|key| (key.to_base64() + "\n").into_bytes())
        .collect()
}

fn tags_file(options: &mut Options, path: &str) {
    options.driver.files.tags = Some(KeptFile {
        normalize: |_| None,
        path: path.into(),
        encode: |tags| Ok(tag_lines(tags)),
    });
}

fn keyring_file(options: &mut Options, path: &str) {
    options.driver.config.keys = vec![Key::from_base64(KEY).expect("a key")];
    options.driver.files.keyring = Some(KeptFile {
        normalize: |_| None,
        path: path.into(),
        encode: |keys| Ok(key_lines(keys)),
    });
}

#[test]
fn tags_are_in_their_file_before_the_change_is_answered() {
    let folder = Folder::new();
    let path = folder.path("tags");
    let one = Running::start("t1", |options| {
        options.daemon.first_log_lines =
            vec![(Level::Info, "Restored 1 tag(s) from tags".to_owned())];
        options
            .driver
            .config
            .tags
            .insert(b"a".to_vec(), b"1".to_vec());
        tags_file(options, &path);
    });
    assert!(!Path::new(&path).exists(), "it is written when tags change");
    one.output.wait_for("agent: Serf agent starting");
    let lines = one.output.lines();
    let at = |wanted: &str| {
        lines
            .iter()
            .position(|line| line.ends_with(wanted))
            .expect(wanted)
    };
    assert!(
        at("[INFO] agent: Restored 1 tag(s) from tags") < at("[INFO] agent: Serf agent starting")
    );
    assert_eq!(one.client().set_tag("b", "2"), "");
    assert_eq!(folder.read("tags"), "a=1\nb=2\n");
}

#[test]
fn tags_that_are_refused_never_reach_their_file() {
    let folder = Folder::new();
    let path = folder.path("tags");
    let one = Running::start("t1", |options| tags_file(options, &path));
    let refusal = one.client().set_tag("long", &"x".repeat(600));
    assert!(
        refusal.starts_with("Encoded length of tags exceeds limit of 512 bytes"),
        "{refusal}"
    );
    assert!(!Path::new(&path).exists());
}

#[test]
fn tags_that_cannot_be_kept_are_not_set() {
    let folder = Folder::new();
    let path = folder.path("no/tags");
    let one = Running::start("t1", |options| tags_file(options, &path));
    let refusal = one.client().set_tag("a", "1");
    let wanted = format!("Failed to write tags file: open {path}.new: no such file or directory");
    assert_eq!(refusal, wanted);
    assert_eq!(one.client().ask("stats", None).field("tags"), &map([]));
}

#[test]
fn keys_are_in_their_file_before_the_change_is_answered() {
    let folder = Folder::new();
    let path = folder.path("keys");
    let one = Running::start("t1", |options| keyring_file(options, &path));
    let mut client = one.client();
    for (command, key, lines) in [
        ("install-key", OTHER_KEY, [KEY, OTHER_KEY].as_slice()),
        ("use-key", OTHER_KEY, &[OTHER_KEY, KEY]),
        ("remove-key", KEY, &[OTHER_KEY]),
    ] {
        client.ask(command, Some(map([("Key", text(key))])));
        assert_eq!(
            folder.read("keys").lines().collect::<Vec<_>>(),
            lines,
            "{command}"
        );
    }
    let error = client.call("remove-key", Some(map([("Key", text(OTHER_KEY))])));
    assert_eq!(error, "1/1 nodes reported failure");
    client.receive().expect("a body");
    assert_eq!(folder.read("keys"), format!("{OTHER_KEY}\n"));
}

#[test]
fn keys_that_cannot_be_kept_are_a_failure_of_their_node() {
    let folder = Folder::new();
    let path = folder.path("no/keys");
    let one = Running::start("t1", |options| keyring_file(options, &path));
    let mut client = one.client();
    assert_eq!(
        client.call("install-key", Some(map([("Key", text(OTHER_KEY))]))),
        "1/1 nodes reported failure"
    );
    let message = client
        .receive()
        .expect("a body")
        .field("Messages")
        .field("t1")
        .text();
    let wanted =
        format!("Failed to write keyring file: open {path}.new: no such file or directory");
    assert_eq!(message, wanted);
    client.event("e", "");
}

#[test]
fn a_snapshot_that_cannot_be_opened_ends_the_start() {
    let folder = Folder::new();
    let path = folder.path("no/snapshot");
    let started = Running::try_start("t1", |options| {
        options.driver.config.serf.snapshot = Some(SnapshotConfig {
            rejoin_after_leave: false,
        });
        options.driver.files.snapshot = Some(path.clone().into());
    });
    let (error, _) = started.err().expect("does not start");
    let wanted = "Failed to start the Serf agent: Error creating Serf: Failed to setup snapshot: failed to open snapshot:";
    assert_eq!(
        error.to_string(),
        format!("{wanted} open {path}: no such file or directory")
    );
}
