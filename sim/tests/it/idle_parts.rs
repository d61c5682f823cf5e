//! An expectation that checks nothing and a step that never acts fail the run.

use villein_sim::search::random;

use super::incident::sim;
use super::{assert_output, expects, joined, run, steps, write};

const CRASH: (&str, &str) = ("1s", "crash = 'c'");

fn run_steps(more: &str, script: &[(&str, &str)]) -> (i32, String) {
    run(
        &joined("a b c", "30s", &format!("{more}\n{}", steps(script))),
        "",
    )
}

#[test]
fn an_expectation_that_checks_nothing_fails() {
    let query = "query = { nodes = 'a', name = 'load' }";
    let crash = "crash = 'c'";
    for (step, expectation, wanted) in [
        (
            "cut = [['a'], ['*']]",
            "converged = true",
            "still cut apart",
        ),
        (
            "crash = ['b', 'c']",
            "converged = true",
            "only a is a running member",
        ),
        (crash, "delivered = true", "no earlier step sends"),
        (
            "event = { nodes = 'a', name = 'x' }",
            "events = { kind = 'user', name = 'y', max = 2 }",
            "with that name",
        ),
        (
            "event = { nodes = 'a', name = 'x', payload = 'v{}' }",
            "events = { kind = 'user', payload = 'v11', count = 0 }",
            "with that payload",
        ),
        (crash, "tags_agree = true", "no node has any"),
        (crash, "can_decrypt = true", "no node has a key"),
        (query, "at = 'a'\nreplies = '3'", "write answers = {"),
        (
            query,
            "at = 'a'\nanswers = { name = 'load', max = 1 }",
            "no node has a handler",
        ),
        (
            crash,
            "never = { sees = { spare = 'failed' } }",
            "no process is ever named spare",
        ),
    ] {
        let script = steps(&[("1s", step)]) + &expects(&[expectation]);
        let text = joined(
            "a b c spare",
            "60s",
            &format!("[[node]]\nname = 'spare'\ndown = true\n{script}"),
        );
        assert_output(&run(&text, ""), 1, &["1 of 1 expectation not met", wanted]);
    }
    let script = steps(&[
        (
            "1s",
            "every = '1s'\ntimes = 3\nevent = { nodes = 'a', name = 'x{}' }",
        ),
        ("8s", "cut = [['a'], ['*']]"),
    ]) + &expects(&[
        "by = '7s'\nconverged = true",
        "delivered = true",
        "events = { kind = 'user', name = 'x2', max = 1 }",
    ]);
    let (code, text) = run(&joined("a b c", "9s", &script), "");
    assert!(code == 0 && !text.contains("warning"), "{text}");
}

#[test]
fn converged_fails_after_the_others_have_given_up_joining() {
    let script = "[[node]]\nname = 'c'\nretry_join = { targets = 'a', interval = '1s', max = 1 }\n\
                  [[node]]\nname = 'b'\nretry_join = { targets = 'a' }\n"
        .to_owned()
        + &steps(&[("0s", "cut = [['c'], ['*']]"), ("50s", "heal = 'all'")])
        + &expects(&["converged = true"]);
    let text = joined("a b c", "60s", &script).replace("joined", "apart");
    assert_output(&run(&text, ""), 1, &["shut themselves down (c)"]);
}

#[test]
fn expectations_about_a_cluster_that_never_formed_fail() {
    let event = steps(&[("1s", "event = { nodes = 'a', name = 'x' }")]);
    for (expectation, is_vacuous) in [
        ("delivered = true", true),
        ("never_events = ['member-failed']", true),
        ("never = { sees = { a = 'failed' } }", true),
        ("at = 'b'\nnever = { sees = { a = 'alive' } }", false),
    ] {
        let text = joined("a b", "9s", &(event.clone() + &expects(&[expectation])));
        let (code, output) = run(&text.replace("joined", "apart"), "");
        assert_eq!(
            (code, output.contains("no node knows another")),
            (is_vacuous.into(), is_vacuous),
            "{output}"
        );
    }
}

#[test]
fn a_step_that_never_acts_fails_even_beside_random_faults() {
    let large = "event = { nodes = ['a', 'b'], name = 'x', count = 2, payload = { bytes = 600 } }";
    for (step, wanted) in [
        ("leave = 'c'", "no process runs there"),
        (
            "every = '1s'\ntimes = 3\nevent = { nodes = 'c', name = 'x' }",
            "no process runs there",
        ),
        ("heal = 'all'", "nothing is cut"),
        (
            "key = { nodes = 'a', rotate = 'second' }",
            "needs encrypt = true and keyring_file",
        ),
        (
            "key = { nodes = 'a', remove = 'first' }",
            "the step had no effect at a",
        ),
        (
            "query = { nodes = 'a', name = 'q', tags = { role = 'wbe' } }",
            "the tag role=wbe",
        ),
        (
            "run = { nodes = 'a', name = 'up', tags = { role = 'wbe' } }",
            "the tag role=wbe",
        ),
        (
            "pause = 'b'\n[[step]]\nat = '6s'\nleave = 'b'",
            "no later step resumes it",
        ),
        ("resume = ['a', 'b']", "it is not frozen"),
        (large, "exceeds configured limit"),
        (
            "run = { nodes = 'a', name = 'deploy' }",
            "add answers = { \"deploy\" = \"ok\" }",
        ),
        (
            "key = { nodes = 'a', remove = 'frist' }",
            "no node ever has the key \"frist\"",
        ),
    ] {
        let output = run_steps(
            "encrypt = true\nanswers = { up = { payload = '', restart = '5s' } }\n[link]\nloss = '1%'",
            &[CRASH, ("5s", step)],
        );
        assert_output(&output, 1, &["FAILED    1 step never acted", wanted]);
    }
}

#[test]
fn every_mode_reports_a_step_that_never_acts() {
    let text = joined("a b c", "9s", &steps(&[CRASH, ("5s", "leave = 'c'")]));
    for (flags, wanted) in [
        ("", "x.toml:11: at 5.00s \"leave c\" had no effect"),
        ("--seeds 0..3", "line 11: the step never acted"),
        ("--seeds 0..3", "x.toml --seed 0\n"),
        ("--format=json", r#""kind":"idle-step""#),
        ("--snapshot=update", "1 step never acted"),
    ] {
        assert_output(&run(&text, flags), 1, &[wanted]);
    }
    let dir = tempfile::tempdir().unwrap();
    write(&dir, "x.toml", &text);
    assert_output(
        &sim(&dir, "shrink x.toml"),
        1,
        &["x.toml:11: the scenario fails only because"],
    );
}

#[test]
fn a_step_that_misses_only_some_nodes_or_repetitions_warns() {
    for (at, step, wanted) in [
        (
            "5s",
            "event = { nodes = '*', name = 'x' }",
            "had no effect at c: no process",
        ),
        (
            "0.5s",
            "every = '1s'\ntimes = 2\nevent = { nodes = 'c', name = 'x' }",
            "at 1.50s",
        ),
    ] {
        assert_output(
            &run_steps("", &[CRASH, (at, step)]),
            0,
            &["warning: line", wanted],
        );
    }
    let (code, text) = run_steps("", &[("1s", "pause = 'c'"), ("2s", "resume = '*'")]);
    assert!(code == 0 && !text.contains("warning"), "{text}");
}

#[test]
fn a_step_that_misses_by_chance_warns() {
    let gives_up = "[[node]]\nname = 'c'\nretry_join = { targets = 'a', interval = '1s', max = 1 }\n\
                    [link]\nrefuse = '100%'\n";
    let text = joined(
        "a b c",
        "30s",
        &(gives_up.to_owned() + &steps(&[("20s", "leave = 'c'")])),
    );
    let output = run(&text.replace("joined", "apart"), "");
    assert_output(&output, 0, &["warning", "no process runs there"]);

    let rolling = ("1s", "rolling = { nodes = 'c', down = '10s' }");
    let output = run_steps("", &[rolling, ("5s", "leave = 'c'")]);
    assert_output(&output, 0, &["warning", "no process runs there"]);
}

#[test]
fn a_crash_may_race_a_leave_but_not_follow_it_much_later() {
    let crash_at = |at| run_steps("", &[("5s", "leave = 'c'"), (at, "crash = 'c'")]);
    assert_output(&crash_at("7.5s"), 0, &["warning", "no process runs there"]);
    assert_output(&crash_at("20s"), 1, &["never acted"]);
}

#[test]
fn a_step_that_only_a_setting_has_made_idle_warns() {
    let script = steps(&[("5s", "link = { loss = '0%' }")]);
    let text = joined("a b", "9s", &format!("[link]\nloss = '5%'\n{script}"));
    assert_output(
        &run(&text, "--set loss=0%"),
        0,
        &["warning", "had no effect"],
    );
    let idle = text + &steps(&[("6s", "heal = 'all'")]);
    assert_output(&run(&idle, "--set loss=0%"), 1, &["1 step never acted"]);
}

#[test]
fn only_its_own_reply_excuses_a_command() {
    let script = [
        ("1s", "join = { nodes = 'a', targets = 'b' }"),
        ("2s", "run = { nodes = 'a', name = 'deploy' }"),
    ];
    for (reply, code) in [("contacted", 1), ("3 no-handler", 0)] {
        let wanted = expects(&[&format!("at = 'a'\nreplies = '{reply}'")]);
        assert_output(&run_steps(&wanted, &script), code, &[]);
    }
}

#[test]
fn delivered_fails_if_it_has_excused_everything() {
    let script = steps(&[
        ("1s", "unplug = 'a'"),
        ("2s", "event = { nodes = 'a', name = 'x' }"),
        ("2.1s", "crash = 'a'"),
    ]);
    let text = joined("a b c", "30s", &(script + &expects(&["delivered = true"])));
    assert_output(&run(&text, ""), 1, &["has excused every delivery"]);
}

#[test]
fn a_refusal_that_is_expected_is_no_miss() {
    let large = "event = { nodes = 'a', name = 'x', payload = { bytes = 600 } }";
    let wanted = expects(&["at = 'a'\nreplies = 'exceeds configured limit'"]);
    let (code, text) = run_steps(&wanted, &[("1s", large)]);
    assert!(code == 0 && !text.contains("warning"), "{text}");
}

#[test]
fn a_scenario_of_a_sweep_may_have_idle_steps() {
    let mut scenarios = (0..).map(random::scenario);
    let drawn = scenarios
        .find(|it| it.contains("unstall = \"*\"") && !it.contains("\nstall"))
        .unwrap();
    assert_output(&run(&drawn, ""), 0, &["had no effect"]);
    let (_mark, rest) = drawn.split_once('\n').unwrap();
    assert_output(&run(rest, ""), 1, &["had no effect"]);
}

#[test]
fn a_numbered_range_selects_by_number() {
    for (nodes, range, crashed) in [
        ("web1 db1 web3 web2", "web1..web3", "crash web1,web2,web3\n"),
        ("web2 db1 web1", "web1..web2", "crash web1,web2\n"),
        ("web1 db1 web2 web7", "web1..web7", "crash web1,web2,web7\n"),
        ("a db c d", "a..c", "crash a,db,c\n"),
    ] {
        let script = steps(&[("1s", &format!("crash = '{range}'"))]);
        let (code, text) = run(&joined(nodes, "2s", &script), "");
        assert!(
            code == 0 && text.contains(crashed) && !text.contains("warning"),
            "{text}"
        );
    }
}

#[test]
fn the_report_counts_what_delivered_has_excused() {
    let events = (
        "1s",
        "event = { nodes = 'a', name = 'x', payload = '{}', count = 3 }",
    );
    let text = joined(
        "a b",
        "20s",
        &(steps(&[events]) + &expects(&["delivered = true"])),
    );
    for (flags, wanted) in [
        ("", "delivered excuses 4 of 6 deliveries"),
        ("", "4 coalesced: a newer event with the same name"),
        ("--seeds 0..2", "delivered excuses 8 of 12 deliveries"),
        ("--format=json", r#""excused":{"coalesced":4}"#),
    ] {
        assert_output(&run(&text, flags), 0, &[wanted]);
    }
}
