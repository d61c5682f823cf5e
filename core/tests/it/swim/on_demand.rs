//! Pings on a client's request.

use crate::*;

/// Lets node 0 ping these nodes. Returns who answered, and how long that took.
fn pinged(cluster: &mut Cluster, numbers: &[usize]) -> (Vec<Name>, Duration) {
    let names = numbers.iter().copied().map(name).collect();
    let (id, began) = (
        RequestId(cluster.command(0, Command::Ping(names))),
        cluster.now,
    );
    loop {
        if let Some(mut answered) = results(cluster, id).pop() {
            answered.sort();
            return (answered, cluster.now.since(began));
        }
        assert!(cluster.now.since(began) < limits::PING_TIMEOUT_MAX);
        cluster.run(10 * MILLISECOND);
    }
}

fn results(cluster: &Cluster, wanted: RequestId) -> Vec<Vec<Name>> {
    let result = |it: &ReplyRecord| match &it.reply {
        Reply::Pinged(answered) if it.id == wanted => Some(answered.clone()),
        _ => None,
    };
    cluster.observed.replies.iter().filter_map(result).collect()
}

#[test]
fn the_result_comes_as_soon_as_all_listed_members_have_answered() {
    let mut cluster = Cluster::joined(4, |_| ());
    let all = vec![name(0), name(1), name(2)];
    assert_eq!(
        pinged(&mut cluster, &[2, 0, 1, 2, 99]),
        (all, 10 * MILLISECOND)
    );
    assert_eq!(pinged(&mut cluster, &[]), (vec![], Duration::ZERO));
}

#[test]
fn a_member_that_only_relays_reach_does_not_answer_and_stays_alive() {
    let mut cluster = Cluster::joined(5, |_| ());
    cluster.cut(&[0], &[1]);
    for _ in 0..30 {
        assert_eq!(pinged(&mut cluster, &[1, 2]), (vec![name(2)], SECOND));
    }
    assert!(cluster.all_see_all());
}

#[test]
fn either_udp_or_tcp_is_enough() {
    let mut cluster = Cluster::joined(4, |_| ());
    cluster.drop_datagrams_to([1]);
    cluster.drop_connections_to([2]);
    let (answered, _) = pinged(&mut cluster, &[1, 2]);
    assert_eq!(answered, [name(1), name(2)]);
}

#[test]
fn another_agent_at_the_address_does_not_answer_for_a_member() {
    let mut cluster = Cluster::joined(4, |_| ());
    cluster.crash(1);
    cluster.start_as(1, 9);
    let (answered, _) = pinged(&mut cluster, &[1]);
    assert_eq!(answered, []);
}

#[test]
fn each_of_too_many_requests_gets_one_result() {
    let mut cluster = Cluster::joined(3, |_| ());
    cluster.cut(&[0], &[1]);
    let request = |_| RequestId(cluster.command(0, Command::Ping(vec![name(1), name(2)])));
    let ids = Vec::from_iter((0..=limits::PING_REQUESTS_MAX).map(request));
    cluster.run(2 * SECOND);
    assert!(ids.iter().all(|&id| results(&cluster, id).len() == 1));
    assert_eq!(results(&cluster, ids[0]), [[name(2)]]);
    assert_eq!(results(&cluster, ids[ids.len() - 1]), [[]]);
}
