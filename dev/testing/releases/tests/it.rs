//! Opens the checkpoints and configurations that the libraries of earlier releases have stored.

use std::fs;

use villein_core::{Config, Event, Node, Status};
use villein_releases::{Cluster, config, describe, event};
use villein_testing::{Folder, is_thorough, releases};

fn restore(files: &Folder, number: u8) -> Node {
    let bytes = fs::read(files.path(&format!("n{number}.checkpoint"))).expect("a checkpoint");
    Node::restore(&bytes, &[number + 100; 32]).expect("it is restored")
}

/// Returns a cluster with these restored nodes.
fn restored(files: &Folder, numbers: &[u8]) -> Cluster {
    let mut cluster = Cluster::default();
    let nodes = numbers.iter().map(|&it| (it, restore(files, it)));
    cluster.nodes.extend(nodes);
    cluster
}

fn user_events(cluster: &Cluster, number: u8) -> Vec<String> {
    let events = cluster.events.iter().filter(|(at, _)| *at == number);
    Vec::from_iter(events.filter_map(|(_, event)| match event {
        Event::User(event) => Some(event.name.escape_ascii().to_string()),
        _ => None,
    }))
}

/// Returns the configuration of a node with the defaults of a release, which a stored one keeps.
fn config_of(release: &str, number: u8) -> Config {
    let mut config = config(number);
    if matches!(release, "0.1.0" | "0.2.0" | "0.2.1" | "0.2.2") {
        config.swim.packet_bytes = 1_400;
    }
    config
}

#[test]
fn a_serialized_config_has_the_same_values() {
    for (release, files) in releases() {
        let bytes = fs::read(files.path("config.postcard")).expect("a file");
        let stored: Config = postcard::from_bytes(&bytes).expect("it is a Config");
        assert_eq!(
            format!("{stored:#?}"),
            format!("{:#?}", config_of(&release, 1))
        );
        assert_eq!(stored.keys, config(1).keys);
    }
}

#[test]
fn a_checkpoint_keeps_settings_keys_members_and_clocks() {
    for (release, files) in releases() {
        for number in 1..=3 {
            let node = restore(&files, number);
            assert_eq!(describe(&node), files.read(&format!("n{number}.txt")));
            let (stored, made) = (node.config(), config_of(&release, number));
            assert_eq!((&stored.swim, &stored.serf), (&made.swim, &made.serf));
        }
    }
}

#[test]
fn a_restored_cluster_continues_and_repeats_no_event() {
    for (_, files) in releases() {
        let mut cluster = restored(&files, &[1, 2, 3]);
        cluster.run(200);
        for number in 1..=3 {
            assert_eq!(user_events(&cluster, number), ["held"]);
        }
        assert_eq!(cluster.events.len(), 3, "{:?}", cluster.events);
    }
}

#[test]
fn a_restored_node_rejoins_a_cluster_that_has_reported_it() {
    for (_, files) in releases() {
        let mut cluster = restored(&files, &[2, 3]);
        let status = |cluster: &Cluster, at| cluster.nodes[&at].status(&"n1".into());
        cluster.run(100);
        assert_eq!(status(&cluster, 2), Status::Failed);
        cluster.command(2, event("missed", false));
        cluster.run(100);
        cluster.nodes.insert(1, restore(&files, 1));
        cluster.run(100);
        assert_eq!([2, 3].map(|at| status(&cluster, at)), [Status::Alive; 2]);
        assert_eq!(user_events(&cluster, 1), ["held", "missed"]);
    }
}

#[test]
fn a_damaged_checkpoint_causes_no_panic() {
    let step = if is_thorough() { 1 } else { 7 };
    for (_, files) in releases() {
        let bytes = fs::read(files.path("n1.checkpoint")).expect("a checkpoint");
        for place in (0..bytes.len()).step_by(step) {
            let mut damaged = bytes.clone();
            damaged[place] ^= 0x81;
            _ = Node::restore(&damaged, &[0; 32]);
        }
        for end in 0..300 {
            assert!(Node::restore(&bytes[..end], &[0; 32]).is_err());
        }
    }
}

/// The crates use each other's hidden modules, which can change in any release.
#[test]
fn our_crates_require_exactly_this_version_of_each_other() {
    let exact = format!(r#"version = "={}""#, env!("CARGO_PKG_VERSION"));
    let lines = include_str!("../../../../Cargo.toml").lines();
    let ours =
        Vec::from_iter(lines.filter(|it| it.starts_with("villein") && it.contains("version")));
    assert!(
        !ours.is_empty() && ours.iter().all(|it| it.contains(&exact)),
        "{ours:#?}"
    );
}
