//! Formats the results of the Lifeguard experiments (`mod.rs`) as tables, each figure beside the
//! one in the Lifeguard paper (`published.rs`), and checks that they are in the expected range. Each
//! row is one configuration of the protocol.

use std::ops::RangeInclusive;

use super::figures::{Figure, Figures, Times};
use super::published;
use super::{CONCURRENT, REPETITIONS, ROWS, Sample};
use crate::units::join;

/// Selects one count of a run.
type Count = fn(&Sample) -> u64;

const FALSE_POSITIVES: Count = |sample| sample.false_positives;
const AT_HEALTHY: Count = |sample| sample.at_healthy;
const PACKETS: Count = |sample| sample.packets;
const BYTES: Count = |sample| sample.bytes;

/// The quantiles of the paper's times, in thousandths.
const QUANTILES: [u64; 3] = [500, 990, 999];

/// Formats all tables in Markdown, with aligned columns.
pub fn text(rows: &[Figures]) -> String {
    let tables = [
        runs,
        false_positives,
        by_concurrent,
        latency,
        load,
        tuned,
        acceptance_table,
    ];
    let tables = tables.map(|table| table(rows));
    let filled = tables.into_iter().filter(|table| !table.is_empty());
    filled.map(|table| table + "\n").collect()
}

fn runs(rows: &[Figures]) -> String {
    let mut table = Table::new("Runs", "row | interval runs | threshold runs | detections");
    for row in rows {
        let counts = [row.interval_runs, row.threshold_runs, row.first.count()];
        table.row(row.row.name, counts.map(|count| thousands(count as u128)));
    }
    table.finish()
}

fn false_positives(rows: &[Figures]) -> String {
    let title = "False positives (table IV), scaled to 4,320 interval runs; published in brackets";
    let heads = "row | FP | FP at healthy | FP % of SWIM | FP at healthy % of SWIM";
    let counts = [FALSE_POSITIVES, AT_HEALTHY];
    let paper = published::FALSE_POSITIVES;
    let mut table = Table::new(title, heads);
    for row in rows {
        let totals = [0, 1].map(|column| {
            let known = known(row, paper).map(|known| thousands(known[column]));
            beside(total(row, counts[column]).map(with_interval), known)
        });
        let shares = shares(rows, row, counts, paper);
        table.row(row.row.name, [totals, shares].concat());
    }
    table.finish()
}

fn by_concurrent(rows: &[Figures]) -> String {
    let heads = format!("row | C={}", join(CONCURRENT, " | C="));
    let table = |title, of, paper: [[u64; 9]; 5]| {
        let mut table = Table::new(title, &heads);
        for row in rows.iter().filter(|row| !row.row.tuned) {
            let totals = CONCURRENT.map(|count| row.total(of, REPETITIONS, Some(count)));
            let cells = totals.map(|total| or_dash(total.map(|total| rounded(total.milli))));
            table.row(row.row.name, cells);
            if let Some(known) = known(row, paper) {
                table.row("", known.map(|known| format!("({})", thousands(known))));
            }
        }
        table.finish()
    };
    let title = "False positives by concurrent anomalies (figure 2), scaled to 480 runs a column";
    let all = table(title, FALSE_POSITIVES, published::BY_CONCURRENT);
    let title = "The same at healthy members (figure 3)";
    all + "\n" + &table(title, AT_HEALTHY, published::HEALTHY_BY_CONCURRENT)
}

fn latency(rows: &[Figures]) -> String {
    let title = "Seconds from the anomaly to the first report and to that of the last healthy member (table V)";
    let heads =
        "row | first median | first 99 % | first 99.9 % | full median | full 99 % | full 99.9 %";
    let mut table = Table::new(title, heads);
    for row in rows.iter().filter(|row| !row.row.tuned) {
        let known = known(row, published::LATENCY_MS);
        let mut cells = Vec::new();
        for (report, times) in [&row.first, &row.full].into_iter().enumerate() {
            for (rank, permille) in QUANTILES.into_iter().enumerate() {
                let known = known.map(|known| seconds(known[report][rank]));
                cells.push(beside(timed(times, permille), known));
            }
        }
        table.row(row.row.name, cells);
    }
    table.finish()
}

fn load(rows: &[Figures]) -> String {
    let title = "Message load (table VI), scaled to 4,320 interval runs";
    let heads = "row | packets (M) | bytes (GiB) | packets % of SWIM | bytes % of SWIM";
    let mut table = Table::new(title, heads);
    for row in rows.iter().filter(|row| !row.row.tuned) {
        let totals = [(0, PACKETS, 1_000_000), (1, BYTES, 1 << 30)].map(|(column, of, unit)| {
            let measured = total(row, of).map(|total| hundredths(total.milli / 10 / unit));
            let known = known(row, published::LOAD).map(|known| hundredths(known[column]));
            beside(measured, known)
        });
        let shares = shares(rows, row, [PACKETS, BYTES], published::LOAD);
        table.row(row.row.name, [totals, shares].concat());
    }
    table.finish()
}

fn tuned(rows: &[Figures]) -> String {
    let title = "Lifeguard with other α, β, in percent of SWIM (table VII)";
    let heads = "row | median first | median full | 99 % first | 99 % full | 99.9 % first | \
    99.9 % full | FP | FP healthy";
    let mut table = Table::new(title, heads);
    for (row, swim, known) in tuned_rows(rows) {
        let times = QUANTILES.into_iter().flat_map(|permille| {
            let part =
                |ours: &Times, its: &Times| Some(percent(ours.at(permille)?, its.at(permille)?));
            [part(&row.first, &swim.first), part(&row.full, &swim.full)]
        });
        let counts = [FALSE_POSITIVES, AT_HEALTHY].map(|of| share(rows, row, of, None));
        let cell = |(part, known): (Option<u128>, u64)| {
            beside(part.map(hundredths), Some(hundredths(known)))
        };
        table.row(row.row.name, times.chain(counts).zip(known).map(cell));
    }
    table.finish()
}

/// Returns the measured rows of table VII, each with SWIM's row and the published figures.
fn tuned_rows(rows: &[Figures]) -> impl Iterator<Item = (&Figures, &Figures, [u64; 8])> {
    let names = ROWS.iter().filter(|row| row.tuned).map(|row| row.name);
    let paper = names.chain(["Lifeguard"]).zip(published::TUNED);
    paper.filter_map(|(name, known)| Some((find(rows, name)?, find(rows, "SWIM")?, known)))
}

/// An acceptance band (protocol.md 4.8).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Band {
    /// Description of the measured value.
    pub quantity: String,
    /// The accepted values, in hundredths of the unit.
    pub accepted: RangeInclusive<u128>,
    /// The measured value, in hundredths of the unit.
    pub measured: u128,
}

impl Band {
    /// Returns `true` if the measured value is within the band.
    pub fn is_met(&self) -> bool {
        self.accepted.contains(&self.measured)
    }
}

/// Returns the acceptance bands of the reproduction (protocol.md 4.8) for which there are runs.
pub fn acceptance(rows: &[Figures]) -> Vec<Band> {
    let mut bands = Vec::new();
    // The limits are in whole units.
    let mut add = |quantity: String, low: u128, high: u128, measured: Option<u128>| {
        if let Some(measured) = measured {
            bands.push(Band {
                quantity,
                accepted: low * 100..=high * 100,
                measured,
            });
        }
    };
    for (name, [first, full]) in ROWS.iter().map(|row| row.name).zip(published::LATENCY_MS) {
        let Some(row) = find(rows, name) else {
            continue;
        };
        for (what, times, known) in [("first", &row.first, first), ("full", &row.full, full)] {
            let quantity = |rank| format!("{name}: {what} {rank}, % of the published");
            let part = |rank: usize| Some(percent(times.at(QUANTILES[rank])?, known[rank]));
            add(quantity("median"), 97, 103, part(0));
            add(quantity("99 %"), 94, 106, part(1).filter(|_| row.is_whole));
        }
    }
    for (row, swim, known) in tuned_rows(rows) {
        for (what, ours, its, known) in [
            ("first", &row.first, &swim.first, known[0]),
            ("full", &row.full, &swim.full, known[1]),
        ] {
            let medians = ours.at(Times::MEDIAN).zip(its.at(Times::MEDIAN));
            // One factor gives ours in the unit of `known`, hundredths of a percent of SWIM. The
            // other gives the result in hundredths of a percent of `known`.
            let part = medians.map(|(ours, its)| {
                u128::from(ours) * 10_000 * 10_000 / u128::from(its) / u128::from(known)
            });
            let quantity = format!("{}: {what} median / SWIM, % of the published", row.row.name);
            add(quantity, 97, 103, part);
        }
    }
    let part = |name, of, concurrent| share(rows, find(rows, name)?, of, concurrent);
    for count in CONCURRENT {
        let part = part("Lifeguard", FALSE_POSITIVES, Some(count));
        add(format!("FP: Lifeguard / SWIM at C={count}, %"), 0, 10, part);
    }
    // The remaining bands are about totals, which need every case of the paper.
    if !rows.iter().all(|row| row.is_whole) {
        return bands;
    }
    for (name, of, what, low, high) in [
        ("LHA-Suspicion", FALSE_POSITIVES, "FP", 2, 5),
        ("Lifeguard", FALSE_POSITIVES, "FP", 1, 4),
        ("Lifeguard", AT_HEALTHY, "FP at healthy", 0, 5),
        ("LHA-Probe", PACKETS, "packets", 97, 101),
        ("LHA-Suspicion", PACKETS, "packets", 108, 118),
        ("Buddy System", PACKETS, "packets", 99, 101),
        ("Lifeguard", PACKETS, "packets", 108, 118),
        ("LHA-Probe", BYTES, "bytes", 83, 93),
        ("Lifeguard", BYTES, "bytes", 95, 102),
    ] {
        let part = part(name, of, None);
        add(format!("{what}: {name} / SWIM, %"), low, high, part);
    }
    let all = find(rows, "SWIM").and_then(|row| Some(total(row, FALSE_POSITIVES)?.milli / 10));
    add("FP of SWIM over 4,320 runs".into(), 200_000, 600_000, all);
    bands
}

fn acceptance_table(rows: &[Figures]) -> String {
    let title = "Acceptance (the bands of the reference)";
    let mut table = Table::new(title, "quantity | band | measured | ");
    for band in acceptance(rows) {
        let (low, high) = band.accepted.clone().into_inner();
        let range = format!("{} to {}", hundredths(low), hundredths(high));
        let word = if band.is_met() { "met" } else { "NOT MET" };
        let measured = hundredths(band.measured);
        table.row(&band.quantity, [range, measured, word.to_owned()]);
    }
    table.finish()
}

fn find<'a>(rows: &'a [Figures], name: &str) -> Option<&'a Figures> {
    rows.iter().find(|row| row.row.name == name)
}

/// Returns a row's line of a published table. Returns `None` if the paper has no such row.
fn known<T: Copy>(row: &Figures, paper: [T; 5]) -> Option<T> {
    let place = ROWS.iter().position(|other| other.name == row.row.name)?;
    paper.get(place).copied()
}

fn total(row: &Figures, of: Count) -> Option<Figure> {
    row.total(of, REPETITIONS, None)
}

/// Returns a row's total in hundredths of a percent of SWIM's.
fn share(rows: &[Figures], row: &Figures, of: Count, concurrent: Option<u32>) -> Option<u128> {
    let total = |row: &Figures| row.total(of, REPETITIONS, concurrent);
    (total(row)?.milli * 10_000).checked_div(total(find(rows, "SWIM")?)?.milli)
}

/// Formats two totals of a row in percent of SWIM's, each beside the published share.
fn shares(rows: &[Figures], row: &Figures, of: [Count; 2], paper: [[u64; 2]; 5]) -> [String; 2] {
    [0, 1].map(|column| {
        let measured = share(rows, row, of[column], None);
        let known = known(row, paper).map(|known| percent(known[column], paper[0][column]));
        beside(measured.map(hundredths), known.map(hundredths))
    })
}

fn with_interval(figure: Figure) -> String {
    match figure.off_milli {
        0 => rounded(figure.milli),
        off => format!("{} ±{}", rounded(figure.milli), rounded(off)),
    }
}

fn timed(times: &Times, permille: u64) -> Option<String> {
    let (low, high) = times.interval(permille)?;
    let [time, low, high] = [times.at(permille)?, low, high].map(seconds);
    Some(format!("{time} [{low}, {high}]"))
}

fn beside(measured: Option<String>, known: Option<String>) -> String {
    or_dash(measured) + &known.map_or_else(String::new, |known| format!(" ({known})"))
}

pub(super) fn or_dash(cell: Option<String>) -> String {
    cell.unwrap_or_else(|| "-".to_owned())
}

/// Returns `part / whole` in hundredths of a percent.
fn percent(part: u64, whole: u64) -> u128 {
    let share = (u128::from(part) * 10_000).checked_div(whole.into());
    share.unwrap_or_default()
}

pub(super) fn hundredths(number: impl Into<u128>) -> String {
    let number = number.into();
    format!("{}.{:02}", thousands(number / 100), number % 100)
}

pub(super) fn seconds(millis: u64) -> String {
    hundredths((millis + 5) / 10)
}

/// Formats thousandths as a whole number.
fn rounded(milli: u128) -> String {
    thousands((milli + 500) / 1_000)
}

fn thousands(number: impl Into<u128>) -> String {
    match number.into() {
        small @ ..1_000 => small.to_string(),
        large => format!("{},{:03}", thousands(large / 1_000), large % 1_000),
    }
}

/// A Markdown table with aligned columns.
pub(super) struct Table {
    title: String,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table. Its headings are separated by ` | `, as in Markdown.
    pub(super) fn new(title: &str, heads: &str) -> Self {
        Self {
            title: title.to_owned(),
            rows: vec![heads.split(" | ").map(str::to_owned).collect()],
        }
    }

    pub(super) fn row(&mut self, name: impl ToString, cells: impl IntoIterator<Item = String>) {
        let row = [name.to_string()].into_iter().chain(cells);
        self.rows.push(row.collect());
    }

    /// Formats the table. Returns an empty string if there are no rows.
    pub(super) fn finish(self) -> String {
        if self.rows.len() < 2 {
            return String::new();
        }
        let length = |place: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(place));
            cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
        };
        // The first column is aligned to the left, the others to the right.
        let line = |row: &Vec<String>| {
            let cells = (1..row.len()).map(|place| format!("{:>1$}", row[place], length(place)));
            format!("| {:<2$} | {} |\n", row[0], join(cells, " | "), length(0))
        };
        let dashes = |place| "-".repeat(length(place) + 1);
        let right = join((1..self.rows[0].len()).map(dashes), ":|");
        let mut lines: Vec<String> = self.rows.iter().map(line).collect();
        lines.insert(1, format!("|{}-|{right}:|\n", dashes(0)));
        format!("### {}\n\n{}", self.title, lines.concat())
    }
}
