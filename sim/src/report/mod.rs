//! Reports about a run: header, timeline, counters, digest and verdict.

use std::path::Path;

use crate::play::{Failure, Outcome, Verdict};
use crate::record::words::counted;
use crate::scenario::{Scenario, Start};
use crate::units::{Clock, Seconds, join};

pub mod html;
mod json;

pub use json::JsonReport;
pub(crate) use json::entry_json;

/// Formats the text report. The last line of a failed run is the command that repeats it.
pub fn text(scenario: &Scenario, outcome: &Outcome) -> String {
    let names = Vec::from_iter(scenario.names());
    let mut lines = outcome.timeline.lines(&names, Clock::Run);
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
    command(["run", &scenario.file, "--seed", &seed.to_string()])
}

/// Returns a command for a shell, with the program as it was called.
pub fn command<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    let is_sim = |path: &String| Path::new(path).ends_with("sim");
    let called = std::env::args().next().filter(is_sim);
    let program = quoted(called.as_deref().unwrap_or("sim"));
    format!("{program} {}", join(words.into_iter().map(quoted), " "))
}

/// Returns a word as a shell reads it.
fn quoted(word: &str) -> String {
    let is_plain = |byte: u8| {
        byte.is_ascii_alphanumeric() || b"/._-+=:,@%".contains(&byte) || !byte.is_ascii()
    };
    if word.bytes().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

fn header(scenario: &Scenario, seed: u64) -> String {
    let mut text = format!("scenario  {}", scenario.file);
    if !scenario.title.is_empty() {
        text += &format!(" ({})", scenario.title);
    }
    text + &format!("\nseed      {seed}\noptions   {}\n\n", options(scenario))
}

/// Describes the options of a run in one line.
pub(crate) fn options(scenario: &Scenario) -> String {
    let count = scenario.nodes.len();
    let with_key = scenario.nodes.iter().filter(|node| node.key.is_some());
    let sealed = match with_key.count() {
        0 => "plain",
        keys if keys == count => "encrypted",
        _ => "partly encrypted",
    };
    format!(
        "{}, {}, start {}, {sealed}, until {}",
        scenario.profile,
        counted(count, "node"),
        start(scenario.start),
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
        lines.push((unmet.since, format!("{file}:{line}: at {at} {failure}")));
    }
    if let Some((at, host, broken)) = &outcome.broken {
        let node = host.map_or_else(String::new, |host| format!(" at {}", scenario.name(host)));
        let line = format!("broken rule: at {}{node}: {broken}", Seconds(*at));
        lines.push((*at, line));
    }
    if let Verdict::Differs { from, first } = &outcome.verdict {
        let end = Seconds(from.0 + 1_000_000_000);
        let line = format!("two plays of one seed differ within the second that ends at {end}");
        lines.push((from.0, line));
        if let Some((one, other)) = first {
            lines.push((from.0, format!("  first play:  {one}")));
            lines.push((from.0, format!("  second play: {other}")));
        }
    }
    lines
}

fn verdict(outcome: &Outcome) -> String {
    let ok = outcome.verdict == Verdict::AsExpected;
    format!("{:10}{}", if ok { "ok" } else { "FAILED" }, reason(outcome))
}

/// Returns a verdict without its first word, which the HTML page shows separately.
fn reason(outcome: &Outcome) -> String {
    let all = counted(outcome.met + outcome.unmet.len(), "expectation");
    let plays = if outcome.plays == 1 { "once" } else { "twice" };
    match &outcome.verdict {
        Verdict::AsExpected => format!("{all} met, every rule held, played {plays}"),
        Verdict::Failed if outcome.broken.is_some() => "a rule of the protocol is broken".into(),
        Verdict::Failed => format!("{} of {all} not met", outcome.unmet.len()),
        Verdict::Differs { .. } => {
            "the run is not deterministic, or a checkpoint does not hold everything".into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::quoted;

    #[test]
    fn a_path_with_blanks_is_one_word_for_the_shell() {
        assert_eq!(quoted("a/b-1.toml"), "a/b-1.toml");
        assert_eq!(quoted("my run.toml"), "'my run.toml'");
        assert_eq!(quoted("it's.toml"), r"'it'\''s.toml'");
    }
}
