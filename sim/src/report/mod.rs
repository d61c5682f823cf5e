//! The outcome of a run as text, as a snapshot, as JSON (`json.rs`), or as the data of the HTML page
//! (`html/`).

use std::path::Path;

use villein_core::Time;

use self::story::Style;
use crate::check::Violation;
use crate::check::expectations::Unmet;
use crate::describe::words::{counted, escaped, escaped_lines};
use crate::play::{Failure, Outcome, Verdict};
use crate::results::packet::Packets;
use crate::scenario::{Like, Miss, Scenario, Start, Warning};
use crate::units::{Clock, SECOND, Seconds, join};

mod bars;
pub mod html;
mod json;
mod outages;
mod sending;
mod story;
mod unmet;
mod uplinks;

pub(crate) use json::entry_json;
pub use json::{JsonReport, json_line};

/// Maximum number of lines with final views in a folded timeline.
const VIEWS_MAX: usize = 10;

/// Formats the text report. That of a failed run marks its first failure, shows what may explain it,
/// and ends with the command that repeats the run.
pub fn text(scenario: &Scenario, outcome: &Outcome) -> String {
    let findings = findings(scenario, outcome);
    let mut lines = vec![
        format!("scenario  {}", scenario.heading()),
        format!("seed      {}", outcome.seed),
        format!("options   {}", options(scenario)),
    ];
    lines.extend(agent_configs(scenario).map(|it| format!("config    {it}")));
    lines.push(String::new());
    let first = findings.iter().min_by_key(|finding| finding.divide);
    lines.extend(timeline(
        scenario,
        outcome,
        first.filter(|it| scenario.selection.has(it.at)),
    ));
    lines.extend(final_views(scenario, outcome));
    lines.extend(unmet::lines(scenario, outcome));
    lines.push(String::new());
    lines.push(format!("faults    {}", outcome.faults.line()));
    lines.extend(uplinks::lines(scenario, outcome));
    lines.extend(outcome.owed.explained());
    lines.extend(outcome.warnings.iter().map(Warning::to_string));
    lines.push(format!("digest    {}", outcome.digest));
    lines.extend(findings.into_iter().map(|finding| finding.text));
    lines.push(verdict(outcome));
    if outcome.verdict != Verdict::AsExpected {
        lines.push(repeat(scenario, outcome.seed));
    }
    escaped_lines(lines)
}

/// Returns the lines of the timeline with its packets, and with a mark at the first failure.
fn timeline(scenario: &Scenario, outcome: &Outcome, failure: Option<&Finding>) -> Vec<String> {
    let timed = |at, text: &str| (at, format!("{:>9}  {text}", Seconds::at(at)));
    // The sort below is stable, so this mark precedes the other lines of its time.
    let mut lines =
        Vec::from_iter(failure.map(|it| (it.divide, format!("{:>9}  {}", ">>>", it.text))));
    if scenario.selection.is_unfolded {
        let names = Vec::from_iter(scenario.names());
        for group in outcome.timeline.groups() {
            let texts = group.lines(&names, Clock::Run);
            lines.extend(texts.into_iter().map(|text| (group.at, text)));
        }
    } else {
        let divide = failure.map(|it| it.divide);
        for line in story::lines(scenario, &outcome.narration.story, Style::Timeline, divide) {
            lines.push(timed(line.at, &line.text()));
            lines.extend(
                line.causes
                    .iter()
                    .map(|it| (line.at, format!("{:13}{it}", ""))),
            );
        }
    }
    let Packets { kept, left_out } = &outcome.packets;
    lines.extend(kept.iter().map(|it| timed(it.at, &it.to_string())));
    if let Some(last) = kept.last().filter(|_| *left_out > 0) {
        lines.push(timed(
            last.at,
            &format!("… {left_out} more packets; --from shows later ones"),
        ));
    }
    lines.sort_by_key(|&(at, _)| at);
    lines.into_iter().map(|(_, text)| text).collect()
}

/// Returns the end of the timeline: the member lists when the run ended, unless `--to` is earlier.
fn final_views(scenario: &Scenario, outcome: &Outcome) -> Vec<String> {
    let end = outcome.broken.as_ref().map_or(scenario.until, |it| it.at);
    if !scenario.selection.has(end) {
        return Vec::new();
    }
    let mut views = outcome.views.clone();
    if !scenario.selection.is_unfolded && views.len() > VIEWS_MAX + 1 {
        let more = views.split_off(VIEWS_MAX).len();
        views.push(format!("… {more} more lines; --timeline=full shows them"));
    }
    let heading = format!("{:>9}  final views", Seconds::at(end));
    let views = views.iter().map(|view| format!("{:13}{view}", ""));
    [heading].into_iter().chain(views).collect()
}

/// Formats the snapshot of a run that has met its expectations (`snapshots.rs`).
pub fn snapshot(scenario: &Scenario, outcome: &Outcome) -> String {
    let heading = |at: Time, text: &str| format!("at {}: {text}", Seconds::at(at).exact());
    let start = format!(
        "{}, {}",
        counted(scenario.nodes.len(), "node"),
        formation(scenario.start)
    );
    let mut lines = vec![heading(Time::ZERO, &start)];
    for line in story::lines(scenario, &outcome.narration.story, Style::Snapshot, None) {
        lines.push(match line.kind {
            None => heading(line.at, &line.what),
            Some(_) => format!("    {}", line.text()),
        });
    }
    lines.push(heading(scenario.until, "final views"));
    lines.extend(outcome.views.iter().map(|view| format!("    {view}")));
    lines.push("ok: no expectation or invariant failed".to_owned());
    // Editors remove the spaces at the end of a line.
    escaped_lines(lines.iter().map(|line| line.trim_end()))
}

/// Returns the first failure of a run in one line, or else its verdict.
pub fn summary(scenario: &Scenario, outcome: &Outcome) -> String {
    let first = findings(scenario, outcome)
        .into_iter()
        .min_by_key(|it| it.divide);
    first.map_or_else(|| reason(outcome), |it| it.text)
}

/// Returns the message about a run in which the core has panicked.
pub fn panicked(scenario: &Scenario, seed: u64) -> String {
    format!(
        "panicked with seed {seed}; to repeat it:\n{}",
        repeat(scenario, seed)
    )
}

/// Returns the command that repeats a run, with the program as it was called.
pub fn repeat(scenario: &Scenario, seed: u64) -> String {
    let flags = scenario.flags.iter().filter(|it| !it.changes_run());
    let words = flags.flat_map(|flag| [flag.option, &flag.value]);
    run_command(scenario, Some(seed), words.filter(|word| !word.is_empty()))
}

/// Returns the command that runs a scenario with its settings, and with `more` words.
pub fn run_command<'a>(
    scenario: &'a Scenario,
    seed: Option<u64>,
    more: impl IntoIterator<Item = &'a str>,
) -> String {
    let seed = seed.map(|seed| seed.to_string());
    let mut words = vec!["run", &scenario.file];
    words.extend(seed.iter().flat_map(|seed| ["--seed", seed]));
    let flags = scenario.flags.iter().filter(|it| it.changes_run());
    words.extend(flags.flat_map(|flag| [flag.option, &flag.value]));
    words.extend(&Vec::from_iter(more));
    command(words)
}

/// Returns a command for a shell, with the program as it was called.
pub fn command<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    let is_sim = |path: &String| Path::new(path).file_stem() == Some("sim".as_ref());
    let called = std::env::args().next().filter(is_sim);
    let program = quoted(called.as_deref().unwrap_or("sim"));
    format!("{program} {}", join(words.into_iter().map(quoted), " "))
}

/// Quotes a word for the shell, but leaves `KEY=VALUE` and non-ASCII names as they were typed.
pub fn quoted(word: &str) -> String {
    let is_plain = |byte: u8| {
        byte.is_ascii_alphanumeric() || b"/._-+=:,@%".contains(&byte) || !byte.is_ascii()
    };
    if word.bytes().all(is_plain) && escaped(word) == word {
        word.to_owned()
    } else {
        villein_core::internal::shell::quote(word.as_bytes(), crate::sys::HAS_POSIX_SHELL)
    }
}

/// Describes the options of a run in one line.
pub(crate) fn options(scenario: &Scenario) -> String {
    let count = scenario.nodes.len();
    let with_key = scenario.nodes.iter().filter(|node| node.key.is_some());
    let sealed = match with_key.count() {
        0 => "unencrypted",
        keys if keys == count => "encrypted",
        _ => "partly encrypted",
    };
    let models = scenario.nodes.iter().filter(|node| node.like == Like::Serf);
    let like = match models.count() {
        0 => String::new(),
        models if models == count => format!(" like {}", Like::Serf.name()),
        models => format!(" ({models} like {})", Like::Serf.name()),
    };
    let start = formation(scenario.start);
    let profile = if scenario
        .nodes
        .iter()
        .all(|it| it.profile == scenario.profile)
    {
        format!("{} profile", scenario.profile)
    } else {
        "mixed profiles".to_owned()
    };
    format!(
        "{}{like}, {profile}, {start}, {sealed}, until {}",
        counted(count, "node"),
        Seconds::at(scenario.until),
    )
}

/// Describes what the nodes have taken from `agent_config`, in one line for each list of files.
pub fn agent_configs(scenario: &Scenario) -> impl Iterator<Item = String> {
    let mut groups = std::collections::BTreeMap::<_, Vec<_>>::new();
    for (host, node) in scenario.hosts().zip(&scenario.nodes) {
        if let Some(config) = &node.agent_config {
            let summary = config.describe(node);
            groups.entry(summary).or_default().push(host);
        }
    }
    groups.into_iter().map(|(summary, hosts)| {
        if hosts.len() == scenario.nodes.len() {
            return summary;
        }
        format!(
            "{summary} (for {})",
            crate::describe::words::hosts(scenario, &hosts)
        )
    })
}

const fn formation(start: Start) -> &'static str {
    match start {
        Start::Join => "joining at the start",
        Start::Joined => "already joined",
        Start::Apart => "not joined",
    }
}

const fn start(start: Start) -> &'static str {
    match start {
        Start::Join => "join",
        Start::Joined => "joined",
        Start::Apart => "apart",
    }
}

/// A line about a failure.
struct Finding {
    /// The time at which the failure first showed.
    at: Time,
    /// The first time after it.
    divide: Time,
    text: String,
}

fn findings(scenario: &Scenario, outcome: &Outcome) -> Vec<Finding> {
    let mut findings = Vec::new();
    for unmet in &outcome.unmet {
        let at = Seconds::at(unmet.at);
        let mut text = format!(
            "{}:{}: at {at} {}",
            scenario.file,
            unmet.line,
            Failure::Unmet(unmet)
        );
        if let Some(late) = late(outcome, unmet) {
            text += &format!("; met late, at {}", Seconds::at(late));
        } else if let Some(held) = unmet.held.as_ref().filter(|it| it.start > Time::ZERO) {
            let [from, to] = [held.start, held.end].map(Seconds::at);
            text += &format!("; it held from {from} to {to}");
        }
        findings.push(Finding {
            at: unmet.at,
            divide: unmet.divide(),
            text,
        });
    }
    let mut add = |at: Time, text| {
        findings.push(Finding {
            at,
            divide: at.next(),
            text,
        })
    };
    for Miss { line, at, problem } in &outcome.idle_steps {
        let time = Seconds::at(*at);
        add(
            *at,
            format!("{}:{line}: at {time} {problem}", scenario.file),
        );
    }
    if let Some(Violation { at, host, broken }) = &outcome.broken {
        let node = host.map_or_else(String::new, |host| format!(" at {}", scenario.name(host)));
        add(
            *at,
            format!(
                "invariant violated: at {}{node}: {broken}",
                Seconds::at(*at)
            ),
        );
    }
    if let Verdict::Differs { from, first } = &outcome.verdict {
        let end = Seconds::at(*from + SECOND);
        add(
            *from,
            format!("two runs of one seed differ within the second that ends at {end}"),
        );
        if let Some((one, other)) = first {
            add(*from, format!("  first run:  {one}"));
            add(*from, format!("  second run: {other}"));
        }
    }
    findings
}

/// Returns the time at which an expectation came true after its verdict.
fn late(outcome: &Outcome, unmet: &Unmet) -> Option<Time> {
    outcome
        .reached
        .get(unmet.index)?
        .filter(|at| unmet.missing && *at > unmet.at)
}

fn verdict(outcome: &Outcome) -> String {
    let ok = outcome.verdict == Verdict::AsExpected;
    format!("{:10}{}", if ok { "ok" } else { "FAILED" }, reason(outcome))
}

/// Returns a verdict without its first word, which the HTML page shows separately.
fn reason(outcome: &Outcome) -> String {
    let all = counted(outcome.met + outcome.unmet.len(), "expectation");
    let verified = if outcome.plays == 1 {
        ""
    } else {
        ", determinism verified"
    };
    match &outcome.verdict {
        Verdict::AsExpected => format!("{all} met, no invariant violated{verified}"),
        Verdict::Failed if outcome.broken.is_some() => "a protocol invariant was violated".into(),
        Verdict::Failed if outcome.unmet.is_empty() => {
            format!("{} never acted", counted(outcome.idle_steps.len(), "step"))
        }
        Verdict::Failed => format!("{} of {all} not met", outcome.unmet.len()),
        Verdict::Differs { .. } => {
            "the run is not deterministic, or a checkpoint is incomplete".into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::quoted;

    #[test]
    fn a_path_with_blanks_is_one_word_for_the_shell() {
        assert_eq!(quoted("a/b-1.toml"), "a/b-1.toml");
        if cfg!(windows) {
            return assert_eq!(quoted(r"a\my run.toml"), r#""a\my run.toml""#);
        }
        assert_eq!(quoted("my run.toml"), "'my run.toml'");
        assert_eq!(quoted("it's.toml"), r"'it'\''s.toml'");
    }
}
