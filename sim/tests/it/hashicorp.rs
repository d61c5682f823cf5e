//! The model of HashiCorp's agent: it agrees with real agents, and works beside Villein's core.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::atomic::AtomicBool;

use villein_sim::describe::expected::expected;
use villein_sim::scenario::{Scenario, Step};
use villein_sim::search::trials::{Score, trials};
use villein_testing::repetitions;

/// The milliseconds of something that did not happen.
const NEVER: u64 = u64::MAX;

use super::{expects, joined, met, play, play_with, steps};

/// Number of seeds that are compared with the real runs.
const SEEDS: u64 = 100;
/// Time in milliseconds by which a real run can be seen late: a command starts, and the next look
/// at the member lists comes.
const RESOLUTION: u64 = 400;

/// Returns the sorted times of an expectation as dev/stress/calibrate.py measures them: milliseconds
/// since the last step before its end.
fn times(scenario: &Scenario, index: usize, score: &Score) -> Vec<u64> {
    let expect = &scenario.expects[index];
    let step = scenario
        .steps
        .iter()
        .rfind(|step| step.at < expect.by)
        .expect("a step");
    let samples = if expect.what.waits() {
        &score.reached
    } else {
        &score.failed
    };
    let in_time = samples.iter().filter(|sample| sample.at <= expect.by);
    let mut times =
        Vec::from_iter(in_time.map(|sample| sample.at.since(step.at).as_millis() as u64));
    times.resize(SEEDS as usize, NEVER);
    times
}

/// Returns the values of sorted times at these percentages.
fn at<const N: usize>(times: &[u64], percentages: [usize; N]) -> [u64; N] {
    percentages.map(|percent| times[(times.len() - 1) * percent / 100])
}

fn shown(times: [u64; 3]) -> String {
    let [low, median, high] = times.map(|time| match time {
        NEVER => "never".to_owned(),
        time => format!("{}.{}", time / 1_000, time % 1_000 / 100),
    });
    format!("{median} ({low} to {high})")
}

#[test]
#[ignore = "run by .ci/stress"]
fn slow_the_median_of_the_model_and_that_of_ten_real_runs_lie_within_each_others_spread() {
    let directory = super::shipped().join("calibration");
    let real = std::fs::read(directory.join("real.json")).expect("the measurements");
    let real: BTreeMap<String, Vec<Vec<Option<f64>>>> =
        serde_json::from_slice(&real).expect("times");
    let files = std::fs::read_dir(&directory)
        .expect("the directory")
        .flatten();
    let files = files.filter(|file| file.path().extension() == Some("toml".as_ref()));
    assert_eq!(
        files.count(),
        real.len(),
        "run dev/stress/calibrate.py for each scenario"
    );
    let (mut table, mut outside) = (String::new(), Vec::new());
    for (file, rows) in real {
        // The real runs were read from logs, which show even the brief failures that coalescing hides.
        let text = Scenario::read(&directory.join(&file)).expect("a file");
        let settings = ["coalesce=false".to_owned()];
        let scenario = [Scenario::parse_with(&file, &text, &settings).expect("a scenario")];
        let [trial] = &trials(&scenario, 0..SEEDS, 2, &AtomicBool::new(false), &|_| {})[..] else {
            panic!("one scenario has one result");
        };
        assert_eq!(
            (rows.len(), trial.broken.len()),
            (trial.scores.len(), 0),
            "{file}"
        );
        for (index, (row, score)) in rows.iter().zip(&trial.scores).enumerate() {
            let millis =
                |time: &Option<f64>| time.map_or(NEVER, |seconds| (seconds * 1e3).round() as u64);
            let real = at(&Vec::from_iter(row.iter().map(millis)), [0, 50, 100]);
            let model = at(&times(&scenario[0], index, score), [5, 50, 95]);
            let is_within = |time: u64, [low, _, high]: [u64; 3]| {
                (low.saturating_sub(RESOLUTION)..=high.saturating_add(RESOLUTION)).contains(&time)
            };
            let (name, expect) = (file.trim_end_matches(".toml"), &scenario[0].expects[index]);
            let text = expected(&scenario[0], expect);
            let line = format!("| {name} | {text} | {} | {} |", shown(real), shown(model));
            let _ = writeln!(table, "{line}");
            outside
                .extend((!is_within(model[1], real) || !is_within(real[1], model)).then_some(line));
        }
    }
    assert_eq!(outside, [""; 0], "{table}");
    let page = std::fs::read_to_string(directory.join("README.md")).expect("the page");
    assert!(
        page.contains(&table),
        "put these rows into scenarios/calibration/README.md:\n{table}"
    );
}

/// A cluster in which `a` and `b` run one program, and `c` and `d` the other.
fn mixed(first: &str, second: &str, more: &str) -> String {
    joined(
        "a b c d",
        "90s",
        &format!("like = {first:?}\n{more}\n[[node]]\nname = \"c..d\"\nlike = {second:?}"),
    )
}

const PAIRS: [(&str, &str); 3] = [
    ("serf-0.9", "serf-0.9"),
    ("serf-0.9", "villein"),
    ("villein", "serf-0.9"),
];

#[test]
fn events_queries_tags_keys_and_leaves_work_among_models_and_beside_villein() {
    for (first, second) in PAIRS {
        let text = mixed(
            first,
            second,
            "encrypt = true\nlabel = \"blue\"\nanswers = { load = \"0.5\" }",
        ) + &steps(&[
            (
                "1s",
                "event = { nodes = \"a\", name = \"deploy\", coalesce = false }",
            ),
            (
                "2s",
                "tags = { nodes = [\"a\", \"c\"], set = { role = \"web\" } }",
            ),
            (
                "5s",
                "query = { nodes = \"a\", name = \"load\", tags = { role = \"^w\" }, relay_factor = 1 }",
            ),
            ("10s", "key = { nodes = \"a\", install = \"second\" }"),
            ("15s", "key = { nodes = \"a\", use = \"second\" }"),
            ("20s", "key = { nodes = \"a\", remove = \"first\" }"),
            ("25s", "key = { nodes = \"a\", list = true }"),
            ("30s", "leave = [\"b\", \"d\"]"),
        ]) + &expects(&[
            "events = { kind = \"user\", name = \"deploy\", count = 1 }",
            "tags = { a = { role = \"web\" }, c = { role = \"web\" } }",
            "at = \"a\"\nreplies = \"2 acks (a,c), 2 answers\"",
            "at = \"a\"\nreplies = \"4 of 4 nodes answered; 1 keys on 4 nodes, primary on 4\"",
            "keys = [\"second\"]",
            "sees = { b = \"left\", d = \"left\" }",
        ]);
        met(&play(&text));
    }
}

#[test]
fn both_programs_vote_about_a_name_in_the_same_way() {
    for (first, second) in PAIRS {
        let text = mixed(first, second, "").replace("\"d\"]", "\"d\", \"z\"]")
            + "[[node]]\nname = \"z\"\ndown = true\n"
            + &steps(&[("1s", "restart = { nodes = \"z\", as = \"d\" }")])
            + &expects(&[
                "shutdown = \"z\"",
                "at = \"z\"\nlogs = \"quiting [0 / 3]\"",
                "converged = true",
            ]);
        met(&play(&text));
    }
}

#[test]
fn each_program_rejoins_from_the_snapshot_of_the_other_without_old_events() {
    for (first, second) in PAIRS {
        let text = mixed(first, second, "snapshot = true")
            + &steps(&[
                (
                    "1s",
                    "event = { nodes = \"b\", name = \"old\", coalesce = false }",
                ),
                ("5s", "stop = \"a\""),
                (
                    "30s",
                    &format!("restart = {{ nodes = \"a\", like = {second:?}, join = [] }}"),
                ),
            ])
            + &expects(&[
                "by = \"31s\"\nsees = { \"*\" = \"alive\" }",
                "events = { kind = \"user\", count = 1 }",
            ]);
        met(&play(&text));
    }
}

#[test]
fn a_retry_join_of_the_model_looks_names_up_and_gives_up() {
    let text = "[run]\nuntil = \"40s\"\n[cluster]\nnodes = [\"a\", \"b\", \"c\"]\nlike = \"serf-0.9\"\nstart = \"apart\"\n\
        [[node]]\nname = \"b\"\nretry_join = { targets = \"seed.example\", interval = \"10s\" }\n\
        [[node]]\nname = \"c\"\nretry_join = { targets = \"seed.example\", interval = \"10s\", max = 1 }\n".to_owned()
        + &steps(&[("15s", "dns = { \"seed.example\" = [\"a\"] }")])
        + &expects(&["by = \"21s\"\nsees = { b = \"alive\" }", "from = \"10s\"\nby = \"11s\"\nshutdown = \"c\""]);
    met(&play(&text));
}

#[test]
fn the_model_coalesces_events_unless_it_is_told_not_to() {
    let text = joined("a b", "20s", "like = \"serf-0.9\"")
        + &steps(&[(
            "1s",
            "event = { nodes = \"a\", name = \"deploy\", payload = \"{}\", count = 5, coalesce = true }",
        )])
        + &expects(&[
            "events = { kind = \"user\", count = 1 }",
            "events = { kind = \"user\", payload = \"5\" }",
        ]);
    met(&play_with(&text, &[]));
    assert_eq!(
        play_with(&text, &["coalesce=false"]).unmet[0].seen(),
        "5 at a, b"
    );
}

#[test]
fn a_setting_or_command_that_only_villein_has_is_not_lost_in_silence() {
    let text = joined(
        "a b",
        "5s",
        "like = \"serf-0.9\"\nconfig = { refused_grace = \"2s\", probe_interval = \"2s\" }",
    ) + &steps(&[("1s", "why = \"a\"")])
        + &expects(&["at = \"a\"\nreplies = \"refused: Feature not supported\""]);
    let outcome = play(&text);
    met(&outcome);
    assert_eq!(
        super::warnings(&outcome),
        ["warning: refused_grace has no effect on nodes like serf-0.9"]
    );
}

#[test]
fn random_scenarios_break_no_rule_when_every_second_node_is_a_model() {
    for seed in repetitions(2, 0..30) {
        let text = villein_sim::search::random::scenario(seed)
            .replace("wire = \"native\"", "wire = \"auto\"");
        let scenario = Scenario::parse("random", &text).expect("a scenario");
        // A model cannot move.
        let movers = Vec::from_iter(scenario.steps.iter().flat_map(Step::moved));
        let hosts = scenario.hosts().filter(|it| !movers.contains(&it));
        let models = Vec::from_iter(hosts.step_by(2).map(|it| scenario.name(it)));
        let outcome = play_with(
            &format!("{text}\n[[node]]\nname = {models:?}\nlike = \"serf-0.9\"\n"),
            &[],
        );
        assert_eq!(outcome.broken, None, "seed {seed}");
    }
}
