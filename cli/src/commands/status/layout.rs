//! Fits the table to the width of a terminal. The reason of a failure comes last in its row, but it
//! is what the reader looks for, so it must not be what the right margin cuts off.

use console::{measure_text_width, truncate_str};

use crate::output::{lossy, shown};
use crate::table;

pub(super) const HEADER: [&str; 7] = [
    "NAME", "ADDRESS", "STATUS", "SINCE", "RELEASE", "TAGS", "REASON",
];
const NAME: usize = 0;
const ADDRESS: usize = 1;
const SINCE: usize = 3;
const RELEASE: usize = 4;
const TAGS: usize = 5;
const REASON: usize = 6;

/// No column is shortened to less than this.
const WIDTH_MIN: usize = 12;
pub(super) const ELLIPSIS: &str = "...";

/// The cells of the header or of a member.
type Cells = Vec<Vec<u8>>;

/// Returns the text of each row, with all of its cells. A reason that would cross the margin gets a
/// line of its own.
pub(super) fn in_full(rows: &[Cells], columns: Option<usize>) -> Vec<Vec<u8>> {
    if columns.is_none_or(|columns| !hides_reason(rows, columns)) {
        return lines(rows);
    }
    let mut texts = lines(&Vec::from_iter(rows.iter().map(|it| it[..REASON].to_vec())));
    for (text, row) in texts.iter_mut().zip(rows).skip(1) {
        if !row[REASON].is_empty() {
            text.extend(format!("\n  {}", shown(&row[REASON])).bytes());
        }
    }
    texts
}

/// Returns one line for each row. Other columns make room for the reasons, the least useful first.
pub(super) fn on_one_line(mut rows: Vec<Cells>, columns: usize) -> Vec<Vec<u8>> {
    if !hides_reason(&rows, columns) && excess(&rows, columns) > 0 {
        // There is no reason, so its heading would only be a cut line.
        rows[0][REASON].clear();
    }
    if hides_reason(&rows, columns) {
        shorten(&mut rows, TAGS, columns, |tags, width| {
            truncate_str(tags, width, ELLIPSIS).into()
        });
    }
    for column in [TAGS, RELEASE, ADDRESS, SINCE] {
        if hides_reason(&rows, columns)
            && let Some(at) = rows[0]
                .iter()
                .position(|it| it == HEADER[column].as_bytes())
        {
            rows.iter_mut().for_each(|row| drop(row.remove(at)));
        }
    }
    if hides_reason(&rows, columns) {
        shorten(&mut rows, NAME, columns, without_middle);
    }
    lines(&rows)
}

fn lines(rows: &[Cells]) -> Vec<Vec<u8>> {
    let text = table::columns(rows);
    let lines = text.split(|&byte| byte == b'\n');
    lines.map(|line| line.trim_ascii_end().to_vec()).collect()
}

/// Returns by how much the longest line is too long.
fn excess(rows: &[Cells], columns: usize) -> usize {
    let widths = lines(rows)
        .into_iter()
        .map(|line| measure_text_width(&lossy(&line)));
    widths.max().unwrap_or(0).saturating_sub(columns)
}

fn hides_reason(rows: &[Cells], columns: usize) -> bool {
    let mut reasons = rows.iter().skip(1).filter_map(|row| row.last());
    reasons.any(|it| !it.is_empty()) && excess(rows, columns) > 0
}

/// Narrows a column by what the table is too wide. `cut` shortens a text to a width.
fn shorten(rows: &mut [Cells], column: usize, columns: usize, cut: fn(&str, usize) -> String) {
    let texts = Vec::from_iter(rows.iter().map(|row| shown(&row[column])));
    let widest = texts.iter().map(|text| measure_text_width(text)).max();
    let width = widest
        .unwrap_or(0)
        .saturating_sub(excess(rows, columns))
        .max(WIDTH_MIN);
    for (row, text) in rows.iter_mut().zip(texts) {
        if measure_text_width(&text) > width {
            row[column] = cut(&text, width).into();
        }
    }
}

/// Shortens a name. Host names differ at their start, and the names of pods at their end.
fn without_middle(name: &str, width: usize) -> String {
    let end = String::from_iter(
        name.chars()
            .skip(name.chars().count().saturating_sub(width / 4)),
    );
    truncate_str(name, width, &format!("{ELLIPSIS}{end}")).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(name: &str, reason: &str) -> Vec<Cells> {
        let tags = "dc=eu-west-1,port=8080,role=web";
        let row = [
            name,
            "10.0.1.3:7946",
            "failed",
            "09:12:05 (4m)",
            "0.2.2",
            tags,
            reason,
        ];
        [HEADER, row].map(|row| row.map(Vec::from).into()).into()
    }

    #[test]
    fn other_columns_make_room_for_the_reason() {
        let line = |name, columns| {
            lossy(&on_one_line(rows(name, "its host refuses connections"), columns)[1])
        };
        let lines = [
            line("web-prod-03", 110),
            line("web-prod-03", 100),
            line("web-prod-03", 80),
            line("web-prod-03", 70),
            line("ip-10-0-1-3.ap-southeast-2.compute.internal", 70),
        ];
        insta::assert_snapshot!(lines.join("\n"), @r"
        web-prod-03  10.0.1.3:7946  failed  09:12:05 (4m)  0.2.2    dc=eu-west-1,port...  its host refuses connections
        web-prod-03  10.0.1.3:7946  failed  09:12:05 (4m)  0.2.2    its host refuses connections
        web-prod-03  10.0.1.3:7946  failed  09:12:05 (4m)  its host refuses connections
        web-prod-03  failed  09:12:05 (4m)  its host refuses connections
        ip-10-0-1-3.ap-southe...internal  failed  its host refuses connections
        ");
    }

    #[test]
    fn a_table_without_reasons_keeps_its_columns() {
        let rows = rows("web-prod-03", "");
        assert_eq!(on_one_line(rows.clone(), 40)[1], in_full(&rows, None)[1]);
    }

    #[test]
    fn a_full_table_has_the_reason_below_a_long_row() {
        let text = |columns| lossy(&in_full(&rows("web", "it is gone"), columns)[1]);
        assert!(text(Some(80)).ends_with("role=web\n  it is gone"));
        assert!(text(None).ends_with("role=web  it is gone"));
    }
}
