//! Common mistakes in scenarios and commands get a hint that is true.

use super::rehearsal::sim;
use super::{joined, met, play};

#[test]
fn ranges_work_in_nodes_join_targets_and_query_filters() {
    let outcome = play(
        "run = { until = '9s' }
        cluster = { nodes = ['a1..a3', 'b'], start = 'apart', retry_join = { targets = 'a1..a2' } }
        step = [{ at = '5s', query = { nodes = 'b', name = 'up', for = 'a1..a3' } }]
        expect = [{ sees = { b = 'alive' } }, { at = 'a2', events = { kind = 'query' } }]",
    );
    met(&outcome);
    assert_eq!(outcome.warnings, [""; 0]);
    let (code, text) = sim(&joined("n1..n4000000000", "1s", ""), "run x.toml");
    assert!(code == 2 && text.contains("at most 20000 nodes"), "{text}");
}

#[test]
fn a_name_that_looks_like_several_gets_a_warning() {
    for name in ["a..c", "web1..6", "a,b", "web[1-3]"] {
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
