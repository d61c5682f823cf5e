//! The rows of protocol.md 1.7 for alive messages, as changed by deviations.md. Each test names its
//! row or rule.

use villein_core::internal::log::Accusation;

use crate::*;

pub(super) const STATES: [SwimState; 4] = [
    SwimState::Alive,
    SwimState::Suspect,
    SwimState::Dead,
    SwimState::Left,
];

/// Returns a node that knows n2, n3 and n1. The latter has the given state and incarnation 5.
pub(super) fn knowing(state: SwimState) -> SingleNode {
    knowing_with(state, |_| ())
}

pub(super) fn knowing_with(state: SwimState, change: impl FnOnce(&mut Config)) -> SingleNode {
    let mut single = SingleNode::new(change);
    single.hear(
        2,
        &[
            Message::Alive(alive(2, 1)),
            Message::Alive(alive(3, 1)),
            Message::Alive(alive(1, 5)),
        ],
    );
    match state {
        SwimState::Alive => (),
        SwimState::Suspect => single.hear(2, &[Message::Suspect(accused(1, 5, 2))]),
        SwimState::Dead => single.hear(2, &[Message::Dead(accused(1, 5, 2))]),
        SwimState::Left => single.hear(2, &[Message::Dead(accused(1, 5, 1))]),
    }
    assert_eq!(single.belief(1), Some((state, 5)));
    single.out.clear();
    single
}

/// Delivers a message to a node that lists n1 in this state with incarnation 5. Checks the state
/// and incarnation afterwards, the events, and whether the message is passed on.
#[track_caller]
pub(super) fn row(
    state: SwimState,
    message: Message,
    after: (SwimState, u32),
    events: &[&str],
    is_passed_on: bool,
) {
    let mut single = knowing(state);
    single.hear(2, std::slice::from_ref(&message));
    assert_eq!(single.belief(1), Some(after), "{message:?} about {state:?}");
    assert_eq!(single.events(), events, "{message:?} about {state:?}");
    assert_eq!(
        single.gossips(&message),
        is_passed_on,
        "{message:?} about {state:?}"
    );
}

fn elsewhere(incarnation: u32) -> Alive {
    Alive {
        addr: GossipAddr::from(addr(99)),
        ..alive(1, incarnation)
    }
}

fn with_meta(message: Alive) -> Alive {
    Alive {
        meta: signed(&tags(&[("role", "db")])),
        ..message
    }
}

#[test]
fn alive_check_1_about_self_while_leaving_is_ignored() {
    let mut single = SingleNode::new(|_| ());
    single.command(Command::Leave);
    single.wait(100 * MILLISECOND);
    single.out.clear();
    single.hear(2, &[Message::Alive(alive(0, 9))]);
    assert_eq!(single.belief(0), Some((SwimState::Left, 1)));
    assert!(single.logs().is_empty());
}

#[test]
fn alive_check_2_a_senseless_protocol_range_is_ignored() {
    for versions in [
        [0, 5, 2, 2, 5, 5],
        [1, 0, 2, 2, 5, 5],
        [4, 3, 3, 2, 5, 5],
        [1, 9, 7, 2, 5, 5],
    ] {
        let mut single = SingleNode::new(|_| ());
        single.hear(
            1,
            &[Message::Alive(Alive {
                versions: Versions(versions),
                ..alive(1, 1)
            })],
        );
        assert_eq!(single.belief(1), None, "{versions:?}");
    }
}

#[test]
fn alive_unknown_with_an_incarnation_joins_and_is_passed_on() {
    let mut single = SingleNode::new(|_| ());
    single.hear(1, &[Message::Alive(alive(1, 7))]);
    assert_eq!(single.belief(1), Some((SwimState::Alive, 7)));
    assert_eq!(single.events(), ["member-join n1"]);
    assert!(single.gossips(&Message::Alive(alive(1, 7))));
}

#[test]
fn u37_alive_unknown_with_incarnation_0_is_refused() {
    let mut single = SingleNode::new(|_| ());
    single.hear(1, &[Message::Alive(alive(1, 0))]);
    assert_eq!(single.belief(1), None);
    assert!(single.events().is_empty());
    single.hear(1, &[Message::Alive(alive(1, 1))]);
    assert_eq!(
        single.belief(1),
        Some((SwimState::Alive, 1)),
        "the name is not spoilt"
    );
}

#[test]
fn alive_other_address_of_a_member_that_left_is_accepted_whatever_its_incarnation() {
    for incarnation in [1, 5, 6] {
        let message = Message::Alive(elsewhere(incarnation));
        row(
            SwimState::Left,
            message,
            (SwimState::Alive, incarnation),
            &["member-join n1"],
            true,
        );
    }
}

#[test]
fn alive_other_address_of_a_dead_member_is_accepted_once_the_name_may_be_reclaimed() {
    let reclaim = |config: &mut Config| config.swim.dead_reclaim = 200 * MILLISECOND;
    let mut single = knowing_with(SwimState::Dead, reclaim);
    single.hear(2, &[Message::Alive(elsewhere(1))]);
    assert_eq!(single.belief(1), Some((SwimState::Dead, 5)), "too early");
    single.wait(201 * MILLISECOND);
    single.hear(2, &[Message::Alive(elsewhere(1))]);
    assert_eq!(single.belief(1), Some((SwimState::Alive, 1)));
}

#[test]
fn alive_other_address_otherwise_is_a_conflict_and_changes_nothing() {
    for state in [SwimState::Alive, SwimState::Suspect, SwimState::Dead] {
        let mut single = knowing(state);
        single.hear(2, &[Message::Alive(elsewhere(9))]);
        assert_eq!(single.belief(1), Some((state, 5)));
        let (name, mine, theirs) = (
            alive(1, 1).node,
            GossipAddr::from(addr(1)),
            GossipAddr::from(addr(99)),
        );
        let state = state as u8;
        assert!(
            single
                .logs()
                .contains(&Log::Conflict(name, mine, theirs, state)),
            "{:?}",
            single.logs()
        );
    }
}

#[test]
fn alive_other_address_of_our_own_name_is_a_conflict() {
    let mut single = SingleNode::new(|_| ());
    single.hear(
        2,
        &[Message::Alive(Alive {
            addr: GossipAddr::from(addr(99)),
            ..alive(0, 9)
        })],
    );
    assert_eq!(single.belief(0), Some((SwimState::Alive, 1)));
    assert!(
        single
            .logs()
            .contains(&Log::OwnNameConflict(GossipAddr::from(addr(99)), true))
    );
}

#[test]
fn alive_older_or_equal_changes_nothing_in_any_state() {
    for state in STATES {
        row(
            state,
            Message::Alive(with_meta(alive(1, 4))),
            (state, 5),
            &[],
            false,
        );
        row(
            state,
            Message::Alive(with_meta(alive(1, 5))),
            (state, 5),
            &[],
            false,
        );
    }
}

#[test]
fn alive_newer_about_alive_or_suspect_updates_with_an_event_only_if_the_meta_changed() {
    for state in [SwimState::Alive, SwimState::Suspect] {
        row(
            state,
            Message::Alive(alive(1, 6)),
            (SwimState::Alive, 6),
            &[],
            true,
        );
        row(
            state,
            Message::Alive(with_meta(alive(1, 6))),
            (SwimState::Alive, 6),
            &["member-update n1"],
            true,
        );
    }
}

#[test]
fn alive_newer_about_dead_or_left_is_a_join() {
    for state in [SwimState::Dead, SwimState::Left] {
        row(
            state,
            Message::Alive(alive(1, 6)),
            (SwimState::Alive, 6),
            &["member-join n1"],
            true,
        );
    }
}

#[test]
fn alive_self_older_is_ignored() {
    let mut single = SingleNode::saved(
        |_| (),
        Saved {
            incarnation: Some(Incarnation(4)),
            ..Saved::default()
        },
    );
    single.hear(2, &[Message::Alive(alive(0, 4))]);
    assert_eq!(
        single.belief(0),
        Some((SwimState::Alive, 5)),
        "U-04: a life begins above the last incarnation of the one before"
    );
}

#[test]
fn alive_self_equal_and_the_same_is_ignored() {
    let mut single = SingleNode::new(|_| ());
    single.hear(2, &[Message::Alive(alive(0, 1))]);
    assert_eq!(single.belief(0), Some((SwimState::Alive, 1)));
    assert!(single.logs().is_empty());
}

#[test]
fn alive_self_equal_but_different_or_newer_is_refuted() {
    for (message, want) in [
        (with_meta(alive(0, 1)), 2),
        (alive(0, 3), 4),
        (with_meta(alive(0, 9)), 10),
    ] {
        let mut single = SingleNode::new(|_| ());
        single.hear(2, &[Message::Alive(alive(2, 1))]);
        single.hear(2, &[Message::Alive(message)]);
        assert_eq!(single.belief(0), Some((SwimState::Alive, want)));
        assert!(
            single
                .logs()
                .contains(&Log::Refute(Accusation::Alive, alive(0, 1).node))
        );
        assert_eq!(
            single.node.stats().health_score,
            1,
            "who must refute trusts itself less"
        );
        assert!(single.gossips(&Message::Alive(alive(0, want))));
    }
}

#[test]
fn alive_self_bootstrap_is_stored_and_passed_on() {
    let mut single = SingleNode::new(|_| ());
    assert_eq!(single.belief(0), Some((SwimState::Alive, 1)));
    single.hear(2, &[Message::Alive(alive(2, 1))]);
    assert!(single.gossips(&Message::Alive(alive(0, 1))));
}

#[test]
fn u04_a_stale_alive_is_answered_with_what_must_be_refuted_once_per_interval() {
    for state in [SwimState::Suspect, SwimState::Dead, SwimState::Left] {
        let mut single = knowing(state);
        single.wait(900 * MILLISECOND);
        single.sent();
        single.hear(1, &[Message::Alive(alive(1, 1))]);
        let accusation = Message::Suspect(accused(1, 5, 0));
        assert!(single.gossips(&accusation), "{state:?}");
        single.wait(500 * MILLISECOND);
        single.sent();
        single.hear(1, &[Message::Alive(alive(1, 1))]);
        assert!(
            !single.gossips(&accusation),
            "{state:?}: answered again within the interval"
        );
    }
}

/// Returns a node that has forgotten n1, whose last incarnation was 5.
fn having_forgotten() -> SingleNode {
    let mut single = knowing(SwimState::Dead);
    // No member answers probes, so all fail. The first probe pass that ends 30 s later
    // (`gossip_to_dead`) removes them.
    single.wait(60 * SECOND);
    assert_eq!(single.belief(1), None);
    single.out.clear();
    single
}

#[test]
fn u05_a_stale_alive_does_not_revive_a_forgotten_member() {
    let mut single = having_forgotten();
    for incarnation in [1, 5] {
        single.hear(2, &[Message::Alive(alive(1, incarnation))]);
        assert_eq!(single.belief(1), None, "alive@{incarnation}");
    }
    assert!(single.events().is_empty());
    single.hear(2, &[Message::Alive(alive(1, 6))]);
    assert_eq!(single.belief(1), Some((SwimState::Alive, 6)));
    assert_eq!(single.events(), ["member-join n1"]);
}

#[test]
fn a_forgotten_member_may_return_at_another_address_with_an_incarnation_that_jumps() {
    let far = 2 * limits::INCARNATION_JUMP_MAX;
    let mut single = having_forgotten();
    let mut moved = alive(1, far);
    moved.addr = addr(7).into();
    single.hear(2, &[Message::Alive(moved)]);
    assert_eq!(single.belief(1), Some((SwimState::Alive, far)));
    // Nobody answers at the new address, so n1 is forgotten again. The invented incarnation must
    // not ban the real n1.
    single.wait(60 * SECOND);
    assert_eq!(single.belief(1), None);
    single.hear(2, &[Message::Alive(alive(1, 6))]);
    assert_eq!(single.belief(1), Some((SwimState::Alive, 6)));
}

#[test]
fn u05_a_forgotten_member_that_restarted_hears_what_to_refute() {
    let mut single = having_forgotten();
    single.hear(2, &[Message::Alive(alive(2, 9))]);
    single.hear(1, &[Message::Alive(alive(1, 1))]);
    assert!(single.gossips(&Message::Suspect(accused(1, 5, 0))));
}

#[test]
fn a_forgotten_member_that_restarted_elsewhere_hears_what_to_refute_there() {
    let mut single = having_forgotten();
    let mut moved = alive(1, 1);
    moved.addr = addr(7).into();
    single.hear(2, &[Message::Alive(moved)]);
    assert!(
        single
            .sent()
            .contains(&(addr(7), Message::Suspect(accused(1, 5, 0))))
    );
}

#[test]
fn u13_an_incarnation_from_the_upper_half_is_not_believed() {
    let mut single = knowing(SwimState::Alive);
    single.hear(
        2,
        &[
            Message::Alive(alive(1, 1 << 31)),
            Message::Alive(alive(4, u32::MAX)),
        ],
    );
    single.hear(
        2,
        &[
            Message::Suspect(accused(1, 1 << 31, 2)),
            Message::Dead(accused(1, u32::MAX, 2)),
        ],
    );
    single.hear(2, &[Message::Suspect(accused(0, u32::MAX, 2))]);
    assert_eq!(single.belief(1), Some((SwimState::Alive, 5)));
    assert_eq!(single.belief(4), None);
    assert_eq!(single.belief(0), Some((SwimState::Alive, 1)));
    single.hear(2, &[Message::Alive(alive(4, (1 << 31) - 1))]);
    assert_eq!(
        single.belief(4),
        Some((SwimState::Alive, (1 << 31) - 1)),
        "the last one that is believed"
    );
}

#[test]
fn an_incarnation_that_jumps_is_believed_from_the_member_itself_alone() {
    let mut single = knowing(SwimState::Alive);
    let far = 5 + limits::INCARNATION_JUMP_MAX;
    single.hear(2, &[Message::Alive(alive(1, far))]);
    assert_eq!(
        single.belief(1),
        Some((SwimState::Alive, far)),
        "an honest member may get that far"
    );
    for word in [
        Message::Alive(alive(1, 2 * far)),
        Message::Suspect(accused(1, 2 * far, 2)),
        Message::Dead(accused(1, 2 * far, 1)),
    ] {
        single.hear(2, &[word]);
        assert_eq!(single.belief(1), Some((SwimState::Alive, far)));
    }
}

#[test]
fn u13_the_own_incarnation_begins_again_at_the_end() {
    let last = limits::INCARNATION_SUSPICIOUS - 1;
    let single = SingleNode::saved(
        |_| (),
        Saved {
            incarnation: Some(Incarnation(last)),
            ..Saved::default()
        },
    );
    assert_eq!(single.belief(0), Some((SwimState::Alive, 1)));
}

/// Returns the address of an agent that listens on all addresses: IPv4 in 16 bytes.
fn any_form(number: usize) -> GossipAddr {
    GossipAddr::in_16_bytes(addr(number))
}

#[test]
fn a_member_whose_address_has_the_long_form_is_recognized_by_its_pings() {
    let mut single = SingleNode::with_peers(1, |_| ());
    single.hear(
        1,
        &[Message::Alive(Alive {
            addr: any_form(2),
            ..alive(2, 1)
        })],
    );
    single.live(3 * SECOND, |_| true);
    single.hear(
        2,
        &[Message::Ping(Ping {
            seq: SeqNo(7),
            node: name(0),
            source: None,
        })],
    );
    single.wait(SECOND);
    let logs = single.logs();
    assert!(
        !logs.iter().any(|log| matches!(log, Log::CallBack(_))),
        "{logs:?}"
    );
}

#[test]
fn a_member_that_announces_the_same_address_in_another_form_is_no_conflict() {
    let mut single = SingleNode::with_peers(2, |_| ());
    single.hear(
        1,
        &[Message::Alive(Alive {
            addr: any_form(2),
            ..alive(2, 5)
        })],
    );
    assert_eq!(single.belief(2), Some((SwimState::Alive, 5)));
    // This node was listed by the other form before it restarted.
    single.hear(
        1,
        &[Message::Alive(Alive {
            addr: any_form(0),
            ..alive(0, 5)
        })],
    );
    let logs = single.logs();
    assert!(
        !logs
            .iter()
            .any(|log| matches!(log, Log::Conflict(..) | Log::OwnNameConflict(..))),
        "{logs:?}"
    );
    assert_eq!(
        single
            .belief(0)
            .map(|(state, incarnation)| (state, incarnation > 5)),
        Some((SwimState::Alive, true))
    );
}
