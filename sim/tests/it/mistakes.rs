//! Common mistakes in scenarios and commands get a hint that is true.

use super::rehearsal::sim;
use super::{assert_output, joined, met, play, run, write};

#[test]
fn ranges_work_in_nodes_join_targets_and_query_filters() {
    let outcome = play(
        "run = { until = '9s' }
        cluster = { nodes = ['a1..a3', 'b'], start = 'apart', retry_join = { targets = 'a1..a2' } }
        step = [{ at = '5s', query = { nodes = 'b', name = 'up', for = 'a1..a3' } }]
        expect = [{ sees = { b = 'alive' } }, { at = 'a2', events = { kind = 'query' } }]",
    );
    met(&outcome);
    assert_eq!(super::warnings(&outcome), [""; 0]);
    let (code, text) = sim(&joined("n1..n4000000000", "1s", ""), "run x.toml");
    assert!(code == 2 && text.contains("at most 20000 nodes"), "{text}");
}

#[test]
fn all_notations_of_a_range_work() {
    let outcome = play(
        "run = { until = '9s' }
        cluster = { nodes = ['a1..3', 'b[1-2]'], start = 'apart', retry_join = { targets = 'a[1,3]' } }
        step = [{ at = '5s', query = { nodes = 'b1', name = 'up', for = 'a1..2' } }]
        expect = [{ sees = { 'b1..b2' = 'alive' } }, { at = 'a[1-2]', events = { kind = 'query' } }]",
    );
    met(&outcome);
}

const DEPLOY: &str = "run = { until = '2m' }
    cluster = { nodes = ['a', 'b'], start = 'joined', answers = { deploy = { payload = 'ok', after = '20s' } } }
    step = [{ at = '10s', run = { nodes = 'a', name = 'deploy' } }, { at = '90s', heal = 'all' }]
    expect = [{ at = 'a', replies = 'deploy: 2 ok' }]";

#[test]
fn a_comparison_keeps_the_times_of_a_and_warns_that_serf_has_no_runs() {
    let (_, text) = sim(DEPLOY, "run x.toml --seeds 0..2 --against like=serf-0.9");
    assert!(text.contains("A  met in all 2 runs; took 20"), "{text}");
    assert!(text.contains("HashiCorp's agent has no serf run"), "{text}");
}

#[test]
fn a_block_that_only_stops_new_flows_counts_and_outlasts_a_heal() {
    let scenario = "run = { until = '40s' }
        cluster = { nodes = ['a', 'b', 'c'], start = 'joined' }
        step = [
            { at = '10s', link = { to = 'c', block = 'udp', stateful = '3m' } },
            { at = '15s', why = 'a' },
            { at = '35s', heal = 'all' },
        ]";
    let (_, text) = sim(scenario, "run x.toml");
    assert!(text.contains("udp-blocked"), "{text}");
    assert!(!text.contains("dropped nothing"), "{text}");
    assert!(text.contains("block = \"none\""), "{text}");
}

#[test]
fn a_name_that_looks_like_several_gets_a_warning() {
    for name in ["a..c", "web6..1", "a,b", "web[a-c]"] {
        let (code, text) = sim(&joined(name, "1s", ""), "run x.toml");
        assert!(
            code == 0 && text.contains("is the name of a single node"),
            "{text}"
        );
    }
}

#[test]
fn a_mistake_in_a_scenario_is_named() {
    for (lines, hint) in [
        (
            "label =\u{a0}\"x\"",
            ":6: no-break space (U+00A0) in column 8",
        ),
        ("\u{a0}\u{a0}label = 'x'", ":6: no-break space"),
        ("label\u{200b} = 'x'", ":6: invisible character"),
        ("label = “x”", ":6: typographic quote"),
        ("retry_join = { targets = ['x1..x4'] }", "unknown node"),
        ("```", ":6: this line is a Markdown code fence"),
        (
            "[[expect]]\nat = '5s'\nconverged = true",
            "write by = \"5s\"",
        ),
        ("[[step]]\nat = 'a'\ncrash = 'a'", "\"at\" is a time"),
        (
            "[[expect]]\nby = '45s'",
            "by = \"45s\" is later than until = \"30s\"",
        ),
        (
            "[[expect]]\nfrom = '9s'\nby = '5s'",
            "from = \"9s\" is later than by = \"5s\"",
        ),
    ] {
        let (code, text) = sim(&joined("a b", "30s", lines), "run x.toml");
        assert!(code == 2 && text.contains(hint), "{lines}: {text}");
    }
}

#[test]
fn characters_in_strings_and_comments_are_not_blamed() {
    let (code, text) = sim("\u{feff}title = \"\\\"\u{a0}\" x # “", "run x.toml");
    assert!(code == 2 && !text.contains("U+"), "{text}");
}

#[test]
fn a_flag_with_one_dash_gets_its_spelling() {
    for (words, hint) in [
        ("run x.toml -seed 3", "two dashes: --seed\n"),
        ("sweep -format=json -jobs 1", "two dashes: --format\n"),
        (
            "run x.toml -reprot x",
            "a similar argument exists: '--report'",
        ),
    ] {
        let (code, text) = sim("", words);
        assert!(code == 2 && text.contains(hint), "{text}");
    }
}

#[test]
fn a_scenario_in_the_place_of_another_file_is_refused() {
    for line in ["run --report x.toml y.toml", "tune x.toml"] {
        let (code, text) = sim(&joined("a", "1s", ""), line);
        assert!(code == 2 && text.contains("scenario"), "{text}");
    }
}

#[test]
fn one_run_reports_the_independent_mistakes_of_all_tables() {
    let text = "[run]\nuntil = '9s'\nprofile = 'wan'\n[cluster]\nnodes = ['a', 'b']\nloss = '5%'\n\
                [[step]]\nat = '1s'\nkill = 'a'\n[[step]]\nat = '2s'\nevent = 'deploy'\n\
                [[expect]]\nsees = { a = 'dead' }\n";
    let output = run(text, "");
    let wanted = [
        "x.toml:3: unknown key \"profile\" in [run]; it belongs in [cluster]",
        "x.toml:6: unknown key \"loss\" in [cluster]; it belongs in [link]",
        "did you mean \"crash\"?",
        "For example: event = {",
        "did you mean \"failed\"?",
    ];
    assert_output(&output, 2, &wanted);
    assert_eq!(output.1.lines().count(), wanted.len(), "{}", output.1);

    let many = "[[step]]\nat = '1s'\nkill = 'a'\n".repeat(30);
    assert_eq!(run(&joined("a b", "9s", &many), "").1.lines().count(), 10);
}

#[test]
fn a_query_without_any_handler_is_explained_and_junit_has_its_line() {
    let script = "[[step]]\nat = '1s'\nquery = { nodes = 'a', name = 'load' }\n\
                  [[expect]]\nat = 'a'\nanswers = { name = 'load', count = 2 }\n";
    let dir = tempfile::tempdir().unwrap();
    write(&dir, "x.toml", &joined("a b", "9s", script));
    let output = super::incident::sim(&dir, "run x.toml --junit x.xml");
    assert_output(
        &output,
        1,
        &["No node has a handler for the query \"load\""],
    );
    let xml = std::fs::read_to_string(dir.path().join("x.xml")).unwrap();
    assert!(
        xml.contains(" time=\"") && xml.contains(" line=\"11\""),
        "{xml}"
    );
}

#[test]
fn a_hint_about_a_place_is_given_only_if_it_is_the_likely_fix() {
    for (more, wanted) in [
        (
            "[[expect]]\nevent = { kind = 'user' }",
            "did you mean \"events\"?",
        ),
        ("link = { loss = '5%' }", "a section of its own, [link]"),
        (
            "[[step]]\nat = '1s'\nnode = 'a'\nheal = 'all'",
            "name the nodes in the action",
        ),
        ("[[expect]]\nfrom = '9s'\nby = 'x'\nlogs = 'y'", "by"),
    ] {
        let output = run(&joined("a b", "9s", more), "");
        assert_output(&output, 2, &[wanted]);
        assert_eq!(output.1.lines().count(), 1, "{}", output.1);
    }
}

#[test]
fn a_bracket_that_is_not_closed_is_named_in_its_own_line() {
    for (action, wanted) in [
        (
            "cut = [['a'], ['b']",
            "x.toml:8: a [ in this line is not closed",
        ),
        (
            "cut = [['a'], # ]",
            "x.toml:8: a [ in this line is not closed",
        ),
        (
            "event = { nodes = 'a', name = '}'",
            "x.toml:8: a { in this line is not closed",
        ),
        (
            "cut = [\n['a'],\n['b']",
            "x.toml:8: a [ in this line is not closed",
        ),
        (
            "cut = [\n['a'],\n['b]]",
            "x.toml:10: a string in this line is not closed",
        ),
    ] {
        let script = super::steps(&[("1s", action), ("2s", "heal = 'all'")]);
        assert_output(&run(&joined("a b", "5s", &script), ""), 2, &[wanted]);
    }
}

#[test]
fn a_header_that_is_not_closed_is_not_taken_for_a_repeated_one() {
    let output = run(&joined("a b", "5s", "[[step]"), "");
    assert_output(&output, 2, &["x.toml:6: unclosed"]);
}

#[test]
fn a_rolling_restart_is_not_taken_for_a_restart() {
    for action in [
        "rolling_restart",
        "rolling-restart",
        "rollingRestart",
        "rolling_stop",
    ] {
        let script = super::steps(&[("1s", &format!("{action} = '*'"))]);
        let output = run(&joined("a b", "5s", &script), "");
        assert_output(&output, 2, &["did you mean \"rolling\""]);
    }
}

#[test]
fn the_help_has_each_command_in_a_group() {
    let (_, help) = sim("", "--help");
    let (_, completion) = sim("", "completion fish");
    let offered = completion
        .lines()
        .filter(|it| it.contains("_needs_command"));
    let commands =
        Vec::from_iter(offered.filter_map(|it| it.split(" -a \"").nth(1)?.split('"').next()));
    assert!(commands.len() > 10, "{completion}");
    for command in commands {
        let line = help
            .lines()
            .find(|it| it.starts_with(&format!("  {command} ")));
        assert!(
            line.is_some_and(|it| (20..=100).contains(&it.len())),
            "{command}: {help}"
        );
    }
    let order = [
        "Test a cluster:",
        "  run ",
        "Work on Villein itself:",
        "  sweep ",
        "Options:",
    ];
    assert!(order.map(|it| help.find(it).unwrap()).is_sorted(), "{help}");
}
