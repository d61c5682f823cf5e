//! A node that continues at a new address (`node/checkpoint/moved.rs`).

use villein_core::run::RunStatus;

use crate::serf::runs;
use crate::*;

/// Returns `true` if the nodes 0 to 2 and the one on host 9 list each other, with node 3 on host 9.
fn has_settled(cluster: &Cluster) -> bool {
    [0, 1, 2, 9].into_iter().all(|at| {
        let moved = cluster.node(at).member(&name(3));
        (0..4).all(|of| cluster.status(at, of) == Some(Status::Alive))
            && moved.is_some_and(|it| it.info.addr.socket_addr() == addr(9))
    })
}

fn user_events(cluster: &Cluster, hosts: &[usize]) -> Vec<String> {
    let events = hosts.iter().flat_map(|&host| cluster.events(host));
    let names = events.filter_map(|it| it.strip_prefix("user ")?.split(' ').nth(1));
    let mut names = Vec::from_iter(names.map(String::from));
    names.sort();
    names
}

#[test]
fn a_moved_node_is_found_with_its_tags_and_keys_and_handles_each_event_once() {
    for outage in [0, 3, 8, 20, 600] {
        let mut cluster = Cluster::joined(4, |config| config.keys.push(key(&[7; 16])));
        cluster.command(3, Command::ReplaceTags(tags(&[("role", "db")])));
        cluster.command(0, send_event("before", b""));
        cluster.run(5 * SECOND);
        cluster.cut(&[3], &[0, 1, 2]);
        cluster.command(0, send_event("missed", b""));
        cluster.command(3, send_event("stranded", b""));
        cluster.run(outage * SECOND);
        cluster.move_node(3, 9);
        assert!(
            cluster.seconds_until(6, has_settled).is_some(),
            "after {outage} s"
        );
        cluster.run(10 * SECOND);
        let seen = cluster.node(0).member(&name(3)).unwrap();
        assert_eq!(seen.info.tags(), tags(&[("role", "db")]));
        for hosts in [&[0][..], &[3, 9]] {
            let events = user_events(&cluster, hosts);
            assert_eq!(events, ["before", "missed", "stranded"], "after {outage} s");
        }
        assert_eq!(cluster.count_events("member-leave"), 0);
    }
}

#[test]
fn waiting_events_and_running_handlers_outlast_a_move() {
    let mut cluster = runs::cluster(4);
    runs::start(&mut cluster, &[3], |_| ());
    runs::ready(&mut cluster);
    cluster.report(3, Report::PauseEvents);
    cluster.command(0, send_event("waiting", b""));
    cluster.run(10 * MILLISECOND);
    assert_eq!(user_events(&cluster, &[3]), [""; 0]);
    cluster.move_node(3, 9);
    cluster.report(9, Report::ResumeEvents);
    assert_eq!(user_events(&cluster, &[9]), ["waiting"]);
    cluster.run(3 * SECOND);
    let offer = runs::started(&cluster).remove(0).offer;
    let result = villein_core::run::RunResult::new(RunStatus::Ok, "");
    cluster.report(9, Report::RunEnded(offer.id, Box::new(result)));
    cluster.run(10 * SECOND);
    assert_eq!(runs::results(&cluster), "n3 ok; done");
    assert_eq!(user_events(&cluster, &[3, 9]), ["waiting"]);
}

#[test]
fn the_time_since_the_last_input_is_no_stall() {
    let mut cluster = Cluster::joined(2, |config| config.swim.probe_interval = 60 * SECOND);
    cluster.run(30 * SECOND);
    cluster.move_node(1, 9);
    assert_eq!(cluster.node(9).longest_pause(60 * SECOND), None);
}

#[test]
fn the_snapshot_gets_the_new_address() {
    let mut cluster = Cluster::joined(4, |config| {
        config.serf.snapshot = Some(SnapshotConfig {
            rejoin_after_leave: false,
        });
    });
    cluster.snapshots.insert(name(3), Vec::new());
    cluster.move_node(3, 9);
    let file = String::from_utf8_lossy(&cluster.snapshots[&name(3)]);
    assert!(
        file.contains("alive: n0 ") && file.contains("alive: n3 10.0.0.9:7946\n"),
        "{file}"
    );
}

#[test]
fn a_move_is_no_contact_until_somebody_answers() {
    let mut cluster = Cluster::joined(3, |_| ());
    cluster.cut(&[2, 9], &[0, 1]);
    cluster.run(5 * SECOND);
    cluster.move_node(2, 9);
    assert_eq!(cluster.node(9).contact(), Contact::CutOff);
    cluster.heal();
    let is_connected = |it: &Cluster| it.node(9).contact() == Contact::Connected;
    assert!(cluster.seconds_until(5, is_connected).is_some());
}

#[test]
fn no_former_address_is_a_conflict() {
    let mut cluster = Cluster::joined(4, |_| ());
    cluster.move_node(3, 8);
    cluster.move_node(8, 9);
    for host in [3, 8, 3] {
        let stale = Alive {
            addr: addr(host).into(),
            ..alive(3, 1)
        };
        cluster.inject(9, &packet(&[Message::Alive(stale)]));
        cluster.run(15 * SECOND);
        assert_eq!(cluster.node(9).troubles(), []);
    }
}
