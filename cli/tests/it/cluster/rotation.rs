//! `keys -rotate` in a cluster with a member that reports invented keys or errors, played by a
//! scripted fake agent.

use villein_testing::{KEY as OLD, THIRD_KEY as NEW, Value, map, text};

use crate::support::fake_agent::{self, Answer, Step};
use crate::support::scripted::{against, failure, member};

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
    let members =
        ["n1", "n2", "n3"].map(|name| member(name.as_bytes(), &[127, 0, 0, 1], "alive", &[]));
    let steps = vec![
        status(&[OLD, NEW], &[INVENTED, NEW]),
        done("install-key"),
        status(&[OLD, NEW], &[INVENTED, NEW]),
        Step::body("members", fake_agent::members(members)),
        status(&[OLD, NEW], &[INVENTED, NEW]),
        done("use-key"),
        status(&[NEW, OLD], &[NEW, NO_KEY, INVENTED]),
        done("remove-key"),
        done("remove-key"),
        Step::with(
            "remove-key",
            Answer::Reply {
                error: "illegal base64 data at input byte 1",
                then: vec![Value::Nil],
            },
        ),
        status(&[NEW], &[NEW, INVENTED]),
    ];
    let (run, bodies) = against(
        steps,
        &["keys", "-rotate", NEW, "-grace=0s", "-patience=1s"],
    );
    let shown = failure(run);
    assert_eq!(
        *bodies[8].field("Key"),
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
    switch.extend([
        Step::body("members", fake_agent::members([])),
        all(&[OLD, NEW]),
        unsaved("use-key"),
        all(&[NEW, OLD]),
    ]);
    let mut removal = Vec::from(installed(&[NEW, OLD]));
    removal.extend([
        all(&[NEW, OLD]),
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
