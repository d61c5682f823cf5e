//! The rows of protocol.md 1.7 for suspect and dead messages, as changed by deviations.md. Each
//! test names its row or rule.

use villein_core::internal::log::Accusation;

use super::rules_alive::{STATES, knowing, knowing_with, row};
use crate::*;

fn own_alive(incarnation: u32) -> Message {
    Message::Alive(alive(0, incarnation))
}

#[test]
fn accusations_of_unknown_members_are_ignored() {
    for message in [
        Message::Suspect(accused(7, 1, 2)),
        Message::Dead(accused(7, 1, 2)),
    ] {
        let mut single = knowing(SwimState::Alive);
        single.hear(2, std::slice::from_ref(&message));
        assert_eq!(single.belief(7), None);
        assert!(!single.gossips(&message));
    }
}

#[test]
fn older_accusations_are_ignored_in_any_state() {
    for state in STATES {
        row(
            state,
            Message::Suspect(accused(1, 4, 3)),
            (state, 5),
            &[],
            false,
        );
        row(
            state,
            Message::Dead(accused(1, 4, 2)),
            (state, 5),
            &[],
            false,
        );
    }
}

#[test]
fn suspect_about_suspect_by_a_new_accuser_confirms_and_is_passed_on() {
    let mut single = knowing(SwimState::Suspect);
    let before = suspicion_end(&single);
    single.hear(2, &[Message::Suspect(accused(1, 5, 3))]);
    assert!(
        suspicion_end(&single) < before,
        "a new accuser shortens the suspicion"
    );
    let after = suspicion_end(&single);
    single.hear(
        2,
        &[
            Message::Suspect(accused(1, 5, 3)),
            Message::Suspect(accused(1, 5, 2)),
        ],
    );
    assert_eq!(suspicion_end(&single), after, "known accusers do not");
    assert!(single.gossips(&Message::Suspect(accused(1, 5, 3))));
}

fn suspicion_end(single: &SingleNode) -> Time {
    let deadline = single
        .node
        .timer(Timer::Suspicion(villein_core::internal::types::Slot(3)));
    deadline.expect("n1 stands in the fourth place and is suspected")
}

#[test]
fn u03_suspect_newer_about_suspect_raises_the_incarnation() {
    let mut single = knowing(SwimState::Suspect);
    single.hear(2, &[Message::Suspect(accused(1, 8, 2))]);
    assert_eq!(single.belief(1), Some((SwimState::Suspect, 8)));
    single.hear(2, &[Message::Alive(alive(1, 8))]);
    assert_eq!(
        single.belief(1),
        Some((SwimState::Suspect, 8)),
        "an alive of that incarnation is no answer to it"
    );
    single.hear(2, &[Message::Alive(alive(1, 9))]);
    assert_eq!(single.belief(1), Some((SwimState::Alive, 9)));
}

#[test]
fn accusations_of_dead_or_left_change_no_state_and_u03_raise_the_incarnation() {
    for state in [SwimState::Dead, SwimState::Left] {
        row(
            state,
            Message::Suspect(accused(1, 5, 3)),
            (state, 5),
            &[],
            false,
        );
        row(
            state,
            Message::Suspect(accused(1, 8, 3)),
            (state, 8),
            &[],
            false,
        );
        // Dead never becomes left, and left never dead.
        row(
            state,
            Message::Dead(accused(1, 10, 1)),
            (state, 10),
            &[],
            false,
        );
        row(
            state,
            Message::Dead(accused(1, 10, 2)),
            (state, 10),
            &[],
            false,
        );
    }
}

#[test]
fn suspect_self_is_refuted_past_the_accusation() {
    for (accusation, want) in [(1, 2), (9, 10)] {
        let mut single = knowing(SwimState::Alive);
        single.hear(2, &[Message::Suspect(accused(0, accusation, 2))]);
        assert_eq!(single.belief(0), Some((SwimState::Alive, want)));
        assert!(
            single
                .logs()
                .contains(&Log::Refute(Accusation::Suspect, name(2)))
        );
        assert!(single.gossips(&own_alive(want)));
    }
}

#[test]
fn suspect_self_in_an_old_incarnation_is_answered_again_once_per_interval() {
    let mut single = knowing(SwimState::Alive);
    single.hear(2, &[Message::Suspect(accused(0, 3, 2))]);
    single.wait(3 * SECOND);
    single.sent();
    for answered in [true, false] {
        single.hear(2, &[Message::Suspect(accused(0, 3, 2))]);
        assert_eq!(single.gossips(&own_alive(4)), answered);
        single.wait(200 * MILLISECOND);
        single.sent();
    }
    assert_eq!(
        single.belief(0),
        Some((SwimState::Alive, 4)),
        "the incarnation stands"
    );
}

#[test]
fn suspect_about_alive_starts_the_suspicion_without_an_event_and_raises_the_incarnation() {
    for incarnation in [5, 8] {
        let message = Message::Suspect(accused(1, incarnation, 2));
        row(
            SwimState::Alive,
            message,
            (SwimState::Suspect, incarnation),
            &[],
            true,
        );
    }
}

#[test]
fn suspicion_that_runs_out_is_a_verdict_by_ourselves() {
    let mut single = knowing(SwimState::Suspect);
    single.hear(
        2,
        &[
            Message::Suspect(accused(1, 5, 3)),
            Message::Suspect(accused(1, 5, 0)),
        ],
    );
    single.wait(4_010 * MILLISECOND);
    assert_eq!(single.belief(1), Some((SwimState::Dead, 5)));
    assert!(single.logs().contains(&Log::MarkFailed(name(1), 2)));
    assert!(single.events().contains(&"member-failed n1".into()));
}

#[test]
fn u11_suspicions_by_different_accusers_are_gossiped_side_by_side_and_alive_ends_them_all() {
    let mut single = knowing(SwimState::Suspect);
    single.hear(2, &[Message::Suspect(accused(1, 5, 3))]);
    single.wait(450 * MILLISECOND);
    let sent = single.sent();
    for accuser in [2, 3] {
        let suspicion = Message::Suspect(accused(1, 5, accuser));
        assert!(
            sent.iter().any(|(_, message)| *message == suspicion),
            "the word of n{accuser} was lost"
        );
    }
    let mut single = knowing(SwimState::Suspect);
    single.hear(
        2,
        &[
            Message::Suspect(accused(1, 5, 3)),
            Message::Alive(alive(1, 6)),
        ],
    );
    single.wait(450 * MILLISECOND);
    assert!(
        !single
            .sent()
            .iter()
            .any(|(_, message)| matches!(message, Message::Suspect(_)))
    );
}

#[test]
fn u11_upstreams_way_is_reachable_one_copy_displaces_the_other() {
    let mut single = knowing_with(SwimState::Alive, |config| {
        config.swim.lifeguard.confirmation_copies = false
    });
    single.hear(
        2,
        &[
            Message::Suspect(accused(1, 5, 2)),
            Message::Suspect(accused(1, 5, 3)),
        ],
    );
    single.wait(450 * MILLISECOND);
    let sent = single.sent();
    assert!(
        !sent
            .iter()
            .any(|(_, message)| *message == Message::Suspect(accused(1, 5, 2)))
    );
    assert!(
        sent.iter()
            .any(|(_, message)| *message == Message::Suspect(accused(1, 5, 3)))
    );
}

#[test]
fn u12_a_refutation_displaces_the_older_word_about_ourselves() {
    let mut single = knowing(SwimState::Alive);
    single.hear(2, &[Message::Suspect(accused(0, 1, 2))]);
    single.wait(450 * MILLISECOND);
    let sent = single.sent();
    assert!(sent.iter().any(|(_, message)| *message == own_alive(2)));
    assert!(
        !sent.iter().any(|(_, message)| *message == own_alive(1)),
        "the older alive is still on its way"
    );
}

#[test]
fn u03_the_published_hole_is_closed() {
    let mut single = SingleNode::new(|_| ());
    single.hear(
        2,
        &[
            Message::Alive(alive(1, 1)),
            Message::Dead(accused(1, 1, 2)),
            Message::Dead(accused(1, 10, 2)),
        ],
    );
    single.hear(2, &[Message::Alive(alive(1, 2))]);
    assert_eq!(
        single.belief(1),
        Some((SwimState::Dead, 10)),
        "alive@2 must not outdo dead@10"
    );
}

#[test]
fn dead_self_while_not_leaving_is_refuted() {
    let mut single = knowing(SwimState::Alive);
    single.hear(2, &[Message::Dead(accused(0, 9, 2))]);
    assert_eq!(single.belief(0), Some((SwimState::Alive, 10)));
    assert!(
        single
            .logs()
            .contains(&Log::Refute(Accusation::Dead, name(2)))
    );
    assert!(single.gossips(&own_alive(10)));
    single.hear(2, &[Message::Dead(accused(0, 9, 2))]);
    assert_eq!(
        single.belief(0),
        Some((SwimState::Alive, 10)),
        "the old accusation is answered already"
    );
}

#[test]
fn dead_self_while_leaving_is_left_and_passed_on() {
    let mut single = SingleNode::new(|_| ());
    single.command(Command::Leave);
    assert_eq!(single.belief(0), Some((SwimState::Left, 1)));
    assert!(single.events().contains(&"member-leave n0".into()));
    // Accusations after the leave change nothing.
    single.hear(
        2,
        &[
            Message::Dead(accused(0, 9, 2)),
            Message::Suspect(accused(0, 9, 2)),
        ],
    );
    assert_eq!(single.belief(0), Some((SwimState::Left, 1)));
}

#[test]
fn dead_about_alive_or_suspect_is_dead_or_left_by_who_says_so() {
    for (state, incarnation) in [SwimState::Alive, SwimState::Suspect]
        .into_iter()
        .flat_map(|state| [(state, 5), (state, 8)])
    {
        let message = |from| Message::Dead(accused(1, incarnation, from));
        row(
            state,
            message(2),
            (SwimState::Dead, incarnation),
            &["member-failed n1"],
            true,
        );
        row(
            state,
            message(1),
            (SwimState::Left, incarnation),
            &["member-leave n1"],
            true,
        );
    }
}
