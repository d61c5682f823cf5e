//! The tables of `scenarios/incidents/README.md` list every file, and their controls fail.

use std::collections::BTreeSet;

use villein_sim::play::play_once;
use villein_sim::scenario::Scenario;
use villein_testing::repetitions;

/// The comment above the expectation that the control of a file does not meet.
const MARK: &str = "# The control fails here.";

/// A row of a table that names a file.
struct Row {
    file: String,
    /// The control's settings besides `like=serf-0.9`, as `--set` takes them.
    settings: Vec<String>,
    /// A seed with which the control fails at the mark. `None` if the row names no seed.
    seed: Option<u64>,
}

fn read(file: &str) -> String {
    std::fs::read_to_string(super::shipped().join("incidents").join(file))
        .unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// Returns the rows whose first cell is a file. The fourth cell has the settings, and the fifth
/// the seed.
fn rows() -> Vec<Row> {
    let page = read("README.md");
    let row = |line: &str| {
        let cells = Vec::from_iter(line.strip_prefix('|')?.split('|').map(str::trim));
        let cell = |index: usize| cells.get(index).copied().unwrap_or_default();
        cell(0).ends_with(".toml").then(|| Row {
            file: cell(0).to_owned(),
            settings: Vec::from_iter(cell(3).split('`').skip(1).step_by(2).map(str::to_owned)),
            seed: cell(4).parse().ok(),
        })
    };
    page.lines().filter_map(row).collect()
}

#[test]
fn every_incident_has_one_row_and_every_row_a_file() {
    let entries =
        std::fs::read_dir(super::shipped().join("incidents")).expect("the directory is there");
    let files: BTreeSet<String> = entries
        .map(|entry| entry.expect("an entry").file_name())
        .map(|name| name.into_string().expect("UTF-8"))
        .filter(|name| name.ends_with(".toml"))
        .collect();
    let mut listed = BTreeSet::new();
    for Row { file, seed, .. } in rows() {
        assert_eq!(
            read(&file).matches(MARK).count(),
            usize::from(seed.is_some()),
            "{file}: a row with a seed needs one {MARK:?}, and a row without a seed none"
        );
        assert!(listed.insert(file.clone()), "{file} has two rows");
    }
    let missing = Vec::from_iter(files.difference(&listed));
    assert!(missing.is_empty(), "README.md has no row for {missing:?}");
}

#[test]
fn every_control_fails_at_the_marked_expectation() {
    for mut row in repetitions(3, rows()) {
        let Some(seed) = row.seed else { continue };
        let (file, text) = (&row.file, read(&row.file));
        row.settings.insert(0, "like=serf-0.9".to_owned());
        let scenario = Scenario::parse_with(file, &text, &row.settings)
            .unwrap_or_else(|error| panic!("{error}"));
        let mark = 1 + text.lines().position(|line| line == MARK).expect(MARK);
        let lines = scenario.expects.iter().map(|expect| expect.line);
        let marked = lines.filter(|&line| line > mark).min().expect(file);
        let outcome = play_once(&scenario, seed);
        assert!(
            outcome.unmet.iter().any(|unmet| unmet.line == marked),
            "{file}:{marked}: met with seed {seed} and {:?}; measure the row again",
            row.settings
        );
    }
}
