//! `keys -rotate` in a cluster with a member that reports invented keys or errors, played by a
//! scripted fake agent.

use villein_testing::{KEY as OLD, THIRD_KEY as NEW, Value, map, text};

use crate::support::fake_agent::{self, Answer, Step};
use crate::support::scripted::{self, failure, member, success};
use crate::support::serf::Finished;

/// Sorts before the other keys.
const INVENTED: &str = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";
const NO_KEY: &str = "A key";

/// Returns a `key-status` step with the keys of n1 and n2 (`honest`), primary first, and those of
/// n3 (`other`).
fn status(honest: &[&str], other: &[&str]) -> Step {
    let ring = |keys: &[&str]| Value::Array(keys.iter().map(text).collect());
    let rings = map([
        ("n1", ring(honest)),
        ("n2", ring(honest)),
        ("n3", ring(other)),
    ]);
    keys("key-status", rings)
}

fn keys(command: &'static str, rings: Value) -> Step {
    reply(command, rings, "")
}

fn reply(command: &'static str, rings: Value, error: &'static str) -> Step {
    let body = map([
        ("Keys", Value::Nil),
        ("Messages", map([] as [(&str, Value); 0])),
        ("NumErr", Value::Uint(0)),
        ("NumNodes", Value::Uint(3)),
        ("NumResp", Value::Uint(3)),
        ("Rings", rings),
    ]);
    Step::with(
        command,
        Answer::Reply {
            error,
            then: vec![body],
        },
    )
}

/// Returns a member list with n3 in this status, or without it.
fn members(n3: &str) -> Step {
    let all = [("n1", "alive"), ("n2", "alive"), ("n3", n3)].into_iter();
    let listed = all
        .filter(|it| !it.1.is_empty())
        .map(|(name, status)| member(name.as_bytes(), &[127, 0, 0, 1], status, &[]));
    Step::body("members", fake_agent::members(Vec::from_iter(listed)))
}

/// Adds the member lists that the command reads at its start and after each step. `n3` has that
/// member's status in the last ones.
fn with_lists(steps: Vec<Step>, n3: &[&str]) -> Vec<Step> {
    let statuses = [&vec!["alive"; steps.len() - n3.len()], n3].concat();
    let pairs = steps
        .into_iter()
        .zip(statuses)
        .flat_map(|(step, n3)| [step, members(n3)]);
    [members("alive")].into_iter().chain(pairs).collect()
}

/// Runs the command with all members alive, and returns the bodies of the other requests.
fn against(steps: Vec<Step>, words: &[&str]) -> (Finished, Vec<Value>) {
    let (run, bodies) = scripted::against(with_lists(steps, &[]), words);
    (run, bodies.into_iter().step_by(2).collect())
}

/// Returns the steps of a rotation that only has to remove the old key.
fn only_removal() -> Vec<Step> {
    let both = || status(&[NEW, OLD], &[NEW, OLD]);
    let done = |command| keys(command, Value::Nil);
    vec![
        both(),
        done("install-key"),
        both(),
        done("remove-key"),
        status(&[NEW], &[NEW]),
    ]
}

fn rotate(steps: Vec<Step>) -> Finished {
    scripted::against(
        steps,
        &["keys", "-rotate", NEW, "-grace=0s", "-patience=0s"],
    )
    .0
}

#[test]
fn a_member_that_fails_or_vanishes_fails_the_rotation() {
    for n3 in [["alive", "failed"], ["failed", ""], ["alive", ""]] {
        let shown = failure(rotate(with_lists(only_removal(), &n3)));
        assert!(shown.contains("may keep an old one: n3."), "{shown}");
    }
    let shown = success(rotate(with_lists(only_removal(), &["left", ""])));
    assert!(shown.contains("Not running: n3."), "{shown}");
}

#[test]
fn a_failed_member_is_only_a_warning_if_the_rotation_was_finished_before() {
    let rotate_from = |first_status: Step| {
        let finished = || status(&[NEW], &[NEW]);
        let steps = vec![first_status, keys("install-key", Value::Nil), finished()];
        rotate(with_lists(steps, &["failed"; 2]))
    };
    let repeated = rotate_from(status(&[NEW], &[NEW]));
    assert_eq!(repeated.code, Some(0), "{repeated}");
    assert!(
        repeated.stderr.contains("may keep an old one: n3."),
        "{repeated}"
    );
    let ring = || Value::Array(vec![text(NEW)]);
    let n3_is_silent = keys("key-status", map([("n1", ring()), ("n2", ring())]));
    for first_status in [status(&[NEW], &[NEW, OLD]), n3_is_silent] {
        let shown = failure(rotate_from(first_status));
        assert!(shown.contains("may keep an old one: n3."), "{shown}");
    }
}

#[test]
fn the_old_key_is_kept_for_a_member_that_has_missed_the_switch() {
    let mut steps = only_removal();
    steps.truncate(2);
    let ring = || Value::Array(vec![text(NEW), text(OLD)]);
    steps.push(keys("key-status", map([("n1", ring()), ("n2", ring())])));
    let shown = failure(rotate(with_lists(steps, &["failed"])));
    assert!(
        shown.contains("may still encrypt with them: n3."),
        "{shown}"
    );
}

#[test]
fn a_rotation_needs_contact_and_a_live_join_target() {
    let stats = |key, value: &str| {
        vec![Step::body(
            "stats",
            map([("gossip", map([(key, text(value))]))]),
        )]
    };
    for contact in ["cut-off", "joining"] {
        let shown = failure(rotate(stats("contact", contact)));
        assert!(shown.contains("force-leave -prune"), "{shown}");
    }
    let mut steps = stats("contact", "alone");
    steps.extend(with_lists(only_removal(), &[]));
    success(rotate(steps));

    // The command looks at the targets again after each status.
    let without_target = |requests: Vec<Step>| {
        let mut steps = stats("join_targets", "absent");
        steps.push(members("alive"));
        for (index, request) in requests.into_iter().enumerate() {
            steps.push(request);
            if index % 2 == 0 {
                steps.extend(stats("join_targets", "absent"));
            }
            steps.push(members("alive"));
        }
        rotate(steps)
    };
    let shown = failure(without_target(vec![status(&[OLD], &[OLD])]));
    assert!(shown.contains("join targets"), "{shown}");
    let finished = || status(&[NEW], &[NEW]);
    success(without_target(vec![
        finished(),
        keys("install-key", Value::Nil),
        finished(),
    ]));
}

#[test]
fn an_embedded_agent_is_named_once_and_does_not_stop_the_rotation() {
    let with_message = |ring: &[&str]| {
        let ring = || Value::Array(ring.iter().map(text).collect());
        let body = map([
            ("Messages", map([("n3", text("embedded agent"))])),
            ("NumNodes", Value::Uint(3)),
            ("NumResp", Value::Uint(3)),
            (
                "Rings",
                map([("n1", ring()), ("n2", ring()), ("n3", ring())]),
            ),
        ]);
        Step::body("key-status", body)
    };
    let mut steps = only_removal();
    steps[0] = with_message(&[NEW, OLD]);
    steps[2] = with_message(&[NEW, OLD]);
    let shown = success(rotate(with_lists(steps, &[])));
    assert_eq!(shown.matches("don't save keys: n3.").count(), 1, "{shown}");
}

#[test]
fn without_patience_each_step_is_tried_once() {
    let steps = vec![
        status(&[OLD], &[OLD]),
        keys("install-key", Value::Nil),
        status(&[OLD], &[OLD]),
    ];
    let (run, bodies) = against(steps, &["keys", "-rotate", NEW, "-patience=0s"]);
    assert_eq!(*bodies[2].field("Key"), text(NEW));
    let end = "Error rotating keys: could not install the new key on n1, n2, n3\n";
    assert!(failure(run).ends_with(end));
}

#[test]
fn a_member_that_invents_keys_does_not_keep_the_old_one_in_use() {
    let done = |command| keys(command, Value::Nil);
    let steps = vec![
        status(&[OLD, NEW], &[INVENTED, NO_KEY, NEW]),
        done("install-key"),
        status(&[OLD, NEW], &[INVENTED, NO_KEY, NEW]),
        done("use-key"),
        status(&[NEW, OLD], &[NEW, NO_KEY, INVENTED]),
        done("remove-key"),
        status(&[NEW], &[NEW, NO_KEY, INVENTED]),
        done("remove-key"),
        status(&[NEW], &[NEW, NO_KEY, INVENTED]),
        Step::with(
            "remove-key",
            Answer::Reply {
                error: "illegal base64 data at input byte 1",
                then: vec![Value::Nil],
            },
        ),
        status(&[NEW], &[NEW, INVENTED]),
        done("remove-key"),
        status(&[NEW], &[NEW, INVENTED]),
    ];
    let (run, bodies) = against(
        steps,
        &["keys", "-rotate", NEW, "-grace=0s", "-patience=1s"],
    );
    let shown = failure(run);
    assert_eq!(
        *bodies[6].field("Key"),
        text(OLD),
        "the former primary key comes first"
    );
    let end = "Error rotating keys: the new key is in use and 2 old keys were removed, but some members have other keys \
               or did not answer: n3 (1 other key); see serf keys -status\n";
    assert!(shown.ends_with(end), "{shown}");
    assert!(!shown.contains(NEW), "{shown}");
}

#[test]
fn a_switch_or_a_removal_that_is_not_saved_fails_the_rotation() {
    let unsaved = |command| reply(command, Value::Nil, "1/3 nodes reported failure");
    let all = |keys: &[&str]| status(keys, keys);
    let installed = |ring| [all(ring), keys("install-key", Value::Nil), all(ring)];
    let mut switch = Vec::from(installed(&[OLD, NEW]));
    switch.extend([unsaved("use-key"), all(&[NEW, OLD])]);
    let mut removal = Vec::from(installed(&[NEW, OLD]));
    removal.extend([
        unsaved("remove-key"),
        all(&[NEW]),
        all(&[NEW]),
        unsaved("install-key"),
        all(&[NEW]),
    ]);
    for (steps, problem) in [(switch, "could not switch"), (removal, "could not save")] {
        let (run, _) = against(
            steps,
            &["keys", "-rotate", NEW, "-grace=0s", "-patience=0s"],
        );
        let shown = failure(run);
        assert!(shown.contains(problem), "{shown}");
    }
}

#[test]
fn a_rival_stops_the_rotation_before_the_next_removal() {
    for (n3, sign) in [
        (
            &[NEW, INVENTED, NO_KEY][..],
            "another new key has appeared on n3",
        ),
        (&[INVENTED, NEW], "n3 has switched to another key"),
    ] {
        let all = || status(&[NEW, OLD, INVENTED], &[NEW, OLD, INVENTED]);
        let done = |command| keys(command, Value::Nil);
        let steps = vec![
            all(),
            done("install-key"),
            all(),
            done("remove-key"),
            status(&[NEW, INVENTED], n3),
        ];
        let shown = failure(rotate(with_lists(steps, &[])));
        assert!(
            shown.contains(sign) && shown.contains("from one host"),
            "{shown}"
        );
        assert!(!shown.contains(NEW) && !shown.contains(INVENTED), "{shown}");
    }
}
