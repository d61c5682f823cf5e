//! Push/pulls that take longer than the stream timeout.

use villein_core::internal::wire::native;

use crate::*;

const STEP: usize = limits::STREAM_PROGRESS_BYTES;
/// A little less than the stream timeout.
const PAUSE: Duration = Duration::from_secs(9);

/// Returns the frame of a state of node `number`, which takes more than 20 steps.
fn large_state(number: usize) -> Box<[u8]> {
    let mut state = view_of([number]);
    let unlisted = (0..2_000).map(|it| (Name::from(&*format!("{it:0100}")), LamportTime(1)));
    state.serf.statuses.extend(unlisted);
    state.serf.event_ltime = LamportTime(10);
    let keyring = Keyring::new(Vec::new());
    let envelope = Envelope {
        keyring: &keyring,
        label: &[],
    };
    let frame = native::seal_stream(&StreamMessage::PushPull(state), envelope, [0; 12], true);
    assert!(frame.len() > 20 * STEP);
    frame
}

/// Delivers bytes at just the minimum rate.
fn trickle(single: &mut SingleNode, id: StreamId, bytes: &[u8]) {
    for piece in bytes.chunks(STEP) {
        single.wait(PAUSE);
        single.stream(id, StreamEvent::Bytes(piece));
    }
}

/// Connects the one push/pull that the node has begun, which must be with node `number`.
#[track_caller]
fn connect(single: &mut SingleNode, number: usize) -> StreamId {
    let dials = single.exchanges();
    assert_eq!(Vec::from_iter(dials.iter().map(|it| it.to)), [addr(number)]);
    single.stream(dials[0].id, StreamEvent::Connected);
    dials[0].id
}

fn join(single: &mut SingleNode, numbers: &[usize]) {
    let targets = numbers.iter().map(|&it| addr(it).to_string());
    single.command(Command::Join {
        targets: targets.map(|it| JoinTarget::from(&*it)).collect(),
        replay: false,
    });
}

/// Takes the replies to joins, as the number of members that each has contacted.
fn contacted(single: &mut SingleNode) -> Vec<u32> {
    let count = |reply| match reply {
        Reply::Joined { contacted, .. } => contacted,
        reply => panic!("{reply:?}"),
    };
    single.replies().into_iter().map(count).collect()
}

#[test]
fn a_join_waits_for_an_answer_that_keeps_arriving() {
    let mut single = SingleNode::new(|_| ());
    join(&mut single, &[1]);
    let id = connect(&mut single, 1);
    trickle(&mut single, id, &large_state(1));
    assert_eq!(contacted(&mut single), [1]);
}

#[test]
fn a_request_that_keeps_arriving_is_answered() {
    let mut single = SingleNode::new(|_| ());
    single.accept(0, addr(1));
    trickle(&mut single, StreamId(1), &large_state(1));
    assert_eq!(single.status(1), Some(Status::Alive));
    assert!(single.written().is_some());
}

#[test]
fn a_join_waits_for_its_upload_until_that_stalls() {
    let mut single = SingleNode::new(|_| ());
    join(&mut single, &[1]);
    let id = connect(&mut single, 1);
    for _ in 0..3 {
        single.wait(PAUSE);
        single.stream(id, StreamEvent::Sent(STEP));
    }
    // The last bytes get a timeout of their own to cross the link.
    single.wait(PAUSE + SECOND + PAUSE);
    assert_eq!(single.replies(), []);
    single.wait(SECOND);
    assert_eq!(contacted(&mut single), [0]);
}

#[test]
fn an_upload_that_a_frozen_peer_takes_at_once_earns_no_time() {
    let mut single = SingleNode::new(|_| ());
    join(&mut single, &[1]);
    let id = connect(&mut single, 1);
    single.stream(id, StreamEvent::Sent(10 * STEP));
    single.wait(PAUSE + SECOND);
    assert_eq!(contacted(&mut single), [0]);
}

#[test]
fn an_answer_below_the_minimum_rate_earns_no_time() {
    let mut single = SingleNode::new(|_| ());
    join(&mut single, &[1]);
    let id = connect(&mut single, 1);
    trickle(&mut single, id, &large_state(1)[..STEP - 1]);
    single.wait(SECOND);
    assert_eq!(contacted(&mut single), [0]);
}

#[test]
fn no_push_pull_lasts_for_ever() {
    let mut single = SingleNode::new(|_| ());
    join(&mut single, &[1]);
    let id = connect(&mut single, 1);
    for _ in 0..limits::STREAM_TIMEOUTS_MAX * 10 {
        assert_eq!(single.replies(), []);
        single.stream(id, StreamEvent::Sent(STEP));
        single.wait(SECOND);
    }
    assert_eq!(contacted(&mut single), [0]);
}

/// Lets node 1 answer slowly, and expects that node 2 is joined after one timeout. Returns the stream
/// of node 1, and the rest of its answer.
fn join_past_a_slow_peer(
    single: &mut SingleNode,
    then: fn(&mut SingleNode),
) -> (StreamId, Vec<u8>) {
    let slow = connect(single, 1);
    let frame = large_state(1);
    trickle(single, slow, &frame[..STEP]);
    then(single);
    assert_eq!(single.exchanges(), []);
    single.wait(SECOND);
    let fast = connect(single, 2);
    single.receive_state_on(fast, view_of([2]));
    (slow, frame[STEP..].into())
}

#[test]
fn a_slow_target_delays_neither_the_next_one_nor_the_reply() {
    let mut single = SingleNode::new(|_| ());
    join(&mut single, &[1, 2]);
    let (slow, rest) = join_past_a_slow_peer(&mut single, |_| ());
    assert_eq!(contacted(&mut single), [1]);
    single.stream(slow, StreamEvent::Bytes(&rest));
    assert_eq!(single.status(1), Some(Status::Alive));
    assert_eq!(single.replies(), []);
}

#[test]
fn a_slow_join_does_not_delay_the_next_command() {
    let mut single = SingleNode::new(|_| ());
    join(&mut single, &[1]);
    let (slow, rest) = join_past_a_slow_peer(&mut single, |single| join(single, &[2]));
    assert_eq!(contacted(&mut single), [1]);
    single.stream(slow, StreamEvent::Bytes(&rest));
    assert_eq!(contacted(&mut single), [1]);
}

#[test]
fn a_slow_seed_does_not_keep_retry_join_from_the_next_one() {
    let mut single = SingleNode::unstarted(|config| {
        let targets = [1, 2].map(|it| addr(it).to_string());
        config.serf.retry_join = retry_join(&[&targets[0], &targets[1]], 30 * SECOND, 0);
    });
    single.give(Stimulus::Tick);
    // Neither answers its ping.
    single.wait(SECOND);
    let (slow, rest) = join_past_a_slow_peer(&mut single, |_| ());
    assert!(single.logs().contains(&Log::JoinCompleted(1)));
    single.stream(slow, StreamEvent::Bytes(&rest));
    assert_eq!(single.status(1), Some(Status::Alive));
}

#[test]
fn a_slow_seed_does_not_hold_up_the_next_attempt() {
    let mut single = SingleNode::unstarted(|config| {
        let targets = [1, 2].map(|it| addr(it).to_string());
        config.serf.retry_join = retry_join(&[&targets[0], &targets[1]], 2 * SECOND, 0);
        config.serf.reconnect_interval = Duration::ZERO;
    });
    single.give(Stimulus::Tick);
    single.wait(SECOND);
    let slow = connect(&mut single, 1);
    let mut dialed = Vec::new();
    for _ in 0..20 {
        single.stream(slow, StreamEvent::Sent(STEP));
        single.wait(SECOND);
        for Dial { id, to } in single.exchanges() {
            dialed.push(to);
            single.refuse(id);
        }
    }
    assert!(
        dialed.len() > 2 && dialed.iter().all(|&to| to == addr(2)),
        "{dialed:?}"
    );
    single.receive_state_on(slow, view_of([1]));
    assert_eq!(single.status(1), Some(Status::Alive));
}

#[test]
fn a_slow_seed_that_fails_counts_towards_the_retry_limit() {
    let mut single = SingleNode::unstarted(|config| {
        config.serf.retry_join = retry_join(&[&addr(1).to_string()], 2 * SECOND, 1);
    });
    single.give(Stimulus::Tick);
    for _ in 0..2 {
        single.wait(2 * SECOND);
        let slow = connect(&mut single, 1);
        trickle(&mut single, slow, &large_state(1)[..2 * STEP]);
        single.stream(slow, StreamEvent::Closed);
    }
    assert!(single.logs().contains(&Log::RetryJoinExhausted));
}

#[test]
fn a_join_that_has_reached_only_itself_waits_for_its_slow_target() {
    let mut single = SingleNode::with_peers(1, |config| {
        config.swim.probe_interval = 600 * SECOND;
        config.swim.push_pull_interval = Duration::ZERO;
    });
    join(&mut single, &[1, 0]);
    let slow = connect(&mut single, 1);
    let frame = large_state(1);
    trickle(&mut single, slow, &frame[..STEP]);
    single.wait(SECOND);
    let own = connect(&mut single, 0);
    single.receive_state_on(own, view_of([0]));
    assert_eq!(single.replies(), []);
    single.stream(slow, StreamEvent::Bytes(&frame[STEP..]));
    assert_eq!(contacted(&mut single), [2]);
}

#[test]
fn a_slow_target_skips_no_event_from_after_the_reply() {
    let mut single = SingleNode::new(|_| ());
    join(&mut single, &[1, 2]);
    let (slow, rest) = join_past_a_slow_peer(&mut single, |_| ());
    single.stream(slow, StreamEvent::Bytes(&rest));
    single.events();
    single.hear(2, &[event(5, "deploy")]);
    assert!(single.events().iter().any(|it| it.contains("deploy")));
}

#[test]
fn only_a_few_slow_targets_share_the_link() {
    let mut single = SingleNode::new(|_| ());
    join(&mut single, &[1, 2, 3, 4, 5, 6]);
    let mut streams = Vec::new();
    for _ in 0..100 {
        for Dial { id, .. } in single.exchanges() {
            single.stream(id, StreamEvent::Connected);
            streams.push(id);
        }
        for &id in &streams {
            single.stream(id, StreamEvent::Sent(STEP));
        }
        single.wait(SECOND);
    }
    assert_eq!(streams.len(), limits::SLOW_JOIN_EXCHANGES_MAX + 1);
}

#[test]
fn a_reconnect_waits_for_the_large_states_of_two_peers_but_not_of_one() {
    for (slow_peers, calls_back) in [(1, true), (2, false)] {
        let mut single = SingleNode::new(|_| ());
        join(&mut single, &[1, 2][..slow_peers]);
        let mut streams = Vec::new();
        for number in 1..=slow_peers {
            streams.push(connect(&mut single, number));
            for _ in 0..10 {
                for &id in &streams {
                    single.stream(id, StreamEvent::Sent(STEP));
                }
                single.wait(SECOND);
            }
        }
        single.hear(5, &[ping(77)]);
        let dials = Vec::from_iter(single.exchanges().iter().map(|it| it.to));
        assert_eq!(dials == [addr(5)], calls_back, "{slow_peers}: {dials:?}");
    }
}
