//! Input that is valid but probably not meant keeps its meaning and exit code, and gets a warning.

use super::incident::sim;
use super::{assert_output, expects, joined, run, steps, write};

#[test]
fn a_range_whose_positions_and_numbers_differ() {
    let crash = |nodes, range| {
        let script = steps(&[("1s", &format!("crash = '{range}'"))]);
        let (code, text) = run(&joined(nodes, "2s", &script), "");
        assert_eq!(code, 0, "{text}");
        text
    };
    let text = crash("web1 db1 web3 web2", "web1..web3");
    assert!(text.contains("crash web1,db1,web3\n"), "{text}");
    let warning = "line 8: \"web1..web3\" selects by position in the cluster's list, so it includes db1 and omits web2; write \"web[1-3]\"";
    assert!(text.contains(warning), "{text}");
    for (nodes, range) in [
        ("web1 db1 web3 web2", "web[1-3]"),
        ("web1 web2 web7 db1", "web1..web7"),
        ("a b c", "a..c"),
    ] {
        assert!(!crash(nodes, range).contains("warning"), "{range}");
    }
    let (_, text) = run(&joined("web1 db1 web2", "1s", ""), "--node web1..web2");
    assert!(text.contains("warning: \"web1..web2\" selects"), "{text}");
}

#[test]
fn a_dns_error_that_would_be_an_answer() {
    let lookup = |answer| {
        let script = steps(&[
            ("0s", &format!("dns = {{ 'seed.example' = {answer} }}")),
            ("1s", "join = { nodes = 'web', targets = ['seed.example'] }"),
        ]);
        let (code, text) = run(&joined("s1..s2 web", "3s", &script), "");
        assert_eq!(code, 0, "{text}");
        text
    };
    for word in ["s1", "s1..s2", "10.0.0.1"] {
        let text = lookup(format!("{word:?}"));
        assert!(
            text.contains(&format!("for an answer, write [{word:?}]")),
            "{text}"
        );
        assert!(text.contains("Failed to resolve"), "{text}");
    }
    assert!(!lookup("'server misbehaving'".to_owned()).contains("for an answer"));
    assert!(lookup("['s1..s2']".to_owned()).contains("contacted 2"));
}

#[test]
fn a_snapshot_of_ours_without_a_scenario() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["t/kept.toml", "t/sub/lost.toml"] {
        write(&dir, name, &joined("a b", "1s", ""));
    }
    write(
        &dir,
        "t/snapshots/insta.snap",
        "---\nsource: x.rs\n---\nat 0s: 2 nodes\n",
    );
    let (code, text) = sim(&dir, "run t --snapshot=update");
    assert!(code == 0 && !text.contains("warning"), "{text}");
    std::fs::remove_file(dir.path().join("t/sub/lost.toml")).unwrap();
    write(&dir, "t/sub/new.toml", &joined("a", "1s", ""));
    let (_, text) = sim(&dir, "run t/sub/new.toml --snapshot=update");
    assert!(text.contains("lost.snap: warning"), "{text}");
    let (code, text) = sim(&dir, "run t --snapshot=check");
    assert_eq!((code, text.matches("warning").count()), (0, 1), "{text}");
    assert!(
        text.contains("lost.snap: warning: this snapshot has no scenario"),
        "{text}"
    );
}

#[test]
fn an_update_that_other_seeds_do_not_repeat() {
    let update = |heal| {
        let script = steps(&[("10s", "cut = ['a', '*']"), (heal, "heal = 'all'")]);
        let scenario = joined("a b c d e", "150s", &script);
        let (code, text) = run(&scenario, "--snapshot=update");
        assert!(code == 0 && text.contains("wrote"), "{text}");
        text
    };
    let text = update("40s");
    assert!(
        text.contains("Leave more time before \"at 40s: heal all\""),
        "{text}"
    );
    assert!(
        text.contains("comes too early for a safe deadline: wait "),
        "{text}"
    );
    assert!(text.contains("--snapshot=check --seeds 2..21"), "{text}");
    assert!(!update("100s").contains("warning"));
}

#[test]
fn a_step_that_repeats_too_often_names_the_repetition() {
    let script = steps(&[("10s", "pause = 'a'\nevery = '15s'\ntimes = 5")]);
    let (code, text) = run(&joined("a b", "30s", &script), "");
    assert_eq!(code, 2);
    assert!(
        text.contains("repetition 3 of 5 would be at 40.00s") && text.contains("times = 2"),
        "{text}"
    );
}

#[test]
fn an_expectation_that_checks_nothing() {
    let query = "query = { nodes = 'a', name = 'load' }";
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
        ("heal = 'all'", "delivered = true", "no earlier step sends"),
        (
            "event = { nodes = 'a', name = 'x' }",
            "events = { kind = 'user', name = 'y', max = 2 }",
            "with that name",
        ),
        ("heal = 'all'", "tags_agree = true", "no node has any"),
        ("heal = 'all'", "can_decrypt = true", "no node has a key"),
        (query, "at = 'a'\nreplies = '3'", "write answers = {"),
        (
            query,
            "at = 'a'\nanswers = { name = 'load', max = 1 }",
            "no node has a handler",
        ),
    ] {
        let script = steps(&[("1s", step)]) + &expects(&[expectation]);
        assert_output(
            &run(&joined("a b c", "60s", &script), ""),
            0,
            &["warning", wanted],
        );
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
    let (_, text) = run(&joined("a b c", "9s", &script), "");
    assert!(!text.contains("warning"), "{text}");
}

#[test]
fn converged_after_the_others_have_given_up_joining() {
    let script = "[[node]]\nname = 'c'\nretry_join = { targets = 'a', interval = '1s', max = 1 }\n\
                  [[node]]\nname = 'b'\nretry_join = { targets = 'a' }\n"
        .to_owned()
        + &steps(&[("0s", "cut = [['c'], ['*']]"), ("50s", "heal = 'all'")])
        + &expects(&["converged = true"]);
    let text = joined("a b c", "60s", &script).replace("joined", "apart");
    assert_output(&run(&text, ""), 0, &["shut themselves down (c)"]);
}

#[test]
fn expectations_about_a_cluster_that_never_formed() {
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
            (0, is_vacuous),
            "{output}"
        );
    }
}

#[test]
fn a_run_for_which_no_node_has_a_handler() {
    let script = steps(&[("1s", "run = { nodes = 'a', name = 'deploy' }")]);
    let warning = "add answers = { \"deploy\" = \"ok\" }";
    assert!(run(&joined("a b", "5s", &script), "").1.contains(warning));
    let answered = format!("[[node]]\nname = 'b'\nanswers = {{ \"deploy\" = \"ok\" }}\n{script}");
    let (code, text) = run(&joined("a b", "5s", &answered), "");
    assert!(code == 0 && !text.contains(warning), "{text}");
}
