//! `sim run --suggest`, and the editor's "Expect this". The search is in `search/suggest.rs`.

use std::ops::Range;
use std::time::Duration;

use villein_core::Time;
use villein_sim::report::html::editor;
use villein_sim::scenario::Scenario;
use villein_sim::search::suggest::{Suggestion, Survey, phases, usual_seeds};
use villein_sim::{Seconds, escaped};

use super::console;
use super::notation;
use super::progress::Progress;

/// Maximum number of phases that are reported as too short. Each costs another run of all seeds.
const UNSETTLED_MAX: usize = 3;

/// Prints expectations, and on stderr why a step has none. Returns the exit code.
pub(super) fn print(
    scenario: &Scenario,
    seeds: Option<Range<u64>>,
    threads: usize,
) -> Result<u8, String> {
    let seeds = seeds.unwrap_or_else(|| usual_seeds(scenario));
    let count = seeds.end - seeds.start;
    let bar = Progress::new(count, "seeds");
    let progress = |done| {
        bar.reach(done);
        true
    };
    let survey = Survey::run(scenario.clone(), scenario.until, seeds, threads, &progress)
        .map_err(|problem| format!("{}: {problem}", scenario.file))?;
    let (mut text, mut problems, mut quiet) = (String::new(), Vec::new(), Vec::new());
    for phase in phases(scenario) {
        let title = escaped(&survey.title(phase.start));
        let outcome = survey.outcome(&phase);
        // A cluster that has formed before the first step needs no advice.
        let has_formed = scenario.steps.first().is_some_and(|it| it.at > phase.start)
            && outcome.is_settled_by(Time::MAX);
        let suggestion = if outcome.is_settled_by(phase.end) {
            Ok(outcome)
        } else if has_formed || problems.len() == UNSETTLED_MAX {
            continue;
        } else {
            survey.suggest(&phase)
        };
        match suggestion {
            Ok(Suggestion { slowest, .. }) if slowest.is_zero() => quiet.push(phase),
            Ok(Suggestion { views, slowest, by }) => {
                text += &format!(
                    "\n# After {title}, the slowest of {count} seeds needs {}.",
                    Seconds(slowest).exact()
                );
                if views.contains(&None) {
                    text += "\n# The views of the other nodes depend on chance.";
                }
                for keys in notation::expectations(scenario, &views) {
                    text += &format!("\n[[expect]]\nby = \"{}\"\n", Seconds::at(by).exact());
                    text.extend(keys.iter().map(|(key, value)| format!("{key} = {value}\n")));
                }
            }
            Err(problem) => problems.push(problem),
        }
    }
    bar.finish();
    console::print(&text);
    let tell = |line: &str| console::complain_line(escaped(&format!("{}: {line}", scenario.file)));
    quiet.retain(|phase| scenario.steps.iter().any(|it| it.at == phase.start));
    for phase in quiet {
        let [step, next] = [phase.start, phase.end].map(|at| survey.title(at));
        tell(&format!(
            "note: {step} changes no view before {next}; if it should, wait longer"
        ));
    }
    if problems.len() == UNSETTLED_MAX {
        problems.push("later steps may come too early as well".into());
    } else if text.is_empty() && problems.is_empty() {
        problems.push("no view changes, so there is nothing to suggest".into());
    }
    problems.iter().for_each(|it| tell(it));
    Ok(u8::from(!problems.is_empty()))
}

/// Returns the views that follow from the last step before a time. The deadline is that time, unless
/// other seeds need a later one.
pub(super) fn at(
    scenario: &Scenario,
    at: Time,
    progress: editor::Progress<'_>,
) -> Result<Suggestion, String> {
    let phase = phases(scenario).into_iter().find(|phase| at <= phase.end);
    let phase = phase.ok_or("no node runs at this time")?;
    let (seeds, threads) = (usual_seeds(scenario), super::threads(None));
    let progress = move |done| progress(done * 100 / seeds.end);
    let survey = Survey::run(scenario.clone(), phase.end, seeds, threads, &progress)?;
    let now = survey.views_after(&(phase.start..at));
    // Views that are about to change would depend on luck too.
    let margin = (at.since(phase.start) / 2).max(Duration::from_secs(1));
    let soon = survey.views_after(&(at..phase.end.min(at + margin)));
    if now.is_settled_by(at) && soon.is_settled_by(at) {
        return Ok(Suggestion { by: at, ..now });
    }
    let later = Some(survey.suggest(&phase)?).filter(|it| it.by >= at || it.views.contains(&None));
    later.ok_or_else(|| "members are forgotten around this time; choose a later one".into())
}
