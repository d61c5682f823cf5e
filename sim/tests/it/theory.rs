//! Compares simulated clusters of the production core with the protocol's theory (protocol.md 5).

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::internal::scale::suspicion_min;
use villein_core::{Command, MemberEventKind, Name, Time};
use villein_sim::measure::experiment::swim;
use villein_sim::scenario::{HostId, Scenario};
use villein_sim::testing::{MemberReport, Meter, World};
use villein_testing::{Random, is_thorough, repetitions};

const SECOND: Duration = Duration::from_secs(1);
const A: HostId = HostId(0);

fn scenario(nodes: u32, config: &str, link: &str) -> Scenario {
    let text = format!(
        "[run]\nuntil = \"1h\"\n[cluster]\ncount = {nodes}\nstart = \"joined\"\nwire = \"memberlist\"\ncompress = false\n\
         direct_send = false\nany_address = false\nconfig = {{ coalesce = false, {config} \
         }}\n[link]\ndelay = \"0.1ms..0.2ms\"\n{link}\n"
    );
    Scenario::parse("theory", &text).unwrap_or_else(|error| panic!("{error}"))
}

/// Returns a formed cluster that has sent its initial broadcasts.
fn world(scenario: &Scenario, seed: u64) -> World<'_> {
    World::settled(scenario, seed, 15 * SECOND)
}

fn failures<'a>(world: &'a World<'_>) -> impl Iterator<Item = &'a MemberReport> {
    world.meter().reports(MemberEventKind::Failed)
}

fn send_event(world: &mut World<'_>, name: &str) {
    let command = Command::UserEvent {
        name: name.as_bytes().into(),
        payload: b"needle in the haystack".as_slice().into(),
        coalesce: false,
    };
    world.give(A, command);
}

/// 5.4: in an idle cluster of any size, each node sends one ping and one ack per period.
#[test]
fn an_idle_node_sends_two_packets_a_period() {
    for nodes in [5, 25] {
        let scenario = scenario(nodes, "push_pull_interval = \"0s\"", "");
        let mut world = world(&scenario, 1);
        let before = world.faults().packets;
        world.run_for(1_000 * SECOND);
        let wanted = u64::from(nodes) * 1_000 * 2;
        let sent = world.faults().packets - before;
        assert!(
            sent.abs_diff(wanted) * 100 <= wanted,
            "{sent} packets of {nodes} nodes in 1000 periods"
        );
    }
}

/// Converts a wait for the first ping, in periods, to the wait that is equally likely in a large cluster.
///
/// The exponential law is the limit for many probers. With a dozen, its 99th percentile is 0.7 periods
/// too high, because each prober pings every member once per round.
fn wait_in_large_cluster(wait: f64, probers: f64) -> f64 {
    let rounds = wait / probers;
    assert!(rounds < 1.0, "nobody has pinged for {wait} periods");
    // The chance that one prober has not pinged the member yet, if it shuffles its list for each round.
    let not_pinged = 1.0 - rounds + rounds.powi(3) / 6.0;
    -probers * not_pinged.ln()
}

/// 5.1: if probe phases are independent, a crashed member is first pinged after an exponentially
/// distributed time with mean T (N - 1) / H. With a fixed suspicion timeout, the failure is
/// reported T plus that timeout later.
#[test]
#[ignore = "run by .ci/stress"]
fn slow_the_first_verdict_comes_after_an_exponential_time() {
    let nodes = 16_u32;
    let config = "awareness = false, confirmations = false, buddy = false, suspicion_mult = 2";
    let scenario = scenario(nodes, config, "");
    let mut waits: Vec<f64> = Vec::new();
    for seed in 0..334 {
        let mut world = world(&scenario, seed);
        let mut random = Random::new(seed);
        for victim in 1..=6 {
            world.run_for(Duration::from_nanos(random.within(0..1_000_000_000)));
            let victim = HostId(victim);
            let begun = world.now();
            // The suspicion timeout depends on the number of members, including the victim.
            let members = u64::from(nodes - victim.0 + 1);
            let rest = SECOND + suspicion_min(2, members, SECOND);
            world.power_off(victim);
            world.run_for(15 * SECOND);
            let first = failures(&world)
                .map(|report| report.at.since(begun))
                .min()
                .expect("somebody notices");
            // Until the victim is forgotten, it would count as a member in the next suspicion timeout.
            world.run_for(45 * SECOND);
            world.set_meter(Meter::default());
            // H = N - 1, because members that failed earlier are no longer probed.
            let probers = f64::from(nodes - victim.0);
            let wait = first.as_secs_f64() - rest.as_secs_f64();
            waits.push(wait_in_large_cluster(wait, probers));
        }
    }
    waits.sort_unstable_by(f64::total_cmp);
    let mean = waits.iter().sum::<f64>() / waits.len() as f64;
    let median = waits[waits.len() / 2];
    let late = waits[waits.len() * 99 / 100];
    assert!(
        waits.len() == 2_004 && waits[0] > -0.05,
        "{} waits from {} on",
        waits.len(),
        waits[0]
    );
    // Three standard errors of 2004 samples of an exponential distribution.
    assert!((mean - 1.0).abs() < 0.067, "the mean is {mean} periods");
    assert!(
        (median - 0.693).abs() < 0.067,
        "the median is {median} periods, 0.693 by the law"
    );
    assert!(
        (late - 4.61).abs() < 0.67,
        "99 % take {late} periods, 4.61 by the law"
    );
    assert!(mean <= 1.582, "the bound of SWIM's rounds");
}

/// 5.1: two probes of one member are at most (2 N - 1) T apart. A single observer therefore detects
/// all failures within that time plus one probe and the suspicion timeout.
#[test]
fn a_single_observer_finds_every_failure_within_two_rounds() {
    let nodes = 16_u32;
    let scenario = scenario(nodes, "awareness = false", "");
    let suspicion = 6 * suspicion_min(4, u64::from(nodes), SECOND);
    let rounds = (2 * nodes - 1) * SECOND;
    let mut slowest = Duration::ZERO;
    for seed in 0..20 {
        let mut world = world(&scenario, seed);
        let begun = world.now();
        (1..nodes).for_each(|victim| world.power_off(HostId(victim)));
        world.run_until(begun + rounds + suspicion + 2 * SECOND);
        let times: Vec<Duration> = failures(&world)
            .filter(|report| report.by == A)
            .map(|report| report.at.since(begun))
            .collect();
        assert_eq!(
            times.len(),
            nodes as usize - 1,
            "seed {seed}: all are found"
        );
        slowest = slowest.max(times.into_iter().max().unwrap_or_default());
    }
    assert!(slowest <= rounds + SECOND + suspicion, "{slowest:?}");
    assert!(slowest > suspicion, "nobody confirms: {slowest:?}");
}

/// 5.2: if each packet arrives with probability q and stream pings are off, a probe fails with (1 -
/// q²)(1 - q⁴)³.
#[test]
fn probes_fail_as_often_as_packets_are_lost() {
    for (percent, seconds) in repetitions(1, [(25, 400), (10, 4_000)]) {
        // With long suspicion timeouts every suspect refutes in time, so all members are probed all
        // the time.
        let config = "stream_ping = false, awareness = false, suspicion_mult = 10, suspicion_max_mult = 64, \
                      push_pull_interval = \"0s\"";
        let scenario = scenario(10, config, &format!("loss = \"{percent}%\""));
        let mut world = world(&scenario, 1);
        world.run_for(seconds * SECOND);
        let q = 1.0 - f64::from(percent) / 100.0;
        let probes = (10 * seconds) as f64;
        let chance = (1.0 - q * q) * (1.0 - q.powi(4)).powi(3);
        let found = world.meter().suspicions as f64;
        let deviation = (probes * chance * (1.0 - chance)).sqrt();
        let wanted = probes * chance;
        assert!(
            (found - wanted).abs() < 3.0 * deviation,
            "{found} of {probes}, {wanted} ± {deviation} by the law"
        );
    }
}

/// 5.5: in each reconnect interval the cluster makes min(failed, alive) attempts to reach failed
/// members.
#[test]
fn failed_members_are_tried_as_often_as_there_are_some_or_living_ones() {
    for failed in [4_u64, 8] {
        let config =
            "push_pull_interval = \"0s\", reconnect_interval = \"5s\", reconnect_timeout = \"24h\"";
        let scenario = scenario(12, config, "");
        let mut world = world(&scenario, 1);
        (12 - failed..12)
            .for_each(|victim| world.power_off(HostId(u32::try_from(victim).expect("small"))));
        world.run_for(120 * SECOND);
        let before = world.faults().streams;
        let intervals = 400;
        world.run_for(Duration::from_secs(intervals * 5));
        let alive = 12 - failed;
        let tried = (world.faults().streams - before) as f64;
        let chance = (failed as f64 / alive as f64).min(1.0);
        let wanted = (intervals * alive) as f64 * chance;
        // With a probability of 1, only the start of the interval is random.
        let deviation = (wanted * (1.0 - chance)).sqrt().max(alive as f64 / 3.0);
        assert!(
            (tried - wanted).abs() <= 3.0 * deviation,
            "{tried} attempts, {wanted} ± {deviation} by the law"
        );
    }
}

/// 5.2: while streams get through, packet loss alone causes no failure reports.
#[test]
fn loss_alone_makes_nobody_fail_while_streams_get_through() {
    let scenario = scenario(32, "", "loss = \"10%\"");
    for seed in repetitions(1, 0..3) {
        let mut world = world(&scenario, seed);
        world.run_for(120 * SECOND);
        let failed: Vec<_> = failures(&world).collect();
        assert!(failed.is_empty(), "seed {seed}: {failed:?}");
        let faults = world.faults();
        assert!(
            faults.lost * 12 > faults.packets,
            "a tenth is lost: {faults:?}"
        );
    }
}

/// 5.3: gossip to f members every G reaches all N members in about 2 G ln N / f. Each node that
/// accepts a message sends it at most L times.
#[test]
fn an_event_reaches_all_in_logarithmic_time_and_is_sent_a_bounded_number_of_times() {
    let mut medians = Vec::new();
    for (nodes, seeds) in repetitions(1, [(32_u32, 2), (64, 2), (128, 2), (256, 1)]) {
        let scenario = scenario(nodes, "", "");
        let mut spreads = Vec::new();
        for seed in 0..seeds {
            let mut world = world(&scenario, seed);
            // Waits until the broadcasts from forming the cluster are sent.
            world.run_for(30 * SECOND);
            for number in 0..6 {
                world.set_meter(Meter {
                    needle: b"needle in the haystack",
                    ..Meter::default()
                });
                let begun = world.now();
                send_event(&mut world, &format!("event-{number}"));
                world.run_until(begun + 5 * SECOND);
                let meter = meter_of(&world, nodes);
                spreads.extend(
                    meter
                        .deliveries
                        .iter()
                        .map(|delivery| delivery.at.since(begun).as_millis())
                        .max(),
                );
                let most = u64::from(nodes * 4 * if nodes < 100 { 2 } else { 3 });
                assert!(
                    meter.copies <= most,
                    "{} copies among {nodes} nodes, at most {most}",
                    meter.copies
                );
            }
        }
        spreads.sort_unstable();
        let median = spreads[spreads.len() / 2];
        let formula = 2.0 * 200.0 * f64::from(nodes).ln() / 3.0;
        assert!(
            median as f64 <= 1.15 * formula,
            "{median} ms among {nodes} nodes, {formula} by the law"
        );
        medians.push(median);
    }
    if !is_thorough() {
        return;
    }
    // Each doubling of the cluster adds 2 G ln 2 / f = 92 ms. A gossip round is 200 ms.
    assert!(
        medians
            .windows(2)
            .all(|pair| (20..200).contains(&(pair[1] - pair[0]))),
        "{medians:?}"
    );
    assert!(
        (200..360).contains(&(medians[3] - medians[0])),
        "three steps of 92 ms: {medians:?}"
    );
}

/// Returns the counters. Fails if any node has not delivered the event exactly once.
fn meter_of<'a>(world: &'a World<'_>, nodes: u32) -> &'a Meter {
    let meter = world.meter();
    assert_eq!(
        meter.deliveries.len(),
        nodes as usize,
        "everybody hears of it once"
    );
    meter
}

/// 5.4: gossip never sends more than f packets of 1400 bytes every G.
#[test]
fn gossip_stays_below_its_ceiling_however_much_there_is_to_say() {
    let nodes = 10_u64;
    let scenario = scenario(10, "", "");
    let mut world = world(&scenario, 1);
    let begun = world.now();
    for number in 0..3_000 {
        world.run_until(begun + number * SECOND / 300);
        send_event(
            &mut world,
            &format!("an event with a name of some length, number {number}"),
        );
    }
    world.run_until(begun + 10 * SECOND);
    let ceiling = nodes * 10 * 3 * 1_400 * 5;
    let sent = world.meter().gossiped;
    assert!(
        sent <= ceiling && sent * 3 > ceiling,
        "{sent} bytes of at most {ceiling}"
    );
}

/// 5.5: without loss, every member reports a leave as such before the process of the leaving member
/// ends.
#[test]
fn a_leave_is_known_to_all_before_the_leaver_is_gone() {
    let nodes = 100;
    let scenario = scenario(nodes, "", "");
    let mut world = world(&scenario, 1);
    let leaver = HostId(nodes - 1);
    world.give(leaver, Command::Leave);
    while world.node(leaver).is_some() {
        world.run_for(SECOND / 10);
    }
    let gone = world.now();
    world.run_for(60 * SECOND);
    let left = world
        .meter()
        .reports(MemberEventKind::Leave)
        .filter(|report| report.by != leaver && report.at <= gone);
    assert_eq!(left.count(), nodes as usize - 1);
    let failed: Vec<_> = failures(&world)
        .filter(|report| report.by != leaver)
        .collect();
    assert!(failed.is_empty(), "{failed:?}");
}

/// 5.5: a failed member is removed after (ReconnectTimeout, ReconnectTimeout + ReapInterval].
#[test]
fn a_failed_member_is_forgotten_after_its_time_and_at_the_next_look() {
    let scenario = scenario(6, "reconnect_timeout = \"20s\", reap_interval = \"5s\"", "");
    let mut world = world(&scenario, 1);
    world.power_off(HostId(5));
    world.run_for(60 * SECOND);
    let times = |kind| -> BTreeMap<HostId, Time> {
        let victim = Name::from("n6");
        world
            .meter()
            .reports(kind)
            .filter(|report| report.member == victim)
            .map(|report| (report.by, report.at))
            .collect()
    };
    let failed = times(MemberEventKind::Failed);
    let reaped = times(MemberEventKind::Reap);
    assert_eq!(reaped.len(), 5);
    for (host, at) in reaped {
        let after = at.since(failed[&host]);
        assert!(after > 20 * SECOND && after <= 25 * SECOND, "{after:?}");
    }
}

#[test]
fn an_idle_member_sends_two_messages_a_period_and_a_crash_is_detected_soon() {
    let load = swim::load(1, 13);
    assert!((198..=202).contains(&load.load[0].1), "{:?}", load.load);
    let found: Vec<u64> = (1..=20)
        .filter_map(|seed| swim::crash(seed, 10).detection.first().map(|(_, at)| *at))
        .collect();
    let mean = found.iter().sum::<u64>() / 20;
    // One period until the probe ends, and one on average until another member probes the
    // victim.
    assert!(found.len() == 20 && (100..300).contains(&mean), "{found:?}");
}
