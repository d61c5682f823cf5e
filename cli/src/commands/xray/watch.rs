//! `serf xray -watch`: scans a cluster again and again, and prints what changes.
//!
//! Each scan confirms the findings of the one before, so no second scan is needed. The text has the
//! first scan in full, and then only lines about changes. JSON has one whole object for each scan.
//!
//! Each of those lines starts with the time in UTC. `over` means that an earlier finding no longer applies,
//! and `forgotten` that no member lists the named member any more. The file of `-report` is replaced by a
//! rename, so that a reader never sees half of it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use villein_daemon::json::escape;
use villein_daemon::sys::Signal;
use villein_page::Belief;

use super::page::History;
use super::picture::{Finding, Key, Picture, usual_belief, word};
use super::shared::unix_millis;
use super::walk::{Member, Survey};
use super::{Style, json, text};
use crate::client::{Failure, stopwatch};
use crate::output::Form;
use crate::ui;

/// Bytes per second that the members send on average. A larger cluster gets a longer interval.
const BYTES_PER_SECOND: u32 = 1_000_000;
/// Shortest interval.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Time between two versions of the page.
const PAGE_EVERY: Duration = Duration::from_secs(10);

/// The state that has been printed.
#[derive(Default)]
struct Printed {
    findings: BTreeMap<Key, Finding>,
    beliefs: BTreeMap<Member, Belief>,
}

/// A watch between two scans.
struct Watch<'a> {
    survey: Survey<'a>,
    style: Style,
    /// The last scan, with its confirmed findings.
    picture: Picture,
    /// The findings that the next scan can confirm.
    earlier: BTreeSet<Key>,
    printed: Printed,
    /// `true` while no member answers.
    is_lost: bool,
    page: Option<History>,
    page_written: Option<Instant>,
}

/// Goes on from the first scan until SIGINT or SIGTERM. Returns the picture of the last one, or fails
/// if no member has answered it.
pub(super) fn watch(
    mut survey: Survey<'_>,
    seeds: &[SocketAddr],
    interval: Duration,
    style: Style,
    page: Option<History>,
) -> Result<Picture, Failure> {
    let stop = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&stop);
    let signals = [Signal::Interrupt, Signal::Terminate];
    crate::client::on_signal(&signals, move || flag.store(true, Ordering::Relaxed))?;
    let must_stop = || stop.load(Ordering::Relaxed) || ui::has_lost_output();

    let picture = super::confirmed(&mut survey);
    let mut printed = Printed::default();
    // Record the first scan as printed, and discard the lines about its changes: the full report
    // follows.
    printed.changes(&survey, &picture, style.all);
    if style.form == Form::Text {
        ui::print(text::render(&survey, &picture, None, style.all) + "\n");
    }
    let mut watch = Watch {
        survey,
        style,
        earlier: picture.keys(),
        picture,
        printed,
        is_lost: false,
        page,
        page_written: None,
    };
    let mut lines = Vec::new();
    loop {
        watch.print(&lines);
        watch.update_page(&lines)?;
        super::wait(watch.pause(interval), must_stop);
        if must_stop() {
            return watch.finish();
        }
        lines = watch.scan(seeds);
    }
}

impl Watch<'_> {
    /// Scans the cluster, and returns the lines about what has changed.
    fn scan(&mut self, seeds: &[SocketAddr]) -> Vec<String> {
        let result = self.survey.scan(seeds);
        self.picture = Picture::new(&self.survey);
        let unconfirmed = self.picture.keys();
        self.picture.confirm(&self.earlier);
        self.earlier = unconfirmed;

        let was_lost = self.is_lost;
        self.is_lost = result.is_err();
        let mut lines = Vec::new();
        if self.is_lost != was_lost {
            lines.push(text::headline(&self.survey, &self.picture));
        }
        match result {
            Ok(()) => lines.extend(self.printed.changes(
                &self.survey,
                &self.picture,
                self.style.all,
            )),
            Err(_) if was_lost => {}
            Err(problems) => lines.extend(problems.lines().map(str::to_owned)),
        }
        lines
    }

    fn print(&self, lines: &[String]) {
        match self.style.form {
            Form::Json => {
                let mut object = json::render(&self.survey, &self.picture, None);
                object["unix_ms"] = unix_millis().into();
                ui::print_exact(escape(&object.to_string()));
            }
            Form::Text => {
                let time = unix_millis() / 1_000;
                for line in lines {
                    ui::print(format!(
                        "{:02}:{:02}:{:02}  {line}",
                        time / 3_600 % 24,
                        time / 60 % 60,
                        time % 60
                    ));
                }
            }
        }
    }

    fn update_page(&mut self, lines: &[String]) -> Result<(), String> {
        let Some(page) = &mut self.page else {
            return Ok(());
        };
        // The page keeps the first text of a finding, so remove the part that soon goes stale: how
        // the others list the member. The page's chart shows that.
        for finding in &mut self.picture.findings {
            finding.omit_views();
        }
        page.add(&self.survey, &self.picture, lines);
        if self
            .page_written
            .is_none_or(|at| at.elapsed() >= PAGE_EVERY)
        {
            page.write(&self.survey, &self.picture)?;
            self.page_written = Some(stopwatch());
        }
        Ok(())
    }

    /// Returns the time until the next scan.
    fn pause(&self, interval: Duration) -> Duration {
        let paced = Duration::from_secs(self.survey.bytes as u64) / BYTES_PER_SECOND;
        let interval = interval.max(paced).max(INTERVAL_MIN);
        interval.saturating_sub(self.survey.took)
    }

    fn finish(self) -> Result<Picture, Failure> {
        if let Some(page) = &self.page {
            page.write(&self.survey, &self.picture)?;
        }
        if self.is_lost {
            return Err(Failure::Printed);
        }
        Ok(self.picture)
    }
}

impl Printed {
    /// Returns the lines about the findings that are new or over, and about the members of which most
    /// others believe something new.
    fn changes(&mut self, survey: &Survey<'_>, picture: &Picture, all: bool) -> Vec<String> {
        let mut over = std::mem::take(&mut self.findings);
        let mut new = Vec::new();
        for finding in &picture.findings {
            self.findings.insert(finding.key(), finding.clone());
            if over.remove(&finding.key()).is_none() {
                new.push(finding.clone());
            }
        }
        let mut lines = text::findings(survey, picture, &new, all);
        let over = Vec::from_iter(over.into_values());
        for same in over.chunk_by(|one, other| one.kind == other.kind) {
            lines.push(over_line(survey, picture, same, all));
        }
        for (belief, members) in self.changed_beliefs(survey) {
            let status = word(belief);
            let names = picture.names.list(members, all);
            lines.push(match belief {
                Belief::Unknown => format!("forgotten {names}: no longer listed by any member"),
                _ => format!("{status:8} {names}: now listed as {status} by most members"),
            });
        }
        lines
    }

    /// Returns the members whose usual belief has changed, by the new one.
    fn changed_beliefs(&mut self, survey: &Survey<'_>) -> BTreeMap<Belief, Vec<Member>> {
        let mut changed: BTreeMap<Belief, Vec<Member>> = BTreeMap::new();
        for member in 0..survey.members.len() {
            let belief = usual_belief(survey, member);
            // A suspicion is too short to be news, and a lost member has a finding.
            if belief == Belief::Suspect || survey.is_lost(member) {
                continue;
            }
            let before = self.beliefs.insert(member, belief).unwrap_or_default();
            if belief != before {
                changed.entry(belief).or_default().push(member);
            }
        }
        changed
    }
}

/// Returns the line about findings of one kind that are over.
fn over_line(survey: &Survey<'_>, picture: &Picture, same: &[Finding], all: bool) -> String {
    let members = same.iter().filter_map(|finding| finding.member);
    let names = picture.names.list(members, all);
    let responds = |finding: &Finding| {
        let mut answering = survey.views().filter_map(|(_, view)| view.me);
        finding.kind.is_silence() && answering.any(|member| Some(member) == finding.member)
    };
    let how = if same.iter().all(responds) {
        "responding again"
    } else {
        "no longer applies"
    };
    let what = format!("{} {names}", same[0].kind.name().to_uppercase());
    format!("over     {}: {how}", what.trim_end())
}
