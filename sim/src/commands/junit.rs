//! `sim run --junit`: writes the results in the XML format that CI systems display.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quick_xml::Writer;
use quick_xml::events::{BytesDecl, BytesText, Event};
use villein::internal::files::durable::OutputFile;
use villein_sim::escaped;

use super::file_result::{FileResult, Status};

const UNFINISHED: &str = "sim has ended before it wrote its results";

/// The file of a report. It reports an error during the run, so that no old result can pass for a new
/// one if `sim` is killed.
pub(super) struct JunitFile<'a> {
    path: &'a Path,
    file: OutputFile,
}

impl<'a> JunitFile<'a> {
    /// Checks the file, and replaces an old report by one with an error for `scenario`.
    pub(super) fn create(path: &'a Path, scenario: &Path) -> Result<Self, String> {
        // With `--junit tests/*`, the value is one of the user's files.
        let extension = path.extension().unwrap_or_default();
        if ["toml", "snap", "json"]
            .iter()
            .any(|it| extension.eq_ignore_ascii_case(it))
        {
            return Err(format!(
                "{}: --junit writes to this file: name an XML file",
                path.display()
            ));
        }
        let directory = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        let file = directory.and_then(|()| OutputFile::check(path));
        let file = file.map_err(|error| super::unwritable(path, &error))?;
        let junit = Self { path, file };
        if !junit.file.is_stream() {
            let unfinished = FileResult::default().with_error(UNFINISHED.to_owned());
            junit.write(&Suite::of(&[scenario.to_owned()], &[unfinished]))?;
        }
        Ok(junit)
    }

    /// Writes a test case for each file.
    pub(super) fn write(&self, suite: &Suite<'_>) -> Result<(), String> {
        let mut xml = Vec::new();
        write_suite(&mut xml, suite)
            .and_then(|()| self.file.write(&xml))
            .map_err(|error| super::unwritable(self.path, &error))
    }
}

/// What a report says.
pub(super) struct Suite<'a> {
    pub(super) files: &'a [PathBuf],
    pub(super) results: &'a [FileResult],
    /// It precedes the report of each failure.
    pub(super) changes: &'a str,
    /// The warnings that an edit adds.
    pub(super) warnings: &'a str,
    pub(super) took: Duration,
}

impl<'a> Suite<'a> {
    /// Returns the suite of files that have not run.
    pub(super) const fn of(files: &'a [PathBuf], results: &'a [FileResult]) -> Self {
        Self {
            files,
            results,
            changes: "",
            warnings: "",
            took: Duration::ZERO,
        }
    }
}

fn seconds(time: Duration) -> String {
    format!("{}.{:03}", time.as_secs(), time.subsec_millis())
}

fn write_suite(out: impl Write, suite: &Suite<'_>) -> io::Result<()> {
    let &Suite {
        files,
        results,
        changes,
        warnings,
        took,
    } = suite;
    let count = |status| {
        results
            .iter()
            .filter(|it| it.status() == status)
            .count()
            .to_string()
    };
    let attributes = [
        ("name", "sim"),
        ("tests", &results.len().to_string()),
        ("failures", &count(Status::Failed)),
        ("errors", &count(Status::Invalid)),
        ("skipped", &count(Status::NotRun)),
        ("time", &seconds(took)),
    ];
    let mut xml = Writer::new_with_indent(out, ' ', 2);
    xml.write_event(Event::Decl(BytesDecl::new("1.0", Some("UTF-8"), None)))?;
    xml.create_element("testsuites")
        .write_inner_content(|xml| {
            let suite = xml.create_element("testsuite").with_attributes(attributes);
            suite.write_inner_content(|xml| {
                for (file, result) in files.iter().zip(results) {
                    write_case(xml, file, result, changes)?;
                }
                if !warnings.is_empty() {
                    xml.create_element("system-err")
                        .write_text_content(BytesText::new(&valid(warnings)))?;
                }
                Ok(())
            })?;
            Ok(())
        })?;
    writeln!(xml.get_mut())
}

fn write_case(
    xml: &mut Writer<impl Write>,
    file: &Path,
    result: &FileResult,
    changes: &str,
) -> io::Result<()> {
    let name = valid(&escaped(&file.to_string_lossy()));
    let (time, line) = (seconds(result.took), result.line.map(|it| it.to_string()));
    let attributes = [
        ("classname", "sim"),
        ("name", &name),
        ("file", &name),
        ("time", &time),
    ];
    let case = xml
        .create_element("testcase")
        .with_attributes(attributes)
        .with_attributes(line.as_deref().map(|line| ("line", line)));
    let element = match result.status() {
        Status::Passed => return case.write_empty().map(drop),
        Status::Failed => "failure",
        Status::Invalid => "error",
        Status::NotRun => "skipped",
    };
    let mut text = format!("{changes}{}{}", result.report, result.errors);
    if let Some(command) = &result.repeat
        && text.lines().last() != Some(command)
    {
        text += &format!("To repeat this test, run:\n{command}\n");
    }
    case.write_inner_content(|xml| {
        xml.create_element(element)
            .with_attribute(("message", valid(&escaped(&result.message)).as_str()))
            .write_text_content(BytesText::new(&valid(&text)))?;
        Ok(())
    })?;
    Ok(())
}

/// Replaces the characters that XML cannot represent, even as an entity.
fn valid(text: &str) -> String {
    let is_invalid = |it| matches!(it, '\0'..='\x08' | '\x0b'..='\x1f' | '\u{fffe}' | '\u{ffff}');
    text.replace(is_invalid, "\u{fffd}")
}
