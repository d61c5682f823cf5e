//! Errors, failures and timelines say what to do.

use crate::{assert_output, expects, joined, run, steps};

fn cluster(actions: &[(&str, &str)], expectations: &[&str]) -> String {
    joined("a b c", "60s", "encrypt = true\nanswers = { load = '1' }")
        + &steps(actions)
        + &expects(expectations)
}

const QUERY: (&str, &str) = ("1s", "query = { nodes = 'a', name = 'load' }");
const CUT: (&str, &str) = ("5s", "cut = [['c'], ['*']]");

#[test]
fn an_error_suggests_what_was_meant() {
    for (step, wanted) in [
        ("cut = [['a']]", r#"add the group ["*"]"#),
        (
            "key = { node = 'a', list = true }",
            r#"unknown key "node" in key; did you mean "nodes""#,
        ),
        ("key = { nodes = 'a' }", "remove, rotate"),
        ("pause = { nodes = 'a', for = '3s' }", "resume"),
        ("crash = 'a'\n[step]", "[[step]]"),
        (
            "every = '1ms'\ntimes = 999\nevent = { nodes = 'a', name = 'x', payload = { bytes = 999999 } }",
            "too large",
        ),
    ] {
        assert_output(&run(&cluster(&[("1s", step)], &[]), ""), 2, &[wanted]);
    }
    assert_output(
        &run("run.until = '1s'\ncluster.nodes = 3", ""),
        2,
        &["count = 3"],
    );
    assert_output(
        &run(&cluster(&[], &[]), "--set retry_max=3"),
        2,
        &["did you mean \"retry_max_attempts\"?\n"],
    );
}

#[test]
fn a_failure_explains_a_mistake_in_its_expectation() {
    for (expectation, wanted) in [
        (
            "by = '30s'\nsees = { c = 'failed' }",
            "including c, which always sees itself as alive. Add at =",
        ),
        (
            "answers = { name = 'load', count = 3 }",
            "including b, which has sent no such command",
        ),
        (
            "at = 'a'\nanswers = { name = 'load', count = 1 }",
            "but counted 3",
        ),
        ("at = 'a'\nsees = { c = 'failed' }", "it held from"),
        (
            "by = '30s'\nsees = { '*' = 'alive' }",
            "to see c alive, a alive",
        ),
        (
            "tags = { '*' = {}, b = { x = 'y' } }",
            "to see the tags b: x=y",
        ),
    ] {
        let text = cluster(&[QUERY, CUT, ("35s", "heal = 'all'")], &[expectation]);
        assert_output(&run(&text, ""), 1, &[wanted]);
    }
}

#[test]
fn remarks_name_keys_and_members_outside_of_snapshots() {
    let actions = [
        CUT,
        ("6s", QUERY.1),
        ("25s", "key = { nodes = 'a', install = 'old' }"),
        ("30s", "key = { nodes = 'a', remove = 'old' }"),
        ("40s", "key = { nodes = 'a', list = true }"),
    ];
    let text = cluster(&actions, &["at = 'a'\nreplies = 'over after'"]);
    let remarks = [
        "a: silent: c (query load)",
        "unable to rejoin: c",
        "a: keys: first on 2",
    ];
    assert_output(&run(&text, ""), 0, &remarks);
    assert_output(&run(&text, ""), 0, &["2 answers (a,b \"1\")\n"]);
    let (_, snapshot) = run(&text, "--format=snapshot");
    assert!(
        remarks.iter().all(|it| !snapshot.contains(it)),
        "{snapshot}"
    );
}

#[test]
fn the_full_timeline_has_a_query_then_its_receivers_then_its_reply() {
    let (_, output) = run(&cluster(&[QUERY], &[]), "--timeline=full");
    let lines = [
        "query load at a",
        "a,b,c: query load",
        "a: query load: 3 acks",
    ];
    assert!(
        lines.map(|it| output.find(it).expect(&output)).is_sorted(),
        "{output}"
    );
}
