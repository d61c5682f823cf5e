//! What the rule `delivered` excuses if an agent restarts from its snapshot and finds a further group.
//!
//! In each scenario, `b` restarts at 49 s, and `c` and `d` form a group that it has never met.

use villein_sim::play::{Outcome, Verdict};

use super::{expects, met, play, steps};

const RESTART: (&str, &str) = ("49s", "restart = 'b'");
const OLD_EVENT: (&str, &str) = ("13s", "event = { nodes = 'd', name = 'old' }");
const NEW_EVENT: (&str, &str) = ("49.1s", "event = { nodes = 'd', name = 'new' }");
const GROUPS_MEET: (&str, &str) = ("49.3s", "heal = [['a', 'b'], ['c', 'd']]");

/// Plays a script on six hosts with snapshots. `settings` continues the table `cluster`.
fn play_script(settings: &str, script: &[(&str, &str)]) -> Outcome {
    play(&format!(
        "[run]\nuntil = '130s'\n\
        [cluster]\nnodes = ['a', 'b', 'c', 'd', 'e', 'f']\nstart = 'apart'\nsnapshot = true\n\
        {settings}\n{}{}",
        steps(script),
        expects(&["delivered = true"])
    ))
}

/// Plays a script in which only a partition has kept the groups apart.
fn behind_a_partition(script: &[(&str, &str)]) -> Outcome {
    let cut = ("0s", "cut = [['a', 'b', 'e', 'f'], ['c', 'd']]");
    let retry_join = "retry_join = { targets = ['a', 'b', 'c'], interval = '5s' }";
    play_script(retry_join, &[&[cut, RESTART], script].concat())
}

/// Plays an event, where `b` finds the further group through a name that takes `lookup` to resolve.
fn behind_a_name(settings: &str, lookup: &str, event: (&str, &str)) -> Outcome {
    let settings = format!(
        "{settings}\nretry_join = {{ targets = ['a'], interval = '5s' }}\n\
        [[node]]\nname = 'b'\nretry_join = {{ targets = ['a', 'far.example'], interval = '5s' }}\n\
        [[node]]\nname = ['c', 'd']\nretry_join = {{ targets = ['c'], interval = '5s' }}"
    );
    let dns = format!("dns = {{ 'far.example' = {{ answer = ['c'], after = '{lookup}' }} }}");
    let script = [("48s", "crash = 'b'"), ("48.5s", &dns), RESTART, event];
    play_script(&settings, &script)
}

#[track_caller]
fn assert_excused(outcome: &Outcome, past: u64) {
    met(outcome);
    let excused = outcome.owed.excused.get("past").copied().unwrap_or(0);
    assert_eq!(excused, past, "{}", outcome.owed.line());
}

#[test]
fn the_past_of_a_group_is_excused_only_if_the_first_attempt_finds_it() {
    for (heal, excused) in [("49.085s", "past 1"), ("49.3s", "past 1"), ("80s", "none")] {
        let outcome = behind_a_partition(&[OLD_EVENT, (heal, "heal = 'all'")]);
        met(&outcome);
        let wanted = format!("6 deliveries owed; excused: {excused}");
        assert_eq!(outcome.owed.line(), wanted, "{heal}");
    }
}

#[test]
fn a_slow_name_is_part_of_the_first_attempt() {
    for lookup in ["4s", "15s"] {
        assert_excused(&behind_a_name("", lookup, OLD_EVENT), 1);
    }
}

#[test]
fn a_heal_is_excused_only_soon_after_a_group_has_shown_an_old_or_a_new_event() {
    for (shown, heal, past) in [
        (OLD_EVENT, "52s", 4),
        (OLD_EVENT, "80s", 1),
        (NEW_EVENT, "52s", 3),
        (NEW_EVENT, "80s", 0),
    ] {
        let outcome = behind_a_partition(&[
            ("11s", "crash = 'b'"),
            ("12s", "cut = [['a', 'b', 'c', 'd'], ['e', 'f']]"),
            ("20s", "event = { nodes = 'e', name = 'p{}', count = 3 }"),
            shown,
            GROUPS_MEET,
            (heal, "heal = 'all'"),
        ]);
        assert_excused(&outcome, past);
    }
}

#[test]
fn the_heal_of_a_partition_that_nobody_has_noticed_is_excused_too() {
    let outcome = behind_a_partition(&[
        OLD_EVENT,
        ("47s", "crash = 'b'"),
        ("47.5s", "cut = [['a', 'b', 'c', 'd'], ['e', 'f']]"),
        ("47.6s", "event = { nodes = 'e', name = 'p{}', count = 3 }"),
        GROUPS_MEET,
        // Otherwise the further group could be the first to get these events.
        ("51.4s", "crash = ['c', 'd']"),
        ("51.5s", "heal = 'all'"),
    ]);
    assert_excused(&outcome, 4);
}

#[test]
fn an_event_from_after_the_start_is_owed_although_its_group_tells_no_ages() {
    let outcome = behind_a_name("wire = 'memberlist'", "4s", NEW_EVENT);
    assert_eq!(outcome.verdict, Verdict::Failed);
    assert!(outcome.owed.excused.is_empty(), "{}", outcome.owed.line());
}
