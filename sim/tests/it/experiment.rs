//! Quick forms of the experiments, and the format of their results.

use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use villein_sim::measure::experiment::{
    Band, Figures, Job, PARTS, Plan, ROWS, RecoveryPlan, ResultStore, Sample, acceptance, recovery,
    recovery_text, run, text,
};

/// Returns the figures of a plan from invented samples.
fn made_up(plan: &Plan, sample: impl Fn(&Job) -> Sample) -> Vec<Figures> {
    let mut store = ResultStore::in_memory();
    for job in plan.jobs() {
        store.add(&job, sample(&job)).expect("it is in memory");
    }
    plan.rows
        .iter()
        .map(|&row| Figures::gather(&store, plan, row))
        .collect()
}

#[test]
fn a_run_that_is_in_the_book_is_not_played_again() {
    let plan = Plan::quick();
    let mut store = ResultStore::in_memory();
    for job in plan.jobs() {
        store.add(&job, Sample::default()).expect("it is in memory");
    }
    let played = AtomicUsize::new(0);
    let each = |_| _ = played.fetch_add(1, Ordering::Relaxed);
    run(&plan.jobs(), &mut store, 1, &AtomicBool::new(false), &each).expect("nothing is written");
    assert_eq!(played.into_inner(), 0);
}

#[test]
fn the_tables_put_every_figure_beside_the_published_one() {
    let plan = Plan::quick();
    let rows = made_up(&plan, |job| Sample {
        false_positives: if job.row.name == "SWIM" { 900 } else { 12 },
        at_healthy: if job.row.name == "SWIM" { 4 } else { 0 },
        packets: 100_000,
        bytes: 30_000_000,
        first_ms: vec![12_300, 12_400, 17_000],
        full_ms: vec![12_700, 12_900, 17_500],
    });
    insta::assert_snapshot!(text(&rows));
}

#[test]
fn a_figure_outside_of_its_band_is_told() {
    let plan = Plan::quick();
    let rows = made_up(&plan, |job| Sample {
        false_positives: if job.row.name == "SWIM" { 100 } else { 11 },
        first_ms: vec![13_000],
        full_ms: vec![12_900],
        ..Sample::default()
    });
    let bands = acceptance(&rows);
    let unmet: Vec<&str> = bands
        .iter()
        .filter(|band| !band.is_met())
        .map(|band| band.quantity.as_str())
        .collect();
    assert_eq!(
        unmet,
        [
            "SWIM: first median, % of the published",
            "Lifeguard: first median, % of the published",
            "FP: Lifeguard / SWIM at C=8, %",
            "FP: Lifeguard / SWIM at C=32, %"
        ]
    );
    assert!(bands.iter().any(Band::is_met));
}

fn lifeguard(words: &[&str]) -> Output {
    let dir = tempfile::tempdir().expect("a directory");
    // The file has one quick run. Its repetition and row are not the default ones.
    let mut store = ResultStore::open(&dir.path().join("runs.jsonl")).expect("a new store");
    let plan = Plan {
        repetitions: 3..4,
        rows: vec![ROWS[1]],
        ..Plan::quick()
    };
    store
        .add(
            &plan.jobs()[0],
            Sample {
                first_ms: vec![12_300],
                ..Sample::default()
            },
        )
        .expect("it is written");
    Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["experiment", "lifeguard"])
        .args(words)
        .current_dir(dir.path())
        .output()
        .expect("the program runs")
}

#[test]
fn the_quick_form_takes_repetitions_and_rows() {
    let chosen = [
        "--quick",
        "--tables",
        "--out=runs.jsonl",
        "--repetitions=3..4",
        "--rows=LHA-Probe",
    ];
    let output = lifeguard(&chosen);
    let text = String::from_utf8(output.stdout).expect("text");
    assert!(
        text.contains("\n| LHA-Probe |             0 |              1 |          1 |\n"),
        "{text}"
    );
    assert!(!text.contains("\n| SWIM "), "{text}");
}

#[test]
fn an_experiment_that_measured_nothing_is_no_success() {
    for (words, wanted) in [
        (
            &["--quick", "--tables", "--out=runs.jsonl"][..],
            "nothing was measured: runs.jsonl has no run of ",
        ),
        (
            &["--tables"],
            "nothing was measured: lifeguard.jsonl has no run of ",
        ),
        (
            &["--tables", "--jobs=2"],
            "error: the argument '--tables' cannot be used with '--jobs <N>'",
        ),
    ] {
        let output = lifeguard(words);
        let text = String::from_utf8(output.stderr).expect("text");
        assert_eq!(
            (output.status.code(), text.starts_with(wanted)),
            (Some(2), true),
            "{words:?}: {text}"
        );
    }
}

fn recovery_tables(plan: &RecoveryPlan, stop: bool) -> String {
    recovery_text(plan, &recovery(plan, 2, &AtomicBool::new(stop), &|_| {}))
}

/// Returns the table cells below the title that starts with `part`.
fn rows<'a>(text: &'a str, part: &str) -> Vec<Vec<&'a str>> {
    let (_, table) = text
        .split_once(&format!("### {part}"))
        .expect("the part has a table");
    let lines = table
        .lines()
        .skip(4)
        .take_while(|line| line.starts_with('|'));
    lines
        .map(|line| line.trim_matches('|').split('|').map(str::trim).collect())
        .collect()
}

#[test]
fn each_part_of_the_recovery_experiment_has_a_plausible_table() {
    let plan = RecoveryPlan {
        nodes: vec![5],
        parts: PARTS.iter().collect(),
        repetitions: Some(3),
        mixed: false,
    };
    let text = recovery_tables(&plan, false);
    let counted = ["Kill", "Restart", "Heal", "Replace", "Blip", "Minority"]
        .map(|part| rows(&text, part).len());
    assert_eq!(counted, [2, 3, 1, 1, 2, 1], "{text}");
    let second = |cell: &str| cell.parse::<f64>().expect("a time in seconds");
    for row in rows(&text, "Kill") {
        assert_eq!(row[2], "3", "{text}");
        let (first, all) = (second(row[3]), second(row[5]));
        assert!(first > 0.0 && first <= all && all < 60.0, "{text}");
    }
    let heal = &rows(&text, "Heal")[0];
    assert!(second(heal[2]) <= second(heal[4]), "{text}");
}

#[test]
fn a_recovery_experiment_measures_the_same_each_time() {
    let parts = PARTS.iter().filter(|part| part.name == "blip").collect();
    let plan = RecoveryPlan {
        nodes: vec![5, 6],
        parts,
        repetitions: Some(3),
        mixed: true,
    };
    assert_eq!(recovery_tables(&plan, false), recovery_tables(&plan, false));
}

#[test]
fn a_recovery_experiment_that_is_stopped_prints_no_empty_table() {
    let plan = RecoveryPlan {
        nodes: vec![5],
        parts: PARTS.iter().collect(),
        repetitions: None,
        mixed: false,
    };
    let text = recovery_tables(&plan, true);
    assert!(
        text.starts_with("Cluster sizes: 5 (") && !text.contains('|'),
        "{text}"
    );
}

#[test]
fn the_recovery_command_refuses_what_it_cannot_measure() {
    for (words, wanted) in [
        (
            ["--parts", "kill,heel"],
            "possible values: kill, restart, heal",
        ),
        (["--nodes", "5,4"], "4 is not in 5..=10000"),
        (["--repetitions", "0"], "0 is not in 1.."),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
        let output = command
            .args(["experiment", "recovery"])
            .args(words)
            .output()
            .expect("it runs");
        let text = String::from_utf8(output.stderr).expect("text");
        assert_eq!(output.status.code(), Some(2), "{text}");
        assert!(text.contains(wanted), "{text}");
    }
}

#[test]
fn an_incident_of_each_kind_names_its_cause_and_breaks_no_rule_when_it_is_played() {
    let small = |text: &String| text.contains("count = 4\n") || text.contains("count = 5\n");
    for kind in 0..20 {
        let mut texts = (kind..)
            .step_by(21)
            .map(villein_sim::measure::experiment::why::scenario);
        let text = texts.find(small).expect("a small cluster");
        let value = |key| {
            text.split(key)
                .nth(1)
                .and_then(|rest| rest.split([' ', '"']).next())
                .expect("it is set")
        };
        let (cause, asker) = (value("title = \""), value("why = [\""));
        crate::met(&crate::play(&format!(
            "{text}[[expect]]\nat = {asker:?}\nreplies = \"[{cause}]\"\n"
        )));
    }
}
