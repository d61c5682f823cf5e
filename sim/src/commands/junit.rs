//! `sim run --junit`: writes the results in the XML format that CI systems display.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use quick_xml::Writer;
use quick_xml::events::{BytesDecl, BytesText, Event};
use villein_sim::escaped;

use super::file_result::{FileResult, Status};

/// The file of a report. It is emptied before the run, so that no old result can pass for a new one.
pub(super) struct JunitFile<'a> {
    path: &'a Path,
    file: File,
}

impl<'a> JunitFile<'a> {
    pub(super) fn create(path: &'a Path) -> Result<Self, String> {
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
        match directory.and_then(|()| File::create(path)) {
            Ok(file) => Ok(Self { path, file }),
            Err(error) => Err(super::unwritable(path, &error)),
        }
    }

    /// Writes a test case for each file. `changes` precedes the report of each failure.
    pub(super) fn write(
        self,
        files: &[PathBuf],
        results: &[FileResult],
        changes: &str,
    ) -> Result<(), String> {
        write_suite(BufWriter::new(self.file), files, results, changes)
            .map_err(|error| super::unwritable(self.path, &error))
    }
}

fn write_suite(
    out: impl Write,
    files: &[PathBuf],
    results: &[FileResult],
    changes: &str,
) -> io::Result<()> {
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
                Ok(())
            })?;
            Ok(())
        })?;
    writeln!(xml.get_mut())?;
    xml.get_mut().flush()
}

fn write_case(
    xml: &mut Writer<impl Write>,
    file: &Path,
    result: &FileResult,
    changes: &str,
) -> io::Result<()> {
    let name = valid(&escaped(&file.to_string_lossy()));
    let attributes = [("classname", "sim"), ("name", &name), ("file", &name)];
    let case = xml.create_element("testcase").with_attributes(attributes);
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
