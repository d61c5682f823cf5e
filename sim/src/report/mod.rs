//! The outcome of a run as text, as JSON (`json.rs`), or as the data of the HTML page (`html/`).

use std::path::Path;

use villein_core::Time;

use crate::check::Violation;
use crate::check::expectations::Unmet;
use crate::play::{Failure, Outcome, Verdict};
use crate::record::words::counted;
use crate::scenario::{Like, Scenario, Start, Warning};
use crate::units::{Clock, SECOND, Seconds, join};

pub mod html;
mod json;

pub use json::JsonReport;
pub(crate) use json::entry_json;

/// Formats the text report. That of a failed run begins with the lines around its first failure, and
/// ends with the command that repeats it.
pub fn text(scenario: &Scenario, outcome: &Outcome) -> String {
    let findings = findings(scenario, outcome);
    let mut lines = timeline(
        scenario,
        outcome,
        findings.iter().min_by_key(|finding| finding.at),
    );
    lines.push(format!("\nfaults    {}", outcome.faults.line()));
    lines.extend(outcome.warnings.iter().map(Warning::to_string));
    lines.push(format!("digest    {}", outcome.digest));
    lines.extend(findings.into_iter().map(|finding| finding.text));
    lines.push(verdict(outcome));
    if outcome.verdict != Verdict::AsExpected {
        lines.push(repeat(scenario, outcome.seed));
    }
    header(scenario, outcome.seed) + &lines.join("\n") + "\n"
}

/// Returns the lines of the timeline, with the first failure marked. If the timeline is long, an
/// excerpt around the failure comes first.
fn timeline(scenario: &Scenario, outcome: &Outcome, failure: Option<&Finding>) -> Vec<String> {
    let names = Vec::from_iter(scenario.names());
    let Some(failure) = failure else {
        return outcome.timeline.lines(&names, Clock::Run);
    };
    let excerpt = outcome.timeline.around(failure.at, &names);
    let mut lines = excerpt.before;
    lines.push(format!("{:>9}  {}", ">>>", failure.text));
    lines.extend(excerpt.after);
    if !excerpt.is_complete {
        lines.insert(0, "Around the first failure (repeats omitted):".to_owned());
        lines.push("\nFrom the start:".to_owned());
        lines.extend(outcome.timeline.lines(&names, Clock::Run));
    }
    lines
}

/// Returns the command that repeats a run, with the program as it was called.
pub fn repeat(scenario: &Scenario, seed: u64) -> String {
    let seed = seed.to_string();
    let mut words = vec!["run", &scenario.file, "--seed", &seed];
    for flag in &scenario.flags {
        words.extend([flag.option, &flag.value]);
    }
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
    let heading = scenario.heading();
    let options = options(scenario);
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
        Seconds::at(scenario.until),
    )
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
    text: String,
}

fn findings(scenario: &Scenario, outcome: &Outcome) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut add = |at, text| findings.push(Finding { at, text });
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
        }
        add(unmet.at, text);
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
