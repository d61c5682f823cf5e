//! Guarantees to operators: when a leave ends, which members are listed, and that a query reaches
//! every member.

use villein_core::config::SwimConfig;
use villein_core::internal::wire::native;

use crate::*;

#[test]
fn a_join_that_ends_during_a_leave_announces_nobody() {
    for step in 0..12 {
        let mut cluster = Cluster::joined(4, |_| ());
        cluster.join(3, 0);
        cluster.run(Duration::from_micros(step * 250));
        let (begin, left_at) = (
            cluster.observed.tape.len(),
            cluster.node(3).stats().member_time,
        );
        cluster.command(3, Command::Leave);
        cluster.run(20 * SECOND);
        let joins = |message: &Message| match message {
            Message::Serf(SerfMessage::Join(intent)) => {
                intent.node == name(3) && intent.ltime > left_at
            }
            _ => false,
        };
        let is_back = cluster.observed.tape[begin..]
            .iter()
            .any(|it| match &it.said {
                Said::Datagram(bytes) => it.from == 3 && unpack(bytes).iter().any(joins),
                Said::Stream(_) => false,
            });
        assert!(!is_back, "the leave began {} us after the join", step * 250);
        assert_eq!(cluster.status(0, 3), Some(Status::Left));
    }
}

#[test]
fn a_pruned_member_is_remembered_although_strangers_have_filled_the_memory() {
    let mut single = SingleNode::with_peers(2, |_| ());
    single.hear_all((0..limits::INTENTS_BUFFERED_MAX).map(|number| leave(1_000 + number, 5)));
    let pruned = Intent {
        ltime: LamportTime(9),
        node: name(2),
        prune: true,
    };
    single.hear(
        1,
        &[
            Message::Dead(accused(2, 1, 2)),
            Message::Serf(SerfMessage::Leave(pruned)),
        ],
    );
    assert_eq!(single.status(2), None);
    // The same leave again, without `prune`, as from a member that missed the prune.
    single.hear(1, &[leave(2, 9), Message::Alive(alive(2, 2))]);
    assert_eq!(
        single.status(2),
        Some(Status::Alive),
        "the leave is older than the member's return"
    );
}

#[test]
fn an_empty_push_pull_is_answered_with_the_table() {
    let mut single = SingleNode::with_peers(1, |_| ());
    single.is_told(
        9,
        PushPull {
            join: false,
            ..view_of([])
        },
    );
    let answer = native::open_stream(&mut single.written().expect("an answer"), OPEN, false);
    let Ok(Some(StreamMessage::PushPull(told))) = answer else {
        panic!("{answer:?}")
    };
    let names: Vec<&Name> = told.nodes.iter().map(|node| &node.alive.node).collect();
    assert_eq!(names, [&name(0), &name(1)]);
}

#[test]
fn a_query_reaches_everybody_with_the_profile_local() {
    let local = |config: &mut Config| config.swim = SwimConfig::new(Profile::Local);
    let mut missed = 0;
    for size in 2..10 {
        let mut cluster = Cluster::joined(size, local);
        for _ in repetitions(10, 0..50) {
            cluster.run(3 * SECOND);
            let before = cluster.observed.queries.len();
            cluster.command(
                0,
                ask(Question {
                    ack: false,
                    ..question("load")
                }),
            );
            cluster.run(3 * SECOND);
            missed += size - (cluster.observed.queries.len() - before);
        }
    }
    assert_eq!(missed, 0);
}

#[test]
fn the_level_trace_shows_pings_and_exchanges() {
    for trace in [false, true] {
        let mut cluster = Cluster::joined(
            3,
            if trace {
                |config| config.trace = true
            } else {
                |_| ()
            },
        );
        cluster.run(60 * SECOND);
        let count = |is_it: fn(&Log) -> bool| {
            cluster
                .observed
                .logs
                .iter()
                .filter(|it| is_it(&it.log))
                .count()
        };
        let pings = count(|log| matches!(log, Log::PingAnswered(_, time) if *time == MILLISECOND));
        let agreed = count(|log| matches!(log, Log::PushPullAgreed(_)));
        let all = count(|log| log.level() == Level::Trace);
        assert_eq!(
            (pings > 100, agreed > 2, all > 0),
            (trace, trace, trace),
            "{pings} pings, {agreed} exchanges"
        );
    }
}
