//! Reports about a run: header, timeline, counters, digest and verdict.

use std::path::Path;

use crate::check::expectations::Unmet;
use crate::play::{Failure, Outcome, Verdict};
use crate::record::words::counted;
use crate::scenario::{Like, Scenario, Start};
use crate::units::{Clock, Seconds, join};

pub mod html;
mod json;

pub use json::JsonReport;
pub(crate) use json::entry_json;

/// Formats the text report. That of a failed run begins with the lines around its first mistake, and
/// ends with the command that repeats it.
pub fn text(scenario: &Scenario, outcome: &Outcome) -> String {
    let names = Vec::from_iter(scenario.names());
    let mut lines = Vec::new();
    let mut is_complete = false;
    if let Some((at, finding)) = findings(scenario, outcome)
        .into_iter()
        .min_by_key(|(at, _)| *at)
    {
        let ([before, after], is_all) = outcome.timeline.around(at, &names);
        lines.extend((!is_all).then(|| "Around the first failure (repeats omitted):".to_owned()));
        lines.extend(before);
        lines.push(format!("{:>9}  {finding}", ">>>"));
        lines.extend(after);
        lines.extend((!is_all).then(|| "\nFrom the start:".to_owned()));
        is_complete = is_all;
    }
    if !is_complete {
        lines.extend(outcome.timeline.lines(&names, Clock::Run));
    }
    lines.push(format!("\nfaults    {}", outcome.faults.line()));
    lines.extend_from_slice(&outcome.warnings);
    lines.push(format!("digest    {}", outcome.digest));
    for (_, line) in findings(scenario, outcome) {
        lines.push(line);
    }
    lines.push(verdict(outcome));
    if outcome.verdict != Verdict::AsExpected {
        lines.push(repeat(scenario, outcome.seed));
    }
    header(scenario, outcome.seed) + &lines.join("\n") + "\n"
}

/// Returns the command that repeats a run, with the program as it was called.
pub fn repeat(scenario: &Scenario, seed: u64) -> String {
    let (seed, flags) = (seed.to_string(), scenario.flags.iter().map(String::as_str));
    command(
        ["run", &scenario.file, "--seed", &seed]
            .into_iter()
            .chain(flags),
    )
}

/// Returns a command for a shell, with the program as it was called.
pub fn command<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    let is_sim = |path: &String| Path::new(path).file_stem() == Some("sim".as_ref());
    let called = std::env::args().next().filter(is_sim);
    let program = quoted(called.as_deref().unwrap_or("sim"));
    format!("{program} {}", join(words.into_iter().map(quoted), " "))
}

/// Quotes a word for the shell, but leaves `KEY=VALUE` and non-ASCII names as they were typed.
fn quoted(word: &str) -> String {
    let is_plain = |byte: u8| {
        byte.is_ascii_alphanumeric() || b"/._-+=:,@%".contains(&byte) || !byte.is_ascii()
    };
    if word.bytes().all(is_plain) {
        word.to_owned()
    } else {
        villein_daemon::shell::quote(word.as_bytes())
    }
}

fn header(scenario: &Scenario, seed: u64) -> String {
    let (heading, options) = (scenario.heading(), options(scenario));
    format!("scenario  {heading}\nseed      {seed}\noptions   {options}\n\n")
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
    let start = match scenario.start {
        Start::Join => "joining at the start",
        Start::Joined => "already joined",
        Start::Apart => "not joined",
    };
    format!(
        "{}{like}, {} profile, {start}, {sealed}, until {}",
        counted(count, "node"),
        scenario.profile,
        Seconds(scenario.until),
    )
}

const fn start(start: Start) -> &'static str {
    match start {
        Start::Join => "join",
        Start::Joined => "joined",
        Start::Apart => "apart",
    }
}

/// Returns a line for each failure, with the time of its first mistake in nanoseconds.
pub(crate) fn findings(scenario: &Scenario, outcome: &Outcome) -> Vec<(u64, String)> {
    let mut lines = Vec::new();
    for unmet in &outcome.unmet {
        let (file, line, at) = (&scenario.file, unmet.line, Seconds(unmet.at));
        let failure = Failure::Unmet(unmet);
        let late = late(outcome, unmet)
            .map_or_else(String::new, |at| format!("; met late, at {}", Seconds(at)));
        lines.push((unmet.at, format!("{file}:{line}: at {at} {failure}{late}")));
    }
    if let Some((at, host, broken)) = &outcome.broken {
        let node = host.map_or_else(String::new, |host| format!(" at {}", scenario.name(host)));
        let line = format!("invariant violated: at {}{node}: {broken}", Seconds(*at));
        lines.push((*at, line));
    }
    if let Verdict::Differs { from, first } = &outcome.verdict {
        let end = Seconds(from.0 + 1_000_000_000);
        let line = format!("two runs of one seed differ within the second that ends at {end}");
        lines.push((from.0, line));
        if let Some((one, other)) = first {
            lines.push((from.0, format!("  first run:  {one}")));
            lines.push((from.0, format!("  second run: {other}")));
        }
    }
    lines
}

/// Returns the time at which an expectation came true after its verdict.
fn late(outcome: &Outcome, unmet: &Unmet) -> Option<u64> {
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
