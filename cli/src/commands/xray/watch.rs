//! Looks at a cluster again and again, and prints what changes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use villein_daemon::sys::Signal;
use villein_page::Belief;

use super::page::History;
use super::picture::{Finding, Key, Picture, usual_belief, word};
use super::shared::unix_millis;
use super::walk::{Member, Survey};
use super::{json, text};
use crate::commands::{Failure, stopwatch};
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

/// Goes on from the first look until SIGINT or SIGTERM. Returns `true` if all agreed in the last one.
pub(super) fn watch(
    mut survey: Survey<'_>,
    seeds: &[SocketAddr],
    interval: Duration,
    (form, all): (Form, bool),
    mut page: Option<History>,
) -> Result<bool, Failure> {
    let stop = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&stop);
    let signals = [Signal::Interrupt, Signal::Terminate];
    crate::commands::on_signal(&signals, move || flag.store(true, Ordering::Relaxed))?;
    let mut picture = super::confirmed(&mut survey);
    let (mut printed, mut earlier) = (Printed::default(), picture.keys());
    let (mut written, mut is_lost) = (None, false);
    // The first look is printed in full instead.
    printed.changes(&survey, &picture, all);
    let mut lines = Vec::new();
    if form == Form::Text {
        ui::print(text::render(&survey, &picture, None, all) + "\n");
    }
    loop {
        if form == Form::Json {
            let mut object = json::render(&survey, &picture, None);
            object["unix_ms"] = unix_millis().into();
            ui::print_exact(object.to_string());
        }
        let time = unix_millis() / 1_000;
        for line in lines.iter().filter(|_| form == Form::Text) {
            ui::print(format!(
                "{:02}:{:02}:{:02}  {line}",
                time / 3_600 % 24,
                time / 60 % 60,
                time % 60
            ));
        }
        if let Some(page) = &mut page {
            // The page keeps the first text of a finding, and has a chart of the views.
            picture.findings.iter_mut().for_each(Finding::omit_views);
            page.add(&survey, &picture, &lines);
            if written.is_none_or(|at: std::time::Instant| at.elapsed() >= PAGE_EVERY) {
                page.write(&survey, &picture)?;
                written = Some(stopwatch());
            }
        }
        let paced = Duration::from_secs(survey.bytes as u64) / BYTES_PER_SECOND;
        let pause = interval
            .max(paced)
            .max(INTERVAL_MIN)
            .saturating_sub(survey.took);
        super::wait(pause, || stop.load(Ordering::Relaxed));
        if stop.load(Ordering::Relaxed) {
            page.iter()
                .try_for_each(|page| page.write(&survey, &picture))?;
            return if is_lost {
                Err(Failure::Shown)
            } else {
                Ok(picture.findings.is_empty())
            };
        }
        let problems = survey.look(seeds).err();
        picture = Picture::new(&survey);
        let keys = picture.keys();
        picture.confirm(&std::mem::replace(&mut earlier, keys));
        let was_lost = std::mem::replace(&mut is_lost, problems.is_some());
        lines = Vec::from_iter((was_lost != is_lost).then(|| text::headline(&survey, &picture)));
        if !was_lost {
            lines.extend(problems.iter().flat_map(|it| it.lines()).map(str::to_owned));
        }
        if !is_lost {
            lines.extend(printed.changes(&survey, &picture, all));
        }
    }
}

impl Printed {
    /// Returns the lines about the findings that are new or over, and about the members of which most
    /// others believe something new.
    fn changes(&mut self, survey: &Survey<'_>, picture: &Picture, all: bool) -> Vec<String> {
        let findings = BTreeMap::from_iter(
            picture
                .findings
                .iter()
                .map(|finding| (finding.key(), finding.clone())),
        );
        let mut over = std::mem::replace(&mut self.findings, findings);
        let new = Vec::from_iter(
            picture
                .findings
                .iter()
                .filter(|finding| over.remove(&finding.key()).is_none())
                .cloned(),
        );
        let mut lines = text::findings(survey, picture, &new, all);
        for same in Vec::from_iter(over.into_values()).chunk_by(|one, other| one.kind == other.kind)
        {
            let names = picture
                .names
                .list(same.iter().filter_map(|finding| finding.member), all);
            let responds = |finding: &Finding| {
                finding.kind.is_silence()
                    && survey
                        .views()
                        .any(|(_, view)| view.me.is_some() && view.me == finding.member)
            };
            let how = if same.iter().all(responds) {
                "responding again"
            } else {
                "no longer applies"
            };
            let what = format!("{} {names}", same[0].kind.name().to_uppercase());
            lines.push(format!("over     {}: {how}", what.trim_end()));
        }
        let mut changed: BTreeMap<Belief, Vec<Member>> = BTreeMap::new();
        for member in 0..survey.members.len() {
            // A suspicion is too short to be news, and a lost member has a finding.
            let belief = usual_belief(survey, member).0;
            if belief != Belief::Suspect
                && !survey.is_lost(member)
                && self.beliefs.insert(member, belief).unwrap_or_default() != belief
            {
                changed.entry(belief).or_default().push(member);
            }
        }
        for (belief, members) in changed {
            let (status, names) = (word(belief), picture.names.list(members, all));
            lines.push(match belief {
                Belief::Unknown => format!("forgotten {names}: no longer listed by any member"),
                _ => format!("{status:8} {names}: now listed as {status} by most members"),
            });
        }
        lines
    }
}
