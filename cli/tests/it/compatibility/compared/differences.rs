//! Compares what a user observes with two releases, and lists the intended differences.

use std::collections::BTreeMap;
use std::thread;

use crate::compatibility::upgrade::{earlier_release, later_release};
use crate::support::process::Program;

/// What a user observes, by the name of the situation.
pub(super) type Observations = BTreeMap<String, String>;

/// A difference from the last release that the changelog announces.
struct Change {
    reason: &'static str,
    /// The name of each situation that differs, and what it gives now.
    results: &'static [(&'static str, &'static str)],
}

/// The differences from the last release. Delete them when the next one is made.
const CHANGED: &[Change] = &[
    Change {
        reason: "An agent with its own snapshot handles the events that it has missed",
        results: &[("missed events, seed alive", "v1 v2 v3")],
    },
    Change {
        reason: "A run is refused while its agent is joining",
        results: &[("run: Joining", "exit Some(1)")],
    },
    Change {
        reason: "A watcher leaves out a member whose entry fails, and keeps no outdated entry",
        results: &[
            (
                "watch -once: other role, empty role",
                "exit Some(0): n2 n3 n4",
            ),
            ("watch -once: other role, no role", "exit Some(0): n2 n3 n4"),
            (
                "watch -once: other role, two roles",
                "exit Some(0): n2 n3 n4",
            ),
            (
                "watch -once: suffix, empty role",
                "exit Some(0): n2+ n3+ n4+",
            ),
            ("watch -once: suffix, no role", "exit Some(0): n2+ n3+ n4+"),
            (
                "watch -once: suffix, two roles",
                "exit Some(0): n2+ n3+ n4+",
            ),
            ("watch: computed key, empty port", "n2:80 n3:80 n4:80"),
            ("watch: computed key, two ports", "n2:80 n3:80 n4:80"),
            ("watch: number, empty port", "n2:80 n3:80 n4:80"),
            ("watch: number, invalid port", "n2:80 n3:80 n4:80"),
            ("watch: number, two ports", "n2:80 n3:80 n4:80"),
            ("watch: other role, empty role", "n2 n3 n4"),
            ("watch: other role, no role", "n2 n3 n4"),
            ("watch: other role, two roles", "n2 n3 n4"),
            ("watch: plain, empty port", "n2:80 n3:80 n4:80"),
            ("watch: plain, two ports", "n2:80 n3:80 n4:80"),
            ("watch: printed role, empty role", "n2:web n3:web n4:web"),
            ("watch: printed role, two roles", "n2:web n3:web n4:web"),
            ("watch: role, empty port", "n2:80 n3:80 n4:80"),
            ("watch: role, two ports", "n2:80 n3:80 n4:80"),
            ("watch: split, empty port", "n2:80 n3:80 n4:80"),
            ("watch: split, two ports", "n2:80 n3:80 n4:80"),
            ("watch: suffix, empty role", "n2+ n3+ n4+"),
            ("watch: suffix, no role", "n2+ n3+ n4+"),
            ("watch: suffix, two roles", "n2+ n3+ n4+"),
            ("watch: table, empty port", "n2:http n3:http n4:http"),
            ("watch: table, invalid port", "n2:http n3:http n4:http"),
            ("watch: table, new port", "n2:http n3:http n4:http"),
            ("watch: table, two ports", "n2:http n3:http n4:http"),
        ],
    },
    Change {
        reason: "A rotation stops if no live member is at any of the agent's join targets",
        results: &[
            ("rotate: RetiredSeed", "exit Some(1)"),
            ("rotate again: RetiredSeed", "exit Some(1)"),
        ],
    },
];

/// Observes both releases at the same time. Panics unless they differ exactly as [`CHANGED`] says.
#[track_caller]
pub(super) fn compare_releases(
    observe: impl Fn(&Program) -> Observations + Sync,
) -> [Observations; 2] {
    let [before, now] = thread::scope(|scope| {
        let before = scope.spawn(|| observe(&earlier_release()));
        let now = observe(&later_release());
        [before.join().expect("the earlier release works"), now]
    });
    assert!(!now.is_empty() && before.keys().eq(now.keys()));
    let mut problems = Vec::new();
    for (name, now) in &now {
        let before = &before[name];
        let difference = format!("{name}: {before:?} is now {now:?}");
        match intended(name) {
            None if before == now => {}
            None => problems.push(difference),
            Some((wanted, reason)) if now == wanted && before != now => {
                println!("{difference}. {reason}")
            }
            Some((wanted, _)) => problems.push(format!(
                "{difference}, but CHANGED expects a change to {wanted:?}"
            )),
        }
    }
    println!("compared {} situations", now.len());
    assert!(
        problems.is_empty(),
        "{}\nFix these differences, or add them to CHANGED in {} and to the changelog.",
        problems.join("\n"),
        file!()
    );
    [before, now]
}

/// Returns the new result and the reason, if a situation has changed.
fn intended(name: &str) -> Option<(&'static str, &'static str)> {
    CHANGED.iter().find_map(|change| {
        let (_, result) = change.results.iter().find(|(it, _)| *it == name)?;
        Some((*result, change.reason))
    })
}
