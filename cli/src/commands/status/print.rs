//! Formats a view of the cluster: as a table with a summary, as JSON, or as addresses.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::time::{Duration, SystemTime};

use console::Term;
use serde_json::{Value, json};
use villein::internal::os::local_time::{Zone, rfc3339};
use villein_core::internal::ranges::{fold, natural_order};
use villein_core::{Contact, Status};

use super::layout::{self, HEADER};
use super::view::{Row, View};
use crate::commands::members::{shown_name, shown_tags};
use crate::output::{lossy, object, shown};
use crate::ui;

const UNKNOWN: &str = "-";

/// The look of a line on a terminal. The numbers are those of the escape sequence.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Plain = 0,
    Bold = 1,
    Dim = 2,
    Red = 31,
    Yellow = 33,
}

/// The room on a terminal.
#[derive(Clone, Copy)]
pub(super) struct Size {
    pub(super) lines: usize,
    pub(super) columns: usize,
}

/// Formats tables, in the local time zone and with colours if the output can show them.
pub(super) struct Printer {
    zone: Zone,
    has_colour: bool,
    /// The width of the terminal at the start, if the output is one.
    columns: Option<usize>,
}

impl Printer {
    pub(super) fn new() -> Self {
        Self {
            zone: Zone::load(std::env::var("TZ").ok().as_deref()),
            has_colour: io::stdout().is_terminal() && ui::has_ansi() && !anstyle_query::no_color(),
            columns: Term::stdout()
                .size_checked()
                .map(|(_, columns)| columns.into()),
        }
    }

    /// Returns the table and the summary, cut to a `screen` if there is one. Text from members is escaped.
    pub(super) fn table(&self, view: &View, screen: Option<Size>) -> Vec<u8> {
        let height = screen.map(|it| it.lines);
        let paint = |line: &[u8], style| match screen {
            Some(Size { columns, .. }) => self.paint(
                console::truncate_str(&lossy(line), columns, layout::ELLIPSIS).as_bytes(),
                style,
            ),
            None => self.paint(line, style),
        };
        let mut lines = Vec::new();
        let rows = fitting(&view.rows, height);
        if !rows.is_empty() {
            let mut cells = vec![Vec::from(HEADER.map(Vec::from))];
            cells.extend(rows.iter().map(|row| self.cells(view, row)));
            let mut styles = vec![Style::Bold];
            styles.extend(rows.iter().map(|row| style(row)));
            let texts = match screen {
                Some(size) => layout::on_one_line(cells, size.columns),
                None => layout::in_full(&cells, self.columns),
            };
            lines.extend(texts.iter().zip(styles).map(|(text, it)| paint(text, it)));
            lines.push(match view.rows.len() - rows.len() {
                0 => Vec::new(),
                more => {
                    format!("... and {more} more. Select fewer with -node, -tag or -status").into()
                }
            });
        }
        let is_apart = matches!(view.contact, Some(Contact::CutOff | Contact::Joining));
        let summary_style = if is_apart { Style::Red } else { Style::Plain };
        let separator = if screen.is_some() { "\n" } else { " " };
        for line in summary(view).join(separator).lines() {
            lines.push(paint(line.as_bytes(), summary_style));
        }
        lines.join(&b'\n')
    }

    pub(super) fn time_of(&self, view: &View) -> String {
        self.zone.stamp(unix(view.at)).dashed()
    }

    fn cells(&self, view: &View, row: &Row) -> Vec<Vec<u8>> {
        let since = began(view, row).zip(row.age);
        let since = since.map(|(began, age)| self.since(view, began, age));
        let reason = match &row.reason {
            Some(reason) => reason,
            None if row.is_suspected => "suspected: it has missed a probe",
            None => "",
        };
        let tags = shown_tags(&row.member);
        vec![
            shown_name(&row.member.name),
            row.member.address().into(),
            row.member.status.clone(),
            since.as_deref().unwrap_or(UNKNOWN).into(),
            row.release.as_deref().unwrap_or(UNKNOWN).into(),
            if tags.is_empty() {
                UNKNOWN.into()
            } else {
                tags
            },
            reason.into(),
        ]
    }

    /// Returns the local time, as in the agent's log, and the age. Today's date is left out.
    fn since(&self, view: &View, began: i64, age: Duration) -> String {
        let now = self.time_of(view);
        let then = self.zone.stamp(began).dashed();
        let today = now.split_inclusive(' ').next().unwrap_or_default();
        let then = then.trim_prefix(today);
        match age.as_secs() {
            seconds @ ..120 => format!("{then} ({seconds}s)"),
            seconds @ ..7_200 => format!("{then} ({}m)", seconds / 60),
            seconds @ ..172_800 => format!("{then} ({}h)", seconds / 3_600),
            seconds => format!("{then} ({}d)", seconds / 86_400),
        }
    }

    fn paint(&self, line: &[u8], style: Style) -> Vec<u8> {
        if !self.has_colour || style == Style::Plain {
            return line.to_vec();
        }
        let start = format!("\x1b[{}m", style as u8);
        [start.as_bytes(), line, b"\x1b[0m"].concat()
    }
}

/// Returns the rows that fit into `height` lines, in their order. Members that are down have
/// priority, and then those that have changed last.
fn fitting(rows: &[Row], height: Option<usize>) -> Vec<&Row> {
    /// The header, the line below the table, and the summary.
    const OTHER_LINES: usize = 5;
    let room = height.map_or(usize::MAX, |it| it.saturating_sub(OTHER_LINES).max(1));
    let mut rows = Vec::from_iter(rows.iter().enumerate());
    rows.sort_by_key(|(_, row)| {
        let is_quiet = matches!(style(row), Style::Plain | Style::Dim);
        (is_quiet, row.age.unwrap_or(Duration::MAX))
    });
    rows.truncate(room);
    rows.sort_by_key(|&(index, _)| index);
    rows.into_iter().map(|(_, row)| row).collect()
}

fn style(row: &Row) -> Style {
    match row.member.read_status() {
        Status::Failed => Style::Red,
        Status::Left => Style::Dim,
        Status::Leaving => Style::Yellow,
        Status::Alive | Status::None if row.is_suspected => Style::Yellow,
        Status::Alive | Status::None => Style::Plain,
    }
}

fn unix(time: SystemTime) -> i64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH);
    since.map_or(0, |it| it.as_secs().try_into().unwrap_or(i64::MAX))
}

/// Returns when the status of a row began, in seconds since 1970.
fn began(view: &View, row: &Row) -> Option<i64> {
    row.since
        .or_else(|| view.at.checked_sub(row.age?).map(unix))
}

/// Returns sentences such as `5 members: 4 alive, 1 failed.`, `Releases: 0.2.2 (5).` and one about the
/// agent.
fn summary(view: &View) -> Vec<String> {
    let selected = view.rows.len();
    let total = view.total;
    let noun = if total == 1 { "member" } else { "members" };
    let members = if selected == total {
        format!("{total} {noun}")
    } else {
        format!("{selected} of {total} {noun}")
    };
    let mut sentences = if selected == 0 {
        vec![format!("{members}.")]
    } else {
        let statuses = groups(view, |row| shown(&row.member.status));
        let statuses = statuses
            .iter()
            .map(|(it, rows)| format!("{} {it}", rows.len()));
        let statuses = Vec::from_iter(statuses).join(", ");
        vec![format!("{members}: {statuses}."), releases(view)]
    };
    let contact = match view.contact {
        Some(Contact::CutOff) => "is cut off, so this list may be out of date",
        Some(Contact::Joining) => "is still joining, so members may be missing",
        Some(Contact::Alone) => "is alone",
        Some(Contact::Connected) => "is connected",
        None => "tells less, because it runs HashiCorp's Serf",
    };
    sentences.push(format!("This agent ({}) {contact}.", shown(&view.agent)));
    sentences
}

/// Counts the releases. If they differ, it names the members of each, as far as that is short.
fn releases(view: &View) -> String {
    const NAMES_BYTES_MAX: usize = 40;
    let release = |row: &Row| shown(row.release.as_deref().unwrap_or("unknown").as_bytes());
    let groups = groups(view, release);
    let part = |(release, rows): &(String, Vec<&Row>)| {
        let names = shown(&fold(rows.iter().map(|row| &row.member.name[..])));
        if groups.len() > 1 && names.len() <= NAMES_BYTES_MAX {
            format!("{release} ({}: {names})", rows.len())
        } else {
            format!("{release} ({})", rows.len())
        }
    };
    let parts = Vec::from_iter(groups.iter().map(part));
    format!("Releases: {}.", parts.join(", "))
}

/// Groups the rows by a word, in the natural order of the words.
fn groups(view: &View, word: impl Fn(&Row) -> String) -> Vec<(String, Vec<&Row>)> {
    let mut groups = BTreeMap::<String, Vec<&Row>>::new();
    for row in &view.rows {
        groups.entry(word(row)).or_default().push(row);
    }
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_cached_key(|(word, _)| natural_order(word.as_bytes()));
    groups
}

pub(super) fn json(view: &View) -> Value {
    let member = |row: &Row| {
        json!({
            "name": lossy(&row.member.name),
            "ip": row.member.ip().map(|ip| ip.to_string()),
            "port": row.member.port,
            "status": lossy(&row.member.status),
            "since": began(view, row).map(rfc3339),
            "version": row.release,
            "tags": object(&row.member.tags),
            "reason": row.reason,
            "suspected": row.is_suspected,
        })
    };
    json!({
        "time": rfc3339(unix(view.at)),
        "agent": lossy(&view.agent),
        "contact": view.contact.map(Contact::name),
        "members": Vec::from_iter(view.rows.iter().map(member)),
    })
}

pub(super) fn ips(view: &View) -> impl Iterator<Item = String> {
    let ips = view.rows.iter().filter_map(|row| row.member.ip());
    ips.map(|ip| ip.to_string())
}

#[cfg(test)]
mod tests {
    use villein_daemon::rpc_protocol::{Details, Member};

    use super::*;

    #[test]
    fn a_small_screen_shows_failures_and_recent_changes_in_their_order() {
        let row = |number: u64| {
            let member = Member {
                name: format!("n{number}").into(),
                status: if number == 9 { "failed" } else { "alive" }.into(),
                details: Some(Details {
                    age: Some(if number == 4 { 1 } else { 1_000 + number }),
                    ..Details::default()
                }),
                ..Member::default()
            };
            Row::new(member, b"n1", &Vec::new())
        };
        let rows = Vec::from_iter((1..=10).map(row));
        let names = fitting(&rows, Some(7))
            .into_iter()
            .map(|it| lossy(&it.member.name));
        assert_eq!(Vec::from_iter(names), ["n4", "n9"]);
        assert_eq!(fitting(&rows, None).len(), 10);
    }
}
