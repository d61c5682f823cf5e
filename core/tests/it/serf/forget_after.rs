//! Members with the tag `forget_after`.

use villein_core::internal::forget_after;

use crate::node::upgrade;
use crate::*;

const MINUTE: Duration = Duration::from_mins(1);

fn permanent(config: &mut Config) {
    config.serf.reconnect_timeout = 10 * MINUTE;
    config.serf.snapshot = Some(SnapshotConfig {
        rejoin_after_leave: false,
    });
}

fn spot(config: &mut Config) {
    permanent(config);
    config.tags = tags(&[("forget_after", "1m")]);
}

/// Returns a cluster of the permanent nodes 0 and 1, and `spots` more. Node 0 has a snapshot file.
fn fleet(spots: usize) -> Cluster {
    let mut cluster = Cluster::new(2, permanent);
    cluster.snapshots.insert(name(0), Vec::new());
    cluster.start(0, 2);
    cluster.join(1, 0);
    cluster.set_change(spot);
    (0..spots).for_each(|_| cluster.add(0));
    cluster.set_change(permanent);
    cluster.run(5 * SECOND);
    cluster
}

/// Returns `true` if node 0 would look for this member after a restart.
fn is_in_snapshot(cluster: &Cluster, number: usize) -> bool {
    let book = villein_core::internal::snapshot::parse(&cluster.snapshots[&name(0)], false).book;
    book.alive()
        .chain(book.failed())
        .any(|(it, _)| *it == name(number))
}

/// Returns `true` if node 0 pings an address within a minute.
fn is_pinged(cluster: &mut Cluster, number: usize) -> bool {
    cluster.observed.tape.clear();
    cluster.run(MINUTE);
    cluster
        .observed
        .tape
        .iter()
        .any(|it| it.from == 0 && it.to == number)
}

#[test]
fn values_are_durations_of_at_least_ten_seconds() {
    let seconds = |text: &str| forget_after::parse(text.as_bytes()).map(|it| it.as_secs());
    assert_eq!(
        ["2m", " 1h30m\n", "1s", "0"].map(seconds),
        [120, 5_400, 10, 10].map(Some)
    );
    assert_eq!(
        ["", "120", "2M", "1d", "-1m", "yes"].map(seconds),
        [None; 6]
    );
}

#[test]
fn only_tagged_members_are_forgotten_early_and_with_the_usual_events() {
    let mut cluster = fleet(2);
    cluster.command(3, Command::Leave);
    cluster.run(5 * SECOND);
    (1..=3).for_each(|number| cluster.crash(number));
    cluster.run(50 * SECOND);
    let statuses = |cluster: &Cluster| [1, 2, 3].map(|of| cluster.status(0, of));
    let (failed, left) = (Some(Status::Failed), Some(Status::Left));
    assert_eq!(statuses(&cluster), [failed, failed, left]);
    cluster.run(70 * SECOND);
    assert_eq!(statuses(&cluster), [failed, None, None]);
    for event in ["member-failed n2", "member-reap n2", "member-reap n3"] {
        assert_eq!(cluster.count_events(event), 1, "{event}");
    }
}

#[test]
fn an_invalid_value_has_no_effect_and_only_its_own_node_warns() {
    let mut cluster = fleet(1);
    cluster.command(2, Command::ReplaceTags(tags(&[("forget_after", "1 day")])));
    cluster.run(5 * SECOND);
    cluster.crash(2);
    cluster.run(5 * MINUTE);
    cluster.assert_status(0..2, 2, Some(Status::Failed));
    cluster
        .observed
        .logs
        .retain(|it| matches!(it.log, Log::InvalidForgetAfter(_)));
    let log = Log::InvalidForgetAfter(b"1 day"[..].into());
    assert_eq!(cluster.observed.logs, [LogRecord { node: 2, log }]);
}

#[test]
fn an_inherited_failure_expires_on_time_and_is_not_inherited_later() {
    let mut cluster = fleet(1);
    cluster.crash(2);
    cluster.run(40 * SECOND);
    cluster.add(0);
    cluster.run(5 * SECOND);
    assert_eq!(cluster.status(3, 2), Some(Status::Failed));
    cluster.run(40 * SECOND);
    assert_eq!(cluster.status(3, 2), None);
}

#[test]
fn a_peer_that_still_lists_a_member_does_not_bring_it_back() {
    let mut cluster = fleet(2);
    // This node scans so rarely that it lists both for as long as an older release would.
    cluster.set_change(|config| config.serf.reap_interval = 60 * MINUTE);
    cluster.add(0);
    cluster.run(5 * SECOND);
    cluster.command(3, Command::Leave);
    cluster.run(5 * SECOND);
    [2, 3].into_iter().for_each(|number| cluster.crash(number));
    cluster.run(2 * MINUTE);
    cluster.set_change(permanent);
    cluster.start(1, 2);
    cluster.join(1, 4);
    for _ in 0..120 {
        cluster.run(SECOND);
        cluster.assert_status(0..2, 2, None);
        cluster.assert_status(0..2, 3, None);
    }
    assert_eq!(cluster.status(4, 2), Some(Status::Failed));
}

#[test]
fn a_forgotten_member_is_pinged_until_it_expires_also_across_restarts() {
    let mut cluster = fleet(1);
    cluster.crash(2);
    for seed in 3..6 {
        cluster.run(2 * MINUTE);
        assert!(is_pinged(&mut cluster, 2) && is_in_snapshot(&cluster, 2));
        cluster.start(0, seed);
    }
    cluster.run(4 * MINUTE);
    assert!(!is_pinged(&mut cluster, 2) && !is_in_snapshot(&cluster, 2));
}

#[test]
fn an_upgrade_keeps_the_expiry() {
    let mut cluster = fleet(1);
    cluster.crash(2);
    cluster.run(5 * MINUTE);
    cluster.nodes[0] = Some(upgrade::upgraded(cluster.node(0)));
    assert!(is_pinged(&mut cluster, 2));
    cluster.run(6 * MINUTE);
    assert!(!is_pinged(&mut cluster, 2));
}

#[test]
fn members_that_vanish_while_the_agent_is_down_expire_if_they_still_had_the_tag() {
    let mut cluster = fleet(2);
    cluster.command(3, Command::ReplaceTags(Tags::new()));
    cluster.run(5 * SECOND);
    [0, 2, 3]
        .into_iter()
        .for_each(|number| cluster.crash(number));
    cluster.run(15 * MINUTE);
    cluster.start(0, 3);
    cluster.run(11 * MINUTE);
    assert_eq!([2, 3].map(|it| is_in_snapshot(&cluster, it)), [false, true]);
}

#[test]
fn nobody_expires_while_the_node_is_cut_off() {
    let mut cluster = Cluster::joined(2, spot);
    cluster.cut(&[0], &[1]);
    cluster.run(30 * MINUTE);
    assert_eq!(cluster.status(0, 1), None);
    cluster.heal();
    assert!(cluster.seconds_until(10, Cluster::all_see_all).is_some());
}

#[test]
fn seeds_heal_a_partition_that_outlasts_the_expiry() {
    let mut cluster = Cluster::new(4, |config| {
        spot(config);
        config.serf.retry_join = retry_join(&["10.0.0.0", "10.0.0.2"], 30 * SECOND, 0);
    });
    cluster.run(MINUTE);
    cluster.cut(&[0, 1], &[2, 3]);
    cluster.run(30 * MINUTE);
    cluster.heal();
    assert!(cluster.seconds_until(20, Cluster::all_see_all).is_some());
}

#[test]
fn a_former_member_at_the_address_of_a_seed_expires_with_its_tombstone() {
    let mut cluster = fleet(1);
    cluster.set_change(|config| {
        permanent(config);
        config.swim.tombstone = 15 * MINUTE;
        config.serf.retry_join = retry_join(&["10.0.0.1", "10.0.0.2"], 30 * SECOND, 0);
    });
    cluster.start(0, 3);
    cluster.run(5 * SECOND);
    cluster.crash(2);
    cluster.run(20 * MINUTE);
    assert!(!is_in_snapshot(&cluster, 2) && is_pinged(&mut cluster, 2));
}

/// Replaces 2,000 hosts in a week, of which every third leaves. They share 100 addresses.
#[test]
#[ignore = "run by .ci/stress"]
fn slow_a_week_of_replacements_stops_growing_after_the_second_day() {
    const PER_DAY: usize = 286;
    const ADDRESSES: usize = 100;
    let mut cluster = Cluster::new(0, |config| {
        let snapshot = Some(SnapshotConfig {
            rejoin_after_leave: false,
        });
        config.serf.snapshot = snapshot.filter(|_| config.name == name(0));
        if config.name != name(0) {
            config.tags = tags(&[("forget_after", "2m")]);
        }
    });
    cluster.nodes.resize_with(1 + ADDRESSES, || None);
    cluster.snapshots.insert(name(0), Vec::new());
    cluster.start(0, 1);
    let host = |number: usize| 1 + number % ADDRESSES;
    let mut days = Vec::new();
    for day in 0..7 {
        let (mut listed, mut state, mut file, mut sent) = (0, 0, 0, 0);
        for number in day * PER_DAY..(day + 1) * PER_DAY {
            cluster.start_as(host(number), 10_000 + number);
            cluster.join(host(number), 0);
            if let Some(old) = number.checked_sub(6).map(host) {
                if number % 3 == 0 {
                    cluster.command(old, Command::Leave);
                }
                cluster.run(10 * SECOND);
                cluster.crash(old);
            }
            cluster.run(192 * SECOND);
            cluster.observed.tape.clear();
            cluster.observed.logs.clear();
            cluster.run(100 * SECOND);
            sent += cluster
                .observed
                .tape
                .iter()
                .filter(|it| it.from == 0)
                .count();
            listed = listed.max(cluster.node(0).members().len());
            state = state.max(cluster.node(0).checkpoint_exact().len());
            file = file.max(cluster.snapshots[&name(0)].len());
        }
        days.push([listed, state, file, sent]);
    }
    std::eprintln!("members, bytes of state, bytes of the snapshot, idle packets: {days:?}");
    for day in &days[2..] {
        let has_grown = |(now, then): (&usize, &usize)| now * 100 > then * 103;
        assert!(!day.iter().zip(&days[1]).any(has_grown), "{days:?}");
    }
}
