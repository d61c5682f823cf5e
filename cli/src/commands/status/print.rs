//! Formats a view of the cluster: as a table with a summary, as JSON, or as addresses.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use villein::daemon::{Zone, rfc3339};
use villein_core::Contact;
use villein_core::ranges::natural_order;

use super::view::{Row, View};
use crate::commands::members::{shown_name, shown_tags};
use crate::output::{lossy, object, shown};
use crate::{table, ui};

const HEADER: [&str; 7] = [
    "NAME", "ADDRESS", "STATUS", "SINCE", "RELEASE", "TAGS", "REASON",
];
const UNKNOWN: &str = "-";

// Parameters of the escape sequence for a style.
const BOLD: u8 = 1;
const DIM: u8 = 2;
const RED: u8 = 31;
const YELLOW: u8 = 33;

pub(super) struct Printer {
    zone: Zone,
    has_colour: bool,
}

impl Printer {
    pub(super) fn new() -> Self {
        Self {
            zone: Zone::load(std::env::var("TZ").ok().as_deref()),
            has_colour: io::stdout().is_terminal() && ui::has_ansi() && !anstyle_query::no_color(),
        }
    }

    /// Returns the table and the summary. Text from members is escaped.
    pub(super) fn table(&self, view: &View) -> Vec<u8> {
        let mut lines = Vec::new();
        if !view.rows.is_empty() {
            let mut cells = vec![Vec::from(HEADER.map(Vec::from))];
            cells.extend(view.rows.iter().map(|row| self.cells(view, row)));
            let styles = [Some(BOLD)].into_iter().chain(view.rows.iter().map(style));
            let text = table::columns(&cells);
            for (line, style) in text.split(|&byte| byte == b'\n').zip(styles) {
                lines.push(self.paint(line.trim_ascii_end(), style));
            }
            lines.push(Vec::new());
        }
        let is_apart = matches!(view.contact, Some(Contact::CutOff | Contact::Joining));
        lines.push(self.paint(summary(view).as_bytes(), is_apart.then_some(RED)));
        lines.join(&b'\n')
    }

    pub(super) fn time_of(&self, view: &View) -> String {
        self.zone.stamp(unix(view.at)).dashed()
    }

    fn cells(&self, view: &View, row: &Row) -> Vec<Vec<u8>> {
        let since = row.age.map(|age| self.since(view, age));
        let suspicion = row
            .is_suspected
            .then_some("suspected: it has missed a probe");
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
            row.reason.as_deref().or(suspicion).unwrap_or("").into(),
        ]
    }

    /// Returns the local time, as in the agent's log, and the age. Today's date is left out.
    fn since(&self, view: &View, age: Duration) -> String {
        let (now, then) = (
            self.time_of(view),
            self.zone.stamp(began(view, age)).dashed(),
        );
        let today = now.split_inclusive(' ').next().unwrap_or_default();
        let then = then.strip_prefix(today).unwrap_or(&then);
        match age.as_secs() {
            seconds @ ..120 => format!("{then} ({seconds}s)"),
            seconds @ ..7_200 => format!("{then} ({}m)", seconds / 60),
            seconds @ ..172_800 => format!("{then} ({}h)", seconds / 3_600),
            seconds => format!("{then} ({}d)", seconds / 86_400),
        }
    }

    fn paint(&self, line: &[u8], style: Option<u8>) -> Vec<u8> {
        match style.filter(|_| self.has_colour) {
            Some(style) => [format!("\x1b[{style}m").as_bytes(), line, b"\x1b[0m"].concat(),
            None => line.to_vec(),
        }
    }
}

fn style(row: &Row) -> Option<u8> {
    match &row.member.status[..] {
        b"failed" => Some(RED),
        b"left" => Some(DIM),
        b"leaving" => Some(YELLOW),
        _ => row.is_suspected.then_some(YELLOW),
    }
}

fn unix(time: SystemTime) -> i64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH);
    since.map_or(0, |it| it.as_secs().try_into().unwrap_or(i64::MAX))
}

/// Returns when a status of this age began, in seconds since 1970.
fn began(view: &View, age: Duration) -> i64 {
    view.at.checked_sub(age).map_or(0, unix)
}

/// Returns a line such as `5 members: 4 alive, 1 failed. Releases: 0.2.2 (5). web1 is connected.`
fn summary(view: &View) -> String {
    let (selected, total) = (view.rows.len(), view.total);
    let noun = if total == 1 { "member" } else { "members" };
    let mut line = match selected == total {
        true => format!("{total} {noun}"),
        false => format!("{selected} of {total} {noun}"),
    };
    if selected > 0 {
        let statuses = counts(view.rows.iter().map(|row| shown(&row.member.status)));
        let statuses = statuses.iter().map(|(it, count)| format!("{count} {it}"));
        let release = |row: &Row| shown(row.release.as_deref().unwrap_or("unknown").as_bytes());
        let releases = counts(view.rows.iter().map(release));
        let releases = releases.iter().map(|(it, count)| format!("{it} ({count})"));
        let (statuses, releases) = (Vec::from_iter(statuses), Vec::from_iter(releases));
        line += &format!(
            ": {}. Releases: {}",
            statuses.join(", "),
            releases.join(", ")
        );
    }
    let contact = match view.contact {
        Some(Contact::CutOff) => "is cut off, so this list may be out of date",
        Some(Contact::Joining) => "is still joining, so members may be missing",
        Some(Contact::Alone) => "is alone",
        Some(Contact::Connected | _) => "is connected",
        None => "is older than Villein 0.2.2 or HashiCorp's, and tells less",
    };
    format!("{line}. This agent ({}) {contact}.", shown(&view.agent))
}

/// Counts equal words, and sorts them in natural order.
fn counts(words: impl Iterator<Item = String>) -> Vec<(String, usize)> {
    let mut counts = BTreeMap::<String, usize>::new();
    words.for_each(|word| *counts.entry(word).or_default() += 1);
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_cached_key(|(word, _)| natural_order(word.as_bytes()));
    counts
}

pub(super) fn json(view: &View) -> Value {
    let member = |row: &Row| {
        json!({
            "name": lossy(&row.member.name),
            "ip": row.member.ip().map(|ip| ip.to_string()),
            "port": row.member.port,
            "status": lossy(&row.member.status),
            "since": row.age.map(|age| rfc3339(began(view, age))),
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
