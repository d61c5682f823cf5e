//! The releases of members, and the age of their status.

use villein_core::diagnosis::{MemberDetails, Release};

use crate::*;

fn this_release() -> Option<Release> {
    Some(Release::Villein(env!("CARGO_PKG_VERSION").into()))
}

/// Asks as `serf status` does, and returns what node `at` then knows about a member.
fn settled(cluster: &mut Cluster, at: usize, member: usize) -> MemberDetails {
    for _ in 0..100 {
        cluster.report(at, Report::AskReleases(vec![name(member)]));
        cluster.run(50 * MILLISECOND);
        let details = cluster.node(at).details(&name(member)).expect("is listed");
        if !details.is_pending {
            return details;
        }
    }
    panic!("the result stays pending");
}

#[test]
fn a_release_is_learned_on_request_and_kept_after_a_failure() {
    let mut cluster = Cluster::joined(3, |_| ());
    assert_eq!(cluster.node(0).details(&name(1)).unwrap().release, None);
    assert_eq!(settled(&mut cluster, 0, 1).release, this_release());
    cluster.crash(1);
    cluster.run(60 * SECOND);
    let details = settled(&mut cluster, 0, 1);
    assert_eq!(details.release, this_release());
    assert!((25 * SECOND..60 * SECOND).contains(&details.status_age.unwrap()));
}

#[test]
fn an_unreachable_member_is_not_taken_for_an_old_one() {
    let mut cluster = Cluster::joined(4, |_| ());
    cluster.cut(&[0], &[1]);
    assert_eq!(settled(&mut cluster, 0, 1).release, None);
}

#[test]
fn a_new_agent_takes_the_age_of_old_members_from_their_uptime() {
    let mut cluster = Cluster::joined(3, |_| ());
    cluster.run(600 * SECOND);
    cluster.crash(0);
    cluster.start_as(0, 0);
    cluster.run(30 * SECOND);
    assert_eq!(cluster.node(0).details(&name(1)).unwrap().status_age, None);
    assert!(settled(&mut cluster, 0, 1).status_age >= Some(630 * SECOND));
}

#[test]
fn a_restart_shows_in_the_age_and_voids_the_release() {
    let mut cluster = Cluster::joined(3, |_| ());
    cluster.run(600 * SECOND);
    assert_eq!(settled(&mut cluster, 0, 1).release, this_release());
    cluster.crash(1);
    cluster.run(20 * SECOND);
    cluster.start_as(1, 1);
    cluster.run(30 * SECOND);
    cluster.crash(1);
    cluster.run(20 * SECOND);
    assert_eq!(cluster.node(0).details(&name(1)).unwrap().release, None);
    cluster.start_as(1, 1);
    cluster.run(30 * SECOND);
    cluster.crash(1);
    cluster.start_as(1, 1);
    cluster.run(5 * SECOND);
    assert!(settled(&mut cluster, 0, 1).status_age.unwrap() < 6 * SECOND);
}

/// Returns a member that does not announce the native encoding.
fn hashicorp(number: usize) -> Alive {
    Alive::new(name(number), addr(number))
}

/// Keeps asking a member that only acks. Returns its release, and the number of datagrams that it got.
fn ask_without_answer(member: Alive) -> (Option<Release>, usize) {
    let mut single = SingleNode::new(|config| config.wire = Wire::Auto);
    single.hear_all([Message::Alive(member)]);
    single.out.clear();
    let mut attempts = 0;
    for _ in 0..50 {
        single.report(Report::AskReleases(vec![name(1)]));
        for (_, message) in single.sent() {
            if let Message::Ping(ping) = message {
                attempts += 1;
                let (seq, coordinate) = (ping.seq, None);
                single.hear(1, &[Message::Ack(Ack { seq, coordinate })]);
            }
        }
        single.wait(5 * MILLISECOND);
    }
    (single.node.details(&name(1)).unwrap().release, attempts)
}

#[test]
fn a_member_that_only_acks_runs_serf_and_gets_few_datagrams() {
    assert_eq!(ask_without_answer(hashicorp(1)), (Some(Release::Serf), 4));
}

#[test]
fn a_villein_agent_whose_answers_are_lost_has_no_release() {
    assert_eq!(ask_without_answer(alive(1, 1)), (None, 6));
}

#[test]
fn one_request_finds_the_releases_of_many_members_at_a_limited_pace() {
    const MEMBERS: usize = 1_000;
    const SILENT: usize = 7;
    let mut single = SingleNode::new(|config| {
        config.wire = Wire::Auto;
        config.swim.probe_interval = 3_600 * SECOND;
    });
    single.hear_all((1..=MEMBERS).map(|number| Message::Alive(hashicorp(number))));
    single.out.clear();
    single.command(Command::FindReleases(Vec::from_iter(
        (1..=MEMBERS).map(name),
    )));
    let (began, mut pings) = (single.now, 0);
    while single.replies() != [Reply::ReleasesFound] {
        let asked = single.sent().into_iter().filter_map(|(_, it)| match it {
            Message::Ping(ping) => Some(ping),
            _ => None,
        });
        let asked = Vec::from_iter(asked);
        assert!(asked.len() <= limits::RELEASES_ASKED_MAX);
        pings += asked.len();
        for ping in asked.iter().filter(|it| it.node != name(SILENT)) {
            single.ack(1, ping.seq);
        }
        single.now = single.node.next_deadline().expect("a timer");
        assert!(single.now.since(began) < 2 * SECOND);
        single.give(Stimulus::Tick);
    }
    assert_eq!(pings, 4 * (MEMBERS - 1) + 6);
    let details = |number| single.node.details(&name(number)).expect("is listed");
    assert!((1..=MEMBERS).all(|number| !details(number).is_pending));
    let unknown = (1..=MEMBERS).filter(|&number| details(number).release.is_none());
    assert_eq!(Vec::from_iter(unknown), [SILENT]);
}

#[test]
fn a_request_beyond_the_limit_is_refused() {
    let mut single = SingleNode::with_peers(1, |_| ());
    let mut refused = Vec::new();
    for id in 1..=65 {
        let (id, command) = (RequestId(id), Command::FindReleases(vec![name(1)]));
        let (at, stimulus) = (single.now, Stimulus::Command { id, command });
        let outputs = single.node.handle(Input { at, stimulus });
        refused.extend(outputs.into_iter().filter_map(|it| match it {
            Output::Reply { id, reply } => Some((id, *reply)),
            _ => None,
        }));
    }
    assert_eq!(
        refused,
        [(RequestId(65), Reply::Failed(CommandError::Busy))]
    );
}
