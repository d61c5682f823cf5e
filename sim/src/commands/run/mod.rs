//! `sim run`: runs scenario files, with one seed or with many, and prints or writes their reports.

mod args;
mod file;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use villein::internal::os::clock::Clock;
use villein_core::Time;
use villein_sim::report::{self, json_line};
use villein_sim::scenario::Change;

use self::args::{Format, run_flags};
use crate::commands::configs::{self, Listing};
use crate::commands::console;
use crate::commands::file_result::{FileResult, Status};
use crate::commands::junit::{JunitFile, Suite};
use crate::commands::{self, previous, suite, turns};

pub(crate) use self::args::RunArgs;

/// The scenario that `--example` prints.
const EXAMPLE: &str = include_str!("example.toml");

impl RunArgs {
    pub(crate) fn execute(self) -> Result<ExitCode, String> {
        if self.example {
            console::print(EXAMPLE);
            return Ok(ExitCode::SUCCESS);
        }
        // A single seed has no partial results, so Ctrl-C ends the process as usual.
        let stop = if self.has_many_seeds() && !self.suggest {
            commands::interrupted()
        } else {
            Arc::default()
        };
        let junit = self.junit.as_deref();
        let junit = junit
            .map(|path| JunitFile::create(path, &self.files[0]))
            .transpose();
        let junit = junit.map_err(|error| self.refuse(error, None))?;
        let found = self
            .find_files()
            .and_then(|files| Ok((files, self.find_orphans()?)));
        let (files, orphans) = match found {
            Ok(found) => found,
            Err(error) => return Err(self.refuse(error, junit)),
        };
        let listings = configs::find(&files, &self.set);
        let lists = listings.iter().flat_map(|it| &it.lists);
        console::complain(configs::warnings(lists.map(|it| &*it.paths)));
        let edit = previous::compare(&self.previous, &listings, &self.set);
        let changes = edit.as_ref().map(|it| self.print_changes(&it.changes));
        let clock = Clock::start();
        let files = [&files[..], &orphans].concat();
        let results = self.run_suite(&files, orphans.len(), &listings, &stop);
        // People read a long log from its end.
        let warnings = edit.unwrap_or_default().warnings();
        console::complain(&warnings);
        if let Some(junit) = junit {
            junit.write(&Suite {
                files: &files,
                results: &results,
                changes: &changes.unwrap_or_default(),
                warnings: &warnings,
                took: clock.now().since(Time::ZERO),
            })?;
        }
        let codes = results.iter().map(|it| it.exit_code.unwrap_or(1));
        Ok(ExitCode::from(codes.max().unwrap_or(0)))
    }

    /// Reports an error of the whole command as the result of its first path, and returns it.
    fn refuse(&self, error: String, junit: Option<JunitFile<'_>>) -> String {
        let result = FileResult::default().with_error(error.clone());
        if self.format == Format::Json {
            console::print(&json_line(&result.record(&self.files[0])));
        }
        match junit.map(|file| file.write(&Suite::of(&self.files[..1], &[result]))) {
            Some(Err(unwritten)) => format!("{error}\n{unwritten}"),
            _ => error,
        }
    }

    /// Prints the settings that differ from `--previous`, and returns them as text.
    fn print_changes(&self, changes: &[Change]) -> String {
        let text = previous::text(changes);
        match self.format {
            Format::Json => {
                for change in changes {
                    console::print(&json_line(&previous::record(change)));
                }
            }
            Format::Text if !self.suggest => console::print(&text),
            // Standard output is meant for a file.
            Format::Text | Format::Snapshot => console::complain(&text),
        }
        text
    }

    /// Runs all files, even after a failure, and prints their results. The last `orphans` of them are
    /// snapshots without a scenario.
    fn run_suite(
        &self,
        files: &[PathBuf],
        orphans: usize,
        listings: &[Listing<'_>],
        stop: &AtomicBool,
    ) -> Vec<FileResult> {
        let has_summary = files.len() > 1 && self.format == Format::Text;
        // Seeds use all cores by themselves.
        let threads = if self.has_many_seeds() {
            1
        } else {
            commands::threads(self.jobs)
        };
        let results = turns::run(files.len(), threads, |turn| {
            let file = &files[turn.index];
            let mut result = if stop.load(Ordering::SeqCst) {
                FileResult::default()
            } else if turn.index >= files.len() - orphans {
                suite::orphan_result(file)
            } else {
                self.run_file(file, stop, turn)
                    .unwrap_or_else(|error| self.invalid(file, error))
            };
            result.took = turn.time_worked();
            turn.wait();
            self.print_result(file, &result);
            let ends_paragraph = match result.status() {
                // A snapshot that passes takes only one line.
                Status::Passed => self.snapshot.is_none() || turn.index + 1 == files.len(),
                Status::Failed | Status::Invalid => true,
                Status::NotRun => false,
            };
            if has_summary && ends_paragraph {
                console::print("\n");
            }
            // Reports can be large, and only JUnit needs those of failures again.
            if self.junit.is_none() || result.status() == Status::Passed {
                result.report = String::new();
            }
            result
        });
        if has_summary {
            if !self.previous.is_empty() {
                console::print(&previous::conclusion(files, &results, listings));
            }
            console::print(&suite::summary(files, &results));
        }
        results
    }

    /// Returns the result of a file that could not be run.
    fn invalid(&self, file: &Path, error: String) -> FileResult {
        let (file, flags) = (file.to_string_lossy(), run_flags(&self.set, &self.previous));
        let mut words = vec!["run", &file];
        words.extend(flags.iter().flat_map(|flag| [flag.option, &flag.value]));
        words.extend(self.snapshot.map(|_| "--snapshot=check"));
        FileResult {
            repeat: Some(report::command(words)),
            ..FileResult::default().with_error(error)
        }
    }

    fn print_result(&self, file: &Path, result: &FileResult) {
        match self.format {
            Format::Json => {
                console::print(&json_line(&result.record(file)));
                if let Some(last) = &result.last_record {
                    console::print(&json_line(last));
                }
            }
            // A printed snapshot is often redirected to a file, where an error would go unnoticed.
            Format::Snapshot if result.status() != Status::Passed => {
                console::complain(&result.report)
            }
            Format::Text | Format::Snapshot => console::print(&result.report),
        }
        console::complain(&result.errors);
    }
}
