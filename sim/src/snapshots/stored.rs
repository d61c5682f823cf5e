//! The snapshot that is stored beside a scenario: `NAME.snap` for `NAME.toml`.
//!
//! A stored snapshot that nothing compares would pass for a test. So `sim run` and `snapshot` compare
//! that file whenever they run a scenario as it is written.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use similar::TextDiff;
use villein_core::internal::saved_text::decode;

use super::{Taken, count_seeds, take};
use crate::describe::words::{escaped_lines, first_shortened, shortened};
use crate::play::Plays;
use crate::report::{agent_configs, run_command};
use crate::scenario::Scenario;
use crate::units::join;

/// The size limit of the file.
pub const FILE_BYTES_MAX: usize = 32 << 20;
/// The shortest diff takes quadratic time. After this, a longer one will do.
const DIFF_TIME_MAX: Duration = Duration::from_millis(100);

/// Returns the path of the snapshot of the scenario at `path`.
pub fn path_beside(path: &Path) -> PathBuf {
    path.with_extension("snap")
}

/// Returns `true` if a file is a snapshot of ours.
pub fn is_ours(file: &Path) -> bool {
    let mut start = Vec::new();
    let read = File::open(file).and_then(|it| it.take(32).read_to_end(&mut start));
    read.is_ok() && decode(&start).text.starts_with("at 0s: ")
}

/// Reads a snapshot without what editors and Git add to it. Returns `None` if the file is missing.
///
/// # Errors
/// The file is unreadable, too large, or no text.
pub fn read(file: &Path) -> Result<Option<String>, String> {
    if file.try_exists().is_ok_and(|exists| !exists) {
        return Ok(None);
    }
    let text = Scenario::read_up_to(file, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    let lines = text.trim_end().lines();
    Ok(Some(
        lines.flat_map(|line| [line.trim_end(), "\n"]).collect(),
    ))
}

/// Returns `true` if a stored snapshot says the same as a new one. The files of earlier releases can have
/// a whole value where the new one has it shortened.
pub fn is_same(mut stored: &str, mut new: &str) -> bool {
    while let Some((start, bytes)) = first_shortened(new) {
        let whole = stored.get(start..start.saturating_add(bytes));
        let short = whole
            .map(shortened)
            .filter(|it| new[start..].starts_with(it));
        let (old_end, new_end) = match short {
            Some(short) => (start + bytes, start + short.len()),
            // The file may have this value shortened too.
            None => return stored == new,
        };
        if stored[..start] != new[..start] {
            return false;
        }
        (stored, new) = (&stored[old_end..], &new[new_end..]);
    }
    stored == new
}

/// A snapshot beside a scenario.
pub struct Stored {
    /// Its path, for messages.
    pub name: String,
    /// Its content.
    pub text: String,
}

impl Stored {
    /// Reads the snapshot beside the scenario at `path`, if there is one. A damaged one counts, so that
    /// it fails. A file of insta, which begins with a header, does not.
    ///
    /// # Errors
    /// As for [`read`].
    pub fn beside(path: &Path) -> Result<Option<Self>, String> {
        let file = path_beside(path);
        if file == path || !file.is_file() {
            return Ok(None);
        }
        let text = read(&file)?.filter(|text| !text.starts_with("---\n"));
        let name = file.display().to_string();
        Ok(text.map(|text| Self { name, text }))
    }

    /// Returns how a new snapshot differs from this one, if it does.
    pub fn difference(&self, scenario: &Scenario, taken: &Taken) -> Option<Difference> {
        let all = std::slice::from_ref(taken);
        (!is_same(&self.text, &taken.text))
            .then(|| Difference::of(scenario, &self.name, Some(&self.text), all, taken))
    }
}

/// How a snapshot differs from its file.
pub struct Difference {
    /// The result in one line.
    pub message: String,
    /// The unified diff.
    pub diff: String,
    /// That diff, and what to do about it.
    pub report: String,
    /// The command that repeats the comparison.
    pub repeat: String,
}

impl Difference {
    /// Describes how `other`, which is one of the `taken` snapshots, differs from the file `name`.
    pub fn of(
        scenario: &Scenario,
        name: &str,
        stored: Option<&str>,
        taken: &[Taken],
        other: &Taken,
    ) -> Self {
        let diff = diff(name, stored.unwrap_or_default(), other);
        let seed = (!other.seeds.contains(&scenario.seed)).then_some(other.seeds[0]);
        let mut lines = Vec::from_iter(agent_configs(scenario).map(|it| format!("config    {it}")));
        lines.extend(stored.and_then(|it| implied_coalescing(scenario, it, other.seeds[0])));
        lines.push("To see the timeline with times and causes, run:".to_owned());
        lines.push(run_command(scenario, seed, []));
        let message = match stored {
            Some(_) => format!("{name} differs"),
            None => format!("{name} is missing"),
        };
        if taken.len() > 1 {
            let differing = count_seeds(
                taken
                    .iter()
                    .filter(|it| !stored.is_some_and(|stored| is_same(stored, &it.text))),
            );
            lines.push(format!(
                "{message} for {differing} of {} seeds, and the outcome depends on chance. If these seeds have passed before, \
                 look for the cause in what has changed since.",
                count_seeds(taken)
            ));
            lines.push(format!(
                "FAILED    {} has no single snapshot",
                scenario.file
            ));
        } else {
            lines.push(format!(
                "FAILED    {message}; if the new outcome is right, run:"
            ));
            lines.push(run_command(scenario, seed, ["--snapshot=update"]));
        }
        Self {
            message,
            report: diff.clone() + &escaped_lines(lines),
            diff,
            repeat: run_command(scenario, seed, ["--snapshot=check"]),
        }
    }
}

/// Says so if a snapshot differs only because `event` steps coalesce without saying so.
fn implied_coalescing(scenario: &Scenario, stored: &str, seed: u64) -> Option<String> {
    let (plain, steps) = scenario.without_implied_coalescing()?;
    let taken = take(&plain, seed, Plays::Once, &|_| {}).ok()?;
    is_same(stored, &taken.text).then(|| {
        format!(
            "The snapshot differs because events coalesce, as those of `serf event` do. \
             If you send them with -coalesce=false, write coalesce = false in the event step (line {}).",
            join(steps, ", ")
        )
    })
}

/// Returns the unified diff from the text `old`, which has this name, to a new snapshot.
pub fn diff(name: &str, old: &str, new: &Taken) -> String {
    let diff = TextDiff::configure()
        .timeout(DIFF_TIME_MAX)
        .diff_lines(old, &new.text);
    let text = diff
        .unified_diff()
        .context_radius(5)
        .header(name, &new.label())
        .to_string();
    escaped_lines(text.lines())
}
